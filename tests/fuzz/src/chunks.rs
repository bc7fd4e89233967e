//! Checkpoints and outputs in chunks, as ranks and storage engines send them.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `m` | a folder manifest |
//! | `d` | a descriptor |
//! | `t` | a tar archive to be cut into chunks |
//! | `l` | the chunks in a request to the store |
//! | `o` | a chunk, and edits to its encrypted object |

use crate::{Target, edited, parts, tagged};
use adapter_contract::sync::lock;
use adapter_files::chunks::CHUNK_BYTES_MAX;
use adapter_files::delivery::{Descriptor, content_bytes};
use adapter_files::store::{
    Chunk, ChunkKey, ChunkSink, ChunkSource, Content, Entry, FolderManifest, FolderWriter, OBJECT_OVERHEAD_BYTES,
    decode_chunks, encode_chunks, read_archive,
};
use std::collections::BTreeMap;
use std::io;
use std::path::Component;
use std::sync::Mutex;

pub(crate) const TARGET: Target = Target {
    name: "chunks",
    seeds,
    words: "\n==\n|../|./|//|\0\x40\0\0|rank-|inherited|././@LongLink|\"file\"|\"left_behind\"|\"output\"|null",
    check: |input| match input {
        [b'm', bytes @ ..] => manifest(bytes),
        [b'd', bytes @ ..] => descriptor(bytes),
        [b't', bytes @ ..] => archive(&with_checksums(bytes)),
        [b'l', bytes @ ..] => list(bytes),
        [b'o', bytes @ ..] => object(bytes),
        _ => false,
    },
};

/// A short manifest can describe gigabytes. Its tar stream is generated only up to this size.
const STREAM_BYTES_MAX: u64 = 1 << 20;
const BLOCK_BYTES: usize = 512;

const HEADER: &str =
    r#"{"kind":"folder","parts":[{"rank":1,"name":{"checkpoint":2}}],"size_bytes":13,"saves":2,"shard_holders":[1]}"#;

fn seeds() -> Vec<Vec<u8>> {
    let chunks = [Chunk::of(b"weights"), Chunk::of(b"bias")];
    let packed = Content::Packed { pack: chunks[0], offset: 1, file: Chunk::of(b"ei") };
    let long_path = format!("step-3/{}", "n".repeat(100));
    let entry = |path: &str, content: Content| Entry::new(path.into(), 0o755, 1_800_000_000, content);

    let mut folder = FolderManifest::default();
    for entry in [
        entry("step-3", Content::Folder),
        Entry { writer: Some(1), ..entry("step-3/shard-1", Content::File(chunks.to_vec())) },
        Entry { is_inherited: true, ..entry(&long_path, packed) },
        entry("latest", Content::Link("step-3".into())),
    ] {
        folder.push(&entry).expect("a valid entry");
    }

    let head = format!("\0causeway descriptor v1\n{HEADER}\n");
    vec![
        tagged(b'm', folder.as_bytes()),
        tagged(b'm', folder.to_version_1().expect("a short manifest").as_bytes()),
        tagged(b'd', [head.as_bytes(), folder.to_version_1().expect("a short manifest").as_bytes()].concat()),
        tagged(b't', tar_stream(&folder, &Filler)),
        tagged(b'l', encode_chunks(&chunks)),
        tagged(b'o', "weights\n==\n\x01\0\x20"),
    ]
}

/// Provides bytes of the right length for any chunk.
struct Filler;

impl ChunkSource for Filler {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        Ok(vec![chunk.digest.0[0]; chunk.size_bytes as usize])
    }
}

#[derive(Default)]
struct MemoryStore(Mutex<BTreeMap<Chunk, Vec<u8>>>);

impl ChunkSink for MemoryStore {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        chunk.verify(bytes).expect("the writer has hashed it");
        lock(&self.0).insert(*chunk, bytes.to_vec());
        Ok(())
    }
}

