//! Finds the logs of one rank of a gang.

use super::{RunLog, Source};
use crate::service::deferred::driver::stored_document;
use crate::service::{TaskError, TaskService};
use adapter_files::log::gang::{RANK_LOGS, RANK_LOGS_TABLE, StoredRank};
use adapter_files::log::is_stream;
use consensus_core::negotiation::FileRef;
use cpi::ids::TaskId;
use node_api::problem::ApiError;
use node_api::tasks::LogSizes;

/// The longest table of ranks that is read.
const TABLE_BYTES_MAX: usize = 1 << 20;

pub(super) fn not_kept_apart() -> TaskError {
    let why =
        "the run's provider does not keep the ranks' logs apart; after the run's end, the task's log has them all";
    TaskError::Unnamed(why.to_owned())
}

impl TaskService {
    /// Checks the parameter `rank`. Returns `None` if it selects the task's whole log.
    pub(crate) fn log_rank(&self, id: TaskId, rank: Option<u32>) -> Result<Option<u32>, ApiError> {
        let Some(rank) = rank else { return Ok(None) };
        let ranks = stored_document(&self.document(id)?)?.ranks;
        if rank >= ranks {
            let last = ranks.saturating_sub(1);
            return Err(ApiError::parameter(
                "rank",
                format!("there is no rank {rank}: the task's last rank is {last}"),
            ));
        }
        Ok((ranks > 1).then_some(rank))
    }

    /// The bytes that one rank has written.
    pub(crate) async fn rank_log_sizes(&self, id: TaskId, run: Option<u32>, rank: u32) -> Result<LogSizes, TaskError> {
        let log = self.open_rank_log(id, run, Some(rank)).await?;
        let [stdout_bytes, stderr_bytes] = log.lengths([true; 2]).await?;
        Ok(LogSizes { stdout_bytes, stderr_bytes, complete: log.is_complete(), fence: log.fence })
    }

    /// Like [`Self::open_log`], for the result of [`Self::log_rank`].
    pub(crate) async fn open_rank_log(
        &self,
        id: TaskId,
        run: Option<u32>,
        rank: Option<u32>,
    ) -> Result<RunLog<'_>, TaskError> {
        let log = self.open_log(id, run).await?;
        let Some(rank) = rank else { return Ok(log) };
        let number = log.run;
        let lost = || TaskError::Unnamed(format!("the log of rank {rank} in run {number} was lost with its machine"));

        let files = match &log.source {
            Source::Provider(member, key, _) => {
                let source = Source::ProviderRank(*member, *key, rank, false.into());
                return Ok(RunLog { source, ..log });
            }
            Source::Store(files, _) if has_logs(files) => files.clone(),
            // The origin copies only rank 0's log. The others may have survived it.
            Source::Copy(_) if rank > 0 => {
                let stored = self.stored_logs(&self.find(id)?, Some(number))?;
                stored.map(|stored| stored.files).filter(|files| has_logs(files)).ok_or_else(lost)?
            }
            _ => return Ok(log),
        };

        let json = self.read_stored(&log.custody, &files, RANK_LOGS_TABLE, 0, TABLE_BYTES_MAX).await?;
        let table: Vec<StoredRank> = serde_json::from_slice(&json).map_err(|_| not_kept_apart())?;
        let parts = table.into_iter().nth(rank as usize).flatten().ok_or_else(lost)?;
        Ok(RunLog { source: Source::StoredRank(files, parts), ..log })
    }
}

fn has_logs(files: &[FileRef]) -> bool {
    files.iter().any(|file| is_stream(&file.path) || file.path == RANK_LOGS)
}
