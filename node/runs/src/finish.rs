//! Stores an ended run's outputs and logs in the artifact store. They stay pinned until the origin has them, and
//! custodians may fetch them too.

use crate::job::figures_of;
use adapter_contract::contract::{Adapter, AdapterError, LogStream, RunEnd, RunKey};
use adapter_files::outputs::executable_marker;
use bytes::Bytes;
use consensus_core::negotiation::{FileRef, RunOutcome};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use node_artifacts::{ArtifactStore, PinOwner, PutError, Stored};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Maximum outputs kept per run; below the limit for a `RunOutcome`.
const OUTPUTS_MAX: usize = 1000;
/// How much of a log is read at once.
const LOG_CHUNK_BYTES: usize = 1 << 20;
/// Allowance above the log limit for the truncation notice of a backend that enforces the limit itself.
const CUT_LINE_BYTES: u64 = 256;
/// Attempts to store the results before the run is reported as failed. A lack of space uses up none.
const TRIES: u32 = 5;
const BACK_OFF: Duration = Duration::from_millis(500);
/// Interval between attempts while there is no space.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Stores a run's results and returns its outcome. `readers` starts with the origin.
///
/// While there is no space, the results stay in the run's backend and this waits, until `stop` is cancelled. If storing
/// keeps failing for another reason, the outcome is a failure; results are never dropped silently.
pub(super) async fn finish(
    key: RunKey,
    readers: Vec<MemberId>,
    end: RunEnd,
    adapter: &dyn Adapter,
    store: &ArtifactStore,
    log_bytes_max: u64,
    stop: &CancellationToken,
) -> RunOutcome {
    let store = store.for_results();
    let (mut attempt, mut has_waited) = (0, false);
    let error = loop {
        let error = match store_output(key, &readers, &end, adapter, &store, log_bytes_max).await {
            Ok(outcome) => return outcome,
            Err(error) => error,
        };
        if needs_space(&error) {
            if !std::mem::replace(&mut has_waited, true) {
                tracing::error!(task_id = %key.task, fence = %key.fence, %error, "no space for run results; keeping them until there is");
            }
            if stop.run_until_cancelled(tokio::time::sleep(SPACE_POLL_INTERVAL)).await.is_none() {
                break error;
            }
            continue;
        }
        attempt += 1;
        tracing::warn!(task_id = %key.task, fence = %key.fence, attempt, %error, "failed to store run results");
        if attempt == TRIES {
            break error;
        }
        tokio::time::sleep(BACK_OFF * (1 << (attempt - 1))).await;
    };
    let code = match error {
        PutError::DiskFull { .. } | PutError::StoreFull { .. } | PutError::Disk(_) => ReasonCode::DiskFull,
        PutError::TooLarge { .. } => ReasonCode::OutputMissing,
        _ => ReasonCode::Internal,
    };
    let reason = Reason::new(code, format!("failed to store the run's results: {error}"));
    RunOutcome { reason: Some(reason), ..figures_of(&end) }
}

/// Whether freeing space would let the write succeed.
fn needs_space(error: &PutError) -> bool {
    match error {
        PutError::DiskFull { .. } => true,
        PutError::StoreFull { bytes, bytes_max } => bytes <= bytes_max,
        _ => false,
    }
}

