//! Restores the hard links of large files, and the modes and times of folders. No link is followed.

use super::holes::is_hole;
use super::invalid;
use crate::archive::tree::Folder;
use crate::store::{Chunk, Content, Entry, FolderManifest};
use rustix::fs::AtFlags;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What the names of one file have in common.
#[derive(PartialEq, Eq, Hash)]
struct Identity {
    modified: Option<SystemTime>,
    mode: u32,
    chunks: Vec<Chunk>,
}

/// Finds the entries of a manifest that are further names of an earlier one.
#[derive(Default)]
pub(super) struct HardLinks(HashMap<Identity, PathBuf>);

impl HardLinks {
    /// Call this once for each entry, in order. Returns `None` for a file's first name.
    pub fn first_name(&mut self, entry: &Entry) -> Option<PathBuf> {
        entry.attributes.filter(|attributes| attributes.is_linked)?;
        let chunks = match &entry.content {
            Content::File(chunks) => chunks.clone(),
            Content::Packed { file, .. } => vec![*file],
            Content::Folder | Content::Link(_) => return None,
        };

        let identity = Identity { modified: modified(entry), mode: entry.mode, chunks };
        let first = self.0.entry(identity).or_insert_with(|| entry.path.clone());
        (*first != entry.path).then(|| first.clone())
    }
}

pub(super) fn is_sparse(entry: &Entry) -> bool {
    entry.attributes.is_some_and(|attributes| attributes.is_sparse)
}

/// `None` stands for the time of the restore.
pub(super) fn modified(entry: &Entry) -> Option<SystemTime> {
    let nanos = entry.attributes.map(|attributes| attributes.nanos).or((entry.mtime > 0).then_some(0))?;
    UNIX_EPOCH.checked_add(Duration::new(entry.mtime, nanos))
}

/// The length of a folder's files, without their large holes and their further names.
pub(super) fn stored_bytes(manifest: &FolderManifest) -> u64 {
    let mut links = HardLinks::default();
    let mut bytes = manifest.file_bytes();
    for entry in manifest.entries() {
        if links.first_name(&entry).is_some() {
            bytes -= entry.content.size_bytes();
        } else if let Content::File(chunks) = &entry.content
            && is_sparse(&entry)
        {
            bytes -= chunks.iter().filter(|chunk| is_hole(chunk)).map(|chunk| chunk.size_bytes).sum::<u64>();
        }
    }
    bytes
}

fn open_folder(top: &Folder, path: &Path) -> io::Result<Folder> {
    path.iter().try_fold(top.clone(), |folder, name| folder.child(name))
}

fn file_name(path: &Path) -> io::Result<&OsStr> {
    path.file_name().ok_or_else(|| invalid("a file has no name"))
}

/// Makes `name` in `parent` a hard link to the file `first` below `top`.
pub(super) fn link(top: &Folder, first: &Path, parent: &Folder, name: &OsStr) -> io::Result<()> {
    let source = open_folder(top, first.parent().unwrap_or(Path::new("")))?;

    // An earlier copy may have been kept for reuse.
    let _ = rustix::fs::unlinkat(parent.file(), name, AtFlags::empty());
    Ok(rustix::fs::linkat(source.file(), file_name(first)?, parent.file(), name, AtFlags::empty())?)
}

/// Call this once nothing more is added below `top`. The owner can always list a folder.
pub(super) fn finish_folders(top: &Folder, manifest: &FolderManifest) -> io::Result<()> {
    for entry in manifest.entries().filter(|entry| entry.content == Content::Folder && entry.attributes.is_some()) {
        let folder = open_folder(top, &entry.path)?;
        folder.file().set_permissions(Permissions::from_mode((entry.mode & 0o777) | 0o500))?;

        if let Some(time) = modified(&entry) {
            // Some network file systems do not let times be set.
            let _ = folder.file().set_modified(time);
        }
    }
    Ok(())
}