impl ChunkSource for MemoryStore {
    fn get(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        lock(&self.0).get(chunk).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// Generates the stream, which has the length that the manifest announces.
fn tar_stream(folder: &FolderManifest, source: &dyn ChunkSource) -> Vec<u8> {
    let mut stream = Vec::new();
    read_archive(folder, source, 1, |reader| reader.read_to_end(&mut stream)).expect("all chunks are there");
    assert_eq!(stream.len() as u64, folder.archive_bytes());
    stream
}

fn import(mut stream: &[u8], store: &MemoryStore) -> io::Result<FolderManifest> {
    let mut writer = FolderWriter::new(store, 1);
    writer.add_archive(&mut stream)?;
    writer.finish()
}

/// Paths stay inside the folder, and the entries round-trip with their totals.
fn check_entries(folder: &FolderManifest) {
    let mut rebuilt = FolderManifest::default();
    for (position, entry) in folder.positioned_entries() {
        let is_inside = entry.path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
        assert!(is_inside, "{entry:?}");
        assert_eq!(folder.entry_at(position).as_ref(), Some(&entry));
        assert_eq!(entry.tar_header().len() as u64, entry.header_bytes());
        rebuilt.push(&entry).expect("it was accepted once");
    }

    // The bytes may differ, because a manifest of version 1 is rebuilt as version 2.
    assert!(rebuilt.entries().eq(folder.entries()));
    assert_eq!(rebuilt.entry_count(), folder.entry_count());
    assert_eq!(rebuilt.file_bytes(), folder.file_bytes());
    assert_eq!(rebuilt.archive_bytes(), folder.archive_bytes());
}

/// A folder is named by its tar stream, so cutting that stream into chunks again must not change it.
fn check_stream(folder: &FolderManifest, source: &dyn ChunkSource) {
    let stream = tar_stream(folder, source);
    let store = MemoryStore::default();
    let imported = import(&stream, &store).expect("its own stream");

    assert!(imported.entries().map(|entry| entry.path).eq(folder.entries().map(|entry| entry.path)));
    assert!(tar_stream(&imported, &store) == stream, "the stream has changed");
}

fn manifest(bytes: &[u8]) -> bool {
    let Ok(folder) = FolderManifest::parse(bytes.to_vec()) else { return false };
    check_entries(&folder);

    let stored_bytes: u64 = folder.chunks().iter().map(|chunk| chunk.size_bytes).sum();
    if stored_bytes.max(folder.archive_bytes()) <= STREAM_BYTES_MAX {
        check_stream(&folder, &Filler);
    }
    true
}

/// A descriptor round-trips, and its size is the same if only the header is read.
fn descriptor(bytes: &[u8]) -> bool {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("part");
    std::fs::write(&path, bytes).expect("the folder is writable");

    let Ok(Some(read)) = Descriptor::read(&path) else { return false };
    assert_eq!(content_bytes(&path), Some(read.header.size_bytes));
    check_entries(&read.manifest);

    read.write(&path).expect("the folder is writable");
    let again = Descriptor::read(&path).expect("its own file").expect("a descriptor");
    assert_eq!(again.header, read.header);
    assert_eq!(again.manifest.to_version_1().ok(), read.manifest.to_version_1().ok());
    true
}

/// Corrects the checksum of each tar header, so that mutations get past it.
fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    let mut stream = bytes.to_vec();
    for block in stream.as_chunks_mut::<BLOCK_BYTES>().0 {
        let mut header = tar::Header::new_old();
        *header.as_mut_bytes() = *block;
        if header.as_gnu().is_some() || header.as_ustar().is_some() {
            header.set_cksum();
            *block = *header.as_bytes();
        }
    }
    stream
}

/// The files are no larger than their archive, and all their chunks are stored.
fn archive(stream: &[u8]) -> bool {
    let store = MemoryStore::default();
    let Ok(folder) = import(stream, &store) else { return false };

    assert!(folder.file_bytes() <= stream.len() as u64);
    check_entries(&folder);
    check_stream(&folder, &store);
    true
}

fn list(bytes: &[u8]) -> bool {
    let Ok(chunks) = decode_chunks(bytes) else { return false };
    assert!(chunks.iter().all(|chunk| (1..=CHUNK_BYTES_MAX as u64).contains(&chunk.size_bytes)));
    assert_eq!(encode_chunks(&chunks), bytes);
    true
}

/// Only the unaltered object decrypts, and only with its key.
fn object(input: &[u8]) -> bool {
    let mut pieces = parts(input);
    let plain = pieces.next().unwrap_or_default();
    let edits = pieces.next().unwrap_or_default();

    let key = ChunkKey([1; 32]);
    let stored = key.encrypt(plain).expect("the system has random numbers");
    assert_eq!(stored.len() as u64, plain.len() as u64 + OBJECT_OVERHEAD_BYTES);

    let received = edited(&stored, edits);
    let expected = (received == stored).then_some(plain);
    assert_eq!(key.decrypt(received).ok().as_deref(), expected);

    // libFuzzer copies compared values into its inputs, so `plain` may be a true object of the first key.
    let other_key = ChunkKey([2; 32]);
    assert!(other_key.decrypt(plain.to_vec()).is_err());
    assert!(other_key.decrypt(stored).is_err());
    true
}
