//! The provider's part in raising the time limit of a run that has started.
//!
//! The node calls `check_lease_extension`, then has the backend raise the limit, then calls `extend_lease`. A run gets
//! no time that a new one would not get, and none that is promised to another.

use super::Provider;
use super::lease::Lease;
use crate::negotiation::document::read_document;
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use consensus_base::time::Now;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

/// The time that a limit of `limit_ms` adds to a lease.
fn added_ms(lease: &Lease, limit_ms: u64) -> u64 {
    let of_document = || read_document(&lease.record.document).map_or(0, |task| task.max_runtime.ms);
    limit_ms.saturating_sub(lease.record.facts.limit_ms.unwrap_or_else(of_document))
}

impl Provider {
    fn check_extension(&self, now: Now, run: Attempt, limit_ms: u64) -> Result<u32, Reason> {
        let lease = self.leases.get(&run).filter(|lease| lease.record.outcome.is_none());
        let Some((lease, slot)) = lease.and_then(|lease| Some((lease, lease.slot?))) else {
            return Err(Reason::new(ReasonCode::Fenced, "the run has ended"));
        };
        let added_ms = added_ms(lease, limit_ms);
        if added_ms == 0 {
            return Ok(0);
        }

        let origin = lease.record.origin;
        self.check_origin(origin).map_err(|refusal| refusal.reason)?;

        let region_ms = self.config.provider.runtime_ms_max;
        if limit_ms > region_ms {
            let why = format!("a task in its region lasts at most {}", DurationText { ms: region_ms });
            return Err(Reason::new(ReasonCode::PolicyRefused, why));
        }

        let pool = self.capacity.pool(slot.pool);
        let refuse = |why: String| Err(Reason::new(ReasonCode::BackendUnsupported, why));
        if self.draining || pool.cordoned || self.restrictions.closed_pools.contains(&pool.name) {
            return refuse(format!("pool {} takes no new work", pool.name));
        }

        let of_pool = self.restrictions.limits.get(&pool.name).and_then(|limits| limits.runtime_ms_max);
        if let Some(most_ms) = of_pool.filter(|most_ms| limit_ms > *most_ms) {
            return refuse(format!("a run in pool {} lasts at most {}", pool.name, DurationText { ms: most_ms }));
        }

        // The offer's price covers only the rates until the old limit.
        let left_ms = lease.left_ms(now.mono);
        let class = &pool.classes[usize::from(slot.class)];
        let price_for = |ms: u64| self.scheduled_price(pool, class, origin, &lease.record.quantity, (now.wall, ms));
        let later_price = price_for(left_ms.saturating_add(added_ms));
        if lease.span.booking.is_none()
            && later_price > price_for(left_ms)
            && later_price > Some(lease.record.price_hour_micro)
        {
            return refuse("the price rises during that time".to_owned());
        }

        if self.is_promised_away(now, lease, slot, added_ms) {
            return refuse("its server is booked, or reserved for another task".to_owned());
        }

        Ok(read_document(&lease.record.document).map_or(1, |task| task.ranks.max(1)))
    }
}

impl Negotiator {
    /// Checks that a run in this region may last `limit_ms`. Returns the number of ranks whose limit the backend must
    /// raise, which is 0 if the run already has the time.
    ///
    /// The code `BackendUnsupported` refuses only this run, so the task may continue in another.
    pub fn check_lease_extension(&self, now: Now, run: Attempt, limit_ms: u64) -> Result<u32, Reason> {
        self.provider.check_extension(now, run, limit_ms)
    }

    /// Records that the backend has raised the time limit of a run in this region. Idempotent.
    pub fn extend_lease(&mut self, now: Now, run: Attempt, limit_ms: u64) {
        let Some(lease) = self.provider.leases.get_mut(&run) else { return };
        let added_ms = added_ms(lease, limit_ms);
        if added_ms == 0 {
            return;
        }

        lease.span.lengthen(added_ms);
        lease.facts_mut().limit_ms = Some(limit_ms);
        lease.write(&mut self.out);
        self.provider.changes += 1;
        self.settle(now);
    }
}
