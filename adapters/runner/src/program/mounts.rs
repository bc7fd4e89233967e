//! Links a run's mounts, which are on a file system that the job sees, into its folder.
//!
//! Each mount is one link. Libraries write their cache files beside the data, so a folder of the shared cache gets a
//! writable overlay where that is possible. The overlay is mounted on the cached folder itself: real paths stay the same
//! for every run, and nothing that walks or deletes the runner's folder enters it.

use crate::proto;
use adapter_builtin::OwnMounts;
use adapter_contract::job::RunMount;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::Environment;
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};
use std::collections::BTreeMap;
use std::fs::{self, FileType};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Selects a [`DataMount`]. A task cannot set names that begin with `CAUSEWAY_`.
const MODE_VARIABLE: &str = "CW_DATA_MOUNT";

/// Bounds a tree of links, because every rank creates it at every start.
const ENTRIES_MAX: usize = 20_000;

/// Paths in a folder, each folder before its contents.
type Listing = Vec<(PathBuf, FileType)>;

/// How a task wants the folders of the shared cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DataMount {
    /// With an overlay, or else read-only.
    Auto,
    /// With an overlay, or else as real folders with a link to each file, which `find`, `cp` and `tar` do not follow.
    Links,
    /// Read-only, for programs that need the shared file system itself.
    Direct,
}

impl DataMount {
    pub fn of(order: &proto::Order) -> Result<Self, Reason> {
        match order.env.get(MODE_VARIABLE).map(String::as_str) {
            None | Some("" | "auto") => Ok(Self::Auto),
            Some("links") => Ok(Self::Links),
            Some("direct") => Ok(Self::Direct),
            Some(other) => {
                let why = format!("{MODE_VARIABLE} is {other:?}: expected auto, links or direct");
                Err(Reason::new(ReasonCode::StartFailed, why))
            }
        }
    }
}

