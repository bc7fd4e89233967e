//! Disputes of identifiers.
//!
//! A dispute is not a registry write. Each node stores the disputes that it raised, and `notices` sends them to its peers.
//! `chips` raises and clears those about this region's chips and servers, which `shortfall` compares with their
//! declaration.

mod chips;
mod notices;
mod shortfall;

use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_registry::{IdentifierRecord, IdentifierState};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, StableKey};
use node_alerts::Alerts;
use node_api::alerts::NewAlert;
use node_api::disputes::{DisputeKind, IdentifierDispute, IdentifierDisputeEvent};
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_registry::dictionary::DictionaryService;
use node_registry::interface::Registry;
use node_storage::{Table, tables};
use node_supply::plugins::Plugins;
use node_supply::pools::PoolService;
use node_telemetry::spawn::spawn_task;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

const EVENTS: Table<u64, DisputeEvent> = Table::json(tables::IDENTIFIER_DISPUTES).under(b"e").skipping_damaged();
/// By identifier and kind.
const OPEN: Table<(StableKey, u8), DisputeEvent> =
    Table::json(tables::IDENTIFIER_DISPUTES).under(b"o").skipping_damaged();
/// How many of the latest events are kept. The event that raised an open dispute is kept in any case.
const EVENTS_MAX: u64 = 10_000;
const ALERT_KIND: &str = "identifier_disputed";
const REASON_BYTES_MAX: usize = 300;
/// How many other members must dispute an identifier that its owner and this node do not.
const WITNESSES_MIN: usize = 2;

/// The dependencies of [`Disputes`].
pub struct DisputeParts {
    /// The node's records.
    pub records: Records,
    /// Has the identifiers.
    pub registry: Arc<dyn Registry>,
    /// Used to distinguish CPUs from accelerators.
    pub dictionary: DictionaryService,
    /// The current members.
    pub members: KnownMembers,
    /// Carries the notices.
    pub mesh: MeshHandle,
    /// Has what plugins observe.
    pub plugins: Arc<Plugins>,
    /// Has the facts about pools, which the notices carry too.
    pub pools: Arc<PoolService>,
    /// Receives an alert for each dispute that this node raises, or that a peer raises against it.
    pub alerts: Alerts,
}

/// A dispute that this node raises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDispute {
    /// The identifier, of any member.
    pub key: StableKey,
    /// The evidence. A node has at most one open dispute of each kind for an identifier.
    pub kind: DisputeKind,
    /// What was found, on one line. It is cut to 300 bytes.
    pub reason: String,
    /// The pool's name in the owner's region.
    pub pool: Option<String>,
    /// The partner that owns the pool, if it is this region's. Peers do not receive it.
    pub partner: Option<String>,
}

/// The start or the end of a dispute that this node raised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DisputeEvent {
    /// Counts the events from 1, across restarts.
    pub sequence: u64,
    /// Unix time.
    pub at_ms: u64,
    /// False if the dispute was cleared.
    pub raised: bool,
    /// The identifier's owner.
    pub owner: MemberId,
    /// The dispute, as it was raised.
    pub dispute: NewDispute,
}

/// An open dispute, as peers receive it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    reason: String,
    at_ms: u64,
}

/// One member's open disputes.
type Claims = BTreeMap<(StableKey, DisputeKind), Claim>;

#[derive(Default)]
struct Cache {
    events: BTreeMap<u64, DisputeEvent>,
    /// The event that raised each of this node's open disputes.
    open: BTreeMap<(StableKey, DisputeKind), DisputeEvent>,
    /// What each peer last sent.
    peers: BTreeMap<MemberId, Claims>,
}

/// The disputes that this node raised or was sent. Cheap to clone.
#[derive(Clone)]
pub struct Disputes {
    parts: Shared<DisputeParts>,
    table: Arc<RwLock<Cache>>,
    latest: watch::Sender<u64>,
    writing: Arc<Mutex<()>>,
}

fn one_line(reason: &str) -> String {
    let mut line = reason.replace(char::is_control, " ");
    line.truncate((0..=REASON_BYTES_MAX).rev().find(|end| line.is_char_boundary(*end)).unwrap_or_default());
    line
}

