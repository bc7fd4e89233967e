//! Drives the coordinator of each run on workers: reports what the workers know, and carries out its orders.

use super::Gang;
use super::journal::{is_provisional, staging_journal};
use crate::workers::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError, RunEnd, RunEvent, RunKey, RunState, RunStatus};
use adapter_contract::sync::lock;
use adapter_contract::{judged_end, steady_ms};
use consensus_gang::{Coordinator, EndCause, RankReport, Stage, Verdict};
use cpi::reason::ReasonCode;
use futures::future::join_all;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const TICK: Duration = Duration::from_secs(1);
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The result of polling one rank.
enum RankPoll {
    State(RunState),
    AtBarrier,
    /// Its worker is connected, and did not say.
    Failed,
    Offline,
    /// Its worker does not have it.
    Unknown,
    /// It has not been submitted to its worker yet.
    Staging,
    Vanished(String),
}

/// What the result of a worker's run means. A lost run has an exit status only if a shutdown stopped it.
fn finding_of(end: &RunEnd) -> Option<Verdict> {
    let reason = end.reason.clone()?;
    let is_shutdown = reason.code == ReasonCode::RunLost && end.exit_code.or(end.signal).is_some();
    Some(if is_shutdown { Verdict::new(EndCause::Maintenance, reason) } else { Verdict::of(reason) })
}

