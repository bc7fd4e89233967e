//! What a region offers: the static facts of its pools, and their free capacity.

use super::coming::ComingRates;
use super::software::PoolSoftware;
use crate::json::is_default;
use crate::negotiation::{BestPlace, ClassPrice, Digest, Outlook, Shape, SpotTerms};
use cpi::ids::{MemberId, StableKey};
use cpi::resource::{ChipModel, ComputeClass, Firmness, MissingPrices, PriceList, Quantity, VolumePlace};
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The static facts of a region's pools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalogue {
    pub(crate) pools: Vec<PoolEntry>,
}

impl Catalogue {
    pub(crate) fn identifiers(&self) -> impl Iterator<Item = StableKey> {
        self.pools.iter().flat_map(|pool| &pool.identifiers).map(|(key, _)| *key)
    }

    /// Each pool's name and details.
    pub fn details(&self) -> impl Iterator<Item = (&str, &PoolDetails)> {
        self.pools.iter().map(|pool| (pool.name.as_str(), &pool.details))
    }

    /// Each pool's name and terms.
    pub fn terms(&self) -> impl Iterator<Item = (&str, &PoolTerms)> {
        self.pools.iter().map(|pool| (pool.name.as_str(), &pool.terms))
    }
}

/// Facts about a pool that come from its definition rather than from its backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolDetails {
    /// How it is connected, by the mode's name in the API.
    pub access_mode: SmolStr,
    /// Its inactive server classes.
    pub closed_classes: BTreeSet<String>,
    /// Whether its partnership has ended.
    pub is_ended: bool,
    /// Whether the node derives identifiers for it. If it lists none, they are about to follow.
    pub derives_identifiers: bool,
    /// Whether its servers with chips take only tasks with chips. Peers receive it in [`PoolTerms`] instead.
    #[serde(skip)]
    pub requires_chips: bool,
    /// Whether `causeway pool change` can change it, for the advice to its own operator.
    #[serde(skip)]
    pub is_changeable: bool,
    /// Its server classes whose runs get no device for their chips. Peers learn this from each offer's terms.
    #[serde(skip)]
    pub declared_chips: BTreeSet<String>,
    /// The terms on which it sells spot capacity, unless a tariff has any. Peers receive them in [`PoolTerms`].
    #[serde(skip)]
    pub spot: Option<SpotTerms>,
    /// The terms on which it is booked, if they are not the region's. Peers learn them from each offer.
    #[serde(skip)]
    pub booking_terms: Option<crate::negotiation::BookingTerms>,
    /// For the server classes that have several networks, the servers in each. A gang runs within one.
    #[serde(skip)]
    pub domains: BTreeMap<String, Vec<BTreeSet<u32>>>,
    /// Its default image and architecture.
    #[serde(default, skip_serializing_if = "is_default")]
    pub software: PoolSoftware,
}

