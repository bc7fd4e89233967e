//! The driver of the sans-IO pending table: verifies incoming statements and performs the table's actions.

use bytes::Bytes;
use consensus_base::envelope::Envelope;
use consensus_base::shared::Shared;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_raft::{RegistryHandle, Role};
use consensus_registry::Statement;
use consensus_registry::pending::{
    ClaimRefused, PendingAction, PendingLimits, PendingTable, PendingView, RepairItem, StatementId, Taken,
};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, StableKey};
use governor::{DefaultDirectRateLimiter, Quota};
use node_mesh::{GossipVerdict, MeshHandle, PeerEvent, Topic};
use node_storage::{Table, tables};
use node_telemetry::metrics::{Metrics, RefusedReason};
use rand::seq::IndexedRandom as _;
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Each signed statement with the time of its arrival. Peers resend a missing one.
const STATEMENTS: Table<[u8; 16], (Timestamp, Vec<u8>)> =
    Table::bincode::<1>(tables::PENDING_STATEMENTS).skipping_damaged();
/// Rate and burst for gossiping this node's statements, set below peers' per-author limit. Statements above it go only
/// to the leader and reach other members through repair.
const PUBLISH_PER_SECOND: u32 = 15;
const PUBLISH_BURST: u32 = 100;
/// Minimum interval between repairs with a random peer. Jitter adds up to the same again.
const REPAIR_EVERY: Duration = Duration::from_secs(8);
/// Delay between a new connection and a repair with that peer.
const REPAIR_AFTER_CONNECT: Duration = Duration::from_millis(300);
/// Maximum concurrent repairs.
const REPAIRS_MAX: usize = 4;
/// Delay between an applied entry and the check for settled statements, so that a burst needs one check.
const SETTLE_AFTER: Duration = Duration::from_millis(50);
/// Maximum sleep while statements are pending, because leadership may change.
const SLEEP_MAX: Duration = Duration::from_millis(500);
/// Timeout for a fallback proposal.
const PROPOSE_WAIT: Duration = Duration::from_secs(3);

/// The dependencies of the driver.
pub struct PendingParts {
    /// This member.
    pub me: MemberId,
    /// The Raft handle.
    pub registry: RegistryHandle,
    /// The handle for gossip and repair requests.
    pub mesh: MeshHandle,
    /// The node's records.
    pub records: Records,
    /// Counts refused statements.
    pub metrics: Arc<Metrics>,
}

/// Drives the pending table. Clones share state.
#[derive(Clone)]
pub struct PendingDriver(Shared<Inner>);

struct Inner {
    parts: PendingParts,
    table: Mutex<PendingTable>,
    wake: Notify,
    budget: DefaultDirectRateLimiter,
    began: Instant,
}

impl PendingDriver {
    /// Creates a driver and restores the statements stored on disk.
    pub fn open(parts: PendingParts) -> Result<Self, StoreError> {
        let limits = PendingLimits::default();
        let rows = STATEMENTS.rows(&parts.records).page(limits.statements_max)?;
        let rate = |n| NonZeroU32::new(n).expect("a positive constant");
        let quota = Quota::per_second(rate(PUBLISH_PER_SECOND)).allow_burst(rate(PUBLISH_BURST));
        let table = Mutex::new(PendingTable::new(parts.me, limits, rand::random()));
        let budget = DefaultDirectRateLimiter::direct(quota);
        let driver = Self(Shared::new(Inner { parts, table, wake: Notify::new(), budget, began: Instant::now() }));
        let (registry, now) = (driver.registry().reader(), driver.now());
        let federation = driver.registry().federation();
        let mut invalid = RecordBatch::default();
        for (key, (since, envelope)) in rows {
            match Statement::open(envelope, &federation) {
                Ok(statement) => driver.table().restore(now, statement, since, &registry),
                Err(_) => STATEMENTS.delete(&mut invalid, &key),
            }
        }
        if !invalid.is_empty() {
            tracing::warn!(rows = invalid.len(), "dropping stored pending statements that are no longer valid");
            drop(driver.0.parts.records.write(invalid));
        }
        Ok(driver)
    }

