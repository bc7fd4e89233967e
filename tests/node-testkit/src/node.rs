//! One incarnation of a region's node, without its features.

use crate::backend::{Backend, FlatTariff, POOL, PRICE_HOUR_MICRO, pool};
use crate::disk::Disk;
use crate::network::{HOME, HOST, Network, key_of};
use consensus_base::envelope::Federation;
use consensus_billing::Identity;
use consensus_core::admission::Evidence;
use consensus_core::custody::{Binding, CustodyRecord};
use consensus_core::negotiation::{Input, Need, NegotiationConfig, Negotiator, Record, Target, TaskRecord, TaskState};
use consensus_store::{RecordBatch, Records};
use cpi::dictionary::Dictionary;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::run::RunId;
use cpi::task::job::TaskDocument;
use node_api::access::Owner;
use node_api::time::now;
use node_mesh::{Handlers, Mesh, MeshConfig, MeshHandle, MeshSettings};
use node_runs::backends::Backends;
use node_tasks::negotiation::testing::without_driver;
use node_tasks::negotiation::{NegotiationHandle, TaskReadModel};
use node_tasks::records::TaskRecords;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

/// The federation of all tests.
pub const FEDERATION: Federation = Federation { id: [9; 32], epoch: 1 };
/// The project that pays.
pub const PROJECT: &str = "vision";
/// The run of [`Node::store_task`].
pub const RUN: RunId =
    RunId { task: TaskId([7; 16]), fence: Fence { epoch: Epoch { counter: 1, member: HOME }, attempt: 1 } };

/// What a feature is started with.
pub struct Node {
    /// Its federation.
    pub network: Network,
    /// Its records, on disk.
    pub records: Records,
    /// Carries calls and frames through `network`.
    pub mesh: MeshHandle,
    /// Knows the pool's prices, and the stored tasks.
    pub negotiation: NegotiationHandle,
    /// Has the pool and `backend`.
    pub backends: Backends,
    /// The pool's backend.
    pub backend: Arc<Backend>,
    /// Cancelled at a crash.
    pub stop: CancellationToken,
    disk: Arc<Disk>,
    incarnation: u64,
    dir: TempDir,
}

impl Node {
    /// Starts the node of `me` with an empty data folder.
    pub async fn start(network: &Network, me: MemberId) -> Self {
        Self::open(network.clone(), me, tempfile::tempdir().unwrap(), 1, Arc::default()).await
    }

    async fn open(network: Network, me: MemberId, dir: TempDir, incarnation: u64, backend: Arc<Backend>) -> Self {
        let stop = CancellationToken::new();
        let records = Records::open(&dir.path().join(format!("records-{incarnation}"))).unwrap();
        let disk = Disk::attach(records.clone());

        let settings = MeshSettings { listen: Vec::new(), use_relays: false, ..MeshSettings::default() };
        let config = MeshConfig { me, federation: FEDERATION, settings };
        let mesh = Mesh::start(key_of(me).as_bytes(), config, Handlers::default()).await.unwrap();
        network.attach(&mesh, stop.clone());

        let backends = Backends::new(vec![pool().spec]);
        backends.insert(POOL, backend.clone());

        let read_model = TaskReadModel::new(TaskRecords::new(records.clone()));
        read_model.restore_index().unwrap();
        let machine = Negotiator::new(me, incarnation, NegotiationConfig::default(), Dictionary::first(), 1);
        let (negotiation, serve) = without_driver(machine, read_model);
        tokio::spawn(serve);

        for (&member, known) in network.members.load().iter() {
            negotiation.feed(Input::Member { member, place: known.place.clone(), active: true }).await.unwrap();
        }
        let tariff = Arc::new(FlatTariff(pool().spec.price));
        negotiation.feed(Input::PriceSchedule(POOL.into(), Some(tariff))).await.unwrap();
        negotiation.feed(Input::Pools(vec![pool()])).await.unwrap();

        Self { network, records, mesh, negotiation, backends, backend, stop, disk, incarnation, dir }
    }

    /// Crashes, and starts again after `downtime`, which is at least five seconds.
    pub async fn restart_after(self, downtime: Duration) -> Self {
        let me = self.mesh.me();
        let incarnation = self.incarnation + 1;

        // The next incarnation opens a copy, which lacks whatever the features write as they stop.
        self.network.detach(me);
        self.records.checkpoint(&self.dir().join(format!("records-{incarnation}"))).unwrap();
        self.stop.cancel();
        self.mesh.stop().await;

        crate::skip(downtime).await;
        Self::open(self.network, me, self.dir, incarnation, self.backend).await
    }

    /// Makes every sync of the records fail until the next restart.
    pub fn break_disk(&self) {
        self.disk.is_broken.store(true, Ordering::Relaxed);
    }

    /// Its data folder.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Its member id and signing key.
    pub fn identity(&self) -> Identity {
        Identity { me: self.mesh.me(), federation: FEDERATION.id, key: key_of(self.mesh.me()) }
    }

    /// Stores a task of [`HOME`] whose [`RUN`] is bound to [`HOST`], as placement does. Returns its records.
    pub fn store_task(&self, document: &TaskDocument, state: TaskState) -> Vec<Record> {
        let principal = Owner { user: "ada", project: PROJECT }.to_string();
        let text = serde_json::to_vec(document).unwrap();
        let need = Need::of(document, &Dictionary::first());
        let evidence = Evidence {
            principal: &principal,
            idempotency_key: None,
            document: &text,
            need: &need,
            is_pinned: false,
            profile: None,
        };
        let admission = evidence.admission();

        let task = TaskRecord {
            task: RUN.task,
            principal,
            idempotency_key: None,
            document: text.into(),
            need,
            submitted: now(),
            admission,
            proof: None,
        };
        let binding = Binding {
            fence: RUN.fence,
            provider: HOST,
            lease: LeaseId(RUN.task.0),
            target: Target { variant: 0, pool: POOL.into(), class: POOL.into() },
            price_hour_micro: PRICE_HOUR_MICRO,
            currency: "CNY".into(),
            at: now(),
        };
        let custody = CustodyRecord {
            state,
            fence: RUN.fence,
            runs: 1,
            binding: Some(Arc::new(binding)),
            ..CustodyRecord::submitted(RUN.task, vec![HOME], HOME)
        };

        let read_model = self.negotiation.read_model();
        let is_new = read_model.task(RUN.task).unwrap().is_none();
        let mut records = Vec::from_iter(is_new.then(|| Record::Task(Arc::new(task))));
        records.push(Record::Custody(Arc::new(custody)));

        let mut batch = RecordBatch::default();
        records.iter().for_each(|record| TaskRecords::put(&mut batch, record));
        read_model.summarise(&mut batch, &records);
        self.records.write_blocking(batch).unwrap();
        read_model.show(records.clone());
        records
    }
}
