//! Encrypted copies.

use super::*;
use std::collections::BTreeSet;
use std::sync::Mutex;

const MARKER: &[u8] = b"a marker that no part may show";
const PART_BYTES: u64 = 12 << 20;
const OPENED: TaskId = TaskId([8; 16]);

async fn put(store: &ArtifactStore, bytes: Vec<u8>, name: StreamName) -> (ContentDigest, Vec<u8>) {
    let mut content = futures::stream::iter([Ok(Bytes::from(bytes.clone()))]);
    (store.put_as(&mut content, name, u64::MAX).await.unwrap().digest, bytes)
}

fn large(seed: u64) -> Vec<u8> {
    [MARKER, &noise(seed, 9 << 20)].concat()
}

/// A small file, one that is longer than a chunk, an empty one, large ones under both names, and a folder.
async fn samples(store: &ArtifactStore) -> Vec<(ContentDigest, Vec<u8>)> {
    let by_sha256 = StreamName::Sha256(None);
    vec![
        put(store, MARKER.to_vec(), by_sha256).await,
        put(store, noise(3, 5 << 20), by_sha256).await,
        put(store, large(1), by_sha256).await,
        put(store, Vec::new(), by_sha256).await,
        put(store, large(2), StreamName::Listed).await,
        super::folders::save(store, 1),
    ]
}

fn seal(store: &ArtifactStore, key: &SealKey, samples: &[(ContentDigest, Vec<u8>)]) -> Arc<SealedCopy> {
    let digests: Vec<_> = samples.iter().map(|(digest, _)| *digest).collect();
    let copy = store.seal_in_parts(key.clone(), &digests, PART_BYTES, &|| false).unwrap();
    store.offer(TASK, &[HERE], &copy);
    copy
}

fn fetcher(into: &ArtifactStore, from: &ArtifactStore) -> ArtifactFetcher {
    ArtifactFetcher::new(HERE, into.clone(), peer(from, None, false))
}

/// Copies all parts to `keeper`, and returns the bytes that travelled.
async fn keep(keeper: &ArtifactStore, from: &ArtifactStore, copy: &SealedCopy) -> u64 {
    let mut sent_bytes = 0;
    for part in copy.parts() {
        sent_bytes += fetcher(keeper, from).fetch(THERE, TASK, part.digest, part.size_bytes).await.unwrap().bytes;
        keeper.pin(PinOwner::Task(TASK), [part.digest], [HERE]).unwrap();
    }
    sent_bytes
}

/// Returns the number of parts that were fetched.
async fn open(home: &ArtifactStore, keeper: &ArtifactStore, key: &SealKey, parts: &[SealedPart]) -> io::Result<usize> {
    let fetcher = fetcher(home, keeper);
    let fetched = Mutex::new(0);
    let fetch = |part: SealedPart| {
        *fetched.lock().unwrap() += 1;
        let fetcher = fetcher.clone();
        async move { fetcher.fetch(THERE, TASK, part.digest, part.size_bytes).await.map(drop) }
    };

    let pin = |store: &ArtifactStore, digests| store.pin(PinOwner::Task(OPENED), digests, []);
    home.unseal(key.clone(), parts, pin, fetch).await.map_err(io::Error::other)?;
    Ok(fetched.into_inner().unwrap())
}

