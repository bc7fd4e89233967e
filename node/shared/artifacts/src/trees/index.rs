//! Lists the entries of stored archives, and builds trees from those lists.
//!
//! Listing an archive reads and hashes all of it. An archive never changes, so the list of a folder's archive is kept for as
//! long as the archive is stored, and a new version of a dataset costs only its new archives.

use super::{Tree, TreeEntry, TreeError, TreeFile};
use crate::projects::ProjectArtifacts;
use adapter_files::archive::{ENTRIES_MAX, HeaderLimit};
use adapter_files::folder::digest_of;
use consensus_store::StoreError;
use cpi::ids::ContentDigest;
use cpi::task::job::FolderInput;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::sync::Arc;
use tar::EntryType;

/// By archive. It is only a cache.
const ARCHIVE_INDEXES: Table<ContentDigest, ArchiveIndex> =
    Table::versioned::<1>(tables::PLACE_NOTES).under(b"i").skipping_damaged();
/// A longer list would make too large a row.
const KEPT_ENTRIES_MAX: usize = 100_000;

/// The entries of an archive, in its order.
pub(super) type ArchiveIndex = Vec<IndexEntry>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct IndexEntry {
    pub path: String,
    pub kind: IndexKind,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum IndexKind {
    Folder,
    Link {
        target: String,
    },
    File {
        sha256: ContentDigest,
        size_bytes: u64,
        offset: u64,
        executable: bool,
    },
    /// A hard link. One to itself only sets the mode of a file that is a part of its own.
    SameFile {
        target: String,
        executable: bool,
    },
}

fn refused(path: &str, problem: &'static str) -> TreeError {
    TreeError::Entry { path: path.to_owned(), problem }
}

fn text_of(bytes: &[u8]) -> Result<&str, TreeError> {
    str::from_utf8(bytes).map_err(|_| refused(&String::from_utf8_lossy(bytes), "is not a name in UTF-8"))
}

/// An entry's path without `.` and repeated slashes. It is empty for the archive's top folder.
fn path_of(bytes: &[u8]) -> Result<String, TreeError> {
    let text = text_of(bytes)?;
    let names: Vec<&str> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();

    if text.starts_with('/') || text.contains('\0') || names.contains(&"..") {
        return Err(refused(text, "is not a path inside its folder"));
    }
    Ok(names.join("/"))
}

fn list_entries(content: impl Read) -> Result<ArchiveIndex, TreeError> {
    let limit = HeaderLimit::default();
    let mut archive = limit.archive(content);
    let mut index = Vec::new();

    for entry in archive.entries()? {
        let mut entry = entry?;
        limit.allow_content(&entry);
        if entry.header().entry_type() == EntryType::XGlobalHeader {
            continue;
        }

        let path = path_of(&entry.path_bytes())?;
        let executable = entry.header().mode()? & 0o100 != 0;
        let target = entry.link_name_bytes().unwrap_or_default().into_owned();

        let kind = match entry.header().entry_type() {
            EntryType::Directory if path.is_empty() => continue,
            _ if path.is_empty() => return Err(refused(".", "is not a folder")),
            EntryType::Directory => IndexKind::Folder,
            EntryType::Symlink => IndexKind::Link { target: text_of(&target)?.to_owned() },
            EntryType::Link => IndexKind::SameFile { target: path_of(&target)?, executable },
            EntryType::Regular => {
                let offset = entry.raw_file_position();
                let (sha256, size_bytes) = digest_of(&mut entry)?;
                if size_bytes != entry.size() {
                    return Err(refused(&path, "is truncated"));
                }
                IndexKind::File { sha256, size_bytes, offset, executable }
            }
            _ => return Err(refused(&path, "is not a plain file, a folder or a link")),
        };

        check_count(index.len(), &path)?;
        index.push(IndexEntry { path, kind });
    }
    Ok(index)
}

fn check_count(entries: usize, path: &str) -> Result<(), TreeError> {
    if (entries as u64) < ENTRIES_MAX {
        return Ok(());
    }
    Err(refused(path, "is in a folder of more than 2 million entries, which can be used only as a whole"))
}

impl Tree {
    /// Adds the entries of an archive as unpacking would: each replaces a file or link of its name.
    fn unpack(&mut self, archive: ContentDigest, index: &ArchiveIndex) -> Result<(), TreeError> {
        for IndexEntry { path, kind } in index {
            let entry = match *kind {
                IndexKind::Folder => TreeEntry::Folder,
                IndexKind::Link { ref target } => TreeEntry::Link(target.clone()),
                IndexKind::File { sha256, size_bytes, offset, executable } => TreeEntry::File(TreeFile {
                    sha256,
                    size_bytes,
                    executable,
                    artifact: archive,
                    offset: Some(offset),
                }),
                IndexKind::SameFile { ref target, executable } => match self.get(target) {
                    Some(TreeEntry::File(file)) => TreeEntry::File(TreeFile { executable, ..*file }),
                    _ => return Err(refused(path, "is a hard link to no file")),
                },
            };

            check_count(self.entries.len(), path)?;
            self.add_folders_above(path)?;

            let is_folder = entry == TreeEntry::Folder;
            if self.entries.insert(path.clone(), entry) == Some(TreeEntry::Folder) && !is_folder {
                return Err(TreeError::Clash { path: path.clone() });
            }
        }
        Ok(())
    }
}

impl ProjectArtifacts {
    /// The entries of a folder that is stored with all its parts. Blocking.
    pub fn read_tree(&self, folder: &FolderInput) -> Result<Tree, TreeError> {
        let manifest = self.store.folder_parts(folder).map_err(|error| TreeError::Read(error.reason(folder)))?;

        let mut tree = Tree::default();
        for file in &manifest.files {
            tree.insert(&file.path, self.whole_file(file.digest, file.size_bytes, file.executable))?;
        }
        for archive in manifest.archives {
            let index = self.kept_index(archive.digest)?;
            tree.unpack(archive.digest, &index)?;
            tree.archives.push((archive, Arc::new(index)));
        }
        Ok(tree)
    }

    /// The entries of an archive that is read only once, such as an output. A new folder gets copies of them. Blocking.
    pub fn read_archive(&self, archive: ContentDigest) -> Result<Tree, TreeError> {
        let mut tree = Tree::default();
        tree.unpack(archive, &list_entries(self.store.reader(&archive)?)?)?;
        Ok(tree)
    }

    /// The entry for a file that is an artifact of its own.
    pub fn whole_file(&self, artifact: ContentDigest, size_bytes: u64, executable: bool) -> TreeEntry {
        let sha256 = self.store.expected_sha256(artifact);
        TreeEntry::File(TreeFile { sha256, size_bytes, executable, artifact, offset: None })
    }

    fn kept_index(&self, archive: ContentDigest) -> Result<ArchiveIndex, TreeError> {
        if let Ok(Some(index)) = ARCHIVE_INDEXES.get(&self.records, &archive) {
            return Ok(index);
        }

        let index = list_entries(self.store.reader(&archive)?)?;
        if index.len() <= KEPT_ENTRIES_MAX {
            drop(ARCHIVE_INDEXES.store(&self.records, &archive, &index));
        }
        Ok(index)
    }

    /// Blocking.
    pub(crate) fn prune_archive_indexes(&self) -> Result<(), StoreError> {
        for archive in ARCHIVE_INDEXES.rows(&self.records).keys() {
            let archive = archive?;
            if self.store.size(&archive).is_none() {
                drop(ARCHIVE_INDEXES.remove(&self.records, &archive));
            }
        }
        Ok(())
    }
}

node_storage::stored_tables!(json: ARCHIVE_INDEXES);
