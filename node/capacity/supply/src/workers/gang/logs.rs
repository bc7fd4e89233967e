//! Reads the logs and warnings of a gang's ranks from their workers.

use crate::workers::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError, LogChunk, LogStream, RunKey};
use adapter_contract::sync::lock;
use adapter_files::log::gang::{JoinedRead, join_progress};
use cpi::reason::ReasonCode;
use futures::future::join_all;

/// The length of a rank's ended log, by binary search; `None` if its worker does not respond.
async fn log_length(worker: Option<Worker>, key: RunKey, stream: LogStream) -> Option<u64> {
    let worker = worker?;
    // The length is at least `low`, and at most `high` once that is known.
    let (mut low, mut high) = (0_u64, None::<u64>);
    while high != Some(low) {
        let at = high.map_or(low.saturating_mul(2), |high| low + (high - low) / 2);
        match worker.adapter.logs(key, stream, at, 1).await {
            Ok(chunk) if chunk.bytes.is_empty() => high = Some(at),
            Ok(_) if at < 1 << 60 => low = at + 1,
            Err(error) if error.retryable => return None,
            _ => return Some(0),
        }
    }
    Some(low)
}

/// The lengths by which the logs are joined. Readers are at offsets of rank 0's log, so no other log may take its place.
fn joined_lengths(found: &[Option<u64>]) -> Option<Vec<u64>> {
    let has_first = found.first().is_some_and(Option::is_some);
    has_first.then(|| found.iter().map(|length| length.unwrap_or(0)).collect())
}

impl Workers {
    /// The worker of one rank of the gang on `names`. Fails at once if it is offline or lost.
    pub(in crate::workers) fn rank_worker(
        &self,
        key: RunKey,
        names: &[String],
        rank: usize,
    ) -> Result<Worker, AdapterError> {
        let removed = || AdapterError::fatal(ReasonCode::RunLost, format!("the worker of rank {rank} was removed"));
        let worker = names.get(rank).and_then(|name| self.get(name)).ok_or_else(removed)?;
        self.reachable(&worker, key)?;
        Ok(worker)
    }

    /// The progress and warnings of all ranks that respond.
    pub(in crate::workers) async fn gang_progress(&self, key: RunKey, names: &[String]) -> Option<String> {
        let read = |rank| async move { self.rank_worker(key, names, rank).ok()?.adapter.progress(key).await.ok()? };
        let reads: Vec<_> = (0..names.len()).map(read).collect();
        join_progress(&join_all(reads).await)
    }

    /// Reads rank 0's log. Once the run has ended, those of the other ranks follow it, each under a heading.
    pub(in crate::workers) async fn gang_logs(
        &self,
        key: RunKey,
        names: &[String],
        (stream, offset, bytes_max): (LogStream, u64, usize),
    ) -> Result<LogChunk, AdapterError> {
        let worker = |rank| self.rank_worker(key, names, rank);
        let known = lock(&self.gangs).get(&key).map(|it| (it.end.is_some(), it.log_lengths.get(&stream).cloned()));
        let lengths = match known.unwrap_or_default() {
            (true, Some(lengths)) => lengths,
            (true, None) => {
                let searches: Vec<_> =
                    (0..names.len()).map(|rank| log_length(worker(rank).ok(), key, stream)).collect();
                let Some(lengths) = joined_lengths(&join_all(searches).await) else {
                    return Ok(LogChunk { offset, bytes: Vec::new(), end: true });
                };
                self.with_gang(key, |gang| gang.log_lengths.entry(stream).or_insert(lengths).clone())
            }
            (false, _) => {
                let chunk = worker(0)?.adapter.logs(key, stream, offset, bytes_max).await?;
                return Ok(LogChunk { end: false, ..chunk });
            }
        };

        let read = JoinedRead::at(&lengths, offset, bytes_max);
        let found = match read.source {
            Some((rank, offset)) => Some(worker(rank)?.adapter.logs(key, stream, offset, bytes_max).await?),
            None => None,
        };
        Ok(read.finish(found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_log_takes_the_place_of_a_lost_rank_0() {
        assert_eq!(joined_lengths(&[None, Some(900)]), None);
        assert_eq!(joined_lengths(&[Some(0), None, Some(900)]), Some(vec![0, 0, 900]));
    }
}
