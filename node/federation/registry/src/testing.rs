//! A test fixture for features that need a real registry: a federation of one member, on loopback.

use crate::transport::MeshTransport;
use consensus_base::envelope::Federation;
use consensus_base::time::Timestamp;
use consensus_raft::{RegistryHandle, RegistryOptions};
use consensus_registry::Genesis;
use consensus_registry::genesis::FOUNDER_RAFT_ID;
use consensus_store::Records;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use node_identity::{Identity, Signer};
use node_mesh::{Handlers, Mesh, MeshConfig, MeshHandle, MeshSettings};
use node_telemetry::metrics::Metrics;
use std::path::Path;
use std::sync::Arc;

/// The enterprise code that the member may register under.
pub const ENTERPRISE: &str = "C91110108MA00CP019A";

/// The running parts of the only member of a federation.
pub struct SingleNode {
    /// The registry, which this member leads.
    pub registry: RegistryHandle,
    /// The mesh, without peers.
    pub mesh: MeshHandle,
    /// Signs as this member.
    pub signer: Signer,
    /// The record store.
    pub records: Records,
    /// Metrics that start at zero.
    pub metrics: Arc<Metrics>,
    /// The federation's id and epoch.
    pub federation: Federation,
}

impl SingleNode {
    /// Founds a federation in the empty `folder`, and waits until its genesis is applied. Panics on any failure.
    pub async fn start(folder: &Path) -> Self {
        let identity = Identity::load_or_create(&folder.join("keys")).expect("keys are created");
        let genesis = Genesis {
            name: "test".to_owned(),
            founded_at: Timestamp(1_800_000_000_000),
            nonce: rand::random(),
            place: RegionPlace {
                region: "beijing".parse().expect("a name"),
                city: "G110100".to_owned(),
                country: "CN".to_owned(),
            },
            transport_key: identity.transport_key(),
            signing_key: identity.signing_public(),
            addresses: Vec::new(),
            enterprises: vec![ENTERPRISE.to_owned()],
        };
        let federation = Federation { id: genesis.federation_id(), epoch: 0 };
        let settings =
            MeshSettings { listen: vec!["/ip4/127.0.0.1/udp/0/quic-v1".to_owned()], ..MeshSettings::default() };
        let config = MeshConfig { me: MemberId(1), federation, settings };
        let mesh = Mesh::start(&identity.transport_seed(), config, Handlers::default()).await.expect("listens");
        let options = RegistryOptions {
            dir: folder.join("registry"),
            seat: folder.join("seat"),
            member: MemberId(1),
            raft_id: FOUNDER_RAFT_ID,
            federation,
            signing_key: identity.signing_key().clone(),
            floor: consensus_raft::TimerFloor { heartbeat_ms: 160, election_ms: 480 },
            snapshot_log_bytes: 64 << 20,
            log_entries_kept: 1_000,
            cache_bytes: 1 << 20,
            found: Some(genesis),
        };
        let registry =
            RegistryHandle::start(options, Arc::new(MeshTransport::new(mesh.clone()))).await.expect("starts");
        let records = Records::open(&folder.join("records")).expect("opens");
        let signer = Signer::open(&identity, federation, records.clone()).expect("opens");
        registry.watch_applied().wait_for(|index| *index > 0).await.expect("founded");
        Self { registry, mesh, signer, records, metrics: Arc::new(Metrics::new()), federation }
    }

    /// Whether the metrics count a refusal with this reason.
    pub fn refused(&self, reason: &str) -> bool {
        self.metrics.text().contains(&format!("causeway_registry_refused_total{{reason=\"{reason}\"}} "))
    }
}
