//! Maps this crate's errors to API problems.

use crate::dictionary::PublishError;
use crate::identifiers::IdentifierError;
use crate::interface::RegistryError;
use cpi::reason::ReasonCode;
use node_api::problem::{ApiError, Code};

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let detail = error.to_string();
        match error {
            RegistryError::NoQuorum => Self::new(Code::Unavailable, detail).reason(ReasonCode::NoQuorum),
            RegistryError::Timeout { .. } => Self::new(Code::Timeout, detail),
            RegistryError::Busy => Self::new(Code::Busy, detail).reason(ReasonCode::Busy),
            RegistryError::Failed(_) => Self::new(Code::Internal, detail),
        }
    }
}

impl From<IdentifierError> for ApiError {
    fn from(error: IdentifierError) -> Self {
        let detail = error.to_string();
        match error {
            IdentifierError::Cpi(error) => error.into(),
            IdentifierError::Filter(error) => error.into(),
            IdentifierError::NotFound { .. } => Self::new(Code::NotFound, detail),
            IdentifierError::Dimension { .. } => Self::parameter("group_by", detail),
            IdentifierError::TooMany { .. } => Self::parameter("filter", detail),
            IdentifierError::TooMuch { .. } => Self::new(Code::TooLarge, detail),
            IdentifierError::Refused(refusal) => refusal.into(),
            IdentifierError::Registry(error) => error.into(),
        }
    }
}

impl From<PublishError> for ApiError {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Load(error) => Self::field(node_api::problem::FieldError::new("release", error.to_string())),
            PublishError::Refused(refusal) => refusal.into(),
            PublishError::Registry(error) => error.into(),
        }
    }
}
