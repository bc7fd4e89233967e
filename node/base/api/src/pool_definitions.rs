//! Request and response types of `/v1/pool-definitions`.

use crate::collection::ClassValue;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, ServerClass, StatedPrice};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;
use utoipa::openapi::{Array, Ref, RefOr, Schema};

/// What a pool consists of. Apart from `partner`, the fields are those of `PoolSpec`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolDefinition {
    /// A built-in backend or a plugin of this node.
    pub backend: String,
    /// The partner that owns the pool, if the region does not.
    #[serde(default)]
    pub partner: Option<String>,
    /// `GC`, `IC`, `SC`, `EC` or `HC`.
    #[schema(value_type = String, example = "IC")]
    pub class: ComputeClass,
    /// `held`, `reserved` or `estimate`.
    #[schema(value_type = String)]
    pub firmness: Firmness,
    /// Its servers. May be empty if a plugin reports them.
    #[schema(schema_with = classes_schema)]
    #[serde(default)]
    pub classes: Vec<ServerClass>,
    /// Hourly prices. One that nobody has stated is absent; 0 gives capacity away.
    #[schema(schema_with = price_schema)]
    #[serde(default)]
    pub price: StatedPrice,
    /// Grams of CO2 per kWh.
    #[serde(default)]
    pub carbon_g_per_kwh: Option<u32>,
}

fn classes_schema() -> RefOr<Schema> {
    Array::new(Ref::from_schema_name("ServerClass")).into()
}

fn price_schema() -> RefOr<Schema> {
    Ref::from_schema_name("PriceList").into()
}

impl PoolDefinition {
    /// A pool without prices. Its compute class follows from its chips, and only built-in backends hold capacity.
    pub fn new(backend: String, classes: Vec<ServerClass>) -> Self {
        let has_chips = classes.iter().any(|class| class.chip.is_some());
        let class = if has_chips { ComputeClass::Intelligent } else { ComputeClass::General };
        let firmness =
            if matches!(backend.as_str(), "local" | "fake" | "workers") { Firmness::Held } else { Firmness::Estimate };
        Self { backend, partner: None, class, firmness, classes, price: StatedPrice::default(), carbon_g_per_kwh: None }
    }

    /// The pool as backends and the negotiator take it.
    pub fn to_spec(&self, name: &str) -> PoolSpec {
        let Self { backend, class, firmness, classes, price, carbon_g_per_kwh, partner: _ } = self.clone();
        let (name, identifiers) = (name.to_owned(), Vec::new());
        let price = price.list();
        PoolSpec { name, backend, class, identifiers, classes, firmness, price, carbon_g_per_kwh, cordoned: false }
    }
}

impl From<PoolSpec> for PoolDefinition {
    fn from(spec: PoolSpec) -> Self {
        let PoolSpec { backend, class, classes, firmness, price, carbon_g_per_kwh, .. } = spec;
        Self { backend, partner: None, class, firmness, classes, price: price.into(), carbon_g_per_kwh }
    }
}

/// Where a definition or a value came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolSource {
    /// The API or the CLI.
    Api,
    /// A spreadsheet.
    Import,
    /// A manual submission that a reviewer approved.
    Manual,
    /// The form.
    Form,
    /// The inventory of the pool's plugin. Only values have this source.
    Discovery,
    /// The configuration file; change it there.
    Config,
    /// The registration of a plugin; register the plugin again to change it.
    Plugin,
}

/// A pool's place in its life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PoolLifeCycle {
    /// In service.
    Active,
    /// It accepts no new work, and keeps its runs and identifiers.
    Inactive,
    /// It is gone, and its identifiers are retired.
    Retired,
}

/// One of this region's pools, as it is defined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolDefinitionView {
    /// The pool's name.
    pub name: String,
    /// Its place in the life cycle.
    pub state: PoolLifeCycle,
    /// The pool's definition.
    pub definition: PoolDefinition,
    /// The server classes that accept no new work.
    pub inactive_classes: BTreeSet<String>,
    /// Grows with each change. 0 for a pool that cannot be changed at run time.
    pub revision: u64,
    /// Where the definition came from.
    pub source: PoolSource,
    /// The name of the imported file.
    pub file: Option<String>,
    /// Who last changed the definition.
    pub defined_by: Option<String>,
    /// When, in RFC 3339.
    pub defined_at: Option<String>,
    /// Why the pool gets no new work although it is active.
    pub blocked: Option<String>,
    /// Each value of its server classes, with its sources. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<ClassValue>,
    /// In the response to a change: what limits its effect. For one manual pool: its lead time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Adds a pool or replaces its definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DefinePool {
    /// The new definition.
    pub definition: PoolDefinition,
    /// The revision that it replaces. Omit it to add a pool.
    #[serde(default)]
    pub revision: Option<u64>,
}

/// Adds a pool or replaces its definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = DefinePool)]
pub struct DefinePoolWithAttributes {
    /// The new definition.
    pub definition: PoolDefinition,
    /// The revision that it replaces. Omit it to add a pool.
    #[serde(default)]
    pub revision: Option<u64>,
    /// Attributes to change in the same step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attributes: Option<PoolAttributesChange>,
}

/// Changes what the operator states about a pool. An omitted field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolAttributesChange {
    /// Service types by dictionary code or name, in place of the observed ones. Every pool also has `JB`. An empty list
    /// returns to the observed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<String>>,
    /// The external bandwidth, such as `400G` or `2.5 Gbps`. Empty removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// The address in its identifiers' path: an IP address, or `N` and a node id. Empty removes the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// What the runs of a `local` pool can reach: `host`, `outbound` or `none`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
}

/// What the operator has stated about a pool, and the service types that result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolAttributesView {
    /// The service types of its derived identifiers.
    pub services: Vec<String>,
    /// The service types that the operator stated. Empty if they are observed.
    pub stated_services: Vec<String>,
    /// The external bandwidth, as identifiers write it.
    pub bandwidth: Option<String>,
    /// The address, as identifiers and filters write it.
    pub address: Option<String>,
    /// What its runs can reach, if the operator chose it.
    pub network: Option<String>,
}

/// What to activate, deactivate or retire.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolTransition {
    /// Only this server class.
    #[serde(default)]
    pub server_class: Option<String>,
    /// Fail unless the pool is at this revision.
    #[serde(default)]
    pub revision: Option<u64>,
}

/// What an import does to one pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportedPool {
    /// The pool.
    pub pool: String,
    /// `add`, `change` or `none`.
    pub action: String,
    /// The differences, in words.
    pub changes: Vec<String>,
}

/// The result of an import or a form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportResult {
    /// Whether nothing was stored.
    pub dry_run: bool,
    /// The number of the submission, if the changes wait for a review.
    #[serde(default)]
    pub submission: Option<u64>,
    /// The number of rows that describe servers.
    pub rows: usize,
    /// The file's pools, by name.
    pub pools: Vec<ImportedPool>,
    /// What was skipped or assumed, and what limits the import's effect.
    pub notes: Vec<String>,
}
