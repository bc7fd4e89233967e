//! Supervises the running command: time and memory limits, lease, checkpoints, termination and uploads.

use super::launch::Launched;
use super::result::{Ended, end_of, reason_of};
use super::{Channels, JobControl, JobState};
use crate::program::checkpoints::{Saver, SaverReport};
use crate::program::memory::{MemoryMonitor, oom_kills};
use crate::program::processes::{has_children, pids};
use crate::program::spool::Spool;
use crate::program::transfers::{Progress, Transfer};
use crate::program::{Setting, outputs};
use crate::proto;
use adapter_builtin::command::port::Port;
use adapter_builtin::command::termination::{self, Termination};
use adapter_builtin::command::variables::CHIPS;
use adapter_contract::job::RunOptions;
use adapter_files::limits::{FROZEN_MS_MAX, Limit, LimitsHit, SAVING_GRACE_MS};
use adapter_files::remote::{self, UploadEvent};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;

/// Default time between SIGTERM and SIGKILL at the time limit: without, and with chips or a checkpoint.
const TIME_LIMIT_GRACE: [Duration; 2] = [Duration::from_secs(5), Duration::from_millis(SAVING_GRACE_MS)];
/// The same when the platform terminates the job. By default, Slurm and Kubernetes kill it after 30 s.
const PLATFORM_GRACE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(20)];
/// How much later than the command this process may get the platform's SIGTERM.
const SIGNAL_LAG: Duration = Duration::from_millis(500);
/// Memory poll interval, if there is a limit.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Poll interval during the grace period.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(termination::POLL_MS);
/// Timeout for draining the pipes after exit, in case an unkillable process holds them open.
const DRAIN_WITHIN: Duration = Duration::from_secs(2);

pub(super) struct Watcher {
    child: Child,
    /// Copies the command's output to `logs`.
    pump: JoinHandle<()>,
    /// A platform sends SIGTERM before it kills a job.
    terminate: Option<tokio::signal::unix::Signal>,
    memory: MemoryMonitor,
    order: proto::Order,
    options: RunOptions,
    folder: PathBuf,
    logs: Spool,
    saver: Option<Saver>,
    checkpoint_warning: Option<String>,
    progress: Progress,
    /// The run was cancelled, or rejected by the gateway.
    is_unwanted: bool,
    started: Instant,
    channels: Channels,
    /// `None` for never.
    lease_until: Option<Instant>,
    /// Earlier frozen time, which does not count towards the time limit.
    frozen_for: Duration,
    kill_at: Option<Instant>,
    /// The grace period that ends at `kill_at`.
    grace_period: Duration,
    termination: Termination,
    limits: LimitsHit,
    /// The cgroup's count of OOM kills at the start.
    kills_before: u64,
    _port: Port,
    cause: Option<Reason>,
    by_platform: bool,
}

impl Watcher {
    pub fn new(
        setting: &Setting,
        order: proto::Order,
        options: RunOptions,
        Launched { child, logs, pump, started, port }: Launched,
        saver: Option<Saver>,
        lease: Duration,
        channels: Channels,
    ) -> Self {
        Self {
            memory: MemoryMonitor::new(child.id()),
            child,
            pump,
            terminate: signal(SignalKind::terminate()).ok(),
            order,
            options,
            folder: setting.folder.clone(),
            logs,
            saver,
            checkpoint_warning: None,
            progress: Arc::clone(&setting.progress),
            is_unwanted: false,
            started,
            channels,
            lease_until: started.checked_add(lease),
            frozen_for: Duration::ZERO,
            kill_at: None,
            grace_period: Duration::ZERO,
            termination: Termination::default(),
            limits: LimitsHit::default(),
            kills_before: oom_kills(),
            _port: port,
            cause: None,
            by_platform: false,
        }
    }

