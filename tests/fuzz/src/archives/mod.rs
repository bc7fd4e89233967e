//! Archives from users, providers, image registries and backup media. Each is unpacked in a `jail`.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `f` | a task's input folder, as a provider unpacks it |
//! | `o` | an output, as the origin combines it with others and a user then unpacks it |
//! | `i` | the files of an image |
//! | `b` | a backup with a correct checksum |
//! | `e` | edits to a valid backup |
//! | `m` | the manifest of a folder |
//!
//! The first four take a `listing`, or in upper case a tar archive.

pub(crate) mod fills;
mod listing;

use crate::jail::{self, ROOT, confined, tree};
use crate::{Target, edited, tagged};
use adapter_files::archive::{self, Limits, UnpackOptions};
use adapter_files::folder::{ArchivePart, FilePart, Manifest};
use cpi::ids::ContentDigest;
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT, S_IFREG};
use node_backup::Backup;
use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

pub(crate) const TARGET: Target = Target {
    name: "archives",
    seeds,
    words: "../|/..|./|/runs/|/runs/root/|/runs/secret|../secret|../root|\n0 644 |\n1 777 |\n2 777 |\n5 755 |\n6 644 |\
            \nL 644 n |\nK 644 n |\nx 644 n path=|\nx 644 n linkpath=|\nx 644 n size=|\nS 644 |4755|77777777777|etc/",
    check,
};

const LIMITS: Limits = Limits { entries_max: 40, bytes_max: 64 << 10 };

const FOLDER: &str = "5 755 src\n0 4755 src/run echo\n2 777 up src/run\n2 777 src/back ..\n0 644 src/back/a/b text\n\
                      1 644 same a/b\nL 644 n a/long\n0 600 short 1\nx 644 n path=pax\n0 644 other 2";
const IMAGE: &str = "5 755 etc\n0 644 etc/hosts localhost\n2 777 bin /runs\n2 777 key ../secret\n1 644 same etc/hosts\n\
                     0 4755 usr/su 1\n3 666 null";
const BACKUP: &str = concat!(
    r#"0 600 backup.json {"format":1,"created_at":"2026-01-01T00:00:00Z","federation":"lab","region":"beijing","#,
    r#""member":"m1","applied_index":7,"artifacts":true}"#,
    "\n0 600 node.toml [region]\n0 600 data/keys/signing.key key\n0 644 registry/snapshot state"
);

fn seeds() -> Vec<Vec<u8>> {
    let (digest, size_bytes) = (ContentDigest::of(b"part"), 4);
    let file = |path: &str| FilePart { path: path.to_owned(), digest, size_bytes, executable: true };
    let manifest = Manifest::new(vec![ArchivePart { digest, size_bytes }], vec![file("a/b"), file("c")]);
    let mut seeds = vec![tagged(b'm', manifest.to_bytes()), tagged(b'e', [255, 3, 1])];
    seeds.extend([tagged(b'b', BACKUP), tagged(b'B', listing::backup(BACKUP.as_bytes()))]);
    for (letter, entries) in [(b'f', FOLDER), (b'o', FOLDER.replace("src/back/a/b", "a/b").as_str()), (b'i', IMAGE)] {
        seeds.push(tagged(letter, entries));
        seeds.push(tagged(letter.to_ascii_uppercase(), listing::archive(entries.as_bytes())));
    }
    seeds
}

fn check(input: &[u8]) -> bool {
    match input {
        [b'f', entries @ ..] => folder(&listing::archive(entries), None),
        [b'F', archive @ ..] => folder(&listing::with_checksums(archive), None),
        [b'o', entries @ ..] => output(&listing::archive(entries)),
        [b'O', archive @ ..] => output(&listing::with_checksums(archive)),
        [b'i', entries @ ..] => image(&listing::archive(entries)),
        [b'I', archive @ ..] => image(&listing::with_checksums(archive)),
        [b'b', entries @ ..] => backup(&listing::backup(entries)),
        [b'B', archive @ ..] => backup(&listing::with_checksums(archive)),
        [b'e', edits @ ..] => damaged_backup(edits),
        [b'm', json @ ..] => manifest(json),
        _ => false,
    }
}

/// Asserts that there are no special files and no setuid, setgid or sticky bits.
fn plain_tree(folder: &str) -> BTreeMap<PathBuf, jail::Entry> {
    let entries = tree(folder, "");
    for (path, entry) in &entries {
        let is_plain = [S_IFREG, S_IFDIR, S_IFLNK].contains(&(entry.mode & S_IFMT)) && entry.mode & 0o7000 == 0;
        assert!(is_plain, "{path:?} has mode {:o}", entry.mode);
    }
    entries
}

