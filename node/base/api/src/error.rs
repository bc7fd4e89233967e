//! Converts errors of the lower crates into API problems: a status, a stable code, a hint and the invalid fields.

use crate::problem::{ApiError, Code, FieldError};
use adapter_contract::{SwapError, UnknownPlugin};
use cpi::filter::FilterError;
use cpi::identifier::{CpiError, CpiErrorKind, CpiField};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocumentError;

impl From<CpiError> for ApiError {
    fn from(error: CpiError) -> Self {
        let field = FieldError {
            field: format!("cpi.{}", error.field),
            message: error.to_string(),
            offset: Some(u64::from(error.offset)),
            expected: Some(error.expected.clone().into_owned()),
        };
        let release = error.release.map_or_else(String::new, |n| format!(" by dictionary release {n}"));
        let hint = match (error.kind, error.field) {
            (CpiErrorKind::UnknownCode, CpiField::CpuModel | CpiField::Chips | CpiField::ChipModel) => {
                "`causeway dict get chips` lists the models. For any other, use a generic code such as GENCPU or GENGPU; \
                 if those are missing, run `causeway dict upgrade`."
                    .to_owned()
            }
            (CpiErrorKind::UnknownCode | CpiErrorKind::NotValidThen, _) => {
                "`causeway dict get` lists the dictionary's tables, and `causeway dict get TABLE` their codes.".to_owned()
            }
            _ => format!("Write it as expected{release}; `causeway id template` shows an example of every field."),
        };
        Self::field(field).hint(hint)
    }
}

impl From<FilterError> for ApiError {
    fn from(error: FilterError) -> Self {
        let mut problem = Self::new(Code::InvalidParameter, error.to_string());
        problem.field_errors.push(FieldError {
            field: "filter".to_owned(),
            message: error.to_string(),
            offset: Some(u64::from(error.offset)),
            expected: Some(error.expected.clone()),
        });
        match error.nearest {
            Some(nearest) => problem.hint(format!("Did you mean `{nearest}`?")),
            None => problem,
        }
    }
}

impl From<TaskDocumentError> for ApiError {
    fn from(error: TaskDocumentError) -> Self {
        let message = error.to_string();
        let code = match &error {
            TaskDocumentError::TooLarge { .. } => Code::TooLarge,
            TaskDocumentError::NotText { .. } => Code::MalformedBody,
            TaskDocumentError::Malformed { message, .. } if message.starts_with("invalid JSON") => Code::MalformedBody,
            _ => Code::Invalid,
        };
        let field = error.field().unwrap_or_default();
        let mut problem = Self::new(code, message.clone()).reason(ReasonCode::InvalidTask);
        problem.field_errors.push(FieldError::new(field, message));
        problem
    }
}

impl From<Vec<cpi::task::FieldError>> for ApiError {
    fn from(errors: Vec<cpi::task::FieldError>) -> Self {
        let detail = errors.first().map_or_else(String::new, ToString::to_string);
        let mut problem = Self::new(Code::Invalid, detail).reason(ReasonCode::InvalidTask);
        for error in errors {
            problem.field_errors.push(FieldError {
                message: error.to_string(),
                expected: error.nearest.clone(),
                field: error.field,
                offset: None,
            });
        }
        problem
    }
}

impl From<Reason> for ApiError {
    fn from(reason: Reason) -> Self {
        // Its general sentence and next step speak of the federation, but a project's own rule refuses with it too.
        if reason.code == ReasonCode::NotPermitted && !reason.detail.is_empty() {
            return Self::new(Code::Denied, reason.detail).reason(reason.code).hint("Ask someone who can allow it.");
        }

        // Its next step is for a task that waits, but here the client has to repeat its request.
        if reason.code == ReasonCode::WaitingForInputs {
            let hint = "The data is not lost. Retry later; the region's operator can run `causeway doctor`.";
            let error = Self::new(Code::Unavailable, reason.detail).reason(reason.code).hint(hint);
            return Self { retry_after_s: Some(5), ..error };
        }

        let code = match reason.code {
            ReasonCode::InvalidTask => Code::Invalid,
            ReasonCode::NotPermitted | ReasonCode::MemberSuspended => Code::Denied,
            ReasonCode::Busy => Code::Busy,
            ReasonCode::QuotaExceeded => Code::RateLimited,
            ReasonCode::DiskFull | ReasonCode::StagingFull => Code::DiskFull,
            ReasonCode::PlanChanged | ReasonCode::OfferExpired | ReasonCode::HoldLost | ReasonCode::Fenced => {
                Code::Conflict
            }
            ReasonCode::Internal => Code::Internal,
            ReasonCode::PeerUnreachable
            | ReasonCode::PeerTimeout
            | ReasonCode::OriginUnreachable
            | ReasonCode::NoQuorum
            | ReasonCode::AdapterDown => Code::Unavailable,
            _ => Code::Refused,
        };
        Self::new(code, reason.to_string()).reason(reason.code)
    }
}

