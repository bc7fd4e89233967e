//! Round trips of random trees, and random hostile archives.

use super::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use tar::EntryType;

/// The mode, including the type, and the content or link target of everything below `root`.
pub(crate) fn snapshot(root: &Path) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let (mut all, mut folders) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let meta = path.symlink_metadata().unwrap();
            let content = match fs::read_link(&path) {
                Ok(target) => target.into_os_string().into_encoded_bytes(),
                Err(_) => fs::read(&path).unwrap_or_default(),
            };
            all.insert(path.strip_prefix(root).unwrap().to_owned(), (meta.mode(), content));
            folders.extend(meta.is_dir().then_some(path));
        }
    }
    all
}

/// Fills `root` with folders, files and links that stay inside.
pub(crate) fn random_tree(root: &Path, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut folders, mut files) = (vec![PathBuf::new()], vec![PathBuf::from("dangling")]);
    for number in 0..random.random_range(0..40) {
        let stem = ["a", "with space", "数据", "-", "line\nbreak"].choose(&mut random).unwrap();
        let parent = folders.choose(&mut random).unwrap().clone();
        let path = parent.join(format!("{}{number}", stem.repeat(random.random_range(1..20))));
        let mode = match random.random_range(0..4) {
            0 => {
                fs::create_dir(root.join(&path)).unwrap();
                folders.push(path.clone());
                0o700 | random.random_range(0..0o100)
            }
            1 => {
                let target = relative_link(parent.components().count(), files.choose(&mut random).unwrap());
                symlink(target, root.join(&path)).unwrap();
                continue;
            }
            _ => {
                let length = *[0, 1, 511, 512, 513, 9000].choose(&mut random).unwrap();
                fs::write(root.join(&path), vec![random.random::<u8>(); length]).unwrap();
                files.push(path.clone());
                0o400 | random.random_range(0..0o1000)
            }
        };
        fs::set_permissions(root.join(path), Permissions::from_mode(mode)).unwrap();
    }
}

/// An archive with exactly these types, names and link targets, which the tar crate would refuse to write.
fn raw_archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (kind, name, target) in entries {
        let content: &[u8] = if kind.is_file() { b"new" } else { b"" };
        let mut header = header(*kind, 0, content.len() as u64, 0);
        header.set_mode(0o6755);
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_cksum();
        tar.append(&header, content).unwrap();
    }
    tar.into_inner().unwrap()
}

fn extract(archive: &[u8], root: &Path) -> Result<Unpacked, ArchiveError> {
    unpack(archive, root, ".", &UnpackOptions::default())
}

#[test]
fn random_trees_survive_a_round_trip() {
    for seed in 0..60 {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        random_tree(from.path(), seed);
        let mut archive = Vec::new();
        let packed = pack(from.path(), ".", &mut archive, Limits::default()).unwrap();
        assert_eq!((&packed.skipped, packed.has_changed), (&Vec::new(), false), "seed {seed}");
        // The second time replaces everything.
        for _ in 0..2 {
            let unpacked = unpack(&archive[..], to.path(), "in/here", &UnpackOptions::default()).unwrap();
            assert_eq!((unpacked.entries, unpacked.bytes), (packed.entries, packed.bytes), "seed {seed}");
            assert_eq!(snapshot(&to.path().join("in/here")), snapshot(from.path()), "seed {seed}");
        }
    }
}

#[test]
fn no_sequence_of_random_archives_touches_or_points_to_the_outside() {
    use EntryType::{Directory, Link, Regular, Symlink};
    for seed in 0..150 {
        let mut random = StdRng::seed_from_u64(seed);
        let top = tempfile::tempdir().unwrap();
        let root = top.path().canonicalize().unwrap().join("x/y/root");
        fs::create_dir_all(&root).unwrap();
        fs::write(root.with_file_name("a"), "old").unwrap();
        let outside = || snapshot(top.path()).into_iter().filter(|(path, _)| !path.starts_with("x/y/root"));
        let before: Vec<_> = outside().collect();
        for _ in 0..30 {
            let [name, target] = [1..3, 1..4].map(|length| {
                let parts =
                    (0..random.random_range(length)).map(|_| *["a", "b", "..", "."].choose(&mut random).unwrap());
                parts.collect::<Vec<_>>().join("/")
            });
            let kind = *[Regular, Directory, Symlink, Symlink, Link].choose(&mut random).unwrap();
            let _ = extract(&raw_archive(&[(kind, &name, &target)]), &root);
        }
        assert_eq!(outside().collect::<Vec<_>>(), before, "seed {seed}");
        assert_eq!(root.with_file_name("a").metadata().unwrap().nlink(), 1, "seed {seed}");
        for (path, (mode, _)) in snapshot(&root) {
            let stays_inside = root.join(&path).canonicalize().ok().is_none_or(|real| real.starts_with(&root));
            assert!(stays_inside && mode & 0o7000 == 0, "seed {seed}: {path:?}");
        }
    }
}

