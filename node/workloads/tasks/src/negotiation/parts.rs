//! The driver's dependencies and startup, which restores state from the node's records.

use super::batches::Batch;
use super::control::Switch;
use super::copies::Copies;
use super::custody_frames::CustodyFrames;
use super::driver::{Driver, Inputs, asleep};
use super::handle::NegotiationHandle;
use super::inbox::{Queues, Responder};
use super::orders::{DeferredMessages, ExecutorQueue};
use super::outgoing::{FrameSigner, Outgoing, PeerSender};
use super::read_model::TaskReadModel;
use super::results::ResultFetcher;
use super::traces::Traces;
use super::undecided::Undecided;
use super::views::NegotiationGauges;
use crate::privacy::KeyRing;
use crate::pseudonyms::Pseudonyms;
use crate::records::{TaskRecords, TaskRecordsError};
use arc_swap::ArcSwap;
use consensus_base::envelope::Federation;
use consensus_base::shared::Shared;
use consensus_core::negotiation::{Digest, Input, NegotiationConfig, Negotiator, OwnPool, PersistId};
use cpi::dictionary::Dictionary;
use cpi::ids::MemberId;
use ed25519_dalek::SigningKey;
use node_membership::known::KnownMembers;
use node_runs::channel::{RunCommand, RunReport};
use node_telemetry::background;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Capacity of the queue for submissions and plans.
const WORK_MAX: usize = 4_096;
/// Capacity of the queue for all other requests.
const CONTROL_MAX: usize = 1_024;

/// Dependencies and settings of the driver.
pub struct NegotiationParts {
    /// This member.
    pub me: MemberId,
    /// The federation that statements are signed for.
    pub federation: Federation,
    /// Signs statements.
    pub signing_key: Arc<SigningKey>,
    /// Settings of the negotiator.
    pub config: NegotiationConfig,
    /// The current dictionary.
    pub dictionary: Arc<Dictionary>,
    /// Persistent task and lease records.
    pub records: TaskRecords,
    /// The members, updated from the registry.
    pub members: KnownMembers,
    /// Sends frames to peers.
    pub peers: Arc<dyn PeerSender>,
    /// Receiving ends of the inbox queues.
    pub queues: Queues,
    /// Commands to the executor.
    pub runs: mpsc::Sender<RunCommand>,
    /// Reports from the executor.
    pub reports: mpsc::Receiver<RunReport>,
    /// Fetches results from providers.
    pub results: Arc<dyn ResultFetcher>,
    /// This region's pools.
    pub pools: Vec<OwnPool>,
    /// How long this region's capacity digests stay valid, in milliseconds.
    pub digest_ttl_ms: u64,
    /// Whether billing runs. Nothing can then be reserved until it has started.
    pub is_billed: bool,
    /// Seed for the negotiator's random choices.
    pub seed: u64,
    /// Stops the driver.
    pub stop: CancellationToken,
}

/// A started driver: its handle, a watch on this region's capacity digest, and its tokio task.
pub type Started = (NegotiationHandle, watch::Receiver<Option<Digest>>, tokio::task::JoinHandle<()>);

/// Restores state from the records and starts the driver. Blocks on disk IO.
///
/// # Errors
/// [`TaskRecordsError`] if the records cannot be read.
pub fn start(parts: NegotiationParts) -> Result<Started, TaskRecordsError> {
    start_with(parts, Vec::new())
}

/// Like [`start`], and applies `settings` before any task is restored or offered for.
pub fn start_with(parts: NegotiationParts, settings: Vec<Input>) -> Result<Started, TaskRecordsError> {
    start_prepared(parts, settings, |_| {})
}

