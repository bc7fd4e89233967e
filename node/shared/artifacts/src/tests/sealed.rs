//! Encrypted copies.

use super::*;

const MARKER: &[u8] = b"a marker that no part may show";

/// A small file, an empty one, a large one under its SHA-256 and one under its list name.
async fn samples(store: &ArtifactStore) -> Vec<(ContentDigest, Vec<u8>)> {
    let large = |seed| [MARKER, &noise(seed, 9 << 20)].concat();
    let by_sha256 = StreamName::Sha256(None);

    let mut samples = Vec::new();
    for (bytes, name) in
        [(MARKER.to_vec(), by_sha256), (large(1), by_sha256), (Vec::new(), by_sha256), (large(2), StreamName::Listed)]
    {
        let mut content = futures::stream::iter([Ok(Bytes::from(bytes.clone()))]);
        samples.push((store.put_as(&mut content, name, u64::MAX).await.unwrap().digest, bytes));
    }
    samples
}

#[tokio::test]
async fn artifacts_return_under_their_names_from_parts_that_show_nothing_of_them() {
    let dir = tempfile::tempdir().unwrap();
    let lost = store(&dir, "lost");
    let restored = store(&dir, "restored");
    let samples = samples(&lost).await;
    let digests: Vec<_> = samples.iter().map(|(digest, _)| *digest).collect();

    let key = SealKey::random();
    let mut unsealer = restored.unsealer(key.clone(), PinOwner::Task(TASK));
    let mut position = Some(SealPosition::default());
    let mut parts = 0;
    while let Some(at) = position {
        let (part, next) = lost.seal_part(&key, &digests, at, 3 << 20).unwrap();
        position = next;
        parts += 1;

        let bytes = read(&lost, &part.digest).await;
        let start = &bytes[..bytes.len().min(1 << 16)];
        for secret in digests.iter().map(|digest| &digest.0[..]).chain([MARKER]) {
            assert!(!start.windows(secret.len()).any(|window| window == secret));
        }

        restored.put_bytes(bytes.into()).await.unwrap();
        let error = restored.unsealer(SealKey::random(), PinOwner::Task(TASK)).open_part(&part.digest).unwrap_err();
        assert!(error.to_string().contains("another key"), "{error}");
        unsealer.open_part(&part.digest).unwrap();
    }

    assert!(parts >= 4, "{parts}");
    for (digest, bytes) in samples {
        assert!(read(&restored, &digest).await == bytes);
        assert!(restored.is_pinned_by(PinOwner::Task(TASK), &digest));
        assert_eq!(restored.stated_sha256(&digest), lost.stated_sha256(&digest));
    }
}

#[tokio::test]
async fn a_copy_does_not_go_on_with_another_layout() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(&dir, "home");
    let samples = samples(&store).await;
    let key = SealKey::random();

    let (_, next) = store.seal_part(&key, &[samples[1].0], SealPosition::default(), 1 << 20).unwrap();
    let error = store.seal_part(&key, &[samples[3].0], next.unwrap(), 1 << 20).unwrap_err();
    assert!(matches!(error, PutError::Source(source) if source.kind() == io::ErrorKind::InvalidData));
}
