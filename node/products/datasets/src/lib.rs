//! Datasets: named, versioned, read-only folders of a project.
//!
//! The project's region is a dataset's *home*. It has the `catalogue`, and decides who may read a version and who
//! stores it. Any region, the home included, may store `copies`, as artifacts under a pin that never expires. A region
//! that runs a task fetches the parts and unpacks them into its cache (`staging`), from which `node-runs` mounts them.
//!
//! ```text
//! provider --open--> home --grant--> each region with a copy      provider <--artifacts, under the ticket--'
//! home --keep--> a region that is to store a copy                  home --claim--> the provider that kept an output
//! home --drop--> each region that stores or has cached a version     home --rent--> each other region with a copy
//! ```
//!
//! All calls are idempotent, and `upkeep` repeats them from the home's records until they succeed.
//! `repair` checks that the copies exist, and orders new ones in the `destinations` that their owner's `quote` covers.
//! Those regions are `keepers`, and get only ciphertext. `trustees` hold what opens that after the loss of the home.
//! A project of another region reads a version by one of its `shares`.

mod arrivals;
mod backed_up;
mod catalogue;
mod copies;
mod dependants;
mod destinations;
mod egress;
mod holdings;
mod keepers;
mod orders;
mod orphans;
mod outputs;
mod pipelines;
mod protocol;
mod purge;
mod quote;
mod rent;
mod repair;
mod restrictions;
pub mod routes;
mod rows;
mod sealing;
mod settings;
mod shares;
mod sharing;
mod snapshots;
mod spending;
mod staging;
mod succession;
#[cfg(test)]
mod tests;
mod transfer;
mod trustees;
mod upkeep;

pub use backed_up::{BackedUpDataset, backed_up_datasets, pins_of_copied_versions};

use consensus_base::envelope::Federation;
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_store::Records;
use cpi::ids::{MemberId, RegionName, TaskId};
use cpi::reason::{Reason, ReasonCode};
use ed25519_dalek::SigningKey;
use node_artifacts::projects::ProjectArtifacts;
use node_artifacts::{ArtifactFetcher, ArtifactStore};
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_runs::RunTable;
use node_runs::backends::Backends;
use node_runs::cache::RegionCache;
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::service::TaskService;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio_util::sync::CancellationToken;

/// The dependencies of [`Datasets`].
pub struct DatasetParts {
    /// The node's records.
    pub records: Records,
    /// The mesh.
    pub mesh: MeshHandle,
    /// This node's federation.
    pub federation: Federation,
    /// Signs the grants of shared versions.
    pub signing_key: Arc<SigningKey>,
    /// The current members.
    pub members: KnownMembers,
    /// Has the tasks, and the policy for guests.
    pub negotiation: NegotiationHandle,
    /// Fetches into the artifact store.
    pub fetcher: ArtifactFetcher,
    /// The region's cache.
    pub cache: RegionCache,
    /// Has the pools, whose tariffs price the copies of other regions.
    pub backends: Backends,
    /// The runs of this region.
    pub runs: RunTable,
    /// The node's data folder, which no dataset may expose.
    pub data_dir: PathBuf,
    /// The other regions that may get automatic copies; empty for all.
    pub custodian_regions: Vec<RegionName>,
    /// Whether the node's newest backup, which has the keys of the encrypted copies, went to another disk. It may block.
    pub has_backup_elsewhere: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Stops the background work.
    pub stop: CancellationToken,
}

/// The service. Share it in an `Arc`.
pub struct Datasets {
    parts: Shared<DatasetParts>,
    me: MemberId,
    tasks: Shared<OnceLock<Weak<TaskService>>>,
    accounts: Shared<OnceLock<Option<node_billing::Accounts>>>,
    /// Held while the catalogue changes.
    catalogue_lock: tokio::sync::Mutex<()>,
    /// Held while the stored copies change.
    copies_lock: tokio::sync::Mutex<()>,
    /// Held while outputs are added to the catalogue.
    outputs_lock: tokio::sync::Mutex<()>,
    /// Held while the trustees of this home change.
    trusts_lock: tokio::sync::Mutex<()>,
    /// Held while an offered version is accepted.
    accepting_lock: tokio::sync::Mutex<()>,
    /// When a lender last confirmed a read, by version id and user.
    confirmed_reads: Mutex<BTreeMap<(TaskId, String), tokio::time::Instant>>,
    /// The copies that this region is fetching, by home and version id.
    fetching: Mutex<BTreeMap<(MemberId, TaskId), Arc<arrivals::Fetching>>>,
    /// The last status of the copies that this home has ordered, by version id and region.
    ordered: Mutex<BTreeMap<(TaskId, MemberId), protocol::CopyStatus>>,
    /// What the keepers among those are fetching.
    encrypted_orders: Mutex<BTreeMap<(TaskId, MemberId), rows::EncryptedCopy>>,
    sealings: sealing::Sealings,
    /// The money that is set aside for those copies until billing counts it.
    reserved: Mutex<BTreeMap<(TaskId, MemberId), spending::ReservedCopy>>,
    /// The copies whose transfers this region is charging for.
    meters: Mutex<egress::Meters>,
    /// Why the repair loop's last attempt to order a copy came to nothing, by version id.
    obstacles: Mutex<BTreeMap<TaskId, destinations::Obstacle>>,
    /// The versions that were added since the last scan of the repair loop, by id. Each is checked by itself.
    new_versions: Mutex<BTreeMap<TaskId, rows::VersionKey>>,
    /// An upper bound on the number of versions in each project that has been counted.
    version_counts: Mutex<BTreeMap<String, usize>>,
    /// What the copies that this region stores for others are charged for.
    shares: Mutex<sharing::Shares>,
    /// When a rental of this home last ended, by region and project. The project's other copies there then share less.
    rentals_ended: Mutex<BTreeMap<(MemberId, String), Timestamp>>,
}

