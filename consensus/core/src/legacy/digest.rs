//! The released layout of the capacity digest: facts in spare bits, and a limit of 2 KiB on the wire.

use crate::catalogue::{PoolEntry, PoolStatus, ShapePlace, Supply};
use crate::negotiation::{ClassDigest, Digest, PoolDigest, ShapeDigest};
use consensus_base::codec;
use consensus_base::codec::CodecError;
use cpi::ids::MemberId;
use cpi::resource::VolumePlace;
use cpi::task::job::JobFeatures;

/// Maximum size of a digest on the wire, in bytes, including the signed envelope.
pub const DIGEST_BYTES_MAX: usize = 2048;
/// Maximum size of the body; the envelope takes about 180 bytes.
pub const DIGEST_BODY_BYTES_MAX: usize = DIGEST_BYTES_MAX - 192;
/// More server classes or pools than this never fit a digest: each takes at least 14 bytes.
const ENTRIES_MAX: usize = DIGEST_BODY_BYTES_MAX / 14;
/// Maximum number of identifiers sent per pool.
pub const IDENTIFIERS_MAX: usize = 8;
const VERSION: u8 = 4;
/// Offset of the [`VolumePlace`] in [`ClassDigest::chip_parts`].
const VOLUMES_AT: u32 = 14;
/// Bit of [`ClassDigest::chip_parts`] that is set if the backend supports multi-server tasks.
const GANGS_AT: u32 = 13;
/// Bit of [`ClassDigest::chip_parts`] that is set if runs continue after their lease expires unless the node stops
/// them.
const OUTLIVES_LEASE_AT: u32 = 12;
/// Bit of [`ClassDigest::chip_parts`] that is set while the region's disk is full.
const DISK_FULL_AT: u32 = 11;
/// Bit of [`ClassDigest::chip_parts`] that is set if the backend supports any job feature.
const JOBS_AT: u32 = 10;
/// A node that understands job options numbers its digests from here. Release 0.1.0 starts at 1, and would need 13 years
/// without a restart to get this far.
pub const JOBS_SEQUENCE: u64 = 1 << 31;
/// Bit of [`PoolDigest::queue`] that marks a manual pool. Its lead time in seconds then begins at [`LEAD_TIME_AT`].
/// Release 0.1.0 sees a very long queue, and gives the pool the worst start term.
const MANUAL: u32 = 1 << 31;
const LEAD_TIME_AT: u32 = 9;

/// The whole digest of a supply. `version` is the incarnation and the sequence number.
pub(crate) fn pack(member: MemberId, version: (u64, u64), ttl_ms: u64, supply: &Supply) -> Digest {
    let pools = supply.catalogue.pools.iter().zip(&supply.pools);
    let shapes = supply.shapes.iter().map(|it| ShapeDigest {
        shape: it.shape.clone(),
        asked: it.asked,
        best: it.best.map(ShapePlace::narrow),
    });
    Digest {
        member,
        incarnation: version.0,
        sequence: version.1,
        ttl_ms,
        draining: supply.draining || supply.disk_full,
        pools: pools.map(|(entry, status)| pack_pool(entry, status, supply.disk_full)).collect(),
        shapes: shapes.collect(),
        truncated: false,
    }
}

