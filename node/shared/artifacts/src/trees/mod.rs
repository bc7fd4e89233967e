//! Reads a stored folder as a [`Tree`] of its entries, and stores a changed tree as a new folder.
//!
//! A folder's manifest names only its large files; the others are inside archives. `index` lists the entries of each
//! archive, and `writing` makes a folder that keeps every part which has not changed. A tree holds no content and pins
//! nothing, so its artifacts must stay stored until it has been written.

mod index;
#[cfg(test)]
mod tests;
mod writing;

pub use writing::StoredFolder;

use crate::{PutError, reads};
use adapter_files::folder::{ArchivePart, Hasher};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use index::ArchiveIndex;
use node_api::problem::ApiError;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The most links that are followed to reach a file.
const LINKS_MAX: usize = 8;

/// Why a tree cannot be read, changed or written.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    /// An artifact is missing or unreadable.
    #[error("{0}")]
    Read(Reason),
    /// A new artifact cannot be stored.
    #[error(transparent)]
    Store(PutError),
    /// Two different entries have one path, or an entry is below a file or a link.
    #[error("{path:?} has two different contents")]
    Clash {
        /// That path.
        path: String,
    },
    /// An entry cannot be part of the folder.
    #[error("{path:?} {problem}")]
    Entry {
        /// Its path.
        path: String,
        /// The rest of the sentence.
        problem: &'static str,
    },
}

impl From<io::Error> for TreeError {
    fn from(error: io::Error) -> Self {
        Self::Read(reads::reason(&reads::classify(&error)))
    }
}

impl From<PutError> for TreeError {
    fn from(error: PutError) -> Self {
        match error {
            PutError::Source(cause) => cause.into(),
            other => Self::Store(other),
        }
    }
}

impl From<TreeError> for ApiError {
    fn from(error: TreeError) -> Self {
        match error {
            TreeError::Read(reason) => reason.into(),
            TreeError::Store(error) => error.into(),
            other => Self::new(node_api::problem::Code::Conflict, other.to_string()),
        }
    }
}

impl TreeError {
    /// The reason to refuse a task, or to let it wait.
    pub fn reason(self) -> Reason {
        match self {
            Self::Read(reason) => reason,
            Self::Store(PutError::TooLarge { .. }) | Self::Clash { .. } | Self::Entry { .. } => {
                Reason::new(ReasonCode::InvalidTask, self.to_string())
            }
            Self::Store(error) => Reason::new(ReasonCode::Busy, error.to_string()),
        }
    }
}

/// A regular file, and where its bytes are.
#[derive(Debug, Clone, Copy)]
pub struct TreeFile {
    /// The SHA-256 of its bytes. That of a large upload is as its uploader stated it.
    pub sha256: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
    /// Whether it is executable.
    pub executable: bool,
    artifact: ContentDigest,
    /// Where it begins, if the artifact is an archive.
    offset: Option<u64>,
}

/// Files are compared by their content, wherever that is stored.
impl PartialEq for TreeFile {
    fn eq(&self, other: &Self) -> bool {
        (self.sha256, self.size_bytes, self.executable) == (other.sha256, other.size_bytes, other.executable)
    }
}

/// What a path of a tree is.
#[derive(Debug, Clone, PartialEq)]
pub enum TreeEntry {
    /// A folder.
    Folder,
    /// A symbolic link with this target.
    Link(String),
    /// A regular file.
    File(TreeFile),
}

/// The entries of a folder by their relative paths. Every folder above an entry is an entry too.
#[derive(Debug, Clone, Default)]
pub struct Tree {
    entries: BTreeMap<String, TreeEntry>,
    /// The archives of the folder that it was read from, in the order of the manifest.
    archives: Vec<(ArchivePart, Arc<ArchiveIndex>)>,
}

/// What follows `folder` in `path`: empty for the folder itself, and `None` for a path outside it.
fn relative<'a>(path: &'a str, folder: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(folder)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

