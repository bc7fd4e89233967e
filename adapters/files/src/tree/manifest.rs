//! The encoding of a folder's entries. A manifest stays encoded in memory, at about 125 bytes for a small file.
//!
//! A `FolderManifest` lists `Entry`s in the order in which they are unpacked, and decodes them as it is iterated. An
//! entry's `Content` refers to `Chunk`s by digest and holds no file data, so folders can share chunks. Small files
//! share a pack chunk. `parse` validates untrusted bytes, and `push` leaves the manifest unchanged after an error.
//!
//! The folder's tar stream is generated from the manifest and its chunks. A stored folder is named by a hash of that
//! stream or of the manifest, so an entry's tar header must never change, and a parsed manifest keeps its bytes.
//!
//! ```text
//! manifest    "\0CWTREE2", entries                    numbers are big-endian
//! entry       path, mode: u32, mtime: u64, inherited: u8, writer, attributes, content
//! writer      present: u8, and if so: rank: u32
//! attributes  present: u8, and if so: nanoseconds: u32, linked: u8, sparse: u8, in header: u8
//! content     kind: u8, and by kind:
//!             0 folder   1 link: target   2 file: count: u32, chunks   3 packed: pack chunk, offset: u32, file chunk
//! path        length: u16, bytes
//! chunk       SHA-256, length: u32
//! ```
//!
//! Manifests of [`version1`] are read too.

mod version1;

use super::entry::BLOCK_BYTES;
use super::{Content, Entry, decode_chunks, encode_chunks, invalid};
use crate::archive::Attributes;
use crate::chunks::{Chunk, ENTRY_BYTES};
use std::collections::HashSet;
use std::io;
use std::path::{Component, PathBuf};

/// Enough for four million small files, or 14 TiB in large ones.
pub const MANIFEST_BYTES_MAX: u64 = 512 << 20;
/// No tar archive with entries begins with a zero byte.
const MAGIC: &[u8; 8] = b"\0CWTREE2";
const PATH_BYTES_MAX: usize = 16 << 10;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

const FOLDER: u8 = 0;
const LINK: u8 = 1;
const FILE: u8 = 2;
const PACKED: u8 = 3;

/// The valid entries of a folder, in the order in which they are unpacked.
#[derive(Clone, PartialEq, Eq)]
pub struct FolderManifest {
    bytes: Vec<u8>,
    entry_count: u64,
    file_bytes: u64,
    archive_bytes: u64,
}

impl std::fmt::Debug for FolderManifest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FolderManifest({} entries, {} bytes)", self.entry_count, self.file_bytes)
    }
}

impl Default for FolderManifest {
    fn default() -> Self {
        // Two blocks of zeros end a tar stream.
        Self { bytes: MAGIC.to_vec(), entry_count: 0, file_bytes: 0, archive_bytes: 2 * BLOCK_BYTES }
    }
}

impl FolderManifest {
    /// Whether a file that begins with `head`, 8 bytes or more, is a manifest.
    pub fn is_manifest(head: &[u8]) -> bool {
        head.starts_with(MAGIC) || head.starts_with(version1::MAGIC)
    }

    /// Validates an untrusted manifest.
    pub fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        check_length(bytes.len())?;
        if !Self::is_manifest(&bytes) {
            return Err(invalid("not a folder manifest"));
        }

