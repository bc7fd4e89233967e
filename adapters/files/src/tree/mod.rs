//! A folder as a manifest of chunks, from which its tar archive is generated. Clients read it too, on any system.

pub(crate) mod entry;
pub(crate) mod manifest;

pub use entry::{Content, Entry};
pub use manifest::{FolderManifest, MANIFEST_BYTES_MAX};

use crate::chunks::{Chunk, ENTRY_BYTES};
use std::io;

/// Encodes chunks as the entries of a chunk list.
pub fn encode_chunks(chunks: &[Chunk]) -> Vec<u8> {
    chunks.iter().flat_map(|chunk| chunk.to_entry()).collect()
}

/// Decodes untrusted entries.
pub fn decode_chunks(bytes: &[u8]) -> io::Result<Vec<Chunk>> {
    let (entries, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    let chunks: Vec<Chunk> = entries.iter().map(Chunk::of_entry).collect();
    if !rest.is_empty() || !chunks.iter().all(Chunk::is_valid) {
        return Err(invalid("a list of chunks is cut off, or has a chunk that is empty or longer than 4 MiB"));
    }
    Ok(chunks)
}

pub(crate) fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}
