//! The driver: signs checkpoints, exchanges them with peers, and collects them for a verification.

use crate::checkpoint;
use crate::store::CheckpointStore;
use crate::verify::{Anchors, verify};
use consensus_raft::RegistryHandle;
use consensus_store::Records;
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use futures::StreamExt as _;
use jiff::Timestamp;
use node_api::audit::{AuditCheckpoint, AuditReport, AuditWitness};
use node_api::problem::{ApiError, Code};
use node_api::time::{system_time, timestamp};
use node_config::Config;
use node_http::audit::reader::LogFile;
use node_http::audit::{AuditLog, AuditWriter};
use node_mesh::{CallError, Codec, Endpoint, MeshHandle};
use node_telemetry::metrics::Metrics;
use node_telemetry::spawn::spawn_blocking;
use prometheus_client::metrics::gauge::Gauge;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping node waits for peers to take its last checkpoint.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
const ENDPOINT: Endpoint<Request, Option<HeldPage>> =
    Endpoint::binary("audit.checkpoints", Codec::json(), RESPONSE).bytes_max(1024, 2 << 20);
const RESPONSE: Codec<Option<HeldPage>> = Codec::new(
    |page| Ok(page.as_ref().map_or(Ok(Vec::new()), serde_json::to_vec)?),
    |bytes| Ok(if bytes.is_empty() { None } else { serde_json::from_slice(bytes)? }),
);
/// Checkpoints per response, and responses per peer in one verification.
const PAGE_ROWS: usize = 2000;
const PAGES_MAX: usize = 100;
/// Concurrent searches and verifications, and concurrent exports. Each holds all files open.
const READERS_MAX: usize = 2;

/// A request between peers, as JSON.
#[derive(Serialize, Deserialize)]
enum Request {
    /// Asks the peer to store the sender's checkpoint. The response is empty.
    Keep(AuditCheckpoint),
    /// Asks for the sender's checkpoints. The response is a [`HeldPage`].
    List { after: Vec<u8> },
}

/// Checkpoints, and the position of the next page.
type HeldPage = (Vec<AuditCheckpoint>, Option<Vec<u8>>);

/// Dependencies of the audit service.
pub struct AuditParts {
    /// This node's member id.
    pub me: MemberId,
    /// The key that this process signs with.
    pub signing_key: SigningKey,
    /// Holds the members' checkpoints.
    pub records: Records,
    /// Knows who owns a key.
    pub registry: RegistryHandle,
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
}

/// The node's audit log with its checkpoints.
pub struct Audit {
    parts: AuditParts,
    log: AuditLog,
    store: CheckpointStore,
    folder: PathBuf,
    region: String,
    interval: Duration,
    started: Timestamp,
    /// The newest record whose checkpoint a peer has acknowledged.
    covered: AtomicU64,
    readers: Arc<Semaphore>,
    exports: Arc<Semaphore>,
}

fn unreadable(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Unavailable, format!("the audit log cannot be read: {error}"))
}

impl Audit {
    /// Opens the log and registers its metrics. Pass the writer to [`Self::run`].
    pub fn open(config: &Config, parts: AuditParts, metrics: &Metrics) -> io::Result<(Arc<Self>, AuditWriter)> {
        let (log, writer) = AuditLog::open_with(&config.data.dir, config.audit.clone(), metrics)?;
        let audit = Arc::new(Self {
            store: CheckpointStore::new(parts.records.clone(), config.audit.checkpoint_retention_days),
            folder: config.data.dir.clone(),
            region: config.region.name.to_string(),
            interval: Duration::from_millis(config.audit.checkpoint_interval_ms),
            started: timestamp(),
            covered: AtomicU64::new(0),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            exports: Arc::new(Semaphore::new(READERS_MAX)),
            parts,
            log,
        });
        let (age, uncovered) = (Gauge::<i64>::default(), Gauge::<i64>::default());
        metrics.with_registry(|registry| {
            registry.register("audit_head_age_seconds", "Age of the newest audit record", age.clone());
            registry.register(
                "audit_uncovered_records",
                "Audit records that no peer's checkpoint covers",
                uncovered.clone(),
            );
        });
        let weak = Arc::downgrade(&audit);
        metrics.on_scrape(move |_| {
            let Some(audit) = weak.upgrade() else { return };
            let (head, written) = audit.log.head().borrow().clone();
            age.set(system_time().duration_since(written).unwrap_or_default().as_secs().cast_signed());
            uncovered.set(head.seq.saturating_sub(audit.covered.load(Ordering::Relaxed)).cast_signed());
        });
        Ok((audit, writer))
    }

