//! Copies a task's files to its custodians: the inputs while the task is open, the results once it is closed.
//!
//! Copying never delays a task. The repair loop copies inputs above [`COPIED_BYTES_MAX`] to one custodian.
//! Results beyond it are copied to the origin, and by that loop to one more custodian.
//! Inputs count as copied only after the custodians have confirmed it. That loop takes over a copy that fails.

use super::ResultFetcher;
use crate::copies::{Repairs, Subject};
use adapter_files::outputs::report::REPORT_LOG;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, Record, TaskRecord, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use cpi::task::job::{FolderInput, TaskDocument};
use node_telemetry::spawn::spawn_task;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum total size of a task's inputs, or of its results, that is copied to all its custodians.
pub const COPIED_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of concurrent copies.
const COPIES_AT_ONCE: usize = 8;
/// Attempts per copy. The delay between attempts starts at `PAUSE` and doubles.
const TRIES: u32 = 8;
const PAUSE: Duration = Duration::from_secs(1);

/// Fetches the files of tasks for which this node is a custodian or the origin.
pub struct Copies {
    me: MemberId,
    fetcher: Arc<dyn ResultFetcher>,
    slots: Arc<Semaphore>,
    repairs: Option<Repairs>,
}

/// Whether a task has uploaded more than every custodian copies. Datasets and models have copies of their own.
pub(crate) fn has_large_inputs(record: &TaskRecord) -> bool {
    let uploaded_bytes = |spec: TaskDocument| {
        let datasets = spec.job.pinned_datasets().map(|dataset| dataset.size_bytes);
        let others = datasets.chain(spec.job.pinned_models().map(|(_, bytes)| bytes));
        others.fold(record.need.input_bytes, u64::saturating_sub)
    };
    record.need.input_bytes > COPIED_BYTES_MAX
        && read_document(&record.document).is_ok_and(|spec| uploaded_bytes(spec) > COPIED_BYTES_MAX)
}

/// Returns the inputs that every custodian copies, or `None` if they are too large for that.
pub fn inputs_to_copy(record: &TaskRecord) -> Option<Vec<FileRef>> {
    if has_large_inputs(record) { None } else { uploaded_inputs(record) }
}

/// Returns the files and the manifests of folders that the task document lists, or `None` if one has no digest.
pub(crate) fn uploaded_inputs(record: &TaskRecord) -> Option<Vec<FileRef>> {
    let spec = read_document(&record.document).ok()?;
    let file = |input: &cpi::task::InputFile| {
        // If the document gives no size, the total size of all inputs is an upper bound.
        let size_bytes = input.size_bytes.unwrap_or(record.need.input_bytes);
        Some(FileRef { path: input.path.clone(), digest: input.digest?, size_bytes })
    };
    // The size of a whole folder is an upper bound for its manifest.
    let manifest = |folder: &FolderInput| {
        Some(FileRef { path: folder.path.clone(), digest: folder.digest, size_bytes: folder.size_bytes })
    };
    spec.inputs.iter().map(file).chain(spec.job.folders.iter().map(manifest)).collect()
}

/// Returns the results of a closed task that `me` should copy. The origin copies all. Other custodians copy those that
/// fit in [`COPIED_BYTES_MAX`]: the logs first, and then the smallest outputs.
pub(super) fn results_to_copy(custody: &CustodyRecord, me: MemberId) -> Vec<FileRef> {
    let outcome = custody.end.as_ref().filter(|_| custody.closed).and_then(|end| end.outcome.as_ref());
    let Some(outcome) = outcome else { return Vec::new() };
    let mut files = [&outcome.logs[..], &outcome.outputs].concat();
    if custody.origin != me {
        files[outcome.logs.len()..].sort_by_key(|file| file.size_bytes);
        let mut free = COPIED_BYTES_MAX;
        files.retain(|file| free.checked_sub(file.size_bytes).inspect(|rest| free = *rest).is_some());
    }
    files
}

/// The outputs of a closed task.
pub(crate) fn outputs_of(custody: &CustodyRecord) -> &[FileRef] {
    let outcome = custody.end.as_ref().filter(|_| custody.closed).and_then(|end| end.outcome.as_ref());
    outcome.map_or(&[], |outcome| &outcome.outputs)
}

/// Whether the run whose result counts has a report, which may name files that it left behind.
pub(crate) fn has_report(custody: &CustodyRecord) -> bool {
    let mut logs = custody.end.iter().filter_map(|end| end.outcome.as_ref()).flat_map(|outcome| &outcome.logs);
    logs.any(|log| log.path == REPORT_LOG)
}

/// Whether a closed task has outputs that not every custodian copies.
pub(crate) fn has_large_results(custody: &CustodyRecord) -> bool {
    let logs = custody.end.iter().filter_map(|end| end.outcome.as_ref()).flat_map(|outcome| &outcome.logs);
    let outputs = outputs_of(custody);
    !outputs.is_empty()
        && logs.chain(outputs).map(|file| file.size_bytes).fold(0, u64::saturating_add) > COPIED_BYTES_MAX
}

