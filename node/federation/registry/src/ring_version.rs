//! Raises the ring version, which enables behaviour that older releases lack. The leader raises it once all members
//! support it. After that, a node with an older release stops at the first entry it does not understand.

use crate::interface::{Outcome, Registry};
use consensus_core::registry::command::GOVERNANCE_FROM;
use consensus_core::registry::internal::Command;
use consensus_raft::{RegistryHandle, Role};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Polling interval while the ring version is still to be raised.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a request waits for a ring version that may be about to be raised.
const RAISE_WAIT: Duration = Duration::from_secs(10);

/// Whether `version` is active. Waits briefly if not: a federation that was just founded or upgraded needs a few seconds
/// to raise it.
pub async fn reaches(handle: &RegistryHandle, version: u32) -> bool {
    let is_active = || handle.reader().summary().is_some_and(|summary| summary.ring_version >= version);
    let mut applied = handle.watch_applied();
    let raised = async { while !is_active() && applied.changed().await.is_ok() {} };
    let _ = tokio::time::timeout(RAISE_WAIT, raised).await;
    is_active()
}

/// Runs until the ring version reaches [`GOVERNANCE_FROM`] or `stop` is cancelled. The next version serves only standby
/// nodes, and a region that has one raises it.
pub async fn raise(handle: RegistryHandle, registry: Arc<dyn Registry>, stop: CancellationToken) {
    let mut pause = POLL_INTERVAL;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = node_telemetry::background::pause(std::mem::replace(&mut pause, POLL_INTERVAL)) => {}
        }
        let Some(summary) = handle.reader().summary() else { continue };
        if summary.ring_version >= GOVERNANCE_FROM {
            return;
        }
        let version = summary.ring_version + 1;
        let leads = handle.freshness().role == Role::Leader;
        if !leads || handle.ring_version_of_all().await.is_none_or(|all| all < version) {
            continue;
        }
        match registry.submit_command(Command::RaiseRingVersion { version }).await {
            Ok(Outcome::Committed { response, .. }) if response.refusal().is_none() => {
                tracing::info!(version, "raised the ring version; all members support it");
                pause = Duration::ZERO;
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "failed to raise the ring version; will retry"),
        }
    }
}
