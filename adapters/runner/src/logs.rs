//! The logs of a run on several servers, read as one.

use crate::record::{GatewayFolder, length};
use adapter_contract::contract::LogChunk;
use std::io::{self, Cursor, Read, Seek, SeekFrom};

/// Reads a chunk of an ended gang's logs: rank 0's log, then each other non-empty log under a heading.
pub(super) fn read_logs(
    run: &GatewayFolder,
    which: usize,
    ranks: u32,
    offset: u64,
    bytes_max: usize,
) -> io::Result<LogChunk> {
    let mut pages = Pages { offset, bytes_max, bytes: Vec::new(), at: 0 };
    for rank in 0..ranks {
        let path = run.rank(rank).log(which);
        let size = length(&path);
        if size == 0 {
            continue;
        }
        if rank > 0 {
            let heading = format!("\n==> rank {rank} <==\n");
            pages.add(&mut Cursor::new(heading.as_bytes()), heading.len() as u64)?;
        }
        pages.add(&mut std::fs::File::open(path)?, size)?;
    }
    let end = offset.saturating_add(pages.bytes.len() as u64) >= pages.at;
    Ok(LogChunk { offset, bytes: pages.bytes, end })
}

/// Collects a byte range from a concatenation of files.
struct Pages {
    offset: u64,
    bytes_max: usize,
    bytes: Vec<u8>,
    /// Offset of the next file in the concatenation.
    at: u64,
}

impl Pages {
    fn add(&mut self, source: &mut (impl Read + Seek), size: u64) -> io::Result<()> {
        let next = self.offset.saturating_add(self.bytes.len() as u64);
        let remaining = (self.bytes_max - self.bytes.len()) as u64;
        if next >= self.at && next < self.at + size && remaining > 0 {
            let from = next - self.at;
            source.seek(SeekFrom::Start(from))?;
            source.take(remaining.min(size - from)).read_to_end(&mut self.bytes)?;
        }
        self.at += size;
        Ok(())
    }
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
            std::fs::write(run.rank(rank).log(0), text).unwrap();
        }
        let whole = "zero\n\n==> rank 2 <==\ntwo\n";
        for bytes_max in [1, 4, 5, 7, 100] {
            let (mut read, mut end) = (Vec::new(), false);
            while !end {
                let chunk = read_logs(&run, 0, 3, read.len() as u64, bytes_max).unwrap();
                assert!(chunk.bytes.len() <= bytes_max && !chunk.bytes.is_empty(), "{chunk:?}");
                (read, end) = ([read, chunk.bytes].concat(), chunk.end);
            }
            assert_eq!(String::from_utf8(read).unwrap(), whole);
        }
        assert!(read_logs(&run, 1, 3, 0, 9).unwrap().end && read_logs(&run, 0, 3, 99, 9).unwrap().end);
    }
}
