//! Tests of patterns, ignore files, parts and manifests.

use super::*;
use crate::archive::tests::{random_tree, snapshot};
use crate::archive::{ArchiveError, UnpackOptions, unpack};
use cpi::ids::ContentDigest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn whole(folder: &Path) -> Selection<'_> {
    Selection { is_named: false, ..Selection::named(folder) }
}

fn write(root: &Path, path: &str, content: impl AsRef<[u8]>) {
    fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
    fs::write(root.join(path), content).unwrap();
}

fn files(selection: &Selection<'_>) -> Vec<String> {
    let entries = scan(selection).unwrap().entries.into_iter();
    entries
        .filter(|entry| !matches!(entry.kind, EntryKind::Folder))
        .map(|entry| entry.path.display().to_string())
        .collect()
}

fn bytes_of(part: &Part) -> Vec<u8> {
    let mut bytes = Vec::new();
    part.content.write_to(&mut bytes).unwrap();
    assert_eq!((ContentDigest::of(&bytes), bytes.len() as u64), (part.digest, part.size_bytes));
    bytes
}

fn parts_of(folder: &Path) -> (Part, Vec<Part>) {
    split(&scan(&whole(folder)).unwrap().entries, &|_| (), &mut DigestCache::default(), &mut ArchiveChunks::new())
        .unwrap()
}

#[test]
fn patterns_match_as_in_a_shell() {
    let dir = tempfile::tempdir().unwrap();
    for path in [".h.py", "a.py", "a1.txt", "b[.txt", "d/b.py", "d/e/c.py", "数.py"] {
        write(dir.path(), path, "");
    }
    let cases: [(&str, &[&str]); 8] = [
        ("*.py", &["a.py", "数.py"]),
        ("?.py", &["a.py", "数.py"]),
        (".*", &[".h.py"]),
        ("**/*.py", &["a.py", "d/b.py", "d/e/c.py", "数.py"]),
        ("*/**/c.*", &["d/e/c.py"]),
        ("*/", &["d/b.py", "d/e/c.py"]),
        ("[!b-z][0-9]*", &["a1.txt"]),
        ("*[.txt", &["b[.txt"]),
    ];
    for (pattern, expected) in cases {
        assert_eq!(files(&Selection { pattern: Some(pattern), ..whole(dir.path()) }), expected, "{pattern}");
    }
    assert_eq!(["a/b/*/c", "/*", "*"].map(split_pattern), [("a/b", "*/c"), ("/", "*"), ("", "*")]);
}

#[test]
fn ignore_files_apply_however_they_were_saved_but_not_to_a_named_input() {
    let dir = tempfile::tempdir().unwrap();
    for path in [".git/HEAD", "a.log", "keep.log", "data/x.csv", "src/key", "src/main.log", "src/main.py"] {
        write(dir.path(), path, "");
    }
    write(dir.path(), ".gitignore", "\u{feff}*.log\r\n.*ignore\r\n");
    let utf16 = "\u{feff}!keep.log\r\nkey\r\ndata/*".encode_utf16().flat_map(u16::to_le_bytes);
    write(dir.path(), IGNORE_FILE, utf16.collect::<Vec<u8>>());
    assert_eq!(files(&whole(dir.path())), ["keep.log", "src/main.py"]);
    let named = |name| files(&Selection { base: dir.path(), is_named: true, ..whole(&dir.path().join(name)) });
    assert_eq!(named("src"), ["main.log", "main.py"]);
    assert_eq!(named("data"), ["x.csv"]);
}

#[test]
fn the_ignore_files_of_skypilot_and_dstack_only_leave_out_more() {
    let dir = tempfile::tempdir().unwrap();
    for path in ["a.cfg", "b.cfg", "c.cfg", "a.log", "src/key", "src/main.py"] {
        write(dir.path(), path, "");
    }
    write(dir.path(), ".gitignore", "*.log\n.*ignore\n");
    write(dir.path(), ".skyignore", "*.cfg\n!b.cfg\n!a.log\n");
    write(dir.path(), "src/.dstackignore", "key\n");
    write(dir.path(), IGNORE_FILE, "!c.cfg\n");

    assert_eq!(files(&whole(dir.path())), ["b.cfg", "c.cfg", "src/main.py"]);
}

