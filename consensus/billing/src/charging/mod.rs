//! The charging rule: the buyer pays for work that it keeps or that it caused to be lost, at each period's rate.
//!
//! It applies to a run whose acceptance has [`ChargingTerms`]. The receipt of an interrupted run is the meter as it stood
//! at the last saved checkpoint, and its `until` is that checkpoint's time.
//!
//! A provider cannot see why its buyer gave a run up, so it claims all of it unless it knows of a fault of its own. A
//! buyer that did not cause the loss objects with its last checkpoint, and the provider goes back to that.
//!
//! The released rows of a run cannot grow, so what the rule needs is stored under a key of its own.

mod closed;
pub(crate) mod egress;
mod purchase;
mod rates;
mod sale;
pub(crate) mod streams;

pub use closed::invoiced_excess;
pub(crate) use sale::SaleCharging;

use crate::run::{Run, Sale, Side};
use crate::store::{self, Key, ReadError, Store, Table, Write};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{
    ChargingTerms, CheckpointMark, LeasePhase, LeaseRecord, Record, Restored, RunEnding,
};
use cpi::run::RunId;
use serde::{Deserialize, Serialize};

/// What billing learns about a run with charging terms. Facts that count no bytes may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fact {
    /// The terms of a lease. It precedes the observations from the same records.
    Terms(RunId, ChargingTerms),
    /// The task's custodians have saved a checkpoint of the run.
    Saved(RunId, CheckpointMark),
    /// Provider: the run has sent this many more bytes to its buyer through exec, SSH, ports or files.
    Streamed(RunId, u64),
    /// Buyer: it has opened a stream, of which this many bytes may be sent but never received.
    Requested(RunId, u64),
    /// Buyer: its streams have received this many more bytes of the run.
    Received(RunId, u64),
    /// Provider: the buyer has acknowledged this many more bytes of checkpoints, which the terms count as egress.
    Copied(RunId, u64),
    /// Provider: the run's task was cancelled at the first time, and the order arrived at the second. It precedes the
    /// observation of the run's end.
    StoppedLate(RunId, Timestamp, Timestamp),
}

impl Fact {
    /// The facts in records that have become durable.
    pub fn of_records(records: &[Record]) -> impl Iterator<Item = Self> {
        let leases = records.iter().filter_map(|record| match record {
            Record::Lease(lease) => Some(Self::of_lease(lease)),
            _ => None,
        });
        leases.flatten().flatten()
    }

    /// The facts in the state that a node loaded at its start.
    pub fn of_restart(restored: &Restored) -> impl Iterator<Item = Self> {
        restored.leases.iter().flat_map(Self::of_lease).flatten()
    }

    fn of_lease(lease: &LeaseRecord) -> [Option<Self>; 2] {
        let terms = lease.facts.charging.clone().filter(|_| lease.phase != LeasePhase::Accepted);
        let delay = lease.facts.stop_delay.filter(|(from, until)| lease.phase == LeasePhase::Ended && from < until);

        [
            terms.map(|terms| Self::Terms(lease.attempt, terms)),
            delay.map(|(cancelled_at, arrived_at)| Self::StoppedLate(lease.attempt, cancelled_at, arrived_at)),
        ]
    }
}

/// How the rule applied to a run, by this region's own record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The signed terms.
    pub terms: ChargingTerms,
    /// When the run was interrupted, if it was.
    pub interrupted_at: Option<Timestamp>,
    /// Whether it was lost through a cancellation or an outage of the buyer's side.
    pub is_ended_by_buyer: bool,
    /// The bytes of egress that its latest receipt charges.
    pub egress_bytes: u64,
}

/// Explains the charge of `run`, which is stored under `key`. `None` if it has no charging terms.
pub fn explain(store: &impl Store, key: Key, mut run: Run) -> Result<Option<Explanation>, ReadError> {
    attach(store, key, &mut run)?;
    let streamed_bytes = streams::stored(store, key)?.bytes_max();
    let last = run.receipts().latest().map(|latest| &latest.receipt);
    let last = last.filter(|receipt| receipt.is_closing() && !receipt.is_correction());
    let explanation = |terms: &ChargingTerms, interrupted_at: Option<Timestamp>, is_ended_by_buyer: bool| {
        let charged = last.filter(|_| terms.egress_gib_micro() > 0);
        let egress_bytes =
            charged.map_or(0, |it| it.usage.charged_bytes(terms, interrupted_at.is_some(), streamed_bytes));
        Explanation { terms: terms.clone(), interrupted_at, is_ended_by_buyer, egress_bytes }
    };
    Ok(match &run {
        Run::Sale(sale) => sale.charging.as_ref().filter(|it| it.terms != ChargingTerms::default()).map(|it| {
            let is_given_up = it.is_superseded && it.interrupted_at.is_none();
            explanation(&it.terms, it.interrupted_at, is_given_up && sale.receipts.is_closed())
        }),
        Run::Purchase(purchase) => purchase.charging.as_ref().map(|it| {
            let interrupted_at = purchase.ending.filter(|_| purchase.is_interrupted()).map(|ending| ending.at);
            explanation(&it.terms, interrupted_at, matches!(it.end, Some((_, RunEnding::ByBuyer))))
        }),
    })
}

/// The row of counters has the empty key in the same table, and older releases read no other.
fn row_key(key: Key) -> Vec<u8> {
    store::key_bytes(b"charging/", key)
}

fn attach(store: &impl Store, key: Key, run: &mut Run) -> Result<(), ReadError> {
    match run {
        Run::Sale(sale) => sale.charging = store::get(store, Table::State, &row_key(key))?,
        Run::Purchase(purchase) => purchase.charging = store::get(store, Table::State, &row_key(key))?,
    }
    streams::attach(store, key, run)
}

/// A sale with its charging record, which is otherwise left out once a final receipt is agreed.
pub(crate) fn with_record(store: &impl Store, run: RunId, sale: &Sale) -> Result<Sale, ReadError> {
    let key = (run, Side::Provider);
    Ok(Sale {
        charging: store::get(store, Table::State, &row_key(key))?,
        streamed: streams::stored(store, key)?,
        ..sale.clone()
    })
}

/// Completes a run that was read from its row. Once a final receipt is agreed, no amount depends on the rule any more.
pub(crate) fn complete(store: &impl Store, key: Key, mut run: Run) -> Result<Run, ReadError> {
    if !run.receipts().is_closed() {
        attach(store, key, &mut run)?;
    }
    Ok(run)
}

/// The write that goes with that of a run's row.
pub(crate) fn write(key: Key, run: &Run) -> Option<Write> {
    let value = match run {
        Run::Sale(sale) => store::encode(sale.charging.as_ref()?),
        Run::Purchase(purchase) => store::encode(purchase.charging.as_ref()?),
    };
    Some(Write { table: Table::State, key: row_key(key), value: Some(value) })
}
