//! The variables that the programs of replicas, workspaces and snapshots read. Origins write them into those tasks' documents.
//!
//! Any task may set them, so they never decide the role of a new run.

use std::collections::BTreeMap;

/// The replica's number.
pub const REPLICA_VARIABLE: &str = "SERVICE_REPLICA";
/// The replica requests a network of its own.
pub const OWN_NETWORK_VARIABLE: &str = "SERVICE_OWN_NETWORK";
/// Why it has not got one.
pub(super) const SHARED_NETWORK_VARIABLE: &str = "SERVICE_SHARED_NETWORK";
/// The file that a workspace's command creates when its home is ready.
pub const READY_FILE_VARIABLE: &str = "WORKSPACE_READY_FILE";
/// The output of a snapshot that is a named pipe.
pub const STREAMED_OUTPUT_VARIABLE: &str = "CW_STREAMED_OUTPUT";

/// Shows a replica's program that it has not got the network that it requested, and why.
pub fn mark_shared_network<V: From<String>>(variables: &mut BTreeMap<String, V>, cause: &str) {
    variables.remove(OWN_NETWORK_VARIABLE);
    variables.insert(SHARED_NETWORK_VARIABLE.to_owned(), cause.to_owned().into());
}

/// The ready file in the document of a task that is known to be a workspace.
pub fn ready_file(variables: &BTreeMap<String, String>) -> Option<String> {
    variables.get(READY_FILE_VARIABLE).cloned()
}

/// Removes the name of the ready file from the variables of a workspace's sessions.
pub fn remove_ready_file<V>(variables: &mut BTreeMap<String, V>) {
    variables.remove(READY_FILE_VARIABLE);
}

/// The streamed output in the document of a task that is known to be a snapshot.
pub fn streamed_output(variables: &BTreeMap<String, String>) -> Option<String> {
    variables.get(STREAMED_OUTPUT_VARIABLE).cloned()
}
