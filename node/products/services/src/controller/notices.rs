//! Planned events: a replica whose machine is drained or shut down keeps serving until its replacement is ready.

use super::{Controller, Notice, Stage};
use node_api::services::ReplicaState::{Ready, Starting, Unready};
use node_tasks::departures::{Departure, DepartureCause};

/// A deadline is stored again only if it has moved by more than the delays of the reports.
const DEADLINE_TOLERANCE_MS: u64 = 10_000;
/// This long before its deadline, a replica gets requests only if no other can, so that its streams end in time.
const LAST_CALL_MS: u64 = 30_000;
/// A replacement that is not placed within this time has no room.
pub(crate) const PLACING_MS: u64 = 30_000;

impl Controller {
    /// Reports whether a replica's provider wants it to leave.
    pub fn note_departure(&mut self, now: u64, number: u32, departure: Option<&Departure>) {
        let Some(replica) = self.state.replicas.get_mut(&number) else { return };
        let Some(departure) = departure else {
            replica.notice = None;
            return;
        };

        let is_shutdown = departure.cause == DepartureCause::Shutdown;
        let known = replica.notice.filter(|known| known.is_shutdown == is_shutdown);
        let deadline_ms = departure.left_ms.map(|left_ms| {
            let at = now.saturating_add(left_ms);
            let stored = known.and_then(|known| known.deadline_ms);
            stored.filter(|stored| stored.abs_diff(at) <= DEADLINE_TOLERANCE_MS).unwrap_or(at)
        });
        replica.notice = Some(Notice { since_ms: known.map_or(now, |known| known.since_ms), deadline_ms, is_shutdown });
    }

    pub(super) fn has_notice(&self, number: u32) -> bool {
        self.state.replicas[&number].notice.is_some()
    }

    pub fn is_near_deadline(&self, now: u64, number: u32) -> bool {
        let deadline_ms = self.state.replicas[&number].notice.and_then(|notice| notice.deadline_ms);
        deadline_ms.is_some_and(|at| now + LAST_CALL_MS >= at)
    }

    /// Stops the replicas that delay a shutdown in vain. Without room elsewhere, the sooner their machine is back the better.
    pub(super) fn yield_to_shutdowns(&mut self, now: u64) {
        let is_settling = |number: &u32| !self.has_notice(*number) && !self.is_settled(now, *number);
        if self.numbers(now, &[Starting, Ready]).iter().any(is_settling) {
            return;
        }

        for number in self.numbers(now, &[Ready, Unready]) {
            let notice = self.state.replicas[&number].notice;
            if notice.is_some_and(|notice| notice.is_shutdown && now >= notice.since_ms + PLACING_MS) {
                self.set_stage(number, Stage::Draining { since_ms: now });
            }
        }
    }
}
