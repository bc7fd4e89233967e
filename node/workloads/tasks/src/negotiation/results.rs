//! Interface for fetching the results of runs to this node.

use async_trait::async_trait;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{Attempt, FileRef};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::FolderInput;
use node_artifacts::Transfer;

/// Fetches a run's files into the local artifact store and reports what the store holds.
#[async_trait]
pub trait ResultFetcher: Send + Sync {
    /// Whether the complete content is in this region's store.
    fn has(&self, content: &ContentDigest) -> bool;

    /// Whether the content is stored and `member` is known to have it too. Only this may be reported to `member`.
    fn has_for(&self, _member: MemberId, content: &ContentDigest) -> bool {
        self.has(content)
    }

    /// Whether the content is stored, and was verified to belong to `task`.
    fn keeps(&self, _task: TaskId, content: &ContentDigest) -> bool {
        self.has(content)
    }

    /// Fetches, verifies and pins `files` of `task` from member `from`. Returns the size and duration of the transfer.
    ///
    /// # Errors
    /// The reason for the failure. The caller retries if its code is retryable.
    async fn fetch_results(&self, task: TaskId, from: MemberId, files: Vec<FileRef>) -> Result<Transfer, Reason>;

    /// The parts of a folder input whose own artifact is stored.
    async fn folder_parts(&self, _folder: FolderInput) -> Result<Vec<FileRef>, Reason> {
        Ok(Vec::new())
    }

    /// Notifies a member that this node holds the task's inputs. Returns whether the member recorded it.
    async fn confirm_copy(&self, _task: TaskId, _to: MemberId) -> bool {
        false
    }
}

/// The custodians other than `me`, beginning with the one that wrote the record. Without any, the provider, which
/// then keeps the outputs.
pub(crate) fn sources(custody: &CustodyRecord, me: MemberId) -> Vec<MemberId> {
    let mut sources: Vec<MemberId> = custody.seats().filter(|member| *member != me).collect();
    sources.sort_by_key(|member| *member != custody.written.member);
    if sources.is_empty() && !super::copies::outputs_of(custody).is_empty() {
        sources.extend(custody.binding.as_ref().map(|binding| binding.provider).filter(|provider| *provider != me));
    }
    sources
}

/// Fetches the files one at a time, including those already stored, so that each is pinned as it arrives.
pub(crate) async fn fetch_each(
    fetcher: &dyn ResultFetcher,
    task: TaskId,
    sources: &[MemberId],
    files: Vec<FileRef>,
) -> Result<(), Reason> {
    let mut sources = sources.to_vec();
    'files: for file in files {
        let mut hindered = Ok(());
        for at in 0..sources.len() {
            match fetcher.fetch_results(task, sources[at], vec![file.clone()]).await {
                Ok(_) => {
                    // Try this source first from here on, so a dead source costs one timeout, not one per file.
                    sources.swap(0, at);
                    continue 'files;
                }
                Err(reason) if reason.code == ReasonCode::RunLost => {}
                Err(reason) => hindered = Err(reason),
            }
        }
        hindered?;
    }
    Ok(())
}

/// The outcome of fetching a run's results.
pub(super) struct Fetched {
    pub attempt: Attempt,
    pub result: Result<(), Reason>,
    /// Source member, bytes transferred and duration in milliseconds.
    pub moved: Option<(MemberId, u64, u64)>,
}

/// A fetcher without a store, for tests and for regions whose runs produce no files.
pub struct NoResults;

#[async_trait]
impl ResultFetcher for NoResults {
    fn has(&self, _: &ContentDigest) -> bool {
        false
    }

    async fn fetch_results(&self, _: TaskId, _: MemberId, files: Vec<FileRef>) -> Result<Transfer, Reason> {
        match files.first() {
            None => Ok(Transfer::default()),
            Some(file) => {
                Err(Reason::new(ReasonCode::InputLost, format!("{} cannot be fetched to this node", file.path)))
            }
        }
    }
}