/// A project with credentials, and with files that only look like them.
fn project_with_credentials() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for path in [".env", ".aws/credentials", "lib/.netrc", "lib/huggingface/token", "lib/prod.env"] {
        write(dir.path(), path, "secret");
    }
    for path in [".ssh/id", "certs/tls.key", "lib/deploy.pem"] {
        write(dir.path(), path, "-----BEGIN PRIVATE KEY-----\n");
    }
    for path in [".env.example", ".ssh/id.pub", "certs/ca.pem", "lib/.env/site.py", "lib/huggingface/model"] {
        write(dir.path(), path, "public");
    }
    dir
}

fn credentials(selection: &Selection<'_>) -> String {
    let paths = scan(selection).unwrap().credentials;
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn credentials_are_left_out_and_listed_but_their_public_parts_are_sent() {
    let dir = project_with_credentials();
    let public = [".env.example", ".ssh/id.pub", "certs/ca.pem", "lib/.env/site.py", "lib/huggingface/model"];
    assert_eq!(files(&whole(dir.path())), public);

    let all =
        ".aws/credentials .env .ssh/id certs/tls.key lib/.netrc lib/deploy.pem lib/huggingface/token lib/prod.env";
    assert_eq!(credentials(&whole(dir.path())), all);

    write(dir.path(), IGNORE_FILE, "*\n!*/\n!**\n!lib/\n!lib/**\n");
    assert_eq!(credentials(&whole(dir.path())), all);
}

#[test]
fn a_credential_is_sent_if_it_or_its_folder_of_keys_is_named() {
    let dir = project_with_credentials();
    let named = |name, pattern| credentials(&Selection { pattern, ..Selection::named(&dir.path().join(name)) });
    assert_eq!([".aws", ".ssh", "certs"].map(|name| named(name, None)), ["", "", ""]);
    assert_eq!(named("lib/huggingface", None), "token");
    assert_eq!(named("lib", Some("*")), "deploy.pem huggingface/token prod.env");
    assert_eq!(named("lib", Some("*.pem")), "");

    write(dir.path(), IGNORE_FILE, "!/.env\r\n!.aws/\r\n!.ssh/id\r\n!*.env\r\n");
    let arguments = ["certs", "lib", "lib/deploy.pem"].map(Into::into);
    let selection = Selection { arguments: &arguments, ..whole(dir.path()) };
    assert_eq!(credentials(&selection), "lib/.netrc lib/huggingface/token");
}

#[test]
fn a_followed_link_does_not_hide_a_credential() {
    let dir = project_with_credentials();
    write(dir.path(), "job/main.py", "");
    std::os::unix::fs::symlink("../.aws", dir.path().join("job/cloud")).unwrap();
    std::os::unix::fs::symlink("../.env", dir.path().join("job/settings")).unwrap();

    let listing = list(&whole(&dir.path().join("job")), true).unwrap();
    assert_eq!(listing.scan.credentials, ["cloud/credentials", "settings"].map(Path::new));
    assert_eq!(listing.followed, [Path::new("cloud")]);
}

#[test]
fn a_link_that_leaves_the_folder_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "secret", "");
    let folder = dir.path().join("src");
    for target in [Path::new("../secret"), Path::new("../absent"), &dir.path().join("secret")] {
        write(&folder, "a", "");
        std::os::unix::fs::symlink(target, folder.join("link")).unwrap();
        assert!(matches!(scan(&whole(&folder)), Err(ArchiveError::Unsafe { .. })), "{target:?}");
        fs::remove_dir_all(&folder).unwrap();
    }
}

#[test]
fn the_parts_of_a_random_tree_rebuild_it() {
    for seed in 0..40 {
        let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        random_tree(from.path(), seed);
        write(from.path(), "large", vec![seed as u8; 300_000]);
        fs::set_permissions(from.path().join("large"), PermissionsExt::from_mode(0o751)).unwrap();
        let (manifest, parts) = parts_of(from.path());
        let manifest = bytes_of(&manifest);
        assert!(Manifest::is_manifest(&manifest));
        let manifest = Manifest::parse(&manifest).unwrap();
        let content = |digest| bytes_of(parts.iter().find(|part| part.digest == digest).unwrap());
        assert_eq!(manifest.files.len(), 1);
        write(to.path(), &manifest.files[0].path, content(manifest.files[0].digest));
        for archive in &manifest.archives {
            assert!(!Manifest::is_manifest(&content(archive.digest)[..512]));
            unpack(&content(archive.digest)[..], to.path(), ".", &UnpackOptions::default()).unwrap();
        }
        assert_eq!(snapshot(to.path()), snapshot(from.path()), "seed {seed}");
    }
}

