//! The node's identity: two ed25519 keys. The transport key authenticates connections, and the signing
//! key signs statements. They are separate so that each can be rotated on its own.
//!
//! The registry defines membership, and `node-mesh` converts the transport key to libp2p's format.

mod keys;
mod rotation;
mod signer;

pub use keys::{Identity, IdentityError};
pub use rotation::KeyFiles;
pub use signer::{Signer, SignerError};
