//! One entry of a folder manifest, and its header in the folder's tar stream.
//!
//! Stored folders are named by the digest of that stream, so the bytes of a header must never change.

use crate::archive::Attributes;
use crate::chunks::Chunk;
use std::path::PathBuf;
use tar::{EntryType, Header};

/// The unit of a tar stream.
pub(crate) const BLOCK_BYTES: u64 = 512;
/// The group name of an inherited entry.
pub(crate) const INHERITED: &str = "inherited";
/// The user name of a file is this and the number of the rank that saved it.
pub(crate) const WRITER: &str = "rank-";
/// A longer path or target goes into a GNU extension before the header.
const NAME_BYTES: usize = 100;

/// A file, folder or link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Relative to the folder, without `..`.
    pub path: PathBuf,
    pub mode: u32,
    /// In Unix seconds.
    pub mtime: u64,
    /// The rank of a gang that saved it.
    pub writer: Option<u32>,
    /// Whether it was an input or was restored, and has not been written since.
    pub is_inherited: bool,
    pub content: Content,
    /// Only a checkpoint's entries have them.
    pub attributes: Option<Attributes>,
}

/// What an entry holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Folder,
    /// A symbolic link. Its target is checked when it is unpacked.
    Link(PathBuf),
    /// An empty file has no chunks.
    File(Vec<Chunk>),
    /// A small file, which shares the chunk `pack` with others. `file` is its own digest and size.
    Packed {
        pack: Chunk,
        offset: u32,
        file: Chunk,
    },
}

impl Content {
    pub fn size_bytes(&self) -> u64 {
        self.parts().unwrap_or_default().iter().map(|chunk| chunk.size_bytes).sum()
    }

    /// The stored chunks that it needs.
    pub fn chunks(&self) -> &[Chunk] {
        match self {
            Self::Folder | Self::Link(_) => &[],
            Self::File(chunks) => chunks,
            Self::Packed { pack, .. } => std::slice::from_ref(pack),
        }
    }

    /// Whether both are the same, wherever they are packed.
    pub fn is_same(&self, other: &Self) -> bool {
        match (self.parts(), other.parts()) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => self == other,
        }
    }

    /// The digests of a file's own bytes.
    pub fn parts(&self) -> Option<&[Chunk]> {
        match self {
            Self::Folder | Self::Link(_) => None,
            Self::File(chunks) => Some(chunks),
            Self::Packed { file, .. } => Some(std::slice::from_ref(file)),
        }
    }
}

impl Entry {
    pub fn new(path: PathBuf, mode: u32, mtime: u64, content: Content) -> Self {
        Self { path, mode, mtime, writer: None, is_inherited: false, content, attributes: None }
    }

    pub(crate) fn name(&self) -> &[u8] {
        self.path.as_os_str().as_encoded_bytes()
    }

    pub(crate) fn target(&self) -> &[u8] {
        match &self.content {
            Content::Link(target) => target.as_os_str().as_encoded_bytes(),
            _ => &[],
        }
    }

    /// The length of [`Self::tar_header`].
    pub fn header_bytes(&self) -> u64 {
        let long_names = [self.name(), self.target()].into_iter().filter(|name| name.len() > NAME_BYTES);
        let extensions = long_names.map(|name| BLOCK_BYTES + (name.len() as u64 + 1).next_multiple_of(BLOCK_BYTES));
        BLOCK_BYTES + extensions.sum::<u64>()
    }

    /// Its length in the tar stream: the header, the content, and zeros up to a whole block.
    pub fn archive_bytes(&self) -> u64 {
        self.header_bytes() + self.content.size_bytes().next_multiple_of(BLOCK_BYTES)
    }

    /// The blocks that precede its content.
    pub fn tar_header(&self) -> Vec<u8> {
        let mut blocks = Vec::new();
        for (kind, name) in [(EntryType::GNULongName, self.name()), (EntryType::GNULongLink, self.target())] {
            if name.len() > NAME_BYTES {
                let mut extension = header(kind, b"././@LongLink", 0o644, name.len() as u64 + 1);
                extension.set_cksum();
                blocks.extend_from_slice(extension.as_bytes());
                blocks.extend_from_slice(name);
                blocks.resize((blocks.len() + 1).next_multiple_of(BLOCK_BYTES as usize), 0);
            }
        }

        let kind = match self.content {
            Content::Folder => EntryType::Directory,
            Content::Link(_) => EntryType::Symlink,
            Content::File(_) | Content::Packed { .. } => EntryType::Regular,
        };
        let mut header = header(kind, self.name(), self.mode & 0o777, self.content.size_bytes());
        header.set_mtime(self.mtime);
        if let Some(attributes) = self.attributes.filter(|attributes| attributes.is_in_header) {
            attributes.write_to(&mut header);
        }

        let fields = header.as_gnu_mut().expect("it is a GNU header");
        fill(&mut fields.linkname, self.target());
        if let Some(rank) = self.writer {
            fill(&mut fields.uname, format!("{WRITER}{rank}").as_bytes());
        }
        if self.is_inherited {
            fill(&mut fields.gname, INHERITED.as_bytes());
        }

        header.set_cksum();
        blocks.extend_from_slice(header.as_bytes());
        blocks
    }
}

fn header(kind: EntryType, name: &[u8], mode: u32, size_bytes: u64) -> Header {
    let mut header = crate::archive::header(kind, mode, size_bytes, 0);
    fill(&mut header.as_old_mut().name, name);
    header
}

/// Copies as much of `text` as fits.
fn fill(field: &mut [u8], text: &[u8]) {
    let length = text.len().min(field.len());
    field[..length].copy_from_slice(&text[..length]);
}
