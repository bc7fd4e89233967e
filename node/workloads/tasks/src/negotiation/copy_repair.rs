//! Completes the copies of task files that [`super::copies`] gave up or never began, because their source was offline or
//! this node was restarted or restored.
//!
//! Nothing is stored for this: a scan at the start compares the tasks with the artifact store.

use super::copies::{inputs_to_copy, results_to_copy};
use super::results::{fetch_each, sources};
use super::{ResultFetcher, TaskReadModel};
use crate::records::TaskRecordsError;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::task::job::FolderInput;
use futures::StreamExt as _;
use node_api::time::now_ms;
use node_telemetry::internal::spawn_blocking;
use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const TASKS_AT_ONCE: usize = 8;
/// The delay between rounds doubles while a copy keeps failing.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(600);

type Failure = Box<dyn Error + Send + Sync>;

/// The tasks whose copies are still to be repaired. Clones share the set.
#[derive(Clone, Default)]
pub(super) struct FailedCopies(watch::Sender<BTreeSet<TaskId>>);

impl FailedCopies {
    pub fn add(&self, task: TaskId) {
        self.0.send_modify(|tasks| _ = tasks.insert(task));
    }
}

/// What this node should have of a task.
#[derive(Default)]
struct Needed {
    files: Vec<FileRef>,
    /// Their manifests are among `files`.
    folders: Vec<FolderInput>,
}

/// Fetches the inputs and results that this node lacks from the tasks' other custodians.
#[derive(Clone)]
pub struct CopyRepair {
    me: MemberId,
    tasks: Arc<TaskReadModel>,
    fetcher: Arc<dyn ResultFetcher>,
    results_ms: u64,
}

impl CopyRepair {
    /// `results_ms` is how long results are kept after their task's end.
    pub fn new(me: MemberId, tasks: Arc<TaskReadModel>, fetcher: Arc<dyn ResultFetcher>, results_ms: u64) -> Self {
        Self { me, tasks, fetcher, results_ms }
    }

    /// Retries each copy until it is complete, has expired or is missing at all custodians. Returns after `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let (scanner, cancel) = (self.clone(), stop.clone());
        let scan = spawn_blocking(move || scanner.scan(&cancel)).await;
        if let Err(error) = scan.map_err(Failure::from).and_then(|result| Ok(result?)) {
            tracing::warn!(%error, "failed to scan for missing copies of task files");
        }
        stop.run_until_cancelled(self.retry_failed()).await;
    }

    fn scan(&self, stop: &CancellationToken) -> Result<(), TaskRecordsError> {
        for custody in self.tasks.records().custody_records().take_while(|_| !stop.is_cancelled()) {
            let custody = custody?;
            let Needed { files, folders } = self.needed(&custody)?;
            // A custodian may have stopped between a folder's manifest and its parts.
            if !self.keeps_all(custody.task, &files) || (!folders.is_empty() && custody.origin != self.me) {
                self.tasks.failed_copies().add(custody.task);
            }
        }
        Ok(())
    }

    async fn retry_failed(&self) {
        let (failed, mut delay) = (self.tasks.failed_copies(), RETRY_MIN);
        loop {
            if failed.0.borrow().is_empty() {
                let _ = failed.0.subscribe().wait_for(|tasks| !tasks.is_empty()).await;
                delay = RETRY_MIN;
            }
            let round = futures::stream::iter(failed.0.send_replace(BTreeSet::new()));
            let repair = |task: TaskId| async move {
                if let Err(error) = self.repair(task).await {
                    tracing::debug!(task_id = %task, %error, "failed to repair a copy of task files; will retry");
                    failed.add(task);
                }
            };
            round.for_each_concurrent(TASKS_AT_ONCE, repair).await;
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_MAX);
        }
    }

    async fn repair(&self, task: TaskId) -> Result<(), Failure> {
        let Some(custody) = self.tasks.records().custody(task)? else { return Ok(()) };
        let Needed { files, folders } = self.needed(&custody)?;
        let mut is_complete = !files.is_empty() && self.fetch(&custody, files).await?;
        for folder in folders {
            if self.fetcher.keeps(task, &folder.digest) {
                let parts = self.fetcher.folder_parts(folder).await.map_err(|reason| reason.to_string())?;
                is_complete &= self.fetch(&custody, parts).await?;
            }
        }
        if is_complete && !custody.closed && custody.origin != self.me {
            self.tasks.note_copy(self.me, task);
            // If this is lost, the origin only shows the inputs as unconfirmed.
            self.fetcher.confirm_copy(task, custody.origin).await;
        }
        Ok(())
    }

    /// Returns false if a file is missing at all custodians, or was deleted by a user.
    async fn fetch(&self, custody: &CustodyRecord, files: Vec<FileRef>) -> Result<bool, Failure> {
        let missing = files.iter().filter(|file| !self.fetcher.keeps(custody.task, &file.digest)).cloned().collect();
        let fetched = fetch_each(&*self.fetcher, custody.task, &sources(custody, self.me), missing).await;
        fetched.map_err(|reason| reason.to_string())?;
        Ok(self.keeps_all(custody.task, &files))
    }

    fn keeps_all(&self, task: TaskId, files: &[FileRef]) -> bool {
        files.iter().all(|file| self.fetcher.keeps(task, &file.digest))
    }

    fn needed(&self, custody: &CustodyRecord) -> Result<Needed, TaskRecordsError> {
        let is_custodian = custody.origin == self.me || custody.is_seated(self.me);
        let is_expired = custody.end.as_ref().is_some_and(|end| now_ms().saturating_sub(end.at.0) >= self.results_ms);
        if !is_custodian || is_expired || custody.seats().all(|member| member == self.me) {
            return Ok(Needed::default());
        }
        // The origin needs an ended task's inputs for `task retry`.
        let needs_inputs = !custody.closed || custody.origin == self.me;
        let record = if needs_inputs { self.tasks.records().task(custody.task)? } else { None };
        let inputs = record.and_then(|record| {
            let files = inputs_to_copy(&record).filter(|files| !files.is_empty())?;
            Some(Needed { files, folders: read_document(&record.document).ok()?.job.folders })
        });
        let mut needed = inputs.unwrap_or_default();
        needed.files.extend(results_to_copy(custody, self.me));
        Ok(needed)
    }
}
