//! What was acknowledged is stored, damage is remembered, and deleted chunks wait in an engine.

use super::folders::{LARGE, MemoryEngine, run, save};
use super::*;
use crate::upkeep::{Sweep, Upkeep};
use crate::verify::ReadBudget;
use adapter_files::store::{ReadError, ReadFault};
use std::path::Path;

fn with_engine(dir: &tempfile::TempDir, engine: &Arc<MemoryEngine>) -> ArtifactStore {
    let store = store(dir, "a");
    store.set_engine(engine.clone());
    store
}

fn put(store: &ArtifactStore, bytes: &[u8]) -> ContentDigest {
    store.put_reader(&mut &bytes[..]).unwrap().digest
}

fn rot(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::remove_file(path).unwrap();
    std::fs::write(path, bytes).unwrap();
}

/// Damages a file of a small artifact, or a chunk of a large one.
fn rot_artifact(store: &ArtifactStore, digest: &ContentDigest) {
    match store.read_table(digest) {
        Ok(table) => rot(&store.objects().path(table.rows[0].1)),
        Err(_) => rot(&store.path(digest)),
    }
}

/// Lets the store delete what is due, and returns the number of objects that the engine then has.
fn after_purge(store: &ArtifactStore, engine: &MemoryEngine) -> usize {
    Upkeep::new(store.clone()).purge(&|| Ok(())).unwrap();
    engine.objects().unwrap().len()
}

#[tokio::test]
async fn bytes_that_arrive_replace_damage_that_nobody_has_noticed() {
    for size in [300_000, LARGE] {
        let dir = tempfile::tempdir().unwrap();
        let kept = store(&dir, "a");
        let bytes = noise(1, size);
        let digest = put(&kept, &bytes);

        rot_artifact(&kept, &digest);
        put(&kept, &bytes);
        assert!(read(&kept, &digest).await == bytes, "{size}");

        rot_artifact(&kept, &digest);
        assert!(!kept.verify_for_reuse(&digest, &mut ReadBudget::unlimited()), "{size}");
    }
}

#[test]
fn damage_outlasts_a_restart_and_ends_with_its_repair() {
    for size in [300_000, LARGE] {
        let dir = tempfile::tempdir().unwrap();
        let bytes = noise(1, size);
        let digest = put(&store(&dir, "a"), &bytes);
        rot_artifact(&store(&dir, "a"), &digest);
        assert!(!store(&dir, "a").verify(&digest).unwrap());

        let restarted = store(&dir, "a");
        restarted.recheck_damage(&|| Ok(())).unwrap();
        assert!(!store(&dir, "a").has(&digest) && !restarted.has(&digest), "{size}");

        put(&restarted, &bytes);
        drop(Upkeep::new(restarted));
        assert!(store(&dir, "a").has(&digest), "{size}");
    }
}

#[test]
fn after_a_rollback_no_chunk_is_reused_until_it_is_checked() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(MemoryEngine::default());
    let kept = with_engine(&dir, &engine);

    let older = put(&kept, &noise(1, LARGE));
    let snapshot = engine.objects().unwrap().clone();
    let newer = put(&kept, &noise(2, LARGE));
    *engine.objects().unwrap() = snapshot;
    engine.doubts.store(1, Ordering::SeqCst);
    assert_eq!([older, newer].map(|digest| kept.is_reusable(&digest)), [false, false]);

    kept.survey(Sweep::Everywhere, &|| Ok(())).unwrap();
    assert_eq!([older, newer].map(|digest| kept.is_reusable(&digest)), [true, false]);

    put(&kept, &noise(2, LARGE));
    assert!(kept.verify(&newer).unwrap());
}

#[test]
fn a_read_says_whether_the_engine_is_down_or_the_chunk_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(MemoryEngine::default());
    let kept = with_engine(&dir, &engine);
    let digest = put(&kept, &noise(1, LARGE));
    let fault = || ReadError::fault_of(&io::copy(&mut kept.reader(&digest).unwrap(), &mut io::sink()).unwrap_err());

    engine.is_down.store(true, Ordering::SeqCst);
    assert_eq!(fault(), Some(ReadFault::Unavailable));

    engine.is_down.store(false, Ordering::SeqCst);
    engine.objects().unwrap().pop_first();
    assert_eq!(fault(), Some(ReadFault::Lost));
}

#[test]
fn deleted_chunks_wait_across_restarts_unless_they_are_purged_or_the_engine_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(MemoryEngine::default());
    let kept = with_engine(&dir, &engine);
    let bytes = noise(1, LARGE);

    kept.purging().remove_if_unused(&put(&kept, &bytes)).unwrap();
    assert_eq!(after_purge(&kept, &engine), 0);

    kept.remove_if_unused(&put(&kept, &bytes)).unwrap();
    let count = after_purge(&kept, &engine);
    assert!(count > 1 && kept.stats().bytes == 0);

    let restarted = with_engine(&dir, &engine);
    assert_eq!(restarted.waiting_chunks(), count as u64);
    engine.was_full.store(true, Ordering::SeqCst);
    assert_eq!(after_purge(&restarted, &engine), 0);
}

#[test]
fn chunks_that_nothing_names_wait_until_their_time_has_passed() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(MemoryEngine::default());
    let elsewhere = tempfile::tempdir().unwrap();
    put(&with_engine(&elsewhere, &engine), &noise(1, LARGE));

    let kept = with_engine(&dir, &engine);
    kept.survey(Sweep::Everywhere, &|| Ok(())).unwrap();
    assert_ne!(after_purge(&kept, &engine), 0);

    kept.set_keep_deleted_ms(0);
    assert_eq!(after_purge(&kept, &engine), 0);
}

#[test]
fn a_superseded_checkpoint_takes_no_chunk_of_a_deleted_dataset_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let engine = Arc::new(MemoryEngine::default());
    let kept = with_engine(&dir, &engine);

    // The checkpoint has the same weights, and one more chunk.
    let dataset = put(&kept, &noise(1, LARGE + 1));
    let of_dataset = engine.objects().unwrap().len();
    let (checkpoint, _) = save(&kept, 1);
    assert!(engine.objects().unwrap().len() > of_dataset);

    kept.remove_if_unused(&dataset).unwrap();
    kept.release(PinOwner::Run(run(1)), &checkpoint).unwrap();
    assert_eq!(after_purge(&kept, &engine), of_dataset);
}

#[test]
fn the_disk_keeps_its_chunks_until_it_may_be_emptied() {
    let dir = tempfile::tempdir().unwrap();
    put(&store(&dir, "a"), &noise(1, LARGE));

    let engine = Arc::new(MemoryEngine::default());
    engine.keeps_disk.store(true, Ordering::SeqCst);
    let kept = with_engine(&dir, &engine);
    let upkeep = Upkeep::new(kept.clone());
    upkeep.maintain(false, &|| Ok(())).unwrap();
    let copied = engine.objects().unwrap().len();
    assert!(copied > 1 && object_files(&kept).len() == copied);

    engine.keeps_disk.store(false, Ordering::SeqCst);
    upkeep.maintain(false, &|| Ok(())).unwrap();
    assert!(object_files(&kept).is_empty());
}
