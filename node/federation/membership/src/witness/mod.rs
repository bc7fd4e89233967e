//! The registry as the witness of a region's [pair of nodes](consensus_registry::pair).
//!
//! Both nodes reach it through other members, over the join protocol and under a throwaway transport key. So neither
//! needs a running replica, and neither displaces the active node's connections.

mod client;
mod install;
mod serve;

pub use client::{Witness, WitnessError};
pub use install::{COPY, MOVED};
pub use serve::WitnessHandler;

use consensus_raft::RegistryHandle;
use consensus_registry::Command;
use consensus_registry::witness::PAIRS_FROM;
use node_registry::interface::Registry;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// With this many voters, the registry keeps its quorum if any one region is lost.
const VOTERS_MIN: usize = 3;
/// The voters are fewer for some seconds after any region's takeover, which must not revoke the grants of the others.
const FEWER_VOTERS_GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Calls `report` whenever the registry becomes fit or unfit to be the witness, until `stop` is cancelled. Raises the
/// ring version to [`PAIRS_FROM`] once all members support it.
pub async fn watch(
    handle: RegistryHandle,
    registry: Arc<dyn Registry>,
    report: impl Fn(bool) + Send,
    stop: CancellationToken,
) {
    let (mut reported, mut last_fit) = (None, Instant::now());
    let watching = async move {
        loop {
            let has_voters = handle.status().voters.len() >= VOTERS_MIN;
            let version = handle.reader().summary().map_or(0, |summary| summary.ring_version);
            if has_voters && version + 1 == PAIRS_FROM && raise(&handle, &*registry).await {
                continue;
            }
            let is_fit = has_voters && version >= PAIRS_FROM;
            if is_fit {
                last_fit = Instant::now();
            }
            if (is_fit || last_fit.elapsed() >= FEWER_VOTERS_GRACE) && reported.replace(is_fit) != Some(is_fit) {
                report(is_fit);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = watching => {}
    }
}

/// Returns whether the version is active here now.
async fn raise(handle: &RegistryHandle, registry: &dyn Registry) -> bool {
    if handle.ring_version_of_all().await.is_none_or(|all| all < PAIRS_FROM) {
        return false;
    }
    if let Err(error) = registry.submit(Command::RaiseRingVersion { version: PAIRS_FROM }).await {
        tracing::debug!(%error, "failed to raise the ring version; will retry");
    }
    handle.reader().summary().is_some_and(|summary| summary.ring_version >= PAIRS_FROM)
}

/// Call it before the region stops for a planned switch, so that the registry has a leader meanwhile.
pub async fn prepare_switch(handle: &RegistryHandle) {
    handle.step_down().await;
}
