//! Encrypted copies of artifacts, for a region that must not read them.
//!
//! A copy is an ordinary folder: a manifest and its *parts*. So its transfer, verification and repair need no key.
//!
//! ```text
//! part 0      one frame with the index: each artifact's name, and its size or its layout
//! the others  a frame for each chunk of the artifacts, in the order of the index, up to about 2 GiB
//! frame       a nonce, the ChaCha20-Poly1305 ciphertext and its tag
//! ```
//!
//! Under one key, equal chunks give equal frames. A copy of changed content therefore shares most of its chunks with the
//! previous one, and the same content gives the same parts again.
//!
//! The region that makes a copy never stores it. It encrypts everything once to name the parts (`sealing`), and then
//! again whatever its peer requests (`offers`). `opening` returns the artifacts under their names, one part at a time.

mod index;
mod key;
mod offers;
mod opening;
mod sealing;

pub(crate) use offers::{OfferedFile, Offers};
pub use opening::UnsealError;
pub use sealing::{SealedCopy, SealedPart};
pub(crate) use sealing::{UNSTATED, cut, cut_bytes};

use std::io;

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
