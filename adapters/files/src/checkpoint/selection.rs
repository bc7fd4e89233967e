//! A checkpoint of several paths, or of the run's whole folder without its inputs.
//!
//! Its paths are relative to the run's folder. The backend restores it into [`RESTORED_ASIDE`] like any checkpoint. Once
//! all inputs are in place, [`Selection::prepare`] records them and moves the checkpoint over them. No link is followed.

use super::tree::{Entry, Listing, Writers};
use crate::archive::tree::{Folder, kind};
use crate::credentials;
use adapter_contract::job::{CHECKPOINT_PATHS_VARIABLE, RunOptions};
use cpi::task::job::TaskDocument;
use data_encoding::HEXLOWER;
use rustix::fs::{AtFlags, FileType, Gid, Mode, Stat, Timespec, Timestamps, Uid};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::Permissions;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The folder, in the run's folder, into which such a checkpoint is unpacked.
pub const RESTORED_ASIDE: &str = ".causeway-checkpoint";
/// The file in the store that has the fingerprints of the inputs.
const INPUTS: &str = "checkpoint.inputs";
/// The run's folder is also `HOME`, where tools keep these caches.
const CACHE_NAMES: [&str; 3] = [".cache", ".nv", ".triton"];
/// A link that leaves the checkpoint is stored as a link to this and its target in hex, which is safe to unpack.
const OUTSIDE_LINK: &str = ".causeway-outside/";
const LINK_BYTES_MAX: usize = 4095;

/// The parts of a run's folder that are saved.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Empty for the whole folder.
    paths: Vec<PathBuf>,
    /// Volumes and read-only inputs.
    excluded: Vec<PathBuf>,
    /// The task's hidden outputs, which are saved even if they are credentials.
    outputs: Vec<PathBuf>,
    #[serde(skip)]
    inputs: HashSet<[u8; 8]>,
}

fn fingerprint(entry: &Entry) -> [u8; 8] {
    let length = if entry.kind.is_file() { entry.size } else { 0 };
    let version = (&entry.path, entry.inode, length, entry.mtime, entry.nanos, entry.mode);
    BuildHasherDefault::<DefaultHasher>::default().hash_one(version).to_be_bytes()
}

impl Selection {
    /// The value of [`CHECKPOINT_PATHS_VARIABLE`] for a task, if its checkpoint is not a single folder.
    pub fn variable_of(task: &TaskDocument) -> Option<String> {
        let job = &task.job;
        job.checkpoint.as_ref().filter(|checkpoint| checkpoint.path == ".")?;

        let mut excluded: Vec<&String> = task.volumes.iter().map(|volume| &volume.path).collect();
        excluded.extend(job.lasting_volumes.iter().map(|volume| &volume.path));
        excluded.extend(job.datasets.iter().map(|input| &input.path));
        excluded.extend(job.models.iter().map(|input| &input.path));

        let outputs = task.outputs.iter().map(|output| &output.path);
        let outputs = outputs.chain(job.uploads.iter().map(|upload| &upload.path));
        let outputs: Vec<&String> = outputs.filter(|path| path.starts_with('.')).collect();
        Some(serde_json::json!({ "paths": job.checkpoint_paths, "excluded": excluded, "outputs": outputs }).to_string())
    }

    /// `variable` is the value of [`CHECKPOINT_PATHS_VARIABLE`]. `None` unless the checkpoint is in the run's folder itself.
    pub fn of_run(options: &RunOptions, variable: Option<&String>) -> io::Result<Option<Self>> {
        if options.checkpoint.as_ref().is_none_or(|checkpoint| checkpoint.path != ".") {
            return Ok(None);
        }

        let parsed = variable.map_or_else(|| Ok(Self::default()), |json| serde_json::from_str(json));
        let mut selection: Self =
            parsed.map_err(|error| io::Error::other(format!("invalid {CHECKPOINT_PATHS_VARIABLE}: {error}")))?;
        selection.excluded.extend(options.mounts.iter().map(|mount| PathBuf::from(&mount.path)));
        Ok(Some(selection))
    }