impl Datasets {
    /// Opens the service and applies the stored settings. Runs can be staged at once; [`Self::start`] follows. Blocking.
    pub fn open(parts: DatasetParts) -> Arc<Self> {
        let datasets = Self {
            me: parts.mesh.me(),
            parts: Shared::new(parts),
            tasks: Shared::default(),
            accounts: Shared::default(),
            catalogue_lock: Default::default(),
            copies_lock: Default::default(),
            outputs_lock: Default::default(),
            trusts_lock: Default::default(),
            accepting_lock: Default::default(),
            confirmed_reads: Mutex::default(),
            fetching: Mutex::default(),
            ordered: Mutex::default(),
            encrypted_orders: Mutex::default(),
            sealings: Default::default(),
            reserved: Mutex::default(),
            meters: Mutex::default(),
            obstacles: Mutex::default(),
            new_versions: Mutex::default(),
            version_counts: Mutex::default(),
            shares: Mutex::default(),
            rentals_ended: Mutex::default(),
        };
        if let Err(error) = datasets.settings().and_then(|settings| datasets.apply(&settings)) {
            tracing::error!(%error, "failed to apply the settings of the dataset cache; will retry");
        }
        if let Err(error) = datasets.restore_pins() {
            tracing::error!(%error, "failed to check the pins of the stored datasets");
        }
        if let Err(error) = datasets.restore_meters() {
            tracing::error!(%error, "failed to continue the meters of dataset transfers");
        }
        Arc::new(datasets)
    }

    /// Connects the service to the tasks, serves peers, and starts the background work.
    pub fn start(self: &Arc<Self>, tasks: &Arc<TaskService>) {
        let _ = self.tasks.set(Arc::downgrade(tasks));
        tasks.use_datasets(self.clone());
        self.serve_peers();
        self.serve_evacuations();
        self.serve_purges();
        self.serve_deposits();
        self.serve_shares();
        self.serve_egress();
        self.start_upkeep();
        self.adopt_orphans();
    }

    fn tasks(&self) -> Result<Arc<TaskService>, Reason> {
        let tasks = self.tasks.get().and_then(Weak::upgrade);
        tasks.ok_or_else(|| Reason::new(ReasonCode::Busy, "the node is starting or stopping"))
    }

    fn records(&self) -> &Records {
        &self.parts.records
    }

    fn store(&self) -> &ArtifactStore {
        self.parts.fetcher.store()
    }

    fn uploads(&self) -> ProjectArtifacts {
        ProjectArtifacts::new(self.store().clone(), self.records().clone())
    }

    /// The uploads, for a deletion. The chunks that a purge removes leave the engine at once.
    fn deleter(&self, is_purge: bool) -> ProjectArtifacts {
        let store = if is_purge { self.store().purging() } else { self.store().clone() };
        ProjectArtifacts::new(store, self.records().clone())
    }

    fn region(&self, member: MemberId) -> String {
        self.parts.members.region(member)
    }

    fn is_reachable(&self, member: MemberId) -> bool {
        member == self.me || self.parts.mesh.is_connected(member)
    }

    /// Runs `step` with the artifact store, on a blocking thread.
    async fn with_store<T: Send + 'static>(
        &self,
        step: impl FnOnce(&ArtifactStore) -> Result<T, Reason> + Send + 'static,
    ) -> Result<T, Reason> {
        let store = self.store().clone();
        spawn_blocking(move || step(&store)).await.map_err(failed)?
    }
}

fn failed(error: impl std::fmt::Display) -> Reason {
    Reason::new(ReasonCode::Internal, format!("failed to access the stored datasets: {error}"))
}

/// An id that follows from `text`.
fn id_of(text: &str) -> TaskId {
    let mut id = [0; 16];
    id[1..].copy_from_slice(&cpi::ids::ContentDigest::of(text.as_bytes()).0[..15]);
    TaskId(id)
}

fn random_id() -> TaskId {
    TaskId((rand::random::<u128>() >> 8).to_be_bytes())
}
