//! The holder's part in grants: counts a task's grant down, passes it on to the provider, and stops an adopted run that
//! has spent it. [`crate::negotiation::grant`] has the design, and `granting` the origin's part.

use super::task::{Phase, Task};
use super::{Due, Origin};
use crate::custody::CancelMark;
use crate::negotiation::BUDGET_PRINCIPAL;
use crate::negotiation::cause::{Canceller, Cause};
use crate::negotiation::charging::RunEnding;
use crate::negotiation::event::TaskState;
use crate::negotiation::grant::Grant;
use crate::negotiation::message::Attempt;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::OnPartition;

/// A provider gets at least this long, and two periods of renewal. So while renewals arrive, only the holder stops a run.
const FUNDED_MS_MIN: u64 = 10_000;

/// A cancellation by the limit with this title.
pub(super) fn by_limit(me: MemberId, title: &str) -> Canceller {
    Canceller { principal: format!("{BUDGET_PRINCIPAL}{title}"), member: Some(me), is_budget: true }
}

impl Task {
    pub(super) fn grant(&self) -> Option<&Grant> {
        self.custody.facts.grant.as_ref()
    }

    /// Deducts the time until `now` from the grant, if there is one, and then applies `change`.
    fn change_grant(&mut self, now: Timestamp, change: impl FnOnce(&mut Grant)) {
        if self.grant().is_some()
            && let Some(grant) = &mut self.custody.facts_mut().grant
        {
            grant.deduct(now);
            change(grant);
        }
    }

    /// Whether its run has started and is not frozen, as far as the holder knows.
    fn is_charged(&self) -> bool {
        let is_frozen = match self.shown {
            Some(ReasonCode::AdapterDown) => true,
            Some(ReasonCode::PeerUnreachable) => !self.continues_unrenewed(),
            _ => false,
        };
        self.state == TaskState::Running && !is_frozen
    }

    /// Whether its run goes on while its provider is unreachable.
    pub(super) fn continues_unrenewed(&self) -> bool {
        let stop = self.custody.facts.provider_stop;
        let is_planned = stop.is_some_and(|(fence, _)| fence == self.custody.fence);
        is_planned || self.need.on_partition == OnPartition::Finish
    }

    /// Starts or pauses the countdown of the grant, to match the task's state. The caller persists the task.
    pub(super) fn meter_grant(&mut self, now: Timestamp) {
        let Some(grant) = self.grant() else { return };
        let is_charged = self.is_charged();
        if grant.running_since.is_some() != is_charged {
            self.change_grant(now, |grant| grant.running_since = is_charged.then_some(now));
        }
    }

    /// Notes that the run's time so far is charged even if it is interrupted.
    pub(super) fn save_granted(&mut self, now: Timestamp) {
        self.change_grant(now, |grant| grant.unsaved_micro = 0);
    }

    /// Ends the countdown. The unsaved time of an interrupted run is free, so its money returns to the grant.
    pub(super) fn end_granted(&mut self, now: Timestamp, ending: RunEnding) {
        self.change_grant(now, |grant| {
            if ending == RunEnding::Interrupted {
                grant.left_micro = grant.left_micro.saturating_add(grant.unsaved_micro);
            }
            grant.unsaved_micro = 0;
            grant.running_since = None;
        });
    }

    /// If the provider has stopped the run for lack of money, cancels the task in the name of its limit.
    pub(super) fn cancel_if_unfunded(&mut self, now: Now, me: MemberId) {
        let Some(grant) = self.grant().filter(|_| self.cause == Cause::Unfunded) else { return };
        let mark = CancelMark { by: by_limit(me, &grant.limit), at: now.wall };

        // This fails only if the task has ended.
        let _ = self.custody.cancel(mark);
    }
}

impl Origin {
    /// How long the provider may let the bound run work without another renewal. `None` if its grant covers it.
    fn funded_ms(&self, now: Now, task: &Task) -> Option<u64> {
        let work_ms = task.grant()?.work_ms(now.wall)?;
        Some(work_ms.max(FUNDED_MS_MIN).max(2 * self.config.renew_every_ms))
    }

    /// Sends the provider the time that is paid for, ahead of its next renewal.
    pub(super) fn send_grant(&self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get(&id) else { return };
        if let Phase::Bound(bound) = &task.phase
            && let Some(funded_ms) = self.funded_ms(now, task)
        {
            let run = Attempt { task: id, fence: bound.fence };
            out.notify(bound.provider, Notice::Funded { run, funded_ms });
        }
    }

    /// Returns those of a provider's `runs` that their grants do not cover, each with the time that is paid for.
    pub(super) fn renew_grants(
        &mut self,
        now: Now,
        provider: MemberId,
        runs: &[Attempt],
        out: &mut Outbox,
    ) -> Vec<(Attempt, u64)> {
        let funded_ms = |run: &Attempt| {
            let task = self.tasks.get(&run.task).filter(|task| task.is_bound_to(provider, run))?;
            Some((*run, self.funded_ms(now, task)?))
        };
        let funded: Vec<(Attempt, u64)> = runs.iter().filter_map(funded_ms).collect();

        for (run, _) in &funded {
            self.enforce_grant(now, run.task, out);
        }
        funded
    }

    /// Stops the run of an adopted task if its grant is spent, or sets a timer if it will be before the lease expires.
    /// The origin stops its own tasks by billing's figures, which are exact.
    pub(super) fn enforce_grant(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get(&id).filter(|task| task.custody.origin != self.me) else { return };
        if task.is_stopping() || !matches!(task.phase, Phase::Bound(_)) {
            return;
        }

        let Some(grant) = task.grant().filter(|grant| grant.running_since.is_some()) else { return };
        match grant.work_ms(now.wall) {
            Some(0) => {
                let by = by_limit(self.me, &grant.limit);
                self.cancel(now, id, by, out);
            }
            Some(ms) if ms <= self.config.lease_ttl_ms => self.timers.arm(Due::Grant(id), now.mono.plus_ms(ms)),
            _ => {}
        }
    }
}
