//! The layout of an artifact that is stored in chunks: its chunks, their objects and, for a folder, its manifest.
//!
//! ```text
//! sha256/<2>/<hex>.chunks, encrypted like a whole artifact; numbers are big-endian
//! form: u8 (1 file, 2 folder named by content, 3 by manifest, 4 file named by its list),
//! a folder's salt or the SHA-256 that is stated for form 4, size: u64, count: u64,
//! count times a chunk list's entry and an object id, then the manifest
//! ```

mod catalog;
mod view;

pub(crate) use catalog::{Catalog, Summary};
pub(crate) use view::View;

use crate::objects::{ID_BYTES, ObjectId, Salt};
use adapter_files::chunks::{ChunkList, ENTRY_BYTES};
use adapter_files::store::{Chunk, FolderManifest, Naming};
use bytes::Bytes;
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::{Access, Ranges, Source};
use std::io;
use std::sync::{Arc, OnceLock};

const HEAD_BYTES: usize = 1 + 32 + 8 + 8;
const ROW_BYTES: usize = ENTRY_BYTES + ID_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    File,
    Folder(Naming, Salt),
    /// A file under its list name, with the SHA-256 that its uploader has stated. Nobody here has checked that.
    Listed(ContentDigest),
}

impl Form {
    pub fn is_file(self) -> bool {
        matches!(self, Self::File | Self::Listed(_))
    }

    /// Whether the artifact's name is the SHA-256 of its bytes.
    pub fn is_named_by_content(self) -> bool {
        matches!(self, Self::File | Self::Folder(Naming::Content, _))
    }
}

/// A layout without its manifest.
#[derive(Clone)]
pub(crate) struct Table {
    pub form: Form,
    pub size_bytes: u64,
    /// A file's chunks in order, or [`FolderManifest::chunks`].
    pub rows: Vec<(Chunk, ObjectId)>,
}

impl Table {
    pub fn chunks(&self) -> Vec<Chunk> {
        self.rows.iter().map(|(chunk, _)| *chunk).collect()
    }

    fn encode(&self) -> Vec<u8> {
        let (code, salt) = match self.form {
            Form::File => (1, [0; 32]),
            Form::Folder(Naming::Content, salt) => (2, salt.0),
            Form::Folder(Naming::Manifest, salt) => (3, salt.0),
            Form::Listed(sha256) => (4, sha256.0),
        };

        let mut bytes = Vec::with_capacity(self.encoded_bytes());
        bytes.push(code);
        bytes.extend_from_slice(&salt);
        bytes.extend_from_slice(&self.size_bytes.to_be_bytes());
        bytes.extend_from_slice(&(self.rows.len() as u64).to_be_bytes());
        for (chunk, id) in &self.rows {
            bytes.extend_from_slice(&chunk.to_entry());
            bytes.extend_from_slice(&id.0);
        }
        bytes
    }

    fn encoded_bytes(&self) -> usize {
        HEAD_BYTES + self.rows.len() * ROW_BYTES
    }

    fn read(source: &Source) -> io::Result<Self> {
        let head = source.read_range(0, HEAD_BYTES as u64)?;
        let salt = Salt(array(&head[1..]));
        let form = match head[0] {
            1 => Form::File,
            2 => Form::Folder(Naming::Content, salt),
            3 => Form::Folder(Naming::Manifest, salt),
            4 => Form::Listed(ContentDigest(array(&head[1..]))),
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "a later release wrote this artifact")),
        };
        let size_bytes = u64::from_be_bytes(array(&head[33..]));
        let count = u64::from_be_bytes(array(&head[41..]));

        let bytes = source.read_range(HEAD_BYTES as u64, count.saturating_mul(ROW_BYTES as u64))?;
        let decode = |row: &[u8; ROW_BYTES]| (Chunk::of_entry(&array(row)), ObjectId(array(&row[ENTRY_BYTES..])));
        Ok(Self { form, size_bytes, rows: bytes.as_chunks::<ROW_BYTES>().0.iter().map(decode).collect() })
    }
}

fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    *bytes.first_chunk().expect("the caller has read enough")
}

pub(crate) struct Layout {
    pub table: Table,
    pub manifest: Option<Arc<FolderManifest>>,
    /// Built when they are first read: the chunks end to end, and a folder's tar stream.
    body: OnceLock<Vec<view::Segment>>,
    archive: OnceLock<Vec<view::Segment>>,
}

impl Layout {
    pub fn file(rows: Vec<(Chunk, ObjectId)>) -> Arc<Self> {
        Self::of_file(Form::File, rows)
    }

