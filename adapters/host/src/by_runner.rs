//! Merges the platform's and the runner gateway's views of a run whose job executes `causeway-runner`.
//!
//! The gateway is authoritative for whatever the runner reported: logs, outputs and the command's result. The platform
//! is authoritative for what a runner cannot report: that its job is gone, and why. A run that the platform does not
//! know, or has queued again, and whose runner is disconnected counts as lost after a timeout.

use adapter_contract::contract::{AdapterError, RunEnd, RunKey, RunRequest, RunState, without_program};
use adapter_contract::job::RunOptions;
use adapter_runner::RunnerGateway;
use adapter_runner::gateway::GatewayView;
use cpi::reason::{Fault, Reason, ReasonCode};
use std::sync::Arc;
use std::time::Duration;

/// How long a connected runner may keep reporting after the platform declares its job gone.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a job may stay alive on the platform after its runner reported, before it is cancelled again.
const JOB_EXIT_GRACE: Duration = Duration::from_secs(15);

/// The merged state of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Stands(RunState),
    /// The run has ended, and the gateway has not recorded that yet.
    Over(RunEnd),
    /// No run has this key: its submission was never acknowledged.
    Unknown,
}

/// Merges the gateway's `view` with the `platform` state.
pub(super) fn judge(view: &GatewayView, platform: Option<&RunState>, lost_after: Duration) -> Verdict {
    if matches!(view.state, RunState::Ended(_)) || view.attended {
        return Verdict::Stands(view.state.clone());
    }
    match platform {
        // An earlier job with the same tag.
        Some(RunState::Ended(_)) if !view.submitted && !view.known_runner => Verdict::Unknown,
        Some(RunState::Ended(end)) => Verdict::Over(ended_by_platform(view, end)),
        // The timeout allows for a platform whose state lags behind its jobs.
        Some(RunState::Starting) if view.known_runner && view.silent_for >= lost_after => {
            let code = if view.cancelled { ReasonCode::Cancelled } else { ReasonCode::RunLost };
            Verdict::Over(without_program(Reason::new(code, "the platform put the job back in its queue")))
        }
        Some(_) => Verdict::Stands(view.state.clone()),
        None if !view.submitted && !view.known_runner => Verdict::Unknown,
        None if view.silent_for < lost_after => Verdict::Stands(view.state.clone()),
        None => {
            let (code, detail) = if view.cancelled {
                (ReasonCode::Cancelled, "the platform no longer knows the job")
            } else {
                (ReasonCode::RunLost, "the platform does not know the job, and its runner is not reporting")
            };
            Verdict::Over(without_program(Reason::new(code, detail)))
        }
    }
}

/// Derives the result of a run whose job ended without a report from its runner.
fn ended_by_platform(view: &GatewayView, end: &RunEnd) -> RunEnd {
    let mut end = end.clone();
    let reported = end.reason.clone();
    let detail = reported.as_ref().map(|reason| reason.detail.clone()).unwrap_or_default();
    end.outputs.clear();
    end.reason = Some(match reported.map(|reason| reason.code) {
        _ if view.cancelled => Reason::new(ReasonCode::Cancelled, detail),
        // Only the platform can know these reasons.
        Some(
            code @ (ReasonCode::Cancelled
            | ReasonCode::TimeLimit
            | ReasonCode::Oom
            | ReasonCode::RunLost
            | ReasonCode::DeadlinePassed
            | ReasonCode::QuotaExceeded),
        ) => Reason::new(code, detail),
        Some(code) if view.state == RunState::Starting && is_refusal(code) => Reason::new(code, detail),
        // NVIDIA's container hook reports a driver that is too old for the image only in its message.
        _ if !view.known_runner && detail.contains("nvidia-container-cli: requirement error") => {
            Reason::new(ReasonCode::ChipUnavailable, detail)
        }
        _ if !view.known_runner => {
            let code = end.exit_code.map(|code| format!(" with exit code {code}")).unwrap_or_default();
            Reason::new(ReasonCode::StartFailed, format!("the job ended{code} before its runner reported {detail}"))
        }
        _ => Reason::new(ReasonCode::RunLost, format!("the job ended without a report from its runner {detail}")),
    });
    // The job's exit status is the runner's, not the command's.
    (end.exit_code, end.signal) = (None, None);
    end
}