#[test]
fn the_index_restores_times_and_is_all_that_a_touch_changes() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut paths: Vec<String> = (0..700).map(|number| format!("src/a b\n{number}")).collect();
    paths.iter().for_each(|path| write(from.path(), path, ""));
    paths.push("src".to_owned());
    // An entry that is left out must not shift the times of the others.
    write(from.path(), ".env", "");
    let before = parts_of(from.path()).0.digest;
    let time = std::time::UNIX_EPOCH + std::time::Duration::new(1_700_000_000, 5);
    fs::File::open(from.path().join(&paths[9])).unwrap().set_modified(time).unwrap();
    let mut index = FileIndex::default();
    index.set_source(from.path());
    index.add_file("absent/file", before, None);
    let (manifest, parts) = list(&whole(from.path()), false)
        .unwrap()
        .split(".", &mut index, &|_| (), &mut DigestCache::default(), &mut ArchiveChunks::new())
        .unwrap();
    assert_eq!(manifest.digest, before);
    for archive in parts.iter().map(bytes_of).chain([index.to_bytes()]) {
        unpack(&archive[..], to.path(), ".", &UnpackOptions::default()).unwrap();
    }
    for path in paths {
        let [sent, found] = [&from, &to].map(|root| root.path().join(&path).metadata().unwrap().modified().unwrap());
        assert_eq!(found, sent, "{path}");
    }
    fs::remove_file(from.path().join(".env")).unwrap();
    assert_eq!(snapshot(to.path()), snapshot(from.path()));
    assert_eq!(FileIndex::read(&bytes_of(&parts[0])[..]).unwrap(), None);
    assert_eq!(FileIndex::read(&index.to_bytes()[..]).unwrap(), Some(index));
}

#[test]
fn one_change_alters_at_most_two_parts() {
    let dir = tempfile::tempdir().unwrap();
    (0..1500).for_each(|number| write(dir.path(), &number.to_string(), number.to_string()));
    let digests = || parts_of(dir.path()).1.iter().map(|part| part.digest).collect::<BTreeSet<_>>();
    let (mut random, mut before) = (StdRng::seed_from_u64(1), digests());
    assert!(before.len() > 3, "{}", before.len());
    for round in 0..6 {
        let name = random.random_range(0..3000).to_string();
        write(dir.path(), &name, vec![1; round * 40_000]);
        let after = digests();
        assert!((1..=2).contains(&after.difference(&before).count()), "{name}");
        before = after;
    }
}

#[test]
fn a_file_that_shrinks_is_named_and_one_that_grows_is_sent_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), "log", "one");
    let part = parts_of(dir.path()).1.remove(0);
    write(dir.path(), "log", "one, two");
    bytes_of(&part);
    assert_eq!(part.content.changed_files().count(), 1);
    write(dir.path(), "log", "");
    assert!(part.content.write_to(&mut Vec::new()).unwrap_err().to_string().contains("log\": changed"));
}

#[test]
fn a_manifest_is_accepted_only_if_its_files_stay_inside_and_apart() {
    let (mut random, mut accepted) = (StdRng::seed_from_u64(2), 0);
    for _ in 0..2000 {
        let paths = [(); 2].map(|()| {
            let names =
                (0..random.random_range(1..4)).map(|_| ["a", "b", "数", "..", ".", ""][random.random_range(0..6)]);
            names.collect::<Vec<_>>().join("/")
        });
        let digest = ContentDigest::of(b"");
        let file = |path: &String| FilePart { path: path.clone(), digest, size_bytes: u64::MAX, executable: false };
        let manifest = Manifest::new(Vec::new(), paths.iter().map(file).collect());
        let is_plain = |path: &String| path.split('/').all(|name| ["a", "b", "数"].contains(&name));
        let overlap = Path::new(&paths[0]).starts_with(&paths[1]) || Path::new(&paths[1]).starts_with(&paths[0]);
        let expected = (paths.iter().all(is_plain) && !overlap).then_some(manifest.clone());
        assert_eq!(manifest.parts_bytes(), u64::MAX);
        accepted += usize::from(expected.is_some());
        assert_eq!(Manifest::parse(&manifest.to_bytes()).ok(), expected, "{paths:?}");
    }
    assert!(accepted > 50);
    let part = ArchivePart { digest: ContentDigest::of(b""), size_bytes: 0 };
    assert!(Manifest::parse(&Manifest::new(vec![part; PARTS_MAX + 1], Vec::new()).to_bytes()).is_err());
    assert!(Manifest::parse(br#"{"causeway_folder": 2}"#).is_err());
}
