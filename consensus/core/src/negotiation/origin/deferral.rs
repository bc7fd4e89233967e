//! Holds tasks back until the time in their `start`, or until their best start. Later runs are never held back.
//!
//! A task with `start: best` is checked each hour, when outlooks change, and more often near the head of the queue.
//! Origins tell each other how much such work they have, so that they do not all count on the same hours.

use super::flexibility::Flexibility;
use super::projects::size_range;
use super::spending::keep_targets;
use super::starts::{Starts, WINDOW_MS, has_chips, slack_ms, units};
use super::task::Phase;
use super::{Due, Origin, ranking_request};
use crate::negotiation::forecast::HOUR_MS;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::rank::Ranking;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::StartTime;
use std::collections::BTreeMap;

/// The interval at which the oldest task checks for room. The nth does so n² times less often.
const CHECK_MS: u64 = 120_000;
/// When tasks are checked within an hour, in ms: after the new outlooks have arrived, and those with the least slack first.
const TURNS_MS: (u64, u64) = (15_000, 60_000);
/// The shortest interval between announcements of the backlog, and the longest while there is one.
const ANNOUNCE_MS: (u64, u64) = (60_000, 1_200_000);

/// Waiting work in thousandths of cores times hours, then the same for the tasks with chips in thousandths of chips.
pub(crate) type Backlog = [u64; 2];

#[derive(Debug, Default)]
pub(super) struct Deferrals {
    /// The tasks that wait for their best start, oldest first, each with its index in a [`Backlog`] and its work.
    tasks: BTreeMap<TaskId, (usize, u64)>,
    own: Backlog,
    /// The latest announcement of each origin, this one included.
    announced: BTreeMap<MemberId, (Backlog, Monotonic)>,
}

fn in_words(at: Timestamp) -> String {
    let second = jiff::Timestamp::from_second(i64::try_from(at.0 / 1000).unwrap_or(i64::MAX));
    second.map_or_else(|_| format!("{} ms", at.0), |at| at.to_string())
}

impl Origin {
    /// Holds a task back if its `start` is a time that has not come. Returns whether it did.
    pub(super) fn defer_until_start(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let flexibility = self.tasks.get(&id).and_then(|task| task.flexibility.as_deref());
        let Some(at) = flexibility.and_then(Flexibility::not_before).filter(|at| *at > now.wall) else { return false };
        // The wall clock may step.
        self.defer(now, id, format!("its `start` is {}", in_words(at)), (at.0 - now.wall.0).min(HOUR_MS), out);
        true
    }

    /// For a task with `start: best`, drops the targets that cost too much now. If none is left, holds the task back and
    /// returns true.
    pub(super) fn defer_for_best(&mut self, now: Now, id: TaskId, ranking: &mut Ranking, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get(&id).filter(|task| task.custody.runs == 0) else { return false };
        let Some(flexibility) = task.flexibility.as_ref().filter(|it| it.start == StartTime::Best) else {
            return false;
        };
        let age_ms = now.wall.0.saturating_sub(flexibility.submitted.0);
        let deadline_ms = task.deadline_at.map(|at| at.since_ms(now.mono).saturating_add(age_ms));
        let slack_ms = slack_ms(&task.need, task.time, deadline_ms);
        let latest = Timestamp(flexibility.submitted.0.saturating_add(slack_ms));
        // The last check is the one in the last hour that the task can start in.
        let (next_hour, left_ms) = (HOUR_MS - now.wall.0 % HOUR_MS, slack_ms.saturating_sub(age_ms));
        if left_ms < next_hour {
            return false;
        }
        let request = ranking_request(&self.directory, &self.config, self.me, task, now, false);
        let preferred = ranking.candidates.first().map_or(self.me, |best| best.member);
        let window = (now.wall, slack_ms.min(WINDOW_MS - 1));
        let starts =
            Starts::new(&self.directory, (&request, task.features), window, flexibility.price_per_tonne, preferred);
        let Some(way) = task.need.variants.first().filter(|_| !starts.is_empty()) else { return false };

        let kind = usize::from(has_chips(&task.need));
        if let std::collections::btree_map::Entry::Vacant(entry) = self.deferrals.tasks.entry(id) {
            // Only the part within the window competes for it.
            let hours = task.need.max_runtime_ms.min(WINDOW_MS) as f64 / HOUR_MS as f64;
            let work = (units(&size_range(way)[0], kind == 1) as f64 * hours) as u32;
            entry.insert((kind, work.into()));
            self.deferrals.own[kind] += u64::from(work);
            self.timers.arm_once(Due::Backlog, now.mono.plus_ms(1_000));
        }
        let (own, others) = self.backlog(now.mono, kind, starts.capacity());
        let limit = starts.cost_limit(own + others, latest);
        let cheap = starts.within(limit);
        let turn_ms = TURNS_MS.0 + (TURNS_MS.1 - TURNS_MS.0) * left_ms.min(WINDOW_MS) / WINDOW_MS;
        let has_rivals = others > 0.0 || self.deferrals.tasks.len() > 1;
        let until_turn_ms = if has_rivals { turn_ms.saturating_sub(now.wall.0 % HOUR_MS) } else { 0 };
        if until_turn_ms == 0 && cheap.iter().any(|(.., has_room)| *has_room) {
            keep_targets((&self.directory, &task.need, task.features), ranking, |member, target, _, _| {
                let is_cheap =
                    cheap.iter().any(|(at, it, _)| (*at, &it.pool, &it.class) == (member, &target.pool, &target.class));
                (!is_cheap).then(|| Reason::new(ReasonCode::Queued, "a later start is expected to be better"))
            });
            if !ranking.candidates.is_empty() {
                return false;
            }
        }

        let position = 1 + self.deferrals.tasks.range(..id).take(8).count() as u64;
        let pause_ms = match (until_turn_ms, cheap.is_empty()) {
            (0, true) => next_hour + turn_ms,
            (0, false) => (CHECK_MS * position * position).min(next_hour + turn_ms),
            _ => until_turn_ms,
        };
        let expected = match starts.next_within(limit, latest) {
            Some(at) if cheap.is_empty() => format!("a better start is expected at {}", in_words(at)),
            _ => "it waits for room in the best pools".to_owned(),
        };
        let detail = format!("`start: best`: {expected}; it is placed by {} at the latest", in_words(latest));
        self.defer(now, id, detail, pause_ms.min(left_ms), out);
        true
    }

