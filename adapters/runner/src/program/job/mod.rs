//! The command of a run: the handle that connections use, and the channels to the task that supervises it.

mod delivery;
mod inodes;
mod lasting;
mod launch;
mod npus;
mod oom_guard;
mod result;
mod streamed;
pub(super) mod usage;
mod watcher;

use super::Setting;
use super::checkpoints::{Saver, begin_outputs};
use super::phase::Phase;
use super::platform::Notice;
use super::spool::Spool;
use crate::proto;
use adapter_contract::gang::{RANKS_VARIABLE, RankCheckpoint};
use adapter_contract::job::{CheckpointFound, RunOptions};
use adapter_contract::sync::lock;
use adapter_files::ranks::Rank;
use cpi::reason::{Reason, ReasonCode};
use launch::{LaunchError, launch};
use result::Ended;
use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use streamed::StreamedOutput;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use watcher::Watcher;

/// A control request from the gateway.
pub(super) enum JobControl {
    Renew(Duration),
    Cancel(Duration),
    /// Kill the command without reporting a result.
    Abandon,
}

/// The command's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobState {
    Running,
    Frozen,
    Ended,
}

/// A handle to the started command.
pub(super) struct Job {
    control_tx: mpsc::UnboundedSender<JobControl>,
    pub order: proto::Order,
    /// `None` if the command did not start.
    pub logs: Option<Spool>,
    pub checkpoint: watch::Receiver<Option<CheckpointFound>>,
    /// The state of its checkpoints, if it is a rank that has any.
    pub rank_checkpoint: watch::Receiver<Option<RankCheckpoint>>,
    pub phase: watch::Receiver<Phase>,
    /// Incremented whenever there is something new to report to the gateway.
    pub changed: watch::Receiver<u64>,
    state_rx: watch::Receiver<JobState>,
    end: Arc<Mutex<Option<Ended>>>,
    watching: Option<JoinHandle<()>>,
    started: Instant,
    /// The length of the latest lease. A node that stops extends it until it expects to be back.
    lease: Cell<Duration>,
}

impl Job {
    /// Starts the command in the subfolder `work` of the runner's folder, which holds the inputs. If it cannot be
    /// started, the job has ended.
    pub fn start(setting: &Setting, order: proto::Order, options: RunOptions, lease: Option<Duration>) -> Self {
        let (mut job, channels) = Self::new(order);
        let (order, folder) = (&job.order, setting.folder());
        let rank = setting.rank.filter(|_| order.env.get(RANKS_VARIABLE).is_some_and(|ranks| ranks != "1"));
        let rank = rank.map(Rank::begin);
        let root = match setting.shared.get() {
            // The gateway expects a report from every rank, so this one watches a folder that stays empty.
            Some(shared) if shared.leaves_checkpoint_to_first(&options) => folder.join("unsaved"),
            _ => folder.join("work"),
        };
        let _ = std::fs::create_dir(&root);
        let (outputs, notes) = match begin_outputs(folder, order, &options, setting.rank.unwrap_or(0)) {
            Ok(begun) => begun,
            Err(reason) => {
                channels.finish(Ended::without_command(reason));
                return job;
            }
        };
        let saver = Saver::new(folder, &root, order, &options, rank, outputs);

        let streamed = match StreamedOutput::start(setting, order) {
            Ok(streamed) => streamed,
            Err(error) => {
                let why = format!("failed to create the named pipe for an output: {error}");
                channels.finish(Ended::without_command(Reason::new(ReasonCode::StartFailed, why)));
                return job;
            }
        };
        match launch(setting, order, &options, &channels.changes) {
            Ok(launched) => {
                setting.has_started.set(true);
                let chips = order.env.get(adapter_builtin::command::variables::CHIPS);
                setting.has_chips.set(chips.is_some_and(|chips| chips != "0"));
                notes.iter().for_each(|note| launched.logs.note(note));
                job.logs = Some(launched.logs.clone());
                let lease = lease.unwrap_or(Duration::from_millis(order.lease_ttl_ms));
                job.lease.set(lease);
                let mut watcher = Watcher::new(setting, order.clone(), options, launched, saver, lease, channels);
                watcher.rank = rank;
                watcher.streamed = streamed;
                job.watching = Some(tokio::spawn(watcher.watch()));
            }
            Err(LaunchError::NotIsolated(reason)) => channels.finish(Ended::without_command(reason)),
            Err(LaunchError::Start(error)) => {
                let program = order.command.first().cloned().unwrap_or_default();
                let mut why = adapter_files::start::explain(&program, &folder.join("work"), &error);
                if error.kind() == std::io::ErrorKind::PermissionDenied && !program.starts_with('.') {
                    let user = nix::unistd::getuid();
                    why.push_str(&format!("; this pool runs tasks as user {user}, whatever an image's USER is"));
                }
                channels.finish(Ended::without_command(Reason::new(ReasonCode::StartFailed, why)));
            }
        }
        job
    }