        let decode = decoder_for(&bytes);
        let mut decoder = Decoder(&bytes[MAGIC.len()..]);
        let mut totals = Self::default();
        while !decoder.0.is_empty() {
            let entry = decode(&mut decoder).ok_or_else(|| invalid("an entry of the folder manifest is malformed"))?;
            validate(&entry)?;
            totals.count(&entry);
        }
        Ok(Self { bytes, ..totals })
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Makes room for entries of this encoded length. Growing step by step would briefly take twice the memory.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve_exact(bytes.min(MANIFEST_BYTES_MAX as usize));
    }

    /// Appends an entry, which converts a manifest of version 1. After an error the manifest is unchanged.
    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
        if self.bytes.starts_with(version1::MAGIC) {
            let mut converted = self.to_version_2()?;
            converted.push(entry)?;
            *self = converted;
            return Ok(());
        }

        validate(entry)?;
        let encoded = encode(entry);
        check_length(self.bytes.len() + encoded.len())?;

        self.bytes.extend_from_slice(&encoded);
        self.count(entry);
        Ok(())
    }

    /// The same folder with its attributes in its tar stream, for a checkpoint that travels as an archive.
    pub fn with_attributes_in_headers(&self) -> io::Result<Self> {
        let mut marked = Self::default();
        for mut entry in self.entries() {
            if let Some(attributes) = &mut entry.attributes {
                attributes.is_in_header = true;
            }
            marked.push(&entry)?;
        }
        Ok(marked)
    }

    fn count(&mut self, entry: &Entry) {
        self.entry_count += 1;
        self.file_bytes += entry.content.size_bytes();
        self.archive_bytes += entry.archive_bytes();
    }

    pub fn entries(&self) -> impl Iterator<Item = Entry> + '_ {
        self.positioned_entries().map(|(_, entry)| entry)
    }

    /// The entries, each with its position for [`Self::entry_at`].
    pub fn positioned_entries(&self) -> impl Iterator<Item = (usize, Entry)> + '_ {
        let decode = decoder_for(&self.bytes);
        let mut decoder = Decoder(&self.bytes[MAGIC.len()..]);
        std::iter::from_fn(move || {
            let position = self.bytes.len() - decoder.0.len();
            Some((position, decode(&mut decoder)?))
        })
    }

    pub fn entry_at(&self, position: usize) -> Option<Entry> {
        decoder_for(&self.bytes)(&mut Decoder(self.bytes.get(position..)?))
    }

    /// The distinct chunks, in the order of their first use.
    pub fn chunks(&self) -> Vec<Chunk> {
        let mut listed = HashSet::new();
        let mut chunks: Vec<Chunk> = Vec::new();
        for entry in self.entries() {
            for chunk in entry.content.chunks() {
                // The files of a pack follow each other.
                if chunks.last() != Some(chunk) && listed.insert(*chunk) {
                    chunks.push(*chunk);
                }
            }
        }
        chunks
    }

    /// The length of the tar stream.
    pub fn archive_bytes(&self) -> u64 {
        self.archive_bytes
    }

    /// The total length of the files.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    pub fn entry_count(&self) -> u64 {
        self.entry_count
    }
}

/// The function that decodes one entry of this manifest.
fn decoder_for(manifest: &[u8]) -> fn(&mut Decoder<'_>) -> Option<Entry> {
    if manifest.starts_with(version1::MAGIC) { version1::decode } else { decode }
}

