//! Keeps the judge's verdict on a run's lease, where retries, billing and credit read it when the run ends.

use super::Provider;
use crate::negotiation::cause::Cause;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::LeasePhase;
use consensus_base::time::Now;
use consensus_gang::{EndCause, Verdict, judge};

impl Provider {
    pub(super) fn note_thaw(&mut self, now: Now, attempt: Attempt, out: &mut Outbox) {
        if let Some(lease) = self.leases.get_mut(&attempt).filter(|lease| lease.record.phase != LeasePhase::Ended) {
            lease.facts_mut().thawed_at = Some(now.wall);
            lease.write(out);
        }
    }

    /// Judges a run again with its stored thaw, which the executor forgets at a restart.
    pub fn judge_with_thaw(&self, now: Now, attempt: Attempt, verdict: Verdict) -> Verdict {
        let thawed_at = self.leases.get(&attempt).and_then(|lease| lease.record.facts.thawed_at);
        let since_thaw_ms = thawed_at.map(|at| now.wall.0.saturating_sub(at.0));
        judge(std::slice::from_ref(&verdict), since_thaw_ms).unwrap_or(verdict)
    }

    /// The facts are written with the end or the displacement that follows.
    pub(super) fn note_verdict(&mut self, attempt: Attempt, verdict: &Verdict) {
        let Some(lease) = self.leases.get_mut(&attempt).filter(|lease| lease.record.phase != LeasePhase::Ended) else {
            return;
        };
        if let Some(host) = verdict.host.as_ref().filter(|_| verdict.blames_host()) {
            lease.facts_mut().bad_host = Some(host.clone());
        }

        let cause = match verdict.cause {
            EndCause::Stall => Cause::Stalled,
            EndCause::PoolTimeLimit => Cause::PoolTimeLimit,
            EndCause::Freeze => Cause::Freeze,
            EndCause::Eviction => Cause::PlatformEviction,
            _ => return,
        };

        // If the provider had already stopped the run, that came first.
        if lease.record.outcome.is_none() {
            lease.facts_mut().cause = cause;
        }
    }
}
