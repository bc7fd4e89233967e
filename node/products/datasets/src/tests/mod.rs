//! Regions on paused time, each with its loops, records, artifact store, cache and billing.

mod automatic;
mod copies;
mod egress;
mod keepers;
mod rent;
mod repair;
mod runs;
mod shares;

use crate::catalogue::Entry;
use crate::rows::{Content, Version};
use crate::transfer::stored_artifacts;
use crate::{DatasetParts, Datasets, random_id};
use adapter_contract::sync::lock;
use adapter_files::folder::{FilePart, Manifest};
use async_trait::async_trait;
use bytes::Bytes;
use cpi::dictionary::Dictionary;
use cpi::ids::MemberId;
use node_api::datasets::DatasetView;
use node_artifacts::{ArtifactFetcher, ArtifactServer, ArtifactStore, ByteStream, StreamOpener};
use node_billing::testing as billing;
use node_mesh::MeshHandle;
use node_runs::RunTable;
use node_runs::cache::RegionCache;
use node_runs::logs::LogService;
use node_tasks::negotiation::NoResults;
use node_tasks::service::arrivals::Arrivals;
use node_tasks::service::{TaskParts, TaskService};
use node_testkit::{FEDERATION, HOME, HOST, Network, Node, PROJECT, SECOND, run_for};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The dataset of most tests, and the contents of its only file.
const NAME: &str = "corpus";
const FILE: &str = "data.txt";

type Servers = Arc<Mutex<BTreeMap<MemberId, ArtifactServer>>>;

/// Carries one region's transfers while its mesh is connected.
struct Pipes {
    mesh: MeshHandle,
    servers: Servers,
}

#[async_trait]
impl StreamOpener for Pipes {
    async fn open_stream(&self, to: MemberId, header: Bytes) -> io::Result<Box<dyn ByteStream>> {
        if !self.mesh.is_connected(to) {
            return Err(io::ErrorKind::NotConnected.into());
        }

        let from = self.mesh.me();
        let server = lock(&self.servers)[&to].clone();
        let (ours, theirs) = tokio::io::duplex(4096);
        tokio::spawn(async move { server.serve(from, &header, theirs).await });
        Ok(Box::new(ours))
    }
}

struct Region {
    node: Node,
    datasets: Arc<Datasets>,
    servers: Servers,
    has_backup: Arc<AtomicBool>,
    /// The datasets hold it only weakly.
    _tasks: Arc<TaskService>,
}

impl Region {
    fn start(node: Node, servers: Servers) -> Self {
        let me = node.mesh.me();
        let store = ArtifactStore::open(node.dir().join("artifacts"), &node.dir().join("key"), 0).unwrap();
        lock(&servers).insert(me, ArtifactServer::new(store.clone(), |_, _| false));
        let pipes = Pipes { mesh: node.mesh.clone(), servers: servers.clone() };

        let has_backup = Arc::new(AtomicBool::new(true));
        let backup = Arc::clone(&has_backup);
        let datasets = Datasets::open(DatasetParts {
            records: node.records.clone(),
            mesh: node.mesh.clone(),
            members: node.network.members.clone(),
            negotiation: node.negotiation.clone(),
            fetcher: ArtifactFetcher::new(me, store.clone(), Arc::new(pipes)),
            cache: RegionCache::open(&node.dir().join("cache"), 0).unwrap(),
            backends: node.backends.clone(),
            runs: RunTable::default(),
            data_dir: node.dir().to_owned(),
            custodian_regions: Vec::new(),
            federation: FEDERATION,
            signing_key: Arc::new(node.identity().key),
            has_backup_elsewhere: Arc::new(move || backup.load(Ordering::Relaxed)),
            stop: node.stop.clone(),
        });
        let tasks = task_service(&node, store);
        datasets.start(&tasks);
        let repair = node.negotiation.read_model().repairs().clone().run(vec![datasets.repairer()]);
        tokio::spawn(node.stop.clone().run_until_cancelled_owned(repair));

        let accounts =
            billing::spawn(node.identity(), &node.negotiation, &node.network.members, &node.mesh, &node.stop);
        node.network.receive_frames(me, billing::frame_receiver(&accounts));
        datasets.start_billing(Some(accounts));

        Self { node, datasets, servers, has_backup, _tasks: tasks }
    }

