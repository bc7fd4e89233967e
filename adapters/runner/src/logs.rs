//! The logs at the gateway: reads those of a run on several servers, one rank at a time or as one.

use crate::gateway::RunnerGateway;
use crate::record::GatewayFolder;
use adapter_contract::contract::{AdapterError, LogChunk, LogStream, RunKey, RunState};
use adapter_contract::sync::lock;
use adapter_files::log::gang::JoinedRead;
use adapter_files::log::{self, Part};
use cpi::reason::ReasonCode;
use std::io;
use std::time::Duration;

/// A runner that has sent no piece for this long is no longer sending a file.
const PIECE_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Reads a chunk of an ended gang's logs: rank 0's log, then each other non-empty log under a heading.
pub(super) fn read_logs(
    run: &GatewayFolder,
    stream: LogStream,
    ranks: u32,
    offset: u64,
    bytes_max: usize,
) -> io::Result<LogChunk> {
    let path = |rank: u32| run.rank(rank).log(Part::Stream(stream));
    let lengths = (0..ranks).map(|rank| log::length(&path(rank))).collect::<io::Result<Vec<u64>>>()?;
    let read = JoinedRead::at(&lengths, offset, bytes_max);
    let found = read.source.map(|(rank, offset)| log::read(&path(rank as u32), offset, bytes_max, false));
    Ok(read.finish(found.transpose()?))
}

impl RunnerGateway {
    /// Reads a log of one rank, or without `stream` its time index.
    pub fn rank_log(
        &self,
        key: &RunKey,
        rank: u32,
        stream: Option<LogStream>,
        offset: u64,
        bytes_max: usize,
    ) -> Result<LogChunk, AdapterError> {
        let ended = lock(&self.inner.runs).get(key).and_then(|run| {
            Some(run.gang.ranks.get(rank as usize)?.end.is_some() || matches!(run.state, RunState::Ended(_)))
        });
        let ended = ended.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, "no run has this key and rank"))?;

        let folder = self.inner.folder(key).rank(rank);
        let read = match stream {
            Some(stream) => log::read(&folder.log(Part::Stream(stream)), offset, bytes_max, ended),
            None => log::read_index(&folder.0, offset, bytes_max, ended),
        };
        read.map_err(|error| AdapterError::passing(ReasonCode::DiskFull, format!("runner gateway: {error}")))
    }

    /// Whether one of the run's runners is out of contact, or is sending files.
    pub fn is_silence_expected(&self, key: &RunKey) -> bool {
        let runs = lock(&self.inner.runs);
        let mut active = runs.get(key).into_iter().flat_map(|run| &run.gang.ranks).filter(|rank| rank.end.is_none());
        active.any(|rank| rank.attended.is_none() || rank.sent_at.is_some_and(|at| at.elapsed() < PIECE_PAUSE_MAX))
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
