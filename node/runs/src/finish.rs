//! Stores an ended run's outputs and logs in the artifact store. They stay pinned until the origin has them, and
//! custodians may fetch them too.

use crate::job::figures_of;
use crate::logs::store::put_logs;
use adapter_contract::contract::{Adapter, RunEnd, RunKey};
use adapter_files::outputs::executable_marker;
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
    outcome.logs = put_logs(key, adapter, store, log_bytes_max).await?;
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
