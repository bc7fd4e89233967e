//! Drives the runs' coordinators: gives them the facts, stores their journals and writes the results.

use crate::gang::Gang;
use crate::gateway::{RunnerGateway, disk};
use crate::inner::Inner;
use adapter_contract::contract::{AdapterError, RunEnd, RunKey, RunState};
use adapter_contract::sync::lock;
use adapter_contract::{judged_end, steady_ms};
use consensus_gang::{JobEnd, JobState, Stage, Verdict};
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

const TICK: Duration = Duration::from_secs(1);

/// NVIDIA's container hook reports a driver that is too old for the image only in its message.
fn recognize_old_driver(reason: Reason) -> Reason {
    let is_old_driver = reason.detail.contains("nvidia-container-cli: requirement error");
    if is_old_driver { Reason { code: ReasonCode::ChipUnavailable, ..reason } } else { reason }
}

impl Inner {
    /// Changes the gang of a run that has not ended, and wakes its connections. [`Self::commit`] follows within a tick.
    pub fn coordinate(&self, key: &RunKey, change: impl FnOnce(&mut Gang)) {
        let mut runs = lock(&self.runs);
        let Some(run) = runs.get_mut(key).filter(|run| !run.has_ended()) else { return };
        change(&mut run.gang);

        run.control.send_modify(|count| *count += 1);
        if run.follow_stage() {
            self.publish(run, *key, run.state.clone());
        }
    }

    /// Stores a changed journal, and the result once the verdict is final. Blocks on the disk.
    pub fn commit(&self, key: &RunKey) -> io::Result<()> {
        let Some(writing) = self.writing(key) else { return Ok(()) };
        let _one = lock(&writing);

        let runs = lock(&self.runs);
        let Some(run) = runs.get(key).filter(|run| run.needs_commit()) else { return Ok(()) };
        let coordinator = run.gang.coordinator.clone();
        let ends: Vec<Option<RunEnd>> = run.gang.ranks.iter().map(|rank| rank.end.clone()).collect();
        let first_address = run.gang.ranks[0].address.clone();
        let job_usage = run.gang.job_usage;
        drop(runs);

        let folder = self.folder(key);
        let verdict = coordinator.verdict();
        let is_over = coordinator.stage() == Stage::Over;
        if ends.len() > 1 && coordinator.is_gathered() {
            folder.mark_begun(&first_address)?;
        }
        if !is_over || verdict.is_some() {
            folder.write_journal(coordinator.journal())?;
        }
        if let Some(run) = lock(&self.runs).get_mut(key) {
            run.gang.committed = coordinator.journal().clone();
        }
        if !is_over {
            return Ok(());
        }

        let mut end = judged_end(verdict, &ends.iter().map(Option::as_ref).collect::<Vec<_>>());
        if ends.iter().all(Option::is_none) {
            end.usage = job_usage.unwrap_or_default();
        } else if ends.len() > 1 {
            end = adapter_files::outputs::gang::combine(end, &ends, &folder.0)?;
        }
        end.usage.wall_ms = coordinator.journal().wall_ms(end.usage.wall_ms);
        self.write_end(key, end)
    }

    /// Records a rank's result, which is on disk when this returns.
    pub fn end_rank(&self, key: &RunKey, rank: u32, end: RunEnd) -> io::Result<()> {
        if let Some(run) = lock(&self.runs).get(key) {
            self.note_contact(&run.adapter);
        }

        // That of an only rank becomes the run's at once, unless the platform has yet to explain its signal.
        let is_signalled = end.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::RunLost);
        if is_signalled || lock(&self.runs).get(key).is_some_and(|run| !run.gang.is_one()) {
            self.folder(key).rank(rank).write_rank_end(&end)?;
        }

        self.coordinate(key, |gang| gang.ended(rank, end));
        self.commit(key)
    }

    /// Serves the coordinators' timeouts, and commits what nobody else has.
    pub async fn keep_time(self: Arc<Self>) {
        let mut commits: BTreeMap<RunKey, JoinHandle<()>> = BTreeMap::new();
        loop {
            tokio::time::sleep(TICK).await;
            commits.retain(|_, commit| !commit.is_finished());

            self.report_contacts();
            for key in self.due_runs() {
                self.coordinate(&key, |gang| gang.coordinator.handle_timeout(steady_ms()));

                // Each on its own thread, because combining one gang's outputs can take long.
                let gateway = Arc::clone(&self);
                let commit = move || {
                    if let Err(error) = gateway.commit(&key) {
                        tracing::warn!(task_id = %key.task, %error, "failed to store the state of a run; will retry");
                    }
                };
                commits.entry(key).or_insert_with(|| tokio::task::spawn_blocking(commit));
            }
        }
    }

    fn due_runs(&self) -> Vec<RunKey> {
        let runs = lock(&self.runs);
        let live = runs.iter().filter(|(_, run)| !run.has_ended());
        live.filter(|(_, run)| run.gang.coordinator.is_waiting() || run.needs_commit()).map(|(key, _)| *key).collect()
    }
}

impl RunnerGateway {
    /// Reports the state of a run's job on its platform; `None` if the platform does not know it. Blocks on the disk.
    pub fn report_job(&self, key: &RunKey, state: Option<RunState>) -> Result<(), AdapterError> {
        let mut is_over = false;
        self.inner.coordinate(key, |gang| {
            let job = match state {
                None => JobState::Missing,
                Some(RunState::Starting) => JobState::Queued,
                Some(RunState::Running) => JobState::Active,
                Some(RunState::Frozen) => JobState::Suspended,
                Some(RunState::Ended(RunEnd { exit_code, signal, reason, usage, .. })) => {
                    gang.job_usage = Some(usage);
                    JobState::Ended(JobEnd { exit_code, signal, reason: reason.map(recognize_old_driver) })
                }
            };
            gang.is_queued = job == JobState::Queued;
            gang.coordinator.handle_job(steady_ms(), job);
            is_over = gang.coordinator.stage() == Stage::Over;
        });

        if is_over { self.inner.commit(key).map_err(|error| disk(&error)) } else { Ok(()) }
    }

    /// Whether the runners' reports leave something open that the platform may know.
    pub fn needs_job_state(&self, key: &RunKey) -> bool {
        lock(&self.inner.runs).get(key).is_some_and(|run| {
            let coordinator = &run.gang.coordinator;
            let is_unclear = coordinator.has_silent_rank() || coordinator.have_all_ended();

            // A report waits for a result that is being written, which takes long if a gang's outputs are combined.
            let is_finishing =
                coordinator.stage() == Stage::Over && run.gang.ranks.iter().any(|rank| rank.end.is_some());
            !run.has_ended() && !is_finishing && (is_unclear || run.state == RunState::Frozen)
        })
    }

    /// Whether the job of an ended run would stay on its platform, because it was requeued or some runner never reported.
    pub fn leaves_job(&self, key: &RunKey) -> bool {
        lock(&self.inner.runs).get(key).is_some_and(|run| {
            let ranks = &run.gang.ranks;
            let has_started = ranks.iter().any(|rank| rank.runner.is_some());
            let has_job_ended = run.gang.job_usage.is_some() && run.gang.is_one();
            let is_requeued = run.gang.is_queued && run.gang.coordinator.verdict().is_some();
            has_started && !has_job_ended && (is_requeued || ranks.iter().any(|rank| rank.end.is_none()))
        })
    }

    /// The cause of a run's end.
    pub fn verdict(&self, key: &RunKey) -> Option<Verdict> {
        lock(&self.inner.runs).get(key)?.gang.coordinator.verdict()
    }
}
