//! Billing's tables, their keys and encodings, and queries over them. The driver supplies ordered key-value storage.

use crate::charging;
use crate::ledger::{Balance, BalanceKey, Entry};
use crate::measure::Basis;
use crate::month::{Month, MonthKey};
use crate::observation::TaskFacts;
use crate::payment::{PaymentKey, SignedPayment};
use crate::period::Period;
use crate::run::{Run, Side};
use consensus_base::codec;
use consensus_core::negotiation::ChargedRun;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::run::RunId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;

const VERSION: u8 = 1;
/// Task, epoch counter, epoch member and attempt.
const RUN_KEY_BYTES: usize = 16 + 8 + 8 + 4;

/// A table of billing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Sales and purchases, by run and side.
    Runs,
    /// Index of the open runs.
    Live,
    /// Index of the sales that wait for a countersignature, by buyer.
    Outbox,
    /// Index of the purchases, by project.
    Projects,
    /// Ledger entries in chunks, by the number of a chunk's last entry.
    Journal,
    /// Totals, by account and currency.
    Balances,
    /// One row of counters, and a row for each side of a run with charging terms.
    State,
    /// Totals and statements, by side, partner and month.
    Months,
    /// Index of the runs whose agreed receipt has a charge in a month, by month.
    Charges,
    /// Payments, by payer, payee and reference.
    Payments,
    /// Machines and reservations; see [`crate::allocation`].
    Allocations,
    /// The cost of ended purchases, by project, currency and month.
    Spending,
}

/// A failure to read or decode a row.
#[derive(Debug, thiserror::Error)]
#[error("failed to read the billing records: {0}")]
pub struct ReadError(pub String);

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// Read access to a node's storage.
pub trait Store {
    /// The value of `key`.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError>;
    /// Up to `limit` rows with keys from `from` upwards.
    fn scan(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError>;
    /// Up to `limit` rows with keys from `from` downwards.
    fn scan_back(&self, table: Table, from: &[u8], limit: usize) -> Result<Vec<Row>, ReadError>;
    /// What placement has stored about a task.
    fn task(&self, task: TaskId) -> Result<Option<TaskFacts>, ReadError>;
    /// What placement has stored about a run with charging terms.
    fn charged_run(&self, _run: RunId) -> Result<Option<ChargedRun>, ReadError> {
        Ok(None)
    }
    /// Reports a row that cannot be decoded, and returns the error for its reader.
    fn damaged(&self, _table: Table, _key: &[u8], error: ReadError) -> ReadError {
        error
    }
    /// The current basis of measures in a server class of this region, if it is known.
    fn basis(&self, _pool: &str, _class: &str) -> Option<Basis> {
        None
    }
}

/// A change to a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    /// The table.
    pub table: Table,
    /// The key.
    pub key: Vec<u8>,
    /// The new value; `None` deletes the row.
    pub value: Option<Vec<u8>>,
}

/// The key of a sale or purchase. Keys sort by the time of their task's submission.
pub type Key = (RunId, Side);

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    codec::encode(VERSION, value).expect("rows have only plain fields")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ReadError> {
    codec::decode(VERSION, bytes, codec::FRAME_BYTES_MAX).map_err(|error| ReadError(error.to_string()))
}

pub(crate) fn decode_row<T: DeserializeOwned>(
    store: &impl Store,
    table: Table,
    key: &[u8],
    bytes: &[u8],
) -> Result<T, ReadError> {
    decode(bytes).map_err(|error| store.damaged(table, key, error))
}

pub(crate) fn get<T: DeserializeOwned>(store: &impl Store, table: Table, key: &[u8]) -> Result<Option<T>, ReadError> {
    store.get(table, key)?.map(|bytes| decode_row(store, table, key, &bytes)).transpose()
}

/// The lowest and highest keys of a task.
pub fn keys_of(task: TaskId) -> (Key, Key) {
    let run = |number, attempt| RunId {
        task,
        fence: Fence { epoch: Epoch { counter: number, member: MemberId(number) }, attempt },
    };
    ((run(0, 0), Side::Provider), (run(u64::MAX, u32::MAX), Side::Buyer))
}

/// Encodes `key` after `prefix`, preserving its order.
pub fn key_bytes(prefix: &[u8], (run, side): Key) -> Vec<u8> {
    let Fence { epoch, attempt } = run.fence;
    let (counter, member) = (epoch.counter.to_be_bytes(), epoch.member.0.to_be_bytes());
    [prefix, &run.task.0, &counter, &member, &attempt.to_be_bytes(), &[side as u8]].concat()
}

