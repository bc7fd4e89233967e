//! The northbound resource model: a region's capacity, as classes of identical servers, and a task's requirements.
//!
//! All values are integers. Accelerators are counted in thousandths of a chip and never rounded to 0. Values of
//! different precisions are never added.

use crate::ids::RegionName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One GiB in bytes.
pub const GIB: u64 = 1 << 30;

/// Resource quantities that one server has, or that a task requests on one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Quantity {
    /// Thousandths of a processor core.
    pub cpu_milli: u64,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Bytes of scratch storage.
    pub storage_bytes: u64,
    /// Thousandths of accelerator chips, all of one model.
    pub chip_milli: u64,
}

impl Quantity {
    /// Whether `need` fits into `self`, dimension by dimension.
    pub fn fits(&self, need: &Quantity) -> bool {
        self.cpu_milli >= need.cpu_milli
            && self.memory_bytes >= need.memory_bytes
            && self.storage_bytes >= need.storage_bytes
            && self.chip_milli >= need.chip_milli
    }

    /// Whether a run of this size takes all the cores or all the chips of a `server`.
    pub fn takes_whole(&self, server: &Quantity) -> bool {
        self.cpu_milli >= server.cpu_milli || (server.chip_milli > 0 && self.chip_milli >= server.chip_milli)
    }

    /// `self - other`; `None` if any dimension would be negative.
    #[must_use]
    pub fn checked_sub(&self, other: &Quantity) -> Option<Quantity> {
        Some(Quantity {
            cpu_milli: self.cpu_milli.checked_sub(other.cpu_milli)?,
            memory_bytes: self.memory_bytes.checked_sub(other.memory_bytes)?,
            storage_bytes: self.storage_bytes.checked_sub(other.storage_bytes)?,
            chip_milli: self.chip_milli.checked_sub(other.chip_milli)?,
        })
    }

    /// `self + other`, capped at the largest value.
    #[must_use]
    pub fn saturating_add(&self, other: &Quantity) -> Quantity {
        Quantity {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            storage_bytes: self.storage_bytes.saturating_add(other.storage_bytes),
            chip_milli: self.chip_milli.saturating_add(other.chip_milli),
        }
    }
}

/// The kind of compute that a pool is sold as. It determines the unit of the pool's capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub enum ComputeClass {
    /// General: FP64 and FP32.
    #[serde(rename = "GC")]
    General,
    /// Intelligent: FP16 and BF16.
    #[serde(rename = "IC")]
    Intelligent,
    /// Supercomputing: FP64.
    #[serde(rename = "SC")]
    Super,
    /// Edge.
    #[serde(rename = "EC")]
    Edge,
    /// Hybrid.
    #[serde(rename = "HC")]
    Hybrid,
}

/// The kind of an accelerator, as the identifier's path names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum ChipKind {
    Cpu,
    Gpu,
    Npu,
    Tpu,
    Dcu,
    Dpu,
    Fpg,
    Asc,
    Qpu,
}

impl VolumePlace {
    /// The stable name used in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Server => "server",
            Self::Platform => "platform",
        }
    }
}

impl ComputeClass {
    /// The two letters of the identifier.
    pub fn code(self) -> &'static str {
        match self {
            Self::General => "GC",
            Self::Intelligent => "IC",
            Self::Super => "SC",
            Self::Edge => "EC",
            Self::Hybrid => "HC",
        }
    }
}

impl ChipKind {
    /// The three letters of the identifier.
    pub fn code(self) -> &'static str {
        match self {
            Self::Cpu => "CPU",
            Self::Gpu => "GPU",
            Self::Npu => "NPU",
            Self::Tpu => "TPU",
            Self::Dcu => "DCU",
            Self::Dpu => "DPU",
            Self::Fpg => "FPG",
            Self::Asc => "ASC",
            Self::Qpu => "QPU",
        }
    }

    /// Parses the three-letter code; `None` for `ANY` and for unknown codes.
    pub fn from_code(code: &str) -> Option<Self> {
        Some(match code {
            "CPU" => Self::Cpu,
            "GPU" => Self::Gpu,
            "NPU" => Self::Npu,
            "TPU" => Self::Tpu,
            "DCU" => Self::Dcu,
            "DPU" => Self::Dpu,
            "FPG" => Self::Fpg,
            "ASC" => Self::Asc,
            "QPU" => Self::Qpu,
            _ => return None,
        })
    }
}

/// A group of identical servers in a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerClass {
    /// Unique in the pool, for example `h800-8`.
    pub name: String,
    /// Dictionary code of the CPU model.
    pub cpu_model: String,
    /// Dictionary code and kind of the accelerator, if the servers have one.
    #[serde(default)]
    pub chip: Option<ChipModel>,
    /// The capacity of one empty server.
    pub per_server: Quantity,
    /// Number of servers in the class.
    pub servers: u32,
}

/// An accelerator model.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChipModel {
    /// Dictionary code, for example `NVH800S80`.
    pub model: String,
    /// Its kind, for example `GPU`.
    pub kind: ChipKind,
}

/// How firmly offered capacity is guaranteed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Firmness {
    /// Causeway manages the capacity exclusively and sets it aside; never overcommitted.
    Held,
    /// The platform reserved it; never overcommitted.
    Reserved,
    /// The platform is shared with other users, so the capacity may be gone by the time the task starts.
    Estimate,
}

/// Where a pool's backend places the scratch volumes that tasks request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumePlace {
    /// The backend does not provide volumes.
    #[default]
    None,
    /// On the run's server, where they count against its storage.
    Server,
    /// In the platform's own storage, separate from the servers and subject to the platform's quotas.
    Platform,
}