fn next_step(key: StableKey) -> String {
    format!("See `causeway id show {key}`, and correct the pool's definition or its servers.")
}

impl Disputes {
    /// Loads this node's disputes.
    pub fn open(parts: DisputeParts) -> Result<Self, StoreError> {
        let mut table = Cache { events: EVENTS.rows(&parts.records).collect::<Result<_, _>>()?, ..Cache::default() };
        for event in OPEN.rows(&parts.records).values() {
            let event = event?;
            table.open.insert((event.dispute.key, event.dispute.kind), event);
        }
        let latest = watch::Sender::new(table.events.keys().next_back().copied().unwrap_or_default());
        Ok(Self { parts: Shared::new(parts), table: Arc::new(RwLock::new(table)), latest, writing: Arc::default() })
    }

    /// Checks this region's chips and keeps the peers informed, until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(async { tokio::join!(chips::watch(&self), notices::send(&self)) }).await;
    }

    fn read(&self) -> RwLockReadGuard<'_, Cache> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Cache> {
        self.table.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The identifier, unless it is unknown or retired.
    fn active(&self, key: &StableKey) -> Option<IdentifierRecord> {
        self.parts.registry.reader().identifier(key).filter(|record| record.state == IdentifierState::Registered)
    }

    /// Stores a dispute and raises an alert. Returns false if it was open already.
    pub async fn raise(&self, dispute: NewDispute) -> Result<bool, ApiError> {
        let key = dispute.key;
        let owner = self.active(&key).ok_or_else(|| ApiError::not_found(format!("active identifier {key}")))?.owner;
        let dispute = NewDispute { reason: one_line(&dispute.reason), ..dispute };
        let summary = format!("identifier {key} is disputed: {}", dispute.reason);
        // `chips` keeps an alert open for as long as each of its disputes.
        let needs_alert = dispute.kind != DisputeKind::ChipNotObserved;
        let is_new = self.record(true, owner, dispute).await?;
        if is_new && needs_alert {
            self.alert(key, summary);
        }
        Ok(is_new)
    }

    fn alert(&self, key: StableKey, summary: String) {
        let subject = key.to_string();
        let next_step = next_step(key);
        self.parts.alerts.raise(NewAlert { kind: ALERT_KIND, subject, summary, next_step, ..NewAlert::default() });
    }

    /// Replaces the reason of an open dispute, without an event.
    async fn restate(&self, key: StableKey, kind: DisputeKind, reason: &str) -> Result<bool, ApiError> {
        let reason = one_line(reason);
        let _writing = self.writing.lock().await;
        let outdated = self.read().open.get(&(key, kind)).filter(|event| event.dispute.reason != reason).cloned();
        let Some(mut event) = outdated else { return Ok(false) };
        event.dispute.reason = reason;

        let mut batch = RecordBatch::default();
        OPEN.put(&mut batch, &(key, kind as u8), &event);
        let written = self.parts.records.commit(batch).await;
        written.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the dispute: {error}")))?;

        self.write().open.insert((key, kind), event);
        Ok(true)
    }

    /// Ends a dispute of this node. Returns false if it was not open.
    pub async fn clear(&self, key: StableKey, kind: DisputeKind) -> Result<bool, ApiError> {
        let Some(raised) = self.read().open.get(&(key, kind)).cloned() else { return Ok(false) };
        self.record(false, raised.owner, raised.dispute).await
    }

    /// Stores and publishes an event unless it changes nothing, even if the caller stops waiting.
    async fn record(&self, raised: bool, owner: MemberId, dispute: NewDispute) -> Result<bool, ApiError> {
        let this = self.clone();
        let recorded = spawn_task(async move {
            let (_writing, id) = (this.writing.lock().await, (dispute.key, dispute.kind));
            if this.read().open.contains_key(&id) == raised {
                return Ok(false);
            }
            let sequence = *this.latest.borrow() + 1;
            let event = DisputeEvent { sequence, at_ms: crate::state::now_ms(), raised, owner, dispute };
            let (expired, mut batch) = (sequence.saturating_sub(EVENTS_MAX), RecordBatch::default());
            EVENTS.put(&mut batch, &sequence, &event);
            EVENTS.delete(&mut batch, &expired);
            OPEN.set(&mut batch, &(event.dispute.key, event.dispute.kind as u8), raised.then_some(&event));
            let written = this.parts.records.commit(batch).await;
            written.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the dispute: {error}")))?;
            tracing::info!(key = %id.0, kind = ?id.1, raised, "the dispute of an identifier changed");
            {
                let mut table = this.write();
                drop(if raised { table.open.insert(id, event.clone()) } else { table.open.remove(&id) });
                table.events.remove(&expired);
                table.events.insert(sequence, event);
            }
            this.latest.send_replace(sequence);
            Ok(true)
        });
        recorded.await.map_err(|error| ApiError::new(Code::Internal, format!("the change failed: {error}")))?
    }

    /// This node's own events after `sequence`, oldest first. The latest 10,000 are kept.
    pub fn events_after(&self, sequence: u64) -> Vec<DisputeEvent> {
        self.read().events.range(sequence.saturating_add(1)..).map(|(_, event)| event.clone()).collect()
    }

    /// The sequence of the latest event.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.latest.subscribe()
    }

    /// Whether this node shows the identifier as disputed.
    pub fn is_disputed(&self, key: &StableKey) -> bool {
        self.active(key).is_some_and(|record| self.of(&record).iter().any(|dispute| dispute.upheld))
    }

    /// The open disputes of an identifier. Those of other members count only while they are active, or own it.
    pub fn of(&self, record: &IdentifierRecord) -> Vec<IdentifierDispute> {
        let (table, me) = (self.read(), self.parts.registry.me());
        let kinds = (record.key, DisputeKind::ChipNotObserved)..=(record.key, DisputeKind::ProbeFailed);
        let own = table.open.range(kinds.clone()).map(|((_, kind), one)| (me, *kind, &one.dispute.reason, one.at_ms));
        let sent = table.peers.iter().flat_map(|(member, claims)| {
            claims.range(kinds.clone()).map(|((_, kind), claim)| (*member, *kind, &claim.reason, claim.at_ms))
        });
        let mut all: Vec<_> = own.chain(sent).collect();
        if all.is_empty() || record.state != IdentifierState::Registered {
            return Vec::new();
        }
        let (members, is_trusted) = (self.parts.members.load(), |member| member == me || member == record.owner);
        all.retain(|(member, ..)| is_trusted(*member) || members.get(member).is_some_and(|known| known.active));
        let witnesses = all.iter().map(|(member, ..)| *member).collect::<BTreeSet<_>>().len();
        let views = all.into_iter().map(|(member, kind, reason, at_ms)| IdentifierDispute {
            key: record.key.to_string(),
            kind,
            reason: reason.clone(),
            raised_by: self.parts.members.region(member),
            raised_at: rfc3339(Timestamp(at_ms)),
            upheld: is_trusted(member) || witnesses >= WITNESSES_MIN,
        });
        views.collect()
    }

    /// All open disputes that this node knows of, in no order.
    pub(crate) fn all(&self) -> Vec<IdentifierDispute> {
        let keys: BTreeSet<StableKey> = {
            let table = self.read();
            table.open.keys().chain(table.peers.values().flat_map(Claims::keys)).map(|(key, _)| *key).collect()
        };
        keys.iter().filter_map(|key| self.active(key)).flat_map(|record| self.of(&record)).collect()
    }

    /// This node's own events, newest first.
    pub(crate) fn event_views(&self) -> Vec<IdentifierDisputeEvent> {
        let view = |DisputeEvent { sequence, at_ms, raised, owner, dispute }| IdentifierDisputeEvent {
            sequence,
            at: rfc3339(Timestamp(at_ms)),
            event: if raised { "disputed" } else { "cleared" }.to_owned(),
            key: dispute.key.to_string(),
            owner_region: self.parts.members.region(owner),
            pool: dispute.pool,
            kind: dispute.kind,
            reason: dispute.reason,
        };
        self.events_after(0).into_iter().rev().map(view).collect()
    }
}

node_storage::stored_tables!(json: EVENTS, OPEN);
