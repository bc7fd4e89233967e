//! The logs at the gateway: stores what runners send, and reads those of a run on several servers as one.

use crate::record::GatewayFolder;
use adapter_contract::contract::{LogChunk, LogStream};
use adapter_files::log::{self, LogFile, Part};
use std::fs::File;
use std::io;
use std::path::Path;

/// Adds a runner's piece to the log at `path`, skipping bytes that are already stored.
pub(super) fn append(path: &Path, offset: u64, bytes: &[u8], bytes_max: u64) -> io::Result<()> {
    // A reconnected runner may resend bytes that its old connection is still delivering.
    let lock = File::options().create(true).append(true).open(path)?;
    lock.lock()?;
    LogFile::open(path, bytes_max)?.copy(offset, bytes)
}

/// Reads a chunk of an ended gang's logs: rank 0's log, then each other non-empty log under a heading.
pub(super) fn read_logs(
    run: &GatewayFolder,
    stream: LogStream,
    ranks: u32,
    offset: u64,
    bytes_max: usize,
) -> io::Result<LogChunk> {
    let mut chunk = LogChunk { offset, bytes: Vec::new(), end: false };
    // The offset of the next heading or log in the concatenation.
    let mut at = 0_u64;
    for rank in 0..ranks {
        let path = run.rank(rank).log(Part::Stream(stream));
        let length = log::length(&path)?;
        let heading = adapter_contract::gang::log_heading(rank as usize, length);
        let start = at.saturating_add(heading.len() as u64);
        let end = start.saturating_add(length);
        if (at..start).contains(&offset) {
            chunk.bytes = heading.bytes().skip((offset - at) as usize).take(bytes_max).collect();
        } else if (start..end).contains(&offset) {
            chunk = log::read(&path, offset - start, bytes_max, false)?;
            chunk.offset = chunk.offset.saturating_add(start);
        }
        at = end;
    }
    chunk.end = chunk.offset.saturating_add(chunk.bytes.len() as u64) >= at;
    Ok(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_all_ranks_are_read_as_one() {
        let dir = tempfile::tempdir().unwrap();
        let run = GatewayFolder(dir.path().to_owned());
        for (rank, text) in [(0, "zero\n"), (2, "two\n")] {
            std::fs::create_dir_all(run.rank(rank).0).unwrap();
            std::fs::write(run.rank(rank).log(Part::ALL[0]), text).unwrap();
        }
        let whole = "zero\n\n==> rank 2 <==\ntwo\n";
        for bytes_max in [1, 4, 5, 7, 100] {
            let (mut read, mut end) = (Vec::new(), false);
            while !end {
                let chunk = read_logs(&run, LogStream::Stdout, 3, read.len() as u64, bytes_max).unwrap();
                assert!(chunk.bytes.len() <= bytes_max && !chunk.bytes.is_empty(), "{chunk:?}");
                (read, end) = ([read, chunk.bytes].concat(), chunk.end);
            }
            assert_eq!(String::from_utf8(read).unwrap(), whole);
        }
        assert!(
            read_logs(&run, LogStream::Stderr, 3, 0, 9).unwrap().end
                && read_logs(&run, LogStream::Stdout, 3, 99, 9).unwrap().end
        );
    }
}
