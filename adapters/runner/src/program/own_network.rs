//! Gives a service's replica a network of its own, so that other jobs on its machine cannot call it.

use super::platform::has_pod_network;
use adapter_builtin::NetworkHolder;
use adapter_builtin::command::variables::Variables;
use adapter_contract::role::variables::mark_shared_network;
use adapter_contract::role::{ReplicaNetwork, RunRole};
use adapter_stream::RANKS_SHARE_NETWORK;
use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

static HOLDER: OnceLock<NetworkHolder> = OnceLock::new();

/// The holder of the command's network, if it has one of its own.
pub(super) fn holder() -> Option<&'static NetworkHolder> {
    HOLDER.get()
}

/// Makes `command` start in a network of its own if `role` asks for one. If that is impossible, `role` and
/// `variables` get the cause.
pub(super) fn provide(
    command: &mut Command,
    role: &mut RunRole,
    variables: &mut Variables,
    work: &Path,
    is_gang: bool,
) {
    if !role.wants_own_network() || has_pod_network() {
        return;
    }

    let outcome = if is_gang { Err(io::Error::other(RANKS_SHARE_NETWORK)) } else { create(command, variables, work) };
    if let Err(cause) = outcome {
        let cause = cause.to_string();
        mark_shared_network(variables, &cause);
        *role = RunRole::Replica(ReplicaNetwork::Shared(cause));
    }
}

fn create(command: &mut Command, variables: &Variables, work: &Path) -> io::Result<()> {
    let holder = NetworkHolder::start(work, variables)?;
    holder.admit(command, work)?;

    // A runner starts only one command.
    let _ = HOLDER.set(holder);
    Ok(())
}
