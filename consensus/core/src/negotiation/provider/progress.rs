//! Stores the progress of each run on its lease, and decides who pays for a stall or a pool's time limit.
//!
//! [`crate::negotiation::progress`] has the rules.

use super::Provider;
use super::lease::Lease;
use crate::negotiation::cause::Cause;
use crate::negotiation::document::read_document;
use crate::negotiation::message::Attempt;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::outcome::RunOutcome;
use crate::negotiation::progress::{REMAINDER_MS_MIN, RunProgress};
use crate::negotiation::record::LeasePhase;
use consensus_base::time::Timestamp;
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;

impl Lease {
    fn has_checkpoints(&self) -> bool {
        self.record.facts.profile.needs.features.contains(JobFeatures::CHECKPOINTS)
    }

    /// Stores the first report that the program runs.
    pub(super) fn note_began(&mut self, now: Timestamp, out: &mut Outbox) {
        if self.has_checkpoints() && self.record.facts.progress.began_at.is_none() {
            self.facts_mut().progress.began_at = Some(now);
            self.write(out);
        }
    }

    /// Whether the run was stopped at a time limit although its task has time left, and can continue.
    fn has_reached_pool_limit(&self, outcome: &RunOutcome) -> bool {
        let facts = &self.record.facts;

        // A backend that was given a shorter limit reports it as the task's own.
        let is_at_limit = outcome.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::TimeLimit);
        let may_be_pools = facts.cause == Cause::PoolTimeLimit || (facts.cause == Cause::Other && outcome.wall_ms > 0);
        if !is_at_limit || !may_be_pools || !self.has_checkpoints() {
            return false;
        }

        let written_ms = read_document(&self.record.document).ok().map(|task| task.max_runtime.ms);
        let limit_ms = written_ms.max(facts.progress.uncut_limit_ms).max(facts.limit_ms).unwrap_or(0);
        limit_ms.saturating_sub(outcome.wall_ms) >= REMAINDER_MS_MIN
    }

    /// Makes a stall or a pool's time limit an interruption, within the bound on free time. Both regions derive a run's
    /// charge from the code of its reason.
    pub(super) fn waive_unsaved_time(&mut self, now: Timestamp, outcome: &mut RunOutcome) {
        let is_at_pool_limit = self.has_reached_pool_limit(outcome);
        if is_at_pool_limit {
            self.facts_mut().cause = Cause::PoolTimeLimit;
        }

        let facts = &self.record.facts;
        let is_interrupted = is_at_pool_limit || facts.cause == Cause::Stalled;
        if is_interrupted
            && facts.progress.is_unsaved_time_free(now, outcome.wall_ms)
            && let Some(reason) = &mut outcome.reason
        {
            reason.code = ReasonCode::RunLost;
        }
    }
}

impl Provider {
    /// Changes the progress of a run that has not ended, and stores it if it differs.
    pub(super) fn change_progress(&mut self, run: Attempt, change: impl FnOnce(&mut RunProgress), out: &mut Outbox) {
        let Some(lease) = self.leases.get_mut(&run).filter(|lease| lease.record.phase != LeasePhase::Ended) else {
            return;
        };

        let mut progress = lease.record.facts.progress;
        change(&mut progress);
        if progress != lease.record.facts.progress {
            lease.facts_mut().progress = progress;
            lease.write(out);
        }
    }

    /// Stores that a run has saved its work up to `at`, or with the time 0 that it has restored a checkpoint.
    pub(super) fn note_saved_work(&mut self, run: Attempt, at: Timestamp, out: &mut Outbox) {
        let must_save_first = self.leases.get(&run).is_some_and(|lease| lease.record.facts.profile.must_save_first);
        if at.0 > 0 || !must_save_first {
            self.change_progress(run, |progress| progress.saved_at = progress.saved_at.max(Some(at)), out);
        }
    }

    /// The timeout that has been learned for a run, in ms. 0 if there is none.
    pub(in crate::negotiation) fn learned_timeout_ms(&self, run: &Attempt) -> u64 {
        self.leases.get(run).map_or(0, |lease| lease.record.facts.progress.silence.timeout_ms)
    }
}
