//! Repeats requests that a rate limit or admission control refused. The node refuses them before they have any effect.

use crate::exit::CliError;
use node_api::problem::{Code, Problem};
use std::time::Duration;
use tokio::time::Instant;

/// A longer wait is reported to the user instead.
const WAIT_MAX: Duration = Duration::from_secs(10);

fn is_refused_early(problem: &Problem) -> bool {
    let needs_admission = ["/v1/tasks", "/v1/tasks:quote", "/v1/plans"].contains(&problem.instance.as_str());
    problem.code == Code::RateLimited.text() || (needs_admission && problem.code == Code::Busy.text())
}

/// Calls `request` again after each `Retry-After` that ends within `timeout`. An exceeded quota, which has a reason
/// code, is not retried.
pub(crate) async fn retrying<T, F: Future<Output = Result<T, CliError>>>(
    timeout: Duration,
    request: impl Fn() -> F,
) -> Result<T, CliError> {
    let began = Instant::now();
    loop {
        let problem = match request().await {
            Err(CliError::Problem(problem)) if is_refused_early(&problem) => problem,
            other => return other,
        };
        let wait = Duration::from_secs(problem.retry_after_s.unwrap_or(1).max(1));
        if problem.reason.is_some() || began.elapsed().saturating_add(wait) > timeout.min(WAIT_MAX) {
            return Err(CliError::Problem(problem));
        }
        tokio::time::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::reason::ReasonCode;
    use node_api::problem::ApiError;

    #[tokio::test(start_paused = true)]
    async fn only_short_waits_for_a_rate_limit_or_admission_are_retried() {
        let limited = |seconds| ApiError { retry_after_s: Some(seconds), ..ApiError::new(Code::RateLimited, "") };
        for (error, attempts, hint) in [
            (limited(3), 4, "Retry in 3 s."),
            (limited(u64::MAX), 1, "Retry in"),
            (limited(1).reason(ReasonCode::QuotaExceeded), 1, ReasonCode::QuotaExceeded.next_step()),
            (ApiError { retry_after_s: Some(3), ..ApiError::new(Code::Busy, "") }, 4, "Retry in 3 s."),
            (ApiError::new(Code::Timeout, ""), 1, Code::Timeout.hint()),
        ] {
            let calls = std::cell::Cell::new(0);
            let request = || async {
                calls.set(calls.get() + 1);
                Err::<(), _>(CliError::Problem(Box::new(error.clone().into_problem("/v1/tasks", String::new(), ""))))
            };
            let refused = retrying(Duration::from_secs(35), request).await.unwrap_err();
            assert_eq!(calls.get(), attempts, "{error:?}");
            assert!(refused.hint().unwrap().starts_with(hint), "{refused:?}");
        }
    }
}
