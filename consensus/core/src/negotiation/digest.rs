//! The capacity digest: a region's pools and free capacity, as ranking reads them. Correctness never depends on it.
//!
//! It is built from the region's [catalogue](crate::catalogue), and is not itself sent to peers.

use super::amount::total_of;
use super::shape::ShapeDigest;
use crate::catalogue::{PoolEntry, PoolStatus, ShapePlace, Supply};
use cpi::filter::StatusSource;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::{ChipModel, ClassStatus, ComputeClass, Firmness, PriceList, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// One region's soft state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The region described.
    pub member: MemberId,
    /// Its incarnation.
    pub incarnation: u64,
    /// Increases within an incarnation; older digests are ignored.
    pub sequence: u64,
    /// How long the digest is valid, in ms.
    pub ttl_ms: u64,
    /// Whether the region takes no new work, because it drains or its disk is full.
    pub draining: bool,
    /// Its pools.
    pub pools: Vec<PoolDigest>,
    /// The most requested task shapes in descending order, each with its best placement here.
    pub shapes: Vec<ShapeDigest>,
}

/// One pool's soft state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolDigest {
    /// Its name.
    pub name: SmolStr,
    /// The compute class that it is offered as.
    pub class: ComputeClass,
    /// How certain its capacity is.
    pub firmness: Firmness,
    /// Whether it runs commands.
    pub commands: bool,
    /// Whether it runs images.
    pub images: bool,
    /// Its list prices.
    pub price: PriceList,
    /// Grams of CO2 per kWh.
    pub carbon_g_per_kwh: Option<u32>,
    /// Takes no new work.
    pub cordoned: bool,
    /// Its backend is not responding, so its placements rank last within the region.
    pub down: bool,
    /// Number of tasks committed to it that are not running yet.
    pub waiting: u32,
    /// For a manual pool, the expected time from an award until a work order has started the run.
    pub ready_in_ms: Option<u64>,
    /// Whether its region takes no new work because its disk is full.
    pub is_disk_full: bool,
    /// Stable keys of the identifiers that describe it.
    pub identifiers: Vec<StableKey>,
    /// Its server classes.
    pub classes: Vec<ClassDigest>,
}

/// One server class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClassDigest {
    /// Its name.
    pub name: SmolStr,
    /// Its accelerator.
    pub chip: Option<ChipModel>,
    /// Capacity of one empty server.
    pub per_server: Quantity,
    /// How many servers.
    pub servers: u32,
    /// Total free capacity.
    pub free: Quantity,
    /// The most that one task can get on a single server.
    pub largest_fit: Quantity,
    /// Bit n is set if some server has n whole chips free (bit 31: 31 or more).
    pub whole_chips: u32,
    /// Bit n (0 to 9) is set if some chip has at least n and fewer than n + 1 tenths free.
    pub chip_tenths: u16,
    /// Where its pool puts the scratch volumes of tasks.
    pub volumes: VolumePlace,
    /// Whether its pool's backend runs one task on several servers at once.
    pub gangs: bool,
    /// Whether its pool's runs stop by themselves when their lease expires.
    pub stops_on_lapse: bool,
    /// Whether its pool's backend supports any job feature.
    pub has_job_features: bool,
}

/// A longer lead time from a peer is cut to this, so that sums of times cannot overflow.
const READY_IN_S_MAX: u64 = 1 << 22;

impl Digest {
    /// The digest of a supply. `version` is the incarnation and the sequence number.
    pub(crate) fn of(member: MemberId, version: (u64, u64), ttl_ms: u64, supply: &Supply) -> Self {
        let pools = supply.catalogue.pools.iter().zip(&supply.pools);
        let shapes = supply.shapes.iter().map(|it| ShapeDigest {
            shape: it.shape.clone(),
            asked: it.asked,
            best: it.best.map(ShapePlace::narrow),
        });
        Self {
            member,
            incarnation: version.0,
            sequence: version.1,
            ttl_ms,
            draining: supply.draining || supply.disk_full,
            pools: pools.map(|(entry, status)| PoolDigest::of(entry, status, supply.disk_full)).collect(),
            shapes: shapes.collect(),
        }
    }
}

impl PoolDigest {
    fn of(entry: &PoolEntry, status: &PoolStatus, is_disk_full: bool) -> Self {
        let classes = entry.classes.iter().zip(&status.classes).map(|(class, status)| ClassDigest {
            name: class.name.clone(),
            chip: class.chip.clone(),
            per_server: class.per_server,
            servers: status.servers,
            free: status.free,
            largest_fit: status.largest_fit,
            whole_chips: status.whole_chips,
            chip_tenths: status.chip_tenths,
            volumes: entry.volumes,
            gangs: entry.gangs,
            stops_on_lapse: entry.stops_on_lapse,
            has_job_features: entry.job_features != JobFeatures::NONE,
        });
        Self {
            name: entry.name.clone(),
            class: entry.class,
            firmness: entry.firmness,
            commands: entry.commands,
            images: entry.images,
            price: entry.price.clone(),
            carbon_g_per_kwh: entry.carbon_g_per_kwh,
            cordoned: status.cordoned,
            down: status.down,
            waiting: status.waiting.min(u32::MAX / 2),
            ready_in_ms: status.ready_in_s.map(|seconds| seconds.min(READY_IN_S_MAX) * 1000),
            is_disk_full,
            identifiers: entry.identifiers.iter().map(|(key, _)| *key).collect(),
            classes: classes.collect(),
        }
    }

    /// The values of the filter language's status fields that the digest determines.
    pub fn status(&self) -> StatusSource<'_> {
        let sum = |part: fn(&ClassDigest) -> u64| Some(self.classes.iter().map(part).fold(0, u64::saturating_add));
        let most = |part: fn(&ClassDigest) -> u64| self.classes.iter().map(part).max();
        StatusSource {
            pool: Some(&self.name),
            firmness: Some(self.firmness),
            cordoned: Some(self.cordoned),
            free_chip_milli: sum(|c| c.free.chip_milli),
            free_cpu_milli: sum(|c| c.free.cpu_milli),
            free_memory_bytes: sum(|c| c.free.memory_bytes),
            fit_chip_milli: most(|c| c.largest_fit.chip_milli),
            fit_cpu_milli: most(|c| c.largest_fit.cpu_milli),
            fit_memory_bytes: most(|c| c.largest_fit.memory_bytes),
            queue: Some(u64::from(self.waiting)),
            chip_hour_micro: Some(self.price.chip_hour_micro),
            core_hour_micro: Some(self.price.cpu_core_hour_micro),
            currency: Some(&self.price.currency),
            carbon_g_per_kwh: self.carbon_g_per_kwh.map(u64::from),
            ..StatusSource::default()
        }
    }
}

impl ClassDigest {
    /// Total capacity of all its servers.
    pub fn total(&self) -> Quantity {
        total_of(&self.per_server, self.servers)
    }

    /// The class's status for display.
    pub fn status(&self) -> ClassStatus {
        ClassStatus {
            class: self.name.to_string(),
            chip: self.chip.clone(),
            total: self.total(),
            free: self.free,
            largest_fit: self.largest_fit,
        }
    }
}
