//! Billing of bookings. Each period is a reservation's run that the provider meters by its clock, and that the
//! buyer checks against the booking which it has stored. Time is charged whether or not tasks use it.
//!
//! Servers that are out of service turn their share of the time into frozen time, and the time in which the provider's
//! node is down is unmetered. The fee for a cancellation is a run of its own: one hour of no capacity, at the fee.

use crate::allocation::Subject;
use crate::machine::{Billing, Identity};
use crate::meter::{Meter, Phase};
use crate::money::Currency;
use crate::observation::{Award, Ending, Observation, Outcome};
use crate::proof::{self, Hash, Role, Signature};
use crate::rating::{HOUR_MS, Terms, Usage};
use crate::run::{Purchase, Run, Sale, Side};
use crate::store::{self, ReadError, Store};
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{BookedPeriod, Booking};
use cpi::ids::{Epoch, Fence, LeaseId, MemberId};
use cpi::resource::Quantity;
use cpi::run::RunId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// How far the provider's clock may be ahead of the buyer's before an interim receipt is disputed.
pub const BOOKING_SKEW_MS: u64 = 300_000;
/// The meter of a period may open this much later, in ms, however short leases are.
const OPEN_LATE_MS_MIN: u64 = 10_000;
/// The attempt that marks the fee for a cancellation. No period reaches it.
const FEE_ATTEMPT: u32 = u32::MAX;
/// The server class on the receipt of a fee, and the time that it states.
const FEE_CLASS: &str = "cancellation";
const FEE_MS: u64 = HOUR_MS as u64;

/// A booking as its provider signed it. The buyer keeps it, and returns it after the provider's restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedBooking {
    json: String,
    signature: Signature,
}

impl SignedBooking {
    /// Signs a booking that `provider` has sold.
    pub fn new(provider: &Identity, booking: &Booking) -> Self {
        let json = serde_json::to_string(booking).expect("a booking has only plain fields");
        Self { signature: provider.sign_hash(Role::Booking, &proof::leaf(&json)), json }
    }

    /// The booking, if it is signed with a key that `is_own` accepts.
    pub fn verified(&self, federation: &Hash, is_own: impl Fn(&[u8; 32]) -> bool) -> Option<Booking> {
        let covers = self.signature.covers(Role::Booking, federation, &proof::leaf(&self.json));
        serde_json::from_str(&self.json).ok().filter(|_| covers && is_own(&self.signature.key))
    }
}

/// A buyer's own record of a booking, as it signed it. The provider keeps it, and returns it after the buyer's restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedPurchase {
    json: String,
    signature: Signature,
}

impl SignedPurchase {
    /// Signs a record of `buyer`.
    pub fn new(buyer: &Identity, record: &impl Serialize) -> Self {
        let json = serde_json::to_string(record).expect("a record has only plain fields");
        Self { signature: buyer.sign_hash(Role::Purchase, &proof::leaf(&json)), json }
    }

    /// The record, if it is signed with a key that `is_own` accepts.
    pub fn verified<T: DeserializeOwned>(&self, federation: &Hash, is_own: impl Fn(&[u8; 32]) -> bool) -> Option<T> {
        let covers = self.signature.covers(Role::Purchase, federation, &proof::leaf(&self.json));
        serde_json::from_str(&self.json).ok().filter(|_| covers && is_own(&self.signature.key))
    }
}

/// Whether `run` may be a period of a booking of `buyer`.
pub(crate) fn is_bought(run: RunId, buyer: MemberId) -> bool {
    Subject::of(run) == Subject::Reservation && run.fence.epoch.member == buyer
}

/// Whether `run` is the fee for cancelling a booking.
pub fn is_cancellation_fee(run: RunId) -> bool {
    Subject::Reservation.counter() == Some(run.fence.epoch.counter) && run.fence.attempt == FEE_ATTEMPT
}

fn run_of(booking: &Booking, attempt: u32) -> RunId {
    let epoch = Epoch { counter: Subject::Reservation.counter().unwrap_or_default(), member: booking.buyer };
    RunId { task: booking.id, fence: Fence { epoch, attempt } }
}

fn terms_of(booking: &Booking, class: &str, price_hour_micro: u64) -> Terms {
    Terms {
        lease: LeaseId(booking.id.0),
        pool: booking.pool.as_str().into(),
        class: class.into(),
        price_hour_micro,
        currency: Currency::new(&booking.currency),
    }
}

