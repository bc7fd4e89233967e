//! The index behind the filters of the receipt list: runs by side, project and state. It also keeps the totals
//! of tasks and arrays; see [`kept`].
//!
//! Confirmed runs are listed on disk. The others are few and change often, so they are listed in memory: a scan on disk
//! would step over the tombstone of every run that has passed through their states.
//!
//! Each of billing's commits rewrites its state row, and the index stores a copy of that row in the same write. If the two
//! differ at a start, the index is incomplete or outdated, and is built again in the background.

use crate::costs::kept::{self, Settled};
use crate::driver::Error;
use crate::labels;
use crate::store::{NodeStore, stored};
use consensus_billing::allocation::Subject;
use consensus_billing::run::{Run, Side};
use consensus_billing::store::{self, Key, ReadError, Write};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{MemberId, TaskId};
use node_api::billing::ReceiptState;
use node_storage::{Table, tables};
use node_tasks::table::array_of;
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const WHOLE: Table<Vec<u8>, Vec<u8>> = Table::plain(tables::RECEIPT_INDEX);
/// By scope and run.
const CONFIRMED: Table<Vec<u8>, ()> = Table::plain(tables::RECEIPT_INDEX).under(b"c");
/// By run. It is read only at a start.
const UNSETTLED: Table<Vec<u8>, Entry> = Table::versioned::<1>(tables::RECEIPT_INDEX).under(b"u");
/// Billing's state row as of the last commit that is indexed. Absent while the index is incomplete.
const INDEXED_STATE: Table<(), Vec<u8>> = Table::plain(tables::RECEIPT_INDEX).under(b"s");
/// Present if the totals are complete. An index of release 0.5.0 has none.
const HAS_TOTALS: Table<(), ()> = Table::plain(tables::RECEIPT_INDEX).under(b"h");
/// Runs that a rebuild indexes in one write, and the pause in which billing can commit.
const BUILD_STEP: (usize, Duration) = (2_048, Duration::from_millis(10));

const STATES: [ReceiptState; 5] = [
    ReceiptState::Interim,
    ReceiptState::Running,
    ReceiptState::Unconfirmed,
    ReceiptState::Disputed,
    ReceiptState::Confirmed,
];

/// A set of runs that a list can ask for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Scope {
    Purchases,
    /// The purchases of one project.
    Project(String),
    /// Sales to other regions.
    Sales,
    /// Sales to this region itself.
    OwnSales,
}

impl Scope {
    fn prefix(&self) -> Vec<u8> {
        match self {
            Self::Purchases => b"b".to_vec(),
            Self::Project(project) => [b"p", project.as_bytes(), &[0]].concat(),
            Self::Sales => b"s".to_vec(),
            Self::OwnSales => b"o".to_vec(),
        }
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    scopes: Vec<Scope>,
    state: ReceiptState,
    /// For the purchase of an element.
    #[serde(default)]
    array: Option<TaskId>,
}

/// The state in which a run is listed. `None` for a purchase that has neither an award nor a receipt.
pub(crate) fn state_of(run: &Run) -> Option<ReceiptState> {
    let is_ended = match run {
        _ if run.receipts().latest().is_some() => return ReceiptState::of(run.receipts()),
        Run::Sale(sale) => sale.is_ended(),
        Run::Purchase(purchase) => purchase.award.as_ref().map(|_| purchase.ending.is_some())?,
    };
    Some(if is_ended { ReceiptState::Unconfirmed } else { ReceiptState::Running })
}

#[derive(Default)]
struct Memory {
    is_open: bool,
    /// The key of the next run that a rebuild reads, going downwards. `None` if the index is complete.
    building: Option<Vec<u8>>,
    unsettled: BTreeMap<Key, Entry>,
    listed: BTreeSet<(Scope, ReceiptState, Key)>,
}

impl Memory {
    fn set(&mut self, key: Key, entry: Option<Entry>) {
        let listings = |Entry { scopes, state, .. }| scopes.into_iter().map(move |scope| (scope, state, key));
        for listing in self.unsettled.remove(&key).into_iter().flat_map(listings) {
            self.listed.remove(&listing);
        }
        if let Some(entry) = entry {
            self.listed.extend(listings(entry.clone()));
            self.unsettled.insert(key, entry);
        }
    }

