//! Request and response types of `/v1/scheduling-policy`.

use crate::tasks::TermsView;
use cpi::ids::RegionName;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// How this region ranks providers for its own tasks, and which tasks it accepts. The fields are named like the keys of
/// `[negotiation]` in the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SchedulingPolicy {
    /// The weights of the ranking.
    pub weights: SchedulingWeights,
    /// Members and partners with a lower credit score get no new work, 0 to 1000.
    pub credit_min: u32,
    /// Largest difference from the best score that counts as a tie, in permille of the range, 0 to 1000.
    pub tie_permille: u32,
    /// Weight of this region's pools when tied regions share work, in permille of their free capacity, 1 to 1000.
    pub own_share_permille: u32,
    /// The regions that may run tasks here; empty for all.
    #[schema(value_type = Vec<String>)]
    pub serve_regions: Vec<RegionName>,
    /// The regions that may not run tasks here.
    #[schema(value_type = Vec<String>)]
    pub refuse_regions: Vec<RegionName>,
    /// The countries whose regions may run tasks here, such as `CN`; empty for all.
    pub accept_countries: Vec<String>,
    /// Longest time limit of a task that runs here, 1000 to 31536000000.
    pub runtime_ms_max: u64,
    /// Largest total size of a task's inputs, 0 to 1125899906842624 (1 PiB).
    pub input_bytes_max: u64,
    /// Tasks of all origins that run here at once, 1 to 10000000.
    pub leases_max: u32,
    /// Tasks of one origin that run here at once, 1 to 1000000.
    pub leases_per_origin_max: u32,
    /// Offers that are held for one origin at once, 1 to 100000.
    pub holds_per_origin_max: u32,
}

/// The weight of each term of a score, 0 to 1000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SchedulingWeights {
    /// Price relative to the cheapest region.
    pub price: u32,
    /// Utilisation and queued work.
    pub start: u32,
    /// Cost of transferring the inputs.
    pub data: u32,
    /// Round-trip time.
    pub latency: u32,
    /// Carbon intensity.
    pub carbon: u32,
    /// Broken commitments.
    pub keep: u32,
    /// Capacity left in pieces too small for other tasks.
    pub fragmentation: u32,
    /// The task's affinity and spread.
    pub affinity: u32,
    /// Accepted and ignored.
    pub waiting: u32,
    /// Accepted and ignored.
    pub running: u32,
    /// Accepted and ignored.
    pub failure: u32,
    /// The external scorer.
    pub external: u32,
    /// The credit score.
    pub credit: u32,
}

impl SchedulingPolicy {
    /// Every setting by its key, such as `weights.price`.
    pub fn settings(&self) -> BTreeMap<String, Value> {
        let fields = |value: Value| serde_json::from_value::<BTreeMap<String, Value>>(value).expect("a struct");
        let mut settings = fields(serde_json::json!(self));
        let weights = fields(settings.remove("weights").unwrap_or_default());
        settings.extend(weights.into_iter().map(|(name, weight)| (format!("weights.{name}"), weight)));
        settings
    }

    /// The settings that differ from those of `base`.
    pub fn differences(&self, base: &Self) -> BTreeMap<String, Value> {
        let base = base.settings();
        self.settings().into_iter().filter(|(key, value)| base.get(key) != Some(value)).collect()
    }
}

/// Replaces values in a policy or a `[negotiation]` section by their keys. Unknown keys are ignored.
///
/// # Errors
/// A value has the wrong type.
pub fn with_settings<T: Serialize + serde::de::DeserializeOwned>(
    base: &T,
    settings: &BTreeMap<String, Value>,
) -> serde_json::Result<T> {
    let mut all = serde_json::to_value(base)?;
    for (key, value) in settings {
        if let Some(place) = all.pointer_mut(&format!("/{}", key.replace('.', "/"))) {
            place.clone_from(value);
        }
    }
    serde_json::from_value(all)
}

/// The current policy and the configured one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchedulingView {
    /// Counts the changes; 0 before the first.
    pub revision: u64,
    /// The policy that applies.
    pub policy: SchedulingPolicy,
    /// The policy of the configuration file.
    pub configured: SchedulingPolicy,
    /// The keys whose stored values take precedence over the file, such as `weights.price`.
    pub overridden: Vec<String>,
    /// The time of the last change, RFC 3339.
    pub updated_at: Option<String>,
    /// Who made it.
    pub updated_by: Option<String>,
}

/// A request to replace the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSchedulingPolicy {
    /// The revision that the change is based on. If it is not the current one, the response is 409.
    pub revision: u64,
    /// The new policy.
    pub policy: SchedulingPolicy,
}

/// A request to return to the configuration file's policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetSchedulingPolicy {
    /// The revision that the change is based on. If it is not the current one, the response is 409.
    pub revision: u64,
}

/// A request to compare a policy with the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PreviewSchedulingPolicy {
    /// The proposed policy.
    pub policy: SchedulingPolicy,
    /// How many decisions, and how many runs of other regions, to examine: 1 to 1000. Default: 200.
    #[serde(default)]
    pub limit: Option<u32>,
}

/// What a policy would have changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SchedulingPreview {
    /// The number of recent tasks whose latest decision was ranked again.
    pub decisions_examined: u32,
    /// Those with another first choice, newest first.
    pub changed: Vec<ChangedDecision>,
    /// The number of other regions' current and recent tasks that were checked.
    pub guests_examined: u32,
    /// Those that the policy would have refused, newest first.
    pub refused: Vec<RefusedGuest>,
}

/// A placement decision whose first choice differs between the current and the proposed policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedDecision {
    /// The task.
    pub task: String,
    /// Its name.
    pub name: String,
    /// The time of the decision, RFC 3339.
    pub at: String,
    /// The region that got the task.
    pub placed: Option<String>,
    /// The first choice under the current policy. Null if every candidate is below `credit_min`.
    pub before: Option<String>,
    /// The first choice under the proposed policy. Null if every candidate is below `credit_min`.
    pub after: Option<String>,
    /// The candidates that did not decline, best first under the proposed policy.
    pub candidates: Vec<RescoredCandidate>,
}

/// A candidate's scores under both policies; lower is better.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RescoredCandidate {
    /// The region.
    pub region: String,
    /// Under the current policy. Null if the region is below `credit_min`.
    pub score_before: Option<u32>,
    /// Under the proposed policy. Null if the region is below `credit_min`.
    pub score_after: Option<u32>,
    /// The terms of the region's score when the task was placed.
    pub terms: TermsView,
}

/// A task of another region that ran here, and that the proposed policy would have refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedGuest {
    /// The task.
    pub task: String,
    /// The region that sent it.
    pub origin: String,
    /// When it was submitted, RFC 3339.
    pub at: String,
    /// Whether it still runs. A new policy does not stop it.
    pub running: bool,
    /// The setting that refuses it: `refuse_regions`, `serve_regions`, `accept_countries`, `runtime_ms_max` or
    /// `input_bytes_max`.
    pub rule: String,
    /// How it breaks that rule.
    pub detail: String,
}