    /// This origin's waiting work of one kind, and the part of the others' that is taken to compete for `capacity`.
    fn backlog(&self, now: Monotonic, kind: usize, capacity: f64) -> (f64, f64) {
        let (mut own, mut others) = (self.deferrals.own[kind], 0.0);
        let recent = self.deferrals.announced.iter().filter(|(_, (_, at))| now.since_ms(*at) < 3 * ANNOUNCE_MS.1);
        for (member, (backlog, _)) in recent {
            if *member == self.me {
                // Tasks that have just started still take their part of this hour.
                own = own.max(backlog[kind]);
            } else {
                others += backlog[kind] as f64;
            }
        }
        let pools = self.directory.iter().flat_map(|(_, region)| &region.digest).flat_map(|digest| &digest.pools);
        let all: f64 = pools.flat_map(|pool| &pool.classes).map(|class| units(&class.total(), kind == 1) as f64).sum();
        (own as f64, others * capacity / all.max(1.0))
    }

    /// Keeps a task out of the queues for `pause_ms`, so that it neither reserves capacity nor is woken by any.
    pub(super) fn defer(&mut self, now: Now, id: TaskId, detail: String, pause_ms: u64, out: &mut Outbox) {
        let reason = Reason::new(ReasonCode::Queued, detail);
        self.withdraw(id, out);
        self.wait(now, id, reason.clone(), None, out);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        (task.stopped_by, task.backoff_ms) = (Some(reason), self.config.backoff_ms_min);
        self.waiting.remove(&task.rank());
        let at = now.mono.plus_ms(pause_ms.max(1));
        self.timers.arm(Due::Task(id), task.deadline_at.map_or(at, |deadline| deadline.min(at)));
    }

    /// Removes a task that is bound or has left, and checks the next one, for which there may be room too.
    pub(super) fn end_deferral(&mut self, now: Now, id: TaskId) {
        let Some((kind, work)) = self.deferrals.tasks.remove(&id) else { return };
        self.deferrals.own[kind] -= work;
        let is_waiting = |id: &&TaskId| self.tasks.get(*id).is_some_and(|task| matches!(task.phase, Phase::Waiting));
        if let Some(next) = self.deferrals.tasks.keys().take(64).find(is_waiting) {
            self.timers.arm_by(Due::Task(*next), now.mono);
        }
    }

    /// Sends the backlog to all members, if it has changed by a tenth or is about to expire there.
    pub(super) fn announce_backlog(&mut self, now: Now, out: &mut Outbox) {
        let own = self.deferrals.own;
        let (before, at) = self.deferrals.announced.get(&self.me).copied().unwrap_or_default();
        let has_changed = own.iter().zip(before).any(|(own, before)| own.abs_diff(before) > before / 10);
        if has_changed || now.mono.since_ms(at) >= ANNOUNCE_MS.1 {
            self.deferrals.announced.insert(self.me, (own, now.mono));
            for (member, _) in self.directory.iter().filter(|(member, it)| **member != self.me && it.rtt_ms.is_some()) {
                out.notify(*member, Notice::DeferredWork(own));
            }
        }
        if !self.deferrals.tasks.is_empty() {
            self.timers.arm(Due::Backlog, now.mono.plus_ms(ANNOUNCE_MS.0));
        }
    }

    /// Records another origin's backlog.
    pub(in crate::negotiation) fn note_backlog(&mut self, now: Now, from: MemberId, backlog: [u64; 2]) {
        if self.directory.get(from).is_some() {
            self.deferrals.announced.insert(from, (backlog, now.mono));
        }
    }
}
