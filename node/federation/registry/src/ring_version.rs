//! Raises the ring version, which enables behaviour that older releases lack. The leader raises it once all members
//! support it. After that, a node with an older release stops at the first entry it does not understand.

use crate::interface::{Outcome, Registry, RegistryError};
use consensus_raft::{RegistryHandle, Role};
use consensus_registry::command::GOVERNANCE_FROM;
use consensus_registry::governance::{Action, ELECTORATE_FROM};
use consensus_registry::propose_error::ProposeError;
use consensus_registry::{Command, RegistryReader, Response};
use node_api::problem::{ApiError, Code};
use node_identity::Signer;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Polling interval while the ring version is still to be raised.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a request waits for a ring version that may be about to be raised.
const RAISE_WAIT: Duration = Duration::from_secs(10);

/// How long a vote waits for the registry's quorum.
const COMMIT_WAIT: Duration = Duration::from_secs(10);

/// Whether `version` is active. Waits briefly if not: a federation that was just founded or upgraded needs a few seconds
/// to raise it.
pub async fn reaches(handle: &RegistryHandle, version: u32) -> bool {
    let is_active = || handle.reader().summary().is_some_and(|summary| summary.ring_version >= version);
    let mut applied = handle.watch_applied();
    let raised = async { while !is_active() && applied.changed().await.is_ok() {} };
    let _ = tokio::time::timeout(RAISE_WAIT, raised).await;
    is_active()
}

/// The ring version that the leader raises unasked. The later ones bar nodes before 0.5.0 from joining, so they wait
/// until a feature needs them, or until there is a rule to enforce: that no member changes the dictionary alone.
fn wanted(reader: &RegistryReader) -> u32 {
    if reader.electorate().is_some_and(|electorate| electorate.need() > 1) { ELECTORATE_FROM } else { GOVERNANCE_FROM }
}

/// Raises the ring version as far as the federation needs it, until `stop` is cancelled or there is no later one.
pub async fn raise(handle: RegistryHandle, registry: Arc<dyn Registry>, stop: CancellationToken) {
    let mut pause = POLL_INTERVAL;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = node_telemetry::background::pause(std::mem::replace(&mut pause, POLL_INTERVAL)) => {}
        }
        let Some(summary) = handle.reader().summary() else { continue };
        if summary.ring_version >= ELECTORATE_FROM {
            return;
        }
        let version = summary.ring_version + 1;
        let leads = handle.freshness().role == Role::Leader;
        if !leads || version > wanted(&handle.reader()) {
            continue;
        }

        // Version 7 alone serves only regions with a standby, which raise it themselves.
        let required = if version > GOVERNANCE_FROM { ELECTORATE_FROM } else { version };
        if handle.ring_version_of_all().await.is_none_or(|all| all < required) {
            continue;
        }
        match registry.submit(Command::RaiseRingVersion { version }).await {
            Ok(Outcome::Committed { response, .. }) if response.refusal().is_none() => {
                tracing::info!(version, "raised the ring version; all members support it");
                pause = Duration::ZERO;
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "failed to raise the ring version; will retry"),
        }
    }
}

/// Submits the commands of ring version 8. Unlike a registration, none is kept for later if there is no quorum: a vote
/// that arrives days after its sender saw it fail would surprise.
#[derive(Clone)]
pub struct Governor {
    handle: RegistryHandle,
    signer: Signer,
}

impl Governor {
    /// Creates it for the member that signs with `signer`.
    pub fn new(handle: RegistryHandle, signer: Signer) -> Self {
        Self { handle, signer }
    }

    fn ring_version(&self) -> u32 {
        self.handle.reader().summary().map_or(0, |summary| summary.ring_version)
    }

    /// Whether ring version 8 is active.
    pub fn is_enabled(&self) -> bool {
        self.ring_version() >= ELECTORATE_FROM
    }

    /// Raises the ring version to 8 if all members are online and support it. Returns whether it is active.
    pub async fn enable(&self) -> Result<bool, ApiError> {
        if !self.is_enabled() && self.handle.ring_version_of_all().await.is_none_or(|all| all < ELECTORATE_FROM) {
            return Ok(false);
        }

        // A refusal means that another member has raised this version first.
        for _ in self.ring_version()..ELECTORATE_FROM {
            if !self.is_enabled() {
                self.commit(Command::RaiseRingVersion { version: self.ring_version() + 1 }).await?;
            }
        }
        Ok(self.is_enabled())
    }

    /// Commits `action`, and waits until it is applied here. A refusal is an error.
    pub async fn submit(&self, action: Action) -> Result<Response, ApiError> {
        if !self.enable().await? {
            let detail = format!("this needs ring version {ELECTORATE_FROM}, which the federation has not reached");
            let hint =
                "All members must be online and run 0.5.0 or later; `causeway member list` shows their versions.";
            return Err(ApiError::new(Code::Conflict, detail).hint(hint));
        }

        match self.commit(Command::Govern(Box::new(action))).await? {
            Response::Refused(refusal) => Err(refusal.into()),
            response => Ok(response),
        }
    }

    async fn commit(&self, command: Command) -> Result<Response, ApiError> {
        let envelope = self.signer.seal_command(command.to_bytes())?.to_bytes();
        match self.handle.propose(envelope, COMMIT_WAIT).await {
            Ok(committed) => Ok(committed.response),
            Err(ProposeError::NoQuorum | ProposeError::Stopped) => Err(no_quorum()),
            Err(ProposeError::Rejected(error)) => Err(RegistryError::Failed(error).into()),
        }
    }
}

/// The error of a change that, unlike a registration, is not kept for later.
pub(crate) fn no_quorum() -> ApiError {
    ApiError::from(RegistryError::NoQuorum).hint(
        "This request is not kept for later. Repeat it once the voters that `causeway member list` shows as away are back.",
    )
}
