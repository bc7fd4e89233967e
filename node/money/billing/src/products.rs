//! What each run was sold as. A receipt has no room for that, so each party records it from the lease or the task.
//!
//! It explains an amount and never changes one. A plain task has no row, nor has a run of an earlier release.

use crate::store::NodeStore;
use consensus_billing::allocation::Subject;
use consensus_billing::change::Change;
use consensus_billing::is_cancellation_fee;
use consensus_billing::period::Period;
use consensus_billing::receipt::{Kind, Receipt};
use consensus_billing::rental::is_volume;
use consensus_billing::run::Side;
use consensus_billing::store::key_bytes;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{LeasePhase, LeaseRecord, SpotTerms};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::run::RunId;
use node_api::products::Product;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

const SOLD_AS: Table<Vec<u8>, SoldAs> = Table::versioned::<1>(tables::RUN_PRODUCTS).under(b"p");
/// The amount of each month in the final receipt of a run that has been corrected since.
const UNCORRECTED: Table<Vec<u8>, Vec<(Period, i64)>> = Table::versioned::<1>(tables::RUN_PRODUCTS).under(b"c");

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SoldAs {
    pub product: Product,
    pub spot_discount_permille: u32,
}

/// Both sides of a run in its own region share a row.
fn key(run: RunId) -> Vec<u8> {
    key_bytes(&[], (run, Side::Provider))
}

fn product_of_kind(kind: RunKind) -> Product {
    match kind {
        RunKind::Workspace => Product::Workspace,
        RunKind::Replica { .. } => Product::Service,
        RunKind::Batch | RunKind::Snapshot => Product::Compute,
    }
}

impl SoldAs {
    /// `None` for a plain task.
    fn of_run(kind: RunKind, is_booked: bool, spot: Option<SpotTerms>) -> Option<Self> {
        let product = match spot {
            _ if is_booked => Product::BookedRun,
            Some(_) => Product::Spot,
            None => product_of_kind(kind),
        };
        let spot_discount_permille = spot.map_or(0, |terms| terms.discount_permille);
        (product != Product::Compute).then_some(Self { product, spot_discount_permille })
    }

    /// At the provider.
    pub fn of_lease(lease: &LeaseRecord) -> Option<Self> {
        if matches!(lease.phase, LeasePhase::Accepted | LeasePhase::Ended) {
            return None;
        }
        Self::of_run(lease.facts.profile.kind, lease.facts.booking.is_some(), lease.facts.spot)
    }

    fn of_purchase(store: &NodeStore, run: RunId) -> Option<Self> {
        let task = store.tasks.task(run.task).ok()??;

        // The task records only the spot terms of its latest run.
        let spot = if task.custody.binding.as_ref().is_some_and(|binding| binding.fence == run.fence) {
            task.custody.facts.spot.terms
        } else {
            store.tasks.records().statements(run).ok()?.iter().rev().find_map(|statement| statement.spot_terms())
        };
        let kind = RunKind::from(&task.record.admission.kind);
        Self::of_run(kind, task.custody.facts.booking.is_some(), spot)
    }

    /// What a receipt is for. Blocking.
    pub fn of_receipt(records: &Records, receipt: &Receipt) -> Result<Self, StoreError> {
        let run = receipt.run;
        let product = match Subject::of(run) {
            Subject::Task => return Ok(SOLD_AS.get(records, &key(run))?.unwrap_or_default()),
            Subject::Machine => Product::Machine,
            Subject::Reservation if is_volume(run) => Product::Storage,
            Subject::Reservation if is_cancellation_fee(run) => Product::CancellationFee,
            Subject::Reservation if crate::bookings::is_booking(records, run.task)? => Product::Booking,
            Subject::Reservation => Product::Reservation,
        };
        Ok(Self { product, spot_discount_permille: 0 })
    }

    pub fn put(&self, run: RunId, batch: &mut RecordBatch) {
        SOLD_AS.put(batch, &key(run), self);
    }
}

/// Adds to `batch` what a new purchase is for, if its task is still stored.
pub(crate) fn note_purchase(store: &NodeStore, run: RunId, batch: &mut RecordBatch) {
    if Subject::of(run) == Subject::Task
        && let Some(sold_as) = SoldAs::of_purchase(store, run)
    {
        sold_as.put(run, batch);
    }
}

/// Adds to `batch` the amounts of the final receipts that `changes` correct.
pub(crate) fn note_corrections(changes: &[Change], batch: &mut RecordBatch) {
    for change in changes.iter().filter(|change| change.after.as_ref().is_some_and(Receipt::is_correction)) {
        if let Some(before) = change.before.as_ref().filter(|before| before.kind == Kind::Final) {
            let amounts: Vec<_> = before.charges().map(|it| (it.period, it.sums.amount_micro as i64)).collect();
            UNCORRECTED.put(batch, &key(before.run), &amounts);
        }
    }
}

/// What a corrected run was charged in `period` at first, if that is known. Blocking.
pub(crate) fn uncorrected_micro(
    records: &Records,
    receipt: &Receipt,
    period: Period,
) -> Result<Option<i128>, StoreError> {
    if !receipt.is_correction() {
        return Ok(None);
    }

    let amounts = UNCORRECTED.get(records, &key(receipt.run))?;
    Ok(amounts
        .map(|amounts| amounts.iter().find(|(month, _)| *month == period).map_or(0, |(_, micro)| (*micro).into())))
}

/// What a receipt is for. Blocking.
pub fn product_of(records: &Records, receipt: &Receipt) -> Result<Product, StoreError> {
    Ok(SoldAs::of_receipt(records, receipt)?.product)
}

node_storage::stored_tables!(json: SOLD_AS, UNCORRECTED);