/// Prices in millionths of the currency's main unit.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceList {
    /// ISO 4217 code, for example `CNY`.
    pub currency: String,
    /// Price per core-hour.
    #[serde(default)]
    pub cpu_core_hour_micro: u64,
    /// Price per GiB-hour of memory.
    #[serde(default)]
    pub memory_gib_hour_micro: u64,
    /// Price per chip-hour.
    #[serde(default)]
    pub chip_hour_micro: u64,
}

impl PriceList {
    /// The price of `need` for one hour in millionths of the currency's main unit, each part rounded up.
    pub fn hour_micro(&self, need: &Quantity) -> u64 {
        // Ranking calls this for every region and task. Nearly all products fit in 64 bits, where division is much
        // faster.
        let part = |amount: u64, unit: u64, price: u64| match amount.checked_mul(price) {
            Some(product) => u128::from(product.div_ceil(unit)),
            None => (u128::from(amount) * u128::from(price)).div_ceil(u128::from(unit)),
        };
        let sum = part(need.cpu_milli, 1000, self.cpu_core_hour_micro)
            + part(need.memory_bytes, GIB, self.memory_gib_hour_micro)
            + part(need.chip_milli, 1000, self.chip_hour_micro);
        u64::try_from(sum).unwrap_or(u64::MAX)
    }
}

/// Hourly prices as an operator has written them, in millionths of the currency's main unit. A price of 0 gives capacity
/// away. One that is absent does not: where members charge, other regions cannot use what has no price.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatedPrice {
    /// ISO 4217 code, for example `CNY`.
    pub currency: String,
    /// Price per core-hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_core_hour_micro: Option<u64>,
    /// Price per GiB-hour of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_gib_hour_micro: Option<u64>,
    /// Price per chip-hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chip_hour_micro: Option<u64>,
}

impl StatedPrice {
    /// The prices that are charged. An absent one adds nothing.
    pub fn list(&self) -> PriceList {
        PriceList {
            currency: self.currency.clone(),
            cpu_core_hour_micro: self.cpu_core_hour_micro.unwrap_or(0),
            memory_gib_hour_micro: self.memory_gib_hour_micro.unwrap_or(0),
            chip_hour_micro: self.chip_hour_micro.unwrap_or(0),
        }
    }

    /// The work that it does not price. A charge for memory prices work without chips, but free memory does not.
    pub fn missing(&self) -> MissingPrices {
        let charges_memory = self.memory_gib_hour_micro.is_some_and(|micro| micro > 0);
        MissingPrices {
            cores: self.cpu_core_hour_micro.is_none() && !charges_memory,
            chips: self.chip_hour_micro.is_none(),
        }
    }
}

impl From<PriceList> for StatedPrice {
    fn from(list: PriceList) -> Self {
        Self {
            currency: list.currency,
            cpu_core_hour_micro: Some(list.cpu_core_hour_micro),
            memory_gib_hour_micro: Some(list.memory_gib_hour_micro),
            chip_hour_micro: Some(list.chip_hour_micro),
        }
    }
}

/// The kinds of work for which nobody has priced a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MissingPrices {
    /// Work without chips.
    pub cores: bool,
    /// Work with chips.
    pub chips: bool,
}

impl MissingPrices {
    /// The name of the price that work of this size lacks, if it lacks one: `core` or `chip`.
    pub fn for_size(self, size: &Quantity) -> Option<&'static str> {
        if size.chip_milli > 0 { self.chips.then_some("chip") } else { self.cores.then_some("core") }
    }
}

/// A pool that a region shares. The operator declares it, and the adapter fills in its inventory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSpec {
    /// Unique in the region.
    pub name: String,
    /// The adapter that drives it, for example `local`.
    pub backend: String,
    /// The compute class that the pool is sold as.
    pub class: ComputeClass,
    /// The identifiers that describe the pool. Filters and prefixes are matched against them.
    #[serde(default)]
    pub identifiers: Vec<String>,
    /// The pool's servers, grouped into classes.
    pub classes: Vec<ServerClass>,
    /// How firmly the pool's offers are guaranteed.
    pub firmness: Firmness,
    /// Hourly prices.
    #[serde(default)]
    pub price: PriceList,
    /// Grams of CO2 per kWh at the site, if known.
    #[serde(default)]
    pub carbon_g_per_kwh: Option<u32>,
    /// The pool accepts no new work while this is true.
    #[serde(default)]
    pub cordoned: bool,
}

/// The status of one server class, as reported in a capacity digest and by `pool list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClassStatus {
    /// The class's name.
    pub class: String,
    /// The accelerator model, if any.
    pub chip: Option<ChipModel>,
    /// Total capacity of all servers in the class.
    pub total: Quantity,
    /// Free capacity of all servers in the class.
    pub free: Quantity,
    /// The most that one task could get on one server now.
    pub largest_fit: Quantity,
}

/// The name and location of a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionPlace {
    /// The region's name in the federation.
    pub region: RegionName,
    /// City code as in the identifier, for example `G110100` or `UDEFRA`.
    pub city: String,
    /// Two-letter ISO 3166 country code, used for residency checks.
    pub country: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_a_price_is_rounded_up_within_64_bits_and_beyond() {
        let need = Quantity { cpu_milli: 1_500, memory_bytes: GIB / 2, storage_bytes: 0, chip_milli: 0 };
        let price = |cpu_core_hour_micro| {
            let prices = PriceList { cpu_core_hour_micro, memory_gib_hour_micro: 3, ..PriceList::default() };
            prices.hour_micro(&need)
        };
        assert_eq!(price(100_001), 150_002 + 2);
        assert_eq!(price(u64::MAX / 1000), 27_670_116_110_564_327 + 2);
    }
}
