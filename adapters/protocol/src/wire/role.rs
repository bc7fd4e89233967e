//! Conversions of a run's role, for a plugin's request and a runner's order.

use super::proto;
use super::proto::run_role::{Kind, Replica, Snapshot, Workspace};
use adapter_contract::role::{ReplicaNetwork, RunRole, reserved_variable};
use std::collections::HashMap;

/// Returns a message's field `role`, and repeats it in the message's `env` for a receiver of 0.5.0.
pub fn write_role(role: RunRole, env: &mut HashMap<String, String>) -> proto::RunRole {
    env.insert(reserved_variable::NAME.to_owned(), reserved_variable::encode(&role));
    role.into()
}

/// Reverses [`write_role`]. The variable counts only if the field is absent.
pub fn read_role(field: Option<proto::RunRole>, env: &mut HashMap<String, String>) -> RunRole {
    let text = env.remove(reserved_variable::NAME);
    match field {
        Some(role) => role.into(),
        None => text.as_deref().map(reserved_variable::decode).unwrap_or_default(),
    }
}

impl From<RunRole> for proto::RunRole {
    fn from(role: RunRole) -> Self {
        let kind = match role {
            RunRole::Batch => None,
            RunRole::Replica(network) => Some(Kind::Replica(match network {
                ReplicaNetwork::Pool => Replica::default(),
                ReplicaNetwork::Own => Replica { wants_own_network: true, shared_network_cause: None },
                ReplicaNetwork::Shared(cause) => {
                    Replica { wants_own_network: false, shared_network_cause: Some(cause) }
                }
            })),
            RunRole::Workspace { ready_file } => Some(Kind::Workspace(Workspace { ready_file })),
            RunRole::Snapshot { streamed_output } => Some(Kind::Snapshot(Snapshot { streamed_output })),
        };
        Self { kind }
    }
}

impl From<proto::RunRole> for RunRole {
    fn from(role: proto::RunRole) -> Self {
        match role.kind {
            None => Self::Batch,
            Some(Kind::Replica(replica)) => Self::Replica(match replica.shared_network_cause {
                Some(cause) => ReplicaNetwork::Shared(cause),
                None if replica.wants_own_network => ReplicaNetwork::Own,
                None => ReplicaNetwork::Pool,
            }),
            Some(Kind::Workspace(Workspace { ready_file })) => Self::Workspace { ready_file },
            Some(Kind::Snapshot(Snapshot { streamed_output })) => Self::Snapshot { streamed_output },
        }
    }
}