/// Creates each mount's path in the subfolder `work` of the runner's `folder`. Blocking.
pub(super) fn link(
    folder: &Path,
    mounts: &[RunMount],
    mode: DataMount,
    namespace: Option<&OwnMounts>,
) -> Result<(), Reason> {
    let work = folder.join("work");
    let namespace = namespace.filter(|_| mode != DataMount::Direct);
    // Two mounts of one dataset share its overlay.
    let mut has_layer: BTreeMap<&Path, bool> = BTreeMap::new();

    for (number, mount) in mounts.iter().enumerate() {
        let failed = |why: String| Reason::new(ReasonCode::StartFailed, format!("{}: {why}", mount.path));
        let unreadable = |error: io::Error| failed(format!("the job cannot read {}: {error}", mount.source.display()));
        fs::read_dir(&mount.source).map_err(unreadable)?;

        let mut listing = None;
        if is_cached_data(mount) {
            let layer = folder.join(format!("layer-{number}"));
            let add = || namespace.is_some_and(|namespace| add_layer(namespace, mount, &layer));
            let is_writable = *has_layer.entry(mount.source.as_path()).or_insert_with(add);

            if !is_writable && mode == DataMount::Links {
                listing = list(&mount.source, ENTRIES_MAX).map_err(unreadable)?;
                if listing.is_none() {
                    return Err(failed(format!(
                        "{MODE_VARIABLE}=links takes at most {ENTRIES_MAX} files and folders: remove the variable, and \
                         point the library's cache to another folder"
                    )));
                }
            }
        }

        let point = adapter_files::cache::mount_point(&work, &mount.path, None).map_err(|error| error.reason())?;
        replace(&point, &mount.source, listing).map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

/// Returns whether the mount has become writable. The cause of a failure goes to the job's own output, for the operator.
fn add_layer(namespace: &OwnMounts, mount: &RunMount, layer: &Path) -> bool {
    let outcome = namespace.add_layer(&mount.source, layer);
    if let Err(error) = &outcome {
        eprintln!("causeway-runner: {} gets no writable overlay in {}: {error}", mount.path, layer.display());
    }
    outcome.is_ok()
}

/// Whether [`link`] has covered the mount's source with an overlay.
pub(super) fn has_layer(mount: &RunMount) -> bool {
    is_cached_data(mount) && statfs(&mount.source).is_ok_and(|found| found.filesystem_type() == OVERLAYFS_SUPER_MAGIC)
}

/// A folder of the site may change during the run, and an environment's programs find their files by their real paths.
fn is_cached_data(mount: &RunMount) -> bool {
    // The cache names its folders like digests.
    let name = mount.source.file_name().unwrap_or_default().to_string_lossy();
    let is_cached = format!("sha256:{name}").parse::<ContentDigest>().is_ok();
    is_cached && !mount.writable && mount.path != Environment::FOLDER
}

/// Returns `None` if `source` has more than `entries_max` entries.
fn list(source: &Path, entries_max: usize) -> io::Result<Option<Listing>> {
    let mut listing = Listing::new();
    let mut folders = vec![PathBuf::new()];

    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(source.join(&folder))? {
            if listing.len() == entries_max {
                return Ok(None);
            }

            let entry = entry?;
            let path = folder.join(entry.file_name());
            let kind = entry.file_type()?;
            if kind.is_dir() {
                folders.push(path.clone());
            }
            listing.push((path, kind));
        }
    }
    Ok(Some(listing))
}

/// Replaces the folder `point` by a tree of links to `source` or, without a listing, by one link.
fn replace(point: &Path, source: &Path, listing: Option<Listing>) -> io::Result<()> {
    fs::remove_dir_all(point)?;
    let Some(listing) = listing else { return symlink(source, point) };

    fs::create_dir(point)?;
    for (path, kind) in listing {
        let original = source.join(&path);
        let place = point.join(&path);
        if kind.is_dir() {
            fs::create_dir(place)?;
        } else if kind.is_symlink() {
            symlink(original.read_link()?, place)?;
        } else {
            symlink(original, place)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_files::cache::FolderCache;

    fn cached_folder(root: &Path) -> PathBuf {
        let cache = FolderCache::open(root, 0).unwrap();
        let key = ContentDigest::of(b"dataset");
        let (draft, _reservation) = cache.begin(&key, 0).unwrap();
        fs::create_dir(draft.join("train")).unwrap();
        fs::write(draft.join("train/rows"), "rows").unwrap();
        symlink("train", draft.join("latest")).unwrap();
        cache.publish(&key, "test").unwrap()
    }

    /// Returns the runner's folder.
    fn linked(mount: &RunMount, mode: DataMount) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("work")).unwrap();
        link(folder.path(), std::slice::from_ref(mount), mode, None).unwrap();
        folder
    }

    #[test]
    fn a_file_in_a_tree_of_links_stays_in_the_runs_folder() {
        let cache = tempfile::tempdir().unwrap();
        let source = cached_folder(cache.path());
        let folder = linked(&RunMount::read_only("in/data", &source), DataMount::Links);

        let data = folder.path().join("work/in/data");
        fs::write(data.join("latest/index"), "index").unwrap();
        assert_eq!(fs::read_to_string(data.join("train/rows")).unwrap(), "rows");
        assert!(data.join("train/index").exists());
        assert!(!source.join("train/index").exists());

        assert!(list(&source, 3).unwrap().is_some());
        assert!(list(&source, 2).unwrap().is_none());
    }

    #[test]
    fn only_cached_data_becomes_a_tree_of_links_and_only_on_request() {
        let cache = tempfile::tempdir().unwrap();
        let source = cached_folder(cache.path());
        let other = tempfile::tempdir().unwrap();

        for (mount, mode) in [
            (RunMount::read_only("data", &source), DataMount::Auto),
            (RunMount::read_only(Environment::FOLDER, &source), DataMount::Links),
            (RunMount::read_only("site", other.path()), DataMount::Links),
            (RunMount::writable("volume", other.path()), DataMount::Links),
        ] {
            let folder = linked(&mount, mode);
            assert_eq!(folder.path().join("work").join(&mount.path).read_link().unwrap(), mount.source);
        }
    }
}