impl Tree {
    /// The entry at `path`.
    pub fn get(&self, path: &str) -> Option<&TreeEntry> {
        self.entries.get(path)
    }

    /// All entries, ordered by path.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &TreeEntry)> {
        self.entries.iter().map(|(path, entry)| (path.as_str(), entry))
    }

    /// The regular files, ordered by path.
    pub fn files(&self) -> impl Iterator<Item = (&str, &TreeFile)> {
        self.entries().filter_map(|(path, entry)| match entry {
            TreeEntry::File(file) => Some((path, file)),
            _ => None,
        })
    }

    /// The path of the file or folder that `path` is, or that its link leads to. `None` if the tree has none.
    pub fn follow(&self, path: &str) -> Option<String> {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            let TreeEntry::Link(target) = self.get(&path)? else { return Some(path) };

            let mut names: Vec<&str> = path.split('/').collect();
            names.pop();
            for name in target.split('/') {
                match name {
                    "" if target.starts_with('/') => return None,
                    "" | "." => {}
                    ".." => _ = names.pop()?,
                    name => names.push(name),
                }
            }
            path = names.join("/");
        }
        None
    }

    /// Adds an entry and the folders above it. An equal entry may be there already.
    pub fn insert(&mut self, path: &str, entry: TreeEntry) -> Result<(), TreeError> {
        self.add_folders_above(path)?;

        let present = self.entries.entry(path.to_owned()).or_insert_with(|| entry.clone());
        if *present == entry { Ok(()) } else { Err(TreeError::Clash { path: path.to_owned() }) }
    }

    fn add_folders_above(&mut self, mut path: &str) -> Result<(), TreeError> {
        while let Some((above, _)) = path.rsplit_once('/') {
            match self.entries.get(above) {
                Some(TreeEntry::Folder) => break,
                Some(_) => return Err(TreeError::Clash { path: above.to_owned() }),
                None => self.entries.insert(above.to_owned(), TreeEntry::Folder),
            };
            path = above;
        }
        Ok(())
    }

    /// Removes the entry at `path` and all below it.
    pub fn remove(&mut self, path: &str) {
        self.entries.retain(|other, _| relative(other, path).is_none());
    }

    /// Puts the entries of `other` into the folder `path`, in place of what was there.
    pub fn replace(&mut self, path: &str, other: &Self) -> Result<(), TreeError> {
        self.remove(path);
        self.insert(path, TreeEntry::Folder)?;
        other.entries().try_for_each(|(below, entry)| self.insert(&format!("{path}/{below}"), entry.clone()))
    }

    /// The contents of the folder `path`.
    #[must_use]
    pub fn below(&self, path: &str) -> Self {
        let inside = self.entries().filter_map(|(other, entry)| Some((relative(other, path)?, entry)));
        let entries = inside.filter(|(rest, _)| !rest.is_empty()).map(|(rest, entry)| (rest.to_owned(), entry.clone()));
        Self { entries: entries.collect(), archives: Vec::new() }
    }

    /// A tree without entries that can keep the archives of this one, if their entries are added again.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self { entries: BTreeMap::new(), archives: self.archives.clone() }
    }

    /// The positions of the manifest's archives that have entries at or below `path`.
    pub fn archives_of(&self, path: &str) -> Vec<u32> {
        let has_path = |index: &ArchiveIndex| index.iter().any(|entry| relative(&entry.path, path).is_some());
        (0..).zip(&self.archives).filter(|(_, (_, index))| has_path(index)).map(|(at, _)| at).collect()
    }

    /// A digest of the paths and contents. It does not depend on how they are stored.
    pub fn digest(&self) -> ContentDigest {
        let mut hasher = Hasher::default();
        for (path, entry) in self.entries() {
            let content = match entry {
                TreeEntry::Folder => "folder".to_owned(),
                TreeEntry::Link(target) => format!("link {target}"),
                TreeEntry::File(file) => format!("file {} {}", file.sha256, file.executable),
            };
            hasher.update(format!("{path}\0{content}\0").as_bytes());
        }
        hasher.finish()
    }
}