fn check_length(bytes: usize) -> io::Result<()> {
    if bytes as u64 > MANIFEST_BYTES_MAX {
        let why = format!("the folder has too many files: its manifest exceeds {MANIFEST_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

fn validate(entry: &Entry) -> io::Result<()> {
    let is_name = |name: &[u8]| (1..=PATH_BYTES_MAX).contains(&name.len()) && !name.contains(&0);
    let is_inside = entry.path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    if !is_name(entry.name()) || !is_inside {
        return Err(invalid(format!("{:?} is not a relative path inside the folder", entry.path)));
    }

    if entry.attributes.is_some_and(|attributes| attributes.nanos >= NANOS_PER_SECOND) {
        return Err(invalid(format!("{:?} has an invalid modification time", entry.path)));
    }

    let is_valid = match &entry.content {
        Content::Folder => true,
        Content::Link(_) => is_name(entry.target()),
        Content::File(chunks) => chunks.iter().all(Chunk::is_valid),
        Content::Packed { pack, offset, file } => {
            pack.is_valid() && file.is_valid() && u64::from(*offset) + file.size_bytes <= pack.size_bytes
        }
    };
    if is_valid { Ok(()) } else { Err(invalid(format!("{:?} has an invalid target or chunk", entry.path))) }
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    encode_path(&mut out, entry.name());
    out.extend_from_slice(&entry.mode.to_be_bytes());
    out.extend_from_slice(&entry.mtime.to_be_bytes());
    out.push(entry.is_inherited.into());

    out.push(entry.writer.is_some().into());
    if let Some(rank) = entry.writer {
        out.extend_from_slice(&rank.to_be_bytes());
    }

    out.push(entry.attributes.is_some().into());
    if let Some(Attributes { nanos, is_linked, is_sparse, is_in_header }) = entry.attributes {
        out.extend_from_slice(&nanos.to_be_bytes());
        out.extend([is_linked, is_sparse, is_in_header].map(u8::from));
    }

    encode_content(&mut out, entry);
    out
}

fn encode_content(out: &mut Vec<u8>, entry: &Entry) {
    match &entry.content {
        Content::Folder => out.push(FOLDER),
        Content::Link(_) => {
            out.push(LINK);
            encode_path(out, entry.target());
        }
        Content::File(chunks) => {
            out.push(FILE);
            out.extend_from_slice(&(chunks.len() as u32).to_be_bytes());
            out.extend_from_slice(&encode_chunks(chunks));
        }
        Content::Packed { pack, offset, file } => {
            out.push(PACKED);
            out.extend_from_slice(&pack.to_entry());
            out.extend_from_slice(&offset.to_be_bytes());
            out.extend_from_slice(&file.to_entry());
        }
    }
}

fn encode_path(out: &mut Vec<u8>, path: &[u8]) {
    out.extend_from_slice(&(path.len() as u16).to_be_bytes());
    out.extend_from_slice(path);
}

/// The bytes that are left. Methods return `None` at the end, and for malformed input.
struct Decoder<'a>(&'a [u8]);

impl<'a> Decoder<'a> {
    fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn flag(&mut self) -> Option<bool> {
        let byte = u8::from_be_bytes(self.array()?);
        (byte <= 1).then_some(byte == 1)
    }

    fn chunk(&mut self) -> Option<Chunk> {
        Some(Chunk::of_entry(&self.array::<ENTRY_BYTES>()?))
    }

    fn path(&mut self) -> Option<PathBuf> {
        let length = u16::from_be_bytes(self.array()?);
        Some(crate::portable::path_from_bytes(self.bytes(length.into())?))
    }

    fn attributes(&mut self) -> Option<Attributes> {
        Some(Attributes {
            nanos: self.number()?,
            is_linked: self.flag()?,
            is_sparse: self.flag()?,
            is_in_header: self.flag()?,
        })
    }

    fn content(&mut self) -> Option<Content> {
        Some(match u8::from_be_bytes(self.array()?) {
            FOLDER => Content::Folder,
            LINK => Content::Link(self.path()?),
            FILE => {
                let length = (self.number()? as usize).checked_mul(ENTRY_BYTES)?;
                Content::File(decode_chunks(self.bytes(length)?).ok()?)
            }
            PACKED => Content::Packed { pack: self.chunk()?, offset: self.number()?, file: self.chunk()? },
            _ => return None,
        })
    }
}

fn decode(decoder: &mut Decoder<'_>) -> Option<Entry> {
    let path = decoder.path()?;
    let mode = decoder.number()?;
    let mtime = u64::from_be_bytes(decoder.array()?);
    let is_inherited = decoder.flag()?;
    let writer = if decoder.flag()? { Some(decoder.number()?) } else { None };
    let attributes = if decoder.flag()? { Some(decoder.attributes()?) } else { None };
    let content = decoder.content()?;

    Some(Entry { path, mode, mtime, writer, is_inherited, content, attributes })
}
