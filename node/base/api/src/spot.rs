//! Spot terms, hourly series of prices and carbon intensity, and the comparison of starting times.

use consensus_core::negotiation::SpotTerms;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The terms on which capacity is sold that its provider may take back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpotView {
    /// The discount on the guaranteed price, in thousandths.
    pub discount_permille: u32,
    /// The longest time from SIGTERM to SIGKILL at a preemption.
    pub notice_ms: u64,
    /// How long after its start a run is not preempted.
    pub min_runtime_ms: u64,
}

impl From<SpotTerms> for SpotView {
    fn from(SpotTerms { discount_permille, notice_ms, min_runtime_ms, .. }: SpotTerms) -> Self {
        Self { discount_permille, notice_ms, min_runtime_ms }
    }
}

/// Changes a pool's spot terms. An absent field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeSpot {
    /// The discount in thousandths. Required if the pool has no terms yet.
    pub discount_permille: Option<u32>,
    /// The notice, at most an hour. At first 5 minutes.
    pub notice_ms: Option<u64>,
    /// The minimum run time, at most a day. At first 0.
    pub min_runtime_ms: Option<u64>,
}

/// A pool's values from one time on. An absent one is not part of the series. Prices are in millionths of its currency.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SeriesPoint {
    /// RFC 3339. The points within one hour are averaged.
    pub time: String,
    /// Grams of CO2 per kWh.
    pub carbon_g_per_kwh: Option<u32>,
    /// Price per core-hour.
    pub cpu_core_hour_micro: Option<u64>,
    /// Price per GiB-hour of memory.
    pub memory_gib_hour_micro: Option<u64>,
    /// Price per chip-hour.
    pub chip_hour_micro: Option<u64>,
}

/// Points to add to a pool's series. They replace the values of the same hours.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPoints {
    /// Those older than 14 days, or more than 62 days ahead, are ignored.
    pub points: Vec<SeriesPoint>,
}

/// A pool's series.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SeriesView {
    /// ISO 4217; empty if the pool is free of charge.
    pub currency: String,
    /// The number of hours that have a point.
    pub known_hours: u32,
    /// The last of them. Later values are a forecast.
    pub last_known: Option<String>,
    /// The values for the current hour and the next 47. Empty without a series.
    pub hours: Vec<SeriesPoint>,
    /// In the response to new points: those before this time were not stored. RFC 3339.
    pub kept_from: Option<String>,
    /// In the response to new points: those at or after this time were not stored. RFC 3339.
    pub kept_until: Option<String>,
}

/// One way to start a task, with the estimates for a run of `max_runtime`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartView {
    /// RFC 3339.
    pub at: String,
    /// The region.
    pub region: String,
    /// Its pool.
    pub pool: String,
    /// At list prices, in millionths.
    pub cost_micro: u64,
    /// ISO 4217.
    pub currency: String,
    /// Grams of CO2e.
    pub co2e_g: u64,
}

/// Starting a task now, compared with the best start within a day and its deadline. Other waiting tasks are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StartsView {
    /// Null if no pool has room.
    pub now: Option<StartView>,
    /// The same as `now` unless waiting is worth it.
    pub best: StartView,
}