    pub(super) fn table(&self) -> MutexGuard<'_, PendingTable> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn now(&self) -> Now {
        let mono = u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        Now { mono: Monotonic(mono), wall: node_api::time::now() }
    }

    fn registry(&self) -> &RegistryHandle {
        &self.0.parts.registry
    }

    pub(super) fn mesh(&self) -> &MeshHandle {
        &self.0.parts.mesh
    }

    /// Claims pending on one identifier.
    pub fn of_key(&self, key: &StableKey) -> Vec<PendingView> {
        self.table().of_key(key)
    }

    /// How many claims are pending.
    pub fn claims(&self) -> usize {
        self.table().claims()
    }

    /// All claims that are pending.
    pub fn all(&self) -> Vec<PendingView> {
        self.table().all().collect()
    }

    /// Adds one of this node's statements to the table and gossips it. The caller must have persisted it.
    pub fn announce(&self, envelope: &[u8]) {
        if !self.show(envelope) {
            return;
        }
        if self.0.budget.check().is_err() {
            tracing::debug!("gossip rate limit reached; peers will get the pending statement through repair");
            return;
        }
        if let Err(error) = self.mesh().publish(Topic::Registrations, Bytes::copy_from_slice(envelope)) {
            tracing::debug!(%error, "failed to gossip a pending statement");
        }
    }

    /// Adds one of this node's statements to the table. Returns whether it was accepted as new.
    pub fn show(&self, envelope: &[u8]) -> bool {
        let opened = Statement::open(envelope.to_vec(), &self.registry().federation());
        let Ok(statement) = opened else { return false };
        let new = self.table().offer(self.now(), statement, 0, &self.registry().reader());
        self.0.wake.notify_one();
        new == Ok(Taken::New)
    }

    /// Validates a gossiped statement from `author` before it is forwarded.
    pub fn on_registration(&self, author: MemberId, payload: &[u8]) -> GossipVerdict {
        match self.take(Some(author), payload.to_vec(), 0) {
            Ok(Taken::New) => {
                self.0.wake.notify_one();
                GossipVerdict::Accept
            }
            Ok(Taken::Known) => GossipVerdict::Ignore,
            Err(refused) => {
                self.count(author, &refused);
                if refused.is_wrong_by_itself() { GossipVerdict::Reject } else { GossipVerdict::Ignore }
            }
        }
    }

    fn take(&self, author: Option<MemberId>, envelope: Vec<u8>, age_ms: u64) -> Result<Taken, ClaimRefused> {
        let federation = self.registry().federation();
        // Skip signature verification for a known statement.
        let id = StatementId::of(&cpi::ids::ContentDigest::of(&envelope).0);
        if !self.table().is_unseen(&id) {
            return Ok(Taken::Known);
        }
        let claimed = Envelope::from_bytes(&envelope).map(|envelope| envelope.federation);
        let statement = Statement::open(envelope, &federation).map_err(|error| match claimed {
            // This node may not have learned of a new epoch yet.
            Ok(claimed) if claimed.id == federation.id && claimed.epoch != federation.epoch => ClaimRefused::Epoch,
            _ => ClaimRefused::from(&error),
        })?;
        let registry = self.registry().reader();
        if let Some(author) = author
            && let Some(signer) = registry.member_of_key(&statement.key)
            && signer.member != author
        {
            return Err(ClaimRefused::Author { signer: signer.member, author });
        }
        self.table().offer(self.now(), statement, age_ms, &registry)
    }

    /// Counts a refusal, and logs a warning unless timing can explain it.
    pub(super) fn count(&self, from: MemberId, refused: &ClaimRefused) {
        let reason = refused.name();
        self.0.parts.metrics.registry_refused.get_or_create(&RefusedReason { reason }).inc();
        match refused {
            ClaimRefused::Settled
            | ClaimRefused::Epoch
            | ClaimRefused::Format
            | ClaimRefused::UnknownSigner
            | ClaimRefused::Stale { .. }
            | ClaimRefused::Expired => tracing::debug!(member = %from, reason, %refused, "ignored pending statement"),
            _ => tracing::warn!(member = %from, reason, %refused, "refused pending statement"),
        }
    }

    /// Adds a peer's statements and returns how many were new. Verifies many signatures, so call it on a blocking
    /// thread.
    ///
    /// # Errors
    /// Stops at the first statement that is invalid regardless of state, which shows that the peer did not verify it.
    pub(super) fn take_all(&self, from: MemberId, items: Vec<RepairItem>) -> Result<u32, ClaimRefused> {
        let mut new = 0;
        for item in items {
            match self.take(None, item.envelope, item.age_ms) {
                Ok(Taken::New) => new += 1,
                Ok(Taken::Known) => {}
                Err(refused) => {
                    self.count(from, &refused);
                    if refused.is_wrong_by_itself() {
                        return Err(refused);
                    }
                }
            }
        }
        if new > 0 {
            self.0.wake.notify_one();
        }
        Ok(new)
    }

    /// Runs the driver until `stop` is cancelled. Run one such task per node.
    pub async fn run(self, stop: CancellationToken) {
        let mut applied = self.registry().watch_applied();
        let mut events = self.mesh().events();
        let mut settle_at: Option<Instant> = None;
        let mut next_repair = Instant::now() + repair_pause();
        let mut soon: BTreeMap<MemberId, Instant> = BTreeMap::new();
        let (mut repairs, mut proposals) = (JoinSet::new(), JoinSet::new());
        loop {
            self.turn(&mut proposals);
            let waits = !self.table().is_empty();
            let nap = if waits { self.sleep_duration() } else { REPAIR_EVERY };
            let first_repair = soon.values().min().copied().map_or(next_repair, |at| at.min(next_repair));
            let mut until = (Instant::now() + nap).min(first_repair);
            until = settle_at.map_or(until, |at| at.min(until));
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(_) = proposals.join_next(), if !proposals.is_empty() => {}
                Some(_) = repairs.join_next(), if !repairs.is_empty() => {}
                () = self.0.wake.notified() => {}
                event = events.recv() => match event {
                    Ok(PeerEvent::Connected(member)) => {
                        soon.insert(member, Instant::now() + REPAIR_AFTER_CONNECT);
                    }
                    Ok(PeerEvent::Disconnected(member)) => {
                        soon.remove(&member);
                    }
                    Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
                    Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => next_repair = Instant::now(),
                },
                changed = applied.changed(), if waits && settle_at.is_none() => {
                    if changed.is_err() {
                        return;
                    }
                    settle_at = Some(Instant::now() + SETTLE_AFTER);
                }
                () = tokio::time::sleep_until(until.into()) => {}
            }
            let now = Instant::now();
            if settle_at.is_some_and(|at| at <= now) {
                settle_at = None;
                let registry = self.registry().reader();
                self.table().settle(&registry);
            }
            let mut with: Vec<MemberId> = soon.iter().filter(|(_, at)| **at <= now).map(|(who, _)| *who).collect();
            soon.retain(|_, at| *at > now);
            if next_repair <= now {
                next_repair = now + repair_pause();
                with.extend(self.pick_peer());
            }
            for member in with {
                if repairs.len() < REPAIRS_MAX {
                    let driver = self.clone();
                    repairs.spawn(async move { driver.repair_with(member).await });
                } else {
                    soon.insert(member, now + REPAIR_AFTER_CONNECT);
                }
            }
        }
    }

    fn pick_peer(&self) -> Option<MemberId> {
        let connected: Vec<MemberId> =
            self.mesh().peers().into_iter().filter(|peer| peer.connected).map(|peer| peer.member).collect();
        connected.choose(&mut rand::rng()).copied()
    }

    fn sleep_duration(&self) -> Duration {
        let now = self.now();
        let due = self.table().poll_timeout(now);
        due.map_or(SLEEP_MAX, |due| Duration::from_millis(due.since_ms(now.mono)))
            .min(SLEEP_MAX)
            .max(Duration::from_millis(5))
    }

    /// Advances the table's timers and performs its actions.
    fn turn(&self, proposals: &mut JoinSet<()>) {
        let handle = self.registry();
        let now = self.now();
        let mut actions = Vec::new();
        {
            let mut table = self.table();
            if !table.is_empty() {
                table.lead(now, handle.freshness().role == Role::Leader);
                table.handle_timeout(now, &handle.reader(), |digest| handle.is_in_flight(digest));
            }
            actions.extend(std::iter::from_fn(|| table.poll_action()));
        }
        let mut batch = RecordBatch::default();
        for action in actions {
            match action {
                PendingAction::Keep { id, kept } => STATEMENTS.put(&mut batch, &id.0, &(kept.since, kept.envelope)),
                PendingAction::Drop { id } => STATEMENTS.delete(&mut batch, &id.0),
                PendingAction::Propose { id, envelope } => {
                    let driver = self.clone();
                    proposals.spawn(async move { driver.propose(id, envelope).await });
                }
            }
        }
        if !batch.is_empty() {
            self.0.parts.records.write_then(batch, |written| {
                if let Err(error) = written {
                    tracing::error!(%error, "failed to store other members' pending statements");
                }
            });
        }
    }

    async fn propose(&self, id: StatementId, envelope: Vec<u8>) {
        match self.registry().propose(envelope, PROPOSE_WAIT).await {
            Ok(committed) => match committed.response.refusals().next() {
                None => tracing::info!(index = committed.index, "a pending statement of another member was committed"),
                Some(refusal) => tracing::info!(%refusal, "a pending statement of another member was refused"),
            },
            Err(error) => tracing::debug!(%error, "a pending statement could not be committed"),
        }
        let (registry, now) = (self.registry().reader(), self.now());
        let mut table = self.table();
        table.returned(now, &id);
        table.settle(&registry);
    }
}

fn repair_pause() -> Duration {
    REPAIR_EVERY + REPAIR_EVERY.mul_f64(rand::random::<f64>())
}

node_storage::stored_tables!(binary: STATEMENTS);