impl Copies {
    /// Creates a copier for member `me` that transfers files with `fetcher`.
    pub fn new(me: MemberId, fetcher: Arc<dyn ResultFetcher>) -> Self {
        Self { me, fetcher, slots: Arc::new(Semaphore::new(COPIES_AT_ONCE)), repairs: None }
    }

    /// Leaves failed copies and large files to the repair loop.
    pub(super) fn reporting_to(self, repairs: Repairs) -> Self {
        Self { repairs: Some(repairs), ..self }
    }

    /// Starts the copies that newly durable `records` call for: inputs of a task that this node has become a custodian
    /// of, and results of a task that was closed elsewhere.
    pub fn start_needed(&self, records: &[Record]) {
        for record in records {
            if let (Record::Task(task) | Record::Kept(task), Some(repairs)) = (record, &self.repairs)
                && has_large_inputs(task)
            {
                repairs.request(Subject::Task(task.task));
            }

            // The repair loop fetches what runs left behind.
            let reported = match record {
                Record::EndedRun(run) => {
                    run.logs.iter().flatten().any(|log| log.path == REPORT_LOG).then_some(run.task)
                }
                Record::Custody(it) => (it.origin == self.me && it.closed && has_report(it)).then_some(it.task),
                _ => None,
            };
            if let Some((repairs, task)) = self.repairs.as_ref().zip(reported) {
                repairs.request(Subject::Task(task));
            }

            let Record::Custody(custody) = record else { continue };
            if let Some(repairs) = self.repairs.as_ref().filter(|_| has_large_results(custody)) {
                repairs.request(Subject::Task(custody.task));
            }

            let holder = custody.written.member;
            if holder == self.me || !(custody.is_seated(self.me) || custody.origin == self.me) {
                continue;
            }
            let kept = records.iter().find_map(|r| match r {
                Record::Kept(kept) if kept.task == custody.task => Some(kept),
                _ => None,
            });
            if let Some((kept, files)) = kept.and_then(|kept| Some((kept, inputs_to_copy(kept)?)))
                && !files.is_empty()
            {
                let folders = read_document(&kept.document).map(|spec| spec.job.folders).unwrap_or_default();
                self.copy(custody.task, holder, files, folders, vec![self.me, custody.origin]);
            }
            self.copy(custody.task, holder, results_to_copy(custody, self.me), Vec::new(), Vec::new());
        }
    }

    /// Fetches `files` and the parts of `folders` in the background, then confirms the copy to each member in `confirm_to`.
    fn copy(
        &self,
        task: TaskId,
        from: MemberId,
        files: Vec<FileRef>,
        folders: Vec<FolderInput>,
        confirm_to: Vec<MemberId>,
    ) {
        if files.is_empty() {
            return;
        }
        let fetcher = Arc::clone(&self.fetcher);
        let slots = Arc::clone(&self.slots);
        let repairs = self.repairs.clone();
        spawn_task(async move {
            let Ok(slot) = slots.acquire().await else { return };
            let fetch = || async {
                let fetched = fetch_all(&*fetcher, task, from, &files, &folders).await;
                if let Err(reason) = &fetched {
                    tracing::debug!(task_id = %task, member = %from, %reason, "attempt to copy task files failed");
                }
                fetched.is_ok()
            };
            // The holder may deny an early request, which the repair loop would take for a loss.
            if !insist(fetch).await {
                tracing::warn!(task_id = %task, member = %from, "failed to copy task files to this custodian; will retry");
                repairs.iter().for_each(|repairs| repairs.request(Subject::Task(task)));
                return;
            }
            // Release the slot first, so an unresponsive origin does not delay other copies.
            drop(slot);
            for member in confirm_to {
                if !insist(|| fetcher.confirm_copy(task, member)).await {
                    tracing::debug!(task_id = %task, %member, "failed to confirm a copy");
                }
            }
        });
    }
}

async fn fetch_all(
    fetcher: &dyn ResultFetcher,
    task: TaskId,
    from: MemberId,
    files: &[FileRef],
    folders: &[FolderInput],
) -> Result<(), Reason> {
    fetcher.fetch_results(task, from, files.to_vec()).await?;
    for folder in folders {
        let parts = fetcher.folder_parts(folder.clone()).await?;
        fetcher.fetch_results(task, from, parts).await?;
    }
    Ok(())
}

/// Retries with exponential backoff. Returns whether one of [`TRIES`] attempts succeeded.
async fn insist<F: Future<Output = bool>>(attempt: impl Fn() -> F) -> bool {
    for failed in 0..TRIES {
        if attempt().await {
            return true;
        }
        if failed + 1 < TRIES {
            tokio::time::sleep(PAUSE * (1 << failed)).await;
        }
    }
    false
}