/// The terms of sale that a pool's one price list cannot state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolTerms {
    /// Whether it has neither a valid tariff nor a price of its own. Other regions then see it as cordoned.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unpriced: bool,
    /// If only part of it has a price, the work that it declines from other regions.
    #[serde(skip_serializing_if = "is_default")]
    pub missing_prices: MissingPrices,
    /// Whether its servers with chips take only tasks with chips.
    #[serde(skip_serializing_if = "is_default")]
    pub requires_chips: bool,
    /// The prices of the server classes for which they differ from the pool's.
    #[serde(skip_serializing_if = "is_default")]
    pub class_prices: BTreeMap<SmolStr, ClassPrice>,
    /// The price of one GiB of results that leave its region, in millionths.
    #[serde(skip_serializing_if = "is_default")]
    pub egress_gib_micro: u64,
    /// `None` if it sells no spot capacity.
    #[serde(skip_serializing_if = "is_default")]
    pub spot: Option<SpotTerms>,
    /// `None` if neither its prices nor its carbon intensity are expected to change.
    #[serde(skip_serializing_if = "is_default")]
    pub outlook: Option<Arc<Outlook>>,
    /// If it can start more machines now, how long they usually take to accept work, in seconds.
    #[serde(skip_serializing_if = "is_default")]
    pub lead_time_s: Option<u64>,
    /// `None` if it has neither a tariff nor a series of prices.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) coming: Option<Arc<ComingRates>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolEntry {
    pub name: SmolStr,
    pub class: ComputeClass,
    pub firmness: Firmness,
    pub commands: bool,
    pub images: bool,
    pub volumes: VolumePlace,
    pub gangs: bool,
    pub stops_on_lapse: bool,
    pub job_features: JobFeatures,
    pub price: PriceList,
    pub carbon_g_per_kwh: Option<u32>,
    /// Filters match the registry's text. This one only shows whether a missing registration is worth waiting for.
    pub identifiers: Vec<(StableKey, String)>,
    pub classes: Vec<ClassEntry>,
    pub details: PoolDetails,
    #[serde(default, skip_serializing_if = "is_default")]
    pub terms: PoolTerms,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassEntry {
    pub name: SmolStr,
    pub chip: Option<ChipModel>,
    pub per_server: Quantity,
    /// All its servers, including those that are drained or offline.
    pub servers: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolStatus {
    pub cordoned: bool,
    pub down: bool,
    /// Committed tasks that are not running yet.
    pub waiting: u32,
    /// The lead time of a manual pool, in seconds.
    pub ready_in_s: Option<u64>,
    /// In the order of [`PoolEntry::classes`].
    pub classes: Vec<ClassStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClassStatus {
    /// Servers that accept new work.
    pub servers: u32,
    pub free: Quantity,
    pub largest_fit: Quantity,
    /// Bit n is set if some server has n whole chips free (bit 31: 31 or more).
    pub whole_chips: u32,
    /// Bit n is set if some chip has at least n and fewer than n + 1 tenths free.
    pub chip_tenths: u16,
    /// What would be free without the spot runs, if it has any.
    pub reclaimable: Option<Room>,
}

/// The free capacity of a server class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Room {
    pub free: Quantity,
    /// The most of each resource on any one server.
    pub largest_fit: Quantity,
}

impl Room {
    /// Whether a task may fit that needs `each` on each of its servers and `total` in all.
    pub fn may_fit(&self, each: &Quantity, total: &Quantity) -> bool {
        self.largest_fit.fits(each) && self.free.fits(total)
    }
}

/// [`ClassStatus::reclaimable`] by pool and class.
pub(crate) type Reclaimable = BTreeMap<(SmolStr, SmolStr), Room>;

/// A task shape, how often the region's own tasks requested it, and its best placement if it fits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShapeStatus {
    pub shape: Shape,
    pub asked: u16,
    pub best: Option<ShapePlace>,
}

/// A [`BestPlace`] among any number of classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ShapePlace {
    pub added: i8,
    pub left: u8,
    pub class: u32,
}

impl ShapePlace {
    pub fn narrow(self) -> BestPlace {
        BestPlace { added: self.added, left: self.left, class: u8::try_from(self.class).unwrap_or(u8::MAX) }
    }
}

/// A region's catalogue and free capacity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Supply {
    pub(crate) catalogue: Arc<Catalogue>,
    pub(crate) draining: bool,
    pub(crate) disk_full: bool,
    /// In the order of the catalogue.
    pub(crate) pools: Vec<PoolStatus>,
    pub(crate) shapes: Vec<ShapeStatus>,
}

/// One version of a region's supply, ready for ranking. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// All pools with their free capacity.
    pub digest: Arc<Digest>,
    /// The facts that the digest was built from. It is the same allocation while a peer's facts are unchanged.
    pub catalogue: Arc<Catalogue>,
    /// For each of the digest's shapes, the position of its best class.
    pub(crate) best_classes: Arc<[u32]>,
    pub(crate) reclaimable: Arc<Reclaimable>,
}

impl Listing {
    pub(crate) fn new(member: MemberId, version: (u64, u64), ttl_ms: u64, supply: &Supply) -> Self {
        let reclaimable = supply.catalogue.pools.iter().zip(&supply.pools).flat_map(|(pool, status)| {
            let classes = pool.classes.iter().zip(&status.classes);
            classes.filter_map(move |(class, it)| {
                it.reclaimable.map(|room| ((pool.name.clone(), class.name.clone()), room))
            })
        });
        Self {
            reclaimable: Arc::new(reclaimable.collect()),
            digest: Arc::new(Digest::of(member, version, ttl_ms, supply)),
            catalogue: Arc::clone(&supply.catalogue),
            best_classes: supply.shapes.iter().map(|shape| shape.best.map_or(0, |best| best.class)).collect(),
        }
    }
}
