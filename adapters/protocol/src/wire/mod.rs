//! The plugin protocol's generated types, and conversions to and from the contract's types.
//!
//! Everything that comes from the other side is checked here, so that neither the host nor a plugin sees a value that the
//! contract does not allow.

mod fault;
mod folders;
mod host;
mod jobs;
mod machines;
mod role;
mod tasks;
mod tether;
pub mod tunnel;
mod usage;
mod volumes;

pub use fault::{fault_of, reason_from_wire, reason_to_wire, status_of};
pub use folders::{MOUNTS_VARIABLE, read_mounts, write_mounts};
pub use jobs::{features_of, sending_ms};
pub use machines::resource_of;
pub use role::{read_role, write_role};
pub(crate) use tasks::digest;
pub use tether::{Tether, TetherEnd};

/// The protocol's types and stubs, generated from the files in `proto/causeway/adapter/v1`.
pub use crate::generated::adapter::v1 as proto;

/// The highest supported protocol version.
pub const PROTOCOL_MAX: u32 = 2;
/// The lowest supported protocol version.
pub const PROTOCOL_MIN: u32 = 1;
/// The first protocol version with machine calls.
pub const PROTOCOL_MACHINES: u32 = 2;

/// The largest message in either direction.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The largest log chunk.
pub const LOG_CHUNK_BYTES_MAX: usize = 1 << 20;
/// The largest piece of a transferred file.
pub const FILE_PIECE_BYTES_MAX: usize = 1 << 20;
/// The longest text in a message.
pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// The most items in one list of a message.
pub const ITEMS_MAX: usize = 4096;
/// The header that carries credentials, a `Credentials` message.
pub const CREDENTIALS_HEADER: &str = "causeway-credentials-bin";
/// The variable that names a plugin's socket.
pub const SOCKET_VARIABLE: &str = "CAUSEWAY_PLUGIN_SOCKET";

/// Returns the highest protocol version in both inclusive ranges.
pub fn agree(own: (u32, u32), other: (u32, u32)) -> Option<u32> {
    let highest = own.1.min(other.1);
    (highest >= own.0.max(other.0) && highest > 0).then_some(highest)
}

/// A value from the other side that the contract does not allow.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: expected {expected}")]
pub struct WireError {
    /// The field.
    pub field: &'static str,
    /// A description of the expected value.
    pub expected: &'static str,
}

impl WireError {
    pub(crate) fn new(field: &'static str, expected: &'static str) -> Self {
        Self { field, expected }
    }
}

fn text(field: &'static str, value: String) -> Result<String, WireError> {
    if value.len() > TEXT_BYTES_MAX { Err(WireError::new(field, "at most 64 KiB of text")) } else { Ok(value) }
}

fn ip_addresses(
    field: &'static str,
    texts: &[String],
) -> Result<std::collections::BTreeSet<std::net::IpAddr>, WireError> {
    texts.iter().map(|text| text.parse().map_err(|_| WireError::new(field, "IP addresses"))).collect()
}

fn required<T>(field: &'static str, value: Option<T>) -> Result<T, WireError> {
    value.ok_or_else(|| WireError::new(field, "a value"))
}

fn list<A, B>(
    field: &'static str,
    items: Vec<A>,
    convert: impl FnMut(A) -> Result<B, WireError>,
) -> Result<Vec<B>, WireError> {
    if items.len() > ITEMS_MAX {
        return Err(WireError::new(field, "at most 4096 items"));
    }
    items.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests;
