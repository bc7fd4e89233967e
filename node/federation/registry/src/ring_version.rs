//! Raises the ring version, which enables behaviour of the registry. A replica halts at a version that it does not
//! support.
//!
//! A federation's log begins at version 1, and each command raises it by one. Every node raises it to
//! [`RING_VERSION_BASELINE`] as soon as there is a quorum, so features need not check it: a command that arrives earlier
//! waits in [`RegistryHandle::propose`]. The leader raises it further once all counted members support that.

use consensus_raft::{RegistryHandle, Role};
use consensus_registry::command::{RING_VERSION_BASELINE, RING_VERSION_MAX};
use consensus_registry::{Command, Standing};
use cpi::ids::MemberId;
use node_identity::Signer;
use std::time::Duration;

/// Delay between two attempts.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long one attempt waits for the registry's quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the start of a federation's only member waits for the newest version.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(10);

/// Raises the ring version as member `me`. Returns once it is the newest that this release supports.
pub async fn raise(me: MemberId, handle: RegistryHandle, signer: Signer) {
    wait_until(&handle, || handle.has_applied_admission()).await;

    while handle.ring_version() < RING_VERSION_MAX {
        let current = handle.ring_version();
        if may_raise(me, &handle, current).await {
            propose(&handle, &signer, current + 1).await;
        }
        if handle.ring_version() == current {
            node_telemetry::background::pause(POLL_INTERVAL).await;
        }
    }
}

/// Waits until [`raise`] has finished, if the federation has never had a second member. A founder calls this before it
/// accepts requests and joins, so that a new federation begins at the newest version.
pub async fn wait_if_alone(handle: &RegistryHandle) {
    let is_settled = || {
        let summary = handle.reader().summary();
        summary.is_some_and(|summary| summary.next_member > 2 || summary.ring_version >= RING_VERSION_MAX)
    };
    if tokio::time::timeout(FOUNDING_TIMEOUT, wait_until(handle, is_settled)).await.is_err() {
        tracing::warn!("the ring version has not been raised yet; continuing in the background");
    }
}

async fn wait_until(handle: &RegistryHandle, condition: impl Fn() -> bool) {
    let mut applied = handle.watch_applied();
    while !condition() && applied.changed().await.is_ok() {}
}

async fn may_raise(me: MemberId, handle: &RegistryHandle, current: u32) -> bool {
    let needs_members = current >= RING_VERSION_BASELINE;
    if needs_members && handle.freshness().role != Role::Leader {
        return false;
    }

    // A replica that lags would propose a version that is active already, or miss a member.
    if handle.linearizable(QUORUM_TIMEOUT).await.is_err() || handle.ring_version() != current {
        return false;
    }

    let is_active = handle.reader().member(me).is_some_and(|own| own.standing == Standing::Active);
    is_active && (!needs_members || handle.members_support(current + 1).await)
}

async fn propose(handle: &RegistryHandle, signer: &Signer, version: u32) {
    let envelope = match signer.seal_command(Command::RaiseRingVersion { version }.to_bytes()) {
        Ok(envelope) => envelope.to_bytes(),
        Err(error) => return tracing::warn!(%error, "failed to sign the next ring version; will retry"),
    };

    match handle.propose(envelope, QUORUM_TIMEOUT).await {
        Ok(committed) if committed.response.refusal().is_none() => tracing::info!(version, "raised the ring version"),
        // Another member has raised it first.
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "failed to raise the ring version; will retry"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::SingleNode;
    use consensus_registry::propose_error::ProposeError;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_command_waits_for_its_ring_version_and_a_sole_member_raises_the_newest() {
        let folder = tempfile::tempdir().unwrap();
        let SingleNode { registry, signer, .. } = &SingleNode::start(folder.path()).await;
        wait_until(registry, || registry.has_applied_admission()).await;
        let revoke = signer.seal_command(Command::RevokeInvitation { nonce: [1; 16] }.to_bytes()).unwrap();

        let early = registry.propose_own(&revoke, Duration::from_millis(50)).await;
        assert!(matches!(early, Err(ProposeError::NoQuorum)), "it may be sent again");

        let waiting = registry.propose_own(&revoke, Duration::from_secs(60));
        let (committed, ()) = tokio::join!(waiting, raise(MemberId(1), registry.clone(), signer.clone()));
        assert_eq!(committed.unwrap().response.refusal(), None);
        assert_eq!(registry.ring_version(), RING_VERSION_MAX);
    }
}
