//! Objects as files on a shared file system.
//!
//! Ranks may run under other accounts than the node. They can create files in the objects' folders but cannot list them,
//! so they reach only the objects whose unguessable names the node has sent them.

use super::{Backend, MARKER, OBJECT_BYTES_MAX};
use std::fs::{self, File, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const ROOT_MODE: u32 = 0o711;
/// Sticky, so that only its writer and the node can replace a file.
const FOLDER_MODE: u32 = 0o1733;
/// Gives new files the group of their folder, and so counts them in that group's quota.
const SET_GROUP_ID: u32 = 0o2000;
const OBJECT_MODE: u32 = 0o444;
const DRAFT_PREFIX: &str = ".draft-";
/// A draft of this age has lost its writer.
const DRAFT_AGE_MAX: Duration = Duration::from_secs(3600);

/// The objects below one folder. Only writing the marker creates that folder, and nothing creates its parent.
pub struct SharedFolder {
    /// An absolute path.
    pub root: PathBuf,
}

impl SharedFolder {
    /// Returns an object's path, and creates its folder.
    fn prepare(&self, name: &str) -> io::Result<PathBuf> {
        if name == MARKER {
            create_folder(&self.root, ROOT_MODE)?;
        } else if let Some((folder, _)) = name.split_once('/') {
            create_folder(&self.root.join(folder), FOLDER_MODE)?;
        }
        Ok(self.root.join(name))
    }
}

impl Backend for SharedFolder {
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
        write(&self.prepare(name)?, &object)
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        read(&self.root.join(name))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.root.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Also deletes abandoned drafts.
    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(self.root.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            other => other?,
        };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };

            if name.starts_with(DRAFT_PREFIX) {
                let modified = entry.metadata().and_then(|metadata| metadata.modified());
                if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > DRAFT_AGE_MAX)) {
                    let _ = fs::remove_file(entry.path());
                }
            } else if entry.file_type().ok().is_none_or(|kind| kind.is_file()) {
                names.push(format!("{folder}/{name}"));
            }
        }
        Ok(names)
    }

    fn upload_address(&self, name: &str, _object_bytes: u64) -> Option<String> {
        self.prepare(name).ok()?.to_str().map(str::to_owned)
    }

    fn download_address(&self, name: &str) -> Option<String> {
        self.root.join(name).to_str().map(str::to_owned)
    }
}

fn create_folder(path: &Path, mode: u32) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        other => other?,
    }

    // Some file systems have no modes.
    let inherited = fs::metadata(path)?.permissions().mode() & SET_GROUP_ID;
    let _ = fs::set_permissions(path, Permissions::from_mode(mode | inherited));
    sync_parent(path)
}

/// A rank under another account cannot open the folder. Network file systems commit a rename before they confirm it.
fn sync_parent(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    match File::open(path.parent().unwrap_or(path)).and_then(|folder| folder.sync_all()) {
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) => Ok(()),
        other => other,
    }
}

/// Returns an object's path, if this machine has its store.
pub(super) fn mounted(object: &Path) -> io::Result<&Path> {
    match object.ancestors().nth(2) {
        Some(root) if root.join(MARKER).is_file() => Ok(object),
        _ => Err(io::Error::other("the region's shared file system is not mounted on this machine")),
    }
}

pub(super) fn write(path: &Path, object: &[u8]) -> io::Result<()> {
    let draft = path.with_file_name(format!("{DRAFT_PREFIX}{:016x}", RandomState::new().hash_one(path)));
    let mut file = File::create_new(&draft)?;
    let _ = file.set_permissions(Permissions::from_mode(OBJECT_MODE));

    let written = file.write_all(object).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&draft, path));
    if let Err(error) = written {
        let _ = fs::remove_file(&draft);
        return Err(error);
    }
    sync_parent(path)
}

/// Follows no link and waits for no pipe, because a rank may have made the file.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::options().read(true).custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK).open(path)?;

    let mut object = Vec::with_capacity(file.metadata()?.len().min(OBJECT_BYTES_MAX) as usize);
    file.take(OBJECT_BYTES_MAX).read_to_end(&mut object)?;
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folders_of_chunks_pass_on_the_group_of_the_shared_folder() {
        let shared = tempfile::tempdir().unwrap();
        fs::set_permissions(shared.path(), Permissions::from_mode(0o2770)).unwrap();

        let store = SharedFolder { root: shared.path().join("region") };
        store.put(MARKER, Vec::new()).unwrap();
        store.put("ab/chunk", Vec::new()).unwrap();

        let mode = fs::metadata(store.root.join("ab")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o3733);
    }
}
