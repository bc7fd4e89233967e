//! The logs and warnings of a gang's ranks: how they read as one, and how they are stored for reading one at a time.

use super::Gaps;
use adapter_contract::contract::LogChunk;
use adapter_contract::gang::log_heading;
use serde::{Deserialize, Serialize};

/// The name of a run's result that holds every part of every rank's logs, one after another.
pub const RANK_LOGS: &str = "rank-logs";
/// The name of the result that locates them: a JSON array with the [`StoredRank`] of each rank.
pub const RANK_LOGS_TABLE: &str = "rank-logs.v1.json";

/// A rank's stdout, stderr and index; `None` if they were lost with its machine.
pub type StoredRank = Option<[StoredPart; 3]>;

/// The place of one log in [`RANK_LOGS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPart {
    /// The offset of its first byte.
    pub start: u64,
    /// The bytes that are stored.
    pub size_bytes: u64,
    /// The bytes that are not.
    pub gaps: Gaps,
}

/// A read of an ended gang's logs as one: rank 0's, then each other one under a heading.
pub struct JoinedRead {
    /// The rank whose log the caller must read, and the offset in that log. `None` in a heading, and at the end.
    pub source: Option<(usize, u64)>,
    offset: u64,
    heading: Vec<u8>,
    length: u64,
}

impl JoinedRead {
    /// Locates `offset` among logs of these `lengths`.
    pub fn at(lengths: &[u64], offset: u64, bytes_max: usize) -> Self {
        let mut read = Self { source: None, offset, heading: Vec::new(), length: 0 };
        for (rank, length) in lengths.iter().enumerate() {
            let heading = log_heading(rank, *length);
            let start = read.length.saturating_add(heading.len() as u64);
            let end = start.saturating_add(*length);
            if (read.length..start).contains(&offset) {
                read.heading = heading.bytes().skip((offset - read.length) as usize).take(bytes_max).collect();
            } else if (start..end).contains(&offset) {
                read.source = Some((rank, offset - start));
            }
            read.length = end;
        }
        read
    }

    /// The result, given what was read from `source`.
    pub fn finish(self, found: Option<LogChunk>) -> LogChunk {
        let (offset, bytes) = match self.source.zip(found) {
            Some(((_, within), found)) => (found.offset.saturating_add(self.offset - within), found.bytes),
            None => (self.offset, self.heading),
        };
        LogChunk { offset, end: offset.saturating_add(bytes.len() as u64) >= self.length, bytes }
    }
}

/// One line from each rank's progress or warning. It names the ranks, unless all report the same.
pub fn join_progress(lines: &[Option<String>]) -> Option<String> {
    if lines.iter().all(|line| *line == lines[0]) {
        return lines.first()?.clone();
    }

    let mut groups: Vec<(&str, Vec<usize>)> = Vec::new();
    for (rank, line) in lines.iter().enumerate() {
        let Some(line) = line.as_deref() else { continue };
        match groups.iter_mut().find(|(text, _)| *text == line) {
            Some((_, ranks)) => ranks.push(rank),
            None => groups.push((line, vec![rank])),
        }
    }

    let described = groups.iter().map(|(text, ranks)| match ranks.len() - 1 {
        0 => format!("rank {}: {text}", ranks[0]),
        others => format!("rank {} and {others} more: {text}", ranks[0]),
    });
    Some(described.collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_of_any_rank_is_reported() {
        let join = |lines: [Option<&str>; 4]| join_progress(&lines.map(|line| line.map(str::to_owned)));
        assert_eq!(join([None; 4]), None);
        assert_eq!(join([Some("a"); 4]).unwrap(), "a");
        assert_eq!(join([None, Some("a"), Some("b"), Some("a")]).unwrap(), "rank 1 and 1 more: a; rank 2: b");
    }
}
