//! Tariffs: the prices of this region's pools by date, time of day and buyer.

use crate::prices::ClassPriceView;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A new tariff, or a replacement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TariffFile {
    /// The text of its TOML file, up to 32 KiB. Without `first_day` it applies at once, and the node adds that line.
    pub text: String,
}

/// A stored tariff. The prices are those of its standard rate, converted to hours.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TariffView {
    /// Its name.
    pub name: String,
    /// The pool that it prices.
    pub pool: String,
    /// `current`, `future` or `ended`; `inactive` if the pool is gone or now declares another currency.
    pub state: String,
    /// The first day on which it applies, as in `2027-01-01`.
    pub first_day: String,
    /// The last day, as in `2027-12-31`; null if it does not end.
    pub last_day: Option<String>,
    /// The zone of its days and times, as in `Asia/Shanghai`.
    pub time_zone: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Price per core-hour.
    pub cpu_core_hour_micro: u64,
    /// Price per GiB-hour of memory.
    pub memory_gib_hour_micro: u64,
    /// Price per chip-hour.
    pub chip_hour_micro: u64,
    /// The names of its time-of-day rates.
    pub rates: Vec<String>,
    /// Its file, as it was set.
    pub text: String,
    /// Price per server-hour, if it prices whole servers.
    #[serde(default)]
    pub server_hour_micro: u64,
    /// Price per TiB-hour of storage.
    #[serde(default)]
    pub storage_tib_hour_micro: u64,
    /// Price per GiB of egress.
    #[serde(default)]
    pub egress_gib_micro: u64,
    /// Its spot terms, which override the pool's own.
    #[serde(default)]
    pub spot: Option<crate::spot::SpotView>,
    /// The prices of the server classes that it names.
    #[serde(default)]
    pub class_prices: BTreeMap<String, ClassPriceView>,
}
