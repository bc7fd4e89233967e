//! Collecting resource data: the sources of values, their precedence, the form, and submissions for review.

use crate::pool_definitions::{ImportedPool, PoolDefinition, PoolSource};
use cpi::resource::ServerClass;
use cpi::units::ByteSize;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// One value of a server class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClassField {
    /// The number of servers.
    Servers,
    /// The CPU model.
    CpuModel,
    /// Cores of each server.
    Cores,
    /// Memory of each server.
    Memory,
    /// Scratch storage of each server.
    Storage,
    /// The number and the model of each server's accelerators.
    Chips,
}

impl ClassField {
    /// All fields.
    pub const ALL: [Self; 6] = [Self::Servers, Self::CpuModel, Self::Cores, Self::Memory, Self::Storage, Self::Chips];

    /// Copies this value from one class to another.
    pub fn copy(self, from: &ServerClass, to: &mut ServerClass) {
        match self {
            Self::Servers => to.servers = from.servers,
            Self::CpuModel => to.cpu_model.clone_from(&from.cpu_model),
            Self::Cores => to.per_server.cpu_milli = from.per_server.cpu_milli,
            Self::Memory => to.per_server.memory_bytes = from.per_server.memory_bytes,
            Self::Storage => to.per_server.storage_bytes = from.per_server.storage_bytes,
            Self::Chips => (to.chip, to.per_server.chip_milli) = (from.chip.clone(), from.per_server.chip_milli),
        }
    }

    /// Whether two classes differ in this value.
    pub fn differs(self, one: &ServerClass, other: &ServerClass) -> bool {
        let (each, others) = (&one.per_server, &other.per_server);
        match self {
            Self::Servers => one.servers != other.servers,
            Self::CpuModel => one.cpu_model != other.cpu_model,
            Self::Cores => each.cpu_milli != others.cpu_milli,
            Self::Memory => each.memory_bytes != others.memory_bytes,
            Self::Storage => each.storage_bytes != others.storage_bytes,
            Self::Chips => (&one.chip, each.chip_milli) != (&other.chip, others.chip_milli),
        }
    }

    /// This value of `class` as text, such as `512 GiB` or `8 x NVA100S80`.
    pub fn text(self, class: &ServerClass) -> String {
        let (each, units) = (&class.per_server, |milli: u64| milli as f64 / 1000.0);
        match (self, &class.chip) {
            (Self::Servers, _) => class.servers.to_string(),
            (Self::CpuModel, _) if class.cpu_model.is_empty() => "unstated".to_owned(),
            (Self::CpuModel, _) => class.cpu_model.clone(),
            (Self::Cores, _) => units(each.cpu_milli).to_string(),
            (Self::Memory, _) => ByteSize(each.memory_bytes).to_string(),
            (Self::Storage, _) => ByteSize(each.storage_bytes).to_string(),
            (Self::Chips, Some(chip)) => format!("{} x {}", units(each.chip_milli), chip.model),
            (Self::Chips, None) => "none".to_owned(),
        }
    }
}

/// A value as reported by one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourcedValue {
    /// The value as text.
    pub value: String,
    /// How it was collected.
    pub source: PoolSource,
    /// The user who sent it, or the plugin that discovered it. Null for the configuration.
    pub author: Option<String>,
    /// When it was stored or last discovered, in RFC 3339. Null for the configuration.
    pub at: Option<String>,
    /// The reviewer who approved it.
    pub approved_by: Option<String>,
}

/// A value of a server class, with its sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClassValue {
    /// The pool.
    pub pool: String,
    /// The server class.
    pub server_class: String,
    /// Which value.
    pub field: ClassField,
    /// The one that is used.
    pub used: SourcedValue,
    /// The other sources that state a different one. If there are any, the value is in conflict.
    pub overruled: Vec<SourcedValue>,
}

/// Which source wins if several state a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Precedence {
    /// Any of `discovery`, `manual`, `form`, `api` and `import`, strongest first. Among the sources that are left out
    /// the latest value wins, and `discovery` comes last.
    pub sources: Vec<PoolSource>,
}

/// Which of a pool's values to forget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetSource {
    /// `manual`, `form`, `api` or `import`. Values that no other of these states are kept.
    pub source: PoolSource,
}