    fn load(records: &Records) -> Result<Option<Self>, Error> {
        if INDEXED_STATE.get(records, &())? != state_row(records)? || !HAS_TOTALS.contains(records, &())? {
            return Ok(None);
        }
        let mut memory = Self { is_open: true, ..Self::default() };
        for row in UNSETTLED.rows(records) {
            let (key, entry) = row?;
            memory.set(store::parse_key(&key)?, Some(entry));
        }
        Ok(Some(memory))
    }
}

fn state_row(records: &Records) -> Result<Option<Vec<u8>>, StoreError> {
    stored(store::Table::State).get(records, &Vec::new())
}

/// See [`ReceiptIndex::total`].
pub(crate) struct KeptTotal {
    pub settled: Vec<Settled>,
    pub unsettled: Vec<Key>,
}

/// The index of one node. Its methods block.
pub(crate) struct ReceiptIndex {
    me: MemberId,
    /// Locked through each write, so that a rebuild and billing's commits do not overtake each other.
    memory: Mutex<Memory>,
}

impl ReceiptIndex {
    pub fn new(me: MemberId) -> Self {
        Self { me, memory: Mutex::default() }
    }

    /// The first call loads the index, or discards it if it is outdated or damaged.
    fn lock(&self, records: &Records) -> Result<MutexGuard<'_, Memory>, StoreError> {
        let mut memory = self.memory.lock().unwrap_or_else(PoisonError::into_inner);
        if memory.is_open {
            return Ok(memory);
        }
        let loaded =
            Memory::load(records).inspect_err(|error| tracing::warn!(%error, "failed to load the receipt index"));
        *memory = match loaded {
            Ok(Some(loaded)) => loaded,
            _ => {
                let mut batch = RecordBatch::default();
                WHOLE.rows(records).delete(&mut batch)?;
                records.commit_blocking(batch)?;
                Memory { is_open: true, building: Some(vec![u8::MAX; 64]), ..Memory::default() }
            }
        };
        Ok(memory)
    }

    /// Commits `batch` together with the index's rows for `runs`.
    fn commit_runs(
        &self,
        (node, memory): (&NodeStore, &mut Memory),
        runs: impl IntoIterator<Item = (Key, Run)>,
        mut batch: RecordBatch,
    ) -> Result<(), StoreError> {
        let records = &node.records;
        let mut changes = Vec::new();
        let mut totals = kept::Changes::default();
        for (key, run) in runs {
            let scopes = match &run {
                Run::Purchase(purchase) => vec![Scope::Purchases, Scope::Project(purchase.project.to_string())],
                Run::Sale(sale) => {
                    let buyer = sale.receipts.latest().map_or(sale.buyer, |latest| latest.receipt.buyer);
                    vec![if buyer == self.me { Scope::OwnSales } else { Scope::Sales }]
                }
            };
            let (state, before) = (state_of(&run), memory.unsettled.get(&key));
            for listing in scopes.iter().map(|scope| store::key_bytes(&scope.prefix(), key)) {
                if state == Some(ReceiptState::Confirmed) {
                    CONFIRMED.put(&mut batch, &listing, &());
                } else if before.is_none() && CONFIRMED.contains(records, &listing)? {
                    CONFIRMED.delete(&mut batch, &listing);
                }
            }

            let mut array = before.and_then(|entry| entry.array);
            if let Run::Purchase(bought) = &run
                && Subject::of(key.0) == Subject::Task
            {
                array = array.or_else(|| array_of(&node.tasks, key.0.task));
                let is_confirmed = state == Some(ReceiptState::Confirmed);

                // A total that cannot be read must not stop the metering.
                if (is_confirmed || before.is_none())
                    && let Err(error) = totals.set(records, key.0, array, Settled::of(bought).filter(|_| is_confirmed))
                {
                    tracing::warn!(%error, "failed to update a task's total; the next start rebuilds the totals");
                    HAS_TOTALS.delete(&mut batch, &());
                }
            }

            let unsettled = state.filter(|state| *state != ReceiptState::Confirmed);
            let after = unsettled.map(|state| Entry { scopes, state, array });
            if before != after.as_ref() {
                UNSETTLED.set(&mut batch, &store::key_bytes(&[], key), after.as_ref());
                changes.push((key, after));
            }
        }
        totals.write(&mut batch);
        records.commit_blocking(batch)?;
        changes.into_iter().for_each(|(key, entry)| memory.set(key, entry));
        Ok(())
    }

    /// Commits `batch`, which holds billing's `writes`, and updates the index atomically with it.
    pub fn commit(&self, node: &NodeStore, writes: &[Write], mut batch: RecordBatch) -> Result<(), StoreError> {
        let records = &node.records;
        let (mut memory, mut runs) = (self.lock(records)?, BTreeMap::new());
        for Write { table, key, value } in writes {
            match (table, value) {
                (store::Table::Runs, Some(row)) => {
                    let (key, run) = decode(records, key, row)?;
                    runs.insert(key, run);
                }
                (store::Table::State, Some(row)) if key.is_empty() && memory.building.is_none() => {
                    INDEXED_STATE.put(&mut batch, &(), row)
                }
                _ => {}
            }
        }
        self.commit_runs((node, &mut memory), runs, batch)
    }

