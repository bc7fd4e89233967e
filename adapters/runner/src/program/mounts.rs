//! Links a run's mounts, which are on a file system that the job sees, into its folder.
//!
//! A folder of the shared cache becomes real folders with a link to each file, so that libraries can write their cache
//! files beside the data. Any other mount is one link.

use adapter_contract::job::RunMount;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::Environment;
use std::fs::{self, FileType};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// A larger folder is one link, because every rank creates the tree at every start. A partial tree would hide files
/// from programs that follow no links to folders, such as Python's `os.walk`.
const ENTRIES_MAX: usize = 20_000;

/// Paths in a folder, each folder before its contents.
type Listing = Vec<(PathBuf, FileType)>;

/// Creates each mount's path in `work`. Blocking.
pub(super) fn link(work: &Path, mounts: &[RunMount]) -> Result<(), Reason> {
    // `volume restore`, like any `cp -R`, would fill a lasting volume with links that break at the next eviction.
    let has_volume = mounts.iter().any(|mount| mount.writable);

    for mount in mounts {
        let failed = |why: String| Reason::new(ReasonCode::StartFailed, format!("{}: {why}", mount.path));
        let unreadable = |error: io::Error| failed(format!("the job cannot read {}: {error}", mount.source.display()));
        fs::read_dir(&mount.source).map_err(unreadable)?;

        let is_tree = !has_volume && is_cached_data(mount);
        let listing = if is_tree { list(&mount.source, ENTRIES_MAX).map_err(unreadable)? } else { None };

        let point = adapter_files::cache::mount_point(work, &mount.path, None).map_err(|error| error.reason())?;
        replace(&point, &mount.source, listing).map_err(|error| failed(error.to_string()))?;
    }
    Ok(())
}

/// A folder of the site may change during the run, and an environment's programs find their files by their real paths.
fn is_cached_data(mount: &RunMount) -> bool {
    // The cache names its folders like digests.
    let name = mount.source.file_name().unwrap_or_default().to_string_lossy();
    let is_cached = format!("sha256:{name}").parse::<ContentDigest>().is_ok();
    is_cached && mount.path != Environment::FOLDER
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

    #[test]
    fn a_file_beside_cached_data_stays_in_the_runs_folder() {
        let cache = tempfile::tempdir().unwrap();
        let source = cached_folder(cache.path());
        let work = tempfile::tempdir().unwrap();
        link(work.path(), &[RunMount::read_only("in/data", &source)]).unwrap();

        let data = work.path().join("in/data");
        fs::write(data.join("latest/index"), "index").unwrap();
        assert_eq!(fs::read_to_string(data.join("train/rows")).unwrap(), "rows");
        assert!(data.join("train/index").exists());
        assert!(!source.join("train/index").exists());

        assert!(list(&source, 3).unwrap().is_some());
        assert!(list(&source, 2).unwrap().is_none());
    }

    #[test]
    fn environments_site_folders_and_the_mounts_of_a_run_with_a_volume_are_single_links() {
        let cache = tempfile::tempdir().unwrap();
        let source = cached_folder(cache.path());
        let other = tempfile::tempdir().unwrap();

        for mounts in [
            [RunMount::read_only(Environment::FOLDER, &source), RunMount::read_only("site", other.path())],
            [RunMount::read_only("data", &source), RunMount::writable("volume", other.path())],
        ] {
            let work = tempfile::tempdir().unwrap();
            link(work.path(), &mounts).unwrap();
            for mount in mounts {
                assert_eq!(work.path().join(&mount.path).read_link().unwrap(), mount.source);
            }
        }
    }
}