    pub fn listed(sha256: ContentDigest, rows: Vec<(Chunk, ObjectId)>) -> Arc<Self> {
        Self::of_file(Form::Listed(sha256), rows)
    }

    fn of_file(form: Form, rows: Vec<(Chunk, ObjectId)>) -> Arc<Self> {
        let size_bytes = rows.iter().map(|(chunk, _)| chunk.size_bytes).sum();
        Self::new(Table { form, size_bytes, rows }, None)
    }

    pub fn folder(folder: &Folder, naming: Naming, rows: Vec<(Chunk, ObjectId)>) -> Arc<Self> {
        let table =
            Table { form: Form::Folder(naming, folder.salt), size_bytes: folder.manifest.archive_bytes(), rows };
        Self::new(table, Some(Arc::clone(&folder.manifest)))
    }

    fn new(table: Table, manifest: Option<Arc<FolderManifest>>) -> Arc<Self> {
        Arc::new(Self { table, manifest, body: OnceLock::new(), archive: OnceLock::new() })
    }

    fn read(source: &Source) -> io::Result<Arc<Self>> {
        let table = Table::read(source)?;
        if table.form.is_file() {
            return Ok(Self::new(table, None));
        }

        let start = table.encoded_bytes() as u64;
        let manifest = FolderManifest::parse(source.read_range(start, source.size_bytes() - start)?.into())?;
        Ok(Self::new(table, Some(Arc::new(manifest))))
    }

    /// The content of its file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let manifest = self.manifest.as_ref().map_or(&[][..], |manifest| manifest.as_bytes());
        [&self.table.encode(), manifest].concat()
    }

    /// Its form and size. With the manifest after it, that is the file of a layout without rows.
    pub fn head(&self) -> Vec<u8> {
        Table { form: self.table.form, size_bytes: self.table.size_bytes, rows: Vec::new() }.encode()
    }

    pub fn of_bytes(bytes: Bytes) -> io::Result<Arc<Self>> {
        Self::read(&Source::of_ranges(bytes.len() as u64, Box::new(InMemory(bytes))))
    }

    /// The same artifact, with the objects that its chunks have in this store.
    pub fn with_rows(&self, rows: Vec<(Chunk, ObjectId)>) -> Arc<Self> {
        Self::new(Table { form: self.table.form, size_bytes: self.table.size_bytes, rows }, self.manifest.clone())
    }

    /// Whether a layout from another region is consistent, and has the name `digest` unless that covers its bytes.
    pub fn may_be_named(&self, digest: &ContentDigest) -> bool {
        let chunks = self.table.chunks();
        let is_consistent = match &self.manifest {
            Some(manifest) => chunks == manifest.chunks() && self.table.size_bytes == manifest.archive_bytes(),
            None => self.table.size_bytes == chunks.iter().map(|chunk| chunk.size_bytes).sum::<u64>(),
        };

        let name = match self.table.form {
            Form::Listed(sha256) => Some(ChunkList::of(&chunks).name(sha256)),
            _ => self.named_folder().map(|folder| folder.digest()),
        };
        is_consistent && chunks.iter().all(Chunk::is_valid) && name.is_none_or(|name| name == *digest)
    }

    /// The folder, if the artifact is named by its manifest.
    pub fn named_folder(&self) -> Option<Folder> {
        let Form::Folder(Naming::Manifest, salt) = self.table.form else { return None };
        Some(Folder { salt, manifest: self.manifest.clone()? })
    }
}

struct InMemory(Bytes);

impl Ranges for InMemory {
    fn read(&self, at: u64, length: u64, _: Access) -> io::Result<Bytes> {
        Ok(self.0.slice(at as usize..(at + length) as usize))
    }
}

/// What the name of an arriving artifact covers.
#[derive(Clone)]
pub(crate) enum Name {
    /// Its bytes, which must be hashed in order.
    Content,
    /// Its chunk list, and this stated SHA-256.
    List(ContentDigest),
    /// The manifest of this folder.
    Manifest(Folder),
    /// Nothing. It is a bundle, and its list has [aliases](crate::chunked::aliases) in place of digests.
    Aliases,
}

/// A folder as one run saved it.
#[derive(Clone)]
pub(crate) struct Folder {
    pub salt: Salt,
    pub manifest: Arc<FolderManifest>,
}

impl Folder {
    /// Its name under [`Naming::Manifest`]. With SHA-256, an upload of the manifest's bytes would get the same name,
    /// and with it the right to read the folder.
    pub fn digest(&self) -> ContentDigest {
        let mut hash = ring::digest::Context::new(&ring::digest::SHA512_256);
        hash.update(&self.salt.0);
        hash.update(self.manifest.as_bytes());
        ContentDigest(array(hash.finish().as_ref()))
    }
}
