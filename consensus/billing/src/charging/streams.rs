//! The output of a run's streams is egress, like its results and within the same signed limit.
//!
//! The provider counts it, and adds it to the results in the final receipt. The buyer counts ahead of what it receives,
//! so that bytes in flight never cause a dispute, and accepts no more than that. Nothing is stored if egress is free.

use crate::book::Book;
use crate::run::{Purchase, Run, Sale, Side};
use crate::store::{self, Key, ReadError, Store, Table, Write};
use consensus_core::negotiation::ChargingTerms;
use cpi::ids::MemberId;
use cpi::run::RunId;

/// The most bytes that are charged, if they have a price.
fn limit(terms: &ChargingTerms) -> Option<u64> {
    (terms.egress_gib_micro() > 0).then(|| terms.egress_bytes_max())
}

impl Sale {
    fn egress_limit(&self) -> Option<u64> {
        limit(&self.charging.as_ref()?.terms)
    }

    /// Call it once, before the final receipt.
    pub(crate) fn add_streams_to_results(&mut self) {
        self.meter.usage.result_bytes = self.meter.usage.result_bytes.saturating_add(self.streamed_bytes);
    }
}

impl Purchase {
    fn egress_limit(&self) -> Option<u64> {
        limit(&self.charging.as_ref()?.terms)
    }
}

pub(crate) fn note_sent(book: &mut Book<impl Store>, me: MemberId, run: RunId, bytes: u64) {
    let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled && sale.buyer != me) else { return };
    sale.meter.usage.egress_bytes = sale.meter.usage.egress_bytes.saturating_add(bytes);
    if sale.egress_limit().is_some() {
        sale.streamed_bytes = sale.streamed_bytes.saturating_add(bytes);
    }
}

pub(crate) fn note_requested(book: &mut Book<impl Store>, run: RunId, bytes: u64) {
    let counts = |purchase: &Purchase| purchase.egress_limit().is_some_and(|limit| purchase.streamed_bytes < limit);
    if book.purchase(run).is_some_and(counts)
        && let Some(purchase) = book.purchase_mut(run)
    {
        purchase.streamed_bytes = purchase.streamed_bytes.saturating_add(bytes);
    }
}

/// At the provider: the egress that the buyer has agreed to pay for, if the run's streams have sent as much.
pub fn spent_egress(store: &impl Store, run: RunId) -> Result<Option<u64>, ReadError> {
    let Some(Run::Sale(sale)) = store::run(store, (run, Side::Provider))? else { return Ok(None) };
    Ok(sale.egress_limit().filter(|limit| sale.streamed_bytes >= *limit))
}

fn row_key(key: Key) -> Vec<u8> {
    store::key_bytes(b"streamed/", key)
}

/// Completes a run whose charging terms are attached.
pub(super) fn attach(store: &impl Store, key: Key, run: &mut Run) -> Result<(), ReadError> {
    let (limit, bytes) = match run {
        Run::Sale(sale) => (sale.egress_limit(), &mut sale.streamed_bytes),
        Run::Purchase(purchase) => (purchase.egress_limit(), &mut purchase.streamed_bytes),
    };
    if limit.is_some() {
        *bytes = store::get(store, Table::State, &row_key(key))?.unwrap_or(0);
    }
    Ok(())
}

/// The write that goes with that of a run's row.
pub(crate) fn write(key: Key, run: &Run) -> Option<Write> {
    let bytes = match run {
        Run::Sale(sale) => sale.streamed_bytes,
        Run::Purchase(purchase) => purchase.streamed_bytes,
    };
    (bytes > 0).then(|| Write { table: Table::State, key: row_key(key), value: Some(store::encode(&bytes)) })
}
