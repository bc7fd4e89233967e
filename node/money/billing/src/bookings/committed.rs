//! The money that the stored bookings and unanswered orders commit, on both sides.

use super::buying::{BOUGHT, Bought};
use super::selling::SOLD;
use consensus_billing::allocation::Subject;
use consensus_billing::commitment::{Commitment, Obligation};
use consensus_core::negotiation::Booking;
use consensus_store::{Records, StoreError};
use cpi::ids::{Epoch, Fence, MemberId};
use cpi::run::RunId;
use std::sync::Arc;

/// The bookings that are not billed to their end. Each period has its whole price.
#[derive(Default)]
pub(crate) struct Booked {
    pub bought: Vec<Obligation>,
    /// The orders and extensions that their providers have not answered, at their highest price.
    pub ordered: Vec<Obligation>,
    /// By buyer.
    pub sold: Vec<(MemberId, Commitment)>,
}

/// Reads the bookings again whenever they have changed.
pub(crate) struct BookedCache {
    /// Whether a row has changed since its last call.
    take_change: Box<dyn Fn() -> bool + Send + Sync>,
    booked: Option<Arc<Booked>>,
}

impl Bought {
    /// The time that its unanswered order would add.
    fn ordered(&self) -> Option<Commitment> {
        let order = &self.order;
        let from = self.booking.as_ref().map_or(order.from, Booking::until);
        let is_open = self.pending.is_some() && !self.is_cancelled && from < order.until;
        is_open.then(|| Commitment::hourly(&order.currency, order.price_hour_micro_max, from, order.until))
    }
}

impl Booked {
    fn read(records: &Records, me: MemberId) -> Result<Self, StoreError> {
        let mut booked = Self::default();
        for row in BOUGHT.rows(records).values() {
            let row = row?;
            if !row.is_billed {
                booked.add_purchase(&row, me);
            }
        }

        for row in SOLD.rows(records).values() {
            let row = row?;
            if let Some(booking) = row.booking.as_ref().filter(|_| !row.is_billed) {
                booked.sold.extend(Commitment::of_booking(booking).map(|period| (booking.buyer, period)));
            }
        }
        Ok(booked)
    }

    /// Each period is named like its receipt.
    fn add_purchase(&mut self, row: &Bought, me: MemberId) {
        let epoch = Epoch { counter: Subject::Reservation.counter().unwrap_or_default(), member: me };
        let obligation = |attempt: u32, commitment| {
            let run = RunId { task: row.order.id, fence: Fence { epoch, attempt } };
            Obligation { run, project: row.project.clone(), commitment }
        };

        let mut number = 1;
        for period in row.booking.iter().flat_map(Commitment::of_booking) {
            self.bought.push(obligation(number, period));
            number += 1;
        }
        self.ordered.extend(row.ordered().map(|added| obligation(number, added)));
    }
}

impl BookedCache {
    pub fn new(records: &Records) -> Self {
        let watches = [BOUGHT.watch(records), SOLD.watch(records)];
        let take_change = move || watches.iter().map(|watch| watch.take().len()).sum::<usize>() > 0;
        Self { take_change: Box::new(take_change), booked: None }
    }

    /// Whether a booking has changed since the last [`Self::get`].
    pub fn is_stale(&mut self) -> bool {
        if (self.take_change)() {
            self.booked = None;
        }
        self.booked.is_none()
    }

    pub fn get(&mut self, records: &Records, me: MemberId) -> Result<Arc<Booked>, StoreError> {
        if self.is_stale() {
            self.booked = Some(Arc::new(Booked::read(records, me)?));
        }
        Ok(self.booked.clone().unwrap_or_default())
    }
}