async fn store_output(
    key: RunKey,
    readers: &[MemberId],
    end: &RunEnd,
    adapter: &dyn Adapter,
    store: &ArtifactStore,
    log_bytes_max: u64,
) -> Result<RunOutcome, PutError> {
    let mut outcome = figures_of(end);
    for output in end.outputs.iter().take(OUTPUTS_MAX) {
        let (from, here, digest) = (output.source.clone(), store.clone(), output.digest);
        let stored = tokio::task::spawn_blocking(move || here.put_file(&from, digest)).await;
        let stored = stored.map_err(|error| PutError::Disk(io::Error::other(error)))??;
        outcome.outputs.push(file_ref(&output.path, stored));
    }
    for (name, stream) in [("stdout", LogStream::Stdout), ("stderr", LogStream::Stderr)] {
        if let Some(stored) = put_log(key, stream, adapter, store, log_bytes_max).await? {
            outcome.logs.push(file_ref(name, stored));
        }
    }
    let is_executable = |path| std::fs::metadata(path).is_ok_and(|meta| meta.permissions().mode() & 0o100 != 0);
    let flags: Vec<bool> = end.outputs.iter().take(OUTPUTS_MAX).map(|output| is_executable(&output.source)).collect();
    // The marker carries only its name. It refers to an output, so that it adds nothing to fetch.
    if let Some((path, file)) = executable_marker(&flags).zip(outcome.outputs.iter().min_by_key(|file| file.size_bytes))
    {
        outcome.logs.push(FileRef { path, ..file.clone() });
    }
    let digests: Vec<_> = outcome.outputs.iter().chain(&outcome.logs).map(|file| file.digest).collect();
    if !digests.is_empty() {
        let (here, readers, outputs) = (store.clone(), readers.to_vec(), outcome.outputs.len());
        let pinned = tokio::task::spawn_blocking(move || {
            // The origin's next task may use these outputs as its inputs.
            if let Some(origin) = readers.first() {
                digests.iter().take(outputs).for_each(|digest| here.add_holder(*origin, digest));
            }
            here.pin(PinOwner::Run(key), digests, readers)
        });
        pinned.await.map_err(|error| PutError::Disk(io::Error::other(error)))?.map_err(PutError::disk)?;
    }
    Ok(outcome)
}

fn file_ref(path: &str, stored: Stored) -> FileRef {
    FileRef { path: path.to_owned(), digest: stored.digest, size_bytes: stored.size_bytes }
}

/// If `bytes` is longer than `room`, truncates it and appends a notice. Returns whether it did.
fn cut(bytes: &mut Vec<u8>, limit: u64) -> bool {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let is_over = bytes.len() > limit;
    if is_over {
        bytes.truncate(limit);
        bytes.extend_from_slice(b"\n[causeway: the log was cut here: the region keeps no more of it]\n");
    }
    is_over
}

/// Stores up to `bytes_max` of a log. Returns `None` if the log is empty or the backend keeps none.
async fn put_log(
    key: RunKey,
    stream: LogStream,
    adapter: &dyn Adapter,
    store: &ArtifactStore,
    bytes_max: u64,
) -> Result<Option<Stored>, PutError> {
    let bytes_max = bytes_max.saturating_add(CUT_LINE_BYTES);
    let mut first = match adapter.logs(key, stream, 0, LOG_CHUNK_BYTES).await {
        Ok(chunk) if chunk.bytes.is_empty() => return Ok(None),
        Ok(chunk) => chunk,
        Err(AdapterError { retryable: false, .. }) => return Ok(None),
        Err(error) => return Err(PutError::Source(io::Error::other(error))),
    };
    let offset = first.bytes.len() as u64;
    // A plugin could return an endless log.
    let end = cut(&mut first.bytes, bytes_max) || first.end;
    let rest = futures::stream::try_unfold((offset, end), |(offset, end)| async move {
        if end {
            return Ok::<_, io::Error>(None);
        }
        let mut chunk = adapter.logs(key, stream, offset, LOG_CHUNK_BYTES).await.map_err(io::Error::other)?;
        // An ended run writes nothing more, so an empty chunk is the end even if the backend does not flag it.
        if chunk.bytes.is_empty() {
            return Ok(None);
        }
        let next = offset + chunk.bytes.len() as u64;
        let end = cut(&mut chunk.bytes, bytes_max.saturating_sub(offset)) || chunk.end;
        Ok(Some((Bytes::from(chunk.bytes), (next, end))))
    });
    let whole = futures::StreamExt::chain(futures::stream::iter([Ok(Bytes::from(first.bytes))]), rest);
    store.put(Box::pin(whole), None, u64::MAX).await.map(Some)
}
