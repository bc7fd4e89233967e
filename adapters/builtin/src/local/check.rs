//! The operator's own check of the machine, such as `dcgmi diag`. It needs the chips to itself.
//!
//! A *required* check runs after a boot, when the node asks for it, and again until it passes. It starts while no run has
//! chips, and the machine takes no run meanwhile.
//!
//! A *periodic* check runs on a machine without runs, and yields: the machine stays open, and a run that arrives
//! interrupts it. An interrupted check has no result, and stays due.

use super::known::{Runs, lock};
use super::{DeviceOptions, clock, shutdown};
use adapter_contract::contract::{AdapterError, RunState};
use adapter_contract::host::{HostReport, Problem, Severity};
use adapter_machine::tool;
use adapter_machine::tool::CommandError;
use cpi::reason::ReasonCode;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// In the runs folder: the id of the boot in which the latest check passed, and that check's output.
const PASSED: &str = "check.passed";
const LOG: &str = "check.log";
/// The pause before a failed check is repeated. It doubles, up to about an hour.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a machine must be idle before a periodic check, so that none starts between two tasks of a queue.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// How long one submission waits for an interrupted check. The node's six tries outlast the check's 30 s to stop.
const YIELD_WAIT: Duration = Duration::from_millis(4500);
/// `EX_TEMPFAIL` of `sysexits.h`: the check could not examine the machine.
const EXIT_INCONCLUSIVE: i32 = 75;

pub(super) struct OperatorCheck {
    /// Empty if the machine has no check.
    command: Vec<String>,
    timeout: Duration,
    /// 0 if there are no periodic checks.
    interval_ms: u64,
    runs_dir: PathBuf,
    state: Mutex<State>,
    started: Notify,
    ended: Notify,
}

struct State {
    required_at: Option<Instant>,
    periodic_at: Option<Instant>,
    /// When the machine last had a run, or was offered one.
    busy_at: Instant,
    running: Option<Running>,
    problem: Option<Problem>,
    failures: u32,
}

struct Running {
    is_periodic: bool,
    interrupt: CancellationToken,
}

/// What the machine's runs use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    Idle,
    WithoutChips,
    WithChips,
}

impl State {
    fn is_running_required(&self) -> bool {
        self.running.as_ref().is_some_and(|running| !running.is_periodic)
    }

    /// Returns whether a periodic check has yet to stop.
    fn interrupt_periodic(&mut self) -> bool {
        self.busy_at = Instant::now();

        let Some(running) = self.running.as_ref().filter(|running| running.is_periodic) else { return false };
        running.interrupt.cancel();
        true
    }
}

/// The time until the next periodic check. The phase follows from the boot's random id, so a pool's checks are spread
/// over the whole interval, and a restart of the worker does not move them.
fn until_next_period(boot_id: &str, boot_ms: u64, interval_ms: u64) -> Option<Duration> {
    let mut hasher = DefaultHasher::new();
    boot_id.hash(&mut hasher);

    let phase_ms = hasher.finish().checked_rem(interval_ms)?;
    Some(Duration::from_millis(interval_ms - (boot_ms + phase_ms) % interval_ms))
}

fn next_period(interval_ms: u64) -> Option<Instant> {
    until_next_period(clock::boot_id(), clock::boot_ms(), interval_ms).map(|wait| Instant::now() + wait)
}

impl OperatorCheck {
    pub fn new(options: &DeviceOptions, runs_dir: &Path) -> Self {
        let has_passed = std::fs::read_to_string(runs_dir.join(PASSED)).is_ok_and(|boot| boot == clock::boot_id());
        let has_check = !options.check_command.is_empty();
        let state = State {
            required_at: (has_check && !has_passed).then(Instant::now),
            periodic_at: next_period(options.check_interval_ms).filter(|_| has_check),
            busy_at: Instant::now(),
            running: None,
            problem: None,
            failures: 0,
        };

        Self {
            command: options.check_command.clone(),
            timeout: Duration::from_millis(options.check_timeout_ms),
            interval_ms: options.check_interval_ms,
            runs_dir: runs_dir.to_owned(),
            state: Mutex::new(state),
            started: Notify::new(),
            ended: Notify::new(),
        }
    }

    /// Requires a check. One that is running counts, and no longer yields.
    pub fn request(&self) {
        if self.command.is_empty() {
            return;
        }

        let mut state = lock(&self.state);
        match state.running.as_mut().filter(|running| !running.interrupt.is_cancelled()) {
            Some(running) => running.is_periodic = false,
            None => state.required_at = Some(Instant::now()),
        }
    }

