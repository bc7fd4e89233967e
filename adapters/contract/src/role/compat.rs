//! The unreserved variables that mark a run's role in its document. Only this module reads them.
//!
//! Origins write them into the documents of replicas, workspaces and snapshots, and the programs of those runs read them.

use super::{ReplicaNetwork, RunRole, RunVariables};
use std::collections::BTreeMap;

/// The replica's number.
pub const REPLICA_VARIABLE: &str = "SERVICE_REPLICA";
/// The replica requests a network of its own.
pub const OWN_NETWORK_VARIABLE: &str = "SERVICE_OWN_NETWORK";
/// Why it has not got one.
const SHARED_NETWORK_VARIABLE: &str = "SERVICE_SHARED_NETWORK";
/// The file that a workspace's command creates when its home is ready.
pub const READY_FILE_VARIABLE: &str = "WORKSPACE_READY_FILE";
/// The output of a snapshot that is a named pipe.
pub const STREAMED_OUTPUT_VARIABLE: &str = "CW_STREAMED_OUTPUT";

/// The role of a stored run whose request has no `CAUSEWAY_RUN_ROLE`.
pub(super) fn implied_role(variables: &dyn RunVariables) -> RunRole {
    if variables.text(OWN_NETWORK_VARIABLE).is_some() {
        return RunRole::Replica(ReplicaNetwork::Own);
    }
    if let Some(cause) = variables.text(SHARED_NETWORK_VARIABLE) {
        return RunRole::Replica(ReplicaNetwork::Shared(cause.to_owned()));
    }
    if variables.text(REPLICA_VARIABLE).is_some() {
        return RunRole::Replica(ReplicaNetwork::Pool);
    }

    if let Some(file) = ready_file(variables) {
        return RunRole::Workspace { ready_file: Some(file) };
    }
    match streamed_output(variables) {
        Some(output) => RunRole::Snapshot { streamed_output: Some(output) },
        None => RunRole::Batch,
    }
}

/// Shows a replica's program that it has not got the network that it requested.
pub(super) fn mirror_role<V: From<String>>(role: &RunRole, variables: &mut BTreeMap<String, V>) {
    if let RunRole::Replica(ReplicaNetwork::Shared(cause)) = role {
        variables.remove(OWN_NETWORK_VARIABLE);
        variables.insert(SHARED_NETWORK_VARIABLE.to_owned(), cause.clone().into());
    }
}

/// The ready file in the document of a task that is known to be a workspace.
pub fn ready_file(variables: &dyn RunVariables) -> Option<String> {
    variables.text(READY_FILE_VARIABLE).map(str::to_owned)
}

/// Removes the name of the ready file from the variables of a workspace's sessions.
pub fn remove_ready_file<V>(variables: &mut BTreeMap<String, V>) {
    variables.remove(READY_FILE_VARIABLE);
}

/// The streamed output in the document of a task that is known to be a snapshot.
pub fn streamed_output(variables: &dyn RunVariables) -> Option<String> {
    variables.text(STREAMED_OUTPUT_VARIABLE).map(str::to_owned)
}
