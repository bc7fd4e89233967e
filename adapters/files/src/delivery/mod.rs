//! Moves checkpoints and outputs between ranks and the region's store as chunks, in the same way on every backend.
//!
//! ```text
//! folder --snapshot--> spool --send--> store (through the node, or directly) --restore--> folder
//!                        `--descriptor--> merged with those of other ranks --> committed by the node
//! ```
//!
//! A *descriptor* is a small file with a manifest. It travels where a backend without chunks has a tar archive: as the
//! `source` of a checkpoint, of an output, or of the restored input. The chunks travel over a `StoreLink`, and the node
//! keeps each rank's *part* durably until the whole is committed. All calls block.

mod attributes;
mod descriptor;
pub(crate) mod holes;
mod link;
mod merge;
mod outage;
pub mod restore;
mod send;
mod shards;
pub(crate) mod snapshot;
pub(crate) mod spool;
mod stream;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
mod window;

pub(crate) use descriptor::MAGIC;
pub use descriptor::{Descriptor, Header, Kind, content_bytes};
pub use link::{Address, Interruptible, MANIFEST_PIECE_BYTES, Request, Response, respond};
pub(crate) use merge::merge;
pub use outage::Outage;
pub use send::send;
pub use shards::writers_of;
pub use stream::{Retry, send_stream};

use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use std::io;

/// For HTTP/2 connections that carry chunks. The default of 16 KiB costs 64 frames and writes for each.
pub const FRAME_BYTES_MAX: u32 = 256 << 10;
/// The file in a rank's store that lists the step folders which it is to delete.
pub(crate) const DELETED_STEPS: &str = "checkpoint.deleted";
/// Chunks that one rank moves at once through its node, and at least to a storage engine.
const TRANSFER_THREADS: usize = 8;
/// Chunks whose addresses are requested together.
const BATCH_CHUNKS: usize = 256;

/// Whether repeating a transfer at once would fail in the same way.
pub fn is_lasting(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, InvalidData, NotFound, QuotaExceeded, StorageFull};
    matches!(error.kind(), FileTooLarge | InvalidData | NotFound | QuotaExceeded | StorageFull)
}

/// Describes a failed transfer to the node.
pub fn adapter_error(error: io::Error) -> AdapterError {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let code = if is_full { ReasonCode::DiskFull } else { ReasonCode::TransferFailed };
    AdapterError { retryable: !is_lasting(&error), ..AdapterError::fatal(code, error.to_string()) }
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}
