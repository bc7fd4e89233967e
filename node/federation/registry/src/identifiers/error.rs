//! Errors of the identifier service.

use crate::interface::RegistryError;
use consensus_base::time::Timestamp;
use consensus_registry::Refusal;
use consensus_registry::command::{COMMAND_BYTES_MAX, REGISTRATIONS_MAX};
use cpi::filter::FilterError;
use cpi::identifier::CpiError;
use cpi::ids::StableKey;
use node_api::time::rfc3339;

/// Why an identifier operation failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentifierError {
    /// The identifier text is invalid.
    #[error(transparent)]
    Cpi(#[from] CpiError),
    /// The filter is invalid.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// No identifier has this key.
    #[error("there is no identifier {key}{}", then(*at_ms))]
    NotFound {
        /// The key.
        key: StableKey,
        /// The requested time, if any.
        at_ms: Option<u64>,
    },
    /// Identifiers cannot be grouped by this.
    #[error("unknown or repeated dimension {dimension:?}: expected class, city, enterprise, chip or service")]
    Dimension {
        /// The requested dimension.
        dimension: String,
    },
    /// The statistics would scan too many identifiers.
    #[error("the query would scan more than {max} identifiers: narrow the filter, or leave it out")]
    TooMany {
        /// The scan limit.
        max: usize,
    },
    /// The identifiers do not fit in one command.
    #[error("{count} identifiers in {bytes} bytes: expected at most {REGISTRATIONS_MAX} in {COMMAND_BYTES_MAX} bytes")]
    TooMuch {
        /// The number of identifiers.
        count: usize,
        /// The size of the command.
        bytes: usize,
    },
    /// The registry refused the command.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The registry is unavailable.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

fn then(at_ms: Option<u64>) -> String {
    at_ms.map_or_else(String::new, |at| format!(" at {}", rfc3339(Timestamp(at))))
}
