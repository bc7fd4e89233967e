//! The stored overrides, and the policy that they give together with the configuration file.

use consensus_core::negotiation::{CreditPolicy, Policy, Weights};
use consensus_store::{Records, StoreError};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::scheduling::{SchedulingPolicy, SchedulingView, SchedulingWeights, with_settings};
use node_api::time::timestamp;
use node_config::{Config, NegotiationSection, WeightsSection};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Ignoring a damaged row could serve a refused region.
const POLICY: Table<(), Row> = Table::json(tables::SCHEDULING_POLICY).under(b"policy");
/// The most entries in each list of regions or countries.
const LIST_MAX: usize = 1_024;

/// Why the stored policy cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The overrides do not fit the configuration. Ignoring them could serve a refused region.
    #[error("the stored scheduling policy is damaged or was written by a later release")]
    Row(#[from] serde_json::Error),
}

/// The table's only row, as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Row {
    revision: u64,
    overrides: BTreeMap<String, Value>,
    updated_at: Option<jiff::Timestamp>,
    updated_by: Option<String>,
}

/// The configured policy with the stored overrides.
#[derive(Clone)]
pub struct StoredPolicy {
    records: Records,
    file: Config,
    current: NegotiationSection,
    row: Row,
}

impl StoredPolicy {
    /// Reads the overrides of the policy in `config`.
    pub fn load(records: &Records, config: &Config) -> Result<Self, LoadError> {
        let row = POLICY.get(records, &())?.unwrap_or_default();
        if !row.overrides.is_empty() {
            let keys: Vec<&String> = row.overrides.keys().collect();
            tracing::info!(?keys, "the stored scheduling policy overrides keys of the configuration");
        }
        let current = with_settings(&config.negotiation, &row.overrides)?;
        Ok(Self { records: records.clone(), file: config.clone(), current, row })
    }

    /// The node's configuration with the overrides applied.
    pub fn config(&self) -> Config {
        Config { negotiation: self.current.clone(), ..self.file.clone() }
    }

    pub(crate) fn view(&self) -> SchedulingView {
        SchedulingView {
            revision: self.row.revision,
            policy: policy_of(&self.current),
            configured: policy_of(&self.file.negotiation),
            overridden: self.row.overrides.keys().cloned().collect(),
            updated_at: self.row.updated_at.map(|at| at.to_string()),
            updated_by: self.row.updated_by.clone(),
        }
    }

    /// The next revision, with `policy`. It is validated by the rules of the configuration file, and not stored yet.
    pub(crate) fn revised(&self, policy: &SchedulingPolicy, user: &str) -> Result<Self, ApiError> {
        let lists = [
            ("serve_regions", policy.serve_regions.len()),
            ("refuse_regions", policy.refuse_regions.len()),
            ("accept_countries", policy.accept_countries.len()),
        ];
        if let Some((key, _)) = lists.into_iter().find(|(_, length)| *length > LIST_MAX) {
            return Err(ApiError::field(FieldError::new(
                format!("policy.{key}"),
                format!("expected at most {LIST_MAX} entries"),
            )));
        }
        let overrides = policy.differences(&policy_of(&self.file.negotiation));
        let current = with_settings(&self.file.negotiation, &overrides)
            .map_err(|error| ApiError::new(Code::Invalid, error.to_string()))?;
        let updated_at = Some(timestamp());
        let row = Row { revision: self.row.revision + 1, overrides, updated_at, updated_by: Some(user.to_owned()) };
        let revised = Self { current, row, ..self.clone() };
        let mut errors = node_config::validate(&revised.config()).into_iter().filter_map(|problem| {
            Some(FieldError::new(format!("policy.{}", problem.key.strip_prefix("negotiation.")?), problem.message))
        });
        let Some(first) = errors.next() else { return Ok(revised) };
        let mut error = ApiError::field(first);
        error.field_errors.extend(errors);
        Err(error)
    }

    /// Returns once this revision is on disk.
    pub(crate) async fn store(&self) -> Result<(), StoreError> {
        POLICY.store(&self.records, &(), &self.row).await
    }

    /// The policy as the negotiator takes it.
    pub(crate) fn for_negotiator(&self) -> Policy {
        let policy = policy_of(&self.current);
        Policy {
            weights: ranking_weights(&self.current.weights),
            credit: CreditPolicy { weight: policy.weights.credit, min: policy.credit_min },
            tie_permille: policy.tie_permille,
            own_permille: policy.own_share_permille,
            serve_regions: policy.serve_regions,
            refuse_regions: policy.refuse_regions,
            accept_countries: policy.accept_countries,
            runtime_ms_max: policy.runtime_ms_max,
            input_bytes_max: policy.input_bytes_max,
            leases_max: self.current.leases_max,
            leases_per_origin_max: policy.leases_per_origin_max,
            holds_per_origin_max: policy.holds_per_origin_max,
        }
    }
}

/// The configured weights as the negotiator takes them. It takes the credit weight separately.
pub fn ranking_weights(section: &WeightsSection) -> Weights {
    let WeightsSection {
        price,
        start,
        data,
        latency,
        carbon,
        keep,
        fragmentation,
        affinity,
        waiting,
        running,
        failure,
        external,
        credit: _,
    } = *section;
    Weights { price, start, data, latency, carbon, keep, fragmentation, affinity, waiting, running, failure, external }
}

fn policy_of(section: &NegotiationSection) -> SchedulingPolicy {
    let WeightsSection {
        price,
        start,
        data,
        latency,
        carbon,
        keep,
        fragmentation,
        affinity,
        waiting,
        running,
        failure,
        external,
        credit,
    } = section.weights;
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    SchedulingPolicy {
        weights: SchedulingWeights {
            price,
            start,
            data,
            latency,
            carbon,
            keep,
            fragmentation,
            affinity,
            waiting,
            running,
            failure,
            external,
            credit,
        },
        credit_min: section.credit_min,
        tie_permille: section.tie_permille,
        own_share_permille: section.own_share_permille,
        serve_regions: section.serve_regions.clone(),
        refuse_regions: section.refuse_regions.clone(),
        accept_countries: section.accept_countries.clone(),
        runtime_ms_max: section.runtime_ms_max,
        input_bytes_max: section.input_bytes_max,
        leases_max: count(section.leases_max),
        leases_per_origin_max: count(section.leases_per_origin_max),
        holds_per_origin_max: count(section.holds_per_origin_max),
    }
}

node_storage::stored_tables!(json: POLICY);
