//! Runs that the platform only starts: the job executes `causeway-runner`, which reports to the node's runner gateway.

use adapter_contract::contract::{AdapterError, RunRequest};
use adapter_contract::ticket::{DIR_VARIABLE, RunnerTicket};
use cpi::reason::Reason;

/// Length of the prefix used to detect a token in an error message.
const TOKEN_PREFIX_LEN: usize = 8;

/// The runner's location on the platform's machines or in its images.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Runner {
    /// Path of the executable.
    pub(super) path: String,
    /// Parent of the run directories. Defaults to the platform's temporary directory.
    pub(super) run_dir: Option<String>,
}

impl Runner {
    /// Rewrites `request` to start the runner with its ticket. The runner gateway supplies the command, files, volumes
    /// and lease.
    pub(super) fn job(&self, request: RunRequest, ticket: &RunnerTicket) -> RunRequest {
        let max_runtime_ms = request.max_runtime_ms.saturating_add(ticket.linger_ms);
        let mut job = request;
        job.command = vec![self.path.clone()];
        job.env = ticket.variables_for(&job).into_iter().collect();
        if let Some(dir) = &self.run_dir {
            job.env.insert(DIR_VARIABLE.to_owned(), dir.clone());
        }
        job.inputs.clear();
        job.outputs.clear();
        job.volumes.clear();
        job.max_runtime_ms = max_runtime_ms;
        // The lease is never renewed on the platform.
        job.lease_ttl_ms = max_runtime_ms;
        job.freeze_on_lapse = false;
        job
    }
}

/// Redacts the ticket's token from `error`. A platform may echo the request, truncated at any point.
pub(super) fn without_token(error: AdapterError, ticket: &RunnerTicket) -> AdapterError {
    let start = ticket.token.get(..TOKEN_PREFIX_LEN).unwrap_or(&ticket.token);
    let detail = &error.reason.detail;
    let Some(at) = detail.find(start).filter(|_| !start.is_empty()) else { return error };
    let detail = format!("{}(rest omitted: it contains the run's token)", &detail[..at]);
    AdapterError { retryable: error.retryable, reason: Reason::new(error.reason.code, detail) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::reason::ReasonCode;

    #[test]
    fn token_is_redacted_even_if_truncated() {
        let ticket = RunnerTicket {
            run: "run".to_owned(),
            url: "http://127.0.0.1:1".to_owned(),
            token: "0123456789abcdef".to_owned(),
            ca_pem: String::new(),
            linger_ms: 1,
        };
        for (message, shown) in [
            ("no room", "no room"),
            ("bad: 0123456789abcdef, sorry", "bad: (rest omitted: it contains the run's token)"),
            ("bad: 0123456789…", "bad: (rest omitted: it contains the run's token)"),
        ] {
            let error = without_token(AdapterError::passing(ReasonCode::Busy, message), &ticket);
            assert_eq!((error.retryable, error.reason.detail.as_str()), (true, shown));
        }
    }
}
