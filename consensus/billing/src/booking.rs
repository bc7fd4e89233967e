//! Billing of bookings. Each period is a reservation's run that the provider meters by its clock alone, and that the
//! buyer checks against the booking which it has stored. Time is charged whether or not tasks use it.

use crate::allocation::Subject;
use crate::machine::{Billing, Identity};
use crate::money::Currency;
use crate::observation::{Award, Ending, Observation, Outcome};
use crate::proof::{self, Hash, Role, Signature};
use crate::rating::Terms;
use crate::run::{Purchase, Run, Side};
use crate::store::{ReadError, Store};
use consensus_core::negotiation::{BookedPeriod, Booking};
use consensus_core::time::Timestamp;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId};
use cpi::run::RunId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// How far the provider's clock may be ahead of the buyer's before an interim receipt is disputed.
const SKEW_MS: u64 = 300_000;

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

/// The periods that have begun by `now`, each with its run and terms.
fn begun(booking: &Booking, now: Timestamp) -> impl Iterator<Item = (RunId, Terms, &BookedPeriod)> {
    let epoch = Epoch { counter: Subject::Reservation.counter().unwrap_or_default(), member: booking.buyer };
    (1..).zip(&booking.periods).filter(move |(_, period)| period.from <= now).map(move |(attempt, period)| {
        let terms = Terms {
            lease: LeaseId(booking.id.0),
            pool: booking.pool.as_str().into(),
            class: booking.class.as_str().into(),
            price_hour_micro: period.price_hour_micro,
            currency: Currency::new(&booking.currency),
        };
        (RunId { task: booking.id, fence: Fence { epoch, attempt } }, terms, period)
    })
}

impl<S: Store> Billing<S> {
    /// As the provider, opens and closes the meters of a booking up to `now`. Call it until the booking is over;
    /// repeating it changes nothing.
    pub fn meter_booking(&mut self, now: Timestamp, booking: &Booking) -> Result<(), ReadError> {
        let (book, seller) = (&mut self.book, &mut self.seller);
        for (run, terms, &BookedPeriod { from, until, .. }) in begun(booking, now) {
            book.load((run, Side::Provider))?;
            if book.sale(run).is_none() && from < until {
                seller.observe(
                    book,
                    from,
                    Observation::Leased { run, terms, quantity: booking.size(), freezes: false },
                )?;
                seller.observe(book, from, Observation::Running(run))?;
            }
            let Some(limit) = book.sale(run).filter(|sale| !sale.is_settled).map(|sale| sale.meter.limit) else {
                continue;
            };
            if limit != Some(until)
                && let Some(sale) = book.sale_mut(run)
            {
                sale.meter.limit = Some(until);
            }
            if until <= now {
                seller.observe(book, until, Observation::Ended(run, Outcome::default()))?;
                seller.observe(book, until, Observation::Settled(run))?;
            }
        }
        Ok(())
    }

    /// As the buyer, records what `project` owes for a booking up to `now`. It is called like [`Self::meter_booking`].
    pub fn expect_booking(&mut self, now: Timestamp, booking: &Booking, project: &str) -> Result<(), ReadError> {
        let (book, provider) = (&mut self.book, booking.provider);
        for (run, terms, &BookedPeriod { from, until, .. }) in begun(booking, now) {
            book.load((run, Side::Buyer))?;
            if book.purchase(run).is_none_or(|purchase| purchase.award.is_none()) && from < until {
                let mut purchase = Purchase::new(provider, project.into());
                let at = Timestamp(from.0.saturating_sub(SKEW_MS));
                purchase.award = Some(Award { provider, terms, quantity: Some(booking.size()), at });
                purchase.started_at = Some(from);
                book.insert((run, Side::Buyer), Run::Purchase(Box::new(purchase)));
            }
            let length_ms = until.0.saturating_sub(from.0);
            let ending = (until <= now).then_some(Ending { at: until, wall_ms: Some(length_ms), is_lost: false });
            if book.purchase(run).is_some_and(|purchase| (purchase.ending, purchase.limit) != (ending, Some(until)))
                && let Some(purchase) = book.purchase_mut(run)
            {
                (purchase.ending, purchase.limit, purchase.max_runtime_ms) = (ending, Some(until), length_ms);
            }
        }
        Ok(())
    }
}
