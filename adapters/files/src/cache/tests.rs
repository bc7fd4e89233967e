//! Tests of the cache of folders.

use super::digests::FileDigests;
use super::*;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use std::os::unix::fs::MetadataExt as _;

fn run(n: u8) -> RunKey {
    RunKey { task: TaskId([n; 16]), fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 } }
}

fn key(n: u8) -> ContentDigest {
    ContentDigest([n; 32])
}

/// Caches a folder of 1 MiB for run `n`.
fn fill(cache: &FolderCache, n: u8) -> PathBuf {
    assert_eq!(cache.hold(key(n), run(n)).unwrap(), None);
    let (draft, _reservation) = cache.begin(&key(n), 1 << 20).unwrap();
    fs::write(draft.join("file"), vec![n; 1 << 20]).unwrap();
    cache.publish(&key(n), "test").unwrap()
}

fn cached(cache: &FolderCache) -> Vec<u8> {
    cache.list().into_iter().map(|(key, _)| key.0[0]).collect()
}

#[test]
fn a_held_folder_is_never_evicted_even_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = fill(&FolderCache::open(dir.path(), 0).unwrap(), 1);
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    cache.set_limit(Some(0));
    fill(&cache, 2);
    cache.remove(&key(1)).unwrap();
    cache.sweep().unwrap();
    assert_eq!((cached(&cache), cache.find(&key(1))), (vec![1, 2], Some(path.clone())));
    assert_eq!(path.join("file").metadata().unwrap().permissions().mode() & 0o777, 0o444);
    cache.release_orphans(Duration::ZERO, |known| known == run(2));
    cache.sweep().unwrap();
    assert_eq!((cached(&cache), path.exists()), (vec![2], false));
}

#[test]
fn the_least_recently_used_folder_makes_room_unless_that_cannot_help() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    cache.set_limit(Some(5 << 19));
    for n in [1, 2] {
        fill(&cache, n);
    }
    [2, 1].into_iter().for_each(|n| cache.release(run(n)));
    assert!(matches!(cache.reserve(u64::MAX / 2), Err(CacheError::Full { .. })));
    assert_eq!(cached(&cache), [1, 2]);
    fill(&cache, 3);
    assert!(cache.find(&key(2)).is_none() && cache.find(&key(3)).is_some());
    // A nearly full disk evicts more.
    let (free, total) = cache.disk().unwrap();
    assert!(cache.find(&key(1)).is_some() || free < total / 5);
}

#[test]
fn parts_make_the_same_folder_and_are_verified() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(&dir.path().join("cache"), 0).unwrap();
    cache.hold(key(1), run(1)).unwrap();
    let (draft, _reservation) = cache.begin(&key(1), 0).unwrap();
    fs::create_dir_all(draft.join("a/empty")).unwrap();
    fs::write(draft.join("a/small"), "small").unwrap();
    File::create(draft.join("a/large")).unwrap().set_len(64 << 20).unwrap();
    std::os::unix::fs::symlink("a/small", draft.join("link")).unwrap();
    cache.publish(&key(1), "test").unwrap();
    let mut parts = cache.parts(&key(1)).unwrap();
    assert_eq!((parts.files.len(), parts.archives.len(), &cache.parts(&key(1)).unwrap()), (1, 1, &parts));
    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    assemble(&copy, &parts, true).unwrap();
    assert_eq!(fs::read_to_string(copy.join("link")).unwrap(), "small");
    assert!(copy.join("a/empty").is_dir() && copy.join("a/large").metadata().unwrap().len() == 64 << 20);
    assert!(mount_point(&copy, "link/x", None).is_err() && mount_point(&copy, "a/x", None).is_ok());
    (parts.files, parts.archives[0].digest) = (Vec::new(), key(9));
    assert_eq!(assemble(&copy, &parts, true).unwrap_err().code, ReasonCode::InputCorrupt);
}

