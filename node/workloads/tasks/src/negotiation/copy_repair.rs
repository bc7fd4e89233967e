//! The part of a task's repair that needs no agreement between custodians: fetches the files that [`super::copies`]
//! assigns to this node, if they never arrived or were lost.

use super::copies::{inputs_to_copy, results_to_copy, uploaded_inputs};
use super::results::{fetch_each, sources};
use super::{ResultFetcher, TaskReadModel};
use crate::copies::{Outcome, RepairError, Repairer, Subject};
use crate::records::TaskRecordsError;
use async_trait::async_trait;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::task::job::FolderInput;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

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
        let repairs = self.tasks.repairs().clone();
        stop.run_until_cancelled(repairs.run(vec![Arc::new(Standalone(self))])).await;
    }

    pub(crate) fn may_lack_files(&self, custody: &CustodyRecord) -> Result<bool, TaskRecordsError> {
        let Needed { files, folders } = self.needed(custody)?;
        // A folder's manifest may be here without its parts.
        Ok(!self.keeps_all(custody.task, &files) || (!folders.is_empty() && !custody.closed))
    }

    pub(crate) async fn fetch_missing(&self, task: TaskId) -> Result<(), RepairError> {
        let Some(custody) = self.tasks.records().custody(task)? else { return Ok(()) };
        let Needed { files, folders } = self.needed(&custody)?;
        let mut is_complete = !files.is_empty() && self.fetch(&custody, files).await?;
        for folder in folders {
            if self.fetcher.keeps(task, &folder.digest) {
                let parts = self.fetcher.folder_parts(folder).await?;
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
    async fn fetch(&self, custody: &CustodyRecord, files: Vec<FileRef>) -> Result<bool, RepairError> {
        let missing = files.iter().filter(|file| !self.fetcher.keeps(custody.task, &file.digest)).cloned().collect();
        fetch_each(&*self.fetcher, custody.task, &sources(custody, self.me), missing).await?;
        Ok(self.keeps_all(custody.task, &files))
    }

    fn keeps_all(&self, task: TaskId, files: &[FileRef]) -> bool {
        files.iter().all(|file| self.fetcher.keeps(task, &file.digest))
    }

    fn needed(&self, custody: &CustodyRecord) -> Result<Needed, TaskRecordsError> {
        let is_custodian = custody.origin == self.me || custody.is_seated(self.me);
        if !is_custodian || self.tasks.records().has_expired(custody, self.results_ms)? {
            return Ok(Needed::default());
        }
        // The origin needs an ended task's inputs for `task retry`.
        let needs_inputs =
            (!custody.closed || custody.origin == self.me) && custody.seats().any(|member| member != self.me);
        let record = if needs_inputs { self.tasks.records().task(custody.task)? } else { None };
        let inputs = record.and_then(|record| {
            let files = if custody.origin == self.me { uploaded_inputs(&record) } else { inputs_to_copy(&record) };
            let files = files.filter(|files| !files.is_empty())?;
            Some(Needed { files, folders: read_document(&record.document).ok()?.job.folders })
        });
        let mut needed = inputs.unwrap_or_default();
        needed.files.extend(results_to_copy(custody, self.me));
        Ok(needed)
    }
}

/// The repair of only these files, for [`CopyRepair::run`].
struct Standalone(CopyRepair);

#[async_trait]
impl Repairer for Standalone {
    fn owns(&self, subject: Subject) -> bool {
        matches!(subject, Subject::Task(_))
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(86_400)
    }

    fn subjects(&self) -> Result<Vec<Subject>, RepairError> {
        let mut subjects = Vec::new();
        for custody in self.0.tasks.records().custody_records() {
            let custody = custody?;
            subjects.extend(self.0.may_lack_files(&custody)?.then_some(Subject::Task(custody.task)));
        }
        Ok(subjects)
    }

    async fn repair(&self, subject: Subject) -> Result<Outcome, RepairError> {
        if let Subject::Task(task) = subject {
            self.0.fetch_missing(task).await?;
        }
        Ok(Outcome::default())
    }
}