    /// Supervises the command until it has ended, then publishes its result.
    pub async fn watch(mut self) {
        let limit = self.started.checked_add(Duration::from_millis(self.order.max_runtime_ms));
        let mut overfull = super::lasting::watch(&self.order);
        let status = loop {
            let lease = self.lease_until.filter(|_| self.order.freeze_on_lapse && !self.is_frozen());
            let suspended = Duration::from_millis(if self.is_frozen() { FROZEN_MS_MAX } else { 0 });
            let limit =
                limit.and_then(|at| at.checked_add(self.frozen_for + suspended)).filter(|_| self.kill_at.is_none());
            let memory_poll = (self.order.memory_bytes > 0).then(|| Instant::now() + MEMORY_POLL_INTERVAL);
            let checkpoint = self.saver.as_ref().and_then(Saver::due).filter(|_| self.may_save());
            let exit_poll = (!self.termination.is_over()).then(|| Instant::now() + EXIT_POLL_INTERVAL);
            let next = [lease, limit, self.kill_at, exit_poll, memory_poll, checkpoint].into_iter().flatten().min();
            let next = next.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
            tokio::select! {
                status = self.child.wait() => break status.ok(),
                control = self.channels.control_rx.recv() => self.apply_control(control.unwrap_or(JobControl::Abandon)),
                () = tokio::time::sleep_until(next.into()) => self.enforce_limits(limit),
                (outcome, has_stopped) = attempt_ended(self.saver.as_mut()) => {
                    if has_stopped && !self.is_frozen() {
                        pids().signal(Signal::SIGCONT);
                    }
                    self.note_checkpoint(outcome);
                }
                Some(why) = overfull.recv() => {
                    self.stop(Reason::new(ReasonCode::KilledBySignal, why), self.grace(TIME_LIMIT_GRACE));
                }
                true = terminated(self.terminate.as_mut()) => {
                    self.by_platform = true;
                    self.stop(Reason::new(ReasonCode::RunLost, "its platform ended the job"), self.grace(PLATFORM_GRACE));
                }
            }
        };
        let exited_at = Instant::now();
        // Slurm signals every process of a job, so the command may end before this process gets its own SIGTERM.
        let got_sigterm = |status: std::process::ExitStatus| {
            std::os::unix::process::ExitStatusExt::signal(&status) == Some(15) || status.code() == Some(128 + 15)
        };
        if self.cause.is_none()
            && status.is_some_and(got_sigterm)
            && tokio::time::timeout(SIGNAL_LAG, terminated(self.terminate.as_mut())).await == Ok(true)
        {
            self.by_platform = true;
            self.stop(Reason::new(ReasonCode::RunLost, "its platform ended the job"), self.grace(PLATFORM_GRACE));
        }
        // A shell ends at SIGTERM before its children do, and they have the same grace period.
        while self.kill_at.is_some_and(|at| Instant::now() < at) && has_children() && !self.termination.is_over() {
            self.advance_termination();
            if let Ok(control) = tokio::time::timeout(EXIT_POLL_INTERVAL, self.channels.control_rx.recv()).await {
                self.apply_control(control.unwrap_or(JobControl::Abandon));
            }
        }
        self.report_unfinished();
        if let Some(saver) = &mut self.saver {
            if self.kill_at.is_some_and(|at| Instant::now() >= at) {
                saver.before_kill();
            }
            let report = saver.exited(exited_at, status).await;
            self.note_checkpoint(report);
        }
        // Kill leftover processes, then drain their output.
        if has_children() {
            self.saver.iter_mut().for_each(Saver::before_signal);
            let _ = tokio::task::spawn_blocking(|| pids().kill_all()).await;
            has_children();
        }
        let _ = tokio::time::timeout(DRAIN_WITHIN, &mut self.pump).await;
        self.examine_limits(status.is_none_or(|status| !status.success()));
        // A shell reports an OOM-killed child only through its exit code, so check the cgroup's counter.
        let was_oom_killed = status.is_none_or(|status| !status.success()) && oom_kills() > self.kills_before;
        let failure = was_oom_killed.then(|| Reason::new(ReasonCode::Oom, "the platform's limit"));
        let failure =
            self.cause.clone().or(failure).or_else(|| reason_of(status)).map(|reason| self.limits.explain(reason));
        // If the platform ends the job, the gateway takes no outputs, and the checkpoint is the most urgent.
        let (outputs, reason) =
            if self.by_platform { (Vec::new(), failure) } else { self.deliver(failure, limit).await };
        if let Some(saver) = self.saver.take().filter(|_| reason.is_some()) {
            let report = saver.save_final(status.filter(|_| !was_oom_killed), &self.logs.tails()).await;
            self.note_checkpoint(report);
        }
        if self.by_platform
            && let (_, Err(reason)) = self.upload(limit).await
        {
            self.logs.note(&reason.to_string());
        }
        let (found, sources) = outputs.into_iter().unzip();
        let end = end_of(status, reason, self.started, found);
        self.channels.finish(Ended { end, at: Instant::now(), by_platform: self.by_platform, sources });
    }

