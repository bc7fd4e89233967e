//! A custodian's copy of the large inputs of an open task. Runs ask all custodians for their inputs, so with one such copy
//! whichever custodian adopts the task can start new runs.
//!
//! The copy shares the origin's link with the run that fetches the same files, so it pauses while a run is being staged.
//! Like the second copy of results it is free, and gives way to this region's own files.

use super::{RepairError, wants_second_copy};
use crate::checkpoints::TaskCheckpoints;
use crate::negotiation::ResultFetcher as _;
use crate::negotiation::copies::{has_large_inputs, uploaded_inputs};
use crate::records::TaskRecords;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{FileRef, TaskRecord, TaskState, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::time::now_ms;
use node_artifacts::{ArtifactFetcher, PinOwner};
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::time::Duration;

/// Most tasks are placed within this time after their submission.
const PLACED_MS: u64 = 2_000;
/// A run that stays `staging` for longer than its inputs take at 2 MB/s probably waits in a platform's queue.
const STAGED_BYTES_PER_MS: u64 = 2_000;
const STAGED_MS_MAX: u64 = 12 * 3_600_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a task needs a second copy of its large inputs, and has a custodian for it.
pub(super) fn is_wanted(record: &TaskRecord, custody: &CustodyRecord) -> bool {
    custody.end.is_none()
        && custody.seats().count() > 1
        && has_large_inputs(record)
        && wants_second_copy(&record.document)
}

/// Whether a run is fetching the inputs, or is about to. The times are from another node's clock.
fn is_staging(record: &TaskRecord, custody: &CustodyRecord, now_ms: u64) -> bool {
    let staged_ms = (record.need.input_bytes / STAGED_BYTES_PER_MS).min(STAGED_MS_MAX);
    match (custody.state, &custody.binding) {
        (TaskState::Staging, Some(binding)) => now_ms.abs_diff(binding.at.0) < staged_ms,
        (TaskState::Pending | TaskState::Placing, _) => now_ms.abs_diff(record.submitted.0) < PLACED_MS,
        _ => false,
    }
}

/// The artifacts of the inputs that this node lacks. The parts of a folder are known only once it has the manifest.
pub(super) async fn missing(fetcher: &ArtifactFetcher, record: &TaskRecord) -> Result<Vec<FileRef>, RepairError> {
    let mut files = uploaded_inputs(record).unwrap_or_default();
    for folder in read_document(&record.document).map(|spec| spec.job.folders).unwrap_or_default() {
        if fetcher.keeps(record.task, &folder.digest) {
            files.extend(fetcher.folder_parts(folder).await?);
        }
    }

    files.retain(|file| !fetcher.keeps(record.task, &file.digest));
    Ok(files)
}

/// Copies the inputs from `from`. It returns early if they are being staged or are no longer needed, and the next call
/// resumes.
pub(super) async fn copy(
    checkpoints: &TaskCheckpoints,
    records: &TaskRecords,
    record: &TaskRecord,
    from: MemberId,
) -> Result<(), RepairError> {
    let must_pause = async {
        loop {
            match records.custody(record.task)? {
                Some(custody) if custody.end.is_none() && !is_staging(record, &custody, now_ms()) => {}
                _ => return Ok::<(), RepairError>(()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    tokio::select! {
        biased;
        paused = must_pause => paused,
        copied = fetch_missing(checkpoints, records, record, from) => copied,
    }
}

async fn fetch_missing(
    checkpoints: &TaskCheckpoints,
    records: &TaskRecords,
    record: &TaskRecord,
    from: MemberId,
) -> Result<(), RepairError> {
    let task = record.task;
    let fetcher = checkpoints.fetcher();
    let has_copied = records.copy_state(task)?.has_copied_inputs;

    // The first round brings the manifests, and the second their parts.
    for _ in 0..2 {
        for file in missing(fetcher, record).await? {
            // Otherwise the copies in a full store would evict each other for ever.
            if has_copied && !fetcher.store().is_pinned_by(PinOwner::Task(task), &file.digest) {
                return Err(Reason::new(ReasonCode::DiskFull, "its space was needed").into());
            }
            fetch_spare(fetcher, task, from, &file).await?;
        }
    }

    checkpoints.change_copies(task, |state| state.has_copied_inputs = true).await?;
    // If this is lost, the origin learns of the copy at its next survey.
    fetcher.confirm_copy(task, from).await;
    Ok(())
}

/// Stores a file of another region's task, until its space is needed. Returns the bytes that were transferred.
pub(super) async fn fetch_spare(
    fetcher: &ArtifactFetcher,
    task: TaskId,
    from: MemberId,
    file: &FileRef,
) -> Result<u64, RepairError> {
    let digest = file.digest;
    let moved = fetcher.fetch(from, task, digest, file.size_bytes).await.map_err(io::Error::other)?;

    let store = fetcher.store().clone();
    let pin = move || {
        store.pin(PinOwner::Task(task), [digest], [])?;
        store.mark_expendable(PinOwner::Task(task), &digest)
    };
    spawn_blocking(pin).await??;
    Ok(moved.bytes)
}
