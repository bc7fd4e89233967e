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
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// With this many voters, the registry keeps its quorum if any one region is lost.
const VOTERS_MIN: usize = 3;
/// The voters are fewer for some seconds after any region's takeover, which must not revoke the grants of the others.
const FEWER_VOTERS_GRACE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Calls `report` whenever the registry becomes fit or unfit to be the witness, until `stop` is cancelled.
pub async fn watch(handle: RegistryHandle, report: impl Fn(bool) + Send, stop: CancellationToken) {
    let (mut reported, mut last_fit) = (None, Instant::now());
    let watching = async move {
        loop {
            let is_fit = handle.status().voters.len() >= VOTERS_MIN;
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

/// Call it before the region stops for a planned switch, so that the registry has a leader meanwhile.
pub async fn prepare_switch(handle: &RegistryHandle) {
    handle.step_down().await;
}
