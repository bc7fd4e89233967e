//! Input locality. Before placing a task with large inputs, the origin asks the candidates which inputs they already
//! have, since that takes less time than a transfer.

use super::placing::ranked;
use super::task::Phase;
use super::{Due, Origin};
use crate::negotiation::decision::Ranked;
use crate::negotiation::directory::Directory;
use crate::negotiation::message::{Attempt, Message};
use crate::negotiation::need::Preferences;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::ranking::score::moved_bytes;
use consensus_base::time::Now;
use cpi::ids::{ContentDigest, MemberId, PlanId, TaskId};
use std::collections::BTreeSet;

/// Minimum input size that justifies the wait: about 5 s at 100 Mbit/s.
pub(super) const SEEK_BYTES_MIN: u64 = 64 << 20;
/// Maximum number of regions asked, best first.
const ASKED_MAX: usize = 64;
/// A reply is worth a tenth of the transfer that it may save: 1 ms for this many bytes, at 100 Mbit/s.
const BYTES_PER_WAITED_MS: u64 = 125_000;
/// The most that a reply is worth.
const WAIT_MS_MAX: u64 = 10_000;

impl Origin {
    /// Asks candidates which inputs they have, at most once per task. Returns true if it did; the task then waits for
    /// the replies.
    pub(crate) fn seek_inputs(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let bytes = task.wishes.inputs.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        if let Some(awaited) = &mut task.sought {
            awaited.clear();
            return false;
        }
        if bytes < SEEK_BYTES_MIN {
            return false;
        }
        let ranking = ranked(&self.directory, &self.projects, &self.config, self.me, task, now, false);
        let has_all = |member: MemberId| {
            let region = self.directory.get(member);
            if member == self.me {
                return region.is_none_or(|r| r.contents.remote_bytes(&task.wishes.inputs) == 0);
            }
            region.is_some_and(|r| r.contents.bytes_of(&task.wishes.inputs, now.mono) == bytes)
        };
        if ranking.candidates.first().is_none_or(|best| has_all(best.member)) {
            // The best candidate needs no transfer, so do not spend time asking.
            return false;
        }
        let mut asked = BTreeSet::new();
        for member in ranking.candidates.iter().take(ASKED_MAX).map(|candidate| candidate.member) {
            if member == self.me || has_all(member) {
                continue;
            }
            out.send(member, seek(Attempt { task: id, fence: task.custody.fence }, &task.wishes));
            asked.insert(member);
        }
        if asked.is_empty() {
            return false;
        }
        let worth_ms = (bytes / BYTES_PER_WAITED_MS).min(WAIT_MS_MAX);
        let mut until = now.mono.plus_ms(self.config.ask_deadline_ms_max.max(worth_ms));
        if let Some(deadline) = task.deadline_at {
            // Leave time to place the task.
            until = until.min(now.mono.plus_ms(deadline.since_ms(now.mono) / 2));
        }
        task.sought = Some(asked);
        // Stay out of `waiting`, where any digest could wake the task before the replies arrive.
        task.phase = Phase::Waiting;
        self.timers.arm(Due::Task(id), until);
        true
    }

    /// Whether a region is known to have enough of a task's inputs to be worth a wait.
    pub(super) fn has_large_inputs(&self, now: Now, id: TaskId, member: MemberId) -> bool {
        let (Some(task), Some(region)) = (self.tasks.get(&id), self.directory.get(member)) else { return false };
        region.contents.bytes_of(&task.wishes.inputs, now.mono) >= SEEK_BYTES_MIN
    }

    /// Records which artifacts a region has, and updates the plan that asked. The last reply ends a task's wait.
    pub(crate) fn has_contents(
        &mut self,
        now: Now,
        from: MemberId,
        about: Attempt,
        contents: Vec<(ContentDigest, bool)>,
    ) {
        let Some(region) = self.directory.get_mut(from) else { return };
        for (digest, is_there) in contents {
            if is_there {
                region.contents.note(digest, now.mono);
            } else {
                region.contents.forget(&digest);
            }
        }
        if let Some(plan) = self.plans.get_mut(&PlanId(about.task.0)) {
            plan.has_contents(from, region, now.mono);
        }
        if let Some(task) = self.tasks.get_mut(&about.task).filter(|task| matches!(task.phase, Phase::Waiting))
            && task.sought.as_mut().is_some_and(|awaited| awaited.remove(&from) && awaited.is_empty())
        {
            self.timers.arm_by(Due::Task(about.task), now.mono);
        }
    }
}

/// Breaks a tie in favour of the regions that have the task's inputs. Moves them to the front, and returns the
/// candidates over which the load may be spread.
///
/// With the default weights, a transfer of up to 25 s is within `tie`, so the score alone would leave it to chance.
pub(super) fn prefer_holders<'a>(
    request: &RankingRequest<'_>,
    directory: &Directory,
    candidates: &'a mut [Ranked],
    tie: u32,
) -> &'a mut [Ranked] {
    if request.need.input_bytes < SEEK_BYTES_MIN || request.weights.data == 0 {
        return candidates;
    }

    let best = candidates.first().map_or(0, |best| best.score);
    let count = candidates.iter().take_while(|candidate| candidate.score <= best.saturating_add(tie)).count();
    let tied = &mut candidates[..count];

    let moved =
        |it: &Ranked| directory.get(it.member).map_or(u64::MAX, |region| moved_bytes(request, it.member, region));
    let least = tied.iter().map(moved).min().unwrap_or(0);
    let is_holder = |candidate: &Ranked| moved(candidate) - least < SEEK_BYTES_MIN;
    tied.sort_by_cached_key(|candidate| !is_holder(candidate));

    let holders = tied.partition_point(is_holder);
    &mut tied[..holders]
}

/// Builds a `Seek` for the task's large inputs.
pub(crate) fn seek(about: Attempt, preferences: &Preferences) -> Message {
    Message::Seek(about, preferences.inputs.iter().map(|(digest, _)| *digest).collect())
}
