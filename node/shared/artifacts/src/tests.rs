//! Tests of the store and of transfers between two stores.

mod bundles;
mod chunks;
mod crashes;
mod custody;
mod distant_engine;
mod encryption;
mod folders;
mod parts;
mod possession;
mod room;
mod sealed;

use super::*;
use crate::protocol::{Answer, BYTES_FOLLOW, Chunked};
use adapter_contract::contract::RunKey;
use async_trait::async_trait;
use bytes::Bytes;
use cpi::ids::{ContentDigest, Epoch, Fence, MemberId, TaskId};
use futures::TryStreamExt as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt as _;

const TASK: TaskId = TaskId([7; 16]);
const HERE: MemberId = MemberId(1);
const THERE: MemberId = MemberId(2);
/// A size limit above all contents here, and too small for a proof to be tried.
const MAX: u64 = 2 << 20;

fn content(length: usize) -> Bytes {
    (0..length).map(|at| (at * 31 % 251) as u8).collect()
}

/// Bytes in which no chunk repeats.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

    let key = UnboundKey::new(&CHACHA20_POLY1305, &ContentDigest::of(&seed.to_be_bytes()).0).unwrap();
    let nonce = Nonce::assume_unique_for_key([0; 12]);
    let mut bytes = vec![0; length];
    let _tag = LessSafeKey::new(key).seal_in_place_separate_tag(nonce, Aad::empty(), &mut bytes).unwrap();
    bytes
}

/// Stores `bytes` as one file, whatever their size.
fn put_whole(store: &ArtifactStore, bytes: &[u8]) -> ContentDigest {
    store.put_whole(bytes, None).unwrap().digest
}

/// The files in `objects/`.
fn object_files(store: &ArtifactStore) -> std::collections::BTreeSet<std::path::PathBuf> {
    let entries = |folder| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    entries(store.root().join("objects")).flat_map(entries).collect()
}

fn store(dir: &tempfile::TempDir, name: &str) -> ArtifactStore {
    ArtifactStore::open(dir.path().join(name), &key_of(dir, name), 0).unwrap()
}

fn key_of(dir: &tempfile::TempDir, name: &str) -> std::path::PathBuf {
    dir.path().join(name).with_extension("key")
}

async fn read(store: &ArtifactStore, digest: &ContentDigest) -> Vec<u8> {
    let content = store.open_content(digest).await.unwrap().expect("it is here");
    content.into_stream().try_collect::<Vec<Bytes>>().await.unwrap().concat()
}

fn files(dir: &tempfile::TempDir, name: &str) -> usize {
    std::fs::read_dir(dir.path().join(name).join("partial")).unwrap().count()
}

/// A member that serves its store over a pipe. It can interrupt the first streams or send wrong content.
struct Peer {
    server: ArtifactServer,
    streams: AtomicUsize,
    break_after: Option<usize>,
    lie: bool,
}

#[async_trait]
impl StreamOpener for Peer {
    async fn open_stream(&self, _: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        let number = self.streams.fetch_add(1, Ordering::SeqCst);
        let (ours, mut theirs) = tokio::io::duplex(4096);
        let server = self.server.clone();
        if self.lie {
            tokio::spawn(async move {
                let _ = Answer::Here { size_bytes: 5 }.write(&mut theirs).await;
                let _ = theirs.write_u8(BYTES_FOLLOW).await;
                let _ = theirs.write_all(b"wrong").await;
            });
        } else if let (Some(bytes), true) = (self.break_after, number < 3) {
            tokio::spawn(async move {
                let (near, mut far) = tokio::io::duplex(4096);
                let serving = tokio::spawn(async move { server.serve(HERE, &header, near).await });
                let mut few = tokio::io::AsyncReadExt::take(&mut far, bytes as u64);
                let _ = tokio::io::copy(&mut few, &mut theirs).await;
                serving.abort();
            });
        } else {
            tokio::spawn(async move { server.serve(HERE, &header, theirs).await });
        }
        Ok(Box::new(ours))
    }
}

fn peer(store: &ArtifactStore, break_after: Option<usize>, lie: bool) -> Arc<Peer> {
    let server = ArtifactServer::new(store.clone(), |member, task| member == MemberId(9) && task == TASK);
    Arc::new(Peer { server, streams: AtomicUsize::new(0), break_after, lie })
}