impl From<consensus_registry::Refusal> for ApiError {
    fn from(refusal: consensus_registry::Refusal) -> Self {
        use consensus_registry::Refusal as R;
        let text = refusal.to_string();
        match refusal {
            R::Invalid { field, expected } => {
                let message = format!("expected {expected}");
                Self::field(FieldError { expected: Some(expected), ..FieldError::new(field, message) })
            }
            R::UnknownSigner | R::SignerNotActive { .. } => {
                Self::new(Code::Denied, text).reason(ReasonCode::NotPermitted)
            }
            R::ForeignEnterprise { enterprise, member } => {
                let command = format!("causeway member enterprises {member} --enterprise {enterprise}");
                let hint =
                    format!("at another member's node: `{command}`, and an `--enterprise` for each code to keep");
                Self::new(Code::Denied, text).reason(ReasonCode::NotPermitted).hint(hint)
            }
            R::OwnedByOther { .. } | R::Taken { .. } | R::InvitationUsed | R::Retired { .. } | R::LastMember => {
                Self::new(Code::Conflict, text)
            }
            R::RevisionMismatch { .. } => Self::new(Code::StaleRevision, text),
            R::NotFound { .. } => Self::new(Code::NotFound, text),
            R::OtherIdentity { .. } => Self::new(Code::Invalid, text),
            R::SequenceTooOld { .. } | R::Equivocation { .. } | R::NeedsApprovals { .. } => {
                Self::new(Code::Refused, text)
            }
        }
    }
}

impl From<consensus_registry::propose_error::ProposeError> for ApiError {
    fn from(error: consensus_registry::propose_error::ProposeError) -> Self {
        use consensus_registry::propose_error::ProposeError as P;
        let text = error.to_string();
        match error {
            P::Rejected(_) => Self::new(Code::Invalid, text),
            P::NoQuorum | P::Stopped => Self::new(Code::Unavailable, text).reason(ReasonCode::NoQuorum),
        }
    }
}

/// Builds the error for valid JSON of the wrong shape, naming the field if the decoder's message does.
///
/// `cause` is `path: message` or just the message. The message quotes names in backticks.
pub fn body_shape_error(cause: &str) -> ApiError {
    let named = cause.split_once(": ").filter(|(path, _)| !path.contains([' ', '`']));
    let (path, words) = named.map_or(("", cause), |(path, words)| (path, words));
    let quoted: Vec<&str> = words.split('`').skip(1).step_by(2).collect();
    let field = if path.is_empty() || path == "." { quoted.first().copied().unwrap_or("") } else { path };
    let mut message = words.to_owned();
    if words.starts_with("unknown field") {
        let unknown = quoted.first().copied().unwrap_or("");
        let nearest = quoted
            .iter()
            .skip(1)
            .map(|name| (strsim::jaro_winkler(unknown, name), name))
            .filter(|(likeness, _)| *likeness > 0.75)
            .max_by(|a, b| a.0.total_cmp(&b.0));
        if let Some((_, nearest)) = nearest {
            message = format!("{message}; did you mean `{nearest}`?");
        }
    }
    let mut error = ApiError::new(Code::Invalid, message.clone());
    error.field_errors.push(FieldError::new(field, message));
    error
}

impl From<UnknownPlugin> for ApiError {
    fn from(error: UnknownPlugin) -> Self {
        Self::new(Code::NotFound, error.to_string())
    }
}

impl From<SwapError> for ApiError {
    fn from(error: SwapError) -> Self {
        let detail = error.to_string();
        match error {
            SwapError::Unhealthy { .. } => Self::new(Code::Refused, detail)
                .reason(ReasonCode::AdapterDown)
                .hint("`causeway adapter logs` shows what the new version wrote."),
            SwapError::Busy { .. } => Self::new(Code::Busy, detail),
            SwapError::NoPrevious | SwapError::UnderWay | SwapError::Dialled { .. } => {
                Self::new(Code::Conflict, detail)
            }
        }
    }
}
