//! The encryption that lets a region keep texts and files that it must not read. Nodes and clients share it.
//!
//! All of it is deterministic: under one key, equal content gives equal ciphertext, so a keeper can compare values and
//! skip chunks that it has.
//!
//! - A *frame* is a nonce, the ChaCha20-Poly1305 ciphertext and its tag (`key`).
//! - A *token* is a frame in printable form, which takes the place of a text in a record (`token`).
//! - A *bundle* is the encrypted form of a file or folder, stored under an *encrypted name* (`bundle`).

mod bundle;
mod key;
mod token;

pub use bundle::{
    BundleIndex, BundleReader, BundledArtifact, BundledChunk, TRAILER_BYTES, bundle_bytes_max, is_encrypted_name,
};
pub use key::{FRAME_OVERHEAD_BYTES, SealKey};
pub use token::{has_tokens, mask_tokens};

use std::io;

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests;
