//! The encoding of a folder's entries. A manifest stays encoded in memory, at about 120 bytes for a small file.
//!
//! A `FolderManifest` lists `Entry`s in the order in which they are unpacked, and decodes them as it is iterated. An
//! entry's `Content` refers to `Chunk`s by digest and holds no file data, so folders can share chunks. Small files
//! share a pack chunk. `parse` validates untrusted bytes, and `push` leaves the manifest unchanged after an error.
//!
//! The folder's tar stream is generated from the manifest and its chunks. A stored folder is named by the digest of
//! that stream, so the bytes of an entry's tar header must never change.
//!
//! ```text
//! manifest  "\0CWTREE1", entries                    numbers are big-endian
//! entry     path, mode: u32, mtime: u64, inherited: u8, has writer: u8, writer: u32, kind: u8, and by kind:
//!           0 folder   1 link: target   2 file: count: u32, chunks   3 packed: pack chunk, offset: u32, file chunk
//! path      length: u16, bytes
//! chunk     SHA-256, length: u32
//! ```
//!
//! An entry's attributes are where release 0.4.0 ignores them. The 23 bits above the permissions in `mode` hold
//! `ATTRIBUTES_BASE + microseconds * 8 + flags`. The last three digits of the nanoseconds are in `writer` if the entry
//! has no writer, and are lost otherwise.

use super::entry::BLOCK_BYTES;
use super::{Content, Entry, decode_chunks, encode_chunks, invalid};
use crate::archive::Attributes;
use crate::chunks::{Chunk, ENTRY_BYTES};
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, PathBuf};

/// Enough for four million small files, or 14 TiB in large ones.
pub const MANIFEST_BYTES_MAX: u64 = 512 << 20;
/// No tar archive with entries begins with a zero byte.
const MAGIC: &[u8; 8] = b"\0CWTREE1";
const PATH_BYTES_MAX: usize = 16 << 10;

const PERMISSION_BITS: u32 = 9;
/// The values from here to the largest of 23 bits are attributes. No tar archive has such a mode.
const ATTRIBUTES_BASE: u32 = (1 << 23) - 8_000_000;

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
        head.starts_with(MAGIC)
    }

    /// Validates an untrusted manifest.
    pub fn parse(bytes: Vec<u8>) -> io::Result<Self> {
        check_length(bytes.len())?;
        let mut decoder = Decoder(bytes.strip_prefix(MAGIC).ok_or_else(|| invalid("not a folder manifest"))?);

        let mut totals = Self::default();
        while !decoder.0.is_empty() {
            let entry = decoder.entry().ok_or_else(|| invalid("an entry of the folder manifest is malformed"))?;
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

    /// Appends an entry. After an error the manifest is unchanged.
    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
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
        let mut decoder = Decoder(&self.bytes[MAGIC.len()..]);
        std::iter::from_fn(move || {
            let position = self.bytes.len() - decoder.0.len();
            Some((position, decoder.entry()?))
        })
    }

    pub fn entry_at(&self, position: usize) -> Option<Entry> {
        Decoder(self.bytes.get(position..)?).entry()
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
    let mode = entry.attributes.map_or(entry.mode, |attributes| {
        let value = ATTRIBUTES_BASE + attributes.nanos / 1000 * 8 + attributes.flags();
        (value << PERMISSION_BITS) | (entry.mode & 0o777)
    });
    let last_digits = entry.attributes.map_or(0, |attributes| attributes.nanos % 1000);

    let mut out = Vec::with_capacity(256);
    encode_path(&mut out, entry.name());
    out.extend_from_slice(&mode.to_be_bytes());
    out.extend_from_slice(&entry.mtime.to_be_bytes());
    out.push(entry.is_inherited.into());
    out.push(entry.writer.is_some().into());
    out.extend_from_slice(&entry.writer.unwrap_or(last_digits).to_be_bytes());

    match &entry.content {
        Content::Folder => out.push(FOLDER),
        Content::Link(_) => {
            out.push(LINK);
            encode_path(&mut out, entry.target());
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
    out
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
        Some(PathBuf::from(OsStr::from_bytes(self.bytes(length.into())?)))
    }

    fn entry(&mut self) -> Option<Entry> {
        let path = self.path()?;
        let mode = self.number()?;
        let mtime = u64::from_be_bytes(self.array()?);
        let is_inherited = self.flag()?;
        let has_writer = self.flag()?;
        let rank = self.number()?;

        let content = match u8::from_be_bytes(self.array()?) {
            FOLDER => Content::Folder,
            LINK => Content::Link(self.path()?),
            FILE => {
                let length = (self.number()? as usize).checked_mul(ENTRY_BYTES)?;
                Content::File(decode_chunks(self.bytes(length)?).ok()?)
            }
            PACKED => Content::Packed { pack: self.chunk()?, offset: self.number()?, file: self.chunk()? },
            _ => return None,
        };

        let attributes = (mode >> PERMISSION_BITS).checked_sub(ATTRIBUTES_BASE).map(|value| {
            let last_digits = if has_writer { 0 } else { rank % 1000 };
            Attributes::from_flags(value / 8 * 1000 + last_digits, value % 8)
        });
        let mode = if attributes.is_some() { mode & 0o777 } else { mode };
        Some(Entry { path, mode, mtime, writer: has_writer.then_some(rank), is_inherited, content, attributes })
    }
}