fn pack_pool(entry: &PoolEntry, status: &PoolStatus, disk_full: bool) -> PoolDigest {
    let volumes: u16 = match entry.volumes {
        VolumePlace::None => 0,
        VolumePlace::Server => 1,
        VolumePlace::Platform => 2,
    };
    let flags = (volumes << VOLUMES_AT)
        | (u16::from(entry.gangs) << GANGS_AT)
        | (u16::from(!entry.stops_on_lapse) << OUTLIVES_LEASE_AT)
        | (u16::from(disk_full) << DISK_FULL_AT)
        | (u16::from(entry.job_features != JobFeatures::NONE) << JOBS_AT);
    let classes = entry.classes.iter().zip(&status.classes).map(|(entry, status)| ClassDigest {
        name: entry.name.clone(),
        chip: entry.chip.clone(),
        per_server: entry.per_server,
        servers: status.servers,
        free: status.free,
        largest_fit: status.largest_fit,
        whole_chips: status.whole_chips,
        chip_parts: (status.chip_tenths & ((1 << JOBS_AT) - 1)) | flags,
    });
    // A lead time is cut to 48 days.
    let queue = match status.ready_in_s.map(|seconds| seconds.min(u64::from(!MANUAL >> LEAD_TIME_AT)) as u32) {
        Some(seconds) => MANUAL | (seconds << LEAD_TIME_AT) | status.waiting.min((1 << LEAD_TIME_AT) - 1),
        None => status.waiting.min(!MANUAL),
    };
    PoolDigest {
        name: entry.name.clone(),
        class: entry.class,
        firmness: entry.firmness,
        commands: entry.commands,
        images: entry.images,
        price: entry.price.clone(),
        carbon_g_per_kwh: entry.carbon_g_per_kwh,
        cordoned: status.cordoned,
        down: status.down,
        queue,
        identifiers: entry.identifiers.iter().map(|(key, _)| *key).collect(),
        classes: classes.collect(),
    }
}

impl PoolDigest {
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
        self.classes.iter().any(|class| class.chip_parts & (1 << DISK_FULL_AT) != 0)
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
        self.chip_parts & (1 << JOBS_AT) != 0
    }

    /// Whether the pool's runs stop by themselves when their lease expires.
    pub fn stops_on_lapse(&self) -> bool {
        self.chip_parts & (1 << OUTLIVES_LEASE_AT) == 0
    }
}

impl Digest {
    /// Whether the older release that sent it understands job options.
    pub(crate) fn knows_jobs(&self) -> bool {
        self.sequence >= JOBS_SEQUENCE
    }

    /// Whether pools or classes may have been cut. Every release drops all shapes and identifiers before those.
    pub(crate) fn may_lack_pools(&self) -> bool {
        self.truncated && self.shapes.is_empty() && self.pools.iter().all(|pool| pool.identifiers.is_empty())
    }

    /// Whether identifiers may have been cut. Older releases do not report those beyond a pool's limit as truncated.
    pub(crate) fn may_lack_identifiers(&self) -> bool {
        self.truncated || self.pools.iter().any(|pool| pool.identifiers.len() == IDENTIFIERS_MAX)
    }

    /// Encodes the digest, truncated as by [`Self::fit`].
    pub fn to_bytes(&self) -> Vec<u8> {
        self.clone().fit()
    }

    /// Truncates the digest to the size limit and returns its encoding. Drops the rarest shapes first, then identifiers,
    /// then trailing pools.
    pub fn fit(&mut self) -> Vec<u8> {
        self.pools.iter_mut().for_each(|pool| pool.identifiers.truncate(IDENTIFIERS_MAX));
        // Each step below encodes the digest again, so first drop in one step what cannot possibly fit.
        if self.pools.iter().map(|pool| pool.classes.len().max(1)).sum::<usize>() > ENTRIES_MAX {
            self.truncated = true;
            self.shapes.clear();
            let mut entries = 0;
            self.pools.retain_mut(|pool| {
                let is_kept = entries <= ENTRIES_MAX;
                pool.identifiers.clear();
                pool.classes.truncate(ENTRIES_MAX + 1);
                entries += pool.classes.len().max(1);
                is_kept
            });
        }
        loop {
            let bytes = codec::encode(VERSION, &*self).expect("a digest has only plain fields");
            if bytes.len() <= DIGEST_BODY_BYTES_MAX {
                return bytes;
            }
            self.truncated = true;
            let longest = self.pools.iter_mut().max_by_key(|pool| pool.identifiers.len());
            if self.shapes.pop().is_some() || longest.is_some_and(|pool| pool.identifiers.pop().is_some()) {
                continue;
            }
            if self.pools.len() > 1 || self.pools.first_mut().is_none_or(|pool| pool.classes.pop().is_none()) {
                self.pools.pop();
            }
        }
    }

    /// Decodes a digest of at most [`DIGEST_BODY_BYTES_MAX`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(VERSION, bytes, DIGEST_BODY_BYTES_MAX)
    }
}
