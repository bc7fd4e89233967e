//! Waits for a run whose lease has expired instead of starting it again: in proportion to its unsaved work, and through
//! its provider's planned stop. The run stays bound meanwhile, and no other attempt can exist.

use super::Origin;
use super::task::{Phase, Task};
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::late_members::NOT_UPGRADED;
use crate::negotiation::message::{Adopt, Attempt, Message};
use crate::negotiation::outage::{PlannedStop, outage_wait_ms, work_ms};
use crate::negotiation::outbox::Outbox;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::OnPartition;

/// Interval between fetches of the results of an unreachable provider.
const FETCH_EVERY_MS: u64 = 30_000;

impl Origin {
    /// Extends an expired lease while its run is worth waiting for. With `on_partition: finish`, that is for ever.
    pub(super) fn extend_for_outage(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let lease_ms = self.config.lease_ttl_ms;
        let wait_ms_max = self.config.provider.frozen_ms_max;
        let Some(task) = self.tasks.get_mut(&id).filter(|task| !task.is_stopping()) else { return };
        let planned_ms = task.planned_stop().map_or(0, |stop| stop.for_ms);
        let (Phase::Bound(bound), Some(binding)) = (&mut task.phase, &task.custody.binding) else { return };
        if bound.lease_until > now.mono {
            return;
        }
        let waited_ms = now.mono.since_ms(*bound.silent_since.get_or_insert(bound.lease_until));
        // From the binding to the last renewal, since staging would be repeated too.
        let age_ms = now.wall.0.saturating_sub(binding.at.0).saturating_sub(waited_ms + lease_ms);
        let wait_ms = planned_ms.saturating_add(outage_wait_ms(work_ms(age_ms, bound.saved_ms), wait_ms_max));
        let left_ms = (task.need.on_partition != OnPartition::Finish).then(|| wait_ms.saturating_sub(waited_ms));
        if left_ms == Some(0) {
            return;
        }
        bound.lease_until = now.mono.plus_ms(left_ms.unwrap_or(lease_ms).min(lease_ms));
        let (provider, fence) = (bound.provider, bound.fence);
        // A provider that lost the lease requests no renewals and reports the loss only when asked.
        out.send(provider, Message::Adopt(task.adoption(fence)));
        self.report_outage(now, id, provider, left_ms, out);
    }

    /// Schedules another fetch of an ended run's results, while they are worth waiting for. Returns false otherwise.
    pub(super) fn wait_for_results(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let planned_ms = task.planned_stop().map_or(0, |stop| stop.for_ms);
        let Phase::Collecting(bound, outcome) = &mut task.phase else { return false };
        let waited_ms = u64::from(bound.fetches_failed.saturating_sub(super::running::FETCHES_MAX)) * FETCH_EVERY_MS;
        let wait_ms = planned_ms.saturating_add(outage_wait_ms(outcome.wall_ms, self.config.provider.result_ms_max));
        if waited_ms >= wait_ms || task.custody.cancel.is_some() {
            return false;
        }
        bound.repeat_at = now.mono.plus_ms(FETCH_EVERY_MS);
        let provider = bound.provider;
        self.report_outage(now, id, provider, Some(wait_ms - waited_ms), out);
        self.rearm(id);
        true
    }

    /// Records a provider's planned stop with the tasks that it runs, where a restart and an adoption keep it. Returns
    /// their runs.
    pub(crate) fn provider_stops(
        &mut self,
        now: Now,
        provider: MemberId,
        stop: PlannedStop,
        out: &mut Outbox,
    ) -> Vec<Attempt> {
        let mut runs = Vec::new();
        for id in self.by_provider.get(&provider).into_iter().flatten() {
            let Some(task) = self.tasks.get_mut(id).filter(|task| !task.is_stopping()) else { continue };
            let Some(bound) = task.bound_mut() else { continue };
            bound.lease_until = bound.lease_until.max(now.mono.plus_ms(self.config.lease_ttl_ms));
            bound.silent_since = None;
            let fence = bound.fence;
            runs.push(Attempt { task: *id, fence });
            if task.planned_stop() != Some(stop) {
                task.custody.facts_mut().provider_stop = Some((fence, stop));
                out.persist(task.take_records());
            }
        }
        runs
    }

