//! Large artifacts travel in chunks: only the missing ones, from several members, and from where they stopped.

use super::*;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::AsyncReadExt as _;

const THIRD: MemberId = MemberId(3);
const SIZE: usize = 16 << 20;

/// Members that serve their stores.
#[derive(Default)]
pub(super) struct Members {
    servers: BTreeMap<MemberId, ArtifactServer>,
    /// The bytes of chunks that each member still sends, if that is limited. Its streams then break.
    budgets: Arc<Mutex<BTreeMap<MemberId, usize>>>,
    /// How many requests they still drop, as a node does while it starts.
    drops_left: AtomicUsize,
}

impl Members {
    pub fn of(stores: &[(MemberId, &ArtifactStore)]) -> Self {
        let server = |store: &ArtifactStore| ArtifactServer::new(store.clone(), |_, _| false);
        Self { servers: stores.iter().map(|(member, store)| (*member, server(store))).collect(), ..Self::default() }
    }

    pub fn limiting(self, member: MemberId, bytes: usize) -> Self {
        self.budgets.lock().unwrap().insert(member, bytes);
        self
    }

    pub fn fetcher(self, store: &ArtifactStore) -> ArtifactFetcher {
        ArtifactFetcher::new(HERE, store.clone(), Arc::new(self))
    }
}

#[async_trait]
impl StreamOpener for Members {
    async fn open_stream(&self, to: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        let ((ours, theirs), (near, far)) = (tokio::io::duplex(1 << 16), tokio::io::duplex(1 << 16));
        let request = Chunked::from_header(&header);
        let is_starting =
            self.drops_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if is_starting {
            return Ok(Box::new(ours));
        }
        let (server, budgets) = (self.servers[&to].clone(), Arc::clone(&self.budgets));
        tokio::spawn(async move { server.serve(HERE, &header, far).await });
        tokio::spawn(async move {
            let ((mut requests, mut responses), (mut served, mut asked)) =
                (tokio::io::split(theirs), tokio::io::split(near));
            let respond = async {
                let mut bytes = vec![0; 1 << 16];
                while let Ok(count @ 1..) = served.read(&mut bytes).await {
                    let is_spent = matches!(request, Some(Chunked::Ranges { .. }))
                        && budgets.lock().unwrap().get_mut(&to).is_some_and(|left| {
                            *left = left.saturating_sub(count);
                            *left == 0
                        });
                    if is_spent || responses.write_all(&bytes[..count]).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                () = respond => {}
                _ = tokio::io::copy(&mut requests, &mut asked) => {}
            }
        });
        Ok(Box::new(ours))
    }
}

fn large() -> Vec<u8> {
    noise(0, SIZE)
}

/// Stores `bytes` for `task`, and lets `readers` fetch them.
async fn offer(store: &ArtifactStore, task: TaskId, bytes: &[u8], readers: &[MemberId]) -> ContentDigest {
    let digest = store.put_bytes(Bytes::copy_from_slice(bytes)).await.unwrap().digest;
    store.pin(PinOwner::Task(task), [digest], readers.iter().copied()).unwrap();
    digest
}

/// Fetches an input of a run from `THERE`. Returns the transfer, and the run's plain file.
async fn stage(fetcher: &ArtifactFetcher, digest: ContentDigest) -> (Transfer, Vec<u8>) {
    let (store, copies) = (fetcher.store(), PlainCopies::default());
    let key = RunKey { task: TASK, fence: Fence { epoch: Epoch { counter: 1, member: THERE }, attempt: 1 } };
    store.pin(PinOwner::Run(key), [digest], []).unwrap();
    let wanted = Wanted::new(TASK, digest, u64::MAX).decrypting_into(&copies);
    let transfer = fetcher.fetch_wanted(THERE, THERE, &wanted).await.unwrap();
    assert_eq!(std::fs::read_dir(store.root().join("partial")).unwrap().count(), 1, "the plain copy");
    store.lay_out_from(key, &[digest], &copies, &Default::default()).unwrap();
    (transfer, std::fs::read(store.input_path(key, &digest)).unwrap())
}

/// Opens direct streams too, and completes no opening until three have begun.
struct Rendezvous {
    members: Members,
    begun: tokio::sync::watch::Sender<usize>,
}

#[async_trait]
impl StreamOpener for Rendezvous {
    async fn open_stream(&self, to: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        self.begun.send_modify(|begun| *begun += 1);
        self.begun.subscribe().wait_for(|begun| *begun >= 3).await.unwrap();
        self.members.open_stream(to, header).await
    }

