//! Runs and supervises the command: logs, limits, lease and result.

use super::spool::Spool;
use crate::proto;
use adapter_builtin::local::outputs;
use adapter_builtin::local::pids::{Descent, RunPids};
use adapter_contract::contract::RunOutput;
use adapter_files::log::LogWriter;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::Signal;
use nix::sys::time::TimeValLike as _;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// Time between SIGTERM and SIGKILL at the time limit.
const TIME_LIMIT_GRACE: Duration = Duration::from_secs(5);
/// The same when the platform terminates the job. Short, because platforms kill it after a few seconds.
const PLATFORM_GRACE: Duration = Duration::from_secs(1);
/// Memory poll interval, if there is a limit.
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for draining the pipes after exit, in case an unkillable process holds them open.
const DRAIN_WITHIN: Duration = Duration::from_secs(2);
/// `PATH` unless the platform or the task sets one.
const PATH_DEFAULT: &str = "/usr/local/bin:/usr/bin:/bin";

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
    pub work: PathBuf,
    /// Incremented whenever there is something new to report to the gateway.
    pub changed: watch::Receiver<u64>,
    state_rx: watch::Receiver<JobState>,
    end: Arc<Mutex<Option<Ended>>>,
    watching: JoinHandle<()>,
}

/// The result, kept until it is reported.
#[derive(Clone)]
pub(super) struct Ended {
    pub end: proto::End,
    pub at: Instant,
    /// The platform terminated the job, so the platform reports the reason.
    pub by_platform: bool,
}

impl Job {
    /// Starts the command in `folder`, whose subfolder `work` holds the inputs. If it cannot be started, the job has
    /// ended.
    pub fn start(folder: &Path, order: proto::Order, lease: Option<Duration>) -> Self {
        let (control_tx, control_rx) = mpsc::unbounded_channel();
        let (changes, changed) = watch::channel(0_u64);
        let changes = Arc::new(changes);
        let (state_tx, state_rx) = watch::channel(JobState::Running);
        let end = Arc::new(Mutex::new(None));
        let work = folder.join("work");
        let started = Instant::now();
        let mut logs = None;
        let watching = match launch(folder, &order, &changes) {
            Ok((child, spool, pump)) => {
                logs = Some(spool);
                let lease = lease.unwrap_or(Duration::from_millis(order.lease_ttl_ms));
                let watcher = Watcher {
                    held: super::memory::MemoryMonitor::new(child.id()),
                    child,
                    order: order.clone(),
                    work: work.clone(),
                    started,
                    control_rx,
                    state_tx,
                    changes,
                    end: Arc::clone(&end),
                    lease_until: started.checked_add(lease),
                    kill_at: None,
                    cause: None,
                    by_platform: false,
                };
                tokio::spawn(watcher.watch(pump))
            }
            Err(error) => {
                let program = order.command.first().cloned().unwrap_or_default();
                let reason = Reason::new(ReasonCode::StartFailed, format!("{program}: {error}"));
                finish(&end, &state_tx, &changes, end_of(None, Some(reason), started, Vec::new()), false);
                tokio::spawn(async {})
            }
        };
        Self { control_tx, order, logs, work, changed, state_rx, end, watching }
    }

    /// A job that ended before its command began.
    pub fn never(order: proto::Order, reason: Reason) -> Self {
        let (control_tx, _) = mpsc::unbounded_channel();
        let (changes, changed) = watch::channel(0_u64);
        let (state_tx, state_rx) = watch::channel(JobState::Running);
        let end = Arc::new(Mutex::new(None));
        finish(&end, &state_tx, &changes, end_of(None, Some(reason), Instant::now(), Vec::new()), false);
        Self {
            control_tx,
            order,
            logs: None,
            work: PathBuf::new(),
            changed,
            state_rx,
            end,
            watching: tokio::spawn(async {}),
        }
    }

    pub fn control(&self, control: JobControl) {
        // The receiver is gone once the job has ended.
        let _ = self.control_tx.send(control);
    }

    pub fn state(&self) -> JobState {
        *self.state_rx.borrow()
    }

    pub fn end(&self) -> Option<Ended> {
        adapter_contract::sync::lock(&self.end).clone()
    }

    pub fn ended_for(&self) -> Option<Duration> {
        self.end().map(|ended| ended.at.elapsed())
    }

    pub fn linger(&self) -> Duration {
        Duration::from_millis(self.order.linger_ms)
    }

    /// Kills the command.
    pub async fn abandon(self) {
        self.control(JobControl::Abandon);
        let _ = self.watching.await;
    }

    /// The exit code for the runner process.
    pub fn exit_code(&self) -> u8 {
        match self.end().map(|ended| ended.end) {
            Some(proto::End { exit_code: Some(0), reason_code, .. }) if !reason_code.is_empty() => 1,
            Some(proto::End { exit_code: Some(code), .. }) => u8::try_from(code).unwrap_or(1),
            Some(proto::End { signal: Some(signal), .. }) => u8::try_from(128 + signal).unwrap_or(1),
            _ => 1,
        }
    }
}

type Launched = (Child, Spool, JoinHandle<()>);

