//! Waits for an unreachable provider instead of starting its run again.
//!
//! The wait is as long as the work that would be lost, so it at most doubles the delay if the provider never returns.
//! The run stays bound meanwhile, and no other attempt can exist.

use super::Origin;
use super::task::{Phase, Task};
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::event::{Actor, EventKind, TaskState};
use crate::negotiation::message::Message;
use crate::negotiation::outbox::Outbox;
use crate::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::OnPartition;

/// A younger run is not waited for.
const WORK_MS_MIN: u64 = 120_000;
/// The shortest wait. It covers a reboot of the provider's node.
const WAIT_MS_MIN: u64 = 600_000;
/// Interval between fetches of the results of an unreachable provider.
const FETCH_EVERY_MS: u64 = 30_000;

fn wait_ms(work_ms: u64, wait_ms_max: u64) -> u64 {
    if work_ms < WORK_MS_MIN { 0 } else { work_ms.max(WAIT_MS_MIN).min(wait_ms_max) }
}

impl Origin {
    /// Extends the expired lease of a started run, while that run is worth waiting for.
    pub(super) fn extend_for_outage(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let lease_ms = self.config.lease_ttl_ms;
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let (Phase::Bound(bound), Some(binding)) = (&mut task.phase, &task.custody.binding) else { return };
        let stopping = task.custody.cancel.is_some() || task.expired;
        let has_run = bound.started || task.state == TaskState::Finishing;
        if stopping || !has_run || bound.lease_until > now.mono || task.need.on_partition == OnPartition::Finish {
            return;
        }
        let waited_ms = now.mono.since_ms(*bound.silent_since.get_or_insert(bound.lease_until));
        // From the binding to the last renewal, since staging would be repeated too.
        let work_ms = now.wall.0.saturating_sub(binding.at.0).saturating_sub(waited_ms + lease_ms);
        let left_ms = wait_ms(work_ms, self.config.provider.frozen_ms_max).saturating_sub(waited_ms);
        if left_ms == 0 {
            return;
        }
        bound.lease_until = now.mono.plus_ms(left_ms.min(lease_ms));
        let (provider, fence) = (bound.provider, bound.fence);
        // A provider that lost the lease requests no renewals and reports the loss only when asked.
        out.send(provider, Message::Adopt(task.adoption(fence)));
        self.report_outage(now, id, provider, left_ms, out);
    }

    /// Schedules another fetch of an ended run's results, while they are worth waiting for. Returns false otherwise.
    pub(super) fn wait_for_results(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let Phase::Collecting(bound, outcome) = &mut task.phase else { return false };
        let waited_ms = u64::from(bound.fetches_failed) * FETCH_EVERY_MS;
        let left_ms = wait_ms(outcome.wall_ms, self.config.provider.result_ms_max).saturating_sub(waited_ms);
        if left_ms == 0 || task.custody.cancel.is_some() {
            return false;
        }
        bound.repeat_at = now.mono.plus_ms(FETCH_EVERY_MS);
        let provider = bound.provider;
        self.report_outage(now, id, provider, left_ms, out);
        self.rearm(id);
        true
    }

    fn report_outage(&mut self, now: Now, id: TaskId, provider: MemberId, left_ms: u64, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if task.shown.replace(ReasonCode::PeerUnreachable) == Some(ReasonCode::PeerUnreachable) {
            return;
        }
        let (region, left) = (self.directory.name(provider), elapsed_in_words(left_ms));
        let detail = format!("{region} does not respond; waiting up to {left} for it, to keep the run's work");
        let (actor, state) = (Actor::Origin(self.me), task.state);
        let reason = Some(Reason::new(ReasonCode::PeerUnreachable, detail));
        task.record_event(now, actor, EventKind::Waiting, state, reason, Some(provider), None, String::new());
        out.persist(task.take_records());
    }
}

impl Task {
    /// Records that a running task's provider renews its lease again, if it was reported as unreachable.
    pub(super) fn end_outage(&mut self, now: Now, provider: MemberId, out: &mut Outbox) {
        let Phase::Bound(bound) = &self.phase else { return };
        if self.shown.take_if(|code| *code == ReasonCode::PeerUnreachable).is_some() && bound.silent_since.is_some() {
            let (actor, detail) = (Actor::Provider(provider), "the region is back, and the run continues".to_owned());
            self.record_event(now, actor, EventKind::Resumed, self.state, None, Some(provider), None, detail);
            out.persist(self.take_records());
        }
    }
}