#[tokio::test]
async fn only_complete_artifacts_are_stored() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let bytes = content(300_000);
    let stored = kept.put_bytes(bytes.clone()).await.unwrap();
    assert_eq!(stored, Stored { digest: ContentDigest::of(&bytes), size_bytes: 300_000 });
    assert_eq!(kept.size(&stored.digest), Some(300_000));
    assert_eq!(read(&kept, &stored.digest).await, bytes);
    // A duplicate is stored once. A digest mismatch, a failed sender and an oversized upload leave nothing behind.
    kept.put_bytes(bytes.clone()).await.unwrap();
    let chunks = |end: Result<Bytes, io::Error>| futures::stream::iter([Ok(Bytes::from_static(b"abc")), end]);
    let whole = kept.put(chunks(Ok(bytes.clone())), Some(stored.digest), 1 << 20).await;
    assert!(matches!(whole, Err(PutError::Mismatch { .. })), "{whole:?}");
    let broken = kept.put(chunks(Err(io::ErrorKind::BrokenPipe.into())), None, 1 << 20).await;
    assert!(matches!(broken, Err(PutError::Source(_))), "{broken:?}");
    let long = kept.put(chunks(Ok(bytes)), None, 1000).await;
    assert!(matches!(long, Err(PutError::TooLarge { bytes_max: 1000 })), "{long:?}");
    assert_eq!((kept.stats().count, kept.stats().bytes, files(&dir, "a")), (1, 300_000, 0));
    assert_eq!(store(&dir, "a").stats(), kept.stats(), "recounted at startup");
}

#[tokio::test]
async fn a_full_disk_is_reported_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let full = ArtifactStore::open(dir.path().join("a"), &key_of(&dir, "a"), u64::MAX).unwrap();
    let refused = full.put_bytes(content(10)).await;
    assert!(matches!(refused, Err(PutError::DiskFull { .. })), "{refused:?}");
    assert_eq!((full.stats().count, files(&dir, "a")), (0, 0));
    std::fs::write(dir.path().join("plain"), "").unwrap();
    assert!(ArtifactStore::open(dir.path().join("plain"), &key_of(&dir, "a"), 0).is_err());
}

#[tokio::test]
async fn pins_keep_contents_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let (one, two) =
        (kept.put_bytes(content(1)).await.unwrap().digest, kept.put_bytes(content(2)).await.unwrap().digest);
    kept.pin(PinOwner::Task(TASK), [one], [THERE]).unwrap();
    drop(kept);
    let kept = store(&dir, "a");
    assert!(kept.may_read(THERE, TASK, &one) && !kept.may_read(THERE, TASK, &two) && !kept.may_read(HERE, TASK, &one));
    let tomorrow = SystemTime::now() + Duration::from_secs(25 * 3600);
    assert_eq!(kept.collect(SystemTime::now(), Retention::default()).unwrap(), 0);
    assert_eq!(kept.collect(tomorrow, Retention::default()).unwrap(), 1);
    assert!(kept.has(&one) && !kept.has(&two));
    kept.unpin(PinOwner::Task(TASK)).unwrap();
    assert_eq!(kept.collect(tomorrow, Retention::default()).unwrap(), 1);
    assert!(!kept.has(&one) && !kept.may_read(THERE, TASK, &one));
}

#[tokio::test]
async fn unfetched_results_expire() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let digest = kept.put_bytes(content(10)).await.unwrap().digest;
    let fence = Fence { epoch: Epoch { counter: 1, member: THERE }, attempt: 1 };
    kept.pin(PinOwner::Run(RunKey { task: TASK, fence }), [digest], [THERE]).unwrap();
    let after = |days: u64| SystemTime::now() + Duration::from_secs(days * 24 * 3600);
    assert_eq!(kept.collect(after(6), Retention::default()).unwrap(), 0);
    assert_eq!(kept.collect(after(8), Retention::default()).unwrap(), 1);
    assert_eq!((kept.has(&digest), kept.stats().pins), (false, 0));
}

#[tokio::test]
async fn inputs_of_a_queued_run_outlive_result_retention() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let input = kept.put_bytes(content(10)).await.unwrap().digest;
    let fence = Fence { epoch: Epoch { counter: 1, member: THERE }, attempt: 1 };
    let key = RunKey { task: TASK, fence };
    kept.pin(PinOwner::Run(key), [input], []).unwrap();
    kept.lay_out(key, &[input]).unwrap();
    let later = SystemTime::now() + Duration::from_secs(8 * 24 * 3600);
    assert_eq!(kept.collect(later, Retention::default()).unwrap(), 0);
    assert!(kept.has(&input) && kept.input_path(key, &input).exists());
}