/// Like [`start_with`], and first calls `prepare` for the settings that are no [`Input`].
pub fn start_prepared(
    parts: NegotiationParts,
    settings: Vec<Input>,
    prepare: impl FnOnce(&mut Negotiator),
) -> Result<Started, TaskRecordsError> {
    let parts = NegotiationParts { config: super::flaw::planted(parts.config), ..parts };
    let is_billed = parts.is_billed;
    let incarnation = parts.records.next_incarnation()?;
    let restored = parts.records.restore()?;
    if let Some(observer) = &parts.records.observer {
        observer.restored(&restored);
    }
    let configured: BTreeMap<String, bool> =
        parts.pools.iter().map(|pool| (pool.spec.name.clone(), pool.spec.cordoned)).collect();
    let (draining, cordons) = (parts.records.draining()?, parts.records.cordons(&configured)?);
    let read_model = Arc::new(TaskReadModel::new(parts.records.clone()));
    read_model.restore_index()?;
    read_model.restore_leases(&restored.leases);

    let rows = parts.records.records();
    let keys = KeyRing::open(parts.me, rows.clone(), Arc::clone(&parts.signing_key), parts.members.clone())?;
    let keys = read_model.set_keys(keys);
    let mut shares = consensus_store::RecordBatch::default();
    restored.tasks.iter().for_each(|task| keys.keep_share(&mut shares, &task.record));
    drop(rows.commit(shares));

    for task in &restored.tasks {
        read_model.restore(&task.record, &task.custody)?;
        if let Err(error) = task.record.read() {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            tracing::error!(task_id = %task.record.task, %error, cause, "failed to read task document");
        }
    }
    read_model.deferred().restore(&read_model)?;
    let seal = FrameSigner::new(Arc::clone(&parts.signing_key), parts.federation, incarnation);
    let (peers, store) = (Arc::clone(&parts.peers), Arc::clone(&parts.results));
    let answering = Responder { peers, seal: seal.clone(), store };
    let _ = parts.queues.answer.set(answering);
    let (control, control_in) = mpsc::channel(CONTROL_MAX);
    let (work, work_in) = mpsc::channel(WORK_MAX);
    let (synced, synced_in) = mpsc::unbounded_channel();
    let (fetched, fetched_in) = mpsc::unbounded_channel();
    let (digest, digest_out) = watch::channel(None);
    let gauges = Arc::new(ArcSwap::from_pointee(NegotiationGauges::default()));
    let handle = NegotiationHandle {
        gauges: Shared::new(Arc::clone(&gauges)),
        control: Shared::new(control),
        work: Shared::new(work),
        read_model: Shared::new(Arc::clone(&read_model)),
        admission: Shared::default(),
        pseudonyms: Shared::new(Pseudonyms::new(parts.me, parts.records.records().clone())),
        scorer: None,
        refusal: Arc::default(),
        funds: Arc::default(),
        gate: Shared::new(crate::spending::GateSlot::new(is_billed)),
    };
    let copies = Copies::new(parts.me, Arc::clone(&parts.results)).reporting_to(read_model.repairs().clone());
    let digest_ttl_ms = parts.digest_ttl_ms;
    let machine = Negotiator::new(parts.me, incarnation, parts.config, parts.dictionary, parts.seed);
    let mut driver = Driver {
        me: parts.me,
        machine,
        clock: Instant::now(),
        asleep: asleep(),
        peers: parts.peers,
        seal,
        read_model,
        records: parts.records,
        members: parts.members,
        outgoing: Outgoing::default(),
        custody: CustodyFrames::default(),
        replicas: Default::default(),
        copies,
        stop: parts.stop.clone(),
        traces: Traces::default(),
        loopback: VecDeque::new(),
        held: DeferredMessages::default(),
        writing: Vec::new(),
        sync_delay: super::urgency::LATER,
        statements: Default::default(),
        written: PersistId(0),
        synced: PersistId(0),
        unsynced: VecDeque::new(),
        submits: BTreeMap::new(),
        batch: Batch::new(),
        undecided: Undecided::default(),
        plans: BTreeMap::new(),
        runs: parts.runs,
        orders: ExecutorQueue::default(),
        switched: Vec::new(),
        configured,
        results: parts.results,
        fetched,
        fetching: Default::default(),
        synced_out: synced,
        digest,
        gauges,
        digest_ttl_ms,
        digests: 0,
        digest_of: u64::MAX,
    };
    let now = driver.now();
    // Load the members before restoring tasks: a task that saw only this region as a candidate could fail for that
    // reason.
    for (member, known) in driver.members.load().iter() {
        driver.input(Input::Member { member: *member, place: known.place.clone(), active: known.active });
    }
    for (origin, members) in driver.records.allowed_custodians()? {
        driver.input(Input::AllowedCustodians(origin, members));
    }
    for (subject, quota) in driver.records.quotas()? {
        driver.input(subject.input(quota));
    }
    crate::copies::pause_tasks(driver.records.records(), &mut driver.machine)?;
    crate::holds::pause_tasks(driver.records.records(), &mut driver.machine)?;
    prepare(&mut driver.machine);
    settings.into_iter().for_each(|input| driver.input(input));
    driver.machine.restore(now, restored);
    driver.records.resume_evictions(&mut driver.machine, now)?;
    driver.input(Input::Pools(parts.pools));
    driver.input(Switch::Draining { on: draining }.input());
    for (pool, on) in cordons {
        driver.input(Switch::Cordon { pool, on }.input());
    }
    let inputs = Inputs {
        queues: parts.queues,
        control: control_in,
        work: work_in,
        synced: synced_in,
        fetched: fetched_in,
        reports: parts.reports,
        taken: 0,
        is_turn_of_asks: false,
    };
    background::spawn("admission", parts.stop.clone().run_until_cancelled_owned(handle.admission().clone().reclaim()));
    let task = background::spawn_critical("negotiation", driver.run(inputs, parts.stop));
    Ok((handle, digest_out, task))
}