    /// A job that ended before its command began.
    pub fn never(order: proto::Order, reason: Reason) -> Self {
        let (job, channels) = Self::new(order);
        channels.finish(Ended::without_command(reason));
        job
    }

    fn new(order: proto::Order) -> (Self, Channels) {
        let (control_tx, control_rx) = mpsc::unbounded_channel();
        let (changes, changed) = watch::channel(0_u64);
        let (state_tx, state_rx) = watch::channel(JobState::Running);
        let (checkpoint_tx, checkpoint) = watch::channel(None);
        let (rank_tx, rank_checkpoint) = watch::channel(None);
        let (phase_tx, phase) = watch::channel(Phase::Working);
        let end = Arc::new(Mutex::new(None));
        let channels = Channels {
            control_rx,
            checkpoint_tx,
            rank_tx,
            phase_tx,
            changes: Arc::new(changes),
            state_tx,
            end: Arc::clone(&end),
        };
        let (started, lease) = (Instant::now(), Cell::default());
        (
            Self {
                control_tx,
                order,
                logs: None,
                checkpoint,
                rank_checkpoint,
                phase,
                changed,
                state_rx,
                end,
                watching: None,
                started,
                lease,
            },
            channels,
        )
    }

    pub fn control(&self, control: JobControl) {
        if let JobControl::Renew(lease) = &control {
            self.lease.set(*lease);
        }
        // The receiver is gone once the job has ended.
        let _ = self.control_tx.send(control);
    }

    pub fn state(&self) -> JobState {
        *self.state_rx.borrow()
    }

    pub fn end(&self) -> Option<Ended> {
        lock(&self.end).clone()
    }

    pub fn ended_for(&self) -> Option<Duration> {
        self.end().map(|ended| ended.at.elapsed())
    }

    /// How long the results are kept for an unreachable gateway: through its planned stop, and then for as long as they
    /// took to compute.
    pub fn linger(&self) -> Duration {
        let ran = self.started.elapsed().saturating_sub(self.ended_for().unwrap_or_default());
        ran.max(Duration::from_millis(self.order.linger_ms)).saturating_add(self.lease.get())
    }

    /// Kills the command.
    pub async fn abandon(self) {
        self.control(JobControl::Abandon);
        if let Some(watching) = self.watching {
            let _ = watching.await;
        }
    }

    /// The exit code for the runner process.
    pub fn exit_code(&self) -> u8 {
        if let Some(notice) = self.end().and_then(|ended| ended.notice) {
            return notice.exit_code();
        }

        match self.end().map(|ended| ended.end) {
            Some(proto::End { exit_code: Some(0), reason_code, .. }) if !reason_code.is_empty() => 1,
            Some(proto::End { exit_code: Some(code), .. }) if code == i32::from(Notice::Warning.exit_code()) => 1,
            Some(proto::End { exit_code: Some(code), .. }) => u8::try_from(code).unwrap_or(1),
            Some(proto::End { signal: Some(signal), .. }) => u8::try_from(128 + signal).unwrap_or(1),
            _ => 1,
        }
    }
}

/// The watcher's ends of the channels of a [`Job`].
struct Channels {
    control_rx: mpsc::UnboundedReceiver<JobControl>,
    checkpoint_tx: watch::Sender<Option<CheckpointFound>>,
    rank_tx: watch::Sender<Option<RankCheckpoint>>,
    phase_tx: watch::Sender<Phase>,
    changes: Arc<watch::Sender<u64>>,
    state_tx: watch::Sender<JobState>,
    end: Arc<Mutex<Option<Ended>>>,
}

impl Channels {
    fn set_state(&self, state: JobState) {
        self.state_tx.send_replace(state);
        self.changes.send_modify(|count| *count += 1);
    }

    /// Reports that the command is ending, ahead of its checkpoint and outputs. Only the first call counts.
    fn set_ending(&self, reason: Option<Reason>) {
        if *self.phase_tx.borrow() == Phase::Working {
            self.phase_tx.send_replace(Phase::Ending(reason));
            self.changes.send_modify(|count| *count += 1);
        }
    }

    fn finish(&self, ended: Ended) {
        *lock(&self.end) = Some(ended);
        self.set_state(JobState::Ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_kept_through_a_planned_stop_and_for_as_long_as_the_run_took() {
        let (mut job, _channels) = Job::new(proto::Order { linger_ms: 600_000, ..proto::Order::default() });
        assert_eq!(job.linger(), Duration::from_secs(600));
        job.control(JobControl::Renew(Duration::from_secs(1_800)));
        assert_eq!(job.linger(), Duration::from_secs(2_400));
        job.started -= Duration::from_secs(7_200);
        assert!(job.linger() >= Duration::from_secs(9_000));
    }
}