/// Decodes the key at the end of `bytes`.
pub fn parse_key(bytes: &[u8]) -> Result<Key, ReadError> {
    let parse = || {
        let (task, rest) = bytes.last_chunk::<{ RUN_KEY_BYTES + 1 }>()?.split_first_chunk()?;
        let (counter, rest) = rest.split_first_chunk()?;
        let (member, rest) = rest.split_first_chunk()?;
        let (attempt, side) = rest.split_first_chunk()?;
        let epoch = Epoch { counter: u64::from_be_bytes(*counter), member: MemberId(u64::from_be_bytes(*member)) };
        let run = RunId { task: TaskId(*task), fence: Fence { epoch, attempt: u32::from_be_bytes(*attempt) } };
        Some((run, if side == [Side::Provider as u8] { Side::Provider } else { Side::Buyer }))
    };
    parse().ok_or_else(|| ReadError("a key is too short".to_owned()))
}

pub(crate) fn project_prefix(project: &str) -> Vec<u8> {
    [project.as_bytes(), &[0]].concat()
}

/// Decodes a row of [`Table::Runs`].
pub fn decode_run(row: &[u8]) -> Result<Run, ReadError> {
    decode(row)
}

/// Reads one sale or purchase.
pub fn run(store: &impl Store, key: Key) -> Result<Option<Run>, ReadError> {
    get(store, Table::Runs, &key_bytes(&[], key))?.map(|run| charging::complete(store, key, run)).transpose()
}

/// Reads up to `limit` sales and purchases from `from` downwards: the newest task first.
pub fn runs(store: &impl Store, from: Key, limit: usize) -> Result<Vec<(Key, Run)>, ReadError> {
    let rows = store.scan_back(Table::Runs, &key_bytes(&[], from), limit)?;
    let read = |(bytes, value): &Row| {
        let key = parse_key(bytes)?;
        Ok((key, charging::complete(store, key, decode_row(store, Table::Runs, bytes, value)?)?))
    };
    rows.iter().map(read).collect()
}

/// Like [`runs`], for the purchases of some projects.
pub fn purchases(
    store: &impl Store,
    projects: &[String],
    from: Key,
    limit: usize,
) -> Result<Vec<(Key, Run)>, ReadError> {
    let mut keys = Vec::new();
    for prefix in projects.iter().map(|project| project_prefix(project)) {
        let rows = store.scan_back(Table::Projects, &key_bytes(&prefix, from), limit)?;
        for (key, _) in rows.iter().take_while(|(key, _)| key.starts_with(&prefix)) {
            keys.push(parse_key(key)?);
        }
        keys.sort_unstable_by(|a, b| b.cmp(a));
        keys.truncate(limit);
    }
    keys.into_iter().filter_map(|key| run(store, key).map(|run| Some((key, run?))).transpose()).collect()
}

/// Reads up to `limit` ledger entries whose numbers follow `after`.
pub fn entries(store: &impl Store, mut after: u64, limit: usize) -> Result<Vec<Entry>, ReadError> {
    let mut entries = Vec::new();
    while entries.len() < limit {
        let chunks = store.scan(Table::Journal, &after.saturating_add(1).to_be_bytes(), 16)?;
        let before = entries.len();
        for (key, chunk) in chunks {
            let chunk: Vec<Entry> = decode_row(store, Table::Journal, &key, &chunk)?;
            entries.extend(chunk.into_iter().filter(|entry| entry.number > after));
        }
        let Some(last) = entries[before..].last() else { break };
        after = last.number;
    }
    entries.truncate(limit);
    Ok(entries)
}

/// Reads all balances.
pub fn balances(store: &impl Store) -> Result<BTreeMap<BalanceKey, Balance>, ReadError> {
    all(store, Table::Balances)
}

/// Reads all months.
pub fn months(store: &impl Store) -> Result<BTreeMap<MonthKey, Month>, ReadError> {
    all(store, Table::Months)
}

/// Reads one month.
pub fn month(store: &impl Store, key: MonthKey) -> Result<Option<Month>, ReadError> {
    get(store, Table::Months, &encode(&key))
}

/// Reads all payments.
pub fn payments(store: &impl Store) -> Result<BTreeMap<PaymentKey, SignedPayment>, ReadError> {
    all(store, Table::Payments)
}

/// Reads up to `limit` sales and purchases that have a charge in `period`, from the key that follows `after` upwards.
pub fn charged_runs(
    store: &impl Store,
    period: Period,
    after: Option<Key>,
    limit: usize,
) -> Result<Vec<(Key, Run)>, ReadError> {
    let prefix = period.to_bytes();
    let from = after.map_or_else(|| prefix.to_vec(), |after| [key_bytes(&prefix, after), vec![0]].concat());
    let mut runs = Vec::new();
    for (key, _) in store.scan(Table::Charges, &from, limit)?.iter().take_while(|(key, _)| key.starts_with(&prefix)) {
        let key = parse_key(key)?;
        runs.extend(run(store, key)?.map(|run| (key, run)));
    }
    Ok(runs)
}

pub(crate) fn all<K: DeserializeOwned + Ord, V: DeserializeOwned>(
    store: &impl Store,
    table: Table,
) -> Result<BTreeMap<K, V>, ReadError> {
    let rows = store.scan(table, &[], usize::MAX)?;
    rows.iter()
        .map(|(key, value)| Ok((decode_row(store, table, key, key)?, decode_row(store, table, key, value)?)))
        .collect()
}
