//! A stored artifact is reused, served and reported only to members that have its content.

use super::*;
use crate::Artifacts;
use crate::protocol::Check;

const THIRD: MemberId = MemberId(3);
const LARGE: usize = 5 << 20;

/// A member that serves its store, and counts the requests for content.
struct Member {
    server: ArtifactServer,
    transfers: AtomicUsize,
    checks: AtomicUsize,
}

#[async_trait]
impl StreamOpener for Member {
    async fn open_stream(&self, _: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let is_check = Check::from_header(&header).is_some();
        if is_check { &self.checks } else { &self.transfers }.fetch_add(1, Ordering::SeqCst);
        let server = self.server.clone();
        tokio::spawn(async move { server.serve(HERE, &header, theirs).await });
        Ok(Box::new(ours))
    }
}

/// Serves `store` for a task in which `HERE` and `THERE` take part.
fn member(store: &ArtifactStore) -> Arc<Member> {
    let server = ArtifactServer::new(store.clone(), |member, _| [HERE, THERE].contains(&member));
    Arc::new(Member { server, transfers: 0.into(), checks: 0.into() })
}

/// Puts `bytes` into the store under `digest`, whether or not they match, and pins them.
fn store_as(store: &ArtifactStore, digest: ContentDigest, bytes: &[u8]) {
    let path = store.plain_path(&digest);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, bytes).unwrap();
    store.pin(PinOwner::Task(TASK), [digest], []).unwrap();
}

fn run_of(origin: MemberId) -> RunKey {
    RunKey { task: TASK, fence: Fence { epoch: Epoch { counter: 1, member: origin }, attempt: 1 } }
}

#[tokio::test]
async fn a_member_without_the_whole_content_cannot_reuse_it() {
    for length in [100, LARGE] {
        let dir = tempfile::tempdir().unwrap();
        let (there, here) = (store(&dir, "there"), store(&dir, "here"));
        let digest = here.put_bytes(content(length)).await.unwrap().digest;
        let mut almost = content(length).to_vec();
        almost[length / 2] ^= 1;
        store_as(&there, digest, &almost);
        let fetcher = ArtifactFetcher::new(HERE, here.clone(), member(&there));
        let refused = fetcher.fetch(THERE, TASK, digest, length as u64).await;
        assert!(matches!(refused, Err(FetchError::Corrupt { .. })), "{refused:?}");
        assert!(!here.has_for(THERE, &digest));
        assert_eq!(read(&here, &digest).await, content(length), "the stored copy is unharmed");
    }
}

#[tokio::test]
async fn a_proof_replaces_the_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let digest = here.put_bytes(content(LARGE)).await.unwrap().digest;
    store_as(&there, digest, &content(LARGE));
    let peer = member(&there);
    for here in [here, store(&dir, "here")] {
        let fetcher = ArtifactFetcher::new(HERE, here.clone(), peer.clone());
        fetcher.fetch(THERE, TASK, digest, LARGE as u64).await.unwrap();
        assert!(here.has_for(THERE, &digest) && !here.has_for(THIRD, &digest));
    }
    let requests = (peer.checks.load(Ordering::SeqCst), peer.transfers.load(Ordering::SeqCst));
    assert_eq!(requests, (2, 0), "the holder is remembered across a restart");
    let here = store(&dir, "here");
    here.collect(SystemTime::now() + Duration::from_secs(25 * 3600), Retention::default()).unwrap();
    assert_eq!(std::fs::read_dir(dir.path().join("here/holders")).unwrap().count(), 0);
}

#[tokio::test]
async fn the_requests_do_not_reveal_whether_the_content_is_stored() {
    let mut seen = Vec::new();
    for is_stored in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (there, here) = (store(&dir, "there"), store(&dir, "here"));
        let digest = ContentDigest::of(&content(LARGE));
        if is_stored {
            here.put_bytes(content(LARGE)).await.unwrap();
        }
        store_as(&there, digest, &vec![0; LARGE]);
        let peer = member(&there);
        ArtifactFetcher::new(HERE, here, peer.clone()).fetch(THERE, TASK, digest, LARGE as u64).await.unwrap_err();
        seen.push((peer.checks.load(Ordering::SeqCst), peer.transfers.load(Ordering::SeqCst)));
    }
    assert_eq!(seen[0], seen[1]);
}

#[tokio::test]
async fn naming_a_holder_as_custodian_gives_an_origin_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let digest = here.put_bytes(content(10)).await.unwrap().digest;
    let custodian = MemberId(4);
    here.add_holder(custodian, &digest);
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), member(&there));
    for named in [custodian, HERE] {
        fetcher.fetch_for(THIRD, named, TASK, digest, MAX).await.unwrap_err();
    }
    // The custodian has it for this task, in which `THIRD` has no part.
    store_as(&there, digest, &content(10));
    let fetcher = ArtifactFetcher::new(HERE, here.clone(), member(&there));
    let refused = fetcher.fetch_for(THIRD, custodian, TASK, digest, MAX).await;
    assert!(matches!(refused, Err(FetchError::Denied { .. })), "{refused:?}");
    fetcher.fetch_for(THERE, custodian, TASK, digest, MAX).await.unwrap();
}

#[tokio::test]
async fn a_lease_gives_access_only_to_the_results_of_its_own_run() {
    let dir = tempfile::tempdir().unwrap();
    let (there, here) = (store(&dir, "there"), store(&dir, "here"));
    let digest = there.put_bytes(content(10)).await.unwrap().digest;
    let server = ArtifactServer::new(there.clone(), |_, _| true).with_deciders(|member, run| run == run_of(member));
    let peer = Member { server, transfers: 0.into(), checks: 0.into() };
    let fetcher = ArtifactFetcher::new(HERE, here, Arc::new(peer));
    // An input that is still being staged, and the result of another origin's run.
    there.pin(PinOwner::Run(run_of(HERE)), [digest], []).unwrap();
    there.pin(PinOwner::Run(run_of(THIRD)), [digest], [THIRD]).unwrap();
    assert!(matches!(fetcher.fetch(THERE, TASK, digest, MAX).await, Err(FetchError::Denied { .. })));
    there.pin(PinOwner::Run(run_of(HERE)), [digest], [THIRD]).unwrap();
    fetcher.fetch(THERE, TASK, digest, MAX).await.unwrap();
}

#[tokio::test]
async fn a_run_cannot_claim_stored_content_as_its_output() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here");
    let digest = here.put_bytes(content(10)).await.unwrap().digest;
    std::fs::write(dir.path().join("output"), [0; 10]).unwrap();
    let refused = here.put_file(&dir.path().join("output"), digest);
    assert!(matches!(refused, Err(PutError::Mismatch { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_corrupt_artifact_is_reported_as_absent_until_it_is_uploaded_again() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here");
    let digest = here.put_bytes(content(300_000)).await.unwrap().digest;
    let mut file = std::fs::read(here.path(&digest)).unwrap();
    file[150_000] ^= 1;
    std::fs::remove_file(here.path(&digest)).unwrap();
    std::fs::write(here.path(&digest), file).unwrap();
    here.lay_out(run_of(HERE), &[digest]).unwrap_err();
    let service = Artifacts { store: here.clone(), object_bytes_max: MAX, total_bytes_max: MAX };
    assert_eq!(service.size(&digest), None);
    service
        .put(Box::pin(futures::stream::iter([Ok(content(300_000))])), crate::StreamName::Sha256(Some(digest)))
        .await
        .unwrap();
    assert_eq!(service.size(&digest), Some(300_000));
    assert_eq!(read(&here, &digest).await, content(300_000));
}
