//! Planned stops: a node announces that it stops, and the runs that it provides or holds continue meanwhile.
//!
//! ```text
//! stopping node                        every member, including itself
//!   Stopping {for_ms}            ->      as holder: records the stop with the tasks that run there
//!                                        as provider: extends the leases that the stopping node would renew
//!                                <-    StopNoted {the runs that it waits for}
//!   extends those runs' leases
//! ```
//!
//! A lost notice leaves the stop to be handled like a crash. Leases of `must_stop` tasks are never extended.

use super::message::Attempt;
use super::negotiator::Negotiator;
use super::notice::Notice;
use super::outage::PlannedStop;
use consensus_base::time::Now;
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of runs in one [`StopNoted`], which must fit a frame.
const NOTED_MAX: usize = 1_000;

/// A holder's promise not to replace these runs during a planned stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopNoted {
    /// The stop, shortened to the holder's longest wait.
    pub stop: PlannedStop,
    pub runs: Vec<Attempt>,
}

impl Negotiator {
    /// Announces that this node stops for at most `for_ms`, and declines new work. Keep driving the negotiator until
    /// [`Self::is_stop_noted`], or for a bounded time. Another call repeats the announcement where it is unanswered.
    pub fn announce_stop(&mut self, now: Now, for_ms: u64) {
        let connected = self.origin.directory().iter().filter(|(_, region)| region.rtt_ms.is_some());
        let mut members: BTreeSet<MemberId> = connected.map(|(member, _)| *member).chain([self.me()]).collect();

        // A counterparty may have just reconnected, before its round-trip time is known.
        let providers = self.origin.by_provider.iter().filter(|(_, tasks)| !tasks.is_empty());
        let counterparties = providers.map(|(provider, _)| *provider).chain(self.provider.lease_holders());
        members.extend(counterparties);

        self.provider.announce_stop(now, for_ms, members, &mut self.out);
        self.settle(now);
    }

    /// Whether every member that was notified of this node's stop has responded.
    pub fn is_stop_noted(&self) -> bool {
        self.provider.is_stop_noted()
    }

    /// The members that are within a stop that they announced since this node started.
    pub fn absent_members(&self) -> Vec<MemberId> {
        self.provider.absences.members()
    }

    /// Notes that a checkpoint of `run` is saved, so that less work is at stake if its provider becomes unreachable.
    pub fn note_checkpoint(&mut self, now: Now, run: Attempt) {
        self.origin.note_checkpoint(now, run);
    }

    /// Notes that a run in this region has made a checkpoint.
    pub fn note_own_checkpoint(&mut self, now: Now, run: Attempt) {
        self.provider.note_saved(now.wall, &run);
    }

    pub(super) fn handle_stopping(&mut self, now: Now, from: MemberId, mut stop: PlannedStop) {
        stop.for_ms = stop.for_ms.min(self.origin.config.provider.frozen_ms_max);
        self.keeping.custodian.expect_back(from, now.mono.plus_ms(stop.for_ms));
        self.provider.origin_stops(now, from, stop, &mut self.out);
        let runs = self.origin.provider_stops(now, from, stop, &mut self.out);
        for runs in runs.chunks(NOTED_MAX).chain(runs.is_empty().then_some(&runs[..])) {
            self.out.notify(from, Notice::StopNoted(StopNoted { stop, runs: runs.to_vec() }));
        }
    }
}