#[test]
fn listed_parts_store_no_copy_and_read_as_an_archive_from_any_offset() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(&dir.path().join("cache"), 0).unwrap();
    cache.hold(key(1), run(1)).unwrap();
    let (draft, _reservation) = cache.begin(&key(1), 0).unwrap();
    let name = format!("a/{}", "long".repeat(40));
    let content: Vec<u8> = (0..251).cycle().take(300_001).collect();
    fs::create_dir(draft.join("a")).unwrap();
    fs::write(draft.join(&name), &content).unwrap();
    fs::write(draft.join("empty"), "").unwrap();
    std::os::unix::fs::symlink(&name, draft.join("link")).unwrap();
    cache.publish(&key(1), "test").unwrap();

    let listed = cache.listed_parts(&key(1)).unwrap();
    assert!(tree::size_of(&cache.root().join(INDEX)).unwrap() < 100_000);

    let stored = cache.parts(&key(1)).unwrap();
    let tar = fs::read(&stored.archives[0].source).unwrap();
    assert_eq!(listed.archives[0].digest, ContentDigest::of(&tar));
    assert_eq!(cache.listed_parts(&key(1)).unwrap(), listed);

    let mut reader = InputReader::open(&listed.archives[0].source).unwrap();
    for offset in (0..tar.len()).step_by(700).chain([1, tar.len(), 200_000]) {
        let end = tar.len().min(offset + 700);
        assert_eq!(reader.piece_blocking(offset as u64, 700).unwrap(), &tar[offset..end], "at {offset}");
    }

    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    assemble(&copy, &stored, false).unwrap();
    assert_eq!(fs::read(copy.join("link")).unwrap(), content);
    assert!(copy.join("empty").is_file());
}

#[test]
fn only_what_no_run_holds_gives_way_to_other_writers() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    fill(&cache, 1);
    fill(&cache, 2);
    let drafts = [3, 4].map(|n| {
        cache.hold(key(n), run(n)).unwrap();
        cache.begin(&key(n), 0).unwrap().0
    });
    cache.release(run(1));
    cache.release(run(3));

    cache.ledger.make_headroom(u64::MAX / 2);
    assert_eq!(cached(&cache), [2]);
    assert_eq!(drafts.map(|draft| draft.exists()), [false, true]);
}

/// Caches a folder of a lineage for run `n`. Its file `lib/same` is the same in all, and `lib/own` differs.
fn fill_in_lineage(cache: &FolderCache, n: u8, lineage: u8) -> PathBuf {
    cache.hold(key(n), run(n)).unwrap();
    let (draft, _reservation) = cache.begin(&key(n), 4 << 20).unwrap();
    write_library(&draft, n);
    cache.publish_in_lineage(&key(n), "test", Some(key(lineage))).unwrap()
}

fn write_library(folder: &Path, n: u8) {
    fs::create_dir(folder.join("lib")).unwrap();
    for (name, bytes) in [("lib/same", vec![7; 3 << 20]), ("lib/own", vec![n; 1 << 20])] {
        fs::write(folder.join(name), bytes).unwrap();
        File::open(folder.join(name)).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
}

fn names_of(file: &Path) -> u64 {
    file.metadata().unwrap().nlink()
}

fn sizes_mib(cache: &FolderCache) -> Vec<u64> {
    cache.list().into_iter().map(|(_, folder)| folder.size_bytes >> 20).collect()
}

#[test]
fn folders_of_one_lineage_store_and_count_an_identical_file_once() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    let first = fill_in_lineage(&cache, 1, 8);
    let second = fill_in_lineage(&cache, 2, 8);
    let foreign = fill_in_lineage(&cache, 3, 9);

    assert_eq!([&first, &second, &foreign].map(|folder| names_of(&folder.join("lib/same"))), [2, 2, 1]);
    assert_eq!(fs::read(second.join("lib/own")).unwrap(), vec![2; 1 << 20]);
    assert_eq!(sizes_mib(&cache), [1, 4, 4]);

    let cache = FolderCache::open(dir.path(), 0).unwrap();
    assert_eq!(sizes_mib(&cache), [1, 4, 4]);
    cache.release(run(2));
    cache.remove(&key(2)).unwrap();
    assert_eq!(sizes_mib(&cache), [4, 4]);
    assert_eq!(fs::read(first.join("lib/same")).unwrap(), vec![7; 3 << 20]);
}

#[test]
fn no_file_is_linked_through_a_symbolic_link() {
    let dir = tempfile::tempdir().unwrap();
    write_library(dir.path(), 2);
    let cache = FolderCache::open(&dir.path().join("cache"), 0).unwrap();

    cache.hold(key(1), run(1)).unwrap();
    let (draft, _reservation) = cache.begin(&key(1), 0).unwrap();
    std::os::unix::fs::symlink(dir.path().join("lib"), draft.join("lib")).unwrap();
    cache.publish_in_lineage(&key(1), "test", Some(key(8))).unwrap();

    let second = fill_in_lineage(&cache, 2, 8);
    assert_eq!(names_of(&second.join("lib/same")), 1);
}

