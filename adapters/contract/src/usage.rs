//! What a run is using at this moment. A figure that the backend cannot measure is `None`.

use serde::{Deserialize, Serialize};

/// The most chips in a sample.
pub const CHIPS_MAX: usize = 64;

/// The usage of one rank. Start from `default()`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// Counts from 0.
    pub rank: u32,
    /// Thousandths of cores in use, over the last few seconds.
    pub cpu_milli: Option<u64>,
    /// Memory in use, without cached files.
    pub memory_bytes: Option<u64>,
    /// The size of its folders.
    pub disk_bytes: Option<u64>,
    /// One for each device that the driver shows.
    pub chips: Vec<ChipSample>,
}

/// The usage of one device. Start from `default()`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChipSample {
    /// Thousandths of the time in which it computes.
    pub load_permille: Option<u64>,
    /// Its memory in use.
    pub memory_bytes: Option<u64>,
    /// All of its memory.
    pub memory_total_bytes: Option<u64>,
    /// Its power in milliwatts. One die may report that of its whole card.
    pub power_mw: Option<u64>,
}