    /// Indexes the next runs of a rebuild, and returns whether the index is complete.
    fn build_step(&self, node: &NodeStore) -> Result<bool, StoreError> {
        let (records, mut batch) = (&node.records, RecordBatch::default());
        let mut memory = self.lock(records)?;
        let Some(from) = &memory.building else { return Ok(true) };
        let mut rows = stored(store::Table::Runs).rows(records).through(from).descending().page(BUILD_STEP.0 + 1)?;
        let next = if rows.len() > BUILD_STEP.0 { rows.pop().map(|(key, _)| key) } else { None };
        let runs: Vec<_> = rows.iter().map(|(key, row)| decode(records, key, row)).collect::<Result<_, _>>()?;
        for (key, _) in runs.iter().filter(|(_, run)| matches!(run, Run::Purchase(_))) {
            labels::note_task(node, key.0.task, &mut batch);
        }
        if next.is_none() {
            INDEXED_STATE.set(&mut batch, &(), state_row(records)?.as_ref());
            HAS_TOTALS.put(&mut batch, &(), &());
        }
        self.commit_runs((node, &mut memory), runs, batch)?;
        memory.building = next;
        Ok(memory.building.is_none())
    }

    /// The total of the confirmed purchases of a task or an array, and the keys of its other purchases. Both are of one
    /// instant, so each run is in one of them. `None` while the index is being built.
    pub fn total(&self, records: &Records, id: TaskId) -> Result<Option<KeptTotal>, StoreError> {
        let memory = self.lock(records)?;
        if memory.building.is_some() {
            return Ok(None);
        }

        let near = memory.unsettled.range(kept::keys_near(id));
        let own = near.filter(|(key, entry)| key.0.task == id || entry.array == Some(id));
        let unsettled = own.filter(|(key, _)| key.1 == Side::Buyer).map(|(key, _)| *key).collect();
        Ok(Some(KeptTotal { settled: kept::read(records, id)?, unsettled }))
    }

    /// Up to `limit` keys from `from` downwards, of the runs in one of `scopes` and in `state` if it is given. `None` while
    /// the index is being built.
    pub fn keys(
        &self,
        records: &Records,
        (scopes, state): (&[Scope], Option<ReceiptState>),
        from: Key,
        limit: usize,
    ) -> Result<Option<Vec<Key>>, Error> {
        let memory = self.lock(records)?;
        if memory.building.is_some() {
            return Ok(None);
        }
        let (lowest, mut keys) = (store::keys_of(TaskId([0; 16])).0, Vec::new());
        for scope in scopes {
            for state in STATES.into_iter().filter(|each| state.is_none_or(|state| state == *each)) {
                if state == ReceiptState::Confirmed {
                    let prefix = scope.prefix();
                    let rows = CONFIRMED.rows(records).from(&prefix).through(&store::key_bytes(&prefix, from));
                    for key in rows.descending().keys().take(limit) {
                        keys.push(store::parse_key(&key?)?);
                    }
                } else {
                    let listed = memory.listed.range((scope.clone(), state, lowest)..=(scope.clone(), state, from));
                    keys.extend(listed.rev().take(limit).map(|(_, _, key)| *key));
                }
            }
            keys.sort_unstable_by(|a, b| b.cmp(a));
            keys.truncate(limit);
        }
        Ok(Some(keys))
    }
}

fn decode(records: &Records, key: &[u8], row: &[u8]) -> Result<(Key, Run), StoreError> {
    let decoded = store::parse_key(key).and_then(|key| Ok((key, store::decode_run(row)?)));
    decoded.map_err(|ReadError(cause)| stored(store::Table::Runs).damaged(records, key, cause))
}

/// Builds the index if it is outdated. Until then, and after a failure, lists scan the runs themselves.
pub(crate) async fn build(node: NodeStore, stop: &CancellationToken) {
    while !stop.is_cancelled() {
        let node = node.clone();
        let step = spawn_blocking(move || Ok::<_, Error>(node.index.build_step(&node)?)).await;
        match step.map_err(Error::from).flatten() {
            Ok(true) => return,
            Ok(false) => tokio::time::sleep(BUILD_STEP.1).await,
            Err(error) => {
                return tracing::warn!(%error, "failed to build the receipt index; lists stay slow until a restart");
            }
        }
    }
}

node_storage::stored_tables!(json: UNSETTLED; binary: CONFIRMED, INDEXED_STATE, HAS_TOTALS);