    /// The handle through which calls are recorded.
    pub fn log(&self) -> AuditLog {
        self.log.clone()
    }

    /// Writes the log and distributes checkpoints until `stop` is cancelled, then signs the last record.
    pub async fn run(self: Arc<Self>, writer: AuditWriter, stop: CancellationToken) {
        let mut acknowledged = BTreeMap::new();
        let distribute = async {
            let mut head = self.log.head();
            loop {
                self.distribute(&mut acknowledged, REQUEST_TIMEOUT).await;
                tokio::time::sleep(self.interval).await;
                // After a quiet period, sign a new record at once. The timeout serves peers that were away.
                let _ = tokio::time::timeout(self.interval, head.changed()).await;
            }
        };
        tokio::select! {
            () = writer.run(stop) => {}
            () = distribute => {}
        }
        self.distribute(&mut acknowledged, SHUTDOWN_TIMEOUT).await;
    }

    /// Signs the newest durable record.
    pub(crate) fn sign_head(&self) -> AuditCheckpoint {
        let head = self.log.head().borrow().0.clone();
        checkpoint::sign(&self.parts.signing_key, &self.region, self.started, head)
    }

    /// Sends a checkpoint to this node's own disk and to every connected peer that lacks it.
    async fn distribute(&self, acknowledged: &mut BTreeMap<MemberId, u64>, timeout: Duration) {
        let (me, checkpoint) = (self.parts.me, &self.sign_head());
        let peers = self.parts.mesh.peers().into_iter().filter(|peer| peer.connected && checkpoint.seq > 0);
        let is_due = |member: &MemberId| acknowledged.get(member) != Some(&checkpoint.seq);
        let deliver = async |member| {
            if member != me {
                let request = Request::Keep(checkpoint.clone());
                return (member, self.parts.mesh.call(ENDPOINT.timeout(timeout), member, &request).await.map(drop));
            }
            let (folder, copy) = (self.folder.clone(), checkpoint.clone());
            let saved = spawn_blocking(move || checkpoint::save(&folder, &copy)).await;
            let saved = saved.map_err(io::Error::other).flatten().map_err(|error| error.to_string());
            let saved = saved.and(self.store.keep(me, checkpoint, timestamp()).await);
            (member, saved.map_err(|message| CallError::Refused { member, message }))
        };
        let due: Vec<MemberId> = peers.map(|peer| peer.member).chain([me]).filter(is_due).collect();
        for (member, result) in futures::future::join_all(due.into_iter().map(deliver)).await {
            match result {
                Ok(()) => {
                    acknowledged.insert(member, checkpoint.seq);
                    if member != me {
                        self.covered.store(checkpoint.seq, Ordering::Relaxed);
                    }
                }
                Err(error) if member == me => tracing::warn!(%error, "failed to store an audit checkpoint; will retry"),
                Err(error) => tracing::debug!(%member, %error, "failed to deliver an audit checkpoint; will retry"),
            }
        }
    }

    /// Whether `member` signed the checkpoint, with a current or a retired key.
    fn is_signed_by(&self, checkpoint: &AuditCheckpoint, member: MemberId) -> bool {
        checkpoint::signer(checkpoint)
            .is_some_and(|key| self.parts.registry.reader().owner_of_key(&key) == Some(member))
    }

    /// A page of the checkpoints that this node holds for a region.
    pub(crate) fn held(&self, region: &str, after: &[u8], limit: usize) -> Result<HeldPage, ApiError> {
        let members = self.parts.registry.reader().members();
        let member = members.iter().rfind(|record| record.place.region.as_str() == region);
        let member = member.ok_or_else(|| ApiError::not_found(format!("region {region:?}")))?.member;
        self.store.page(member, after, limit).map_err(unreadable)
    }

