//! An origin's view of one region: its capacity digest minus the origin's own asks, its identifiers, and its
//! responsiveness and reliability.

use super::capacity::least;
use super::class_price::ClassPrice;
use super::contents::Contents;
use super::credit::CreditTerm;
use super::digest::{ClassDigest, Digest, PoolDigest};
use super::message::ClassUpdate;
use super::need::{Need, Preferences, VariantNeed};
use super::peer::{AnswerTimes, Breaker, Learned};
use super::shape::Shape;
use super::spot::SpotTerms;
use super::target::Target;
use crate::admission::Release;
use crate::catalogue::{Catalogue, Fingerprint, Listing, PoolTerms, Reclaimable, Room};
use consensus_base::time::Monotonic;
use cpi::dictionary::Dictionary;
use cpi::filter::{Filter, IdentifierSource, StatusSource};
use cpi::identifier::Cpi;
use cpi::ids::{StableKey, TaskId};
use cpi::resource::{Quantity, RegionPlace};
use cpi::task::job::JobFeatures;
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of identifiers stored per region.
const IDENTIFIERS_MAX: usize = 1 << 17;
/// Identifiers that no pool lists any more are dropped once there are this many.
const UNLISTED_MAX: usize = 1024;

/// What a region's catalogue adds to its digest.
#[derive(Debug, Clone)]
pub(super) struct Listed {
    catalogue: Arc<Catalogue>,
    /// The position of each pool, by name.
    positions: BTreeMap<SmolStr, usize>,
    best_classes: Arc<[u32]>,
    reclaimable: Arc<Reclaimable>,
    /// Whether any pool has terms. Ranking otherwise skips looking them up.
    has_terms: bool,
}

/// A task variant paired with the server class that it is checked against.
#[derive(Debug, Clone, Copy)]
pub struct Wanted<'a> {
    /// The pool.
    pub pool: &'a PoolDigest,
    /// The class in it.
    pub class: &'a ClassDigest,
    /// The task's variant.
    pub way: &'a VariantNeed,
    /// The class's list prices.
    pub price: ClassPrice,
    /// What it has for guaranteed tasks, if it has spot runs.
    pub(crate) reclaimable: Option<Room>,
}

impl<'a> Wanted<'a> {
    pub(super) fn new(region: &Region, pool: &'a PoolDigest, class: &'a ClassDigest, way: &'a VariantNeed) -> Self {
        let listed = region.listed.as_ref().filter(|listed| !listed.reclaimable.is_empty());
        let reclaimable = listed.and_then(|it| it.reclaimable.get(&(pool.name.clone(), class.name.clone()))).copied();
        Self { pool, class, way, price: region.price(pool, class), reclaimable }
    }

    /// The hourly list price of the variant with the allocated total `quantity`.
    pub(super) fn hour_micro(&self, quantity: &Quantity) -> u64 {
        self.price.hour_micro(&self.class.per_server, &self.way.charged(quantity, self.class.volumes))
    }
}

/// An origin's view of one region.
#[derive(Debug, Clone)]
pub struct Region {
    /// Where it is.
    pub place: RegionPlace,
    /// Whether its membership is active.
    pub active: bool,
    /// The release that its node runs.
    pub release: Release,
    /// Round-trip time; `None` while disconnected.
    pub rtt_ms: Option<u32>,
    /// Its latest digest, minus the capacity of asks sent since. Copy-on-write.
    pub digest: Option<Arc<Digest>>,
    /// When the digest was received.
    pub digest_at: Monotonic,
    /// Its response times.
    pub answers: AnswerTimes,
    /// The circuit breaker for its timeouts.
    pub breaker: Breaker,
    /// Statistics about runs there.
    pub learned: Learned,
    /// Its credit score. `None` for the local region.
    pub(super) credit: Option<CreditTerm>,
    /// If its score is below the minimum, the explanation.
    pub(super) credit_shortfall: Option<String>,
    /// Local pools whose partners are below the minimum, each with the explanation.
    pub(super) excluded_pools: BTreeMap<String, String>,
    /// The artifacts last seen there.
    pub(super) contents: Contents,
    /// `None` without a catalogue: before the first one arrives, and in simulations that share bare digests.
    pub(super) listed: Option<Box<Listed>>,
    /// Whether it has published pages that are not here yet.
    pub(super) is_fetching: bool,
    /// One ask whose round ended before the reply arrived, and when it was sent.
    unanswered: Option<(TaskId, Monotonic)>,
    kept: u32,
    broken: u32,
    identifiers: BTreeMap<StableKey, Cpi>,
    labels: BTreeMap<String, u32>,
}

