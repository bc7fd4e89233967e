//! Saves, merges and restores through a store in memory.

mod attributes;

use super::*;
use crate::checkpoint::gang::GangProgress;
use crate::checkpoint::{Attempt, Checkpoints, Monitor, Outcome};
use crate::outputs::Ending;
use crate::ranks::Rank;
use crate::space::Ledger;
use crate::store::{Chunk, Content, Entry, FolderManifest, decode_chunks, encode_chunks};
use adapter_contract::chunks::{Part, PartName, Restore, StoreLink, StoreMessage};
use adapter_contract::contract::RunOutput;
use adapter_contract::gang::RankCheckpoint;
use adapter_contract::job::{RunCheckpoint, RunOptions};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use rand::{Rng as _, SeedableRng as _};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

#[derive(Default)]
struct Contents {
    chunks: HashMap<Chunk, Vec<u8>>,
    folder: FolderManifest,
    moved_bytes: usize,
}

#[derive(Default)]
struct Store(Mutex<Contents>);

impl StoreLink for Store {
    fn call(&self, request: StoreMessage) -> io::Result<StoreMessage> {
        respond(request, &|request, body| {
            let mut store = lock(&self.0);
            let mut response = Response::default();
            match request {
                Request::Offer { .. } => {
                    let mut missing = decode_chunks(&body)?;
                    missing.retain(|chunk| !store.chunks.contains_key(chunk));
                    response.body = encode_chunks(&missing);
                }
                Request::Put { .. } => {
                    store.moved_bytes += body.len();
                    store.chunks.insert(Chunk::of(&body), body);
                }
                Request::Keep { .. } => assert!(decode_chunks(&body)?.iter().all(|it| store.chunks.contains_key(it))),
                Request::Manifest { .. } => response.body = store.folder.as_bytes().to_vec(),
                Request::Get | Request::GetObject => {
                    response.body = store.chunks.get(&decode_chunks(&body)?[0]).ok_or(io::ErrorKind::NotFound)?.clone();
                    store.moved_bytes += response.body.len();
                }
                Request::UploadAddresses | Request::DownloadAddresses | Request::Confirm => {}
            }
            Ok(response)
        })
    }
}

impl Store {
    fn take_moved_bytes(&self) -> usize {
        std::mem::take(&mut lock(&self.0).moved_bytes)
    }

    fn receive(&self, spools: &Path, file: &Path) -> Descriptor {
        let descriptor = Descriptor::read(file).unwrap().unwrap();
        send(spools, descriptor.header.parts[0], self).unwrap();
        lock(&self.0).folder = descriptor.manifest.clone();
        descriptor
    }
}

/// A run on one server, with the checkpoint folder `ck`.
struct Server {
    folder: tempfile::TempDir,
    checkpoints: Checkpoints,
}

impl Server {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir_all(folder.path().join("work/ck")).unwrap();
        fs::create_dir(folder.path().join("staging")).unwrap();
        let checkpoint = RunCheckpoint { path: "ck".to_owned(), every_ms: 1_800_000 };
        let checkpoints = Checkpoints::new(&folder.path().join("work"), &checkpoint, folder.path(), u64::MAX);
        Self { folder, checkpoints: checkpoints.in_chunks(true) }
    }

    fn begin_rank(mut self, rank: u32) -> Self {
        self.checkpoints = self.checkpoints.of_rank(Some(Rank::begin(rank)));
        self.checkpoints.skip_current().unwrap();
        self
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.path("work/ck").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn read(&self, path: &str) -> Vec<u8> {
        fs::read(self.path("work/ck").join(path)).unwrap()
    }

    fn texts(&self) -> Vec<String> {
        let files = self.path("work/ck").read_dir().unwrap().flatten();
        let mut all: Vec<String> = files
            .map(|it| format!("{}:{}", it.file_name().display(), fs::read_to_string(it.path()).unwrap()))
            .collect();
        all.sort();
        all
    }

    fn snapshot(&self) -> PathBuf {
        match self.checkpoints.save(Attempt::Forced, &Vec::new).unwrap() {
            Outcome::Saved(found) => found.source,
            outcome => panic!("{outcome:?}"),
        }
    }

    fn save(&self, store: &Store) -> Descriptor {
        store.receive(self.folder.path(), &self.snapshot())
    }

    fn restore(self, store: &Store, rank: u32, ranks: u32) -> Self {
        let checkpoint = Restore { digest: ContentDigest([0; 32]), ranks, own_shards: true, is_shared: false };
        restore::stage(&self.path("staging"), rank, &checkpoint, store).unwrap();
        restore::adopt(&self.path("staging"), &self.path("work"), "ck", self.folder.path(), None).unwrap();
        self
    }
}

