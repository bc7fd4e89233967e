//! Eviction: the operator ends another region's run, and the origin places the task again.

use super::{Due, Provider};
use crate::negotiation::action::RunOrder;
use crate::negotiation::cause::Cause;
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::record::{LeasePhase, LeaseRecord};
use crate::negotiation::wording::EVICTED_BY;
use consensus_base::time::Now;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};

/// How long an evicted task is declined, in ms, so that it does not come straight back.
const BARRED_MS: u64 = 3_600_000;

/// The reason of an eviction whose run has not ended yet.
pub(super) fn eviction_of(lease: &LeaseRecord) -> Option<&Reason> {
    lease.outcome.as_ref().filter(|_| lease.phase != LeasePhase::Ended)?.reason.as_ref()
}

impl Provider {
    /// Stops the runs of `task` that this region provides for other members. The eviction is persisted first, so that
    /// after a restart the run is not reported as cancelled, which would end the task.
    pub fn evict(&mut self, now: Now, task: TaskId, why: &str, out: &mut Outbox) {
        let reason = self.eviction_reason(why);
        let is_evictable = |lease: &&LeaseRecord| {
            lease.attempt.task == task && lease.origin != self.me && lease.phase != LeasePhase::Ended
        };
        let records = self.leases.values().map(|lease| &*lease.record);
        let attempts: Vec<Attempt> = records.filter(is_evictable).map(|lease| lease.attempt).collect();
        for attempt in attempts {
            self.bar(now, task, reason.clone());
            self.evict_run(attempt, &reason, Cause::Eviction, out);
        }
    }

    pub(super) fn own_region(&self) -> String {
        self.place.as_ref().map_or_else(|| self.me.to_string(), |place| place.region.to_string())
    }

    pub(super) fn eviction_reason(&self, why: &str) -> Reason {
        let region = self.own_region();
        let separator = if why.is_empty() { "" } else { ": " };
        Reason::new(ReasonCode::PolicyRefused, format!("{EVICTED_BY}{region}{separator}{why}"))
    }

    pub(super) fn evict_run(&mut self, attempt: Attempt, reason: &Reason, cause: Cause, out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&attempt) else { return };

        lease.record_mut().outcome = Some(RunOutcome { reason: Some(reason.clone()), ..RunOutcome::default() });
        lease.facts_mut().cause = cause;
        lease.write(out);
        out.run_after(lease.persist, RunOrder::Cancel(attempt));
    }

    /// Declines `task` with `reason` for a while.
    pub(super) fn bar(&mut self, now: Now, task: TaskId, reason: Reason) {
        self.evicted.insert(task, reason);
        self.timers.arm(Due::Readmit(task), now.mono.plus_ms(BARRED_MS));
    }
}

impl Negotiator {
    /// Continues an eviction from `age_ms` ago, after a restart or a restore: stops the task's runs, and declines it for the
    /// rest of the time. Returns `false`, and does nothing, if that time is over.
    pub fn resume_eviction(&mut self, now: Now, task: TaskId, why: &str, age_ms: u64) -> bool {
        if age_ms >= BARRED_MS {
            return false;
        }

        let provider = &mut self.provider;
        provider.evict(now, task, why, &mut self.out);
        provider.evicted.insert(task, provider.eviction_reason(why));
        provider.timers.arm(Due::Readmit(task), now.mono.plus_ms(BARRED_MS - age_ms));
        self.settle(now);
        true
    }
}