impl Region {
    pub(super) fn new(place: RegionPlace, active: bool, release: Release) -> Self {
        Self {
            place,
            active,
            release,
            rtt_ms: None,
            digest: None,
            digest_at: Monotonic::default(),
            answers: AnswerTimes::default(),
            breaker: Breaker::default(),
            learned: Learned::default(),
            credit: None,
            credit_shortfall: None,
            excluded_pools: BTreeMap::new(),
            contents: Contents::default(),
            listed: None,
            is_fetching: false,
            unanswered: None,
            kept: 0,
            broken: 0,
            identifiers: BTreeMap::new(),
            labels: BTreeMap::new(),
        }
    }

    /// Stores what a listing adds to its digest. Returns whether the catalogue changed, or more can be reclaimed.
    pub(super) fn list(&mut self, Listing { catalogue, best_classes, reclaimable, .. }: Listing) -> bool {
        if let Some(listed) = self.listed.as_mut().filter(|listed| listed.catalogue == catalogue) {
            let has_grown = reclaimable.iter().any(|(class, room)| {
                listed.reclaimable.get(class).is_none_or(|before| !before.may_fit(&room.largest_fit, &room.free))
            });
            (listed.best_classes, listed.reclaimable) = (best_classes, reclaimable);
            return has_grown;
        }
        let keys: BTreeSet<StableKey> = catalogue.identifiers().collect();
        if self.identifiers.len() > keys.len() + UNLISTED_MAX {
            self.identifiers.retain(|key, _| keys.contains(key));
        }
        let positions = catalogue.pools.iter().enumerate().map(|(at, pool)| (pool.name.clone(), at)).collect();
        let has_terms = catalogue.terms().any(|(_, terms)| *terms != PoolTerms::default());
        self.listed = Some(Box::new(Listed { catalogue, positions, best_classes, reclaimable, has_terms }));
        true
    }

    /// Its catalogue, if that has arrived.
    pub fn catalogue(&self) -> Option<&Arc<Catalogue>> {
        self.listed.as_ref().map(|listed| &listed.catalogue)
    }

    pub(super) fn terms(&self, pool: &PoolDigest) -> Option<&PoolTerms> {
        self.terms_of(&pool.name)
    }

    /// Whether a class has at least `count` servers, including those that are drained or offline for now.
    pub(super) fn has_servers(&self, pool: &PoolDigest, class: &ClassDigest, count: u32) -> bool {
        let is_listed = |listed: &Listed| {
            let entry = listed.positions.get(pool.name.as_str()).and_then(|at| listed.catalogue.pools.get(*at));
            entry.is_some_and(|entry| entry.classes.iter().any(|it| it.name == class.name && it.servers >= count))
        };
        class.servers >= count || self.listed.as_deref().is_some_and(is_listed)
    }

    fn terms_of(&self, pool: &str) -> Option<&PoolTerms> {
        let listed = self.listed.as_ref().filter(|listed| listed.has_terms)?;
        Some(&listed.catalogue.pools.get(*listed.positions.get(pool)?)?.terms)
    }

    fn spot_terms(&self, pool: &str) -> Option<SpotTerms> {
        self.terms_of(pool)?.spot
    }

    /// A pool's list price for a task with these features.
    pub(super) fn price_for(&self, pool: &str, features: JobFeatures, guaranteed_micro: u64) -> u64 {
        let terms = if features.contains(JobFeatures::SPOT) { self.spot_terms(pool) } else { None };
        terms.map_or(guaranteed_micro, |terms| terms.discounted(guaranteed_micro))
    }

    /// The list prices of a server class.
    pub(super) fn price(&self, pool: &PoolDigest, class: &ClassDigest) -> ClassPrice {
        let own = self.terms(pool).and_then(|terms| terms.class_prices.get(&class.name));
        own.copied().unwrap_or_else(|| (&pool.price).into())
    }

    /// Whether the pool keeps a task of the size `each` off the class, because it has no chips.
    pub(super) fn keeps_off(&self, pool: &PoolDigest, class: &ClassDigest, each: &Quantity) -> bool {
        each.chip_milli == 0 && class.per_server.chip_milli > 0 && self.terms(pool).is_some_and(|it| it.requires_chips)
    }

