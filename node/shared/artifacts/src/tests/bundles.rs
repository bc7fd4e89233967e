//! A bundle travels under aliases to a custodian without the key.

use super::chunks::Members;
use super::*;
use crate::bundles::Bundle;

const THIRD: MemberId = MemberId(3);
const SIZE: usize = 16 << 20;

struct Reader;

impl TaskKeys for Reader {
    fn key(&self, _: TaskId) -> Option<SealKey> {
        Some(SealKey::from([7; 32]))
    }

    fn is_reader(&self, _: MemberId, _: TaskId) -> bool {
        false
    }

    fn input_secret(&self, _: TaskId) -> Option<SealKey> {
        None
    }

    fn inputs(&self, _: TaskId) -> Arc<[BundledInput]> {
        Arc::default()
    }
}

fn reader(dir: &tempfile::TempDir, name: &str) -> ArtifactStore {
    let store = store(dir, name);
    store.set_task_keys(Arc::new(Reader));
    store
}

/// Stores `bytes` at the provider, and returns the name and the content of their bundle, which the custodian pins.
async fn save(provider: &ArtifactStore, custodian: &ArtifactStore, bytes: &[u8]) -> (ContentDigest, Bytes) {
    let digest = provider.put_bytes(Bytes::copy_from_slice(bytes)).await.unwrap().digest;
    provider.pin(PinOwner::Task(TASK), [digest], [HERE]).unwrap();

    let name = Reader.key(TASK).unwrap().encrypted_name(&digest);
    custodian.pin(PinOwner::Task(TASK), [name], []).unwrap();

    let bundle = Bundle::open(provider, &name, &provider.plain_file(TASK, &name).unwrap()).unwrap();
    (name, bundle.read(0, bundle.size_bytes()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_frames_are_reused_only_by_the_aliases_of_their_own_sender() {
    let dir = tempfile::tempdir().unwrap();
    let there = reader(&dir, "there");
    let third = reader(&dir, "third");
    let here = store(&dir, "here");
    let fetcher = Members::of(&[(THERE, &there), (THIRD, &third)]).fetcher(&here);
    let mut bytes = noise(0, SIZE);

    for (member, provider, is_reused) in [(THERE, &there, false), (THERE, &there, true), (THIRD, &third, false)] {
        bytes.insert(5 << 20, 7);
        let (name, bundle) = save(provider, &here, &bytes).await;
        let transfer = fetcher.fetch(member, TASK, name, u64::MAX).await.unwrap();

        assert_eq!(transfer.bytes < 5 << 20, is_reused, "{transfer:?}");
        assert!(read(&here, &name).await == bundle);

        // Other custodians get a list that they can verify.
        let first = here.known_list(&name).unwrap().get(0).unwrap();
        first.verify(&bundle[..first.size_bytes as usize]).unwrap();

        // Even a member that may read these chunks cannot claim them by an alias.
        here.add_holder(THIRD, &name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_bundle_resumes_with_the_real_digests_of_its_chunks() {
    let dir = tempfile::tempdir().unwrap();
    let there = reader(&dir, "there");
    let here = store(&dir, "here");
    here.set_transfers(node_config::TransfersSection { streams: 1, ..Default::default() });
    let (name, bundle) = save(&there, &here, &noise(0, SIZE)).await;

    let broken = Members::of(&[(THERE, &there)]).limiting(THERE, 12 << 20).fetcher(&here);
    let has_half = async {
        while here.partial_bytes(&THERE.to_string(), &name) < 7 << 20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        ended = broken.fetch(THERE, TASK, name, u64::MAX) => panic!("{ended:?}"),
        () = has_half => {}
    }

    // A clone shares the lock of the interrupted transfer, whose writer may still be running.
    let mut mended = broken.clone();
    mended.opener = Arc::new(Members::of(&[(THERE, &there)]));
    let rest = mended.fetch(THERE, TASK, name, u64::MAX).await.unwrap();
    assert!(rest.bytes < 10 << 20, "{rest:?}");

    let mut offset = 0;
    for chunk in here.known_list(&name).unwrap().iter() {
        chunk.verify(&bundle[offset..][..chunk.size_bytes as usize]).unwrap();
        offset += chunk.size_bytes as usize;
    }
    assert!(offset == bundle.len() && read(&here, &name).await == bundle);
}
