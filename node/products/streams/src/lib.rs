//! Streams into runs: exec, SSH, ports and files.
//!
//! ```text
//! client --WebSocket--> origin: permission, audit ==tunnel==> provider: origin, pool, audit --Adapter::attach--> run
//! ```
//!
//! Only a task's origin opens streams, and only to the run that its custody record names. Nothing is stored on the way.
//! Other features call [`Streams::open`] directly. `adapter-stream` carries the bytes, and `adapter-entry` serves them.

mod activity;
mod apps;
mod extending;
mod machines;
mod origin;
mod provider;
pub mod routes;
mod task_extension;
mod watched;

use adapter_contract::attach::Target;
use adapter_contract::contract::RunKey;
use serde::{Deserialize, Serialize};

pub use activity::Activity;
pub use apps::Apps;
pub use extending::{ExtendError, RunClock};
pub use machines::{MachineOpener, MachinePort};
pub use origin::Streams;
pub use provider::Provider;
pub use routes::app_proxy::serve_apps;
pub use routes::socket::upgrade_to_stream;

/// What an origin sends at the beginning of a stream. It grows by fields with `#[serde(default)]`.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    run: RunKey,
    rank: u32,
    target: Target,
    /// The user at the origin, for the provider's audit log.
    user: String,
}

/// What a provider reads at the beginning of a stream.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Opening {
    Run(Request),
    Machine(machines::MachineRequest),
}

/// The name of a target in audit records. Paths are the user's data, and are left out.
fn describe(target: &Target) -> String {
    match target {
        Target::Port { port } => format!("port {port}"),
        Target::Exec => "exec".to_owned(),
        Target::Ssh => "ssh".to_owned(),
        Target::Notice { .. } => "notice".to_owned(),
        Target::TimeLimit { .. } => "extension".to_owned(),
        _ => "files".to_owned(),
    }
}
