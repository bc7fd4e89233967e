//! Estimates when a declined task will start, from the predicted ends of the runs and of the tasks ahead of it.

use super::tenants::Tenant;
use super::{Claim, Way};
use crate::negotiation::counter::Counter;
use crate::negotiation::provider::Provider;
use crate::negotiation::provider::fitting::FitRequest;
use crate::negotiation::target::Target;
use consensus_base::time::Monotonic;
use cpi::resource::Quantity;
use std::collections::BTreeMap;

/// Maximum number of server classes for which one task's start is estimated.
const WAYS_MAX: usize = 4;

impl Provider {
    /// The position and expected start of a task in the best of `targets`. With a firm reservation, the end of the
    /// interval is its start.
    pub(in crate::negotiation::provider) fn forecast(
        &mut self,
        wanted: FitRequest<'_>,
        targets: &[Target],
    ) -> Option<Counter> {
        let (claim, now) = (wanted.claim, wanted.claim.now.mono);
        if let Some(ms) = self.booking_wait_ms(&claim) {
            return Some(Counter::Later { position: 0, low_ms: ms, high_ms: ms.max(1) });
        }
        let ways: Vec<Way> = targets.iter().filter_map(|target| self.way(wanted, target)).take(WAYS_MAX).collect();
        ways.iter().for_each(|way| self.load_tenants(now, way.place));
        let queue = self.queue(now);
        let estimate = |way: &Way| {
            let own = self.place_in_queue(now, &claim, way);
            let ahead = queue.iter().take_while(|(place, _)| *place < own).filter(|(_, task)| *task != claim.task);
            let ahead = ahead.filter_map(|(_, task)| self.calendar.listed.get(task));
            let ahead =
                ahead.filter_map(|it| Some((&it.claim, it.ways.iter().find(|other| other.place == way.place)?)));
            let ahead: Vec<(&Claim, &Way)> =
                ahead.filter(|(other, _)| !self.calendar.calls.contains_key(&other.task)).collect();
            (self.likely_start(now, &claim, way, &ahead).unwrap_or(Monotonic(u64::MAX)), ahead.len() as u32)
        };
        let ((start, position), way) = ways.iter().map(|way| (estimate(way), way)).min_by_key(|(it, _)| *it)?;
        let with_growth = ways.iter().filter_map(|way| self.growth_wait_ms(&claim, way)).min();
        if let Some(ms) = with_growth.filter(|ms| now.plus_ms(*ms) < start) {
            return Some(Counter::Later { position, low_ms: ms / 2, high_ms: ms.saturating_add(ms / 2).max(1) });
        }
        // A prediction that has nearly run out says little, so the interval reaches halfway to the runs' limits.
        let tenants = self.calendar.tenants.get(&way.place)?;
        let latest = self.earliest(now, &claim, way, tenants, |server| !self.is_shut(way.place, server, &claim));
        let halfway_ms = latest.map_or(0, |(at, _)| at.since_ms(now) / 2);
        let likely_ms = start.since_ms(now);
        let firm = self.calendar.reservations.iter().find(|it| it.is_firm && it.holder.task == claim.task);
        let high_ms = match firm {
            Some(firm) => firm.start.since_ms(now).max(1),
            None if start.0 == u64::MAX => 0,
            None => likely_ms.saturating_add(likely_ms / 2).max(halfway_ms).max(1),
        };
        Some(Counter::Later { position, low_ms: likely_ms.min(high_ms) / 2, high_ms })
    }

    /// The later of two times: when the class as a whole has room after the tasks `ahead`, and when enough single
    /// servers have. `None` if other users of the platform or closed servers decide it.
    fn likely_start(&self, now: Monotonic, claim: &Claim, way: &Way, ahead: &[(&Claim, &Way)]) -> Option<Monotonic> {
        let tenants = self.calendar.tenants.get(&way.place)?;
        let mut likely: Vec<Tenant> = tenants.iter().map(|it| Tenant { end: it.likely_end, ..*it }).collect();
        let mut ends: BTreeMap<Monotonic, Quantity> = BTreeMap::new();
        let add = |ends: &mut BTreeMap<Monotonic, Quantity>, at, size: &Quantity| {
            let sum: &mut Quantity = ends.entry(at).or_default();
            *sum = sum.saturating_add(size);
        };
        likely.iter().for_each(|tenant| add(&mut ends, tenant.end, &tenant.each));
        let (mut free, mut at) = (self.capacity.free(way.place.0, way.place.1), now);
        for (claim, way) in ahead.iter().copied().chain([(claim, way)]) {
            let size = way.size();
            while !free.fits(&size) {
                let (end, freed) = ends.pop_first()?;
                (free, at) = (free.saturating_add(&freed), at.max(end));
            }
            free = free.checked_sub(&size)?;
            add(&mut ends, at.plus_ms(claim.span.likely_ms), &size);
        }
        likely.sort_by_key(|tenant| (tenant.server, tenant.end));
        let (on_servers, _) =
            self.earliest(now, claim, way, &likely, |server| !self.is_shut(way.place, server, claim))?;
        Some(at.max(on_servers))
    }
}
