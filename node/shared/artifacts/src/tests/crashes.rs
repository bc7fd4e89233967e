//! A process that saves, releases, collects and migrates is killed again and again, and chunks are damaged. No pinned
//! byte may be lost, and no other may stay. `CAUSEWAY_STORE_SEEDS=N` tries more seeds.

use super::chunks::Members;
use super::folders::{LARGE, cut, run};
use super::*;
use crate::upkeep::Sweep;
use adapter_files::store::Naming;
use std::collections::BTreeSet;
use std::io::BufRead as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

/// Makes the test the process that is killed. Its value is a seed and the store's folder.
const VICTIM: &str = "CAUSEWAY_STORE_VICTIM";
const OWNER: PinOwner = PinOwner::Task(TASK);
const PHASES: [&str; 4] = ["saving", "migrating", "releasing", "collecting"];

/// A number below `limit` that follows from the arguments.
fn choose(seed: u64, purpose: &str, limit: usize) -> usize {
    let [a, b, c, d, ..] = ContentDigest::of(format!("{seed} {purpose}").as_bytes()).0;
    u32::from_be_bytes([a, b, c, d]) as usize % limit
}

fn collect_all(store: &ArtifactStore) {
    store.collect(SystemTime::now() + Duration::from_secs(25 * 3600), Retention::default()).unwrap();
    store.survey(Sweep::Disk, &|| Ok(())).unwrap();
}

/// Prints each phase before it begins, and each pin once it is acknowledged. Artifacts often share their chunks.
fn work(root: &Path, first_seed: u64) {
    let store = ArtifactStore::open(root, &root.with_extension("key"), 0).unwrap();
    let pin = |digest| {
        store.pin(OWNER, [digest], [HERE]).unwrap();
        println!("pinned {digest}");
    };

    for seed in first_seed..u64::MAX {
        println!("\nsaving");
        let chunks = store.run_store(run(1));
        let manifest = cut(&*chunks, choose(seed, "weights", 4) as u64, seed);
        pin(chunks.commit_folder(&manifest, Naming::Manifest).unwrap().0);

        pin(put_whole(&store, &noise(choose(seed, "file", 4) as u64, LARGE + seed as usize % 1000)));
        println!("migrating");
        store.migrate(&|| Ok(())).unwrap();

        for digest in store.artifacts_of(TASK).into_iter().skip(2) {
            println!("releasing {digest}");
            store.release(OWNER, &digest).unwrap();
        }

        chunks.commit_folder(&cut(&*chunks, seed, seed), Naming::Manifest).unwrap();
        println!("collecting");
        collect_all(&store);
    }
}

/// Runs [`work`] until some moment after it has entered `phase`, and updates `pinned` from what it printed.
fn kill_during(phase: &str, root: &Path, seed: u64, pinned: &mut BTreeSet<ContentDigest>) {
    let mut victim = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", "tests::crashes::kills_and_damage_lose_no_pinned_byte_and_leave_no_other"])
        .env(VICTIM, format!("{seed} {}", root.display()))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let delay_us_max = if matches!(phase, "saving" | "migrating") { 200_000 } else { 4000 };
    for line in io::BufReader::new(victim.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        if line.starts_with(phase) {
            std::thread::sleep(Duration::from_micros(choose(seed, "delay", delay_us_max) as u64));
            victim.kill().unwrap();
        }
        if let Some(digest) = line.strip_prefix("pinned ") {
            pinned.insert(digest.parse().unwrap());
        } else if let Some(digest) = line.strip_prefix("releasing ") {
            pinned.remove(&digest.parse::<ContentDigest>().unwrap());
        }
    }
    assert_eq!(victim.wait().unwrap().signal(), Some(9), "seed {seed}");
}