    fn start_if_due(&self, now: Instant, load: Load) {
        let mut state = lock(&self.state);
        if load != Load::Idle {
            state.busy_at = now;
        }

        let idle_time = IDLE_TIME.min(Duration::from_millis(self.interval_ms));
        let is_required = state.required_at.is_some_and(|at| at <= now) && load != Load::WithChips;
        let is_periodic = state.required_at.is_none()
            && state.periodic_at.is_some_and(|at| at <= now && state.busy_at + idle_time <= now);

        if state.running.is_none() && (is_required || is_periodic) {
            state.required_at = None;
            state.running = Some(Running { is_periodic, interrupt: CancellationToken::new() });
            self.started.notify_one();
        }
    }

    /// Interrupts a periodic check for a run that has arrived, and waits a few seconds for it to stop.
    pub async fn yield_to_run(&self) -> Result<(), AdapterError> {
        let ended = self.ended.notified();
        let is_stopping = lock(&self.state).interrupt_periodic();
        if is_stopping {
            let _ = tokio::time::timeout(YIELD_WAIT, ended).await;
        }
        self.admit_run()
    }

    /// Fails if no run may start now. The node repeats the submission if a periodic check is only slow to stop.
    pub fn admit_run(&self) -> Result<(), AdapterError> {
        if lock(&self.state).interrupt_periodic() {
            return Err(AdapterError::passing(ReasonCode::PoolCordoned, "the machine's periodic check is stopping"));
        }
        self.refusal().map_or(Ok(()), |why| Err(AdapterError::fatal(ReasonCode::PoolCordoned, why)))
    }

    /// Why the machine takes no new run.
    pub fn refusal(&self) -> Option<String> {
        let state = lock(&self.state);
        let failure = state.problem.as_ref().map(|problem| problem.detail.clone());
        failure.or_else(|| state.is_running_required().then(|| "the operator's check is running".to_owned()))
    }

    pub fn add_to(&self, report: &mut HostReport) {
        let state = lock(&self.state);
        report.check.clone_from(&state.problem);
        report.is_checking = state.is_running_required();
    }

    async fn execute(&self) {
        let Some(interrupt) = lock(&self.state).running.as_ref().map(|running| running.interrupt.clone()) else {
            return;
        };

        // If the backend restarts before the end is recorded, it checks again.
        let _ = std::fs::remove_file(self.runs_dir.join(PASSED));
        let result = tool::run_logged(&self.command, &self.runs_dir.join(LOG), self.timeout, &interrupt).await;

        // A periodic check starts only on a machine that has passed.
        if matches!(result, Ok(()) | Err(CommandError::Interrupted)) {
            let _ = std::fs::write(self.runs_dir.join(PASSED), clock::boot_id());
        }
        self.record(result);
        self.ended.notify_waiters();
    }

    fn record(&self, result: Result<(), CommandError>) {
        // A shutdown stops the daemons that a check uses.
        let is_shutting_down = shutdown::is_announced(&self.runs_dir);

        let mut state = lock(&self.state);
        let was_periodic = state.running.take().is_some_and(|running| running.is_periodic);
        match result {
            Err(CommandError::Interrupted) => {}
            Ok(()) => {
                state.problem = None;
                state.failures = 0;
                state.periodic_at = next_period(self.interval_ms);
            }
            Err(error) => {
                let found_fault = matches!(&error, CommandError::Failed { status, .. }
                    if status.code().is_some_and(|code| code != EXIT_INCONCLUSIVE));
                let severity = match &state.problem {
                    Some(earlier) => earlier.severity,
                    None if was_periodic && found_fault && !is_shutting_down => Severity::Broken,
                    None => Severity::Transient,
                };

                state.problem = Some(severity.because(format!("the operator's check {error}")));
                state.required_at = Some(Instant::now() + RETRY_PAUSE * 2_u32.pow(state.failures.min(6)));
                state.failures += 1;
            }
        }
    }
}

