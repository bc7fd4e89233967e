//! The capacity digest: a small summary of a region that its driver signs and gossips. Correctness never depends on it.

use super::amount::total_of;
use super::shape::ShapeDigest;
use crate::codec;
use crate::codec::CodecError;
use cpi::filter::StatusSource;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::{ChipModel, ClassStatus, ComputeClass, Firmness, PriceList, Quantity, VolumePlace};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

/// Maximum size of a digest on the wire, in bytes, including the signed envelope.
pub const DIGEST_BYTES_MAX: usize = 2048;
/// Maximum size of the body; the envelope takes about 180 bytes.
pub const DIGEST_BODY_BYTES_MAX: usize = DIGEST_BYTES_MAX - 192;
/// More server classes or pools than this never fit a digest: each takes at least 14 bytes.
const ENTRIES_MAX: usize = DIGEST_BODY_BYTES_MAX / 14;
/// Maximum number of identifiers listed per pool.
pub const IDENTIFIERS_MAX: usize = 8;
const VERSION: u8 = 4;
/// Offset of the [`VolumePlace`] in [`ClassDigest::chip_parts`]. Older releases ignore these bits, so they can still
/// read the digest.
const VOLUMES_AT: u32 = 14;
/// Bit of [`ClassDigest::chip_parts`] that is set if the backend supports multi-server tasks. Older releases ignore it.
const GANGS_AT: u32 = 13;
/// Bit of [`ClassDigest::chip_parts`] that is set if runs continue after their lease expires unless the node stops
/// them. Older releases ignore it.
const OUTLIVES_LEASE_AT: u32 = 12;
/// Bit of [`ClassDigest::chip_parts`] that is set while the region's disk is full. Older releases ignore it, and see
/// only that the region is draining.
const DISK_FULL_AT: u32 = 11;
/// Bit of [`ClassDigest::chip_parts`] that is set if the backend supports any job feature. Older releases ignore it.
const JOBS_AT: u32 = 10;
/// A node that understands job options numbers its digests from here. Release 0.1.0 starts at 1, and would need 13 years
/// without a restart to get this far.
pub const JOBS_SEQUENCE: u64 = 1 << 31;
/// Bit of [`PoolDigest::queue`] that marks a manual pool. Its lead time in seconds then begins at [`LEAD_TIME_AT`].
/// Older releases see a very long queue, and give the pool the worst start term.
const MANUAL: u32 = 1 << 31;
const LEAD_TIME_AT: u32 = 9;
/// Approximate encoded size of the largest shape.
const SHAPE_BYTES_MAX: usize = 32;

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
    /// Whether the region takes no new work.
    pub draining: bool,
    /// Its pools.
    pub pools: Vec<PoolDigest>,
    /// The most requested task shapes in descending order, each with its best placement here.
    pub shapes: Vec<ShapeDigest>,
    /// Whether pools, identifiers or shapes were omitted to fit the size limit.
    pub truncated: bool,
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
    /// Number of tasks committed to it that are not running yet. A manual pool packs its lead time in too, so read
    /// it with [`Self::waiting`] and [`Self::ready_in_ms`].
    pub queue: u32,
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
    /// Bit n (0 to 9) is set if some chip has at least n and fewer than n + 1 tenths free. The top four bits hold
    /// backend capabilities: see [`Self::volumes`] (14 and 15), [`Self::gangs`] (13) and [`Self::stops_on_lapse`] (12).
    /// Bit 11 is [`PoolDigest::is_disk_full`], and bit 10 [`Self::has_job_features`].
    pub chip_parts: u16,
}

/// Packs the backend's capabilities into `parts` to form [`ClassDigest::chip_parts`].
pub(super) fn with_abilities(parts: u16, volumes: VolumePlace, gangs: bool, stops_on_lapse: bool) -> u16 {
    let place = match volumes {
        VolumePlace::None => 0,
        VolumePlace::Server => 1,
        VolumePlace::Platform => 2,
    };
    parts | (place << VOLUMES_AT) | (u16::from(gangs) << GANGS_AT) | (u16::from(!stops_on_lapse) << OUTLIVES_LEASE_AT)
}

/// The bit of [`ClassDigest::chip_parts`] that reports a full disk.
pub(super) fn disk_bit(is_full: bool) -> u16 {
    u16::from(is_full) << DISK_FULL_AT
}

/// The bit of [`ClassDigest::chip_parts`] that reports job features.
pub(super) fn jobs_bit(has_features: bool) -> u16 {
    u16::from(has_features) << JOBS_AT
}

/// Forms [`PoolDigest::queue`]. A lead time is cut to 48 days.
pub(super) fn with_lead_time(waiting: u32, ready_in_ms: Option<u64>) -> u32 {
    let Some(ms) = ready_in_ms else { return waiting };
    let seconds = ms.div_ceil(1000).min(u64::from(!MANUAL >> LEAD_TIME_AT)) as u32;
    MANUAL | (seconds << LEAD_TIME_AT) | waiting.min((1 << LEAD_TIME_AT) - 1)
}

