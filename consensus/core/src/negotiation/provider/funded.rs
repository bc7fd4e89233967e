//! Stops a run that goes on without renewals once its grant is spent: with `on_partition: finish`, through its holder's
//! planned stop, on a backend that cannot freeze it, or until its lease expires.

use super::{Due, Provider};
use crate::negotiation::action::RunOrder;
use crate::negotiation::cause::Cause;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::Now;
use cpi::ids::MemberId;

/// A smaller change of the time at which the money ends is not stored.
const TOLERANCE_MS: u64 = 1_000;

impl Provider {
    /// Stores for how much longer its holder `from` lets a run work. With `None`, it may reach its time limit.
    pub(crate) fn fund(&mut self, now: Now, from: MemberId, run: Attempt, funded_ms: Option<u64>, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&run).filter(|lease| lease.record.origin == from) else { return };
        let is_known = match (lease.record.facts.funded, funded_ms) {
            (None, None) => true,
            (Some((_, known_ms)), Some(ms)) if !lease.running => known_ms == ms,
            (Some((since, known_ms)), Some(ms)) => {
                since.0.saturating_add(known_ms).abs_diff(now.wall.0.saturating_add(ms)) <= TOLERANCE_MS
            }
            _ => false,
        };
        if is_known || lease.record.phase == LeasePhase::Ended {
            return;
        }

        lease.facts_mut().funded = funded_ms.map(|ms| (now.wall, ms));
        lease.write(out);
        self.check_funded(now, run, out);
    }

    /// Stops a run whose funded time is over. Otherwise it sets the timer for the next check.
    pub(super) fn check_funded(&mut self, now: Now, run: Attempt, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&run).filter(|lease| lease.record.phase != LeasePhase::Ended) else {
            return;
        };
        let Some((since, funded_ms)) = lease.record.facts.funded else { return };

        // The time before the program starts is free.
        let mut used_ms = now.wall.0.saturating_sub(since.0);
        if !lease.is_restored || !lease.running {
            used_ms = used_ms.min(lease.began.map_or(0, |began| now.mono.since_ms(began)));
        }

        // A frozen run costs nothing, and the renewal that thaws it brings a new figure.
        let pool = self.capacity.specs().position(|spec| spec.name == lease.record.target.pool);
        let can_freeze = pool.and_then(|pool| self.stops.get(pool)).is_none_or(|stops| *stops);
        let has_expired = !lease.is_confirmed || lease.expiry() <= now.mono;
        let is_frozen = (can_freeze && has_expired && !lease.record.finish_on_partition)
            || lease.record.facts.frozen_locally == Some(true);

        let ttl_ms = self.config.lease_ttl_ms;
        let is_spent = used_ms >= funded_ms && !is_frozen;
        let next_ms = if used_ms < funded_ms { ttl_ms.min(funded_ms - used_ms) } else { ttl_ms };
        self.timers.arm(Due::Funded(run), now.mono.plus_ms(next_ms));

        // A run with another cause is being stopped already.
        if is_spent && matches!(lease.record.facts.cause, Cause::Other | Cause::Unfunded) {
            lease.facts_mut().cause = Cause::Unfunded;
            lease.write(out);
            out.run_after(lease.persist, RunOrder::Cancel(run));
        }
    }
}