impl Runs {
    pub(super) fn start_due_check(&self) {
        // The lock keeps a submission from taking chips meanwhile.
        let runs = lock(&self.runs);
        let active = runs.values().filter(|run| !matches!(run.state, RunState::Ended(_)));
        let load = match active.map(|run| run.shares.len()).max() {
            None => Load::Idle,
            Some(0) => Load::WithoutChips,
            Some(_) => Load::WithChips,
        };
        self.check.start_if_due(Instant::now(), load);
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

    const DAY: Duration = Duration::from_secs(86_400);

    fn open(dir: &Path, script: &str, timeout_ms: u64) -> OperatorCheck {
        let mut options = DeviceOptions::default();
        options.check_command = ["sh", "-c", script, dir.to_str().unwrap()].map(str::to_owned).into();
        options.check_timeout_ms = timeout_ms;
        options.check_interval_ms = DAY.as_millis() as u64;

        let check = OperatorCheck::new(&options, dir);
        check.start_if_due(Instant::now(), Load::Idle);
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
        check.start_if_due(Instant::now(), Load::WithChips);
        assert_eq!(check.refusal(), None, "it waits for the chips");
        check.start_if_due(Instant::now(), Load::Idle);
        check.execute().await;
        assert!(check.refusal().unwrap().contains("Fail - GPU: 3"));
        assert!(restart().refusal().is_some());

        std::fs::remove_file(dir.path().join("fault")).unwrap();
        check.start_if_due(Instant::now() + RETRY_PAUSE, Load::Idle);
        assert!(lock(&check.state).is_running_required());
        check.execute().await;
        assert_eq!(check.refusal(), None);

        std::fs::write(dir.path().join(PASSED), "an earlier boot").unwrap();
        assert!(restart().refusal().is_some());
    }

    #[tokio::test]
    async fn a_check_that_hangs_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let check = open(dir.path(), "exec sleep 600", 1);
        check.execute().await;
        assert!(check.refusal().unwrap().contains("did not end"));
    }

    /// A machine that has passed after its boot, a day later.
    fn begin_periodic(dir: &Path, script: &str) -> OperatorCheck {
        std::fs::write(dir.join(PASSED), clock::boot_id()).unwrap();
        let check = open(dir, script, 600_000);

        let later = Instant::now() + DAY;
        for (at, load) in [(later, Load::WithoutChips), (later + IDLE_TIME / 2, Load::Idle)] {
            check.start_if_due(at, load);
            assert!(lock(&check.state).running.is_none());
        }
        check.start_if_due(later + IDLE_TIME, Load::Idle);
        assert!(lock(&check.state).running.is_some());
        check
    }

    fn report_of(check: &OperatorCheck) -> HostReport {
        let mut report = HostReport::default();
        check.add_to(&mut report);
        report
    }

    #[tokio::test]
    async fn a_periodic_check_leaves_the_machine_open_and_yields_to_a_run_without_blame() {
        let dir = tempfile::tempdir().unwrap();
        let script = "cd \"$0\"; trap ': > stopped; exit 203' TERM; : > began; while :; do sleep 0.1; done";
        let check = begin_periodic(dir.path(), script);

        let arrival = async {
            timing::until!(dir.path().join("began").exists(), "the check to begin");
            assert_eq!(report_of(&check), HostReport::default());

            assert!(check.admit_run().unwrap_err().retryable);
            while let Err(error) = check.yield_to_run().await {
                assert!(error.retryable);
            }
            assert!(dir.path().join("stopped").exists());
        };
        tokio::join!(check.execute(), arrival);

        assert_eq!(report_of(&check), HostReport::default());
        assert_eq!(open(dir.path(), script, 600_000).refusal(), None, "a restart needs no check");

        check.start_if_due(Instant::now() + DAY, Load::Idle);
        assert!(lock(&check.state).running.is_some(), "it is still due");
    }

    #[tokio::test]
    async fn only_a_periodic_check_that_finds_a_fault_quarantines() {
        for (script, severity) in [
            ("exit 0", None),
            ("exit 226", Some(Severity::Broken)),
            ("exit 75", Some(Severity::Transient)),
            ("kill -KILL $$", Some(Severity::Transient)),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let check = begin_periodic(dir.path(), script);
            check.execute().await;

            assert_eq!(report_of(&check).check.map(|problem| problem.severity), severity, "{script}");
            assert_eq!(check.admit_run().is_ok(), severity.is_none());
        }
    }

    #[test]
    fn a_requested_check_does_not_yield() {
        let dir = tempfile::tempdir().unwrap();
        let check = begin_periodic(dir.path(), "exit 0");
        check.request();

        assert!(report_of(&check).is_checking);
        assert!(!check.admit_run().unwrap_err().retryable);
    }

    #[test]
    fn the_checks_of_a_pool_are_spread_over_the_interval() {
        let wait_ms = |boot: &str, boot_ms| until_next_period(boot, boot_ms, 10_000).unwrap().as_millis() as u64;

        let mut by_second = [0; 10];
        for machine in 0..1000 {
            by_second[(wait_ms(&machine.to_string(), 0) - 1) as usize / 1000] += 1;
        }
        assert!(by_second.iter().all(|count| *count < 200), "{by_second:?}");

        assert_eq!(wait_ms("a", wait_ms("a", 0)), 10_000);
        assert_eq!(until_next_period("a", 0, 0), None);
    }
}
