//! A task's return to the region that ran it: renews and releases the servers that are kept for a gang, and waits if
//! the region is short of servers.

use super::queueing::is_full;
use super::task::Task;
use super::{Origin, ranking_request};
use crate::negotiation::amount::elapsed_in_words;
use crate::negotiation::continuation::KeptServers;
use crate::negotiation::decision::Clause;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::judge::{VariantShapes, judge};
use crate::negotiation::ranking::rank::Ranking;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};

/// The bounds of the time for which a gang asks only the region that keeps its servers, in ms.
const STAY_MS_MIN: u64 = 5_000;
const STAY_MS_MAX: u64 = 30 * 60_000;
/// The assumed rate at which its inputs would reach another region, in bytes per ms (1 Gbit/s).
const MOVE_BYTES_PER_MS: u64 = 125_000;
/// The shortest wait for servers that have disappeared, in ms.
const SHORTAGE_MS_MIN: u64 = 3_600_000;

/// A wait for a region that had suitable servers and has none now.
#[derive(Debug, Clone, Copy)]
pub struct Shortage {
    member: MemberId,
    since: Monotonic,
}

impl Task {
    /// The region that keeps servers for it.
    pub(super) fn keeper(&self) -> Option<MemberId> {
        self.history().kept.map(|(member, ..)| member)
    }

    /// Notifies the region that keeps its servers that the task still wants them.
    pub(super) fn renew_servers(&self, now: Now, out: &mut Outbox) {
        let Some((member, since, kept)) = self.history().kept else { return };

        let for_ms = kept.for_ms.saturating_sub(now.wall.0.saturating_sub(since.0));
        if for_ms > 0 {
            out.notify(member, Notice::KeepServers(KeptServers { for_ms, ..kept }));
        }
    }

    /// The caller persists the task.
    pub(super) fn release_servers(&mut self, out: &mut Outbox) {
        let Some((member, _, kept)) = self.history().kept else { return };

        out.notify(member, Notice::ReleaseServers(kept.run));
        self.change_history(|history| history.kept = None);
    }

    /// Leaves out the other regions for as long as it would take to move the inputs there, unless the region that keeps
    /// the servers is unavailable or fails the task repeatedly.
    pub(super) fn stay_with_servers(&self, now: Now, ranking: &mut Ranking) {
        let history = self.history();
        let Some((member, since, _)) = history.kept else { return };

        let stay_ms = (self.need.input_bytes / MOVE_BYTES_PER_MS).clamp(STAY_MS_MIN, STAY_MS_MAX);
        let is_available = ranking.candidates.iter().any(|candidate| candidate.member == member)
            || ranking.refusals.iter().any(|refused| refused.member == member && is_full(refused.reason.code));

        if is_available && history.setbacks <= 1 && now.wall.0.abs_diff(since.0) < stay_ms {
            ranking.candidates.retain(|candidate| candidate.member == member);
        }
    }
}

impl Origin {
    /// The reason to wait, for a task that no region can take now although one has run or queued it. Servers leave a
    /// catalogue while they are repaired, replaced or renamed. `declined` is the refusal of regions that were asked.
    pub(super) fn shortage(&mut self, now: Now, id: TaskId, declined: Option<&Reason>) -> Option<Reason> {
        if let Some(reason) = self.await_next_booking(id) {
            return Some(reason);
        }

        let task = self.tasks.get_mut(&id).filter(|task| !task.is_probe())?;
        let history = task.history();
        let member = task.shortage.map(|it| it.member).or(history.provider).or(task.queue.confirmed_by())?;

        let request = ranking_request(&self.directory, &self.config, self.me, task, now, true);
        let why = match judge(&request, task.features, &VariantShapes::default(), member, self.directory.get(member)?) {
            Err((Clause::Region | Clause::Residency | Clause::Regions | Clause::Cities | Clause::Credit, _)) => None,
            Err((_, why)) => Some(why).filter(|why| !why.code.is_retryable()),
            Ok(_) => declined.filter(|_| history.has_started).cloned(),
        }?;

        let wait_ms = task.need.max_runtime_ms.max(SHORTAGE_MS_MIN);
        let shortage = task.shortage.get_or_insert(Shortage { member, since: now.mono });
        if now.mono.since_ms(shortage.since) >= wait_ms {
            return None;
        }

        let region = self.directory.name(member);
        let mut detail =
            format!("{region} has too few suitable servers now; waiting up to {} for them", elapsed_in_words(wait_ms));
        // Other refusals may be those of a pool that never suited the task.
        if why.code == ReasonCode::ShapeTooLarge || declined.is_some() {
            detail = format!("{detail}: {}", why.detail);
        }

        let reason = Reason::new(ReasonCode::NoCapacityNow, detail);
        task.stopped_by = Some(reason.clone());
        task.expected = None;
        Some(reason)
    }
}
