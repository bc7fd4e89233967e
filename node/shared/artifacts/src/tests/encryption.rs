//! Encryption at rest, as readers of the store see it.

use crate::store::ArtifactStore;
use cpi::ids::ContentDigest;
use node_storage::encrypted::cipher::*;
use node_storage::encrypted::keys::OpenStoreError;
use proptest::prelude::*;
use proptest::sample::Index;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

const PIECE: usize = PIECE_BYTES as usize;

fn open(dir: &Path) -> Result<ArtifactStore, OpenStoreError> {
    ArtifactStore::open(dir.join("artifacts"), &dir.join("key"), 0)
}

fn octets(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at * 31 % 251) as u8).collect()
}

/// Stores `content` and returns its digest and the bytes of its encrypted file.
fn put(store: &ArtifactStore, dir: &Path, content: &[u8]) -> (ContentDigest, Vec<u8>) {
    let (plain, digest) = (dir.join("plain"), ContentDigest::of(content));
    std::fs::write(&plain, content).unwrap();
    store.put_file(&plain, digest).unwrap();
    (digest, std::fs::read(store.path(&digest)).unwrap())
}

/// Overwrites an artifact's file with `file`.
fn replace(store: &ArtifactStore, digest: &ContentDigest, file: &[u8]) {
    std::fs::remove_file(store.path(digest)).unwrap();
    std::fs::write(store.path(digest), file).unwrap();
}

/// Reads an artifact from offset `at` to its end.
fn rest(store: &ArtifactStore, digest: &ContentDigest, at: usize) -> io::Result<Vec<u8>> {
    let source = store.source(digest)?.expect("it is here");
    let mut read = Vec::new();
    loop {
        let piece = source.read((at + read.len()) as u64)?;
        if piece.is_empty() {
            return Ok(read);
        }
        read.extend_from_slice(&piece);
    }
}

/// Lengths near piece boundaries, where off-by-one errors occur.
fn lengths() -> impl Strategy<Value = usize> {
    (0..4_usize, 0..5_usize).prop_map(|(pieces, more)| (pieces * PIECE + more).saturating_sub(2))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_length_reads_back_from_any_offset(length in lengths(), at in any::<Index>()) {
        let dir = tempfile::tempdir().unwrap();
        let (store, content) = (open(dir.path()).unwrap(), octets(length));
        let (digest, file) = put(&store, dir.path(), &content);
        let at = at.index(length + 1);
        prop_assert!(rest(&store, &digest, at).unwrap() == content[at..]);
        prop_assert_eq!((store.size(&digest), store.stats().bytes), (Some(length as u64), length as u64));
        let shown = content.first_chunk::<16>().is_some_and(|begin| file.windows(16).any(|window| window == begin));
        prop_assert!(!shown, "it can be read in the file");
    }

    #[test]
    fn a_modified_truncated_or_extended_file_is_refused(
        length in lengths(), at in any::<Index>(), flip in 1..=u8::MAX, cut in any::<Index>(),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path()).unwrap();
        let (digest, file) = put(&store, dir.path(), &octets(length));
        let mut altered = file.clone();
        altered[at.index(file.len())] ^= flip;
        replace(&store, &digest, &altered);
        prop_assert!(rest(&store, &digest, 0).is_err());
        replace(&store, &digest, &file[..cut.index(file.len())]);
        prop_assert!(store.source(&digest).is_err(), "its length would be wrong");
        replace(&store, &digest, &[file.as_slice(), &[0]].concat());
        prop_assert!(store.source(&digest).is_err(), "its length would be wrong");
    }
}

#[test]
fn swapped_pieces_and_files_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    let (digest, file) = put(&store, dir.path(), &octets(3 * PIECE));
    let (_, other) = put(&store, dir.path(), &octets(3 * PIECE - 1));
    let at = |number| offset_of(number) as usize;
    let swapped = [&file[..at(0)], &file[at(1)..at(2)], &file[at(0)..at(1)], &file[at(2)..]].concat();
    replace(&store, &digest, &swapped);
    assert!(rest(&store, &digest, 0).is_err());
    assert_eq!(
        rest(&store, &digest, 2 * PIECE).unwrap(),
        octets(3 * PIECE)[2 * PIECE..],
        "the last one is in its place"
    );
    replace(&store, &digest, &other);
    assert!(store.source(&digest).is_err(), "the file of another content");
    replace(&store, &digest, &file);
    assert_eq!(rest(&store, &digest, 0).unwrap(), octets(3 * PIECE));
}

#[test]
fn keys_can_be_rotated_and_a_lost_key_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let key = dir.path().join("key");
    let (old, _) = put(&open(dir.path()).unwrap(), dir.path(), b"old");
    let first = std::fs::read(&key).unwrap();
    assert_eq!((first.len(), key.metadata().unwrap().permissions().mode() & 0o777), (32, 0o600));
    std::fs::write(&key, [[7; 32].as_slice(), &first].concat()).unwrap();
    let store = open(dir.path()).unwrap();
    let (new, _) = put(&store, dir.path(), b"new");
    assert_eq!((rest(&store, &old, 0).unwrap(), rest(&store, &new, 0).unwrap()), (b"old".to_vec(), b"new".to_vec()));
    std::fs::write(&key, [7; 32]).unwrap();
    let store = open(dir.path()).unwrap();
    assert!(store.source(&old).is_err() && rest(&store, &new, 0).is_ok());
    std::fs::write(&key, [7; 33]).unwrap();
    assert!(matches!(open(dir.path()), Err(OpenStoreError::KeyLength { .. })));
    std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o640)).unwrap();
    assert!(matches!(open(dir.path()), Err(OpenStoreError::KeyMode { mode: 0o640, .. })));
    std::fs::remove_file(&key).unwrap();
    assert!(matches!(open(dir.path()), Err(OpenStoreError::KeyMissing { .. })));
    std::fs::remove_dir_all(dir.path().join("artifacts")).unwrap();
    open(dir.path()).expect("starts again");
}