fn random(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    rand::rngs::StdRng::seed_from_u64(7).fill_bytes(&mut bytes);
    bytes
}

#[test]
fn only_changed_chunks_are_sent_and_fetched() {
    let store = Store::default();
    let server = Server::new();
    let mut weights = random(12 << 20);
    server.write("step/weights", &weights);
    server.write("step/number", "1");
    std::os::unix::fs::symlink("step", server.path("work/ck/last")).unwrap();
    server.save(&store);
    assert_eq!(store.take_moved_bytes(), weights.len() + 1);

    weights[5 << 20] ^= 1;
    server.write("step/weights", &weights);
    let snapshot = server.snapshot();
    // The program goes on before the snapshot is sent.
    server.write("step/weights", random(13 << 20));
    store.receive(server.folder.path(), &snapshot);
    let changed_bytes = store.take_moved_bytes();
    assert!((1..=4 << 20).contains(&changed_bytes));
    assert!(!server.path("checkpoint-1.spool").exists() && !server.path("checkpoint-2.spool/data").exists());

    let next = Server::new();
    server.write("unsaved", "x");
    restore::set_aside(&server.path("work"), "ck", &next.path("staging")).unwrap();
    let next = next.restore(&store, 0, 1);
    assert_eq!(store.take_moved_bytes(), changed_bytes + 1);
    assert!(next.read("last/weights") == weights && next.read("step/number") == b"1");
    assert!(!next.path("work/ck/unsaved").exists());
}

#[test]
fn chunks_that_the_store_has_lost_are_sent_again() {
    let store = Store::default();
    let server = Server::new();
    server.write("weights", random(1 << 20));
    server.save(&store);

    lock(&store.0).chunks.clear();
    server.write("step", "2");
    server.save(&store);
    assert!(Server::new().restore(&store, 0, 1).read("weights") == random(1 << 20));
}

#[test]
fn a_damaged_copy_in_the_spool_is_not_sent() {
    let store = Store::default();
    let server = Server::new();
    server.write("weights", random(1 << 20));
    let snapshot = server.snapshot();

    let copies = server.path("checkpoint-1.spool/data/0");
    fs::write(&copies, vec![0; copies.metadata().unwrap().len() as usize]).unwrap();
    store.receive(server.folder.path(), &snapshot);
    assert!(Server::new().restore(&store, 0, 1).read("weights") == random(1 << 20));
}

#[test]
fn ranks_get_their_own_shards_and_carry_them_into_the_next_checkpoint() {
    let store = Store::default();
    let save = |servers: &[Server; 2]| {
        let merged = merge(&[(0, servers[0].save(&store)), (1, servers[1].save(&store))], &[0, 1]).unwrap();
        lock(&store.0).folder = merged.manifest;
    };
    let resume = || [0, 1].map(|rank| Server::new().restore(&store, rank, 2).begin_rank(rank));

    let servers = [0, 1].map(|rank| Server::new().begin_rank(rank));
    servers[0].write("index", "i");
    for (rank, server) in servers.iter().enumerate() {
        server.write(&format!("shard-{rank}"), "s");
        server.write("rng", rank.to_string());
        server.write("config", "c");
    }
    save(&servers);

    for _ in 0..2 {
        let servers = resume();
        assert_eq!(servers[0].texts(), ["config:c", "index:i", "rng:0", "shard-0:s"]);
        assert_eq!(servers[1].texts(), ["config:c", "index:i", "rng:1", "shard-1:s"]);
        save(&servers);
    }

    let resized = Server::new().restore(&store, 2, 3).begin_rank(2);
    assert_eq!(resized.texts(), ["config:c", "index:i", "rng:0", "shard-0:s", "shard-1:s"]);
}

