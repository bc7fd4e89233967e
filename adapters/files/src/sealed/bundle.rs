//! Bundles: convergent encryption of artifacts under a secret, as in Tahoe-LAFS.
//!
//! ```text
//! a frame for each chunk of each artifact, in the order of the index
//! the frame of the index
//! the length of that frame: u64, big-endian
//! ```
//!
//! Each chunk has its own key, which follows from the secret and the chunk's digest. So the bundles of one secret share
//! the frames of the chunks that they have in common. The index lists those keys. Its key opens this bundle and no other.

use super::{FRAME_OVERHEAD_BYTES, SealKey, invalid};
use crate::chunks::Chunk;
use crate::tree::{Content, Entry, FolderManifest};
use cpi::ids::ContentDigest;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};

pub const TRAILER_BYTES: u64 = 8;
/// Enough for 5 TiB.
const INDEX_BYTES_MAX: u64 = 1 << 30;

/// The first half of every encrypted name. A store cannot verify a bundle by its name, so no content may have such a
/// digest: finding one would take 2^128 hashes.
const NAMESPACE: [u8; 16] = *b"causeway bundle\0";

pub fn is_encrypted_name(name: &ContentDigest) -> bool {
    name.0.starts_with(&NAMESPACE)
}

/// An upper bound for the bundle of content of this size. The index of many tiny files is longer than they are.
pub fn bundle_bytes_max(size_bytes: u64) -> u64 {
    size_bytes.saturating_mul(6).saturating_add(64 << 10)
}

impl SealKey {
    /// The name of the bundle of `digest`. An encrypted name stays as it is.
    pub fn encrypted_name(&self, digest: &ContentDigest) -> ContentDigest {
        if is_encrypted_name(digest) {
            return *digest;
        }

        let mut name = self.mac(b'm', &digest.0);
        name[..NAMESPACE.len()].copy_from_slice(&NAMESPACE);
        ContentDigest(name)
    }

    /// The key of the index of the bundle `name`.
    #[must_use]
    pub fn index_key(&self, name: &ContentDigest) -> Self {
        self.mac(b'i', &name.0).into()
    }

    #[must_use]
    pub fn chunk_key(&self, chunk: &Chunk) -> Self {
        self.mac(b'k', &chunk.digest.0).into()
    }
}