    /// Starts another region of the same federation.
    async fn add_peer(&self, member: MemberId) -> Self {
        Self::start(Node::start(&self.node.network, member).await, self.servers.clone())
    }

    async fn restart_after(self, downtime: Duration) -> Self {
        Self::start(self.node.restart_after(downtime).await, self.servers)
    }

    /// Uploads a dataset without automatic copies. Its only file contains its name.
    async fn put(&self, name: &str) -> Content {
        self.put_with(name, name.as_bytes(), 1).await
    }

    async fn put_with(&self, name: &str, mut bytes: &[u8], copies: u8) -> Content {
        let store = self.datasets.store();
        let file = store.put_reader(&mut bytes).unwrap();
        let part = FilePart { path: FILE.into(), digest: file.digest, size_bytes: file.size_bytes, executable: false };
        let manifest = store.put_bytes(Manifest::new(Vec::new(), vec![part]).to_bytes().into()).await.unwrap();

        let content = Content { digest: manifest.digest, size_bytes: manifest.size_bytes + file.size_bytes };
        let version = Version { copies, ..Version::new(random_id(), Some(content), "ada") };
        self.datasets.add(PROJECT, &name.parse().unwrap(), version).await.unwrap();
        content
    }

    fn versions(&self, name: &str) -> Vec<Entry> {
        self.datasets.versions(PROJECT, &name.parse().unwrap()).unwrap()
    }

    fn entry(&self) -> Entry {
        self.versions(NAME).remove(0)
    }

    fn view(&self) -> DatasetView {
        self.datasets.view(&self.entry()).unwrap()
    }

    /// Orders a copy, and gives it time to complete.
    async fn copy_to(&self, member: MemberId) {
        self.datasets.order_copy(&self.entry(), member).await.unwrap();
        run_for(5 * SECOND).await;
    }

    async fn delete(&self) {
        assert!(self.datasets.delete(PROJECT, &NAME.parse().unwrap()).await.unwrap());
    }

    /// Whether the manifest and all parts are in its store.
    fn has(&self, content: Content) -> bool {
        stored_artifacts(self.datasets.store(), content).unwrap().is_some()
    }

    /// The ciphertext that `home` has recorded for this region.
    fn ciphertext(&self, home: &Self) -> Content {
        home.entry().1.encrypted_in(self.node.mesh.me()).expect("it is a keeper").content
    }

    /// Whether it has the whole ciphertext of the dataset of `home`, and not its manifest.
    fn keeps(&self, home: &Self) -> bool {
        self.has(self.ciphertext(home)) && !self.datasets.store().has(&home.entry().1.content.unwrap().digest)
    }

    fn lose_part(&self, home: &Self) {
        let hex = stored_artifacts(self.datasets.store(), self.ciphertext(home)).unwrap().unwrap()[1].hex();
        std::fs::remove_file(self.node.dir().join(format!("artifacts/sha256/{}/{hex}.sealed", &hex[..2]))).unwrap();
    }
}

fn task_service(node: &Node, store: ArtifactStore) -> Arc<TaskService> {
    Arc::new(TaskService::new(TaskParts {
        negotiation: node.negotiation.clone(),
        members: node.network.members.clone(),
        mesh: node.mesh.clone(),
        federation: FEDERATION,
        signing_key: Arc::new(node.identity().key),
        logs: LogService::new(RunTable::default()),
        store,
        arrivals: Arrivals::new(Arc::new(NoResults)),
        results_ms: 0,
        keeps_unfetched: true,
        dictionary: Arc::new(Dictionary::first),
        idempotency_ttl_ms: 0,
        classifications: BTreeMap::new(),
        submits_max: 1,
        is_billed: false,
    }))
}

async fn regions() -> (Network, Region, Region) {
    let network = Network::default();
    let home = Region::start(Node::start(&network, HOME).await, Servers::default());
    let host = home.add_peer(HOST).await;
    (network, home, host)
}