/// Whether `code` says why the platform did not start a job, as opposed to how the job's script ended.
fn is_refusal(code: ReasonCode) -> bool {
    matches!(code.fault(), Fault::Provider | Fault::Federation) || code == ReasonCode::ImageMissing
}

/// Whether the platform shows a live job for an ended or removed run. A controller that lost its state may restart a
/// job.
pub(super) fn is_orphaned_job(view: Option<&GatewayView>, platform: &RunState) -> bool {
    if matches!(platform, RunState::Ended(_)) {
        return false;
    }
    view.is_none_or(|view| matches!(view.state, RunState::Ended(_)) && view.silent_for > JOB_EXIT_GRACE)
}

/// Waits until no runner is connected for the run, or until a timeout.
pub(super) async fn until_parted(gateway: &RunnerGateway, adapter: &str, key: &RunKey) {
    let deadline = tokio::time::Instant::now() + FINAL_REPORT_TIMEOUT;
    loop {
        let moved = gateway.moved();
        tokio::pin!(moved);
        moved.as_mut().enable();
        let attended = gateway.view(adapter, key).is_some_and(|view| view.attended);
        if !attended || tokio::time::timeout_at(deadline, moved).await.is_err() {
            return;
        }
    }
}

/// Records a new run. Uses a blocking thread, because it syncs to disk.
pub(super) async fn accept(
    gateway: &Arc<RunnerGateway>,
    adapter: &str,
    request: &RunRequest,
    options: RunOptions,
) -> Result<(), AdapterError> {
    let (adapter, request) = (adapter.to_owned(), request.clone());
    blocking(gateway, move |gateway| gateway.accept_job(&adapter, &request, &options)).await
}

/// Marks a run as submitted, on a blocking thread.
pub(super) async fn submitted(gateway: &Arc<RunnerGateway>, key: RunKey) -> Result<(), AdapterError> {
    blocking(gateway, move |gateway| gateway.submitted(&key)).await
}

/// Removes a run, on a blocking thread.
pub(super) async fn remove(gateway: &Arc<RunnerGateway>, key: RunKey) -> Result<(), AdapterError> {
    blocking(gateway, move |gateway| gateway.remove(&key)).await
}

/// Records a run's result, on a blocking thread.
pub(super) async fn write(gateway: &Arc<RunnerGateway>, key: RunKey, end: RunEnd) -> Result<(), AdapterError> {
    blocking(gateway, move |gateway| gateway.settle(&key, end)).await
}

async fn blocking(
    gateway: &Arc<RunnerGateway>,
    work: impl FnOnce(&RunnerGateway) -> Result<(), AdapterError> + Send + 'static,
) -> Result<(), AdapterError> {
    let gateway = Arc::clone(gateway);
    let done = tokio::task::spawn_blocking(move || work(&gateway)).await;
    done.unwrap_or_else(|error| Err(AdapterError::passing(ReasonCode::Internal, error.to_string())))
}

