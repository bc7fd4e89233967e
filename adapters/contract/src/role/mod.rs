//! What a run is for, as far as its backend must know.
//!
//! The released messages of the plugin protocol cannot gain a field, so the role travels in one reserved variable of the
//! run's `env`. The provider's node sets it for every run, and neither a task nor a secret can have its name. Older
//! backends just pass it to the program.

pub mod compat;

use std::collections::{BTreeMap, HashMap};
use std::fmt;

const ROLE_VARIABLE: &str = "CAUSEWAY_RUN_ROLE";

/// The network of a service's replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaNetwork {
    /// That of any run in its pool.
    Pool,
    /// One of its own, even if its pool has the machine's.
    Own,
    /// It requested one of its own, which its machine cannot provide for this cause.
    Shared(String),
}

/// The kind of a run's task, with what a backend needs to act on it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RunRole {
    #[default]
    Batch,
    /// Its origin stops it once a replacement is ready, so a shutdown waits for that.
    Replica(ReplicaNetwork),
    /// Sessions wait until its command has created `ready_file` in the run's folder.
    Workspace { ready_file: Option<String> },
    /// A runner makes the output `streamed_output` a named pipe, and sends what the command writes to it.
    Snapshot { streamed_output: Option<String> },
}

/// The variables of a request, of a runner's order, or of a command.
pub trait RunVariables {
    fn text(&self, name: &str) -> Option<&str>;
}

impl<V: AsRef<[u8]>> RunVariables for BTreeMap<String, V> {
    fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.get(name)?.as_ref()).ok()
    }
}

impl RunVariables for HashMap<String, String> {
    fn text(&self, name: &str) -> Option<&str> {
        self.get(name).map(String::as_str)
    }
}

impl RunRole {
    /// The role of the run with these variables. One that only a later release knows counts as `Batch`.
    pub fn of(variables: &dyn RunVariables) -> Self {
        let Some(text) = variables.text(ROLE_VARIABLE) else { return compat::implied_role(variables) };
        let (name, argument) = match text.split_once(':') {
            Some((name, argument)) => (name, Some(argument.to_owned())),
            None => (text, None),
        };

        match name {
            "replica" => Self::Replica(ReplicaNetwork::Pool),
            "replica-own-network" => Self::Replica(ReplicaNetwork::Own),
            "replica-shared-network" => Self::Replica(ReplicaNetwork::Shared(argument.unwrap_or_default())),
            "workspace" => Self::Workspace { ready_file: argument },
            "snapshot" => Self::Snapshot { streamed_output: argument },
            _ => Self::Batch,
        }
    }

    /// Makes this the role of the run with these variables.
    pub fn assign<V: From<String>>(&self, variables: &mut BTreeMap<String, V>) {
        variables.insert(ROLE_VARIABLE.to_owned(), self.to_string().into());
        compat::mirror_role(self, variables);
    }

    pub fn wants_own_network(&self) -> bool {
        *self == Self::Replica(ReplicaNetwork::Own)
    }
}

impl fmt::Display for RunRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, argument) = match self {
            Self::Batch => ("batch", None),
            Self::Replica(ReplicaNetwork::Pool) => ("replica", None),
            Self::Replica(ReplicaNetwork::Own) => ("replica-own-network", None),
            Self::Replica(ReplicaNetwork::Shared(cause)) => ("replica-shared-network", Some(cause)),
            Self::Workspace { ready_file } => ("workspace", ready_file.as_ref()),
            Self::Snapshot { streamed_output } => ("snapshot", streamed_output.as_ref()),
        };

        match argument {
            Some(argument) => write!(f, "{name}:{argument}"),
            None => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(names: &[&str]) -> BTreeMap<String, String> {
        names.iter().map(|name| ((*name).to_owned(), "out".to_owned())).collect()
    }

    #[test]
    fn a_role_survives_its_variable() {
        let roles = [
            RunRole::Batch,
            RunRole::Replica(ReplicaNetwork::Pool),
            RunRole::Replica(ReplicaNetwork::Own),
            RunRole::Replica(ReplicaNetwork::Shared("slirp4netns: not found".to_owned())),
            RunRole::Workspace { ready_file: None },
            RunRole::Workspace { ready_file: Some(".ready".to_owned()) },
            RunRole::Snapshot { streamed_output: Some("volume.tar".to_owned()) },
        ];

        for role in roles {
            let mut env = variables(&[]);
            role.assign(&mut env);
            assert_eq!(RunRole::of(&env), role);
        }
    }

    #[test]
    fn a_batch_run_keeps_the_variables_of_other_roles_and_they_change_nothing() {
        let own = variables(&["SERVICE_REPLICA", "SERVICE_OWN_NETWORK", "WORKSPACE_READY_FILE", "CW_STREAMED_OUTPUT"]);
        let mut env = own.clone();
        RunRole::Batch.assign(&mut env);

        assert_eq!(RunRole::of(&env), RunRole::Batch);
        env.remove(ROLE_VARIABLE);
        assert_eq!(env, own);
    }

    #[test]
    fn a_run_without_a_role_has_the_one_that_its_variables_imply() {
        assert_eq!(RunRole::of(&variables(&[])), RunRole::Batch);
        assert!(RunRole::of(&variables(&["SERVICE_REPLICA", "SERVICE_OWN_NETWORK"])).wants_own_network());
    }
}