/// A folder with a large file and a small one, its parts, and their stream.
fn streamed_folder(dir: &Path) -> (StreamedParts, Vec<u8>) {
    let cache = FolderCache::open(&dir.join("source"), 0).unwrap();
    cache.hold(key(1), run(1)).unwrap();
    let (draft, _reservation) = cache.begin(&key(1), 0).unwrap();
    fs::create_dir(draft.join("deep")).unwrap();
    File::create(draft.join("deep/large")).unwrap().set_len(64 << 20).unwrap();
    fs::write(draft.join("small"), vec![7; 100_000]).unwrap();
    cache.publish(&key(1), "test").unwrap();

    let parts = cache.parts(&key(1)).unwrap();
    let contents: Vec<_> = parts.files.iter().chain(&parts.archives).map(|it| fs::read(&it.source).unwrap()).collect();
    let lengths: Vec<u64> = contents.iter().map(|content| content.len() as u64).collect();
    (StreamedParts::new(parts, &lengths).unwrap(), contents.concat())
}

#[test]
fn a_stream_resumes_within_a_file_or_at_an_archive_and_starts_again_after_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (parts, mut stream) = streamed_folder(dir.path());
    let draft = dir.path().join("draft");
    fs::create_dir(&draft).unwrap();
    fs::write(draft.join("stale"), "").unwrap();
    let open = || Filling::open(&draft, parts.clone()).unwrap();
    let (resumed_at, in_small) = (64 << 20, stream.len() - 50_000);

    // A large file continues where it stopped, unless a power cut has damaged it.
    for is_damaged in [true, false] {
        open().read_from(&mut &stream[..1000]).unwrap_err();
        assert_eq!(open().offset(), 1000);
        if is_damaged {
            fs::write(draft.join("deep/large"), [1; 1000]).unwrap();
            let refused = open().read_from(&mut &stream[1000..]).unwrap_err();
            assert_eq!((refused.code, open().offset()), (ReasonCode::AdapterDown, 0));
        }
    }

    let interrupted = open().read_from(&mut &stream[1000..in_small]).unwrap_err();
    assert_eq!((interrupted.code, open().offset()), (ReasonCode::InputLost, resumed_at as u64));

    open().read_from(&mut &stream[resumed_at..]).unwrap();
    let names: BTreeSet<_> = fs::read_dir(&draft).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names, BTreeSet::from(["deep".into(), "small".into()]));
    assert_eq!(draft.join("deep/large").metadata().unwrap().len(), resumed_at as u64);
    assert_eq!(fs::read(draft.join("small")).unwrap(), vec![7; 100_000]);

    stream[in_small] ^= 1;
    let damaged = open().read_from(&mut stream.as_slice()).unwrap_err();
    assert_eq!((damaged.code, open().offset()), (ReasonCode::InputCorrupt, 0));
}

#[test]
fn a_stated_digest_saves_hashing_unless_its_file_was_replaced_or_the_backend_may_trust_it() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    cache.hold(key(1), run(1)).unwrap();
    let (draft, _reservation) = cache.begin(&key(1), 0).unwrap();
    let mut digests = FileDigests::default();
    for name in ["kept", "replaced", "new"] {
        File::create(draft.join(name)).unwrap().set_len(64 << 20).unwrap();
        digests.add(&draft, name, key(9));
    }
    fs::rename(draft.join("new"), draft.join("replaced")).unwrap();
    digests.save(&draft).unwrap();
    cache.publish(&key(1), "test").unwrap();

    let stated = |parts: FolderParts| -> Vec<String> {
        parts.files.into_iter().filter(|file| file.digest == key(9)).map(|file| file.path).collect()
    };
    let has_birth_times = dir.path().metadata().unwrap().created().is_ok();
    assert_eq!(stated(cache.listed_parts(&key(1)).unwrap()), Vec::from_iter(has_birth_times.then_some("kept")));
    assert!(stated(cache.parts(&key(1)).unwrap()).is_empty());
}