/// The periods that have begun by `now`, each with its run and terms.
fn begun(booking: &Booking, now: Timestamp) -> impl Iterator<Item = (RunId, Terms, &BookedPeriod)> {
    (1..).zip(&booking.periods).filter(move |(_, period)| period.from <= now).map(move |(attempt, period)| {
        (run_of(booking, attempt), terms_of(booking, &booking.class, period.price_hour_micro), period)
    })
}

/// The fee for a booking's cancellation, if it has one: its run, its terms and its time.
fn fee(booking: &Booking) -> Option<(RunId, Terms, Timestamp)> {
    let cancellation = booking.cancellation.filter(|cancellation| cancellation.fee_micro > 0)?;
    Some((run_of(booking, FEE_ATTEMPT), terms_of(booking, FEE_CLASS, cancellation.fee_micro), cancellation.at))
}

/// At the provider: the end of the time for which the buyer has signed receipts. No cancellation counts from earlier.
pub fn signed_until(store: &impl Store, booking: &Booking) -> Result<Timestamp, ReadError> {
    let mut latest = Timestamp::default();
    for (run, ..) in begun(booking, Timestamp(u64::MAX)) {
        let sale = store::run(store, (run, Side::Provider))?;
        let agreed = sale.as_ref().and_then(|sale| sale.receipts().agreed());
        latest = latest.max(agreed.map(|receipt| receipt.until).unwrap_or_default());
    }
    Ok(latest)
}

impl Sale {
    /// Sets a period's meter back to the period's end. Free time that no agreed receipt dates is taken to be later.
    fn go_back_to_end(&mut self, period: &BookedPeriod) {
        let length_ms = period.until.0.saturating_sub(period.from.0);
        let signed = self.receipts.agreed().filter(|receipt| receipt.until <= period.until);
        let signed_free_ms = signed.map_or(0, |receipt| receipt.usage.frozen_ms + receipt.usage.unmetered_ms);

        let usage = &mut self.meter.usage;
        usage.running_ms = usage.running_ms.min(length_ms.saturating_sub(signed_free_ms));
        usage.frozen_ms = usage.frozen_ms.min(length_ms - usage.running_ms);
        usage.unmetered_ms = length_ms - usage.running_ms - usage.frozen_ms;
        self.meter.read_at = period.until;
        self.drop_marks_after(period.until);
    }
}

impl<S: Store> Billing<S> {
    /// As the provider, opens and closes the meters of a booking up to `now`. Call it until the booking is over;
    /// repeating it changes nothing.
    pub fn meter_booking(&mut self, now: Timestamp, booking: &Booking) -> Result<(), ReadError> {
        // A meter that opens now must not count an idle time before it as an outage of the node.
        self.seller.watch(&mut self.book, now);

        for (run, terms, period) in begun(booking, now) {
            self.book.load((run, Side::Provider))?;
            if self.book.sale(run).is_none() && period.from < period.until {
                let leased = Observation::Leased { run, terms, quantity: booking.size(), freezes: true };
                self.open_period(now, run, leased, period.from)?;
            }
            self.follow_period(now, run, period)?;
        }
        self.charge_fee(booking)
    }

    fn open_period(
        &mut self,
        now: Timestamp,
        run: RunId,
        leased: Observation,
        from: Timestamp,
    ) -> Result<(), ReadError> {
        self.seller.observe(&mut self.book, from, leased)?;
        self.seller.observe(&mut self.book, from, Observation::Running(run))?;

        // The node was down when the period began.
        let is_late = now.0 > from.0.saturating_add(self.buyer.config.lease_margin_ms.max(OPEN_LATE_MS_MIN));
        if is_late && let Some(sale) = self.book.sale_mut(run) {
            sale.skip(from, now);
        }
        Ok(())
    }

    /// Limits a period's meter to its end, which a cancellation may have moved into the past, and closes it then.
    fn follow_period(&mut self, now: Timestamp, run: RunId, period: &BookedPeriod) -> Result<(), ReadError> {
        let (book, seller) = (&mut self.book, &mut self.seller);
        let Some(sale) = book.sale(run).filter(|sale| !sale.receipts.is_closed()) else { return Ok(()) };
        let is_settled = sale.is_settled;
        let is_beyond = sale.meter.read_at > period.until;

        if (is_beyond || !sale.freezes || sale.meter.limit != Some(period.until))
            && let Some(sale) = book.sale_mut(run)
        {
            sale.freezes = true;
            sale.meter.limit = Some(period.until);
            if is_beyond {
                sale.go_back_to_end(period);
            }
            if is_beyond && is_settled {
                seller.issue(run, sale, crate::receipt::Kind::Final, period.until);
            }
        }

        if period.until <= now && !is_settled {
            seller.observe(book, period.until, Observation::Ended(run, Outcome::default()))?;
            seller.observe(book, period.until, Observation::Settled(run))?;
        }
        Ok(())
    }