impl PoolDigest {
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
            queue: Some(u64::from(self.waiting())),
            chip_hour_micro: Some(self.price.chip_hour_micro),
            core_hour_micro: Some(self.price.cpu_core_hour_micro),
            currency: Some(&self.price.currency),
            carbon_g_per_kwh: self.carbon_g_per_kwh.map(u64::from),
            ..StatusSource::default()
        }
    }

    /// Number of tasks committed to the pool that are not running yet.
    pub fn waiting(&self) -> u32 {
        if self.queue & MANUAL == 0 { self.queue } else { self.queue & ((1 << LEAD_TIME_AT) - 1) }
    }

    /// For a manual pool, the expected time from an award until a work order has started the run.
    pub fn ready_in_ms(&self) -> Option<u64> {
        (self.queue & MANUAL != 0).then(|| u64::from((self.queue & !MANUAL) >> LEAD_TIME_AT) * 1000)
    }

    /// Whether the pool's region takes no new work because its disk is full. [`Digest::draining`] is then set too.
    pub fn is_disk_full(&self) -> bool {
        self.classes.iter().any(|class| class.chip_parts & disk_bit(true) != 0)
    }
}

impl ClassDigest {
    /// Where the pool puts the scratch volumes of tasks.
    pub fn volumes(&self) -> VolumePlace {
        match self.chip_parts >> VOLUMES_AT {
            1 => VolumePlace::Server,
            2 => VolumePlace::Platform,
            _ => VolumePlace::None,
        }
    }

    /// Whether the pool's backend runs one task on several servers at once.
    pub fn gangs(&self) -> bool {
        self.chip_parts & (1 << GANGS_AT) != 0
    }

    /// Whether the pool's backend supports any job feature.
    pub fn has_job_features(&self) -> bool {
        self.chip_parts & jobs_bit(true) != 0
    }

    /// Whether the pool's runs stop by themselves when their lease expires.
    pub fn stops_on_lapse(&self) -> bool {
        self.chip_parts & (1 << OUTLIVES_LEASE_AT) == 0
    }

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

impl Digest {
    /// Encodes the digest, truncated as by [`Self::fit`].
    pub fn to_bytes(&self) -> Vec<u8> {
        self.clone().fit()
    }

    /// Truncates the digest to the size limit and returns its encoding. Drops identifiers first, then the rarest
    /// shapes, then trailing pools.
    pub fn fit(&mut self) -> Vec<u8> {
        // Each step below encodes the digest again, so first drop in one step what cannot possibly fit.
        if self.entries() > ENTRIES_MAX {
            self.truncated = true;
            self.shapes.clear();
            self.pools.truncate(ENTRIES_MAX);
            let mut entries = 0;
            self.pools.retain_mut(|pool| {
                let is_kept = entries <= ENTRIES_MAX;
                pool.identifiers.clear();
                pool.classes.truncate(ENTRIES_MAX + 1);
                entries += pool.classes.len().max(1);
                is_kept
            });
        }
        self.shrink(true)
    }

    /// Like [`Self::fit`], but keeps every pool and class, so that a region can use those that its peers do not see.
    pub(super) fn fit_shapes(&mut self) {
        if self.entries() > ENTRIES_MAX {
            self.shapes.clear();
        } else {
            self.shrink(false);
        }
    }

    /// The number of server classes. A pool without any counts as one.
    fn entries(&self) -> usize {
        self.pools.iter().map(|pool| pool.classes.len().max(1)).sum()
    }

    fn shrink(&mut self, drops_pools: bool) -> Vec<u8> {
        let digest = self;
        loop {
            let bytes = codec::encode(VERSION, &*digest).expect("a digest has only plain fields");
            if bytes.len() <= DIGEST_BODY_BYTES_MAX {
                return bytes;
            }
            digest.truncated = true;
            let longest =
                digest.pools.iter_mut().filter(|p| !p.identifiers.is_empty()).max_by_key(|p| p.identifiers.len());
            if let Some(pool) = longest {
                pool.identifiers.pop();
            } else if !digest.shapes.is_empty() {
                let over = bytes.len() - DIGEST_BODY_BYTES_MAX;
                let kept = digest.shapes.len().saturating_sub(over.div_ceil(SHAPE_BYTES_MAX).max(1));
                digest.shapes.truncate(kept);
            } else if !drops_pools {
                return bytes;
            } else if digest.pools.len() > 1 {
                digest.pools.pop();
            } else if digest.pools.first_mut().is_some_and(|pool| pool.classes.pop().is_some()) {
                continue;
            } else {
                digest.pools.clear();
            }
        }
    }

    /// Decodes a digest.
    ///
    /// # Errors
    /// [`CodecError`] if the bytes are malformed or exceed [`DIGEST_BODY_BYTES_MAX`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, DIGEST_BODY_BYTES_MAX)
    }
}
