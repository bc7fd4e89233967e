//! The charging terms of an offer: the rate of each period in which the run may take place, and the price of egress.

use super::Provider;
use super::fitting::Fit;
use crate::negotiation::charging::{ChargingTerms, PERIODS_MAX};
use crate::negotiation::message::Attempt;
use crate::negotiation::need::Need;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::MemberId;

const DAY_MS: u64 = 86_400_000;
/// Bounds the work for one offer. A schedule may report the same rate several times in a row.
const STEPS_MAX: usize = 4 * PERIODS_MAX;
/// The longest delay of a cancellation that is credited, in ms. An origin gives up a run that it cannot stop for longer.
const STOP_DELAY_MS_MAX: u64 = 3_600_000;

impl Provider {
    /// Records how late the first order to stop a run has arrived. That is stored with the run's end.
    pub(in crate::negotiation) fn note_stop_delay(
        &mut self,
        now: Now,
        from: MemberId,
        run: Attempt,
        cancelled_ms_ago: u64,
    ) {
        let Some(lease) = self.leases.get_mut(&run) else { return };
        if lease.record.origin != from || lease.record.phase == LeasePhase::Ended {
            return;
        }

        // Orders that waited in the sender's queue arrive together, and all but the last understate the delay.
        let delay_ms = cancelled_ms_ago.min(STOP_DELAY_MS_MAX);
        let (known_at, arrived_at) = lease.record.facts.stop_delay.unwrap_or((now.wall, now.wall));
        let cancelled_at = known_at.min(Timestamp(now.wall.0.saturating_sub(delay_ms)));

        lease.facts_mut().stop_delay = Some((cancelled_at, arrived_at));
    }

    /// The terms for `holder` of a run in `fit`. `None` if the run is free and has no declared chips.
    pub(super) fn charging_terms(
        &self,
        now: Timestamp,
        holder: MemberId,
        need: &Need,
        fit: &Fit,
    ) -> Option<ChargingTerms> {
        let pool = self.capacity.pool(fit.chance.slot.pool);
        let is_declared = fit.quantity.chip_milli > 0
            && self.details.get(&pool.name).is_some_and(|it| it.declared_chips.contains(fit.target.class.as_str()));
        let terms = ChargingTerms::new(now).with_declared_chips(is_declared);
        let (schedule, has_series) = (self.schedule_of(&pool.name), self.has_price_series(&pool.name));
        if schedule.is_none() && !has_series {
            return (fit.price > 0 || is_declared).then_some(terms);
        }
        let place = self.accounts.get(&holder).and_then(|account| account.place.as_ref());
        let partner = place.map_or("", |place| place.region.as_str());
        let egress = schedule.filter(|_| holder != self.me).map_or(0, |it| it.egress_gib_micro(partner, now));
        let mut terms = terms.with_egress(egress, fit.quantity.storage_bytes);
        terms.charges_checkpoints = egress > 0 && schedule.is_some_and(|it| it.egress_includes_checkpoints(now));
        // Staging, a platform's queue and frozen time delay the run beyond what the offer expects.
        let expected_ms = fit.start_in_ms.saturating_add(need.max_runtime_ms);
        let end = now.0.saturating_add(expected_ms).saturating_add(expected_ms.min(7 * DAY_MS) + DAY_MS);
        let class = &pool.classes[usize::from(fit.chance.slot.class)];
        let volumes = self.volumes_in(fit.chance.slot.pool);
        let quantity = need.variants[usize::from(fit.target.variant)].charged(&fit.quantity, volumes);
        let mut at = now;
        for _ in 0..STEPS_MAX {
            let changes = [schedule.map(|it| it.rate_at(at).1), has_series.then(|| self.signal_at(&pool.name, at).1)];
            let ms = changes.into_iter().flatten().fold(end, |first, change| first.min(change.0)).saturating_sub(at.0);
            let rate = self.scheduled_price(pool, class, holder, &quantity, (at, ms));
            let rate = rate.map_or(fit.price, |rate| fit.spot.map_or(rate, |spot| spot.discounted(rate)));
            if ms == 0 || !terms.push_period(ms, rate.min(fit.price)) {
                break;
            }
            at.0 += ms;
        }
        (fit.price > 0 || egress > 0 || is_declared).then_some(terms)
    }
}
