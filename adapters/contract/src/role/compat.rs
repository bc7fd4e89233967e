//! The unreserved variables by which releases up to 0.4.0 mark a run's role. Only this module reads them.
//!
//! Origins still write them into the documents of replicas, workspaces and snapshots, because older providers and
//! backends act on them, and the programs of those runs read them.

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
/// Carries a user's variable of that name past an older runner.
const HIDDEN_VARIABLE: &str = "CAUSEWAY_HIDDEN_STREAMED_OUTPUT";

/// The role of a run that an older node has submitted.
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

/// Renames a user's variable in a runner's order. An older runner would stream the output that it names, beyond the
/// task's `storage`, which bounds the egress that is charged.
pub fn hide_from_older_runner(variables: &mut BTreeMap<String, String>) {
    let is_streamed = matches!(RunRole::of(&*variables), RunRole::Snapshot { streamed_output: Some(_) });

    if !is_streamed && let Some(value) = variables.remove(STREAMED_OUTPUT_VARIABLE) {
        variables.insert(HIDDEN_VARIABLE.to_owned(), value);
    }
}

/// The inverse of [`hide_from_older_runner`], for the variables of the command.
pub fn restore_hidden<V>(variables: &mut BTreeMap<String, V>) {
    if let Some(value) = variables.remove(HIDDEN_VARIABLE) {
        variables.insert(STREAMED_OUTPUT_VARIABLE.to_owned(), value);
    }
}