    /// Call this once, after the downloads and before [`crate::ranks::Rank::begin`]. `root` is the run's folder, and
    /// `store` will have its checkpoints.
    pub fn prepare(&self, root: &Path, store: &Path) -> io::Result<()> {
        if self.paths.is_empty() {
            let inputs = Listing::selected(root, Path::new("."), &Writers::new(), Some(self))?;
            let fingerprints: Vec<[u8; 8]> = inputs.entries.iter().map(fingerprint).collect();
            std::fs::write(store.join(INPUTS), fingerprints.as_flattened())?;
        }

        let top = Folder::root(root).map_err(io::Error::other)?;
        let restored = match top.child(RESTORED_ASIDE.as_ref()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        self.overlay(&restored, &top)?;
        remove(&top, RESTORED_ASIDE.as_ref())
    }

    /// Reads what [`Self::prepare`] has recorded. Without that the inputs are saved too, which loses nothing.
    pub(super) fn with_inputs(mut self, store: &Path) -> Self {
        let recorded = std::fs::read(store.join(INPUTS)).unwrap_or_default();
        self.inputs = recorded.as_chunks::<8>().0.iter().copied().collect();
        self
    }

    /// The paths that it saves. The empty path is the run's whole folder.
    pub(super) fn saved_paths(self) -> Vec<PathBuf> {
        if self.paths.is_empty() { vec![PathBuf::new()] } else { self.paths }
    }

    fn is_named(&self, path: &Path) -> bool {
        self.paths.iter().any(|named| path.starts_with(named))
    }

    fn is_excluded(&self, path: &Path) -> bool {
        self.excluded.iter().any(|excluded| path == excluded)
    }

    /// Whether `path`, or something below it, may be saved. Its parent has passed this test.
    pub(super) fn reaches(&self, path: &Path) -> bool {
        if self.is_excluded(path) {
            return false;
        }
        if !self.paths.is_empty() {
            return self.is_named(path) || self.paths.iter().any(|named| named.starts_with(path));
        }

        let is_own = path.as_os_str().as_bytes().starts_with(b".causeway");
        let is_cache = CACHE_NAMES.iter().any(|name| path.as_os_str() == *name);
        !is_own && !is_cache && !path.ends_with("__pycache__")
    }

    pub(super) fn includes(&self, entry: &Entry) -> bool {
        if !self.paths.is_empty() {
            return self.is_named(&entry.path);
        }

        let is_output = self.outputs.iter().any(|output| entry.path.starts_with(output));
        let is_credential = entry.kind.is_file() && !is_output && credentials::is_in_home(&entry.path);
        !is_credential && !self.inputs.contains(&fingerprint(entry))
    }

    /// Moves the contents of `from` into `to`. A named path gets exactly what was saved.
    pub(super) fn overlay(&self, from: &Folder, to: &Folder) -> io::Result<()> {
        for name in to.list(u64::MAX).map_err(io::Error::other)? {
            let path = to.path().join(&name);
            if self.is_named(&path) && !self.is_excluded(&path) && from.stat(&name).is_err() {
                remove(to, &name)?;
            }
        }

        for name in from.list(u64::MAX).map_err(io::Error::other)? {
            let stat = from.stat(&name)?;
            let has_folder = to.stat(&name).is_ok_and(|existing| kind(&existing) == FileType::Directory);
            let is_folder = kind(&stat) == FileType::Directory;

            // A folder may be or hold a mount point, which a link in its place would redirect.
            if self.is_excluded(&to.path().join(&name)) || (has_folder && !is_folder) {
                continue;
            }
            if !has_folder {
                let _ = rustix::fs::unlinkat(to.file(), &name, AtFlags::empty());
            }

            if is_folder {
                if !has_folder {
                    rustix::fs::mkdirat(to.file(), &name, Mode::RWXU)?;
                }
                let target = open_writable(to, &name)?;
                self.overlay(&open_writable(from, &name)?, &target)?;
                target.file().set_permissions(Permissions::from_mode(stat.st_mode & 0o777))?;
                copy_owner_and_time(&stat, to, &name);
            } else {
                rustix::fs::renameat(from.file(), &name, to.file(), &name)?;
                restore_outside_link(to, &name)?;
            }
        }
        Ok(())
    }
}

pub(super) fn encode_outside_link(target: &Path) -> Option<PathBuf> {
    let stored = format!("{OUTSIDE_LINK}{}", HEXLOWER.encode(target.as_os_str().as_bytes()));
    (stored.len() <= LINK_BYTES_MAX).then(|| stored.into())
}

fn decode_outside_link(stored: &Path) -> Option<PathBuf> {
    let hex = stored.as_os_str().as_bytes().strip_prefix(OUTSIDE_LINK.as_bytes())?;
    Some(OsString::from_vec(HEXLOWER.decode(hex).ok()?).into())
}

/// If `name` is the stored form of a link that leaves the checkpoint, gives it its target back and returns true.
pub(super) fn restore_outside_link(folder: &Folder, name: &OsStr) -> io::Result<bool> {
    let Some(target) = folder.read_link(name).ok().and_then(|stored| decode_outside_link(&stored)) else {
        return Ok(false);
    };

    let stat = folder.stat(name)?;
    rustix::fs::unlinkat(folder.file(), name, AtFlags::empty())?;
    rustix::fs::symlinkat(&target, folder.file(), name)?;
    copy_owner_and_time(&stat, folder, name);
    Ok(true)
}

fn open_writable(parent: &Folder, name: &OsStr) -> io::Result<Folder> {
    let folder = parent.child(name)?;
    folder.file().set_permissions(Permissions::from_mode(0o700))?;
    Ok(folder)
}

pub(super) fn remove(parent: &Folder, name: &OsStr) -> io::Result<()> {
    if kind(&parent.stat(name)?) != FileType::Directory {
        return Ok(rustix::fs::unlinkat(parent.file(), name, AtFlags::empty())?);
    }

    let folder = open_writable(parent, name)?;
    for inner in folder.list(u64::MAX).map_err(io::Error::other)? {
        remove(&folder, &inner)?;
    }
    Ok(rustix::fs::unlinkat(parent.file(), name, AtFlags::REMOVEDIR)?)
}

/// Only root needs to set the owner, and some network file systems refuse both.
fn copy_owner_and_time(stat: &Stat, folder: &Folder, name: &OsStr) {
    let user = Some(Uid::from_raw(stat.st_uid));
    let group = Some(Gid::from_raw(stat.st_gid));
    let _ = rustix::fs::chownat(folder.file(), name, user, group, AtFlags::SYMLINK_NOFOLLOW);

    let time = Timespec { tv_sec: stat.st_mtime as _, tv_nsec: stat.st_mtime_nsec as _ };
    let times = Timestamps { last_access: time, last_modification: time };
    let _ = rustix::fs::utimensat(folder.file(), name, &times, AtFlags::SYMLINK_NOFOLLOW);
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::task::{Format, parse_task};

    /// The files that a task with these fields saves.
    fn saved(fields: &str) -> Vec<PathBuf> {
        let run = tempfile::tempdir().unwrap();
        for path in [".aws/credentials", ".cache/a", ".env", ".netrc", ".state/step", "out/pole.env", "tls.key"] {
            std::fs::create_dir_all(run.path().join(path).parent().unwrap()).unwrap();
            std::fs::write(run.path().join(path), "-----BEGIN PRIVATE KEY-----").unwrap();
        }

        let task = parse_task(format!("name: t\nrun: x\n{fields}").as_bytes(), Format::Yaml).unwrap();
        let selection: Selection = serde_json::from_str(&Selection::variable_of(&task).unwrap()).unwrap();
        let listing = Listing::selected(run.path(), Path::new("."), &Writers::new(), Some(&selection)).unwrap();
        listing.entries.into_iter().filter(|entry| entry.kind.is_file()).map(|entry| entry.path).collect()
    }

    #[test]
    fn the_credentials_of_home_are_saved_only_if_they_are_named() {
        let results = [".env", ".state/step", "out/pole.env", "tls.key"];
        assert_eq!(saved("checkpoint: .\noutputs: [.env]"), results.map(Path::new));
        assert_eq!(saved("checkpoint: [.aws, .netrc]"), [".aws/credentials", ".netrc"].map(Path::new));
    }
}
