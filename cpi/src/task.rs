//! The northbound task model: the YAML or JSON document that a submitter writes, with a published JSON Schema.
//!
//! Unknown fields are refused. Amounts may be written with units (`8 GiB`, `500m`, `2h`); see [`crate::units`].

mod array;
mod chips;
mod document;
pub mod job;
mod schema;
mod validate;

pub use array::ARRAY_ELEMENTS_MAX;
pub use chips::resolve_chips;
pub use document::{
    DOCUMENT_BYTES_MAX, Format, ParsedTask, Places, TaskDocumentError, parse_document, parse_task, script_command,
    script_of,
};
pub use job::TaskDocument;
pub use schema::document_schema;
pub use validate::{
    ARGUMENT_BYTES_MAX, FILES_MAX, FieldError, GRACE_PERIOD_MS_MAX, MEMORY_BYTES_MIN, PATH_BYTES_MAX, RANKS_MAX,
    VARIANTS_MAX, VOLUMES_MAX, is_run_path, is_variable_name, is_volume_name, obstacle_to_reuse, path_warnings,
    validate, validate_task,
};

use crate::ids::{ContentDigest, RegionName};
use crate::measures::Measures;
use crate::resource::{ChipKind, Quantity};
use crate::units::{ByteSize, ComputeAmount, CpuAmount, DurationText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A task document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskSpec {
    /// Display name, 1 to 64 characters.
    pub name: String,
    /// Program and arguments. A program supplied as an input is in the run's directory (`./name`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Container image, for backends that run containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Environment of the command.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Resources required on one server.
    #[serde(default)]
    pub resources: Resources,
    /// Number of servers in one pool on which the task runs at once, each with `resources`. Either all ranks start or
    /// none does. Default 1.
    #[serde(default = "one_rank", skip_serializing_if = "is_one_rank")]
    pub ranks: u32,
    /// Alternative ways to run the task, considered together with the main one: for example another chip with its own
    /// command or image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub variants: Vec<Variant>,
    /// Constraints and preferences on where the task runs.
    #[serde(default)]
    pub placement: Placement,
    /// Files copied into the run's directory before it starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<InputFile>,
    /// Files returned to the origin after the run ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<OutputFile>,
    /// Scratch directories with dedicated storage, created for a run and deleted with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ScratchVolume>,
    /// 0 (lowest) to 100 (highest).
    #[serde(default = "default_priority")]
    pub priority: u8,
    /// The time after submission by which the task must have finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<DurationText>,
    /// Maximum duration of one run.
    #[serde(default = "default_max_runtime")]
    pub max_runtime: DurationText,
    /// Maximum cost of the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub budget: Option<Budget>,
    /// What to optimise when choosing among offers.
    #[serde(default)]
    pub objective: Objective,
    /// When to retry a run that failed or was lost.
    #[serde(default)]
    pub retry: Retry,
    /// What a run does if its region loses contact with the custodians.
    #[serde(default)]
    pub on_partition: OnPartition,
    /// Whether the task's state is replicated. Defaults to the origin's configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
}

impl TaskSpec {
    /// Total size of the scratch volumes, in bytes.
    pub fn volume_bytes(&self) -> u64 {
        self.volumes.iter().fold(0, |sum, volume| sum.saturating_add(volume.size.0))
    }
}

fn one_rank() -> u32 {
    1
}

/// Older releases reject the `ranks` field, so it is omitted when it is 1.
fn is_one_rank(ranks: &u32) -> bool {
    *ranks == 1
}

fn default_priority() -> u8 {
    50
}

fn default_max_runtime() -> DurationText {
    DurationText::from_secs(3600)
}

/// The resources that a task requires on one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Resources {
    /// Cores, for example `4` or `500m`. Default one core, or the chips' share of the server.
    #[serde(default)]
    pub cpu: CpuAmount,
    /// Memory, for example `8 GiB`. Default 256 MiB, or the chips' share of the server.
    #[serde(default = "default_memory")]
    pub memory: ByteSize,
    /// Scratch storage. Default 1 GiB, or the chips' share of the server.
    #[serde(default = "default_storage")]
    pub storage: ByteSize,
    /// Accelerators by model or kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chips: Option<ChipRequest>,
    /// Alternative to `chips`: the required dense peak, for example `5 PFLOPS FP16`. The task gets enough whole chips
    /// to reach it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compute: Option<ComputeAmount>,
}

fn default_memory() -> ByteSize {
    ByteSize(256 << 20)
}

fn default_storage() -> ByteSize {
    ByteSize(1 << 30)
}

impl Default for Resources {
    fn default() -> Self {
        Self {
            cpu: CpuAmount::default(),
            memory: default_memory(),
            storage: default_storage(),
            chips: None,
            compute: None,
        }
    }
}

impl Resources {
    /// The quantity needed on a server whose accelerator has these `peaks` (`None` for a server without accelerators).
    /// Returns `None` if such a server can never run the task: it lacks the requested chips, or its chip has no peak at
    /// the requested precision.
    pub fn need(&self, peaks: Option<&Measures>) -> Option<Quantity> {
        let chip_milli = match (&self.chips, &self.compute) {
            (Some(chips), _) => peaks.map(|_| chips.chip_milli())?,
            // Round up to whole chips: a fractional share of a chip does not deliver the same fraction of its peak.
            (None, Some(compute)) => compute.chips(peaks?)?.checked_mul(1000)?,
            (None, None) => 0,
        };
        Some(Quantity {
            cpu_milli: self.cpu.milli,
            memory_bytes: self.memory.0,
            storage_bytes: self.storage.0,
            chip_milli,
        })
    }
}

