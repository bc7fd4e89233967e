//! The part of a month's charge that is for egress.

use super::{attach, streams};
use crate::period::{Mark, Period};
use crate::run::Run;
use crate::store::{Key, ReadError, Store};

/// What a run's egress costs in one month. It is negative if the month revises an earlier one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EgressCharge {
    /// The bytes that are charged.
    pub bytes: i128,
    /// The price of one GiB in the run's signed terms, in millionths.
    pub gib_micro: u64,
    /// Their price, in millionths.
    pub amount_micro: i128,
}

/// The egress that the agreed receipt of `run`, which is stored under `key`, charges in `period`.
pub fn egress_charge(store: &impl Store, key: Key, run: &Run, period: Period) -> Result<EgressCharge, ReadError> {
    let Some(receipt) = run.receipts().agreed() else { return Ok(EgressCharge::default()) };
    if receipt.marks().all(|mark| mark.usage.egress_bytes.min(mark.usage.result_bytes) == 0) {
        return Ok(EgressCharge::default());
    }

    let mut run = run.clone();
    attach(store, key, &mut run)?;
    let charging = match &run {
        Run::Sale(sale) => sale.charging.as_ref().map(|it| (&it.terms, it.interrupted_at.is_some())),
        Run::Purchase(purchase) => purchase.charging.as_ref().map(|it| (&it.terms, purchase.is_interrupted())),
    };
    let Some((terms, is_interrupted)) = charging.filter(|(terms, _)| terms.egress_gib_micro() > 0) else {
        return Ok(EgressCharge::default());
    };

    // The receipt of an interrupted run also states its results, which are free.
    let streamed = streams::stored(store, key)?;
    let streamed_bytes = if is_interrupted { streamed.bytes } else { streamed.bytes_max() };
    let bytes_at =
        |mark: Option<Mark>| mark.map_or(0, |it| it.usage.charged_bytes(terms, is_interrupted, streamed_bytes));
    let before = bytes_at(receipt.marks().take_while(|mark| mark.period < period).last());
    let after = bytes_at(receipt.marks().take_while(|mark| mark.period <= period).last());

    Ok(EgressCharge {
        bytes: i128::from(after) - i128::from(before),
        gib_micro: terms.egress_gib_micro(),
        amount_micro: i128::from(terms.egress_micro(after)) - i128::from(terms.egress_micro(before)),
    })
}