fn launch(folder: &Path, order: &proto::Order, changes: &Arc<watch::Sender<u64>>) -> std::io::Result<Launched> {
    let (work, tmp) = (folder.join("work"), folder.join("tmp"));
    std::fs::create_dir_all(&tmp)?;
    let program = order.command.first().filter(|program| !program.is_empty());
    let program = program.ok_or_else(|| std::io::Error::other("the command is empty"))?;
    let writer = LogWriter::open(folder, order.log_bytes_max, [""; 0])?;
    let mut command = Command::new(program);
    for name in [
        super::URL_VARIABLE,
        super::TOKEN_VARIABLE,
        super::CA_VARIABLE,
        super::RUN_VARIABLE,
        super::DIR_VARIABLE,
        super::VOLUMES_VARIABLE,
        super::RANK_VARIABLE,
    ] {
        command.env_remove(name);
    }
    if std::env::var_os("PATH").is_none() {
        command.env("PATH", PATH_DEFAULT);
    }
    let mut child = command
        .args(&order.command[1..])
        .env("HOME", &work)
        .env("PWD", &work)
        .env("TMPDIR", &tmp)
        .env("LANG", "C.UTF-8")
        .envs(&order.env)
        .current_dir(&work)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let missing = || std::io::Error::other("no pipe");
    let (out, err) = (child.stdout.take().ok_or_else(missing)?, child.stderr.take().ok_or_else(missing)?);
    let (spool, pump) = Spool::start(folder, writer, (out, err), Arc::clone(changes));
    Ok((child, spool, pump))
}

struct Watcher {
    child: Child,
    held: super::memory::MemoryMonitor,
    order: proto::Order,
    work: PathBuf,
    started: Instant,
    control_rx: mpsc::UnboundedReceiver<JobControl>,
    state_tx: watch::Sender<JobState>,
    changes: Arc<watch::Sender<u64>>,
    end: Arc<Mutex<Option<Ended>>>,
    /// `None` for never.
    lease_until: Option<Instant>,
    kill_at: Option<Instant>,
    cause: Option<Reason>,
    by_platform: bool,
}

fn pids() -> RunPids<'static> {
    RunPids { group: None, uid: None, descent: Descent::Of(nix::unistd::getpid().as_raw()) }
}

/// Reaps exited children and returns whether any remain. This process is a subreaper, so having no child means having
/// no descendant. That is the usual case and avoids a scan of all processes.
fn has_children() -> bool {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => return true,
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(_) => return false,
        }
    }
}

impl Watcher {
    async fn watch(mut self, pump: JoinHandle<()>) {
        // A platform sends SIGTERM before it kills a job.
        let mut terminate = signal(SignalKind::terminate()).ok();
        let limit = self.started.checked_add(Duration::from_millis(self.order.max_runtime_ms));
        let kills_before = super::memory::oom_kills();
        let status = loop {
            let lease = self.lease_until.filter(|_| self.order.freeze_on_lapse && !self.is_frozen());
            let limit = limit.filter(|_| self.kill_at.is_none());
            let memory_poll = (self.order.memory_bytes > 0).then(|| Instant::now() + MEMORY_POLL_INTERVAL);
            let next = [lease, limit, self.kill_at, memory_poll].into_iter().flatten().min();
            let next = next.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
            tokio::select! {
                status = self.child.wait() => break status.ok(),
                control = self.control_rx.recv() => self.apply_control(control.unwrap_or(JobControl::Abandon)),
                () = tokio::time::sleep_until(next.into()) => self.judge(limit),
                true = asked_to_end(terminate.as_mut()) => {
                    self.by_platform = true;
                    self.stop(Reason::new(ReasonCode::RunLost, "its platform ended the job"), PLATFORM_GRACE);
                }
            }
        };
        // Kill leftover processes, then drain their output.
        if has_children() {
            let _ = tokio::task::spawn_blocking(|| pids().kill_all()).await;
            has_children();
        }
        let _ = tokio::time::timeout(DRAIN_WITHIN, pump).await;
        let (found, missing) = collect(self.work.clone(), self.order.outputs.clone()).await;
        // A shell reports an OOM-killed child only through its exit code, so check the cgroup's counter.
        let starved = status.is_none_or(|status| !status.success()) && super::memory::oom_kills() > kills_before;
        let starved = starved.then(|| Reason::new(ReasonCode::Oom, "the platform's limit"));
        let reason = self.cause.clone().or(starved).or_else(|| reason_of(status, &missing));
        finish(&self.end, &self.state_tx, &self.changes, end_of(status, reason, self.started, found), self.by_platform);
    }

    fn is_frozen(&self) -> bool {
        *self.state_tx.borrow() == JobState::Frozen
    }

    fn set_state(&self, state: JobState) {
        self.state_tx.send_replace(state);
        self.changes.send_modify(|count| *count += 1);
    }

