//! Tests of folders that are built from an earlier version.

use super::*;
use crate::archive::header;
use crate::folder::{ArchivePart, FilePart, Manifest};
use std::cell::RefCell;
use std::io::Read;
use std::os::unix::fs::MetadataExt as _;
use tar::EntryType;

const LINEAGE: ContentDigest = ContentDigest([9; 32]);

/// An entry's type, path, mode, and content or target.
type Entry = (EntryType, &'static str, u32, &'static str);

const FIRST: &[Entry] = &[
    (EntryType::Directory, "empty", 0o755, ""),
    (EntryType::Regular, "a/one", 0o644, "1"),
    (EntryType::Symlink, "link", 0o777, "a/one"),
    (EntryType::Link, "large", 0o640, "large"),
];
const SECOND: &[Entry] = &[(EntryType::Regular, "b/two", 0o755, "2")];
const EDITED: &[Entry] = &[(EntryType::Regular, "b/two", 0o755, "edited")];

#[derive(Default)]
struct Store {
    parts: BTreeMap<ContentDigest, Vec<u8>>,
    opened: RefCell<usize>,
}

impl PartSource for Store {
    fn open(&self, digest: &ContentDigest) -> io::Result<Box<dyn Read + '_>> {
        *self.opened.borrow_mut() += 1;
        Ok(Box::new(self.parts[digest].as_slice()))
    }

    fn sha256(&self, digest: &ContentDigest) -> ContentDigest {
        *digest
    }
}

impl Store {
    fn add(&mut self, bytes: Vec<u8>) -> ArchivePart {
        let part = ArchivePart { digest: ContentDigest::of(&bytes), size_bytes: bytes.len() as u64 };
        self.parts.insert(part.digest, bytes);
        part
    }

    /// A folder of these archives and one large file.
    fn manifest(&mut self, archives: &[&[Entry]]) -> Manifest {
        let ArchivePart { digest, size_bytes } = self.add(b"weights".to_vec());
        let large = FilePart { path: "large".to_owned(), digest, size_bytes, executable: false };
        Manifest::new(archives.iter().map(|entries| self.add(tar_of(entries))).collect(), vec![large])
    }
}

fn tar_of(entries: &[Entry]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for &(kind, path, mode, text) in entries {
        if matches!(kind, EntryType::Symlink | EntryType::Link) {
            tar.append_link(&mut header(kind, mode, 0, 0), path, text).unwrap();
        } else {
            tar.append_data(&mut header(kind, mode, text.len() as u64, 0), path, text.as_bytes()).unwrap();
        }
    }
    tar.into_inner().unwrap()
}

/// Caches a version as the node does. Returns its path, and how many parts were read for it.
fn cache_version(cache: &FolderCache, archives: &[&[Entry]]) -> (PathBuf, usize) {
    let mut store = Store::default();
    let manifest = store.manifest(archives);
    let key = ContentDigest::of(&manifest.to_bytes());
    let (draft, _reservation) = cache.begin(&key, 0).unwrap();

    if let Err(error) = build(&draft, &manifest, cache.base_of(LINEAGE).as_ref(), &store) {
        assert!(matches!(error, BuildError::Base(_)), "{error}");
        store.opened.take();
        build(&draft, &manifest, None, &store).unwrap();
    }
    (cache.publish_in_lineage(&key, "test", Some(LINEAGE)).unwrap(), store.opened.take())
}

/// Each entry with its mode and its content or target.
fn contents(folder: &Path) -> BTreeMap<PathBuf, (u32, String)> {
    let mut all = BTreeMap::new();
    for entry in folder.read_dir().unwrap().flatten() {
        let meta = entry.metadata().unwrap();
        let text = entry.path().read_link().map(|target| target.display().to_string());
        let text = text.or_else(|_| fs::read_to_string(entry.path())).unwrap_or_default();

        all.insert(entry.file_name().into(), (meta.mode(), text));
        if meta.is_dir() {
            let below = contents(&entry.path()).into_iter();
            all.extend(below.map(|(path, found)| (Path::new(&entry.file_name()).join(path), found)));
        }
    }
    all
}

fn built_alone(archives: &[&[Entry]]) -> BTreeMap<PathBuf, (u32, String)> {
    let dir = tempfile::tempdir().unwrap();
    contents(&cache_version(&FolderCache::open(dir.path(), 0).unwrap(), archives).0)
}

#[test]
fn a_version_reads_only_its_new_parts_and_outlives_its_base() {
    let dir = tempfile::tempdir().unwrap();
    let cache = FolderCache::open(dir.path(), 0).unwrap();
    let (first, _) = cache_version(&cache, &[FIRST, SECOND]);
    let (first_key, _) = cache.list().pop().unwrap();

    let (second, opened) = cache_version(&cache, &[FIRST, EDITED]);
    assert_eq!(opened, 1);
    assert_eq!(first.join("a/one").metadata().unwrap().nlink(), 2);
    assert_eq!(contents(&first), built_alone(&[FIRST, SECOND]));

    cache.remove(&first_key).unwrap();
    assert_eq!(contents(&second), built_alone(&[FIRST, EDITED]));

    let cache = FolderCache::open(dir.path(), 0).unwrap();
    let (third, opened) = cache_version(&cache, &[FIRST]);
    assert_eq!((contents(&third), opened), (built_alone(&[FIRST]), 0));
}

#[test]
fn a_part_that_changes_another_changes_no_other_version() {
    let changes: [&[Entry]; 4] = [
        &[(EntryType::Regular, "a/one", 0o644, "replaced")],
        &[(EntryType::Symlink, "a/one", 0o777, "../large")],
        &[(EntryType::Link, "large", 0o755, "large")],
        &[(EntryType::Link, "other-name", 0o755, "a/one")],
    ];

    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let cache = FolderCache::open(dir.path(), 0).unwrap();
        let versions: [&[&[Entry]]; 3] = [&[FIRST, SECOND], &[FIRST, change], &[FIRST, EDITED]];

        let paths = versions.map(|archives| cache_version(&cache, archives).0);
        for (path, archives) in paths.iter().zip(versions) {
            assert_eq!(contents(path), built_alone(archives), "{change:?}");
        }
    }
}

#[test]
fn a_base_with_a_torn_record_or_a_missing_file_is_not_used() {
    let tear = |cache: &FolderCache, _: &Path| {
        let (key, _) = cache.list().pop().unwrap();
        let record = cache.path(&key, "parts").join("record").join(ContentDigest::of(&tar_of(FIRST)).hex());
        let length = record.metadata().unwrap().len();

        let file = File::options().write(true).open(record).unwrap();
        file.set_len(0).and_then(|()| file.set_len(length)).unwrap();
    };
    let delete = |_: &FolderCache, base: &Path| fs::remove_file(base.join("a/one")).unwrap();

    for damage in [&tear as &dyn Fn(&FolderCache, &Path), &delete] {
        let dir = tempfile::tempdir().unwrap();
        let cache = FolderCache::open(dir.path(), 0).unwrap();
        damage(&cache, &cache_version(&cache, &[FIRST, SECOND]).0);

        let (second, opened) = cache_version(&cache, &[FIRST, EDITED]);
        assert_eq!((contents(&second), opened), (built_alone(&[FIRST, EDITED]), 3));
    }
}