#[tokio::test]
async fn result_retention_counts_from_the_end_of_the_run() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let input = kept.put_bytes(content(1)).await.unwrap().digest;
    let result = kept.put_bytes(content(2)).await.unwrap().digest;
    let fence = Fence { epoch: Epoch { counter: 1, member: THERE }, attempt: 1 };
    let run = PinOwner::Run(RunKey { task: TASK, fence });
    kept.pin(run, [input], []).unwrap();
    drop(kept);
    let day_ms = 24 * 3_600_000;
    // Its inputs came six days ago.
    let file = dir.path().join("a").join("pins").join(run.file_name());
    let mut pin: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    pin["made_ms"] = (pin["made_ms"].as_u64().unwrap() - 6 * day_ms).into();
    std::fs::write(&file, pin.to_string()).unwrap();
    let kept = store(&dir, "a");
    kept.pin(run, [result], [THERE]).unwrap();
    kept.collect(SystemTime::now() + Duration::from_millis(2 * day_ms), Retention::default()).unwrap();
    assert!(kept.may_read(THERE, TASK, &result), "its origin was away for two days only");
}

#[tokio::test]
async fn an_interrupted_fetch_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let bytes = content(1_000_000);
    let digest = there.put_bytes(bytes.clone()).await.unwrap().digest;
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
    let peer = peer(&there, Some(200_010), false);
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), Arc::clone(&peer) as Arc<dyn StreamOpener>);
    // Concurrent fetches of one artifact share a transfer.
    let (one, two) = tokio::join!(fetcher.fetch(THERE, TASK, digest, MAX), fetcher.fetch(THERE, TASK, digest, MAX));
    assert_eq!(one.unwrap().bytes + two.unwrap().bytes, 400_000, "only the last stream was timed");
    assert_eq!(
        fetcher.fetch(THERE, TASK, digest, MAX).await.unwrap(),
        Transfer::default(),
        "what is here is not moved"
    );
    assert_eq!(peer.streams.load(Ordering::SeqCst), 4, "three broken streams of 200,000 bytes and the rest");
    assert_eq!(read(&here, &digest).await, bytes);
    assert_eq!(files(&dir, "here"), 0);
}

#[tokio::test]
async fn only_members_of_the_task_get_its_contents() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let digest = there.put_bytes(content(10)).await.unwrap().digest;
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), peer(&there, None, false));
    let denied = fetcher.fetch(THERE, TASK, digest, MAX).await;
    assert!(matches!(denied, Err(FetchError::Denied { .. })), "{denied:?}");
    there.pin(PinOwner::Task(TASK), [digest], [MemberId(3)]).unwrap();
    assert!(matches!(fetcher.fetch(THERE, TASK, digest, MAX).await, Err(FetchError::Denied { .. })));
    assert!(matches!(fetcher.fetch(THERE, TaskId([8; 16]), digest, MAX).await, Err(FetchError::Denied { .. })));
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
    fetcher.fetch(THERE, TASK, digest, MAX).await.unwrap();
    let gone = ContentDigest::of(b"gone");
    there.pin(PinOwner::Task(TASK), [gone], []).unwrap();
    assert!(matches!(fetcher.fetch(THERE, TASK, gone, MAX).await, Err(FetchError::Missing { .. })));
}

#[tokio::test]
async fn a_lying_peer_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), peer(&there, None, true));
    let corrupt = fetcher.fetch(THERE, TASK, ContentDigest::of(b"right"), MAX).await;
    assert!(matches!(corrupt, Err(FetchError::Corrupt { .. })), "{corrupt:?}");
    // Nothing is written if the artifact exceeds its declared size or the store's limit.
    let long = fetcher.fetch(THERE, TASK, ContentDigest::of(b"long"), 4).await;
    assert!(matches!(long, Err(FetchError::Corrupt { .. })), "{long:?}");
    let full = fetcher.clone().bounded(4).fetch(THERE, TASK, ContentDigest::of(b"full"), MAX).await;
    assert!(matches!(full, Err(FetchError::Store(PutError::StoreFull { bytes: 5, bytes_max: 4 }))), "{full:?}");
    assert_eq!((here.stats().count, files(&dir, "here")), (0, 0));
}

