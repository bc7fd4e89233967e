//! Folders that runs save: on the disk, in an engine, and on their way to another region.

use super::chunks::Members;
use super::*;
use crate::objects::ObjectStore;
use crate::upkeep::{Sweep, Upkeep};
use adapter_contract::chunks::Restore;
use adapter_files::delivery::restore;
use adapter_files::store::{
    Chunk, ChunkSink, Content, Entry, FolderManifest, FolderWriter, Naming, RunStore, read_archive,
};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, MutexGuard};

pub(super) const LARGE: usize = 8 << 20;

pub(super) fn run(attempt: u32) -> RunKey {
    RunKey { task: TASK, fence: Fence { epoch: Epoch { counter: 1, member: HERE }, attempt } }
}

fn entry(path: &str) -> Entry {
    Entry::new(path.into(), 0o644, 1_700_000_000, Content::Folder)
}

/// Cuts a checkpoint, whose weights follow from `seed`.
pub(super) fn cut(sink: &dyn ChunkSink, seed: u64, step: u64) -> FolderManifest {
    let mut writer = FolderWriter::new(sink, 2);
    writer.add(entry("state")).unwrap();
    writer.add_file(entry("state/config"), &mut b"layers: 2".as_slice()).unwrap();
    writer.add_file(entry("state/weights"), &mut noise(seed, LARGE + 1).as_slice()).unwrap();
    writer.add_file(entry(&"step".repeat(30)), &mut step.to_string().as_bytes()).unwrap();
    writer.finish().unwrap()
}

/// Saves and pins a checkpoint through the node. Returns its digest and its tar stream.
pub(super) fn save(store: &ArtifactStore, step: u64) -> (ContentDigest, Vec<u8>) {
    let chunks = store.run_store(run(1));
    let manifest = cut(&*chunks, 1, step);
    let (digest, _) = chunks.commit_folder(&manifest, Naming::Manifest).unwrap();
    store.pin(PinOwner::Run(run(1)), [digest], [HERE]).unwrap();

    let mut archive = Vec::new();
    read_archive(&manifest, &*chunks, 2, |tar| tar.read_to_end(&mut archive)).unwrap();
    (digest, archive)
}

#[derive(Debug, Default)]
pub(super) struct MemoryEngine {
    objects: Mutex<BTreeMap<String, Vec<u8>>>,
    pub is_down: AtomicBool,
    pub was_full: AtomicBool,
    pub keeps_disk: AtomicBool,
    pub doubts: AtomicUsize,
    is_retiring: AtomicBool,
    reads: AtomicUsize,
}

impl MemoryEngine {
    pub fn objects(&self) -> io::Result<MutexGuard<'_, BTreeMap<String, Vec<u8>>>> {
        if self.is_down.load(Ordering::SeqCst) {
            Err(io::ErrorKind::TimedOut.into())
        } else {
            Ok(self.objects.lock().unwrap())
        }
    }
}

impl ObjectStore for MemoryEngine {
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
        self.objects()?.insert(name.to_owned(), object);
        Ok(())
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        self.objects()?.get(name).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn delete_all(&self, names: &[String]) -> io::Result<()> {
        self.objects()?.retain(|name, _| !names.contains(name));
        Ok(())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        Ok(self.objects()?.keys().filter(|name| name.starts_with(folder)).cloned().collect())
    }

    fn upload_address(&self, name: &str, _: u64) -> Option<String> {
        Some(name.to_owned())
    }

    fn download_address(&self, name: &str) -> Option<String> {
        Some(name.to_owned())
    }

    fn is_retiring(&self) -> bool {
        self.is_retiring.load(Ordering::SeqCst)
    }

    fn keeps_disk(&self) -> bool {
        self.keeps_disk.load(Ordering::SeqCst)
    }

    fn take_shortage(&self) -> bool {
        self.was_full.swap(false, Ordering::SeqCst)
    }

    fn doubts(&self) -> u64 {
        self.doubts.load(Ordering::SeqCst) as u64
    }
}

/// A rank that writes to the engine itself.
struct DirectRank<'a> {
    chunks: Arc<dyn RunStore>,
    engine: &'a MemoryEngine,
    writes_zeros: bool,
}

