//! The plugin host's calls to the runner gateway, for runs whose job executes `causeway-runner`.

use adapter_contract::contract::{AdapterError, RunKey, RunRequest, RunState};
use adapter_contract::job::RunOptions;
use adapter_runner::RunnerGateway;
use adapter_runner::gateway::GatewayView;
use cpi::reason::ReasonCode;
use std::sync::Arc;
use std::time::Duration;

/// How long a job may stay alive on the platform after its runner reported, before it is cancelled again.
const JOB_EXIT_GRACE: Duration = Duration::from_secs(15);

/// Whether the run's submission was ever acknowledged. If not, a job that has ended is an earlier one with the same tag.
pub(super) fn exists(view: &GatewayView, platform: Option<&RunState>) -> bool {
    let is_job_alive = platform.is_some_and(|state| !matches!(state, RunState::Ended(_)));
    view.submitted || view.known_runner || is_job_alive || matches!(view.state, RunState::Ended(_))
}

/// Whether the platform shows a live job for an ended or removed run. A controller that lost its state may restart a
/// job.
pub(super) fn is_orphaned_job(view: Option<&GatewayView>, platform: &RunState) -> bool {
    if matches!(platform, RunState::Ended(_)) {
        return false;
    }
    view.is_none_or(|view| matches!(view.state, RunState::Ended(_)) && view.silent_for > JOB_EXIT_GRACE)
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

/// Reports the state of a run's job, on a blocking thread.
pub(super) async fn report_job(
    gateway: &Arc<RunnerGateway>,
    key: RunKey,
    state: Option<RunState>,
) -> Result<(), AdapterError> {
    blocking(gateway, move |gateway| gateway.report_job(&key, state)).await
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
    use adapter_contract::contract::without_program;
    use cpi::reason::Reason;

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

    #[test]
    fn an_unacknowledged_run_exists_only_while_its_job_is_alive() {
        let asked = GatewayView { known_runner: false, submitted: false, ..view(RunState::Starting) };
        assert!(!exists(&asked, None) && !exists(&asked, Some(&ended(Some(0), None))));
        assert!(exists(&asked, Some(&RunState::Starting)) && exists(&view(RunState::Running), None));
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
