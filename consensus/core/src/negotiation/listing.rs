//! Connects the negotiator to the [catalogue](crate::catalogue): builds this region's supply, and accepts others'.

use super::digest::Digest;
use super::negotiator::Negotiator;
use super::provider::Provider;
use super::record::LeasePhase;
use crate::catalogue::{Catalogue, ClassEntry, ClassStatus, Listing, PoolDetails, PoolEntry, PoolStatus};
use crate::catalogue::{Fingerprint, Room, ShapeStatus, Supply, Update};
use consensus_base::time::Now;
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use cpi::resource::{MissingPrices, PoolSpec, Quantity};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Negotiator {
    /// Applies news of a region's supply, which may be this region's own [`Self::listing`].
    pub fn handle_catalogue(&mut self, now: Now, update: Update) {
        self.sample(now);
        match update {
            Update::Listed(mut listing) => {
                let member = listing.digest.member;
                if member == self.me() {
                    reopen_unpriced(&self.provider, &mut listing);
                } else {
                    self.provider.note_prices_of_peer(&listing.catalogue);
                }
                if self.origin.directory_mut().list(listing, now.mono) {
                    self.origin.wake(now, member, &mut self.out);
                }
            }
            Update::Fetching(member) => {
                if let Some(region) = self.origin.directory_mut().get_mut(member) {
                    region.is_fetching = true;
                }
            }
        }
        self.settle(now);
    }

    /// Restores the knowledge that members charge; see [`Provider::members_charge`].
    pub fn restore_members_charge(&mut self) {
        self.provider.set_members_charge();
    }

    /// Replaces the details of this region's pools, by name.
    pub fn set_pool_details(&mut self, details: BTreeMap<String, PoolDetails>) {
        self.provider.details = details;
        self.provider.changes += 1;
    }

    /// This region's catalogue and free capacity.
    pub fn supply(&self) -> Supply {
        let provider = &self.provider;
        let specs = || (0..=u16::MAX).zip(provider.capacity().specs());
        let mut pools: Vec<PoolStatus> = specs().map(|(pool, spec)| status(provider, pool, spec)).collect();
        let waiting = provider.leases().filter(|lease| lease.record.phase != LeasePhase::Ended && !lease.running);
        for slot in waiting.filter_map(|lease| lease.slot) {
            pools[usize::from(slot.pool)].waiting += 1;
        }
        // A region without chips has no fragmentation to report, so it lists only the chip shapes of its own tasks.
        let (has_chips, demand) = (provider.capacity().has_chips(), self.directory().demand());
        let shapes = provider.capacity().shape_places().into_iter();
        let shapes = shapes.map(|(shape, best)| ShapeStatus { asked: demand.own(&shape), shape, best });
        Supply {
            catalogue: Arc::new(Catalogue { pools: specs().map(|(pool, spec)| entry(provider, pool, spec)).collect() }),
            draining: provider.is_draining(),
            disk_full: provider.is_disk_full(),
            pools,
            shapes: shapes.filter(|it| has_chips || (it.asked > 0 && it.shape.chip_milli > 0)).collect(),
        }
    }

    /// This region's supply as its peers rank it.
    pub fn listing(&self, sequence: u64, ttl_ms: u64) -> Listing {
        Listing::new(self.me(), (self.provider.incarnation, sequence), ttl_ms, &self.supply())
    }

    /// This region's capacity as its own users see it, for whom a pool without a price is open.
    pub fn own_digest(&self) -> Digest {
        let mut listing = self.listing(0, 0);
        reopen_unpriced(&self.provider, &mut listing);
        Arc::unwrap_or_clone(listing.digest)
    }

    /// The fingerprint of this region's pools, as `member` ranks them.
    pub(super) fn fingerprint_for(&self, member: MemberId) -> Fingerprint {
        let mut listing = self.listing(0, 0);
        if member == self.me() {
            reopen_unpriced(&self.provider, &mut listing);
        }
        Fingerprint::of(&listing.digest, &listing.catalogue)
    }

    /// This region's capacity digest.
    pub fn digest(&self, sequence: u64, ttl_ms: u64) -> Digest {
        Arc::unwrap_or_clone(self.listing(sequence, ttl_ms).digest)
    }
}

