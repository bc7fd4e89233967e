//! Steps of the node's time. A step has not elapsed, so nothing is charged or counted for it.
//!
//! Meters and estimates subtract a stored time from the present, so a step moves those stored times with it. A booking or
//! a reservation is a span of the calendar: it keeps its end, and a step back must not make it cost more than was agreed.
//! The spans of a run's prices do not move either, because its buyer checks them against the time of the offer.
//!
//! One step is different. If a node starts with its clock ahead, it takes the difference for an absence, in which rent is
//! due. The step that corrects the clock must take that back, so it leaves the times from before the start as they are.

use crate::allocation::Subject;
use crate::machine::Billing;
use crate::run::Side;
use crate::store::{ReadError, Store};
use consensus_base::time::Timestamp;
use cpi::run::RunId;

pub(crate) fn shift(at: &mut Timestamp, step_ms: i64) {
    at.0 = at.0.saturating_add_signed(step_ms);
}

fn has_fixed_end(run: RunId) -> bool {
    Subject::of(run) == Subject::Reservation && !crate::rental::is_volume(run)
}

impl<S: Store> Billing<S> {
    /// Notes, before the first input, that the clock is not credible yet. That holds until closing is no longer paused.
    pub fn doubt_absence(&mut self) {
        self.absent_since = Some(self.book.state.alive_at);
    }

    /// Notes that the node's time has stepped by `step_ms`. Call it before the first input with a time from after the step.
    pub fn note_step(&mut self, step_ms: i64) -> Result<(), ReadError> {
        let stepped_to = Timestamp(self.book.state.alive_at.0.saturating_add_signed(step_ms));
        let corrects_absence = step_ms < 0 && self.absent_since.is_some_and(|since| since <= stepped_to);
        let kept_until = corrects_absence.then_some(stepped_to);
        self.step_sales(step_ms, kept_until);
        self.step_purchases(step_ms, kept_until);

        shift(&mut self.book.state.alive_at, step_ms);
        self.seller.step_timers(step_ms);
        self.allocations.step_machines(&self.book.store, step_ms)
    }

    fn step_sales(&mut self, step_ms: i64, kept_until: Option<Timestamp>) {
        let alive_at = self.book.state.alive_at;
        for run in self.book.live(Side::Provider).collect::<Vec<_>>() {
            let Some(sale) = self.book.sale_mut(run) else { continue };
            shift(&mut sale.issued_at, step_ms);
            if has_fixed_end(run) && step_ms < 0 {
                continue;
            }

            // The usage so far stays in the month in which it was metered.
            if Some(sale.meter.read_at) > kept_until {
                sale.meter.advance(alive_at);
                shift(&mut sale.meter.read_at, step_ms);
            }
            if let Some(limit) = sale.meter.limit.as_mut().filter(|_| !has_fixed_end(run)) {
                shift(limit, step_ms);
            }
        }
    }

    fn step_purchases(&mut self, step_ms: i64, kept_until: Option<Timestamp>) {
        for run in self.book.live(Side::Buyer).collect::<Vec<_>>() {
            if has_fixed_end(run) && step_ms < 0 {
                continue;
            }

            let Some(purchase) = self.book.purchase_mut(run) else { continue };
            if let Some(started_at) = purchase.started_at.as_mut().filter(|at| Some(**at) > kept_until) {
                shift(started_at, step_ms);
            }
            if let Some(limit) = purchase.limit.as_mut().filter(|_| !has_fixed_end(run)) {
                shift(limit, step_ms);
            }

            // The award's time bounds the months of a receipt. It never moves forward, because the provider's may not have.
            if let Some(award) = &mut purchase.award {
                shift(&mut award.at, step_ms.min(0));
            }
        }
    }
}
