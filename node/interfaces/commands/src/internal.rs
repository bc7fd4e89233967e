//! What `node-cli` and the client program build their commands from. This is no API.

pub use crate::drain::Draining;
pub use crate::member::reachability::warn_if_unreachable;
pub use crate::region_address::{Address, Host};
pub use crate::removal::{Removal, WithRemovals};

use serde::Serialize;

/// Parts of `causeway adapter`.
#[cfg(target_os = "linux")]
pub mod adapter {
    pub use crate::adapter::{CASES, COLUMNS, SERVERS, VOLUMES, add, show};
}

/// `causeway storage`.
#[cfg(target_os = "linux")]
pub mod storage {
    pub use crate::storage::{StorageCommand, run};
}

/// Parts of `causeway worker`.
#[cfg(target_os = "linux")]
pub mod worker {
    pub use crate::worker::network::change;
    pub use crate::worker::readmit::readmit;
    pub use crate::worker::{ManageCommand, hardware, manage, systemd};
}

/// The body of a request that takes no parameters: `{}`.
#[derive(Serialize)]
pub struct EmptyBody {}
