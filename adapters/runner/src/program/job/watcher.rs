//! Supervises the running command: time and memory limits, lease, checkpoints, termination and uploads.

use super::delivery::{Delivery, until_abandoned};
use super::inodes::RunInodes;
use super::launch::Launched;
use super::oom_guard::OomGuard;
use super::result::{Ended, end_of, reason_of};
use super::streamed::{self, SentOutput, StreamedOutput};
use super::{Channels, JobControl, JobState};
use crate::program::checkpoints::{Saver, SaverReport};
use crate::program::memory::{MemoryMonitor, oom_kills};
use crate::program::platform::{Notice, Notices, Suspensions, is_slurm};
use crate::program::processes::{age, has_children, pids, reap_orphans};
use crate::program::shared::{self, SharedFolder};
use crate::program::spool::Spool;
use crate::program::time_limit::RaisedLimit;
use crate::program::transfers::{Progress, Transfer};
use crate::program::{REPORT_WITHIN, Setting, outputs};
use crate::proto;
use adapter_builtin::command::leftovers;
use adapter_builtin::command::port::Port;
use adapter_builtin::command::termination::{self, Termination};
use adapter_builtin::command::variables::CHIPS;
use adapter_contract::job::RunOptions;
use adapter_contract::run_key::key_of;
use adapter_contract::sync::lock;
use adapter_files::checkpoint::Ending;
use adapter_files::limits::{FROZEN_MS_MAX, Limit, LimitsHit, SAVING_GRACE_MS};
use adapter_files::outputs::report::KilledProcesses;
use adapter_files::ranks::Rank;
use adapter_files::remote::{self, UploadEvent, UploadingRun};
use adapter_files::shared::worse_ending;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::signal::Signal;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::process::Child;
use tokio::task::JoinHandle;

