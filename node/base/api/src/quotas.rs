//! Request and response types of `/v1/quotas`.

use crate::problem::{ApiError, Code};
use cpi::reason::Reason;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// The quota of a project or a partner region, with its current use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuotaView {
    /// `project` or `partner`.
    pub kind: String,
    /// The name of the project or region.
    pub name: String,
    /// Its share of contended capacity, relative to the weights of the others.
    pub weight: u32,
    /// Tasks that have not ended. Null for a partner.
    pub open_tasks: Option<LimitView>,
    /// Tasks that hold capacity.
    pub running_tasks: LimitView,
    /// Thousandths of cores.
    pub cpu_milli: LimitView,
    /// Thousandths of chips.
    pub chip_milli: LimitView,
    /// A project's uploads and results, or a partner's inputs and results that it has not fetched yet.
    pub stored_bytes: LimitView,
}

/// One limit and its use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LimitView {
    /// The amount in use. It may exceed a limit that was lowered.
    pub used: u64,
    /// Null if there is no limit.
    pub limit: Option<u64>,
}

/// A change of a quota. An absent field keeps its value, and null removes the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QuotaChange {
    /// Share of contended capacity, 1 to 10,000. Null restores the default of 1.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u32>, minimum = 1, maximum = 10_000)]
    pub weight: Option<Option<u32>>,
    /// Tasks that have not ended. For projects only.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub open_tasks: Option<Option<u64>>,
    /// Tasks that hold capacity.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub running_tasks: Option<Option<u64>>,
    /// Thousandths of cores.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub cpu_milli: Option<Option<u64>>,
    /// Thousandths of chips.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub chip_milli: Option<Option<u64>>,
    /// Stored data.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub stored_bytes: Option<Option<u64>>,
}

/// The error for a request that a project's quota has no room for. It is not a 429, which clients retry by themselves.
pub fn refusal(reason: Reason) -> ApiError {
    ApiError::new(Code::Refused, reason.to_string()).reason(reason.code)
}

/// Distinguishes null from an absent field.
fn given<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