    /// The price that the pool lacks for a guest's task of the size `each`, if it has others.
    pub(super) fn missing_price(&self, pool: &PoolDigest, each: &Quantity) -> Option<&'static str> {
        self.terms(pool)?.missing_prices.for_size(each)
    }

    /// A pool's position in the digest. The index is checked, because callers can replace the digest.
    fn position(&self, name: &str) -> Option<usize> {
        let pools = &self.digest.as_ref()?.pools;
        let indexed = self.listed.as_ref().and_then(|listed| listed.positions.get(name).copied());
        let indexed = indexed.filter(|at| pools.get(*at).is_some_and(|pool| pool.name == name));
        indexed.or_else(|| pools.iter().position(|pool| pool.name == name))
    }

    pub(super) fn pool(&self, name: &str) -> Option<&PoolDigest> {
        self.digest.as_ref()?.pools.get(self.position(name)?)
    }

    pub(super) fn best_classes(&self) -> &[u32] {
        self.listed.as_ref().map_or(&[][..], |listed| &listed.best_classes[..])
    }

    /// Those of `features` that a pool is known to lack. A bare digest shows only whether it has any.
    pub(super) fn missing_features(
        &self,
        pool: &PoolDigest,
        class: &ClassDigest,
        features: JobFeatures,
    ) -> JobFeatures {
        let sells_spot = features.contains(JobFeatures::SPOT) && self.spot_terms(&pool.name).is_some();
        let features = if sells_spot { features.without(JobFeatures::SPOT) } else { features };
        if features == JobFeatures::NONE || !class.has_job_features {
            return features;
        }
        let entry = self.listed.as_ref().and_then(|it| it.catalogue.pools.get(*it.positions.get(&pool.name)?));
        entry.map_or(JobFeatures::NONE, |entry| {
            let offered = entry.job_features.with(JobFeatures::CUDA_VERSIONS);
            features.without(offered.without(entry.details.software.excluded_features(&class.name)))
        })
    }

    /// A pool's default image and architecture, if its region's catalogue has arrived.
    pub(super) fn software(&self, pool: &str) -> Option<&crate::catalogue::software::PoolSoftware> {
        let listed = self.listed.as_ref()?;
        Some(&listed.catalogue.pools.get(*listed.positions.get(pool)?)?.details.software)
    }

    /// Whether this view has the pools that the region's `fingerprint` identifies.
    pub(super) fn has_fingerprint(&self, fingerprint: &Fingerprint) -> bool {
        let catalogue = self.listed.as_ref().map(|listed| &*listed.catalogue);
        self.digest.as_ref().is_some_and(|digest| fingerprint.matches(digest, catalogue))
    }

    /// Why this view may lack a pool that suits a task, as the end of a sentence. `None` if it is complete.
    pub(super) fn gap(&self, preferences: &Preferences, dictionary: &Dictionary) -> Option<&'static str> {
        let (digest, Preferences { filter, prefix, .. }) = (self.digest.as_ref()?, preferences);
        if self.is_fetching {
            return Some("its new catalogue has not arrived yet");
        }
        let needs_identifiers = filter.is_some() || prefix.is_some();
        let listed = self.listed.as_ref()?;
        let is_awaited = needs_identifiers
            && listed.catalogue.pools.iter().zip(&digest.pools).any(|(entry, pool)| {
                let would_match = |cpi: Cpi| {
                    let source = (IdentifierSource { cpi: &cpi, dictionary }, self.status(pool));
                    prefix.as_ref().is_none_or(|prefix| cpi.as_str().starts_with(prefix.as_str()))
                        && filter.as_ref().is_none_or(|filter| filter.matches(&source))
                };
                let mut unknown = entry.identifiers.iter().filter(|(key, _)| !self.identifiers.contains_key(key));
                (entry.identifiers.is_empty() && entry.details.derives_identifiers && !entry.classes.is_empty())
                    || unknown.any(|(_, text)| Cpi::parse(text).is_ok_and(would_match))
            });
        is_awaited.then_some("that pool's identifier is not in this node's registry yet")
    }

    /// The lead time of the target's pool, if it is a manual one.
    pub fn ready_in_ms(&self, target: &Target) -> Option<u64> {
        self.pool(&target.pool)?.ready_in_ms
    }

    /// Whether an identifier of the pool begins with `prefix`.
    pub fn has_prefix(&self, pool: &PoolDigest, prefix: &str) -> bool {
        self.described(pool).any(|cpi| cpi.as_str().starts_with(prefix))
    }

    /// Whether an identifier of the pool, with the pool's status, matches `filter`.
    pub fn matches(&self, pool: &PoolDigest, filter: &Filter, dictionary: &Dictionary) -> bool {
        let status = self.status(pool);
        self.described(pool).any(|cpi| filter.matches(&(IdentifierSource { cpi, dictionary }, status)))
    }

    /// Whether the named pool satisfies the task's prefix, filter and budget currency, according to the digest. A free pool
    /// fits a budget in any currency.
    pub fn admits(&self, pool: &str, preferences: &Preferences, dictionary: &Dictionary) -> bool {
        self.pool(pool).is_some_and(|listed| {
            let is_free = || {
                listed.classes.iter().all(|it| self.price(listed, it).hour_micro(&it.per_server, &it.per_server) == 0)
            };

            preferences.prefix.as_ref().is_none_or(|prefix| self.has_prefix(listed, prefix))
                && preferences.filter.as_ref().is_none_or(|filter| self.matches(listed, filter, dictionary))
                && preferences
                    .budget
                    .as_ref()
                    .is_none_or(|budget| budget.currency == listed.price.currency || is_free())
        })
    }

    /// The clauses of `filter` that the pool's closest identifier fails: bit n for the nth. 0 if the pool has no known
    /// identifier.
    pub fn refusing(&self, pool: &PoolDigest, filter: &Filter, dictionary: &Dictionary) -> u64 {
        let status = self.status(pool);
        let failed = |cpi: &Cpi| {
            let source = (IdentifierSource { cpi, dictionary }, status);
            filter.refusing(&source).fold(0, |bits, clause| bits | 1_u64.checked_shl(clause as u32).unwrap_or(0))
        };
        self.described(pool).map(failed).min_by_key(|bits| bits.count_ones()).unwrap_or(0)
    }

    /// The pool's status, as filters see it.
    fn status<'a>(&'a self, pool: &'a PoolDigest) -> StatusSource<'a> {
        let (region, rtt_ms) = (Some(self.place.region.as_str()), self.rtt_ms.map(u64::from));
        StatusSource { region, rtt_ms, ..pool.status() }
    }

    /// The pool's identifiers that are known here.
    fn described<'a>(&'a self, pool: &'a PoolDigest) -> impl Iterator<Item = &'a Cpi> {
        pool.identifiers.iter().filter_map(|key| self.identifiers.get(key))
    }

    /// Stores the full identifiers behind stable keys.
    pub(super) fn describe(&mut self, identifiers: Vec<(StableKey, Cpi)>) {
        for (key, cpi) in identifiers {
            if self.identifiers.len() < IDENTIFIERS_MAX || self.identifiers.contains_key(&key) {
                self.identifiers.insert(key, cpi);
            }
        }
    }

    /// Stable keys in the digest whose identifiers are not known yet.
    pub fn undescribed(&self) -> impl Iterator<Item = StableKey> {
        let pools = self.digest.iter().flat_map(|d| &d.pools);
        pools.flat_map(|p| &p.identifiers).copied().filter(|key| !self.identifiers.contains_key(key))
    }

    /// The share of commitments that the region broke, in permille. The prior is 20 kept commitments.
    pub fn broken_permille(&self) -> u32 {
        let all = u64::from(self.kept) + u64::from(self.broken) + 20;
        (u64::from(self.broken) * 1000 / all) as u32
    }

    /// Records a response of any kind that took `ms`.
    pub fn answered(&mut self, ms: u64) {
        self.answers.measured(ms);
        self.breaker.record_response();
    }

    /// Records that a round ended before the reply to an ask sent at `at`. One such ask is tracked at a time and times
    /// out after `deadline_ms`. Otherwise only fast replies would be measured, and a dead region's breaker would never
    /// open.
    pub fn passed_over(&mut self, task: TaskId, at: Monotonic, now: Monotonic, deadline_ms: u64) {
        if self.unanswered.take_if(|(_, asked)| now.since_ms(*asked) > deadline_ms).is_some() {
            self.breaker.miss(now);
        }
        self.unanswered.get_or_insert((task, at));
    }

    /// Records a late reply, if it answers the ask tracked by `passed_over`.
    pub fn answered_afterwards(&mut self, task: TaskId, now: Monotonic, deadline_ms: u64) {
        let in_time = |(of, at): &mut (TaskId, Monotonic)| *of == task && now.since_ms(*at) <= deadline_ms;
        if let Some((_, at)) = self.unanswered.take_if(in_time) {
            self.answered(now.since_ms(at));
        }
    }

    /// Input bytes that would have to be transferred to the region.
    pub fn missing_bytes(&self, need: &Need, preferences: &Preferences, now: Monotonic) -> u64 {
        need.input_bytes.saturating_sub(self.contents.bytes_of(&preferences.inputs, now))
    }

    /// The data term for transferring `bytes`: 10 per second, at most 1,000.
    pub fn data_term(&self, bytes: u64) -> u32 {
        (self.learned.transfer_ms(bytes) / 100).min(1000) as u32
    }

    /// Counts a kept commitment.
    pub fn keeps(&mut self) {
        self.kept = self.kept.saturating_add(1);
        self.decay();
    }

    /// Counts a broken commitment: a lost run, a lost hold or a timeout.
    pub fn breaks(&mut self) {
        self.broken = self.broken.saturating_add(1);
        self.decay();
    }

    /// Halves both counts when their sum exceeds 1,000, so that old outcomes decay.
    fn decay(&mut self) {
        if self.kept.saturating_add(self.broken) > 1000 {
            self.kept /= 2;
            self.broken /= 2;
        }
    }

    /// The affinity term, from 0 (most preferred) to 1,000; 500 without preferences.
    pub fn affinity_term(&self, pool: &PoolDigest, preferences: &Preferences, dictionary: &Dictionary) -> u32 {
        let mut term: i64 = 500;
        for (filter, weight) in &preferences.affinity {
            if self.matches(pool, filter, dictionary) {
                term -= i64::from(*weight) * 5;
            }
        }
        if let Some((label, value)) = &preferences.spread {
            let same = self.labels.get(&format!("{label}={value}")).copied().unwrap_or(0);
            if same > 0 {
                // The first task weighs most, so that a region without any wins even if it is somewhat fuller.
                term += 350 + i64::from(same.min(15)) * 10;
            }
        }
        term.clamp(0, 1000) as u32
    }

    fn class_mut(&mut self, target: &Target) -> Option<&mut ClassDigest> {
        let position = self.position(&target.pool)?;
        let pool = &mut Arc::make_mut(self.digest.as_mut()?).pools[position];
        pool.classes.iter_mut().find(|c| c.name == target.class)
    }

    /// Subtracts `quantity` from the digest's free capacity.
    pub fn take(&mut self, target: &Target, quantity: &Quantity) {
        if let Some(class) = self.class_mut(target) {
            let less = |a: u64, b: u64| a.saturating_sub(b);
            class.free = Quantity {
                cpu_milli: less(class.free.cpu_milli, quantity.cpu_milli),
                memory_bytes: less(class.free.memory_bytes, quantity.memory_bytes),
                storage_bytes: less(class.free.storage_bytes, quantity.storage_bytes),
                chip_milli: less(class.free.chip_milli, quantity.chip_milli),
            };
            class.largest_fit = least(&class.largest_fit, &class.free);
        }
    }

    /// Adds `quantity` back to the digest's free capacity.
    pub fn give_back(&mut self, target: &Target, quantity: &Quantity) {
        if let Some(class) = self.class_mut(target) {
            let total = class.total();
            class.free = least(&class.free.saturating_add(quantity), &total);
            let grown = class.largest_fit.saturating_add(quantity);
            class.largest_fit = least(&least(&grown, &class.free), &class.per_server);
        }
    }

    /// Applies the capacity updates from a decline.
    pub fn update(&mut self, updates: &[ClassUpdate]) {
        for update in updates {
            let target = Target { variant: 0, pool: update.pool.as_str().into(), class: update.class.as_str().into() };
            if let Some(class) = self.class_mut(&target) {
                class.free = update.free;
                class.largest_fit = update.largest_fit;
            }
        }
    }

    /// Marks the shapes of `need` as not fitting until the next digest, after a decline for lack of capacity.
    pub fn is_full_for(&mut self, need: &Need) {
        let Some(digest) = &mut self.digest else { return };
        let digest = Arc::make_mut(digest);
        // Shapes describe one server without volumes, so they may still fit if a gang or a variant with volumes does
        // not.
        let plain = need.variants.iter().filter(|way| way.volume_bytes == 0 && way.ranks == 1);
        for shape in plain.flat_map(Shape::of_way) {
            if let Some(listed) = digest.shapes.iter_mut().find(|listed| listed.shape == shape) {
                listed.best = None;
            }
        }
    }

    /// Increments or decrements the number of tasks with this spread label.
    pub fn label(&mut self, (name, value): &(String, String), add: bool) {
        let key = format!("{name}={value}");
        if add {
            *self.labels.entry(key).or_default() += 1;
        } else if let Some(count) = self.labels.get_mut(&key) {
            *count -= 1;
            if *count == 0 {
                self.labels.remove(&key);
            }
        }
    }
}
