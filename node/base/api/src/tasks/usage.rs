//! What a task uses: now, over time, and in sum. A figure that is not measured is null.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The measured usage of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskUsageView {
    /// The latest sample over all ranks. Null unless the task is running and its provider measures it.
    pub now: Option<UsagePoint>,
    /// The same sample for each rank.
    pub ranks: Vec<RankUsageView>,
    /// All samples of all its runs as one. Null if there is none.
    pub summary: Option<UsagePoint>,
    /// The measured energy of its chips in the time of `summary`, in thousandths of a watt-hour.
    pub chip_energy_mwh: Option<u64>,
    /// For how long its chips have had a load below 5 %. It is 0 unless the task is running.
    pub chips_idle_s: u64,
    /// Whether that has lasted for 30 minutes.
    pub chips_idle: bool,
    /// The last 120 samples, oldest first.
    pub recent: Vec<UsagePoint>,
    /// All samples, merged into at most 240 periods of equal length, oldest first.
    pub history: Vec<UsagePoint>,
}

/// The usage of all ranks together in a period. Sizes are the highest in it, and the other figures are means.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsagePoint {
    /// The end of the period, RFC 3339 UTC.
    pub at: String,
    /// How much of the period was measured.
    pub measured_ms: u64,
    /// Thousandths of cores in use.
    pub cpu_milli: Option<u64>,
    /// Memory in use, without cached files.
    pub memory_bytes: Option<u64>,
    /// The size of the run's folders.
    pub disk_bytes: Option<u64>,
    /// Thousandths of the time in which a chip computes.
    pub chip_load_permille: Option<u64>,
    /// The chips' memory in use.
    pub chip_memory_bytes: Option<u64>,
    /// The chips' power, in milliwatts.
    pub chip_power_mw: Option<u64>,
}

/// The latest sample of one rank.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RankUsageView {
    /// Counts from 0.
    pub rank: u32,
    /// Thousandths of cores in use.
    pub cpu_milli: Option<u64>,
    /// Memory in use, without cached files.
    pub memory_bytes: Option<u64>,
    /// The size of its folders.
    pub disk_bytes: Option<u64>,
    /// One for each device that the driver shows.
    pub chips: Vec<ChipUsageView>,
}

/// The latest sample of one device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChipUsageView {
    /// Thousandths of the time in which it computes.
    pub load_permille: Option<u64>,
    /// Its memory in use.
    pub memory_bytes: Option<u64>,
    /// All of its memory.
    pub memory_total_bytes: Option<u64>,
    /// Its power in milliwatts. One die may report that of its whole card.
    pub power_mw: Option<u64>,
}