    async fn open_parallel(&self, _: MemberId, _: Bytes, _: bool) -> io::Result<(Box<dyn ByteStream>, bool)> {
        std::future::pending().await
    }

    async fn open_direct(&self, to: MemberId, header: Bytes, _: bool) -> Option<Box<dyn ByteStream>> {
        self.open_stream(to, header).await.ok()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_challenge_the_list_and_the_first_stream_are_requested_together() {
    let dir = tempfile::tempdir().unwrap();
    let there = store(&dir, "there");
    let here = store(&dir, "here");
    let digest = offer(&there, TASK, &large(), &[HERE]).await;
    let opener = Arc::new(Rendezvous { members: Members::of(&[(THERE, &there)]), begun: Default::default() });
    let fetcher = ArtifactFetcher::new(HERE, here, opener.clone());

    let (_, plain) = stage(&fetcher, digest).await;

    assert!(plain == large());
    assert_eq!(*opener.begun.borrow(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_copy_has_both_the_received_and_the_reused_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, mut bytes) = (store(&dir, "there"), store(&dir, "here"), large());
    here.set_task_projects(|_| Some("vision".to_owned()));
    let fetcher = Members::of(&[(THERE, &there)]).fetcher(&here);
    for bytes_max in [SIZE as u64 + 1, 5 << 20] {
        bytes.insert(5 << 20, 7);
        let (transfer, plain) = stage(&fetcher, offer(&there, TASK, &bytes, &[HERE]).await).await;
        assert!(plain == bytes && transfer.bytes <= bytes_max, "{transfer:?}");
    }
}

/// Like [`offer`], under a list name that states `sha256`.
async fn offer_listed(store: &ArtifactStore, bytes: &[u8], sha256: ContentDigest) -> ContentDigest {
    let table = store.read_table(&offer(store, TASK, bytes, &[]).await).unwrap();
    let name = adapter_files::chunks::ChunkList::of(&table.chunks()).name(sha256);
    store.add_layout(name, &crate::layout::Layout::listed(sha256, table.rows)).unwrap();
    store.pin(PinOwner::Task(TASK), [name], [HERE]).unwrap();
    name
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_name_travels_without_a_check_of_the_stated_sha256_and_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, mut bytes) = (store(&dir, "there"), store(&dir, "here"), large());
    here.set_task_projects(|_| Some("vision".to_owned()));
    let fetcher = Members::of(&[(THERE, &there)]).fetcher(&here);
    let stated = ContentDigest::of(b"other bytes");

    let mut name = stated;
    for bytes_max in [SIZE as u64 + 1, 5 << 20] {
        bytes.insert(5 << 20, 7);
        name = offer_listed(&there, &bytes, stated).await;
        let (transfer, plain) = stage(&fetcher, name).await;
        assert!(plain == bytes && transfer.bytes <= bytes_max, "{transfer:?}");
    }
    drop((fetcher, here));

    let here = store(&dir, "here");
    assert_eq!(here.stated_sha256(&name), Some(stated));
    assert_eq!(here.as_archive(&name).unwrap().digest, ContentDigest::of(&bytes));
    assert!(!here.has(&stated));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_send_other_chunks_under_a_list_name_or_a_sha256() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, sha256) = (store(&dir, "there"), store(&dir, "here"), ContentDigest::of(&large()));
    let name = offer_listed(&store(&dir, "honest"), &large(), sha256).await;
    let junk = there.read_table(&offer(&there, TASK, &noise(1, SIZE), &[]).await).unwrap();
    let fetcher = Members::of(&[(THERE, &there)]).fetcher(&here);

    for digest in [name, sha256] {
        there.add_layout(digest, &crate::layout::Layout::listed(sha256, junk.rows.clone())).unwrap();
        there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
        let fetched = fetcher.fetch(THERE, TASK, digest, u64::MAX).await;
        assert!(matches!(fetched, Err(FetchError::Corrupt { .. })) && !here.has(&digest), "{fetched:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_are_reused_only_within_a_project_and_from_the_same_member() {
    let dir = tempfile::tempdir().unwrap();
    let (there, third, here) = (store(&dir, "there"), store(&dir, "third"), store(&dir, "here"));
    // A task's first byte is its project. The receiver knows those from 7 on, and is told the others by the sender.
    there.set_task_projects(|task| Some(task.0[0].to_string()));
    here.set_task_projects(|task| (task.0[0] >= 7).then(|| task.0[0].to_string()));
    let (fetcher, bytes) = (Members::of(&[(THERE, &there), (THIRD, &third)]).fetcher(&here), large());
    let steps = [(THERE, 1, false), (THERE, 1, true), (THERE, 2, false), (THERE, 7, false), (THIRD, 7, false)];
    for (step, (member, project, is_reused)) in steps.into_iter().enumerate() {
        let changed = [&bytes[..5 << 20], &vec![step as u8; step + 1][..], &bytes[5 << 20..]].concat();
        let (task, sender) = (TaskId([project; 16]), if member == THERE { &there } else { &third });
        let (digest, progress) = (offer(sender, task, &changed, &[HERE]).await, fetcher.progress(task));
        let sent = fetcher.fetch(member, task, digest, u64::MAX).await.unwrap().bytes;
        assert!(if is_reused { sent <= 5 << 20 } else { sent == changed.len() as u64 }, "step {step}: {sent}");
        assert_eq!(
            (progress.view().done_bytes, progress.view().reused_bytes),
            (changed.len() as u64, changed.len() as u64 - sent)
        );
        assert!(read(&here, &digest).await == changed);
    }
    here.collect(SystemTime::now() + Duration::from_secs(25 * 3600), Retention::default()).unwrap();
    here.collect(SystemTime::now(), Retention::default()).unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("here/chunks")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_helper_completes_a_transfer_only_for_an_origin_that_may_read_there() {
    let dir = tempfile::tempdir().unwrap();
    let (there, third, here) = (store(&dir, "there"), store(&dir, "third"), store(&dir, "here"));
    let (bytes, size) = (large(), SIZE as u64);
    let digest = offer(&there, TASK, &bytes, &[HERE]).await;
    offer(&third, TASK, &bytes, &[HERE]).await;
    let fetcher = Members::of(&[(THERE, &there), (THIRD, &third)]).limiting(THERE, 0).fetcher(&here);
    let (wanted, progress) = (Wanted::new(TASK, digest, size).also_from([THIRD]), fetcher.progress(TASK));
    let unhelped = tokio::time::timeout(Duration::from_secs(1), fetcher.fetch_wanted(THERE, THERE, &wanted)).await;
    assert!(unhelped.is_err() && progress.view().done_bytes == 0, "{unhelped:?}");
    third.pin(PinOwner::Task(TASK), [digest], [THERE]).unwrap();
    fetcher.fetch_wanted(THERE, THERE, &wanted).await.unwrap();
    assert!(read(&here, &digest).await == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_resumes_after_a_torn_write() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, bytes) = (store(&dir, "there"), store(&dir, "here"), large());
    let digest = offer(&there, TASK, &bytes, &[HERE]).await;
    let section = node_config::TransfersSection { streams: 1, ..Default::default() };
    here.set_transfers(section);
    let fetcher = Members::of(&[(THERE, &there)]).limiting(THERE, 12 << 20).fetcher(&here);
    let has_half = async {
        while here.partial_bytes(&THERE.to_string(), &digest) < 7 << 20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        ended = fetcher.fetch(THERE, TASK, digest, u64::MAX) => panic!("{ended:?}"),
        () = has_half => {}
    }
    // Another store stands for a new process: the old one's writer may still be running.
    let copy = store(&dir, "restarted").root().to_owned();
    let journal = here.journal(here.partials_of(&THERE.to_string()).remove(0).path);
    let records = journal.records();
    std::fs::copy(&journal.path, copy.join("partial").join(journal.path.file_name().unwrap())).unwrap();

    let (torn, intact) = records.split_last().unwrap();
    let intact_bytes: u64 = intact.iter().map(|(_, size_bytes)| size_bytes).sum();
    for (id, _) in &records {
        let object = std::fs::read(here.objects().path(*id)).unwrap();
        let length = if *id == torn.0 { 1000 } else { object.len() };
        std::fs::create_dir_all(copy.join("objects").join(id.folder())).unwrap();
        std::fs::write(copy.join("objects").join(id.name()), &object[..length]).unwrap();
    }

    let restarted = ArtifactStore::open(copy, &key_of(&dir, "here"), 0).unwrap();
    restarted.survey(crate::upkeep::Sweep::Disk, &|| Ok(())).unwrap();
    let (rest, plain) = stage(&Members::of(&[(THERE, &there)]).fetcher(&restarted), digest).await;
    assert!(plain == bytes);
    assert!(rest.bytes == SIZE as u64 - intact_bytes && rest.bytes < 14 << 20, "{rest:?}");
    assert!(read(&restarted, &digest).await == bytes);
    assert_eq!(files(&dir, "restarted"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_complete_the_partial_transfer_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let (there, third, here) = (store(&dir, "there"), store(&dir, "third"), store(&dir, "here"));
    let digest = offer(&third, TASK, &large(), &[HERE]).await;
    offer(&there, TASK, &large(), &[HERE]).await;
    let section = node_config::TransfersSection { streams: 1, ..Default::default() };
    here.set_transfers(section);
    let fetcher = Members::of(&[(THERE, &there), (THIRD, &third)]).limiting(THIRD, 12 << 20).fetcher(&here);
    let has_begun = async {
        while here.partial_bytes(&THIRD.to_string(), &digest) == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        ended = fetcher.fetch(THIRD, TASK, digest, u64::MAX) => panic!("{ended:?}"),
        () = has_begun => {}
    }

    let transfer = fetcher.fetch(THERE, TASK, digest, u64::MAX).await.unwrap();

    assert_eq!(transfer.bytes, SIZE as u64, "it must send every chunk itself");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_artifact_that_is_stored_as_one_file_travels_in_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, bytes) = (store(&dir, "there"), store(&dir, "here"), large());
    let digest = put_whole(&there, &bytes);
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();

    Members::of(&[(THERE, &there)]).fetcher(&here).fetch(THERE, TASK, digest, u64::MAX).await.unwrap();

    assert!(read(&here, &digest).await == bytes);
    assert!(here.read_list(&digest, None).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_is_starting_is_asked_again() {
    let dir = tempfile::tempdir().unwrap();
    let there = store(&dir, "there");
    let here = store(&dir, "here");
    let bytes = large();
    let digest = offer(&there, TASK, &bytes, &[HERE]).await;
    let members = Members { drops_left: 4.into(), ..Members::of(&[(THERE, &there)]) };
    let fetcher = members.fetcher(&here);

    let vouched = fetcher.vouch(HERE, THERE, TASK, digest).await;
    assert!(matches!(vouched, Err(FetchError::Unreachable { .. })), "{vouched:?}");

    let (_, plain) = stage(&fetcher, digest).await;
    assert!(plain == bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_sender_a_stranger_and_a_full_store_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here, bytes) = (store(&dir, "there"), store(&dir, "here"), large());
    let digest = offer(&there, TASK, &bytes, &[]).await;
    let fetch = async |store: &ArtifactStore| {
        Members::of(&[(THERE, &there)]).fetcher(store).fetch(THERE, TASK, digest, u64::MAX).await.unwrap_err()
    };
    assert!(matches!(fetch(&here).await, FetchError::Denied { .. }));
    there.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();
    let small = store(&dir, "small").bounded(u64::MAX, 1 << 20);
    assert!(matches!(fetch(&small).await, FetchError::Store(PutError::StoreFull { .. })));
    // Its list is right, and its content is not.
    std::fs::remove_file(there.layout_path(&digest)).unwrap();
    std::fs::write(there.plain_path(&digest), vec![0; SIZE]).unwrap();
    assert!(matches!(fetch(&here).await, FetchError::Corrupt { .. }));
    // Its list matches its content, and neither matches the digest.
    std::fs::remove_file(dir.path().join("there/chunks").join(digest.hex())).unwrap();
    assert!(matches!(fetch(&here).await, FetchError::Corrupt { .. }));
    assert_eq!((here.stats().count, files(&dir, "here"), files(&dir, "small")), (0, 0, 0));
}
