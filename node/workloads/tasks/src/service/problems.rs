//! Maps the errors of the task service to API problems.

use super::TaskError;
use crate::negotiation::HandleError;
use cpi::reason::ReasonCode;
use node_api::problem::{ApiError, Code, FieldError};
use node_runs::logs::ReadLogError;

impl From<HandleError> for ApiError {
    fn from(error: HandleError) -> Self {
        match error {
            HandleError::Busy => Self::new(Code::Busy, error.to_string()).reason(ReasonCode::Busy),
            HandleError::Stopped => Self::new(Code::Unavailable, error.to_string()),
        }
    }
}

impl From<TaskError> for ApiError {
    fn from(error: TaskError) -> Self {
        let detail = error.to_string();
        match error {
            TaskError::NotFound { .. } => Self::new(Code::NotFound, detail),
            TaskError::NoLog { .. } => Self::new(Code::NotFound, detail)
                .hint("`causeway task status` lists the task's runs, and how each ended."),
            TaskError::Unnamed(_) => Self::new(Code::NotFound, detail),
            TaskError::Ambiguous(_) => Self::parameter("id", detail),
            TaskError::NoRetry(_) => Self::new(Code::Conflict, detail),
            TaskError::Run { .. } => Self::parameter("run", detail),
            TaskError::Invalid(errors) => {
                Self::from(errors).hint("Change what the error names, and submit the task again.")
            }
            TaskError::TooLong { .. } => Self::new(Code::TooLarge, detail).reason(ReasonCode::InvalidTask),
            TaskError::Filter(error) => error.into(),
            TaskError::InputMissing { path, .. } => {
                Self::field(FieldError::new(format!("inputs.{path}"), detail)).reason(ReasonCode::InputLost)
            }
            TaskError::KeyReused { .. } | TaskError::KeyOutlives { .. } => Self::new(Code::IdempotencyMismatch, detail),
            TaskError::Expired { .. } => Self::new(Code::NotFound, detail)
                .hint("Run the task again. `causeway result keep` keeps the files of a task longer."),
            TaskError::Key => Self::parameter("Idempotency-Key", detail),
            TaskError::Refused(reason) if reason.code == ReasonCode::QuotaExceeded => node_api::quotas::refusal(reason),
            // The general sentences of these two codes name causes that need not apply to a submission.
            TaskError::Refused(reason) if reason.code == ReasonCode::OfferExpired && !reason.detail.is_empty() => {
                Self::new(Code::Conflict, reason.detail)
                    .reason(reason.code)
                    .hint("A plan creates at most one task, and expires. Create a new one with `causeway task plan`.")
            }
            TaskError::Refused(reason) if reason.code == ReasonCode::OriginUnreachable => {
                Self::new(Code::Unavailable, reason.detail)
                    .reason(reason.code)
                    .hint("Send the request to the region that the key names. A new key would create another task.")
            }
            TaskError::Refused(reason) if reason.code == ReasonCode::RegionDraining => {
                Self::new(Code::Unavailable, reason.detail).hint("Use another region, and notify this one's operator.")
            }
            TaskError::Refused(reason) => reason.into(),
            TaskError::OriginExcluded(_) => Self::new(Code::Refused, detail)
                .reason(ReasonCode::ResidencyViolated)
                .hint("Use an account in a region that meets the restrictions, or change them."),
            TaskError::PageToken => Self::new(Code::InvalidPageToken, detail),
            TaskError::Gone => Self::new(Code::Gone, detail),
            TaskError::Driver(error) => error.into(),
            TaskError::Records(error) => {
                tracing::error!(%error, "failed to read task records");
                Self::new(Code::Internal, detail)
            }
            TaskError::Log(ReadLogError::Peer { .. } | ReadLogError::Answer { .. }) => {
                Self::new(Code::Unavailable, detail).reason(ReasonCode::PeerUnreachable)
            }
            TaskError::Log(ReadLogError::Refused(_)) => Self::new(Code::Unavailable, detail),
            TaskError::State { .. } => Self::parameter("state", detail),
            TaskError::Space(error) => error.into(),
            TaskError::Disk(error) => match adapter_files::store::ReadError::find(&error) {
                Some(cause) => node_artifacts::reads::problem("a file of the task", cause),
                None => Self::new(Code::DiskFull, detail).reason(ReasonCode::DiskFull),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::reason::Reason;

    #[test]
    fn a_used_plan_or_a_foreign_key_is_reported_with_its_own_cause() {
        for code in [ReasonCode::OfferExpired, ReasonCode::OriginUnreachable] {
            let reason = Reason::new(code, "the cause");
            let (general, error) = (ApiError::from(reason.clone()), ApiError::from(TaskError::Refused(reason)));
            assert_eq!((error.code, error.reason), (general.code, general.reason));
            assert_eq!(error.detail, "the cause");
            assert!(error.hint.is_some());
        }
    }
}
