//! The operator's own check of the machine, such as `dcgmi diag`. It runs after a boot, when the node asks for it, and
//! again until it passes. It needs the chips to itself, so it starts only while no run has any.

use super::known::{Runs, lock};
use super::{DeviceOptions, clock};
use adapter_contract::contract::RunState;
use adapter_contract::host::{HostReport, Severity};
use adapter_machine::internal::tool;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// In the runs folder: the id of the boot in which the latest check passed, and that check's output.
const PASSED: &str = "check.passed";
const LOG: &str = "check.log";
/// The pause before a failed check is repeated. It doubles, up to about an hour.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct OperatorCheck {
    /// Empty if the machine has no check.
    command: Vec<String>,
    timeout: Duration,
    runs_dir: PathBuf,
    state: Mutex<State>,
    started: Notify,
}

#[derive(Default)]
struct State {
    due_at: Option<Instant>,
    is_running: bool,
    problem: Option<String>,
    failures: u32,
}

impl OperatorCheck {
    pub fn new(options: &DeviceOptions, runs_dir: &Path) -> Self {
        let has_passed = std::fs::read_to_string(runs_dir.join(PASSED)).is_ok_and(|boot| boot == clock::boot_id());
        let due_at = (!has_passed && !options.check_command.is_empty()).then(Instant::now);

        Self {
            command: options.check_command.clone(),
            timeout: Duration::from_millis(options.check_timeout_ms),
            runs_dir: runs_dir.to_owned(),
            state: Mutex::new(State { due_at, ..State::default() }),
            started: Notify::new(),
        }
    }

    /// Makes the check due, unless it is running.
    pub fn request(&self) {
        let mut state = lock(&self.state);
        if !self.command.is_empty() && !state.is_running {
            state.due_at = Some(Instant::now());
        }
    }

    fn start_if_due(&self, now: Instant, is_idle: impl FnOnce() -> bool) {
        let mut state = lock(&self.state);
        if state.due_at.is_some_and(|at| at <= now) && is_idle() {
            state.due_at = None;
            state.is_running = true;
            self.started.notify_one();
        }
    }

    /// Why the machine takes no new run.
    pub fn refusal(&self) -> Option<String> {
        let state = lock(&self.state);
        state.problem.clone().or_else(|| state.is_running.then(|| "the operator's check is running".to_owned()))
    }

    pub fn add_to(&self, report: &mut HostReport) {
        let state = lock(&self.state);
        report.check = state.problem.as_ref().map(|why| Severity::Transient.because(why));
        report.is_checking = state.is_running;
    }

    async fn execute(&self) {
        // If the backend restarts before a pass is recorded, it checks again.
        let _ = std::fs::remove_file(self.runs_dir.join(PASSED));
        let result = tool::run_logged(&self.command, &self.runs_dir.join(LOG), self.timeout).await;
        if result.is_ok() {
            let _ = std::fs::write(self.runs_dir.join(PASSED), clock::boot_id());
        }

        let mut state = lock(&self.state);
        *state = match result {
            Ok(()) => State::default(),
            Err(what) => State {
                due_at: Some(Instant::now() + RETRY_PAUSE * 2_u32.pow(state.failures.min(6))),
                is_running: false,
                problem: Some(format!("the operator's check {what}")),
                failures: state.failures + 1,
            },
        };
    }
}

impl Runs {
    pub(super) fn start_due_check(&self) {
        // The lock keeps a submission from taking chips meanwhile.
        let runs = lock(&self.runs);
        let is_idle = || runs.values().all(|run| run.shares.is_empty() || matches!(run.state, RunState::Ended(_)));
        self.check.start_if_due(Instant::now(), is_idle);
    }

    /// Executes each check that is started.
    pub(super) async fn keep_checked(self: Arc<Self>) {
        if self.check.command.is_empty() {
            return;
        }
        loop {
            match tokio::time::timeout(POLL_INTERVAL, self.check.started.notified()).await {
                Ok(()) => self.check.execute().await,
                Err(_) => self.start_due_check(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path, script: &str, timeout_ms: u64) -> OperatorCheck {
        let mut options = DeviceOptions::default();
        options.check_command = ["sh", "-c", script, dir.to_str().unwrap()].map(str::to_owned).into();
        options.check_timeout_ms = timeout_ms;

        let check = OperatorCheck::new(&options, dir);
        check.start_if_due(Instant::now(), || true);
        check
    }

    #[tokio::test]
    async fn it_runs_once_per_boot_and_on_request_and_is_repeated_until_it_passes() {
        let dir = tempfile::tempdir().unwrap();
        let restart = || open(dir.path(), "! cat \"$0/fault\"", 600_000);
        let check = restart();
        assert!(check.refusal().is_some());
        check.execute().await;
        assert_eq!([check.refusal(), restart().refusal()], [None, None]);

        std::fs::write(dir.path().join("fault"), "Deployment: Pass\n| Memory | Fail - GPU: 3 |\n+---+\n").unwrap();
        check.request();
        check.start_if_due(Instant::now(), || false);
        assert_eq!(check.refusal(), None, "it waits for the chips");
        check.start_if_due(Instant::now(), || true);
        check.execute().await;
        assert!(check.refusal().unwrap().contains("Fail - GPU: 3"));
        assert!(restart().refusal().is_some());

        std::fs::remove_file(dir.path().join("fault")).unwrap();
        check.start_if_due(Instant::now() + RETRY_PAUSE, || true);
        assert!(lock(&check.state).is_running);
        check.execute().await;
        assert_eq!(check.refusal(), None);

        std::fs::write(dir.path().join(PASSED), "an earlier boot").unwrap();
        assert!(restart().refusal().is_some());
    }

    #[tokio::test]
    async fn a_check_that_hangs_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let check = open(dir.path(), "sleep 600", 1);
        check.execute().await;
        assert!(check.refusal().unwrap().contains("did not end"));
    }
}
