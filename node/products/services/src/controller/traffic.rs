//! What real requests show, as the gateway reports it: replicas that fail them are replaced, and such a version is given up.

use super::reconcile::FAILURES_MAX;
use super::{Controller, Health};
use node_api::services::ReplicaState::Unready;
use node_gateway::table::Verdict;

impl Controller {
    pub fn judged(&mut self, now: u64, number: u32, verdict: Verdict) {
        let (Some(replica), Some(health)) = (self.state.replicas.get(&number), self.health.get_mut(&number)) else {
            return;
        };

        if verdict.fault.is_some() {
            health.faulty_since.get_or_insert(now);
        } else {
            health.faulty_since = None;
            health.is_fault_counted = false;
        }

        if let Some(version) = self.state.versions.get_mut(&replica.version) {
            version.has_answered |= verdict.has_answered;
        }
        health.verdict = verdict;
    }

    /// Whether a replica that has been ready has requests, which may keep it from answering its probes.
    pub fn is_busy(&self, number: u32) -> bool {
        let was_ready = self.state.replicas.get(&number).is_some_and(|replica| replica.was_ready);
        was_ready && self.health.get(&number).is_some_and(|health| health.verdict.is_busy)
    }

    /// Whether a version is new, has yet to serve a request, and can be rolled back.
    pub fn is_on_trial(&self, version: u32) -> bool {
        version == self.state.current && !self.version().has_answered && self.previous().is_some()
    }

    /// Counts each lasting fault against the version. One that has never served a request gets no further replicas.
    pub(super) fn judge_traffic(&mut self, now: u64) {
        let lasting_ms = self.unready_after_ms();
        let is_lasting = |health: &Health| health.faulty_since.is_some_and(|since| now >= since + lasting_ms);

        for number in self.numbers(now, &[Unready]) {
            let Some(health) = self.health.get_mut(&number).filter(|health| is_lasting(health)) else { continue };
            if std::mem::replace(&mut health.is_fault_counted, true) {
                continue;
            }

            let cause = health.verdict.fault.clone().unwrap_or_default();
            self.fail(now, number, cause);

            let version = self.state.replicas[&number].version;
            if self.is_on_trial(version) && !self.has_working(now) {
                self.state.failures = self.state.failures.max(FAILURES_MAX);
                self.state.versions.entry(version).or_default().is_proven = false;
            }
        }
    }
}