/// The JSON Schema of task documents; the same as [`document_schema`].
pub fn schema() -> serde_json::Value {
    document_schema()
}

/// Requested accelerators. Needs at least one of `model` and `kind`, and exactly one of `count` and `milli`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChipRequest {
    /// A dictionary code such as `NVH800S80`, or a common name such as `H800`. A family name means any of its models.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// Kind, for example `GPU`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<ChipKind>,
    /// Whole chips.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Thousandths of a chip.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milli: Option<u64>,
}

impl ChipRequest {
    /// The requested amount, in thousandths of a chip.
    pub fn chip_milli(&self) -> u64 {
        self.milli.unwrap_or_else(|| u64::from(self.count.unwrap_or(1)) * 1000)
    }
}

/// Another way to run the same task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Variant {
    /// Display name, shown by `explain`.
    pub name: String,
    /// Replaces the task's resources.
    pub resources: Resources,
    /// If given, replaces the task's command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// If given, replaces the task's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

/// Where a task may run. All given clauses must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Placement {
    /// A filter over identifier fields, measures and status; must match an identifier of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// A prefix of an identifier of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Only these regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionName>,
    /// None of these regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude_regions: Vec<RegionName>,
    /// Regions in which the task may run although their machines cannot isolate it from other projects' runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept_unisolated: Vec<RegionName>,
    /// Only these cities, by code.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cities: Vec<String>,
    /// Only regions in these countries (`CN`) or provinces (`CN-LN`). Also applies to data and custodians.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub residency: Vec<String>,
    /// Only regions that the origin's operator has cleared for this classification. Also applies to data and
    /// custodians.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// Weighted filters that raise or lower a region's rank without excluding it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub affinity: Vec<Affinity>,
    /// Prefer regions that run fewer tasks with the same value of this `env` variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
}

/// A soft placement preference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Affinity {
    /// A filter that selects the pools to which the weight applies.
    pub filter: String,
    /// -100 to 100. A negative weight is an anti-affinity.
    pub weight: i8,
}

/// A file copied into the run's directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InputFile {
    /// Relative path in the run's directory, without `..`.
    pub path: String,
    /// A file on the submitter's machine; the CLI uploads it and fills in `digest` and `size_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Content digest of the uploaded file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<ContentDigest>,
    /// Size of the file, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// Whether to mark the file as executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

/// A file returned to the origin after the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutputFile {
    /// Relative path in the run's directory, without `..`.
    pub path: String,
    /// If true, the task does not fail when the file is missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// A scratch directory with dedicated storage. It is empty when the run starts and is deleted afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScratchVolume {
    /// The volume's name on the platform: 1 to 32 lower-case letters, digits and hyphens, beginning with a letter.
    pub name: String,
    /// Capacity, for example `200 GiB`.
    pub size: ByteSize,
    /// Relative path in the run's directory. It must not overlap inputs, outputs or other volumes.
    pub path: String,
}

/// The maximum cost of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Budget {
    /// In minor units of the currency (cents, fen).
    pub amount_minor: u64,
    /// ISO 4217 code.
    pub currency: String,
}

/// What to optimise when choosing among offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Objective {
    /// All criteria, weighted by the placement policy.
    #[default]
    Balanced,
    /// The lowest price.
    Cost,
    /// The earliest start.
    Start,
    /// The lowest carbon emissions.
    Carbon,
}

/// When to retry a run that failed or was lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Retry {
    /// Maximum number of runs, 1 to 20. Runs that the infrastructure interrupts have a separate bound.
    #[serde(default = "default_attempts")]
    pub max_attempts: u32,
    /// Exit codes that trigger another attempt. If empty, a failure of the program itself is final.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_exit: Vec<i32>,
}

fn default_attempts() -> u32 {
    3
}

impl Default for Retry {
    fn default() -> Self {
        Self { max_attempts: default_attempts(), on_exit: Vec::new() }
    }
}

/// Whether a task's state is replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// Stored only on the origin's disk. If that disk is lost, no other member takes over the task.
    Local,
    /// Replicated to two other members; a change commits once two of the three disks have it. If no other member is
    /// available, the task is stored as `local` and the response reports this.
    Quorum,
}

impl Durability {
    /// The stable name used in task documents.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Quorum => "quorum",
        }
    }
}

/// What a run does when its lease cannot be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OnPartition {
    /// The run is frozen when the lease expires and killed once superseded; another attempt starts after a wait. If the
    /// platform cannot freeze runs, the region's node stops the run after that wait, if that node is up.
    #[default]
    Stop,
    /// The run continues. No other attempt starts until its outcome is known.
    Finish,
    /// Like `stop`, but the task is placed only on backends that stop runs even if the region's node is down, so two
    /// attempts never run at once.
    MustStop,
}