#[test]
fn entries_that_leave_are_refused_as_unsafe() {
    use EntryType::{Block, Char, Fifo, Link, Regular, Symlink};
    let top = tempfile::tempdir().unwrap();
    let (root, secret) = (top.path().join("root"), top.path().join("secret"));
    fs::create_dir(&root).unwrap();
    fs::write(&secret, "old").unwrap();
    symlink("..", root.join("existing")).unwrap();
    let absolute = secret.to_str().unwrap();
    let archives: [&[(EntryType, &str, &str)]; 12] = [
        &[(Regular, "../secret", "")],
        &[(Regular, absolute, "")],
        &[(Regular, "existing/secret", "")],
        &[(Symlink, "a", absolute)],
        &[(Symlink, "a", "existing/secret")],
        &[(Symlink, "d/up", ".."), (Symlink, "a", "d/up/..")],
        &[(Symlink, "self", "."), (Symlink, "self/a", "..")],
        &[(Link, "a", "../secret")],
        &[(Link, "a", "existing/secret")],
        &[(Char, "a", "")],
        &[(Block, "a", "")],
        &[(Fifo, "a", "")],
    ];
    for entries in archives {
        let error = extract(&raw_archive(entries), &root).unwrap_err();
        assert_eq!(error.reason().code, ReasonCode::UnsafePath, "{entries:?}: {error}");
    }
    extract(&raw_archive(&[(Regular, "file", ""), (Link, "twin", "file")]), &root).unwrap();
    assert_eq!([root.join("twin"), secret].map(|path| fs::read_to_string(path).unwrap()), ["new", "old"]);
}

#[test]
fn implied_parent_folders_count_as_entries() {
    let archive = raw_archive(&[(EntryType::Regular, "a/b/c/file", ""), (EntryType::Regular, "a/b/c/other", "")]);
    let limited = |entries_max| {
        let options = UnpackOptions { limits: Limits { entries_max, bytes_max: 99 }, ..Default::default() };
        unpack(&archive[..], tempfile::tempdir().unwrap().path(), "in/data", &options)
    };
    for entries_max in [2, 4] {
        assert!(matches!(limited(entries_max), Err(ArchiveError::TooManyEntries(_))));
    }
    assert_eq!(limited(5).unwrap().entries, 2);
}

#[test]
fn limits_and_truncation_are_errors_that_replace_nothing() {
    let root = tempfile::tempdir().unwrap();
    fs::write(root.path().join("a"), "old").unwrap();
    let archive = raw_archive(&[(EntryType::Regular, "a", "")]);
    let limited = |limits| unpack(&archive[..], root.path(), ".", &UnpackOptions { limits, ..Default::default() });
    assert!(matches!(limited(Limits::bytes(2)), Err(ArchiveError::TooLarge(2))));
    assert!(matches!(limited(Limits { entries_max: 0, bytes_max: 9 }), Err(ArchiveError::TooManyEntries(0))));
    assert!(matches!(extract(&archive[..514], root.path()), Err(ArchiveError::Malformed(_))));
    let mut long_name = header(EntryType::GNULongName, 0, 1 << 40, 0);
    long_name.set_cksum();
    let endless = io::Read::chain(&long_name.as_bytes()[..], io::repeat(b'a'));
    assert!(matches!(unpack(endless, root.path(), ".", &UnpackOptions::default()), Err(ArchiveError::Malformed(_))));
    assert_eq!(snapshot(root.path()).into_values().map(|(_, content)| content).collect::<Vec<_>>(), [b"old"]);
    assert!(matches!(pack(root.path(), ".", io::sink(), Limits::bytes(2)), Err(ArchiveError::TooLarge(2))));
}

#[test]
fn packing_keeps_copies_or_refuses_each_link() {
    let (top, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let root = top.path().join("root");
    fs::create_dir_all(root.join("d/e")).unwrap();
    for path in ["secret", "root/near", "root/d/file"] {
        fs::write(top.path().join(path), path).unwrap();
    }
    let absolute = root.join("d/file");
    let links = [
        ("e/absolute", absolute.to_str().unwrap()),
        ("copy", "../near"),
        ("cycle", ".."),
        ("far", "../../secret"),
        ("via", "cycle/../secret"),
    ];
    for (name, target) in links {
        symlink(target, root.join("d").join(name)).unwrap();
    }
    let mut archive = Vec::new();
    let packed = pack(&root, "d", &mut archive, Limits::default()).unwrap();
    assert_eq!(packed.skipped.iter().map(|entry| entry.is_unsafe).collect::<Vec<_>>(), [false, true, true]);
    extract(&archive, to.path()).unwrap();
    let contents: Vec<_> =
        snapshot(to.path()).into_values().map(|(_, bytes)| String::from_utf8(bytes).unwrap()).collect();
    assert_eq!(contents, ["root/near", "", "../file", "root/d/file"]);
}

#[test]
fn a_failed_source_is_not_the_submitters_fault() {
    use crate::store::{ReadError, ReadFault};
    use cpi::reason::ReasonCode;

    struct Failing(ReadFault);

    impl std::io::Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            Err(ReadError::new(self.0, "the cause").into())
        }
    }

    let root = tempfile::tempdir().unwrap();
    for (fault, code) in [
        (ReadFault::Unavailable, ReasonCode::WaitingForInputs),
        (ReadFault::Lost, ReasonCode::InputCorrupt),
        (ReadFault::Malformed, ReasonCode::InvalidTask),
    ] {
        let reason = unpack(Failing(fault), root.path(), ".", &UnpackOptions::default()).unwrap_err().reason();
        assert_eq!(reason.code, code);
        assert_eq!(reason.detail.contains("not a complete"), fault == ReadFault::Malformed, "{reason}");
    }
}
