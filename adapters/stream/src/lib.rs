//! Carries streams into runs, hop by hop.
//!
//! ```text
//! client --WebSocket--> origin ==mesh==> provider --Unix socket--> entry server in the sandbox
//!                                                 ==gRPC==> worker --Unix socket--> entry server
//!                                                 ==gRPC==> entry server in the runner
//! ```
//!
//! Each hop begins with a [`handshake`], and then copies bytes. A hop drawn with `==` shares its connection with leases,
//! so its streams are multiplexed over a [`Carrier`], which is always drained: a slow reader stops only its own stream.

mod carrier;
mod channel;
pub mod exec;
pub mod handshake;
mod pieces;
mod pipelined;
mod splice;

pub use carrier::{Carrier, Carriers, serve};
pub use pieces::PieceWriter;
pub use splice::splice;

use serde::{Deserialize, Serialize};

/// Why a replica on several servers has not.
pub const RANKS_SHARE_NETWORK: &str = "its ranks must reach each other";
/// A virtual file of the entry server. It holds that cause, or is empty.
pub const SHARED_NETWORK_FILE: &str = "/proc/causeway/shared-network";

/// The entries of a folder in a run, as the target `Folder` sends them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The folder's absolute path in the run.
    pub path: String,
    /// Folders first, then by name.
    pub entries: Vec<ListingEntry>,
    /// Whether the folder has more entries than a listing may.
    pub truncated: bool,
}

/// An entry of a [`Listing`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ListingEntry {
    /// Its name in the folder.
    pub name: String,
    /// Whether it is a folder, or a link to one.
    pub is_folder: bool,
    /// Its size.
    pub size_bytes: u64,
    /// The Unix time of its last change.
    pub modified_s: i64,
}