/// Default time between SIGTERM and SIGKILL for a command without chips or a checkpoint.
const SHORT_GRACE_MS: u64 = 5_000;
/// How much later than the command this process may get the platform's SIGTERM.
const SIGNAL_LAG: Duration = Duration::from_millis(500);
/// How long rank 0 of a run that has failed waits for the ranks that share its folder, beyond its own grace period.
const SHARED_WAIT: Duration = Duration::from_secs(30);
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
    notices: Notices,
    suspensions: Suspensions,
    /// Whether the platform has suspended the job.
    is_suspended: bool,
    memory: MemoryMonitor,
    order: proto::Order,
    options: RunOptions,
    folder: PathBuf,
    entry: Option<Arc<adapter_entry::Entry>>,
    logs: Spool,
    saver: Option<Saver>,
    shared: Option<Arc<SharedFolder>>,
    delivery: Delivery,
    /// Set if its files will be combined with those of other ranks.
    pub rank: Option<Rank>,
    pub streamed: Option<StreamedOutput>,
    /// The run as its uploads know it. Its lease goes on after the command has been stopped.
    uploading: Option<UploadingRun>,
    /// The processes that outlived the command.
    leftovers: Option<KilledProcesses>,
    checkpoint_warning: Option<String>,
    progress: Progress,
    /// The run was cancelled, or rejected by the gateway.
    is_unwanted: bool,
    is_rejected: bool,
    started: Instant,
    channels: Channels,
    /// `None` for never.
    lease_until: Option<Instant>,
    raised_limit: Arc<RaisedLimit>,
    frozen_at: Option<Instant>,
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
    /// The platform's notice, if that is the cause.
    notice: Option<Notice>,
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
        let in_chunks = order.env.contains_key(adapter_contract::chunks::CHUNKS_VARIABLE);
        let is_on_request = in_chunks && saver.as_ref().is_some_and(|saver| saver.is_rank);
        let lease_until = Arc::new(Mutex::new(started.checked_add(lease).filter(|_| order.freeze_on_lapse)));
        let uploading = key_of(&setting.run).map(|key| {
            let job = order.env.get(cpi::task::job::TASK_VARIABLE).and_then(|id| id.parse().ok()).unwrap_or(key.task);
            UploadingRun { key, job, lease_until }
        });

        Self {
            memory: MemoryMonitor::new(child.id()),
            child,
            pump,
            notices: Notices::listen(),
            suspensions: Suspensions::listen(),
            is_suspended: false,
            order,
            options,
            folder: setting.folder().to_owned(),
            entry: setting.entry.get().cloned(),
            logs,
            saver,
            shared: setting.shared.get().cloned(),
            delivery: Delivery::start(setting, &channels, is_on_request),
            rank: None,
            streamed: None,
            uploading,
            leftovers: None,
            checkpoint_warning: None,
            progress: Arc::clone(&setting.progress),
            is_unwanted: false,
            is_rejected: false,
            started,
            channels,
            lease_until: started.checked_add(lease),
            raised_limit: Arc::clone(&setting.raised_limit),
            frozen_at: None,
            frozen_for: Duration::ZERO,
            kill_at: None,
            grace_period: Duration::ZERO,
            termination: Termination::default(),
            limits: LimitsHit::default(),
            kills_before: oom_kills(),
            _port: port,
            cause: None,
            notice: None,
        }
    }

    /// Supervises the command until it has ended, then publishes its result.
    pub async fn watch(mut self) {
        let _oom_guard = OomGuard::start(self.order.memory_bytes);
        let mut overfull = super::lasting::watch(&self.order, &self.folder, self.entry.take());
        let mut inodes = RunInodes::watch(&self.order, &self.folder);
        let reaper = tokio::spawn(reap_orphans());
        if let Some(shared) = &self.shared {
            shared.set_running().await;
        }
        let status = loop {
            let lease = self.lease_until.filter(|_| self.order.freeze_on_lapse && !self.is_frozen());
            let suspended = Duration::from_millis(if self.is_frozen() { FROZEN_MS_MAX } else { 0 });
            let limit = self.limit_at().filter(|_| self.kill_at.is_none() && !self.is_suspended);
            let limit = limit.and_then(|at| at.checked_add(self.frozen_for + suspended));
            let memory_poll = (self.order.memory_bytes > 0).then(|| Instant::now() + MEMORY_POLL_INTERVAL);
            let checkpoint = self.saver.as_ref().and_then(Saver::due).filter(|_| self.may_save());
            let exit_poll = (!self.termination.is_over()).then(|| Instant::now() + EXIT_POLL_INTERVAL);
            let shared_poll = self.shared.as_ref().map(|_| Instant::now() + MEMORY_POLL_INTERVAL);
            let next = [lease, limit, self.kill_at, exit_poll, memory_poll, shared_poll, checkpoint]
                .into_iter()
                .flatten()
                .min();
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
                    self.stop(Reason::new(ReasonCode::KilledBySignal, why), self.grace());
                }
                Some(why) = inodes.findings.recv() => {
                    self.stop(Reason::new(ReasonCode::KilledBySignal, why), Duration::ZERO);
                }
                Some(reason) = streamed::failure(self.streamed.as_mut()) => self.stop(reason, Duration::ZERO),
                notice = self.notices.recv() => self.stop_for_platform(notice),
                is_suspended = self.suspensions.recv() => self.set_suspended(is_suspended),
            }
        };
        let exited_at = Instant::now();
        reaper.abort();
        self.await_late_notice(status).await;
        if self.failure(status).is_none() {
            // The report would start the time limit for delivering this rank's files.
            self.wait_for_other_ranks(status).await;
        }
        self.channels.set_ending(self.failure(status));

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
            self.note_leftovers(exited_at).await;
            self.saver.iter_mut().for_each(Saver::before_signal);
            let _ = tokio::task::spawn_blocking(|| pids().kill_all()).await;
            has_children();
        }
        let _ = tokio::time::timeout(DRAIN_WITHIN, &mut self.pump).await;
        let has_too_many_files = self.settle_inodes(inodes, status).await;
        self.examine_limits(!has_too_many_files && status.is_none_or(|status| !status.success()));

        // The checkpoint goes first, because the platform may kill the job at any moment.
        let failure = self.failure(status);
        let command_time = self.started.elapsed();
        self.save_final(status).await;

        // As on workers, uploads are charged and packing is not.
        let uploads_began = Instant::now();
        let (events, uploaded) = self.upload(self.limit_at()).await;
        let ran_for = command_time + uploads_began.elapsed();

        let (sent, failure) = match self.finish_stream(failure.is_some()).await {
            Ok(sent) => (sent, failure),
            Err(reason) => (None, Some(reason)),
        };
        let (mut outputs, reason) = self.collect_outputs(failure, events, uploaded.err()).await;
        outputs.extend(sent);

        let (found, sources): (Vec<_>, Vec<_>) = outputs.into_iter().unzip();
        let end = end_of(status, reason, ran_for, found);
        if !self.is_rejected {
            let in_chunks = self.order.env.contains_key(adapter_contract::chunks::CHUNKS_VARIABLE);
            let files = if in_chunks { sources.as_slice() } else { &[] };
            let linger = self.linger();
            for failure in self.delivery.finish(files, linger, &mut self.channels.control_rx).await {
                self.logs.note(&failure);
            }
        }
        self.channels.finish(Ended { end, at: Instant::now(), notice: self.notice, sources });
    }

    /// Records the processes that remain of a command that has ended by itself.
    async fn note_leftovers(&mut self, exited_at: Instant) {
        if self.cause.is_some() {
            return;
        }

        let secrets = self.options.secrets.clone();
        let find = move || leftovers::find(|| pids().list_quickly(), exited_at, &secrets);
        self.leftovers = tokio::task::spawn_blocking(find).await.unwrap_or_default();
    }

    /// Returns whether the command fails because it has used up the inodes.
    async fn settle_inodes(&mut self, inodes: RunInodes, status: Option<ExitStatus>) -> bool {
        let checkpoint = self.options.checkpoint.as_ref().map(|it| self.folder.join("work").join(&it.path));
        let has_succeeded = self.failure(status).is_none();
        let Some(settlement) = inodes.settle(has_succeeded, checkpoint).await else { return false };

        self.logs.note(&settlement.why);
        self.cause.get_or_insert(Reason::new(ReasonCode::KilledBySignal, settlement.why));
        if settlement.is_checkpoint_damaged && self.saver.take().is_some() {
            self.delivery.end_checkpoints();
        }
        true
    }

    /// Completes the streamed output, if there is one. That of a failed command may be cut off, and is dropped.
    async fn finish_stream(&mut self, has_failed: bool) -> Result<Option<SentOutput>, Reason> {
        let Some(output) = self.streamed.take() else { return Ok(None) };
        // It is not among the files that are collected.
        self.order.outputs[output.index].optional = true;
        if has_failed {
            return Ok(None);
        }

        let linger = self.linger();
        tokio::select! {
            biased;
            sent = output.finish() => sent.map(Some),
            _ = tokio::time::timeout(REPORT_WITHIN, until_abandoned(linger, &mut self.channels.control_rx)) => {
                Err(Reason::new(ReasonCode::TransferFailed, "gave up sending an output to the region's store"))
            }
        }
    }

    /// How long files wait for a silent gateway: through its planned stop, and for as long as they took to compute.
    fn linger(&self) -> Duration {
        let lease = self.lease_until.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()));
        self.started.elapsed().max(Duration::from_millis(self.order.linger_ms)).saturating_add(lease)
    }

    /// A platform may signal every process of a job, so the command can end before this process gets its own SIGTERM.
    /// Slurm always does, and a program that handles the signal may exit with any code, including 0.
    async fn await_late_notice(&mut self, status: Option<ExitStatus>) {
        let got_sigterm = status.is_some_and(|status| status.signal() == Some(15) || status.code() == Some(128 + 15));
        let may_have_handled_it = is_slurm() && self.started.elapsed() > SIGNAL_LAG;
        if self.cause.is_none()
            && (got_sigterm || may_have_handled_it)
            && let Ok(notice) = tokio::time::timeout(SIGNAL_LAG, self.notices.recv()).await
        {
            self.stop_for_platform(notice);
        }
    }

    /// A shell reports an OOM-killed child only through its exit code, so this checks the cgroup's counter.
    fn was_oom_killed(&self, status: Option<ExitStatus>) -> bool {
        status.is_none_or(|status| !status.success()) && oom_kills() > self.kills_before
    }

    /// Why the command that ended with `status` has failed, if it has.
    fn failure(&self, status: Option<ExitStatus>) -> Option<Reason> {
        let oom = self.was_oom_killed(status).then(|| Reason::new(ReasonCode::Oom, "the platform's limit"));
        self.cause.clone().or(oom).or_else(|| reason_of(status)).map(|reason| self.limits.explain(reason))
    }

    async fn save_final(&mut self, status: Option<ExitStatus>) {
        let mut ending = match status.filter(|_| !self.was_oom_killed(status)) {
            Some(status) => Ending::of(status.code(), status.signal(), &self.logs.tails()),
            None => Ending::Crashed,
        };
        if let Some(shared) = self.shared.clone() {
            shared.set_ended(ending).await;
            let others = self.wait_for_other_ranks(status).await;
            if shared.has_checkpoint(&self.options) {
                ending = worse_ending(ending, others);
            }
        }

        let Some(saver) = self.saver.take() else { return };
        let report = saver.save_final(ending).await;
        self.note_checkpoint(report);
        self.delivery.end_checkpoints();
    }

    /// On rank 0 of a shared folder, waits until the other ranks no longer write in it. Returns their worst ending.
    async fn wait_for_other_ranks(&mut self, status: Option<ExitStatus>) -> Ending {
        let Some(shared) = self.shared.clone().filter(|shared| shared.is_first) else { return Ending::Orderly };

        let mut deadline = None;
        loop {
            if let Some(ending) = shared.others_ending().await {
                return ending;
            }

            // There is no limit while the run may still succeed.
            let now = Instant::now();
            if deadline.is_none() && self.failure(status).is_some() {
                deadline = Some(self.kill_at.unwrap_or(now).max(now) + SHARED_WAIT);
            }
            if self.is_rejected || deadline.is_some_and(|deadline| now >= deadline) {
                return Ending::Crashed;
            }

            tokio::select! {
                control = self.channels.control_rx.recv() => self.apply_control(control.unwrap_or(JobControl::Abandon)),
                notice = self.notices.recv() => self.stop_for_platform(notice),
                () = tokio::time::sleep(shared::POLL_INTERVAL) => {}
            }
        }
    }

    /// Collects what was not uploaded. Returns that, and the run's reason.
    async fn collect_outputs(
        &mut self,
        failure: Option<Reason>,
        upload_events: Vec<UploadEvent>,
        upload_failure: Option<Reason>,
    ) -> (outputs::Outputs, Option<Reason>) {
        let mut ending = outputs::ending(&self.folder, &self.order, &self.options);
        ending.rank = self.rank;
        ending.killed = self.leftovers.take();
        (ending.failure, ending.limits) = (failure, self.limits.hits());
        ending.upload_failure = upload_failure;
        ending.upload_events = upload_events;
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
        let run = self.uploading.clone();
        let progress = Arc::clone(&self.progress);
        let mut upload = Transfer::upload(&work, &self.order, &self.options, run, self.rank, limit, progress, sender);
        loop {
            tokio::select! {
                done = upload.finished() => return (events.try_iter().collect(), done),
                Some(control) = self.channels.control_rx.recv() => if let JobControl::Renew(ttl) = control {
                    self.renew_uploads(ttl);
                } else {
                    self.is_rejected |= matches!(control, JobControl::Abandon);
                    upload.stop(Reason::new(ReasonCode::Cancelled, "by its owner"));
                },
            }
        }
    }

    fn renew_uploads(&self, ttl: Duration) {
        if let Some(run) = self.uploading.as_ref().filter(|_| self.order.freeze_on_lapse) {
            *lock(&run.lease_until) = Instant::now().checked_add(ttl);
        }
    }

    fn note_checkpoint(&mut self, SaverReport { latest, rank, warning }: SaverReport) {
        if rank.is_some() && self.channels.rank_tx.send_replace(rank) != rank {
            self.channels.changes.send_modify(|count| *count += 1);
        }
        self.delivery.note_saved(latest, &self.channels);
        if warning != self.checkpoint_warning {
            self.progress.send_replace(warning.clone().unwrap_or_default());
            warning.iter().for_each(|warning| self.logs.note(warning));
            self.checkpoint_warning = warning;
        }
    }

    /// The task's grace period, or else the default, which is the same as on workers.
    fn grace(&self) -> Duration {
        let saves = self.options.checkpoint.is_some() || self.order.env.get(CHIPS).is_some_and(|chips| chips != "0");
        Duration::from_millis(self.options.grace_ms.unwrap_or(if saves { SAVING_GRACE_MS } else { SHORT_GRACE_MS }))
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
        if self.logs.is_cut() {
            // The gateway still has what it received in time, up to the whole storage.
            let storage_bytes = self.order.log_storage_bytes;
            if storage_bytes == 0 {
                self.report(Limit::Log, Some(self.order.log_bytes_max));
            } else if self.logs.lengths().iter().sum::<u64>() > storage_bytes {
                self.report(Limit::LogStorage, None);
            }
        }
        if has_failed {
            Limit::suggested_by(&self.logs.tails()).into_iter().for_each(|limit| self.report(limit, None));
            if let Some(advice) = super::lasting::refused_write(
                self.order.env.get(adapter_protocol::wire::MOUNTS_VARIABLE),
                &self.logs.tails(),
            ) {
                self.logs.note(&advice);
            }
        }
    }

    fn is_frozen(&self) -> bool {
        self.frozen_at.is_some()
    }

    fn may_save(&self) -> bool {
        let is_busy = self.shared.as_ref().is_some_and(|it| it.is_busy() && it.has_checkpoint(&self.options));
        self.kill_at.is_none() && !self.is_frozen() && !is_busy
    }

    fn apply_control(&mut self, control: JobControl) {
        self.is_unwanted |= !matches!(control, JobControl::Renew(_));
        match control {
            JobControl::Renew(ttl) => {
                self.renew_uploads(ttl);
                if self.kill_at.is_none() {
                    self.lease_until = Instant::now().checked_add(ttl);
                    if !self.is_suspended {
                        self.thaw();
                    }
                }
            }
            JobControl::Cancel(grace) => self.stop(Reason::new(ReasonCode::Cancelled, "by its owner"), grace),
            JobControl::Abandon => {
                self.is_rejected = true;
                self.stop(Reason::new(ReasonCode::Fenced, "rejected by the gateway"), Duration::ZERO)
            }
        }
    }

    /// When the time limit passes, if the command is never frozen.
    fn limit_at(&self) -> Option<Instant> {
        self.started.checked_add(Duration::from_millis(self.order.max_runtime_ms))
    }

    /// Stops the command, unless its time limit has been raised.
    fn reach_limit(&mut self) {
        if let Some(limit_ms) = self.raised_limit.next_after(self.order.max_runtime_ms) {
            self.order.max_runtime_ms = limit_ms;
            return;
        }

        self.report(Limit::Time, Some(self.order.max_runtime_ms));
        self.stop(ReasonCode::TimeLimit.into(), self.grace());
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
            self.reach_limit();
        } else if !self.is_frozen() && self.has_lapsed() {
            self.freeze();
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

    fn stop_for_platform(&mut self, notice: Notice) {
        if self.cause.is_none() {
            self.notice = Some(notice);
            self.stop(Reason::new(ReasonCode::RunLost, "its platform ended the job"), self.grace());
        }
    }

    /// The processes that are to get SIGTERM.
    fn processes_to_stop(&self) -> Vec<i32> {
        let mut processes = pids().list();
        if is_slurm() && self.notice == Some(Notice::Terminate) && self.started.elapsed() > SIGNAL_LAG * 2 {
            // Slurm has signalled the command already, so its newest processes may be the ones that save.
            processes.retain(|pid| age(*pid).is_none_or(|age| age > SIGNAL_LAG));
        }
        processes
    }

    /// Sends SIGTERM, then SIGKILL after `grace`. The first cause is kept.
    fn stop(&mut self, cause: Reason, grace: Duration) {
        let ordered_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        self.limits.note_asked_grace(ordered_ms.max(self.options.grace_ms.unwrap_or(0)));

        self.saver.iter_mut().for_each(if grace.is_zero() { Saver::before_kill } else { Saver::before_signal });
        let at = Instant::now() + grace;
        if self.kill_at.is_none_or(|earlier| at < earlier) {
            (self.kill_at, self.grace_period) = (Some(at), grace);
        }
        if self.cause.is_none() {
            if !self.is_unwanted {
                self.channels.set_ending(Some(self.limits.explain(cause.clone())));
            }
            self.cause = Some(cause);
            if !grace.is_zero() {
                self.termination = Termination::begin(&self.processes_to_stop());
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

    /// Whether the command must stand still for lack of a lease.
    fn has_lapsed(&self) -> bool {
        self.order.freeze_on_lapse && self.lease_until.is_some_and(|at| Instant::now() >= at)
    }

    fn set_suspended(&mut self, is_suspended: bool) {
        if self.is_suspended
            && let Some(at) = &mut self.frozen_at
        {
            // Unlike a lapsed lease, a suspension may last for any time.
            self.frozen_for += at.elapsed();
            *at = Instant::now();
        }
        self.is_suspended = is_suspended;

        // Slurm resumes every process, also those that were frozen for their lease.
        if is_suspended || self.has_lapsed() { self.freeze() } else { self.thaw() }
    }

    fn freeze(&mut self) {
        // Signal twice, in case a fork was in progress.
        pids().signal(Signal::SIGSTOP);
        pids().signal(Signal::SIGSTOP);
        self.frozen_at.get_or_insert_with(Instant::now);
        self.channels.set_state(JobState::Frozen);
    }

    fn thaw(&mut self) {
        if let Some(at) = self.frozen_at.take() {
            self.frozen_for += at.elapsed();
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
