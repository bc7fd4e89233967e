//! Rent for lasting volumes and machines, which any region may sell to any other.
//!
//! Each period in which one of them has one size and price is a run. The provider and the buyer each report the period
//! with their own times, and receipts are then exchanged as for a task. The meter keeps running while the node is down,
//! because the files stay and the machine keeps running.
//!
//! A deletion counts from when it was made. The buyer countersigns no later interim receipt, and the provider goes back to
//! that time, but not beyond a receipt that both have signed.

use crate::allocation::Subject;
use crate::book::Book;
use crate::charging::Fact;
use crate::machine::Billing;
use crate::money::Currency;
use crate::observation::{Award, Ending, Observation, Outcome};
use crate::rating::Terms;
use crate::run::Side;
use crate::store::{ReadError, Store};
use consensus_base::time::Timestamp;
use consensus_core::custody::Binding;
use consensus_core::negotiation::{ChargedRun, ChargingTerms, RunEnding, Target};
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::Quantity;
use cpi::run::RunId;
use serde::{Deserialize, Serialize};

/// The epoch counter that marks the periods of volumes.
pub const VOLUME_COUNTER: u64 = u64::MAX - 8;
/// Their kind in the API, and the server class on their receipts.
pub const VOLUME: &str = "volume";

/// The epoch counter that marks the periods of rented machines.
pub const MACHINE_COUNTER: u64 = u64::MAX - 9;
/// The word for that counter in receipts' ids.
pub const RENTAL: &str = "rental";

/// Whether `run` is a period of a rented machine.
pub fn is_rented_machine(run: RunId) -> bool {
    run.fence.epoch.counter == MACHINE_COUNTER
}

/// Whether `run` is a period of a volume or of a rented machine.
pub fn is_rental(run: RunId) -> bool {
    is_volume(run) || is_rented_machine(run)
}

/// Whether `run` is a period of a volume.
pub fn is_volume(run: RunId) -> bool {
    run.fence.epoch.counter == VOLUME_COUNTER
}

/// What `run` is charged for, as the API names it.
pub fn kind_of(run: RunId) -> &'static str {
    if is_volume(run) { VOLUME } else { Subject::of(run).name() }
}

/// Ends a loaded period at its buyer if both parties have signed its final receipt.
///
/// A restored buyer may get that receipt back for a volume or machine that no longer exists, so that nothing else reports
/// the period's end. An open period would commit rent for ever.
pub(crate) fn end_if_closed(book: &mut Book<impl Store>, run: RunId) {
    let open = book.purchase(run).filter(|purchase| is_rental(run) && purchase.ending.is_none());
    let closing = open.and_then(|purchase| purchase.receipts.agreed()).filter(|receipt| receipt.is_closing());

    if let Some(at) = closing.map(|receipt| receipt.until)
        && let Some(purchase) = book.purchase_mut(run)
    {
        purchase.ending = Some(Ending { at, wall_ms: None, is_lost: false });
    }
}

/// A period of a volume. Start from `default()`, because fields may be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RentalPeriod {
    /// Counts the volume's periods from 1.
    pub number: u32,
    /// The pool whose tariff applies.
    pub pool: String,
    /// The volume's size.
    pub size_bytes: u64,
    /// The price of that size, in millionths per hour.
    pub price_hour_micro: u64,
    /// Its currency.
    pub currency: String,
    /// At the provider, when the volume was ready. At the buyer, when it asked for that.
    pub began_at: Timestamp,
    /// When it ended, or when the buyer learned of that.
    pub ended_at: Option<Timestamp>,
    /// If it is not 0, the period is one transfer of `size_bytes` out of the region, at this price for a GiB.
    #[serde(default)]
    pub egress_gib_micro: u64,
    /// For a transfer: how much of `size_bytes` is known to have been sent. `None` stands for all of it.
    ///
    /// The provider charges this much. The buyer accepts up to `size_bytes`, and estimates nothing if this is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_bytes: Option<u64>,
    /// At the buyer, when it asked for the deletion. It is cleared if the provider refuses that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<Timestamp>,
    /// Present if the period is a machine's. It takes the place of `size_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<RentedCapacity>,
}

/// What a machine is charged for in one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RentedCapacity {
    /// Its server class.
    pub class: String,
    /// Its size or, if it is stopped, its storage.
    pub quantity: Quantity,
}

/// The other party of a rental.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rental {
    /// This region keeps the volume for this member.
    To(MemberId),
    /// This member keeps it for this project of this region.
    From(MemberId, String),
}