/// Even after an error the limits hold and no link leads outside. What was unpacked survives packing and unpacking.
/// An `output` is unpacked as on a user's machine, and must stay in the subfolder of that name.
fn folder(bytes: &[u8], output: Option<&str>) -> bool {
    let options = UnpackOptions { owner: None, apply_umask: output.is_some(), limits: LIMITS };
    let boundary = Path::new(ROOT).join(output.unwrap_or_default());
    confined(
        || archive::unpack(bytes, ROOT.as_ref(), ".", &options),
        |result| {
            let entries = plain_tree(ROOT);
            // The folder that exceeds the limit is created before it is counted.
            assert!(entries.len() as u64 <= LIMITS.entries_max + 1);
            let files = entries.values().filter(|entry| entry.mode & S_IFMT == S_IFREG);
            assert!(files.map(|file| file.content.len() as u64 / file.names).sum::<u64>() <= LIMITS.bytes_max);
            for resolved in entries.keys().filter_map(|path| Path::new(ROOT).join(path).canonicalize().ok()) {
                assert!(resolved.starts_with(&boundary), "an entry leads to {resolved:?}");
            }
            if result.is_ok() {
                let mut packed = Vec::new();
                archive::pack(ROOT.as_ref(), ".", &mut packed, Limits::default()).expect("an unpacked folder");
                std::fs::create_dir("/runs/copy").expect("a new folder");
                archive::unpack(&packed[..], "/runs/copy".as_ref(), ".", &UnpackOptions::default()).expect("packed");
                assert_eq!(files_and_folders(tree("/runs/copy", "")), files_and_folders(entries));
            }
            result.is_ok()
        },
    )
}

/// Packing may rewrite the target of a link, and copies hard links.
fn files_and_folders(entries: BTreeMap<PathBuf, jail::Entry>) -> Vec<(PathBuf, u32, Vec<u8>)> {
    let kept = entries.into_iter().filter(|(_, entry)| entry.mode & S_IFMT != S_IFLNK);
    kept.map(|(path, entry)| (path, entry.mode, entry.content)).collect()
}

/// The combined archive is well-formed, and its entries stay in the folder that the output was given.
fn output(bytes: &[u8]) -> bool {
    let mut combined = tar::Builder::new(Vec::new());
    if node_tasks::copy_entries(bytes, Path::new("0"), &mut combined).is_err() {
        return false;
    }
    let combined = combined.into_inner().expect("in memory");
    for entry in tar::Archive::new(&combined[..]).entries().expect("in memory") {
        let path = entry.expect("a well-formed archive").path().expect("a path").into_owned();
        assert!(path.starts_with("0") && path.components().all(|part| part != Component::ParentDir), "{path:?}");
    }
    folder(&combined, Some("0"))
}

/// An image's links may lead anywhere, but are not followed.
fn image(mut bytes: &[u8]) -> bool {
    confined(
        || adapter_builtin::local::unpack_image(&mut bytes, ROOT.as_ref(), LIMITS.bytes_max, &mut |_| {}),
        |result| {
            let entries = plain_tree(ROOT);
            let files = entries.values().filter(|entry| entry.mode & S_IFMT == S_IFREG);
            assert!(files.map(|file| file.content.len() as u64 / file.names).sum::<u64>() <= LIMITS.bytes_max);
            result.is_ok()
        },
    )
}

fn restore(bytes: &[u8], folder: &str) -> bool {
    Backup::open(bytes).and_then(|backup| backup.unpack(folder.as_ref())).is_ok()
}

/// A backup creates no links and nothing that others may write, and is unpacked only if it verifies.
fn backup(bytes: &[u8]) -> bool {
    confined(
        || restore(bytes, ROOT),
        |is_unpacked| {
            assert!(plain_tree(ROOT).values().all(|entry| entry.mode & 0o022 == 0));
            assert!(!is_unpacked || Backup::open(bytes).and_then(Backup::verify).is_ok());
            is_unpacked
        },
    )
}

/// A damaged backup is refused, unless it restores exactly the same files.
fn damaged_backup(edits: &[u8]) -> bool {
    // A header's own checksum is only a sum, so edits can cancel out in it.
    let (intact, edits) = (listing::backup(BACKUP.as_bytes()), &edits[..edits.len().min(3)]);
    let damaged = edited(&intact, edits);
    confined(
        || restore(&damaged, ROOT),
        |is_unpacked| {
            if is_unpacked {
                assert!(restore(&intact, "/runs/copy"));
                assert_eq!(tree(ROOT, ""), tree("/runs/copy", ""));
            }
            is_unpacked
        },
    )
}

/// A manifest round-trips, and names only distinct files inside its folder.
fn manifest(json: &[u8]) -> bool {
    let Ok(manifest) = Manifest::parse(json) else { return false };
    let bytes = manifest.to_bytes();
    assert!(Manifest::is_manifest(&bytes[..bytes.len().min(512)]));
    assert_eq!(Manifest::parse(&bytes).expect("its own JSON"), manifest);
    assert!(manifest.parts().all(|(_, size_bytes)| size_bytes <= manifest.parts_bytes()));
    let paths: Vec<&Path> = manifest.files.iter().map(|file| Path::new(&file.path)).collect();
    for path in &paths {
        assert!(path.components().all(|part| matches!(part, Component::Normal(_))), "{path:?}");
        assert_eq!(paths.iter().filter(|other| other.starts_with(path)).count(), 1, "{path:?}");
    }
    true
}
