//! Manifests, their tar streams, and the encryption of chunks.

use super::*;
use crate::chunks::Chunker;
use std::collections::HashMap;
use std::sync::Mutex;

#[derive(Default)]
struct Memory(Mutex<HashMap<Chunk, Vec<u8>>>);

impl ChunkSink for Memory {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        self.0.lock().unwrap().insert(*chunk, bytes.to_vec());
        Ok(())
    }
}

impl ChunkSource for Memory {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        self.0.lock().unwrap().get(chunk).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = ChunkKey([1; 32]).encrypt(&vec![0; length]).unwrap();
    bytes.truncate(length);
    bytes
}

fn entry(path: &str) -> Entry {
    Entry::new(path.into(), 0o640, 1_700_000_000, Content::Folder)
}

fn archive_of(manifest: &FolderManifest, chunks: &Memory, threads: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_archive(manifest, chunks, threads, |tar| tar.read_to_end(&mut bytes))?;
    Ok(bytes)
}

#[test]
fn a_folder_reads_back_as_a_tar_archive_with_the_same_entries() {
    let long = "n".repeat(200);
    let lengths = [("empty", 0), ("small", 513), ("large", 5 << 20), (long.as_str(), 512), ("edge", 256 << 10)];
    let files = lengths.map(|(name, length)| (name, noise(length)));

    let chunks = Memory::default();
    let mut writer = FolderWriter::new(&chunks, 3);
    writer.add(Entry { is_inherited: true, ..entry("folder") }).unwrap();
    for (name, bytes) in &files {
        writer.add_file(Entry { writer: Some(7), ..entry(name) }, &mut bytes.as_slice()).unwrap();
    }
    writer.add(Entry { content: Content::Link(long.clone().into()), ..entry("link") }).unwrap();
    let manifest = writer.finish().unwrap();
    assert_eq!(FolderManifest::parse(manifest.as_bytes().to_vec()).unwrap(), manifest);

    let archive = archive_of(&manifest, &chunks, 3).unwrap();
    assert_eq!(archive.len() as u64, manifest.archive_bytes());
    assert!(archive == archive_of(&manifest, &chunks, 1).unwrap());

    let dir = tempfile::tempdir().unwrap();
    crate::archive::unpack(archive.as_slice(), dir.path(), ".", &Default::default()).unwrap();
    for (name, bytes) in &files {
        assert!(std::fs::read(dir.path().join(name)).unwrap() == *bytes, "{name}");
    }

    let mut again = FolderWriter::new(&chunks, 1);
    again.add_archive(&mut archive.as_slice()).unwrap();
    assert_eq!(again.finish().unwrap(), manifest);

    chunks.0.lock().unwrap().remove(&manifest.chunks()[1]);
    assert_eq!(archive_of(&manifest, &chunks, 3).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn a_changed_small_file_changes_one_pack() {
    let chunks = Memory::default();
    let save = |changed: u32| {
        let mut writer = FolderWriter::new(&chunks, 2);
        for number in 0..40_000_u32 {
            let content = if number == changed { u32::MAX } else { number };
            writer.add_file(entry(&format!("d/{number}")), &mut content.to_be_bytes().as_slice()).unwrap();
        }
        writer.finish().unwrap()
    };

    let first = save(u32::MAX);
    let second = save(20_000);
    let packs = first.chunks();
    assert!((10..200).contains(&packs.len()), "{}", packs.len());
    assert_eq!(second.chunks().iter().filter(|pack| !packs.contains(pack)).count(), 1);
    assert_eq!(first.entries().zip(second.entries()).filter(|(a, b)| !a.content.is_same(&b.content)).count(), 1);
    assert_eq!(archive_of(&second, &chunks, 4).unwrap().len(), 40_001 * 1024);
}

#[test]
fn files_are_cut_where_uploads_are() {
    let content = noise(20 << 20);
    let mut chunker = Chunker::default();
    chunker.update(&content);

    let expected: Vec<Chunk> = chunker.finish().iter().collect();
    assert_eq!(cut(&mut content.as_slice(), &Memory::default(), 2).unwrap(), expected);
}

#[test]
fn invalid_manifests_are_refused() {
    let mut manifest = FolderManifest::default();
    for path in ["", "/etc", "a/../../b", "a\0b"] {
        assert!(manifest.push(&entry(path)).is_err(), "{path:?}");
    }

    let packed = |offset| Content::Packed { pack: Chunk::of(b"abc"), offset, file: Chunk::of(b"bc") };
    assert!(manifest.push(&Entry { content: packed(2), ..entry("a") }).is_err());
    manifest.push(&Entry { content: packed(1), ..entry("a") }).unwrap();

    let bytes = manifest.as_bytes();
    for length in (0..bytes.len()).filter(|length| *length != FolderManifest::default().as_bytes().len()) {
        assert!(FolderManifest::parse(bytes[..length].to_vec()).is_err(), "{length}");
    }
}

#[test]
fn an_object_opens_only_unchanged_and_with_its_key() {
    let key = ChunkKey([1; 32]);
    let object = key.encrypt(b"weights").unwrap();
    assert_eq!(object.len() as u64, 7 + OBJECT_OVERHEAD_BYTES);
    assert_eq!(key.decrypt(object.clone()).unwrap(), b"weights");
    assert!(ChunkKey([2; 32]).decrypt(object.clone()).is_err());

    for at in 0..object.len() {
        let mut changed = object.clone();
        changed[at] ^= 1;
        assert!(key.decrypt(changed).is_err() && key.decrypt(object[..at].to_vec()).is_err(), "{at}");
    }
}
