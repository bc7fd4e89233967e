//! A run's role as text in its `env`, which is where workers, runners and plugins of 0.5.0 read it, and where that
//! release stored it.
//!
//! The variable exists only in messages and in old records. It is added when a request or an order is encoded, and removed
//! when one is decoded.

use super::variables::{OWN_NETWORK_VARIABLE, REPLICA_VARIABLE, SHARED_NETWORK_VARIABLE, ready_file, streamed_output};
use super::{ReplicaNetwork, RunRole};
use crate::contract::RunRequest;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

pub const NAME: &str = "CAUSEWAY_RUN_ROLE";

pub fn encode(role: &RunRole) -> String {
    let (name, argument) = match role {
        RunRole::Batch => ("batch", None),
        RunRole::Replica(ReplicaNetwork::Pool) => ("replica", None),
        RunRole::Replica(ReplicaNetwork::Own) => ("replica-own-network", None),
        RunRole::Replica(ReplicaNetwork::Shared(cause)) => ("replica-shared-network", Some(cause)),
        RunRole::Workspace { ready_file } => ("workspace", ready_file.as_ref()),
        RunRole::Snapshot { streamed_output } => ("snapshot", streamed_output.as_ref()),
    };

    match argument {
        Some(argument) => format!("{name}:{argument}"),
        None => name.to_owned(),
    }
}

/// An unknown role counts as `Batch`.
pub fn decode(text: &str) -> RunRole {
    let (name, argument) = match text.split_once(':') {
        Some((name, argument)) => (name, Some(argument.to_owned())),
        None => (text, None),
    };

    match name {
        "replica" => RunRole::Replica(ReplicaNetwork::Pool),
        "replica-own-network" => RunRole::Replica(ReplicaNetwork::Own),
        "replica-shared-network" => RunRole::Replica(ReplicaNetwork::Shared(argument.unwrap_or_default())),
        "workspace" => RunRole::Workspace { ready_file: argument },
        "snapshot" => RunRole::Snapshot { streamed_output: argument },
        _ => RunRole::Batch,
    }
}

/// Reads the request in a run's stored record, which may lack the field `role`.
pub fn deserialize_request<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RunRequest, D::Error> {
    #[derive(Deserialize)]
    struct Stored {
        role: Option<RunRole>,
        #[serde(flatten)]
        request: RunRequest,
    }

    let Stored { role, mut request } = Stored::deserialize(deserializer)?;
    let text = request.env.remove(NAME);
    request.role = match (role, text) {
        (Some(role), _) => role,
        (None, Some(text)) => decode(&text),
        (None, None) => role_before_0_5(&request.env),
    };
    Ok(request)
}

/// Records of releases before 0.5.0 have only the variables of the run's program.
fn role_before_0_5(env: &BTreeMap<String, String>) -> RunRole {
    if env.contains_key(OWN_NETWORK_VARIABLE) {
        RunRole::Replica(ReplicaNetwork::Own)
    } else if let Some(cause) = env.get(SHARED_NETWORK_VARIABLE) {
        RunRole::Replica(ReplicaNetwork::Shared(cause.clone()))
    } else if env.contains_key(REPLICA_VARIABLE) {
        RunRole::Replica(ReplicaNetwork::Pool)
    } else if let Some(file) = ready_file(env) {
        RunRole::Workspace { ready_file: Some(file) }
    } else if let Some(output) = streamed_output(env) {
        RunRole::Snapshot { streamed_output: Some(output) }
    } else {
        RunRole::Batch
    }
}