impl<S: Store> Billing<S> {
    /// Applies the current state of a period of `volume`. It may be repeated, and an ended period stays ended.
    pub fn rent(&mut self, volume: TaskId, rental: &Rental, period: &RentalPeriod) -> Result<(), ReadError> {
        let buyer = if let Rental::To(buyer) = rental { *buyer } else { self.identity.me };
        let (counter, class, quantity) = match &period.machine {
            Some(machine) => (MACHINE_COUNTER, machine.class.as_str(), machine.quantity),
            None => (VOLUME_COUNTER, VOLUME, Quantity { storage_bytes: period.size_bytes, ..Quantity::default() }),
        };
        let epoch = Epoch { counter, member: buyer };
        let run = RunId { task: volume, fence: Fence { epoch, attempt: period.number } };
        let terms = Terms {
            lease: LeaseId(volume.0),
            pool: period.pool.as_str().into(),
            class: class.into(),
            price_hour_micro: period.price_hour_micro,
            currency: Currency::new(&period.currency),
        };
        let (book, at) = (&mut self.book, period.began_at);
        let egress = (period.egress_gib_micro > 0)
            .then(|| ChargingTerms::new(at).with_egress(period.egress_gib_micro, period.size_bytes));
        let bytes_max = egress.as_ref().map_or(0, ChargingTerms::egress_bytes_max);
        let result_bytes = period.sent_bytes.map_or(bytes_max, |sent| sent.min(bytes_max));
        if let Rental::From(provider, project) = rental {
            book.load((run, Side::Buyer))?;
            if book.purchase(run).is_none_or(|purchase| purchase.award.is_none()) {
                self.buyer.ensure(book, run, *provider, None);
                if let Some(purchase) = book.purchase_mut(run) {
                    purchase.charging = egress.map(|egress| {
                        let binding = Binding {
                            fence: run.fence,
                            provider: *provider,
                            lease: terms.lease,
                            target: Target { variant: 0, pool: terms.pool.clone(), class: terms.class.clone() },
                            price_hour_micro: period.price_hour_micro,
                            currency: period.currency.as_str().into(),
                            at,
                        };
                        let mut charged = ChargedRun::new(binding, egress);
                        if period.sent_bytes.is_none() {
                            charged.end = Some((at, RunEnding::Collected { result_bytes }));
                        }
                        Box::new(charged)
                    });
                    purchase.award = Some(Award { provider: *provider, terms, quantity: Some(quantity), at });
                    (purchase.project, purchase.started_at) = (project.as_str().into(), Some(at));
                }
            }
            if book
                .purchase(run)
                .is_some_and(|purchase| purchase.ending.is_none() && purchase.limit != period.stopped_at)
                && let Some(purchase) = book.purchase_mut(run)
            {
                purchase.limit = period.stopped_at;
            }
            if let Some(at) = period.ended_at
                && book.purchase(run).is_some_and(|purchase| purchase.ending.is_none())
                && let Some(purchase) = book.purchase_mut(run)
            {
                purchase.ending = Some(Ending { at, wall_ms: None, is_lost: false });
                // This bounds only the estimate, not what the provider may charge.
                purchase.max_runtime_ms =
                    period.stopped_at.map_or(0, |stop| stop.0.saturating_sub(period.began_at.0).max(1));
            }
            end_if_closed(book, run);
            return Ok(());
        }
        book.load((run, Side::Provider))?;
        if book.sale(run).is_none() {
            if let Some(egress) = egress {
                self.seller.note(book, Fact::Terms(run, egress));
            }
            self.seller.observe(book, at, Observation::Leased { run, terms, quantity, freezes: false })?;
            self.seller.observe(book, at, Observation::Running(run))?;
        }
        if let Some(at) = period.ended_at
            && book.sale(run).is_some_and(|sale| !sale.is_settled)
            && let Some(sale) = book.sale_mut(run)
        {
            // The receipt's own `until` may be from before a step of the node's time.
            let signed_ms = sale.receipts.agreed().map_or(0, |receipt| receipt.usage.running_ms);
            let signed_until = sale.meter.read_at.0 + signed_ms.saturating_sub(sale.meter.usage.running_ms);
            let at = at.max(Timestamp(signed_until));
            sale.drop_marks_after(at);

            self.seller.observe(book, at, Observation::Sent(run, result_bytes))?;
            self.seller.observe(book, at, Observation::Ended(run, Outcome { result_bytes, ..Outcome::default() }))?;
            self.seller.observe(book, at, Observation::Settled(run))?;
        }
        Ok(())
    }
}