    fn charge_fee(&mut self, booking: &Booking) -> Result<(), ReadError> {
        let Some((run, terms, at)) = fee(booking) else { return Ok(()) };
        self.book.load((run, Side::Provider))?;
        if self.book.sale(run).is_some() {
            return Ok(());
        }

        let leased = Observation::Leased { run, terms, quantity: Quantity::default(), freezes: false };
        self.seller.observe(&mut self.book, at, leased)?;
        if let Some(sale) = self.book.sale_mut(run) {
            let usage = Usage { running_ms: FEE_MS, ..Usage::default() };
            sale.meter = Meter { phase: Phase::Stopped, read_at: at, usage, limit: None };
        }
        self.seller.observe(&mut self.book, at, Observation::Settled(run))
    }

    /// As the provider, does not charge `ms` of a booking's time before `now`. For some of its servers, pass their share of
    /// the time. Call it after [`Self::meter_booking`].
    pub fn waive_booked_time(&mut self, now: Timestamp, booking: &Booking, ms: u64) {
        let Some((run, ..)) = begun(booking, now).find(|(.., period)| now < period.until) else { return };

        if ms > 0
            && let Some(sale) = self.book.sale_mut(run).filter(|sale| !sale.is_ended())
        {
            sale.meter.enter(now, Phase::Running);

            let usage = &mut sale.meter.usage;
            let waived_ms = ms.min(usage.running_ms);
            usage.running_ms -= waived_ms;
            usage.frozen_ms += waived_ms;
        }
    }

    /// As the buyer, records what `project` owes for a booking up to `now`. It is called like [`Self::meter_booking`].
    pub fn expect_booking(&mut self, now: Timestamp, booking: &Booking, project: &str) -> Result<(), ReadError> {
        self.expect_booking_until(now, booking, project, None)
    }

    /// Like [`Self::expect_booking`]. With the time of a cancellation that the provider has yet to confirm, nothing later
    /// is counted or countersigned.
    pub fn expect_booking_until(
        &mut self,
        now: Timestamp,
        booking: &Booking,
        project: &str,
        cancelled_at: Option<Timestamp>,
    ) -> Result<(), ReadError> {
        let (book, provider) = (&mut self.book, booking.provider);

        for (run, terms, &BookedPeriod { from, until, .. }) in begun(booking, now) {
            book.load((run, Side::Buyer))?;
            if book.purchase(run).is_none_or(|purchase| purchase.award.is_none()) && from < until {
                let mut purchase = Purchase::new(provider, project.into());
                let at = Timestamp(from.0.saturating_sub(BOOKING_SKEW_MS));
                purchase.award = Some(Award { provider, terms, quantity: Some(booking.size()), at });
                purchase.started_at = Some(from);
                book.insert((run, Side::Buyer), Run::Purchase(Box::new(purchase)));
            }

            let limit = cancelled_at.map_or(until, |at| at.max(from).min(until));
            let length_ms = limit.0.saturating_sub(from.0);
            let has_ended = limit == until && until <= now;
            let ending = has_ended.then_some(Ending { at: until, wall_ms: Some(length_ms), is_lost: false });
            if book.purchase(run).is_some_and(|purchase| (purchase.ending, purchase.limit) != (ending, Some(limit)))
                && let Some(purchase) = book.purchase_mut(run)
            {
                purchase.ending = ending;
                purchase.limit = Some(limit);
                purchase.max_runtime_ms = length_ms;
            }
        }
        self.expect_fee(booking, project)
    }

    fn expect_fee(&mut self, booking: &Booking, project: &str) -> Result<(), ReadError> {
        let Some((run, terms, at)) = fee(booking) else { return Ok(()) };
        self.book.load((run, Side::Buyer))?;
        if self.book.purchase(run).is_some_and(|purchase| purchase.award.is_some()) {
            return Ok(());
        }

        let provider = booking.provider;
        let mut purchase = Purchase::new(provider, project.into());
        let awarded_at = Timestamp(at.0.saturating_sub(FEE_MS));
        purchase.award = Some(Award { provider, terms, quantity: Some(Quantity::default()), at: awarded_at });
        purchase.started_at = Some(at);
        purchase.ending = Some(Ending { at, wall_ms: Some(FEE_MS), is_lost: false });
        self.book.insert((run, Side::Buyer), Run::Purchase(Box::new(purchase)));
        Ok(())
    }
}
