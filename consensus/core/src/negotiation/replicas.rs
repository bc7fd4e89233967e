//! Recognises the replicas of one service, which a provider keeps on several servers.

use super::document::read_document;
use super::volumes::host_key;

/// Names a replica's service and version.
const VERSION_VARIABLE: &str = "SERVICE_VERSION";
const REPLICA_VARIABLE: &str = "SERVICE_REPLICA";

/// Stands for a service's name and version.
pub(crate) type ReplicaGroup = u64;

/// The group of a task, if it is a replica.
pub(super) fn group_of(document: &[u8]) -> Option<ReplicaGroup> {
    // This runs for every ask, so other documents are not parsed.
    str::from_utf8(document).ok().filter(|text| text.contains(REPLICA_VARIABLE))?;

    let task = read_document(document).ok()?;
    task.env.get(VERSION_VARIABLE).map(String::as_str).map(host_key)
}
