//! Confirms the digests by which a task has no candidate, before the task fails for good.
//!
//! A digest lags its region by seconds. So the origin asks each region for the `Fingerprint` of its pools, and compares
//! it with that of its own view. If they differ, the next report brings the change, and the task is ranked again.
//!
//! Requests are numbered, and a task relies only on those sent after it was found to have no candidate. A region gets one
//! request at a time, which serves all tasks.

use super::task::Phase;
use super::{Due, Origin};
use crate::catalogue::Fingerprint;
use crate::negotiation::decision::{Clause, Refused};
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use std::collections::{BTreeMap, BTreeSet};

/// How long a task waits for regions that do not confirm their digests, in ms.
const WAIT_MS_MAX: u64 = 30_000;
/// The bounds of the pause between a task's attempts, in ms. A request is repeated after the lower one.
const PAUSE_MS_MIN: u64 = 250;
const PAUSE_MS_MAX: u64 = 2_000;

/// A task's wait for confirmations.
#[derive(Debug, Clone, Copy)]
pub struct Recheck {
    /// The number of the earliest request that it relies on.
    first_request: u64,
    since: Monotonic,
}

/// The requests to all regions.
#[derive(Debug, Default)]
pub(super) struct Rechecks {
    last_request: u64,
    /// The latest request to which each region replied with the fingerprint of this node's view.
    confirmed: BTreeMap<MemberId, u64>,
    /// When the request was sent that each region has yet to confirm.
    in_flight: BTreeMap<MemberId, Monotonic>,
    /// The tasks that wait for nothing else.
    pub waiting: BTreeSet<TaskId>,
}

/// Whether the refusal follows from a region's digest, rather than from the registry or this region's policy.
fn rests_on_digest(refused: &Refused) -> bool {
    !matches!(refused.clause, Clause::Region | Clause::Residency | Clause::Regions | Clause::Cities | Clause::Credit)
}

impl Origin {
    /// Asks the regions in `refusals` to confirm their digests. Returns when to rank the task again, or `None` if the
    /// refusals are final.
    pub(super) fn recheck(
        &mut self,
        now: Now,
        id: TaskId,
        refusals: &[Refused],
        out: &mut Outbox,
    ) -> Option<Monotonic> {
        let task = self.tasks.get_mut(&id)?;
        let rechecks = &mut self.rechecks;

        task.recheck.take_if(|earlier| now.mono.since_ms(earlier.since) > 2 * WAIT_MS_MAX);
        let recheck = task.recheck.get_or_insert(Recheck { first_request: rechecks.last_request + 1, since: now.mono });
        let waited_ms = now.mono.since_ms(recheck.since);
        if waited_ms >= WAIT_MS_MAX {
            return None;
        }

        let mut is_final = true;
        for member in refusals.iter().filter(|refused| rests_on_digest(refused)).map(|refused| refused.member) {
            // A region that was connected a moment ago may be restarting with new pools.
            let may_reply = self.directory.get(member).is_some_and(|region| {
                let is_recent = now.mono.since_ms(region.digest_at) <= self.config.digest_age_ms_max;
                member == self.me || region.rtt_ms.is_some() || is_recent
            });
            let is_confirmed = rechecks.confirmed.get(&member).is_some_and(|request| *request >= recheck.first_request);
            if is_confirmed || !may_reply {
                continue;
            }

            is_final = false;
            if rechecks.in_flight.get(&member).is_none_or(|sent| now.mono.since_ms(*sent) >= PAUSE_MS_MIN) {
                rechecks.last_request += 1;
                rechecks.in_flight.insert(member, now.mono);
                out.notify(member, Notice::CheckPools { request: rechecks.last_request });
            }
        }

        let again_at = now.mono.plus_ms(waited_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX));
        (!is_final).then_some(again_at)
    }

    /// Makes a task wait for the confirmations, until `again_at`. Its user sees no reason, since none is certain yet.
    pub(super) fn await_recheck(&mut self, id: TaskId, again_at: Monotonic) {
        let Some(task) = self.tasks.get_mut(&id) else { return };

        task.phase = Phase::Waiting;
        task.reset_size();
        self.rechecks.waiting.insert(id);
        self.timers.arm(Due::Task(id), task.deadline_at.map_or(again_at, |deadline| deadline.min(again_at)));
    }

    /// Handles a region's reply. The last one that is expected wakes the tasks.
    pub(crate) fn pools_checked(&mut self, now: Now, from: MemberId, request: u64, fingerprint: &Fingerprint) {
        let is_current = self.directory.get(from).is_some_and(|region| region.has_fingerprint(fingerprint));
        if !is_current || request > self.rechecks.last_request {
            return;
        }

        let confirmed = self.rechecks.confirmed.entry(from).or_default();
        if request <= *confirmed {
            return;
        }
        *confirmed = request;

        self.rechecks.in_flight.retain(|member, sent| *member != from && now.mono.since_ms(*sent) < WAIT_MS_MAX);
        if !self.rechecks.in_flight.is_empty() {
            return;
        }

        for id in std::mem::take(&mut self.rechecks.waiting) {
            let task = self.tasks.get(&id).filter(|task| matches!(task.phase, Phase::Waiting));
            if let Some(rank) = task.map(|task| task.rank()) {
                self.waiting.remove(&rank);
                self.make_ready(rank);
            }
        }
    }
}
