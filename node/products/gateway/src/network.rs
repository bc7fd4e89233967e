//! Asks a replica's entry server whether other runs can reach the replica.

use crate::link::USER;
use crate::table::ReplicaNetwork;
use adapter_contract::attach::{Refusal, Target};
use adapter_stream::SHARED_NETWORK_FILE;
use cpi::ids::TaskId;
use node_streams::Streams;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;

const TIMEOUT: Duration = Duration::from_secs(10);
const CAUSE_BYTES_MAX: u64 = 300;

/// `None` if the replica does not respond.
pub(crate) async fn network_of(streams: &Streams, task: TaskId) -> Option<ReplicaNetwork> {
    // The mesh's connection never waits for a blocked TCP port.
    let streams = streams.clone().with_direct(false);
    let cause = tokio::time::timeout(TIMEOUT, read_cause(&streams, task)).await.ok()??;

    Some(if cause.is_empty() { ReplicaNetwork::Own } else { ReplicaNetwork::Shared { cause } })
}

async fn read_cause(streams: &Streams, task: TaskId) -> Option<String> {
    let target = Target::File { path: SHARED_NETWORK_FILE.to_owned() };
    let mut file = match streams.open(task, 0, target, USER).await {
        Ok(file) => file,
        Err(error) if matches!(error.refusal, Refusal::NotFound | Refusal::Unsupported) => {
            return Some("it was started by a release before 0.4.0".to_owned());
        }
        Err(_) => return None,
    };

    let length = file.read_u64().await.ok()?;
    let mut cause = vec![0; length.min(CAUSE_BYTES_MAX) as usize];
    file.read_exact(&mut cause).await.ok()?;
    Some(String::from_utf8_lossy(&cause).replace(char::is_control, " "))
}