/// Damages one chunk of an artifact that another region has too, and fetches it again.
async fn damage_and_repair(kept: &ArtifactStore, other: &ArtifactStore, digest: ContentDigest, seed: u64) {
    Members::of(&[(THERE, kept)]).fetcher(other).fetch(THERE, TASK, digest, u64::MAX).await.unwrap();
    other.pin(OWNER, [digest], [HERE]).unwrap();
    kept.add_holder(THERE, &digest);

    let rows = kept.read_table(&digest).unwrap().rows;
    let (chunk, id) = rows[choose(seed, "chunk", rows.len())];
    let path = kept.objects().path(id);
    let mut object = std::fs::read(&path).unwrap();
    let at = choose(seed, "byte", object.len());
    object[at] ^= 1;
    match choose(seed, "damage", 3) {
        0 => std::fs::write(&path, object).unwrap(),
        1 => std::fs::write(&path, &object[..at]).unwrap(),
        _ => std::fs::remove_file(&path).unwrap(),
    }
    assert!(!kept.verify(&digest).unwrap() && !kept.has(&digest), "seed {seed}");

    let repair = Members::of(&[(THERE, other)]).fetcher(kept).fetch(THERE, TASK, digest, u64::MAX).await.unwrap();
    assert_eq!(repair.bytes, chunk.size_bytes, "seed {seed}");
    assert!(read(kept, &digest).await == read(other, &digest).await, "seed {seed}");
    assert!(kept.artifacts_of(TASK).iter().all(|digest| kept.has(digest)), "seed {seed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_and_damage_lose_no_pinned_byte_and_leave_no_other() {
    if let Ok(task) = std::env::var(VICTIM) {
        let (seed, root) = task.split_once(' ').unwrap();
        return work(Path::new(root), seed.parse().unwrap());
    }

    let dir = tempfile::tempdir().unwrap();
    let other = store(&dir, "other");
    let mut pinned = BTreeSet::new();
    for round in 0..std::env::var("CAUSEWAY_STORE_SEEDS").map_or(8, |count| count.parse::<usize>().unwrap()) {
        let seed = 101 * round as u64;
        kill_during(PHASES[round % PHASES.len()], &dir.path().join("a"), seed, &mut pinned);

        let kept = store(&dir, "a");
        let stored = kept.artifacts_of(TASK);
        assert!(stored.is_superset(&pinned), "seed {seed}");
        kept.survey(Sweep::Disk, &|| Ok(())).unwrap();
        kept.migrate(&|| Ok(())).unwrap();
        collect_all(&kept);
        assert!(stored.iter().all(|digest| kept.verify(digest).unwrap()), "seed {seed}");

        let rows = stored.iter().flat_map(|digest| kept.read_table(digest).unwrap().rows);
        let needed: BTreeSet<_> = rows.map(|(_, id)| kept.objects().path(id)).collect();
        assert_eq!(object_files(&kept), needed, "seed {seed}");
        assert_eq!(crate::store::stored_files(kept.root()).unwrap().len(), stored.len(), "seed {seed}");
        assert_eq!(files(&dir, "a"), 0, "seed {seed}");

        if let Some(digest) = stored.last() {
            damage_and_repair(&kept, &other, *digest, seed).await;
        }
    }
}

#[tokio::test]
async fn a_migration_continues_within_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let kept = store(&dir, "a");
    let bytes = noise(1, 2 * LARGE);
    let digest = put_whole(&kept, &bytes);
    kept.pin(OWNER, [digest], []).unwrap();

    let has_begun = || kept.partial_bytes("migration", &digest) > 0;
    kept.migrate(&|| if has_begun() { Err(io::Error::other("stopped")) } else { Ok(()) }).unwrap();
    assert!(has_begun() && kept.path(&digest).exists());
    let written = object_files(&kept).len();

    let restarted = store(&dir, "a");
    let steps = AtomicUsize::new(0);
    let count = || {
        steps.fetch_add(1, Ordering::SeqCst);
        Ok(())
    };
    restarted.migrate(&count).unwrap();
    assert_eq!(steps.into_inner(), 1 + object_files(&restarted).len() - written, "the file, and each chunk left");
    assert!(!restarted.path(&digest).exists() && read(&restarted, &digest).await == bytes);
    assert_eq!(restarted.stats(), kept.stats());
}