#[test]
fn headers_of_others_are_refused() {
    let header = Chunked::List { task: TASK, digest: ContentDigest::of(b""), offset: 5 }.to_header();
    assert!(is_artifact_header(&header));
    assert!(Chunked::from_header(&header).is_some());
    for cut in 0..header.len() {
        assert!(Chunked::from_header(&header[..cut]).is_none(), "{cut}");
    }
    assert!(!is_artifact_header(b"snapshot"));
}

#[tokio::test]
async fn a_small_artifact_arrives_in_the_first_response() {
    let dir = tempfile::tempdir().unwrap();
    let there = store(&dir, "there");
    let here = store(&dir, "here");

    for length in [0, 1, 128 << 10, 2 << 20] {
        let digest = there.put_bytes(content(length)).await.unwrap().digest;
        there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
        let peer = peer(&there, None, false);
        let fetcher = ArtifactFetcher::new(HERE, here.clone(), Arc::clone(&peer) as Arc<dyn StreamOpener>);

        let transfer = fetcher.fetch(THERE, TASK, digest, length as u64).await.unwrap();

        assert_eq!((transfer.bytes, peer.streams.load(Ordering::SeqCst)), (length as u64, 1));
        assert_eq!(read(&here, &digest).await, content(length));
        assert!(here.path(&digest).exists(), "it is stored as one file");
    }
}

#[test]
fn a_partial_file_without_a_journal_is_removed_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let name = format!("{}-{THERE}.sealed", ContentDigest::of(b"long").hex());
    std::fs::write(store(&dir, "a").root().join("partial").join(name), "some of it").unwrap();

    store(&dir, "a");

    assert_eq!(files(&dir, "a"), 0);
}

#[test]
fn a_failed_write_leaves_no_partial_file() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let bytes = content(300_000);
    // A file is in the place of its folder.
    std::fs::write(kept.path(&ContentDigest::of(&bytes)).parent().unwrap(), "").unwrap();

    kept.put_whole(&bytes, None).unwrap_err();

    assert_eq!(files(&dir, "a"), 0);
}

#[tokio::test]
async fn storing_an_existing_result_restarts_its_grace_period() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let digest = kept.put_bytes(content(10)).await.unwrap().digest;
    let days_ago = SystemTime::now() - Duration::from_secs(48 * 3600);
    std::fs::File::open(kept.path(&digest)).unwrap().set_modified(days_ago).unwrap();
    let output = dir.path().join("output");
    std::fs::write(&output, content(10)).unwrap();
    kept.put_file(&output, digest).unwrap();
    assert_eq!(kept.collect(SystemTime::now(), Retention::default()).unwrap(), 0);
    assert!(kept.has(&digest));
}

#[tokio::test]
async fn an_unreadable_artifact_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let bytes = content(300_000);
    let digest = there.put_bytes(bytes.clone()).await.unwrap().digest;
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
    here.put_bytes(bytes.clone()).await.unwrap();
    let cut = || {
        std::fs::remove_file(here.path(&digest)).unwrap();
        std::fs::write(here.path(&digest), "cut").unwrap();
    };
    cut();
    here.put_bytes(bytes.clone()).await.unwrap();
    assert_eq!(read(&here, &digest).await, bytes);
    cut();
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), peer(&there, None, false));
    fetcher.fetch(THERE, TASK, digest, MAX).await.unwrap();
    assert_eq!(read(&here, &digest).await, bytes);
    assert_eq!((here.stats().count, here.stats().bytes), (1, 300_000));
    // Corruption that only a full read detects.
    let mut file = std::fs::read(here.path(&digest)).unwrap();
    file[150_000] ^= 1;
    std::fs::remove_file(here.path(&digest)).unwrap();
    std::fs::write(here.path(&digest), file).unwrap();
    let fence = Fence { epoch: Epoch { counter: 1, member: HERE }, attempt: 1 };
    let key = RunKey { task: TASK, fence };
    here.pin(PinOwner::Run(key), [digest], []).unwrap();
    let refused = here.lay_out(key, &[digest]);
    assert!(matches!(refused, Err(PutError::Source(_))), "{refused:?}");
    fetcher.fetch(THERE, TASK, digest, MAX).await.unwrap();
    here.lay_out(key, &[digest]).unwrap();
    assert_eq!(std::fs::read(here.input_path(key, &digest)).unwrap(), bytes);
}