/// Waits until the run has ended or been removed, for at most `within`.
pub(super) async fn until_ended(gateway: &RunnerGateway, adapter: &str, key: &RunKey, within: Duration) {
    let deadline = tokio::time::Instant::now() + within;
    loop {
        let moved = gateway.moved();
        tokio::pin!(moved);
        moved.as_mut().enable();
        let over = gateway.view(adapter, key).is_none_or(|view| matches!(view.state, RunState::Ended(_)));
        if over || tokio::time::timeout_at(deadline, moved).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: Duration = Duration::from_secs(60);

    fn view(state: RunState) -> GatewayView {
        GatewayView {
            state,
            attended: false,
            known_runner: true,
            submitted: true,
            cancelled: false,
            silent_for: Duration::ZERO,
        }
    }

    fn ended(code: Option<i32>, reason: Option<ReasonCode>) -> RunState {
        let mut end = without_program(Reason::new(ReasonCode::Internal, ""));
        (end.exit_code, end.reason) = (code, reason.map(Into::into));
        RunState::Ended(end)
    }

    fn over(view: &GatewayView, platform: Option<&RunState>) -> Option<ReasonCode> {
        match judge(view, platform, LOST) {
            Verdict::Over(end) => end.reason.map(|reason| reason.code),
            _ => None,
        }
    }

    #[test]
    fn the_runners_report_takes_precedence() {
        let reported = view(ended(Some(7), Some(ReasonCode::ExitNonzero)));
        for platform in [None, Some(RunState::Running), Some(ended(Some(0), None))] {
            assert_eq!(judge(&reported, platform.as_ref(), LOST), Verdict::Stands(reported.state.clone()));
        }
        let speaks = GatewayView { attended: true, ..view(RunState::Frozen) };
        assert_eq!(judge(&speaks, Some(&ended(Some(0), None)), LOST), Verdict::Stands(RunState::Frozen));
    }

    #[test]
    fn the_platforms_reason_is_used_if_the_runner_is_silent() {
        let running = view(RunState::Running);
        for code in [ReasonCode::Oom, ReasonCode::TimeLimit, ReasonCode::Cancelled, ReasonCode::RunLost] {
            assert_eq!(over(&running, Some(&ended(None, Some(code)))), Some(code));
        }
        // The platform reports success, but the runner reported nothing.
        assert_eq!(over(&running, Some(&ended(Some(0), None))), Some(ReasonCode::RunLost));
        let never = GatewayView { known_runner: false, ..view(RunState::Starting) };
        assert_eq!(over(&never, Some(&ended(Some(127), Some(ReasonCode::ExitNonzero)))), Some(ReasonCode::StartFailed));
        let cancelled = GatewayView { cancelled: true, ..view(RunState::Running) };
        assert_eq!(over(&cancelled, Some(&ended(Some(143), None))), Some(ReasonCode::Cancelled));
    }

    #[test]
    fn a_run_that_the_platform_forgot_is_lost_after_a_while() {
        let mut running = view(RunState::Running);
        assert_eq!(judge(&running, None, LOST), Verdict::Stands(RunState::Running));
        running.silent_for = LOST;
        assert_eq!(over(&running, None), Some(ReasonCode::RunLost));
        let asked = GatewayView { known_runner: false, submitted: false, ..view(RunState::Starting) };
        assert_eq!(judge(&asked, None, LOST), Verdict::Unknown);
        assert_eq!(judge(&asked, Some(&ended(Some(0), None)), LOST), Verdict::Unknown);
    }

    #[test]
    fn a_job_that_is_pending_again_after_its_runner_reported_is_lost() {
        let mut requeued = view(RunState::Running);
        assert_eq!(over(&requeued, Some(&RunState::Starting)), None);
        requeued.silent_for = LOST;
        assert_eq!(over(&requeued, Some(&RunState::Starting)), Some(ReasonCode::RunLost));
        assert_eq!(over(&requeued, Some(&RunState::Running)), None);
        let queued = GatewayView { known_runner: false, state: RunState::Starting, ..requeued };
        assert_eq!(over(&queued, Some(&RunState::Starting)), None);
    }

    #[test]
    fn a_platforms_refusal_is_not_blamed_on_the_command() {
        let never = GatewayView { known_runner: false, ..view(RunState::Starting) };
        for code in [ReasonCode::NoCapacityNow, ReasonCode::BackendUnsupported, ReasonCode::NotPermitted] {
            assert_eq!(over(&never, Some(&ended(None, Some(code)))), Some(code));
        }
    }

    #[test]
    fn a_live_job_of_an_ended_run_is_detected() {
        let mut over = view(ended(None, Some(ReasonCode::Cancelled)));
        assert!(!is_orphaned_job(Some(&over), &RunState::Running));
        over.silent_for = JOB_EXIT_GRACE * 2;
        assert!(is_orphaned_job(Some(&over), &RunState::Starting) && is_orphaned_job(None, &RunState::Running));
        assert!(
            !is_orphaned_job(Some(&over), &ended(None, None))
                && !is_orphaned_job(Some(&view(RunState::Running)), &RunState::Running)
        );
    }
}