impl ChunkSink for DirectRank<'_> {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        assert_eq!(self.chunks.offer(&[*chunk])?, [*chunk]);
        let direct = self.chunks.upload_addresses(&[*chunk])?.remove(0).unwrap();
        let written = if self.writes_zeros { vec![0; bytes.len()] } else { bytes.to_vec() };
        self.engine.put(&direct.address, direct.key.encrypt(&written)?)?;
        self.chunks.confirm(&[*chunk])
    }
}

#[test]
fn the_verification_of_a_replaced_checkpoint_ends_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let (digest, _) = save(&kept, 1);

    let mut reads = 0;
    let mut replace = |_| {
        reads += 1;
        kept.release(PinOwner::Run(run(1)), &digest)
    };
    assert!(!kept.verify_paced(&digest, &mut replace).unwrap());
    assert_eq!(reads, 1);

    kept.objects().purge();
    assert!(object_files(&kept).is_empty());
}

#[test]
fn a_folder_counts_towards_its_project_with_what_it_stores() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here");
    let chunks = here.run_store(run(1));

    let mut writer = FolderWriter::new(&*chunks, 2);
    for name in ["best", "last"] {
        writer.add_file(entry(name), &mut noise(1, LARGE).as_slice()).unwrap();
    }
    let (digest, size_bytes) = chunks.commit_folder(&writer.finish().unwrap(), Naming::Manifest).unwrap();
    here.count_for("vision", digest);

    assert!(size_bytes > 2 * LARGE as u64);
    assert_eq!(here.project_bytes().used("vision") >> 20, LARGE as u64 >> 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_save_stores_and_sends_only_what_changed() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let fetcher = Members::of(&[(THERE, &there)]).fetcher(&here);

    let (first, _) = save(&there, 1);
    assert!(fetcher.fetch(THERE, TASK, first, u64::MAX).await.unwrap().bytes > LARGE as u64);
    here.pin(PinOwner::Task(TASK), [first], []).unwrap();
    let count = object_files(&there).len();

    let (second, archive) = save(&there, 2);
    assert_eq!(fetcher.fetch(THERE, TASK, second, archive.len() as u64).await.unwrap().bytes, 10);
    assert_eq!([&there, &here].map(|store| object_files(store).len()), [count + 1; 2]);

    here.release(PinOwner::Task(TASK), &first).unwrap();
    assert_eq!(object_files(&here).len(), count);
    assert!(read(&store(&dir, "here"), &second).await == archive);

    // A repair also replaces the damage that no reader has reached.
    let damaged = &here.read_table(&second).unwrap().rows[..2];
    for (_, id) in damaged {
        let mut object = std::fs::read(here.objects().path(*id)).unwrap();
        object[0] ^= 1;
        std::fs::write(here.objects().path(*id), object).unwrap();
    }
    assert!(io::copy(&mut here.reader(&second).unwrap(), &mut io::sink()).is_err());

    let repair = fetcher.fetch(THERE, TASK, second, u64::MAX).await.unwrap();
    assert_eq!(repair.bytes, damaged.iter().map(|(chunk, _)| chunk.size_bytes).sum::<u64>());
    assert!(read(&here, &second).await == archive);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_list_covers_a_folders_archive_and_an_upload_of_that_is_its_twin() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "kept");
    let (digest, archive) = save(&kept, 1);

    let mut rest = archive.as_slice();
    for chunk in kept.list_for_client(&digest).unwrap().iter() {
        chunk.verify(rest.split_off(..chunk.size_bytes as usize).unwrap()).unwrap();
    }
    assert!(rest.is_empty());

    let upload = kept.put_reader(&mut archive.as_slice()).unwrap().digest;
    assert_eq!(kept.twins(&[upload]), [(upload, digest)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_gets_the_digest_of_its_archive_without_a_copy() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let (digest, archive) = save(&there, 1);
    let objects = object_files(&there);
    assert_eq!(there.known_archive(&digest), None);

    let second = there.as_archive(&digest).unwrap();
    assert_eq!(second, Stored { digest: ContentDigest::of(&archive), size_bytes: archive.len() as u64 });
    assert_eq!((there.known_archive(&digest), object_files(&there)), (Some(second), objects));

    there.pin(PinOwner::Task(TASK), [second.digest], [HERE]).unwrap();
    Members::of(&[(THERE, &there)]).fetcher(&here).fetch(THERE, TASK, second.digest, u64::MAX).await.unwrap();
    assert!(read(&here, &second.digest).await == archive);
    there.unpin(PinOwner::Task(TASK)).unwrap();

    // An open reader outlasts both names.
    let source = there.source(&digest).unwrap().unwrap();
    there.release(PinOwner::Run(run(1)), &digest).unwrap();
    assert_eq!(there.stats().count, 0);
    for at in [0, 511, 1030, 1 << 20, LARGE + 2000, archive.len() - 700] {
        assert_eq!(source.read_range(at as u64, 700).unwrap(), archive[at..at + 700], "{at}");
    }
}

#[test]
fn a_run_knows_only_its_own_chunks_and_those_shared_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let (digest, _) = save(&store(&dir, "a"), 1);
    let kept = store(&dir, "a");
    let manifest = kept.share_with_run(run(2), &digest).unwrap().unwrap();
    let chunks = manifest.chunks();
    for attempt in [1, 2] {
        assert_eq!(kept.run_store(run(attempt)).offer(&chunks).unwrap(), []);
    }

    let other = kept.run_store(run(3));
    assert_eq!(other.offer(&chunks).unwrap(), chunks);
    assert_eq!(other.put(&chunks[0], b"other bytes").unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert_eq!(other.confirm(&chunks).unwrap_err().kind(), io::ErrorKind::NotFound);
    assert_eq!(other.get(&chunks[0]).unwrap_err().kind(), io::ErrorKind::NotFound);
    assert!(other.get_object(&chunks[0]).is_none());
    assert_eq!(other.commit_folder(&manifest, Naming::Manifest).unwrap_err().kind(), io::ErrorKind::NotFound);

    // What it has not committed goes with it.
    let before = object_files(&kept);
    other.put(&Chunk::of(b"new"), b"new").unwrap();
    assert_eq!(object_files(&kept).len(), before.len() + 1);
    kept.unpin(PinOwner::Run(run(3))).unwrap();
    assert_eq!(object_files(&kept), before);
}

#[test]
fn a_rank_decrypts_what_it_restores_and_the_node_learns_of_damage() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let (digest, _) = save(&kept, 1);
    let chunks = kept.share_with_run(run(1), &digest).unwrap().unwrap().chunks();
    assert!(kept.run_store(run(1)).get_object(&chunks[1]).is_some());

    let checkpoint = Restore { digest, ranks: 1, own_shards: false, is_shared: false };
    let stage = |name: &str| restore::stage(&dir.path().join(name), 0, &checkpoint, &*kept.link_for(run(1)));
    stage("first").unwrap();
    assert!(std::fs::read(dir.path().join("first/files/state/weights")).unwrap() == noise(1, LARGE + 1));

    let path = kept.objects().path(kept.objects().keys.shared_id(&chunks[1]));
    let mut object = std::fs::read(&path).unwrap();
    object[0] ^= 1;
    std::fs::write(path, object).unwrap();
    assert_eq!(stage("second").unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(!kept.has(&digest));
}

#[test]
fn ranks_save_past_the_node_and_cannot_damage_other_runs() {
    let dir = tempfile::tempdir().unwrap();
    let (kept, engine) = (store(&dir, "a"), Arc::new(MemoryEngine::default()));
    kept.set_engine(engine.clone());

    let [sound, faulty] = [1, 2].map(|attempt| {
        let rank = DirectRank { chunks: kept.run_store(run(attempt)), engine: &engine, writes_zeros: attempt == 2 };
        let manifest = cut(&rank, 1, 1);
        let (digest, _) = rank.chunks.commit_folder(&manifest, Naming::Manifest).unwrap();
        assert!(rank.chunks.upload_addresses(&manifest.chunks()).unwrap().iter().all(Option::is_none));
        digest
    });
    assert_eq!((engine.reads.load(Ordering::SeqCst), object_files(&kept).len()), (0, 0));
    assert_eq!([faulty, sound].map(|digest| kept.verify(&digest).unwrap()), [false, true]);

    kept.set_keep_deleted_ms(0);
    kept.collect(SystemTime::now() + Duration::from_secs(25 * 3600), Retention::default()).unwrap();
    Upkeep::new(kept).purge(&|| Ok(())).unwrap();
    assert!(engine.objects().unwrap().is_empty());
}

#[tokio::test]
async fn an_engine_that_is_down_loses_nothing_and_chunks_move_both_ways() {
    let dir = tempfile::tempdir().unwrap();
    let (kept, engine) = (store(&dir, "a"), Arc::new(MemoryEngine::default()));
    kept.set_engine(engine.clone());
    let maintain = |store: &ArtifactStore| Upkeep::new(store.clone()).maintain(false, &|| Ok(()));

    engine.is_down.store(true, Ordering::SeqCst);
    let (digest, archive) = save(&kept, 1);
    engine.is_down.store(false, Ordering::SeqCst);
    maintain(&kept).unwrap();
    assert!(object_files(&kept).is_empty() && read(&kept, &digest).await == archive);

    engine.is_down.store(true, Ordering::SeqCst);
    assert!(kept.verify(&digest).is_err() && maintain(&kept).is_err() && kept.has(&digest));
    engine.is_down.store(false, Ordering::SeqCst);

    let (name, object) = engine.objects().unwrap().pop_first().unwrap();
    maintain(&kept).unwrap();
    assert!(!kept.has(&digest));
    engine.put(&name, object).unwrap();
    maintain(&kept).unwrap();
    assert!(kept.has(&digest));

    engine.is_retiring.store(true, Ordering::SeqCst);
    let kept = store(&dir, "a");
    kept.set_engine(engine.clone());
    maintain(&kept).unwrap();
    assert!(!engine.objects().unwrap().is_empty() && read(&store(&dir, "a"), &digest).await == archive);
}

#[tokio::test]
async fn chunks_outlast_a_start_with_the_wrong_key_and_a_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let (digest, archive) = save(&store(&dir, "a"), 1);
    let key = std::fs::read(key_of(&dir, "a")).unwrap();

    std::fs::write(key_of(&dir, "a"), [7; 32]).unwrap();
    let kept = store(&dir, "a");
    kept.survey(Sweep::Everywhere, &|| Ok(())).unwrap();
    assert!(!kept.has(&digest));

    std::fs::write(key_of(&dir, "a"), [[7; 32].as_slice(), &key].concat()).unwrap();
    assert!(read(&store(&dir, "a"), &digest).await == archive);
}

