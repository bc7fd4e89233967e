//! Tests of the cache of digests.

use super::*;
use cpi::ids::ContentDigest;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LARGE_BYTES: usize = 9 << 20;

/// A folder of small files and a large one. `/tmp` may be an overlay, on which only old files are cached.
struct Project(tempfile::TempDir);

impl Project {
    fn new() -> Self {
        let project = Self(tempfile::tempdir_in("/dev/shm").unwrap());
        fs::create_dir(project.path("")).unwrap();

        fs::write(project.path("weights"), vec![1; LARGE_BYTES]).unwrap();

        // Enough for several archives, and for a cache that is worth saving without the large file.
        for number in 0..600 {
            fs::write(project.path(&format!("{number}.py")), format!("print({number})\n").repeat(1500)).unwrap();
        }
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("files").join(name)
    }

    fn cache_folder(&self) -> PathBuf {
        self.0.path().join("cache")
    }

    /// Checks that the cache changes no result, and returns the bytes that were read with it.
    fn read_bytes(&self) -> u64 {
        let mut cache = DigestCache::open(&self.cache_folder(), &self.path(""), "test");
        let (cached, read_bytes) = digests(&self.path(""), &mut cache);
        cache.save();

        assert_eq!(cached, digests(&self.path(""), &mut DigestCache::default()).0);
        read_bytes
    }
}

fn digests(folder: &Path, cache: &mut DigestCache) -> ((Vec<ContentDigest>, FileIndex), u64) {
    let listing = list(&Selection::named(folder), false).unwrap();
    // Younger versions are not trusted.
    std::thread::sleep(Duration::from_millis(25));

    let read_bytes = AtomicU64::new(0);
    let count = |bytes| {
        read_bytes.fetch_add(bytes, Ordering::Relaxed);
    };
    let mut index = FileIndex::default();
    let (manifest, parts) = listing.split(".", &mut index, &count, cache, &mut ArchiveChunks::new()).unwrap();

    let list_names = parts.iter().filter_map(|part| Some(part.content.chunks()?.name(part.digest)));
    let digests = list_names.chain([manifest.digest]).collect();
    ((digests, index), read_bytes.into_inner() - manifest.size_bytes)
}

/// Changes the first byte, and keeps the length and the modification time.
fn overwrite(path: &Path) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();

    file.write_all_at(b"#", 0).unwrap();
    file.set_modified(modified).unwrap();
}

#[test]
fn only_the_part_with_an_edit_is_read_again() {
    let project = Project::new();
    let all_bytes = project.read_bytes();
    assert_eq!(project.read_bytes(), 0);

    let edits: [&dyn Fn(); 5] = [
        &|| overwrite(&project.path("7.py")),
        &|| fs::set_permissions(project.path("8.py"), fs::Permissions::from_mode(0o755)).unwrap(),
        &|| fs::rename(project.path("10.py"), project.path("11.py")).unwrap(),
        &|| fs::remove_file(project.path("300.py")).unwrap(),
        &|| std::os::unix::fs::symlink("1.py", project.path("link")).unwrap(),
    ];
    for edit in edits {
        edit();
        assert!((1..all_bytes - LARGE_BYTES as u64).contains(&project.read_bytes()));
        assert_eq!(project.read_bytes(), 0);
    }

    overwrite(&project.path("weights"));
    assert_eq!(project.read_bytes(), LARGE_BYTES as u64);
}

#[test]
fn a_file_that_is_open_for_writing_is_always_read() {
    let project = Project::new();
    let writer = File::options().write(true).open(project.path("weights")).unwrap();
    project.read_bytes();
    assert_eq!(project.read_bytes(), LARGE_BYTES as u64);

    drop(writer);
    project.read_bytes();
    assert_eq!(project.read_bytes(), 0);
}

#[test]
fn a_damaged_cache_counts_as_empty() {
    let project = Project::new();
    let all_bytes = project.read_bytes();

    let cache = project.cache_folder().read_dir().unwrap().next().unwrap().unwrap().path();
    File::options().write(true).open(cache).unwrap().write_all_at(b"damage", 100).unwrap();
    assert_eq!(project.read_bytes(), all_bytes);
}
