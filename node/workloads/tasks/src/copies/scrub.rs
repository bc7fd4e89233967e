//! Reads all pinned files once a week, slowly, to find damage while another region still has a whole copy.

use super::RepairError;
use crate::records::copies::{SCRUB, ScrubState};
use crate::service::TaskService;
use cpi::ids::ContentDigest;
use node_api::time::now_ms;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// From the end of one pass to the start of the next.
const REST_MS: u64 = 7 * 86_400_000;
/// Also the time that a node has after its start, before a pass begins or continues.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// About 3 TB a day.
const BYTES_PER_S: f64 = (32 << 20) as f64;
/// How often the progress is stored, and repairs of what was found are started.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run(service: Arc<TaskService>, stop: CancellationToken) {
    loop {
        let requested = service.read_model().repairs().scrub().notified();
        let is_requested = tokio::time::timeout(CHECK_INTERVAL, requested).await.is_ok();
        if let Err(error) = pass(&service, is_requested, &stop).await {
            tracing::warn!(%error, "failed to verify the stored files; will continue later");
        }
    }
}

/// Begins a pass if one is requested or due, or continues an interrupted one.
async fn pass(service: &TaskService, is_requested: bool, stop: &CancellationToken) -> Result<(), RepairError> {
    let records = service.read_model().records().records();
    let repairs = service.read_model().repairs();
    let mut state = SCRUB.get(records, &())?.unwrap_or_default();
    let has_rested = state.ended_ms.is_none_or(|ended_ms| now_ms().abs_diff(ended_ms) >= REST_MS);
    if is_requested {
        state.verified_through = None;
    } else if state.verified_through.is_none() && !has_rested {
        return Ok(());
    }

    let store = service.parts.store.clone();
    let list =
        move || store.tasks_pinned_before(u64::MAX).into_iter().flat_map(|pin| store.artifacts_of(pin)).collect();
    let mut digests: BTreeSet<ContentDigest> = spawn_blocking(list).await?;
    digests.retain(|digest| Some(*digest) > state.verified_through);

    let mut stored_at = Instant::now();
    let mut has_damage = false;
    let mut failure = None;
    for digest in digests {
        let store = service.parts.store.clone();
        let stop = stop.clone();
        let verify = move || -> io::Result<bool> {
            let is_fine = !store.has(&digest) || store.verify_paced(&digest, &mut |bytes| pace(bytes, &stop))?;
            // A later checkpoint may have replaced it meanwhile.
            Ok(is_fine || store.size(&digest).is_none())
        };
        match spawn_blocking(verify).await? {
            Ok(true) => {}
            Ok(false) => {
                tracing::error!(%digest, "a stored file is damaged");
                has_damage = true;
            }
            // One unreadable file must not keep the others from being verified.
            Err(error) => failure = Some(error),
        }

        state.verified_through = Some(digest);
        if stored_at.elapsed() >= PROGRESS_INTERVAL {
            SCRUB.store(records, &(), &state).await?;
            stored_at = Instant::now();
            if std::mem::take(&mut has_damage) {
                repairs.request_all();
            }
        }
    }

    repairs.request_all();
    let ended_ms = if failure.is_some() { state.ended_ms } else { Some(now_ms()) };
    SCRUB.store(records, &(), &ScrubState { verified_through: None, ended_ms }).await?;
    failure.map_or(Ok(()), |error| Err(error.into()))
}

fn pace(bytes: u64, stop: &CancellationToken) -> io::Result<()> {
    if stop.is_cancelled() {
        return Err(io::Error::other("the node is stopping"));
    }
    std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_S));
    Ok(())
}