/// The artifacts of a bundle. The first is the one that it is named after, and any others are that folder's parts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BundleIndex {
    pub artifacts: Vec<BundledArtifact>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BundledArtifact {
    pub digest: ContentDigest,
    /// The head of its layout in a node's store, in Base64. `None` if it is stored whole, and so has one chunk.
    pub layout: Option<String>,
    /// The manifest from which its tar archive is generated, in Base64. `None` if its content is its chunks, end to end.
    pub manifest: Option<String>,
    pub chunks: Vec<BundledChunk>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BundledChunk {
    digest: ContentDigest,
    size_bytes: u32,
    key: String,
}

impl BundledChunk {
    pub fn new(chunk: &Chunk, key: &SealKey) -> Self {
        Self { digest: chunk.digest, size_bytes: chunk.size_bytes as u32, key: key.to_text() }
    }

    pub fn chunk(&self) -> Chunk {
        Chunk::new(self.digest, self.size_bytes.into())
    }

    pub fn frame_bytes(&self) -> u64 {
        u64::from(self.size_bytes) + FRAME_OVERHEAD_BYTES
    }

    /// Returns the verified content of its frame.
    pub fn decrypt(&self, frame: Vec<u8>) -> io::Result<Vec<u8>> {
        let key = SealKey::from_text(&self.key).ok_or_else(|| invalid("the key of a chunk is malformed"))?;
        let content = key.decrypt(frame)?;
        self.chunk().verify(&content)?;
        Ok(content)
    }
}

impl BundledArtifact {
    pub fn manifest_bytes(&self) -> io::Result<Option<Vec<u8>>> {
        self.manifest.as_ref().map(|text| BASE64.decode(text.as_bytes()).map_err(io::Error::other)).transpose()
    }
}

impl BundleIndex {
    /// The end of a bundle: the frame of this index, and the trailer.
    pub fn encrypt(&self, key: &SealKey) -> Vec<u8> {
        let mut end = key.encrypt(&serde_json::to_vec(self).expect("an index has only plain fields"));
        end.extend_from_slice(&(end.len() as u64).to_be_bytes());
        end
    }

    /// Reads the index of a bundle of `size_bytes`. `read` returns the given number of bytes at an offset.
    pub fn decrypt(key: &SealKey, size_bytes: u64, read: &dyn Fn(u64, u64) -> io::Result<Vec<u8>>) -> io::Result<Self> {
        let malformed = || invalid("the encrypted file is malformed");
        let end = size_bytes.checked_sub(TRAILER_BYTES).ok_or_else(malformed)?;
        let length = u64::from_be_bytes(read(end, TRAILER_BYTES)?.try_into().map_err(|_| malformed())?);
        let start = end.checked_sub(length).filter(|_| length <= INDEX_BYTES_MAX).ok_or_else(malformed)?;

        let index: Self = serde_json::from_slice(&key.decrypt(read(start, length)?)?).map_err(|_| malformed())?;
        let frames = index.artifacts.iter().flat_map(|artifact| &artifact.chunks);
        let is_whole = !index.artifacts.is_empty() && frames.map(BundledChunk::frame_bytes).sum::<u64>() == start;
        if is_whole { Ok(index) } else { Err(malformed()) }
    }
}

/// Reads the first artifact of a downloaded bundle.
pub struct BundleReader {
    file: File,
    artifact: BundledArtifact,
    /// The offset of each chunk's frame.
    frames: HashMap<Chunk, (u64, BundledChunk)>,
    /// The chunk that was read last. Consecutive small files lie in the same one.
    cached: Option<(Chunk, Vec<u8>)>,
}

fn read_at(mut file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn write_zeros(out: &mut dyn Write, count: u64) -> io::Result<()> {
    io::copy(&mut io::repeat(0).take(count), out).map(drop)
}

impl BundleReader {
    pub fn open(file: File, index_key: &SealKey) -> io::Result<Self> {
        let read = |offset, length| read_at(&file, offset, length);
        let artifact = BundleIndex::decrypt(index_key, file.metadata()?.len(), &read)?.artifacts.swap_remove(0);

        let mut frames = HashMap::new();
        let mut offset = 0;
        for bundled in &artifact.chunks {
            frames.insert(bundled.chunk(), (offset, bundled.clone()));
            offset += bundled.frame_bytes();
        }
        Ok(Self { file, artifact, frames, cached: None })
    }

    /// Writes the file, or the folder's tar archive.
    pub fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let Some(manifest) = self.artifact.manifest_bytes()? else {
            let chunks: Vec<_> = self.artifact.chunks.iter().map(BundledChunk::chunk).collect();
            return chunks.iter().try_for_each(|chunk| out.write_all(self.content(chunk)?));
        };

        let manifest = FolderManifest::parse(manifest)?;
        let mut left_bytes = manifest.archive_bytes();
        for entry in manifest.entries() {
            let written_bytes = self.write_entry(&entry, out)?;
            write_zeros(out, entry.archive_bytes().saturating_sub(written_bytes))?;
            left_bytes = left_bytes.saturating_sub(entry.archive_bytes());
        }
        write_zeros(out, left_bytes)
    }

    /// Writes an entry without its padding, and returns the length.
    fn write_entry(&mut self, entry: &Entry, out: &mut dyn Write) -> io::Result<u64> {
        out.write_all(&entry.tar_header())?;

        if let Content::Packed { pack, offset, file } = &entry.content {
            let range = *offset as usize..*offset as usize + file.size_bytes as usize;
            out.write_all(self.content(pack)?.get(range).ok_or_else(|| invalid("a file exceeds its pack"))?)?;
            return Ok(entry.header_bytes() + file.size_bytes);
        }

        let mut written_bytes = entry.header_bytes();
        for chunk in entry.content.chunks() {
            out.write_all(self.content(chunk)?)?;
            written_bytes += chunk.size_bytes;
        }
        Ok(written_bytes)
    }

    fn content(&mut self, chunk: &Chunk) -> io::Result<&[u8]> {
        let content = match self.cached.take() {
            Some((cached, content)) if cached == *chunk => content,
            _ => {
                let (offset, bundled) = self.frames.get(chunk).ok_or_else(|| invalid("the index lacks a chunk"))?;
                bundled.decrypt(read_at(&self.file, *offset, bundled.frame_bytes())?)?
            }
        };
        Ok(&self.cached.insert((*chunk, content)).1)
    }
}