/// An unpriced pool is closed only to guests, so it is open in the listing by which this region ranks itself.
fn reopen_unpriced(provider: &Provider, listing: &mut Listing) {
    for (position, spec) in provider.capacity().specs().enumerate() {
        let is_open = provider.is_listed_unpriced(&spec.name) && !is_closed(provider, spec);
        if is_open && listing.digest.pools.get(position).is_some_and(|pool| pool.name == spec.name) {
            Arc::make_mut(&mut listing.digest).pools[position].cordoned = false;
        }
    }

    if listing.catalogue.terms().any(|(_, terms)| terms.missing_prices != MissingPrices::default()) {
        for pool in &mut Arc::make_mut(&mut listing.catalogue).pools {
            pool.terms.missing_prices = MissingPrices::default();
        }
    }
}

fn is_closed(provider: &Provider, spec: &PoolSpec) -> bool {
    spec.cordoned || provider.restrictions().closed_pools.contains(&spec.name) || provider.is_excluded(&spec.name)
}

fn entry(provider: &Provider, pool: u16, spec: &PoolSpec) -> PoolEntry {
    let (commands, images) = provider.payloads()[usize::from(pool)];
    let keyed = |text: &String| Some((Cpi::parse(text).ok()?.stable_key(), text.clone()));
    let classes = spec.classes.iter().map(|class| ClassEntry {
        name: class.name.as_str().into(),
        chip: class.chip.clone(),
        per_server: class.per_server,
        servers: class.servers,
    });
    PoolEntry {
        name: spec.name.as_str().into(),
        class: spec.class,
        firmness: spec.firmness,
        commands,
        images,
        volumes: provider.volumes_in(pool),
        gangs: provider.gangs_in(pool),
        stops_on_lapse: provider.stops_in(pool),
        job_features: provider.job_features(&spec.name),
        price: spec.price.clone(),
        carbon_g_per_kwh: spec.carbon_g_per_kwh,
        identifiers: spec.identifiers.iter().filter_map(keyed).collect(),
        classes: classes.collect(),
        details: provider.details.get(&spec.name).cloned().unwrap_or_default(),
        terms: provider.terms(&spec.name),
    }
}

fn status(provider: &Provider, pool: u16, spec: &PoolSpec) -> PoolStatus {
    let (capacity, restrictions) = (provider.capacity(), provider.restrictions());
    let classes = (0..=u16::MAX).zip(&spec.classes).map(|(class, declared)| {
        let is_closed = restrictions.closes_class(&spec.name, &declared.name);
        let if_open = |free| if is_closed { Quantity::default() } else { free };
        let all = Room { free: capacity.free(pool, class), largest_fit: capacity.largest_fit(pool, class) };
        // Booked servers are not free. Like those of spot runs, they are room that some tasks can get.
        let unbooked = provider.unbooked((pool, class));
        let (open, reclaimable) =
            (unbooked.unwrap_or(all), provider.reclaimable(pool, class).or(unbooked.map(|_| all)));
        let is_sold_out = unbooked.is_some_and(|room| room.free.chip_milli == 0);
        let (whole_chips, chip_tenths) = if is_sold_out { (0, 0) } else { capacity.chips_free(pool, class) };
        ClassStatus {
            servers: capacity.open_servers(pool, class),
            free: if_open(open.free),
            largest_fit: if_open(open.largest_fit),
            whole_chips,
            chip_tenths,
            reclaimable: reclaimable.filter(|_| !is_closed),
        }
    });
    PoolStatus {
        cordoned: is_closed(provider, spec) || provider.is_listed_unpriced(&spec.name),
        down: provider.down_reason(&spec.name).is_some(),
        waiting: 0,
        ready_in_s: provider.ready_in_ms(&spec.name).map(|ms| ms.div_ceil(1000)),
        classes: classes.collect(),
    }
}