    /// Fetches this node's checkpoints from one holder into `anchors`.
    async fn collect(self: Arc<Self>, holder: MemberId, region: String, anchors: Arc<Mutex<Anchors>>) -> AuditWitness {
        let (me, mut checkpoints) = (self.parts.me, 0);
        let fetch = async {
            let mut after = Vec::new();
            for _ in 0..PAGES_MAX {
                let (mut page, next): HeldPage = if holder == me {
                    self.store.page(me, &after, PAGE_ROWS).map_err(|error| error.to_string())?
                } else {
                    let response = self.parts.mesh.call(ENDPOINT, holder, &Request::List { after }).await;
                    response.map_err(|error| error.to_string())?.ok_or("its response is malformed")?
                };
                let audit = Arc::clone(&self);
                let valid = spawn_blocking(move || {
                    page.retain(|checkpoint| checkpoint.seq > 0 && audit.is_signed_by(checkpoint, me));
                    page
                });
                for checkpoint in valid.await.map_err(|error| error.to_string())? {
                    anchors.lock().unwrap_or_else(PoisonError::into_inner).add(&checkpoint, &region, holder != me);
                    checkpoints += 1;
                }
                let Some(next) = next else { return Ok(()) };
                after = next;
            }
            Err("it holds more checkpoints than one verification reads".to_owned())
        };
        let error = fetch.await.err();
        AuditWitness { region, checkpoints, error }
    }

    /// Verifies the log against the checkpoints of this node and of all members that respond.
    pub(crate) async fn verify(self: &Arc<Self>, from: u64) -> Result<AuditReport, ApiError> {
        let anchors = Arc::<Mutex<Anchors>>::default();
        let collect = |holder, region| Arc::clone(self).collect(holder, region, Arc::clone(&anchors));
        if let Some(error) = collect(self.parts.me, self.region.clone()).await.error {
            return Err(unreadable(error));
        }
        let others = self.parts.mesh.roster().into_iter().filter(|entry| entry.member != self.parts.me);
        let requests: Vec<_> = others.map(|entry| collect(entry.member, entry.region.to_string())).collect();
        let peers = futures::stream::iter(requests).buffered(16).collect().await;
        // Files are opened last, so that they hold every record that a checkpoint names.
        let mut anchors = std::mem::take(&mut *anchors.lock().unwrap_or_else(PoisonError::into_inner));
        let report = self.read(move |files, head| {
            anchors.add(&head, "the running node", false);
            verify(files, &anchors, from, &[])
        });
        Ok(AuditReport { peers, ..report.await? })
    }

    /// Writes what is queued, signs the head, and opens the files.
    pub(crate) async fn snapshot(&self) -> Result<(Vec<LogFile>, AuditCheckpoint), ApiError> {
        self.log.summarize();
        // A log that cannot be written can still be read.
        let _ = self.log.flush().await;
        let (head, folder) = (self.sign_head(), self.folder.clone());
        let files = spawn_blocking(move || LogFile::open_all(&folder)).await;
        Ok((files.map_err(unreadable)?.map_err(unreadable)?, head))
    }

    /// Runs a blocking scan over a snapshot.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        scan: impl FnOnce(&[LogFile], AuditCheckpoint) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = Arc::clone(&self.readers).acquire_owned().await.map_err(unreadable)?;
        let (files, head) = self.snapshot().await?;
        let scanned = spawn_blocking(move || {
            let _permit = permit;
            scan(&files, head)
        });
        scanned.await.map_err(unreadable)?.map_err(unreadable)
    }

    pub(crate) fn export_permit(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let busy = |_| ApiError::new(Code::Busy, format!("{READERS_MAX} exports of the audit log are in progress"));
        Arc::clone(&self.exports).try_acquire_owned().map_err(busy)
    }

    /// Serves the other members' calls.
    pub fn serve_peers(self: Arc<Self>, mesh: &MeshHandle) {
        mesh.serve(ENDPOINT, self, |this, from, request| async move { this.respond(from, request).await });
    }

    async fn respond(&self, from: MemberId, request: Request) -> Result<Option<HeldPage>, String> {
        match request {
            Request::Keep(checkpoint) if self.is_signed_by(&checkpoint, from) => {
                self.store.keep(from, &checkpoint, timestamp()).await.map(|()| None)
            }
            Request::Keep(_) => Err("the checkpoint is not signed by the sender".to_owned()),
            Request::List { after } => self.store.page(from, &after, PAGE_ROWS).map(Some).map_err(|it| it.to_string()),
        }
    }
}

#[test]
fn golden_messages() {
    golden::json::<Request>("messages/audit-request");
    assert_eq!(RESPONSE.encode(&None).unwrap(), b"");
    assert_eq!(RESPONSE.encode(&Some((Vec::new(), Some(vec![7])))).unwrap(), b"[[],[7]]");
}