/// A filled-in form. Each value is text as in a spreadsheet, or a JSON number. Omitted settings keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PoolForm {
    /// The pool's name.
    #[schema(value_type = Option<String>)]
    pub pool: Value,
    /// A built-in backend or a plugin.
    #[schema(value_type = Option<String>)]
    pub backend: Value,
    /// The partner that owns the pool. Default for staff: their own.
    #[schema(value_type = Option<String>)]
    pub partner: Value,
    /// GC, IC, SC, EC or HC.
    #[schema(value_type = Option<String>)]
    pub compute_class: Value,
    /// held, reserved or estimate.
    #[schema(value_type = Option<String>)]
    pub firmness: Value,
    /// The currency of the prices.
    #[schema(value_type = Option<String>)]
    pub currency: Value,
    /// Price per core-hour.
    #[schema(value_type = Option<String>)]
    pub core_price: Value,
    /// Price per GiB-hour of memory.
    #[schema(value_type = Option<String>)]
    pub memory_price: Value,
    /// Price per chip-hour.
    #[schema(value_type = Option<String>)]
    pub chip_price: Value,
    /// Grams of CO2 per kWh.
    #[schema(value_type = Option<String>)]
    pub carbon: Value,
    /// All of the pool's server classes.
    pub classes: Vec<ClassForm>,
    /// The revision that the form replaces. Omit it to add a pool.
    pub revision: Option<u64>,
}

/// One server class in a form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClassForm {
    /// Its name. Default: one that follows from its hardware.
    #[schema(value_type = Option<String>)]
    pub server_class: Value,
    /// The number of servers.
    #[schema(value_type = Option<String>)]
    pub servers: Value,
    /// The CPU model, by name or dictionary code.
    #[schema(value_type = Option<String>)]
    pub cpu_model: Value,
    /// Cores of each server.
    #[schema(value_type = Option<String>)]
    pub cores: Value,
    /// Memory of each server. Default unit: GiB.
    #[schema(value_type = Option<String>)]
    pub memory: Value,
    /// Scratch storage of each server. Default unit: GB.
    #[schema(value_type = Option<String>)]
    pub storage: Value,
    /// The accelerator model, by name or dictionary code.
    #[schema(value_type = Option<String>)]
    pub chip: Value,
    /// Accelerators in each server.
    #[schema(value_type = Option<String>)]
    pub chips: Value,
}

/// A definition that is to be reviewed before it applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSubmission {
    /// The pool's name.
    pub pool: String,
    /// Its new definition. For a partner's staff, `partner` defaults to their own.
    pub definition: PoolDefinition,
    /// The revision that it replaces. Omit it to add a pool.
    #[serde(default)]
    pub revision: Option<u64>,
    /// A remark for the reviewer.
    #[serde(default)]
    pub note: Option<String>,
}

/// How far a submission has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SubmissionState {
    /// It waits for a reviewer.
    Pending,
    /// It was applied.
    Approved,
    /// A reviewer refused it.
    Rejected,
    /// Its sender took it back.
    Withdrawn,
}

/// Definitions that were sent for review.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmissionView {
    /// Its number.
    pub id: u64,
    /// How far it has come.
    pub state: SubmissionState,
    /// How the definitions were collected.
    pub source: PoolSource,
    /// The name of the imported file.
    pub file: Option<String>,
    /// The partner that its sender works for.
    pub partner: Option<String>,
    /// Who sent it.
    pub submitted_by: String,
    /// When, in RFC 3339.
    pub submitted_at: String,
    /// The sender's remark.
    pub note: Option<String>,
    /// The number of its pools.
    pub pool_count: usize,
    /// The names of the first ten.
    pub pools: Vec<String>,
    /// Whether it is pending and one of its pools has changed since. It can then no longer be approved.
    pub stale: bool,
    /// While it is pending, its differences from the current definitions; later, those when it was decided, for up to
    /// 100 pools. Empty in lists.
    pub changes: Vec<ImportedPool>,
    /// Who approved, rejected or withdrew it.
    pub decided_by: Option<String>,
    /// When, in RFC 3339.
    pub decided_at: Option<String>,
    /// The reason that was given.
    pub reason: Option<String>,
    /// What limits its effect, such as values that another source overrules. Empty in lists.
    pub notes: Vec<String>,
}

/// Approves, rejects or withdraws a submission.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SubmissionDecision {
    /// Shown to the sender. Needed to reject.
    #[serde(default)]
    pub reason: Option<String>,
}
