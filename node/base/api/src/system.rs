//! The version and the readiness of a node.

use serde::Deserialize;
use serde::Serialize;
use utoipa::ToSchema;

/// One readiness check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Check {
    /// The component that was checked.
    #[schema(example = "registry")]
    pub name: String,
    /// Whether the check passed.
    pub ok: bool,
    /// Details of the result.
    pub detail: String,
}

/// The running program.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Version {
    /// SemVer.
    #[schema(example = "0.1.0")]
    pub version: String,
    /// The region whose node this is.
    pub region: String,
    /// The process, as in `X-Source-Node`.
    pub node: String,
}

/// Whether the node can do its work.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Readiness {
    /// Whether all checks passed.
    pub ready: bool,
    /// Each check.
    pub checks: Vec<Check>,
}