/// Makes a call unless the worker is or goes offline. The call would wait for it, and hold up the other ranks.
async fn while_connected<T>(worker: &Worker, call: impl Future<Output = T>) -> Option<T> {
    let offline = async {
        while worker.adapter.connection().is_some() {
            tokio::time::sleep(CONNECTION_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = offline => None,
        result = call => Some(result),
    }
}

impl Gang {
    /// Applies the state that a rank's worker has reported.
    pub(super) fn note_state(&mut self, rank: u32, state: RunState) {
        self.report(rank, RankReport::Connected);
        match state {
            RunState::Starting => {}
            RunState::Running => self.report(rank, RankReport::Running),
            RunState::Frozen => self.report(rank, RankReport::Frozen),
            RunState::Ended(end) => {
                self.report(rank, RankReport::Ended(finding_of(&end)));
                self.rank_ends.insert(rank, end);
            }
        }
    }

    /// Notes the order in which ranks end.
    pub(super) fn note_event(&mut self, state: &RunState) {
        if let RunState::Ended(end) = state
            && !self.announced_ends.contains(&end.usage)
        {
            self.announced_ends.push(end.usage);
        }
    }

    /// Returns the coordinator as it is after `polls`, or `None` if no worker has the run.
    fn apply_polls(&mut self, names: &[String], mut polls: Vec<RankPoll>, reaches_others: bool) -> Option<Coordinator> {
        let is_unknown = |poll: &RankPoll| matches!(poll, RankPoll::Unknown);
        let has_run = |poll: &RankPoll| matches!(poll, RankPoll::State(_) | RankPoll::AtBarrier);
        let may_exist = !polls.iter().all(is_unknown);

        // A gang is polled while it stages if one of its workers is offline. The others rightly do not have it yet.
        let coordinator = self.coordinator.as_mut()?;
        let is_staging = names.len() > 1
            && polls.iter().any(is_unknown)
            && !polls.iter().any(has_run)
            && is_provisional(coordinator.journal(), names);

        if is_staging {
            let journal = staging_journal(names);
            if *coordinator.journal() != journal {
                *coordinator = Coordinator::new(steady_ms(), journal);
            }
            polls.iter_mut().filter(|poll| is_unknown(poll)).for_each(|poll| *poll = RankPoll::Staging);
        } else if !may_exist {
            return None;
        }

        coordinator.set_reaches_others(steady_ms(), reaches_others);
        self.note_polls(polls);
        self.coordinator.clone().filter(|_| may_exist)
    }

    /// Applies one poll of every rank. The judge names the first of equal failures, so ends are applied in the order of
    /// their events or, without those, of their run times.
    fn note_polls(&mut self, polls: Vec<RankPoll>) {
        let mut polls: Vec<(u32, RankPoll)> = (0..).zip(polls).collect();
        polls.sort_by_cached_key(|(_, poll)| {
            let RankPoll::State(RunState::Ended(end)) = poll else { return None };
            let position = self.announced_ends.iter().position(|usage| *usage == end.usage);
            Some((position.unwrap_or(usize::MAX), end.usage.wall_ms))
        });

        for (rank, poll) in polls {
            self.note_poll(rank, poll);
        }
    }

    fn note_poll(&mut self, rank: u32, poll: RankPoll) {
        match poll {
            RankPoll::State(state) => self.note_state(rank, state),
            RankPoll::AtBarrier => {
                self.report(rank, RankReport::Connected);
                self.report(rank, RankReport::Ready);
            }
            RankPoll::Failed | RankPoll::Staging => self.report(rank, RankReport::Connected),
            RankPoll::Offline => self.report(rank, RankReport::Silent),
            RankPoll::Unknown => self.report(rank, RankReport::Vanished("its worker does not have the run".to_owned())),
            RankPoll::Vanished(why) => self.report(rank, RankReport::Vanished(why)),
        }
    }

    /// The state to report. A frozen run that has lost a machine stays so: its other ranks thaw only to be stopped.
    fn state_to_report(&mut self, state: RunState) -> RunState {
        match state {
            RunState::Running if self.is_frozen && self.has_lost_machine() => return RunState::Frozen,
            RunState::Running => self.is_frozen = false,
            RunState::Frozen => self.is_frozen = true,
            RunState::Starting | RunState::Ended(_) => {}
        }
        state
    }

    fn has_lost_machine(&self) -> bool {
        let verdict = self.coordinator.as_ref().and_then(Coordinator::verdict);
        verdict.is_some_and(|verdict| verdict.cause == EndCause::MachineLost)
    }

    fn report(&mut self, rank: u32, report: RankReport) {
        if let Some(coordinator) = &mut self.coordinator {
            coordinator.handle_rank(steady_ms(), rank, report);
        }
    }
}

impl Workers {
    /// Reads or changes a run's coordinator, if it has one.
    pub(in crate::workers) fn coordinate<T>(
        &self,
        key: RunKey,
        change: impl FnOnce(&mut Coordinator) -> T,
    ) -> Option<T> {
        lock(&self.gangs).get_mut(&key)?.coordinator.as_mut().map(change)
    }

    /// Polls the runs that wait for a timeout, or that have a worker which is offline.
    pub(in crate::workers) async fn keep_time(self: Arc<Self>) {
        loop {
            node_telemetry::background::pause(TICK).await;
            for key in self.due_runs() {
                let workers = Arc::clone(&self);
                spawn_task(async move {
                    if let Ok(Some(RunStatus { state, .. })) = workers.status(key).await {
                        let _ = workers.events.send(RunEvent { key, state });
                    }
                });
            }
        }
    }

    fn due_runs(&self) -> Vec<RunKey> {
        let offline: BTreeSet<String> = lock(&self.workers)
            .iter()
            .filter(|(_, worker)| worker.adapter.connection().is_none())
            .map(|(name, _)| name.clone())
            .collect();
        let affected: BTreeSet<RunKey> = lock(&self.runs)
            .iter()
            .filter(|(_, names)| names.iter().any(|name| offline.contains(name)))
            .map(|(key, _)| *key)
            .collect();

        let is_due = |key: &RunKey, gang: &Gang| {
            let is_waiting = gang.coordinator.as_ref().is_some_and(Coordinator::is_waiting);
            gang.end.is_none() && (is_waiting || affected.contains(key)) && gang.turn.try_lock().is_ok()
        };
        lock(&self.gangs).iter().filter(|(key, gang)| is_due(key, gang)).map(|(key, _)| *key).collect()
    }

    /// Polls the ranks on the workers `names`, releases or stops them as needed, and returns the state of the whole.
    pub(in crate::workers) async fn advance(&self, key: RunKey, names: &[String]) -> Option<RunState> {
        self.open_coordinator(key, names, None).await;
        let turn = Arc::clone(&lock(&self.gangs).get(&key)?.turn);
        let _one = turn.lock().await;

        let known = lock(&self.gangs).get(&key).map(|gang| (gang.is_submitting, gang.end.clone()))?;
        match known {
            (_, Some(end)) => return Some(RunState::Ended(end)),
            (true, None) => return Some(RunState::Starting),
            (false, None) => {}
        }

        let polls: Vec<_> = names.iter().map(|name| self.poll_rank(key, name, names.len() > 1)).collect();
        let polls = join_all(polls).await;
        let at_barrier: Vec<Worker> = (0..names.len())
            .filter(|rank| matches!(polls[*rank], RankPoll::AtBarrier))
            .filter_map(|rank| self.get(&names[rank]))
            .collect();
        let coordinator = self.apply_polls(key, names, polls)?;

        self.store_journal(key, names, coordinator.journal()).await;
        if let Err(error) = self.stop_ranks(key, names, &coordinator).await {
            tracing::debug!(task_id = %key.task, %error, "failed to stop a rank; will retry");
        }
        if coordinator.may_start() {
            // The next poll finds a rank still at the barrier if this fails.
            let releases: Vec<_> =
                at_barrier.iter().map(|worker| while_connected(worker, worker.adapter.barrier(key, true))).collect();
            join_all(releases).await;
        }

        let state = match coordinator.stage() {
            Stage::Starting => RunState::Starting,
            // The executor ignores this state. It must not take a run for running whose ranks may have frozen.
            Stage::Running if coordinator.has_silent_rank() => RunState::Starting,
            Stage::Running => RunState::Running,
            Stage::Frozen => RunState::Frozen,
            Stage::Over => self.conclude(key, names, &coordinator)?,
        };
        Some(lock(&self.gangs).get_mut(&key)?.state_to_report(state))
    }

    async fn poll_rank(&self, key: RunKey, name: &str, is_gang: bool) -> RankPoll {
        let Some(worker) = self.get(name) else { return RankPoll::Vanished("its worker was removed".to_owned()) };
        let poll = async {
            let state = match worker.adapter.status(key).await {
                Ok(Some(status)) => status.state,
                Ok(None) => return RankPoll::Unknown,
                Err(error) if error.retryable => return RankPoll::Failed,
                Err(error) => return RankPoll::Vanished(error.reason.detail),
            };
            if is_gang && state == RunState::Starting && worker.adapter.barrier(key, false).await == Ok(true) {
                return RankPoll::AtBarrier;
            }
            RankPoll::State(state)
        };
        while_connected(&worker, poll).await.unwrap_or(RankPoll::Offline)
    }

    /// Returns the coordinator as it is afterwards, or `None` if the run does not exist.
    fn apply_polls(&self, key: RunKey, names: &[String], polls: Vec<RankPoll>) -> Option<Coordinator> {
        let is_offline = |poll: &RankPoll| matches!(poll, RankPoll::Offline);
        let reaches_others = !polls.iter().all(is_offline) || self.reaches_pool_of(&names[0]);

        let mut gangs = lock(&self.gangs);
        // The submission may have begun during the poll.
        let gang = gangs.get_mut(&key).filter(|gang| !gang.is_submitting)?;
        gang.apply_polls(names, polls, reaches_others)
    }

    fn reaches_pool_of(&self, name: &str) -> bool {
        let workers = lock(&self.workers);
        let pool = workers.get(name).map(|worker| &worker.record.pool);
        workers.values().any(|worker| Some(&worker.record.pool) == pool && worker.adapter.connection().is_some())
    }

    /// Cancels a run. A rank whose worker is offline is stopped when that is back.
    pub(in crate::workers) async fn cancel_ranks(
        &self,
        key: RunKey,
        names: &[String],
        grace_ms: u64,
    ) -> Result<(), AdapterError> {
        self.open_coordinator(key, names, None).await;
        let coordinator = lock(&self.gangs).get_mut(&key).and_then(|gang| {
            // A submission that has failed is not repeated now.
            gang.is_submitting = false;
            gang.coordinator.as_mut()?.cancel(steady_ms(), grace_ms);
            gang.coordinator.clone()
        });
        let Some(coordinator) = coordinator else { return Ok(()) };
        self.stop_ranks(key, names, &coordinator).await
    }

    async fn stop_ranks(&self, key: RunKey, names: &[String], coordinator: &Coordinator) -> Result<(), AdapterError> {
        let mut calls = Vec::new();
        for (rank, name) in (0..).zip(names) {
            if let Some(grace_ms) = coordinator.stop_order(rank)
                && let Some(worker) = self.get(name)
            {
                calls.push(async move { while_connected(&worker, worker.adapter.cancel(key, grace_ms)).await });
            }
        }
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// The state of a run whose verdict is final. It has ended once its outputs are combined.
    fn conclude(&self, key: RunKey, names: &[String], coordinator: &Coordinator) -> Option<RunState> {
        let rank_ends = lock(&self.gangs).get(&key)?.rank_ends.clone();
        let ends: Vec<Option<&RunEnd>> = (0..names.len() as u32).map(|rank| rank_ends.get(&rank)).collect();
        let mut end = judged_end(coordinator.verdict(), &ends);
        end.usage.wall_ms = coordinator.journal().wall_ms(end.usage.wall_ms);
        if names.len() == 1 {
            return Some(RunState::Ended(lock(&self.gangs).get_mut(&key)?.end.insert(end).clone()));
        }

        let meanwhile = if coordinator.journal().has_run() { RunState::Running } else { RunState::Starting };
        Some(self.with_all_outputs(key, names, end, &ends).map_or(meanwhile, RunState::Ended))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use adapter_contract::contract::without_program;
    use consensus_gang::{Journal, Policy};

    fn crashed(wall_ms: u64) -> RunState {
        let mut end = without_program(ReasonCode::ExitNonzero.into());
        end.usage.wall_ms = wall_ms;
        RunState::Ended(end)
    }

    #[test]
    fn a_staging_gang_outlasts_a_short_outage_of_a_worker_and_loses_only_a_dead_one() {
        let names = ["a", "b"].map(str::to_owned);
        let journal = super::super::journal::assumed_journal(&names);
        let mut gang = Gang { coordinator: Some(Coordinator::new(steady_ms(), journal)), ..Gang::default() };
        let later = steady_ms() + 120_000;

        let mut waiting = gang.apply_polls(&names, vec![RankPoll::Unknown, RankPoll::Offline], true).unwrap();
        assert!(waiting.verdict().is_none());
        waiting.handle_timeout(later);
        assert_eq!(waiting.verdict().unwrap().rank, Some(1));

        assert!(gang.apply_polls(&names, vec![RankPoll::Unknown, RankPoll::Unknown], true).is_none());
        let mut recovered = gang.coordinator.unwrap();
        recovered.handle_timeout(later);
        assert!(is_provisional(recovered.journal(), &names));
    }

    #[test]
    fn a_frozen_gang_does_not_resume_by_losing_a_rank() {
        let journal = Journal::new(Policy::default(), vec![None; 2]).gathered();
        let mut gang = Gang { coordinator: Some(Coordinator::new(steady_ms(), journal)), ..Gang::default() };
        for state in [RunState::Frozen, RunState::Running, RunState::Frozen] {
            assert_eq!(gang.state_to_report(state.clone()), state);
        }

        gang.note_poll(1, RankPoll::Unknown);
        assert_eq!(gang.state_to_report(RunState::Running), RunState::Frozen);
    }

    #[test]
    fn the_earliest_of_the_crashes_in_one_poll_is_named() {
        for (event, rank) in [(RunState::Running, 2), (crashed(1_010), 1)] {
            let policy = Policy { delivery_ms: 3_600_000, ..Policy::default() };
            let journal = Journal::new(policy, vec![None; 3]).gathered();
            let mut gang = Gang { coordinator: Some(Coordinator::new(steady_ms(), journal)), ..Gang::default() };
            for rank in 0..3 {
                gang.note_state(rank, RunState::Running);
            }

            gang.note_event(&event);
            gang.note_polls([1_020, 1_010, 1_000].map(|ms| RankPoll::State(crashed(ms))).into());
            assert_eq!(gang.coordinator.unwrap().verdict().unwrap().rank, Some(rank));
        }
    }
}
