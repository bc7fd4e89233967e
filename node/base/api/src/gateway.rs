//! The keys, usage and traffic of services.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The beginning of every key of a service.
pub const KEY_PREFIX: &str = "cws_";

/// The limits of a key. An absent one does not apply.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KeyLimits {
    /// Requests in a minute.
    pub requests_per_minute: Option<u64>,
    /// Tokens of prompts and completions in a minute.
    pub tokens_per_minute: Option<u64>,
    /// The same in a UTC day.
    pub tokens_per_day: Option<u64>,
}

/// A key to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewServiceKey {
    /// Its name in the service and in usage reports: 1 to 64 letters, digits and `-_.`.
    pub name: String,
    /// Its limits.
    #[serde(default)]
    pub limits: KeyLimits,
    /// The seconds after which it expires, up to ten years. Default: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
}

/// A key of a service, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceKeyView {
    /// Its name.
    pub name: String,
    /// Its limits.
    pub limits: KeyLimits,
    /// The user who created it.
    pub created_by: String,
    /// When, RFC 3339 UTC.
    pub created_at: String,
    /// When it expires, RFC 3339 UTC.
    #[serde(default)]
    pub expires_at: Option<String>,
}

/// A new key.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CreatedServiceKey {
    /// The key.
    pub key: ServiceKeyView,
    /// What clients send as their API key, such as `cws_…`. It cannot be read again.
    pub secret: String,
}

impl CreatedServiceKey {
    /// A key with its secret.
    pub fn new(key: ServiceKeyView, secret: String) -> Self {
        Self { key, secret }
    }
}

/// Requests and their tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct UsageCounts {
    /// All requests.
    pub requests: u64,
    /// Those whose client left before the end.
    pub abandoned: u64,
    /// Those that ended with a server error.
    pub failed: u64,
    /// Those that a limit or a full queue refused.
    pub refused: u64,
    /// Those whose tokens are estimated, because the engine reported none.
    pub estimated: u64,
    /// Tokens of prompts.
    pub prompt_tokens: u64,
    /// Tokens of completions.
    pub completion_tokens: u64,
}

/// What one caller used of a service on one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceUsage {
    /// The UTC day on which the requests began, such as `2026-01-31`.
    pub day: String,
    /// The name of a key, such as `web-app`, or `user:NAME`.
    pub caller: String,
    /// The counts.
    pub counts: UsageCounts,
}

impl ServiceUsage {
    /// A row of a report.
    pub fn new(day: String, caller: String, counts: UsageCounts) -> Self {
        Self { day, caller, counts }
    }
}

/// A service's recent history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Traffic {
    /// The time that a point covers.
    pub step_s: u64,
    /// Oldest first. The last one is incomplete.
    pub points: Vec<TrafficPoint>,
}

/// The requests that ended within one step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficPoint {
    /// The step's beginning, RFC 3339 UTC.
    pub time: String,
    /// All requests.
    pub requests: u64,
    /// Those that ended with a server error.
    pub failed: u64,
    /// Those that a limit or a full queue refused.
    pub refused: u64,
    /// Tokens of prompts.
    pub prompt_tokens: u64,
    /// Tokens of completions.
    pub completion_tokens: u64,
    /// The mean time to the first byte, if there was a response.
    pub first_byte_ms: Option<u64>,
    /// The most requests that were in flight or queued at once.
    pub peak: u32,
    /// The usable replicas at the step's end.
    pub replicas: u32,
}