#[test]
fn the_first_step_of_a_resumed_rank_is_compared_with_its_own_files() {
    let store = Store::default();
    let servers = [0, 1].map(|rank| Server::new().begin_rank(rank));
    servers[0].write("step-1/actor", "1");
    servers[1].write("step-1/critic", "1");
    servers[1].write("step-1/optimizer", "1");
    let merged = merge(&[(0, servers[0].save(&store)), (1, servers[1].save(&store))], &[0, 1]).unwrap();
    lock(&store.0).folder = merged.manifest;

    for (rank, path, is_whole) in [(0, "step-2/actor", true), (1, "step-2/critic", false)] {
        let server = Server::new().restore(&store, rank, 2);
        let mut monitor = Monitor::new(server.checkpoints.clone().of_rank(Some(Rank::begin(rank))), true, 0);
        server.write(path, "2");
        monitor.exited(std::time::Duration::ZERO, false);

        let note = monitor.finish(crate::checkpoint::Ending::Failed);
        assert_eq!(note.is_none(), is_whole, "{note:?}");
    }
}

#[test]
fn logs_alone_wait_for_the_full_interval_and_are_no_new_save() {
    let store = Store::default();
    let server = Server::new();
    let mut monitor = Monitor::new(server.checkpoints.clone(), false, 0);
    server.write("model", "1");
    assert_eq!(server.save(&store).header.saves, 1);
    let written = || spool::Spool::base(server.folder.path()).unwrap().origin().unwrap().written;
    let first = written();

    server.write("logs/train.log", "loss");
    let mut is_due = |now_ms: u64| [now_ms, now_ms + 400_000].iter().any(|at| monitor.poll(*at, &Vec::new).is_some());
    assert!(!is_due(600_000));
    assert!(is_due(1_800_000));
    assert_eq!(server.save(&store).header.saves, 1);
    assert_eq!(written(), first);
}

#[test]
fn a_gang_that_succeeds_saves_what_one_rank_wrote_last() {
    let reports = |saves: [u64; 2], has_ended| {
        saves.map(|saves| RankCheckpoint { sequence: saves, saves, has_ended, ..Default::default() })
    };
    for has_failed in [false, true] {
        let mut gang = GangProgress::default();
        assert_eq!(gang.due(&reports([1, 1], false), (0, 1000), None, false), Ok(Some(2)));
        let last = gang.due(&reports([2, 1], true), (2, 1000), Some(has_failed), false);
        assert_eq!(last.ok().flatten(), (!has_failed).then_some(3));
    }
}

#[test]
fn large_outputs_leave_without_a_copy_and_none_passes_for_a_descriptor() {
    let store = Store::default();
    let server = Server::new();
    server.write("model", random(9 << 20));
    fs::write(server.path("work/odd"), MAGIC).unwrap();
    fs::write(server.path("work/small"), "x").unwrap();

    let wanted = ["odd", "ck/", "small"].map(|path| RunOutput { path: path.to_owned(), optional: false });
    let spools = server.path("outputs");
    let mut ending = Ending::new(server.path("work"), spools.clone(), wanted.to_vec(), &RunOptions::default());
    ending.in_chunks = true;
    let found = ending.collect().found;
    assert_eq!(fs::read(spools.join("output-1.spool/data/0")).unwrap(), b"");
    assert_eq!(found[2].source, server.path("work/small"));

    assert_eq!(store.receive(&spools, &found[0].source).manifest.chunks(), [Chunk::of(MAGIC)]);
    store.receive(&spools, &found[1].source);
    assert!(Server::new().restore(&store, 0, 1).read("model") == random(9 << 20));
}

#[test]
fn small_outputs_leave_a_full_disk_without_a_copy() {
    for (floor, copied) in [(0, "result"), (u64::MAX, "")] {
        let store = Store::default();
        let server = Server::new();
        server.write("small", "result");

        let part = Part { rank: 0, name: PartName::Output(0) };
        let spool = spool::Spool::of(server.folder.path(), part.name);
        let claim = Ledger::of(&spool.0).keeping(floor).empty_claim();
        let writer = spool::SpoolWriter::create(&spool, HashSet::new(), claim).unwrap();
        let mut snapshot = snapshot::Snapshot::new(&writer, spool::Origin::of_output(&server.path("work")));

        let entry = Entry::new("small".into(), 0o600, 0, Content::Folder);
        let file = fs::File::open(server.path("work/ck/small")).unwrap();
        snapshot.add_final(entry, &file, 6, Path::new("ck/small")).unwrap();
        snapshot.finish(Header { parts: vec![part], ..Header::default() }).unwrap();
        assert_eq!(fs::read_to_string(spool.data(0)).unwrap(), copied);

        store.receive(server.folder.path(), &spool.descriptor_path());
        assert_eq!(Server::new().restore(&store, 0, 1).texts(), ["small:result"]);
    }
}
