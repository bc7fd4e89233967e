//! The output of a run's streams is egress. Unlike its results, it has no signed limit: the buyer decides what it reads,
//! and its budgets follow its own count.
//!
//! The provider counts it, and states it as results at the end of each month and of the run. The buyer accepts its own
//! count, and what may have been in flight when a stream ended. Nothing is stored if egress is free.

use crate::book::Book;
use crate::receipt::Receipt;
use crate::run::{Purchase, Run, Sale};
use crate::store::{self, Key, ReadError, Store, Table, Write};
use cpi::ids::MemberId;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};

/// One party's count of the output of a run's streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Streamed {
    pub bytes: u64,
    /// At the buyer: how much more the provider may have counted.
    in_flight_bytes: u64,
}

impl Streamed {
    pub fn bytes_max(self) -> u64 {
        self.bytes.saturating_add(self.in_flight_bytes)
    }

    fn bytes_beyond(self, receipt: Option<&Receipt>) -> u64 {
        self.bytes.saturating_sub(receipt.map_or(0, |receipt| receipt.usage.result_bytes))
    }
}

impl Sale {
    pub(crate) fn prices_egress(&self) -> bool {
        self.charging.as_ref().is_some_and(|charging| charging.terms.egress_gib_micro() > 0)
    }

    /// Charges what the streams have sent so far in all further receipts. Call it only while the run lasts.
    pub(crate) fn charge_streams(&mut self) {
        self.meter.usage.result_bytes = self.streamed.bytes;
    }

    /// For a run that ends without an outcome: takes the streams out of the results, to which [`Self::settle`] adds them.
    pub(crate) fn forget_results(&mut self) {
        self.meter.usage.result_bytes = 0;
    }

    /// Charges a settled run only for its streams, because the buyer did not get its results. Returns whether that is less.
    pub(crate) fn concede_results(&mut self) -> bool {
        let is_less = self.is_settled && self.prices_egress() && self.meter.usage.result_bytes > self.streamed.bytes;
        if is_less {
            self.meter.usage.result_bytes = self.streamed.bytes;
        }
        is_less
    }

    /// Ends the lease. Call it before the final receipt.
    pub(crate) fn settle(&mut self) {
        if !std::mem::replace(&mut self.is_settled, true) {
            self.meter.usage.result_bytes = self.meter.usage.result_bytes.saturating_add(self.streamed.bytes);
        }
    }

    /// What the streams have cost beyond the latest receipt, in millionths.
    pub(crate) fn streams_micro(&self) -> u64 {
        let bytes = self.streamed.bytes_beyond(self.receipts.latest().map(|latest| &latest.receipt));
        self.charging.as_ref().map_or(0, |charging| charging.terms.egress_micro(bytes))
    }
}

impl Purchase {
    pub(crate) fn prices_egress(&self) -> bool {
        self.charging.as_ref().is_some_and(|charging| charging.terms.egress_gib_micro() > 0)
    }

    /// What the streams have cost beyond the agreed receipt, in millionths.
    pub(crate) fn streams_micro(&self) -> u64 {
        let bytes = self.streamed.bytes_beyond(self.receipts.agreed());
        self.charging.as_ref().map_or(0, |charging| charging.terms.egress_micro(bytes))
    }
}

pub(crate) fn note_sent(book: &mut Book<impl Store>, me: MemberId, run: RunId, bytes: u64) {
    let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled && sale.buyer != me) else { return };
    sale.meter.usage.egress_bytes = sale.meter.usage.egress_bytes.saturating_add(bytes);
    if sale.prices_egress() {
        sale.streamed.bytes = sale.streamed.bytes.saturating_add(bytes);
    }
}

/// Charges checkpoints like the output of a stream. They were metered when they were sent.
pub(crate) fn note_copied(book: &mut Book<impl Store>, run: RunId, bytes: u64) {
    if let Some(sale) = book.sale_mut(run).filter(|sale| !sale.is_settled && sale.prices_egress()) {
        sale.streamed.bytes = sale.streamed.bytes.saturating_add(bytes);
    }
}

pub(crate) fn note_received(book: &mut Book<impl Store>, run: RunId, bytes: u64, in_flight_bytes: u64) {
    if book.purchase(run).is_some_and(Purchase::prices_egress)
        && let Some(purchase) = book.purchase_mut(run)
    {
        purchase.streamed.bytes = purchase.streamed.bytes.saturating_add(bytes);
        purchase.streamed.in_flight_bytes = purchase.streamed.in_flight_bytes.saturating_add(in_flight_bytes);
    }
}

fn row_key(key: Key) -> Vec<u8> {
    store::key_bytes(b"streamed/", key)
}

/// Completes a run whose charging terms are attached.
pub(super) fn attach(store: &impl Store, key: Key, run: &mut Run) -> Result<(), ReadError> {
    let (is_priced, streamed) = match run {
        Run::Sale(sale) => (sale.prices_egress(), &mut sale.streamed),
        Run::Purchase(purchase) => (purchase.prices_egress(), &mut purchase.streamed),
    };
    if is_priced {
        *streamed = stored(store, key)?;
    }
    Ok(())
}

pub(super) fn stored(store: &impl Store, key: Key) -> Result<Streamed, ReadError> {
    let row: Option<Streamed> = store::get(store, Table::State, &row_key(key))?;
    Ok(row.unwrap_or_default())
}

/// The write that goes with that of a run's row.
pub(crate) fn write(key: Key, run: &Run) -> Option<Write> {
    let streamed = match run {
        Run::Sale(sale) => sale.streamed,
        Run::Purchase(purchase) => purchase.streamed,
    };
    let write = || Write { table: Table::State, key: row_key(key), value: Some(store::encode(&streamed)) };
    (streamed.bytes_max() > 0).then(write)
}