    /// Sends the uploads and collects the rest. Returns that, and the run's reason.
    async fn deliver(&mut self, failure: Option<Reason>, limit: Option<Instant>) -> (outputs::Outputs, Option<Reason>) {
        let (events, uploaded) = self.upload(limit).await;
        let mut ending = outputs::ending(&self.folder, &self.order, &self.options);
        (ending.failure, ending.limits) = (failure, self.limits.hits());
        (ending.upload_failure, ending.upload_events) = (uploaded.err(), events);
        let (outputs, collected) = outputs::collect(ending, &self.order).await;
        collected.warnings.iter().for_each(|warning| self.logs.note(warning));
        (outputs, collected.failure)
    }

    /// Sends the uploads. A cancelled run sends none: the task may already be running elsewhere, and writing to the same
    /// URLs.
    async fn upload(&mut self, limit: Option<Instant>) -> (Vec<UploadEvent>, Result<(), Reason>) {
        if self.options.uploads.is_empty() || self.is_unwanted {
            return (Vec::new(), Ok(()));
        }
        let left = limit.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()));
        let (work, uploads) = (self.folder.join("work"), self.options.uploads.clone());
        let needed = tokio::task::spawn_blocking(move || remote::upload_time(&work, &uploads, u64::MAX)).await;
        let (work, limit) = (self.folder.join("work"), left.max(needed.unwrap_or_default()));
        let (sender, events) = std::sync::mpsc::channel();
        let mut upload = Transfer::upload(&work, &self.order, &self.options, limit, Arc::clone(&self.progress), sender);
        loop {
            tokio::select! {
                done = upload.finished() => return (events.try_iter().collect(), done),
                Some(control) = self.channels.control_rx.recv() => if !matches!(control, JobControl::Renew(_)) {
                    upload.stop(Reason::new(ReasonCode::Cancelled, "by its owner"));
                },
            }
        }
    }

    fn note_checkpoint(&mut self, SaverReport { latest, rank, warning }: SaverReport) {
        if rank.is_some() && self.channels.rank_tx.send_replace(rank) != rank {
            self.channels.changes.send_modify(|count| *count += 1);
        }
        if latest.is_some() && latest != *self.channels.checkpoint_tx.borrow() {
            self.channels.checkpoint_tx.send_replace(latest);
            self.channels.changes.send_modify(|count| *count += 1);
        }
        if warning != self.checkpoint_warning {
            self.progress.send_replace(warning.clone().unwrap_or_default());
            warning.iter().for_each(|warning| self.logs.note(warning));
            self.checkpoint_warning = warning;
        }
    }

    /// The task's grace period, or else the one of `defaults` that applies to it.
    fn grace(&self, defaults: [Duration; 2]) -> Duration {
        let saves = self.options.checkpoint.is_some() || self.order.env.get(CHIPS).is_some_and(|chips| chips != "0");
        self.options.grace_ms.map_or(defaults[usize::from(saves)], Duration::from_millis)
    }

    fn advance_termination(&mut self) {
        self.termination.advance(|| self.saver.iter_mut().for_each(Saver::before_signal));
    }

    fn report(&mut self, limit: Limit, value: Option<u64>) {
        if let Some(line) = self.limits.record(limit, value) {
            self.logs.note(&line);
        }
    }

    /// Call this before killing what is left after a grace period.
    fn report_unfinished(&mut self) {
        if !self.grace_period.is_zero() && self.termination.is_waiting() {
            self.report(Limit::GracePeriod, self.grace_period.as_millis().try_into().ok());
        }
    }

    fn report_oom_kills(&mut self) {
        if oom_kills() > self.kills_before {
            self.report(Limit::Memory, Some(self.order.memory_bytes).filter(|bytes| *bytes > 0));
        }
    }

    /// Looks for the traces of limits after the command has ended. The values of the platform's limits are unknown.
    fn examine_limits(&mut self, has_failed: bool) {
        self.report_oom_kills();
        if self.logs.lengths()[..2].iter().any(|length| *length > self.order.log_bytes_max) {
            self.report(Limit::Log, Some(self.order.log_bytes_max));
        }
        if has_failed {
            Limit::suggested_by(&self.logs.tails()).into_iter().for_each(|limit| self.report(limit, None));
        }
    }

    fn is_frozen(&self) -> bool {
        *self.channels.state_tx.borrow() == JobState::Frozen
    }

    fn may_save(&self) -> bool {
        self.kill_at.is_none() && !self.is_frozen()
    }

    fn apply_control(&mut self, control: JobControl) {
        self.is_unwanted |= !matches!(control, JobControl::Renew(_));
        match control {
            JobControl::Renew(ttl) => {
                if self.kill_at.is_none() {
                    self.frozen_for +=
                        self.lease_until.filter(|_| self.is_frozen()).map_or(Duration::ZERO, |at| at.elapsed());
                    self.lease_until = Instant::now().checked_add(ttl);
                    self.thaw();
                }
            }
            JobControl::Cancel(grace) => self.stop(Reason::new(ReasonCode::Cancelled, "by its owner"), grace),
            JobControl::Abandon => {
                self.stop(Reason::new(ReasonCode::Fenced, "rejected by the gateway"), Duration::ZERO)
            }
        }
    }

    fn enforce_limits(&mut self, limit: Option<Instant>) {
        let now = Instant::now();
        self.advance_termination();
        self.report_oom_kills();
        if self.kill_at.is_some_and(|at| now >= at) {
            self.report_unfinished();
            self.saver.iter_mut().for_each(Saver::before_kill);
            pids().kill_all();
            self.kill_at = Some(now + Duration::from_millis(100));
        } else if limit.is_some_and(|at| now >= at) {
            self.report(Limit::Time, Some(self.order.max_runtime_ms));
            self.stop(ReasonCode::TimeLimit.into(), self.grace(TIME_LIMIT_GRACE));
        } else if self.order.freeze_on_lapse && !self.is_frozen() && self.lease_until.is_some_and(|at| now >= at) {
            // Signal twice, in case a fork was in progress.
            pids().signal(Signal::SIGSTOP);
            pids().signal(Signal::SIGSTOP);
            self.channels.set_state(JobState::Frozen);
        }
        if self.may_save() {
            self.saver.iter_mut().for_each(Saver::begin_if_due);
        }
        let limit_bytes = self.order.memory_bytes;
        if limit_bytes > 0 && self.kill_at.is_none() && self.memory.over(limit_bytes, &pids()).is_some() {
            self.report(Limit::Memory, Some(limit_bytes));
            self.stop(ReasonCode::Oom.into(), Duration::ZERO);
        }
    }

    /// Sends SIGTERM, then SIGKILL after `grace`. The first cause is kept.
    fn stop(&mut self, cause: Reason, grace: Duration) {
        self.saver.iter_mut().for_each(if grace.is_zero() { Saver::before_kill } else { Saver::before_signal });
        let at = Instant::now() + grace;
        if self.kill_at.is_none_or(|earlier| at < earlier) {
            (self.kill_at, self.grace_period) = (Some(at), grace);
        }
        if self.cause.is_none() {
            self.cause = Some(cause);
            if !grace.is_zero() {
                self.termination = Termination::begin(&pids().list());
            }
        }
        if grace.is_zero() {
            pids().kill_all();
        }
        // A stopped process cannot handle SIGTERM, and must not be stopped again while it exits.
        self.lease_until = None;
        if self.saver.is_some() {
            pids().signal(Signal::SIGCONT);
        }
        self.thaw();
    }

    fn thaw(&self) {
        if self.is_frozen() {
            pids().signal(Signal::SIGCONT);
            self.channels.set_state(JobState::Running);
        }
    }
}

async fn attempt_ended(saver: Option<&mut Saver>) -> (SaverReport, bool) {
    match saver {
        Some(saver) => saver.attempt_ended().await,
        None => std::future::pending().await,
    }
}

async fn terminated(terminate: Option<&mut tokio::signal::unix::Signal>) -> bool {
    match terminate {
        Some(terminate) => terminate.recv().await.is_some(),
        None => std::future::pending().await,
    }
}
