//! Streams to the ports of rented machines. They share the tunnels of runs; `node-machines` makes the last connection.

use crate::Streams;
use adapter_contract::attach::{AttachError, RunStream};
use cpi::ids::{MemberId, TaskId};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Connects a member to a port of one of its machines.
pub type MachineOpener =
    Box<dyn Fn(MemberId, TaskId, MachinePort) -> BoxFuture<'static, Result<RunStream, AttachError>> + Send + Sync>;

/// A port of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MachinePort {
    /// Its SSH server, which its platform may forward from another port.
    Ssh,
    /// Any TCP port.
    Number(u16),
}

impl fmt::Display for MachinePort {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ssh => out.write_str("ssh"),
            Self::Number(port) => write!(out, "port {port}"),
        }
    }
}

/// What an owner sends at the beginning of a stream to a machine.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct MachineRequest {
    pub machine: TaskId,
    pub port: MachinePort,
}

impl Streams {
    /// Opens a stream to a machine that `member` provides. The caller has checked that its user may.
    pub async fn open_machine(
        &self,
        member: MemberId,
        machine: TaskId,
        port: MachinePort,
    ) -> Result<RunStream, AttachError> {
        let request = MachineRequest { machine, port };
        if member == self.mesh.me() {
            return self.provider.open_machine(member, request).await;
        }

        let dial = async { Box::pin(self.dial(member, self.allows_direct, "machine")).await };
        self.carriers_to(member, self.allows_direct).open(&request, dial).await
    }
}