    fn apply_control(&mut self, control: JobControl) {
        match control {
            JobControl::Renew(ttl) => {
                if self.kill_at.is_none() {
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

    fn judge(&mut self, limit: Option<Instant>) {
        let now = Instant::now();
        if self.kill_at.is_some_and(|at| now >= at) {
            pids().kill_all();
            self.kill_at = Some(now + Duration::from_millis(100));
        } else if limit.is_some_and(|at| now >= at) {
            let detail = format!("{} ms", self.order.max_runtime_ms);
            self.stop(Reason::new(ReasonCode::TimeLimit, detail), TIME_LIMIT_GRACE);
        } else if self.order.freeze_on_lapse && !self.is_frozen() && self.lease_until.is_some_and(|at| now >= at) {
            // Signal twice, in case a fork was in progress.
            pids().signal(Signal::SIGSTOP);
            pids().signal(Signal::SIGSTOP);
            self.set_state(JobState::Frozen);
        }
        let limit_bytes = self.order.memory_bytes;
        if limit_bytes > 0
            && self.kill_at.is_none()
            && let Some(held) = self.held.over(limit_bytes, &pids())
        {
            self.stop(Reason::new(ReasonCode::Oom, format!("{held} bytes of {limit_bytes}")), Duration::ZERO);
        }
    }

    /// Sends SIGTERM, then SIGKILL after `grace`. The first cause is kept.
    fn stop(&mut self, cause: Reason, grace: Duration) {
        let at = Instant::now() + grace;
        self.kill_at = Some(self.kill_at.map_or(at, |earlier| earlier.min(at)));
        if self.cause.is_none() {
            self.cause = Some(cause);
            if !grace.is_zero() {
                pids().signal(Signal::SIGTERM);
            }
        }
        if grace.is_zero() {
            pids().kill_all();
        }
        // A stopped process cannot handle SIGTERM, and must not be stopped again while it exits.
        self.lease_until = None;
        self.thaw();
    }

    fn thaw(&self) {
        if self.is_frozen() {
            pids().signal(Signal::SIGCONT);
            self.set_state(JobState::Running);
        }
    }
}

/// Returns the outputs that exist and a message for each missing one.
async fn collect(work: PathBuf, wanted: Vec<proto::Output>) -> (Vec<proto::OutputFound>, Vec<String>) {
    if wanted.is_empty() {
        // Avoid spawning a blocking thread.
        return (Vec::new(), Vec::new());
    }
    let collect = move || {
        let wanted: Vec<RunOutput> =
            wanted.into_iter().map(|output| RunOutput { path: output.path, optional: output.optional }).collect();
        let (found, missing) = outputs::collect(&work, &wanted, u64::MAX);
        let index = |path: &str| wanted.iter().position(|output| output.path == path).unwrap_or(0);
        let found = found.into_iter().map(|output| proto::OutputFound {
            index: u32::try_from(index(&output.path)).unwrap_or(0),
            digest: output.digest.0.to_vec(),
            size_bytes: output.size_bytes,
        });
        (found.collect::<Vec<_>>(), missing)
    };
    tokio::task::spawn_blocking(collect).await.unwrap_or_default()
}

async fn asked_to_end(terminate: Option<&mut tokio::signal::unix::Signal>) -> bool {
    match terminate {
        Some(terminate) => terminate.recv().await.is_some(),
        None => std::future::pending().await,
    }
}

fn finish(
    end: &Mutex<Option<Ended>>,
    state_tx: &watch::Sender<JobState>,
    changes: &watch::Sender<u64>,
    ended: proto::End,
    by_platform: bool,
) {
    *adapter_contract::sync::lock(end) = Some(Ended { end: ended, at: Instant::now(), by_platform });
    state_tx.send_replace(JobState::Ended);
    changes.send_modify(|count| *count += 1);
}

fn reason_of(status: Option<ExitStatus>, missing: &[String]) -> Option<Reason> {
    let Some(status) = status else { return Some(Reason::new(ReasonCode::Internal, "failed to read the exit status")) };
    if let Some(number) = status.signal() {
        let name = Signal::try_from(number).map_or_else(|_| number.to_string(), |signal| signal.as_str().to_owned());
        return Some(Reason::new(ReasonCode::KilledBySignal, name));
    }
    match status.code() {
        Some(0) if missing.is_empty() => None,
        Some(0) => Some(Reason::new(ReasonCode::OutputMissing, missing.join("; "))),
        code => Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {}", code.unwrap_or(-1)))),
    }
}

fn end_of(
    status: Option<ExitStatus>,
    reason: Option<Reason>,
    started: Instant,
    outputs: Vec<proto::OutputFound>,
) -> proto::End {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).ok();
    let cpu_ms = usage.map_or(0, |usage| (usage.user_time() + usage.system_time()).num_milliseconds());
    proto::End {
        exit_code: status.and_then(|status| status.code()),
        signal: status.and_then(|status| status.signal()),
        reason_code: reason.as_ref().map(|reason| reason.code.code().to_owned()).unwrap_or_default(),
        reason_detail: reason.map(|reason| reason.detail).unwrap_or_default(),
        wall_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        cpu_ms: u64::try_from(cpu_ms).unwrap_or(0),
        memory_peak_bytes: usage.map_or(0, |usage| u64::try_from(usage.max_rss()).unwrap_or(0) * 1024),
        outputs,
    }
}