#[tokio::test]
async fn a_store_of_plaintext_files_stays_readable() {
    let dir = tempfile::tempdir().unwrap();
    let bytes = content(300_000);
    let digest = ContentDigest::of(&bytes);
    let folder = dir.path().join("a/sha256").join(&digest.hex()[..2]);
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(folder.join(digest.hex()), &bytes).unwrap();
    std::fs::create_dir_all(dir.path().join("a/partial")).unwrap();
    std::fs::write(dir.path().join("a/partial").join(digest.hex()), "some of it").unwrap();
    let kept = store(&dir, "a");
    assert_eq!((kept.size(&digest), kept.stats().bytes), (Some(300_000), 300_000));
    assert_eq!(read(&kept, &digest).await, bytes);
    kept.put_bytes(bytes).await.unwrap();
    assert_eq!((kept.stats().count, files(&dir, "a")), (1, 0), "plain parts are gone, and the content came once");
    let tomorrow = SystemTime::now() + Duration::from_secs(25 * 3600);
    assert_eq!(kept.collect(tomorrow, Retention::default()).unwrap(), 1);
    assert!(!kept.has(&digest));
}

#[tokio::test]
async fn decrypted_inputs_are_removed_with_their_runs_pin() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let digest = kept.put_bytes(content(300_000)).await.unwrap().digest;
    let fence = Fence { epoch: Epoch { counter: 1, member: HERE }, attempt: 1 };
    let key = RunKey { task: TASK, fence };
    kept.lay_out(key, &[digest]).unwrap();
    assert!(!kept.input_path(key, &digest).exists(), "the run was forgotten meanwhile");
    kept.pin(PinOwner::Run(key), [digest], []).unwrap();
    kept.lay_out(key, &[digest, digest]).unwrap();
    assert_eq!(std::fs::read(kept.input_path(key, &digest)).unwrap(), content(300_000));
    drop(kept);
    // The inputs survive a restart, because the job may not have started.
    let kept = store(&dir, "a");
    kept.collect(SystemTime::now(), Retention::default()).unwrap();
    assert!(kept.input_path(key, &digest).exists());
    kept.unpin(PinOwner::Run(key)).unwrap();
    assert!(!kept.input_path(key, &digest).exists());
    // A folder left by a crashed process.
    std::fs::create_dir(dir.path().join("a/inputs/run-of-nobody")).unwrap();
    kept.collect(SystemTime::now(), Retention::default()).unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("a/inputs")).unwrap().count(), 0);
    let gone = kept.lay_out(key, &[ContentDigest::of(b"gone")]);
    assert!(matches!(gone, Err(PutError::Source(_))), "{gone:?}");
}

#[test]
fn results_respect_the_size_limits_of_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a").bounded(1000, 1500);
    let output = dir.path().join("output");
    let put = |bytes: Vec<u8>| {
        std::fs::write(&output, &bytes).unwrap();
        kept.put_file(&output, ContentDigest::of(&bytes))
    };
    assert!(matches!(put(vec![1; 1001]), Err(PutError::TooLarge { bytes_max: 1000 })));
    assert_eq!(put(vec![1; 1000]).unwrap().size_bytes, 1000);
    assert!(matches!(put(vec![2; 501]), Err(PutError::StoreFull { bytes: 501, bytes_max: 1500 })));
    assert_eq!(put(vec![2; 500]).unwrap().size_bytes, 500);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_timed_until_it_has_arrived_and_not_until_it_is_buffered() {
    let dir = tempfile::tempdir().unwrap();
    let there = store(&dir, "there");
    let digest = there.put_bytes(content(3 << 20)).await.unwrap().digest;
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
    let (note, noted) = std::sync::mpsc::channel();
    let server =
        ArtifactServer::new(there, |_, _| false).noting_transfers(move |to, sent| note.send((to, sent)).unwrap());
    let (header, took) = (Chunked::List { task: TASK, digest, offset: 1 << 20 }.to_header(), Duration::from_secs(5));
    for arrives in [true, false] {
        let (mut ours, theirs) = tokio::io::duplex(4 << 20);
        let taking = async move {
            tokio::io::copy(&mut ours, &mut tokio::io::sink()).await.unwrap();
            tokio::time::advance(took).await;
            if arrives {
                ours.write_u8(1).await.unwrap();
            }
        };
        tokio::join!(server.serve(HERE, &header, theirs), taking);
        assert_eq!(noted.try_recv().ok(), arrives.then_some((HERE, Transfer { bytes: 2 << 20, took })));
    }
}