#[tokio::test]
async fn artifacts_return_under_their_names_from_parts_that_show_nothing_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let [lost, keeper, restored] = ["lost", "keeper", "restored"].map(|name| store(&dir, name));
    let samples = samples(&lost).await;
    let stored_before = lost.stats().bytes;

    let key = SealKey::random();
    let copy = seal(&lost, &key, &samples);
    keep(&keeper, &lost, &copy).await;
    assert_eq!(lost.stats().bytes, stored_before, "the sender stores no ciphertext");

    let parts = copy.parts();
    assert!(parts.len() >= 4, "{parts:?}");
    for part in &parts {
        let bytes = read(&keeper, &part.digest).await;
        let start = &bytes[..bytes.len().min(1 << 16)];
        for secret in samples.iter().map(|(digest, _)| &digest.0[..]).chain([MARKER, b"state/weights"]) {
            assert!(!start.windows(secret.len()).any(|window| window == secret));
        }
    }

    let error = open(&restored, &keeper, &SealKey::random(), &parts).await.unwrap_err();
    assert!(error.to_string().contains("another key"), "{error}");

    assert_eq!(open(&restored, &keeper, &key, &parts).await.unwrap(), parts.len());
    for (digest, bytes) in &samples {
        assert!(read(&restored, digest).await == *bytes);
        assert!(restored.is_pinned_by(PinOwner::Task(OPENED), digest));
        assert_eq!(restored.stated_sha256(digest), lost.stated_sha256(digest));
    }
    assert_eq!(restored.stats().count, samples.len() as u64, "no part stays");
    assert_eq!(seal(&restored, &key, &samples).folder(), copy.folder(), "another store makes the same copy");

    restored.release(PinOwner::Task(OPENED), &samples[0].0).unwrap();
    assert_eq!(open(&restored, &keeper, &key, &parts).await.unwrap(), 2, "the index, and the part with the file");
    assert!(restored.has(&samples[0].0));
}

#[tokio::test]
async fn a_changed_file_sends_only_its_change_under_the_same_key() {
    let dir = tempfile::tempdir().unwrap();
    let [home, keeper] = ["home", "keeper"].map(|name| store(&dir, name));
    let key = SealKey::random();

    let mut bytes = large(1);
    let first = [put(&home, bytes.clone(), StreamName::Listed).await];
    assert!(keep(&keeper, &home, &seal(&home, &key, &first)).await > 9 << 20);

    bytes.splice(0..0, *b"a new first line");
    let second = [put(&home, bytes, StreamName::Listed).await];
    let sent_bytes = keep(&keeper, &home, &seal(&home, &key, &second)).await;
    assert!(sent_bytes < 4 << 20, "{sent_bytes}");

    assert!(keep(&keeper, &home, &seal(&home, &key.derive("another"), &second)).await > 9 << 20);
}

#[tokio::test]
async fn an_offer_gives_only_its_readers_only_ciphertext_and_ends_with_its_copy() {
    let dir = tempfile::tempdir().unwrap();
    let [home, keeper] = ["home", "keeper"].map(|name| store(&dir, name));
    let samples = [put(&home, MARKER.to_vec(), StreamName::Sha256(None)).await];
    let copy = seal(&home, &SealKey::random(), &samples);
    let part = copy.parts()[0].digest;

    let fetcher = fetcher(&keeper, &home);
    let is_denied =
        async |digest| matches!(fetcher.fetch(THERE, TASK, digest, MAX).await, Err(FetchError::Denied { .. }));
    assert!(is_denied(samples[0].0).await);

    home.offer(TASK, &[MemberId(3)], &copy);
    assert!(is_denied(part).await);

    home.offer(TASK, &[HERE], &copy);
    drop(copy);
    assert!(is_denied(part).await);
}

#[tokio::test]
async fn a_copy_cannot_store_content_under_the_name_of_other_content() {
    let dir = tempfile::tempdir().unwrap();
    let forger = store(&dir, "forger");
    let forged = ContentDigest::of(b"the weights of another project");
    let key = SealKey::random();

    let mut names = BTreeSet::new();
    for (digest, _) in samples(&forger).await {
        let Some(view) = forger.view(&digest).unwrap() else { continue };
        forger.replace_by_layout(forged, &view.layout).unwrap();
        let copy = seal(&forger, &key, &[(forged, Vec::new())]);

        let home = store(&dir, &digest.hex());
        let error = open(&home, &forger, &key, &copy.parts()).await.unwrap_err();
        assert!(error.to_string().contains("does not match its name"), "{error}");
        assert!(!home.has(&forged));
        names.insert(digest);
    }
    assert_eq!(names.len(), 3);
}