    /// Waits for the runs of a provider that has yet to be upgraded. Returns the orders to stop the cancelled ones.
    pub(crate) fn wait_for_late(&mut self, now: Now, provider: MemberId, out: &mut Outbox) -> Vec<Adopt> {
        // No incarnation has this number, so the provider's first renewal ends the stop.
        let stop = PlannedStop { incarnation: u64::MAX, for_ms: self.config.provider.frozen_ms_max };
        self.provider_stops(now, provider, stop, out);

        let mut cancelled = Vec::new();
        for id in self.by_provider.get(&provider).into_iter().flatten() {
            let Some(task) = self.tasks.get_mut(id) else { continue };
            let is_stopping = task.is_stopping();
            let Phase::Bound(bound) = &mut task.phase else { continue };

            // A cancelled run is waited for too, because only its provider's report says what is owed for it.
            bound.lease_until = bound.lease_until.max(now.mono.plus_ms(self.config.lease_ttl_ms));
            let fence = bound.fence;
            if is_stopping {
                cancelled.push(task.adoption(fence));
            }

            let code = if is_stopping { task.stop_reason().code } else { ReasonCode::PeerUnreachable };
            if task.shown.replace(code) != Some(code) {
                let region = self.directory.name(provider);
                let action = if is_stopping { "stops" } else { "keeps" };
                let detail = format!("{region} {NOT_UPGRADED}; it {action} the run, and reports on it afterwards");
                let reason = Some(Reason::new(code, detail));
                let actor = Actor::Origin(self.me);
                let state = task.state;
                task.record_event(now, actor, EventKind::Waiting, state, reason, Some(provider), None, String::new());
                out.persist(task.take_records());
            }
        }
        cancelled
    }

    pub(crate) fn note_checkpoint(&mut self, now: Now, run: Attempt) {
        let Some(task) = self.tasks.get_mut(&run.task) else { return };
        // The task's next write includes this.
        task.note_saved(run.fence);

        if let Some(bound) = task.bound_mut().filter(|bound| bound.fence == run.fence) {
            bound.saved_ms = bound.began.map_or(0, |began| now.wall.0.saturating_sub(began.0));
        }
    }

    /// Whether a held task must never run twice at once.
    pub(crate) fn must_stop(&self, id: TaskId) -> bool {
        self.tasks.get(&id).is_some_and(|task| task.need.on_partition == OnPartition::MustStop)
    }

    fn report_outage(&mut self, now: Now, id: TaskId, provider: MemberId, left_ms: Option<u64>, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if task.shown.replace(ReasonCode::PeerUnreachable) == Some(ReasonCode::PeerUnreachable) {
            return;
        }
        let region = self.directory.name(provider);
        let cause = match task.planned_stop() {
            Some(stop) => format!("the node of {region} announced a stop of up to {}", elapsed_in_words(stop.for_ms)),
            None => format!("{region} does not report on the run"),
        };
        let limit = left_ms.map_or_else(String::new, |ms| format!(" up to {}", elapsed_in_words(ms)));
        let detail = format!("{cause}; waiting{limit} for it, to keep the run's work");
        let (actor, state) = (Actor::Origin(self.me), task.state);
        let reason = Some(Reason::new(ReasonCode::PeerUnreachable, detail));
        task.record_event(now, actor, EventKind::Waiting, state, reason, Some(provider), None, String::new());
        out.persist(task.take_records());
    }
}

impl Task {
    /// The stop that the bound run's provider has announced, until it is back.
    fn planned_stop(&self) -> Option<PlannedStop> {
        let (fence, stop) = self.custody.facts.provider_stop?;
        (self.bound()?.fence == fence).then_some(stop)
    }

    /// Records that a provider in this `incarnation` renews the lease, if it was stopped or reported as unreachable.
    pub(super) fn end_outage(&mut self, now: Now, provider: MemberId, incarnation: u64, out: &mut Outbox) {
        let is_back = self.planned_stop().is_some_and(|stop| stop.incarnation != incarnation);
        if is_back {
            self.custody.facts_mut().provider_stop = None;
        }
        let was_shown = matches!(self.phase, Phase::Bound(_))
            && self.shown.take_if(|code| *code == ReasonCode::PeerUnreachable).is_some();
        if was_shown {
            self.record_return(now, provider);
        }
        if is_back || was_shown {
            out.persist(self.take_records());
        }
    }

    pub(super) fn record_return(&mut self, now: Now, provider: MemberId) {
        let (actor, detail) = (Actor::Provider(provider), "the region is back, and the run continues".to_owned());
        self.record_event(now, actor, EventKind::Resumed, self.state, None, Some(provider), None, detail);
    }
}
