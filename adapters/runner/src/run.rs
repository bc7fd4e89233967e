//! The gateway's in-memory state of a run.

use crate::config::GatewayConfig;
use crate::gang::{Gang, new_journal};
use crate::record::Found;
use adapter_contract::contract::RunState;
use adapter_contract::job::RunSecrets;
use adapter_contract::steady_ms;
use consensus_gang::{JobState, RankReport, Stage};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::watch;

/// A run's state, connection and pending control requests.
pub(super) struct Run {
    pub adapter: String,
    pub state: RunState,
    /// The platform accepted the job.
    pub submitted: bool,
    pub gang: Gang,
    /// When a runner last connected or disconnected, or when the run was accepted or loaded.
    pub seen: Instant,
    /// Time and TTL of the last renewal. The next Welcome carries the remainder.
    pub renewed: Option<(Instant, u64)>,
    /// Not on disk, so absent after a restart until the node supplies them again.
    pub secrets: Option<RunSecrets>,
    /// The latest sample of each rank, and when it arrived.
    pub usage: std::collections::BTreeMap<u32, (Instant, adapter_contract::usage::Sample)>,
    /// Wakes the connection for cancellations and renewals.
    pub control: watch::Sender<u64>,
    /// Held while the run's files are written. A new run with the same key gets a new lock.
    pub writing: Arc<Mutex<()>>,
}

impl Run {
    pub fn new(adapter: String, gang: Gang) -> Self {
        Self {
            adapter,
            state: RunState::Starting,
            submitted: false,
            gang,
            seen: Instant::now(),
            renewed: None,
            secrets: None,
            usage: Default::default(),
            control: watch::channel(0).0,
            writing: Arc::default(),
        }
    }

    pub fn from_disk(found: Found, config: &GatewayConfig) -> Self {
        let stored = found.journal.filter(|journal| journal.ranks() == found.ranks.len());
        let is_assumed_running = stored.is_none() && found.has_begun;
        let journal = stored.unwrap_or_else(|| new_journal(&found.record, config));
        let gang = Gang::new(if found.has_begun { journal.gathered() } else { journal });

        let mut run = Self::new(found.record.adapter, Gang { ranks: found.ranks, ..gang });
        if found.submitted {
            run.note_submitted();
        }
        for rank in 0..run.gang.ranks.len() {
            match run.gang.ranks[rank].end.take() {
                Some(end) => run.gang.ended(rank as u32, end),
                // An earlier release began the run, and stored no journal.
                None if is_assumed_running => run.gang.report(rank as u32, RankReport::Running),
                None => {}
            }
        }

        run.follow_stage();
        if let Some(end) = found.end {
            run.state = RunState::Ended(end);
        }
        run
    }

    pub fn note_submitted(&mut self) {
        self.submitted = true;
        self.gang.coordinator.handle_job(steady_ms(), JobState::Active);
    }

    /// Takes the state from the coordinator, and returns whether it changed. An end counts only once it is on disk.
    pub fn follow_stage(&mut self) -> bool {
        let state = match self.gang.coordinator.stage() {
            Stage::Starting => RunState::Starting,
            // The other ranks thaw only to be stopped.
            Stage::Running if self.state == RunState::Frozen && self.gang.has_lost_machine() => return false,
            Stage::Running => RunState::Running,
            Stage::Frozen => RunState::Frozen,
            Stage::Over => return false,
        };
        std::mem::replace(&mut self.state, state) != self.state
    }

    /// Whether the coordinator is ahead of the disk.
    pub fn needs_commit(&self) -> bool {
        let coordinator = &self.gang.coordinator;
        !self.has_ended() && (coordinator.stage() == Stage::Over || *coordinator.journal() != self.gang.committed)
    }

    /// Whether the run has begun and any rank is connected.
    pub fn is_attended(&self) -> bool {
        self.has_begun() && self.gang.ranks.iter().any(|rank| rank.attended.is_some())
    }

    /// Whether a runner has claimed the run, or all ranks of its gang have connected.
    pub fn has_begun(&self) -> bool {
        self.gang.coordinator.is_gathered() || self.gang.is_one() && self.gang.ranks[0].runner.is_some()
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.state, RunState::Ended(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_gang::{Journal, Policy};

    #[test]
    fn a_frozen_gang_does_not_resume_by_losing_a_rank() {
        let loss = RankReport::Vanished("its server is down".to_owned());
        for (report, expected) in [(RankReport::Running, RunState::Running), (loss, RunState::Frozen)] {
            let policy = Policy { delivery_ms: 3_600_000, ..Policy::default() };
            let journal = Journal::new(policy, vec![None; 2]).gathered();
            let mut run = Run::new("slurm".to_owned(), Gang::new(journal));
            for (rank, state) in [(0, RankReport::Running), (1, RankReport::Frozen)] {
                run.gang.report(rank, RankReport::Connected);
                run.gang.report(rank, state);
            }
            run.follow_stage();

            run.gang.report(1, report);
            run.follow_stage();
            assert_eq!(run.state, expected);
        }
    }
}