#[tokio::test]
async fn golden_folder() {
    golden::exact("messages/folder-layout", &stored_folder(|manifest| manifest.to_version_1().unwrap()));
    golden::exact("messages/folder-layout-2", &stored_folder(|manifest| manifest));
}

/// The two names of a fixed folder, the key of its chunk, and its layout.
fn stored_folder(in_version: fn(FolderManifest) -> FolderManifest) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    drop(store(&dir, "a"));
    std::fs::write(key_of(&dir, "a"), [7; 32]).unwrap();
    let kept = store(&dir, "a");

    let chunks = kept.run_store(run(1));
    let chunk = Chunk::of(b"weights");
    chunks.put(&chunk, b"weights").unwrap();
    let packed = Content::Packed { pack: chunk, offset: 1, file: Chunk::of(b"eight") };
    let mut manifest = FolderManifest::default();
    manifest.push(&Entry { is_inherited: true, ..entry(&"d".repeat(101)) }).unwrap();
    manifest.push(&Entry { content: Content::Link("t".repeat(101).into()), ..entry("link") }).unwrap();
    manifest.push(&Entry { content: Content::File(vec![chunk; 2]), writer: Some(3), ..entry("file") }).unwrap();
    manifest.push(&Entry { content: packed, ..entry("small") }).unwrap();
    let manifest = in_version(manifest);
    let (digest, _) = chunks.commit_folder(&manifest, Naming::Content).unwrap();

    let keys = &kept.objects().keys;
    let name = crate::layout::Folder { salt: keys.salt_of(run(1)), manifest: Arc::new(manifest) }.digest();
    let key = keys.key_of(keys.shared_id(&chunk)).unwrap();
    let layout = kept.open_layout(&digest).unwrap().read(0).unwrap();
    [&digest.0[..], &name.0[..], &key.0[..], &layout[..]].concat()
}
