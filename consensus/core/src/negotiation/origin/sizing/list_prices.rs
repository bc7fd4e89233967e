//! The list prices of the server classes that suit a task, whether or not they have room now.
//!
//! Each is at least what an offer of that class can charge while the region's tariffs stay as they are. It is for the
//! largest amounts that the task may get, at the highest rate until the task's last quoted run would end.

use super::{chosen_amounts, with_bases};
use crate::catalogue::coming::ClassRate;
use crate::negotiation::Negotiator;
use crate::negotiation::charging::ChargingTerms;
use crate::negotiation::forecast::HOUR_MS;
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::origin::Origin;
use crate::negotiation::ranking::judge::check_region;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::region::{Region, Wanted};
use crate::negotiation::task_price::{ListPrice, TaskPrice, quoted_ms};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use cpi::task::job::{JobFeatures, StartTime};
use cpi::task::{Resources, TaskDocument};

/// How long a task with `start: best` and no deadline may wait.
const BEST_START_MS: u64 = 24 * HOUR_MS;
/// The most logs and streams that are quoted for a run whose time is free. Otherwise the margin on its time pays for
/// them.
const LOG_BYTES: u64 = 64 << 20;

impl Negotiator {
    /// Sets the time from which [`Self::list_prices`] counts. Every input does that too.
    pub fn set_pricing_time(&mut self, now: Timestamp) {
        self.pricing_time = now;
    }

    /// The price of `task` in each class where `project` could run it. `need` is a result of [`Self::with_shares`].
    ///
    /// It is empty if the price is unknown: no class suits the task, or it must wait for a pool that has no servers or no
    /// price yet.
    pub fn list_prices(
        &self,
        project: &str,
        task: &TaskDocument,
        (need, wishes): (&Need, &Preferences),
    ) -> Vec<ListPrice> {
        let origin = &self.origin;
        if task.job.booking.is_some() {
            return origin.booked_prices(project, task, need);
        }

        // A class suits the task if it can take the smallest amounts. It may then get the largest there.
        let smallest = smallest_need(task, need);
        let pin = crate::negotiation::volumes::pin_of(task).unwrap_or_default();
        let request = RankingRequest { scores: &pin, ..origin.sizing_request(&smallest, wishes) };
        let project = origin.project_named(project);
        let features = task.features();
        let end = Timestamp(latest_start(task, self.pricing_time).saturating_add(quoted_ms(task)));

        let mut prices = Vec::new();
        let mut has_open_pool = false;
        let mut has_unpriced_pool = false;
        for (small, way) in smallest.variants.iter().zip(&need.variants) {
            let classes = origin.suitable_at(&request, (small, features), project, |(_, why)| why.code.is_retryable());
            for (member, wanted) in classes {
                let Some(region) = origin.directory.get(member) else { continue };
                if wanted.pool.cordoned && region.terms(wanted.pool).is_some_and(|terms| terms.is_unpriced) {
                    has_unpriced_pool = true;
                    continue;
                }

                let place = QuotedClass::new(member, region, Wanted { way, ..wanted }, end);

                let is_draining = region.digest.as_ref().is_some_and(|digest| digest.draining);
                has_open_pool |= !wanted.pool.cordoned && !is_draining;

                let hour_micro = place.highest_hour_micro(features);
                let listed_micro = place.wanted.hour_micro(&place.quantity);
                prices.push(ListPrice {
                    currency: wanted.pool.price.currency.to_string(),
                    hour_micro,
                    current_hour_micro: region.price_for(&wanted.pool.name, features, listed_micro),
                    egress_micro: place.egress_micro(origin, task, hour_micro),
                });
            }
        }

        // A free pool that takes no work must not set a quote of zero, which would keep the task out of the new pool.
        let is_free = prices.iter().all(|price| price.hour_micro == 0 && price.egress_micro == 0);
        if is_free && !has_open_pool && (has_unpriced_pool || origin.has_empty_pool(&request, features)) {
            return Vec::new();
        }
        prices
    }
}

impl Origin {
    /// Whether a region that the task may use has a pool without server classes, as before its first worker joins.
    fn has_empty_pool(&self, request: &RankingRequest<'_>, features: JobFeatures) -> bool {
        self.directory.iter().any(|(member, region)| {
            let mut pools = region.digest.iter().flat_map(|digest| &digest.pools);
            pools.any(|pool| pool.classes.is_empty()) && check_region(request, features, *member, region).is_ok()
        })
    }

    /// A booking's servers are paid for, so a task on it pays only for egress.
    fn booked_prices(&self, project: &str, task: &TaskDocument, need: &Need) -> Vec<ListPrice> {
        // The submission reports an unknown booking.
        let Some(booking) = self.booking_of(project, task) else { return vec![ListPrice::default()] };

        let Some(region) = self.directory.get(booking.provider) else { return Vec::new() };
        let Some(pool) = region.pool(&booking.pool) else { return Vec::new() };
        let Some(class) = pool.classes.iter().find(|class| class.name == booking.class) else { return Vec::new() };

        let mut prices = Vec::new();
        for way in &need.variants {
            // The task waits for its booking, however far ahead that is.
            let wanted = Wanted::new(region, pool, class, way);
            let place = QuotedClass::new(booking.provider, region, wanted, Timestamp(u64::MAX));
            prices.push(ListPrice::offered(&pool.price.currency, 0, place.egress_micro(self, task, 0)));
        }
        prices
    }
}

/// `ceiling` with the least that the task gets of each amount that it leaves out.
fn smallest_need(task: &TaskDocument, ceiling: &Need) -> Need {
    let mut bases: Vec<Quantity> = ceiling.variants.iter().map(|way| way.base).collect();
    for (variant, amount) in chosen_amounts(task) {
        if let Some(base) = bases.get_mut(variant) {
            *amount.field(base) = amount.of(&Resources::default());
        }
    }
    with_bases(ceiling, bases.into_iter())
}

/// The latest start that the task's document allows for, in ms since 1970.
fn latest_start(task: &TaskDocument, now: Timestamp) -> u64 {
    let wait_ms = match (task.deadline, task.job.start) {
        (Some(deadline), _) => deadline.ms.saturating_sub(task.max_runtime.ms),
        (None, Some(StartTime::Best)) => BEST_START_MS,
        (None, _) => 0,
    };
    let not_before = match task.job.start {
        Some(StartTime::At(at)) => u64::try_from(at.as_millisecond()).unwrap_or(0),
        _ => 0,
    };

    now.0.saturating_add(wait_ms).max(not_before)
}

/// One variant of a task in one server class.
struct QuotedClass<'a> {
    member: MemberId,
    region: &'a Region,
    wanted: Wanted<'a>,
    /// The lease, over all ranks.
    quantity: Quantity,
    /// The rates until the task's last quoted run would end there. Empty if the pool publishes none.
    rates: Vec<ClassRate>,
}

impl<'a> QuotedClass<'a> {
    fn new(member: MemberId, region: &'a Region, wanted: Wanted<'a>, end: Timestamp) -> Self {
        let Wanted { pool, class, way, .. } = wanted;
        let terms = region.terms(pool);
        let each = way.at(class.chip.as_ref(), class.volumes).unwrap_or(way.base);

        // A work order or a new machine delays the start.
        let lead_time_ms = terms.and_then(|terms| terms.lead_time_s).unwrap_or(0).saturating_mul(1000);
        let end = Timestamp(end.0.saturating_add(pool.ready_in_ms.unwrap_or(lead_time_ms)));

        let coming = terms.and_then(|terms| terms.coming.as_deref());
        let rates = coming.map(|coming| coming.until(&class.name, end).collect()).unwrap_or_default();
        Self { member, region, wanted, quantity: way.in_all(&each), rates }
    }

    fn highest_hour_micro(&self, features: JobFeatures) -> u64 {
        let at_rate = |rate: &ClassRate| Wanted { price: rate.price, ..self.wanted }.hour_micro(&self.quantity);
        let listed_micro = self.wanted.hour_micro(&self.quantity);
        let guaranteed_micro = self.rates.iter().map(at_rate).fold(listed_micro, u64::max);
        if !features.contains(JobFeatures::SPOT) {
            return guaranteed_micro;
        }

        // An offer has the spot discount of its own time, for all the rates that follow.
        let spot_permille = self.rates.iter().map(|rate| rate.spot_permille).max().unwrap_or(0);
        let later_micro = scaled_up(guaranteed_micro, spot_permille.into(), 1000);
        later_micro.max(self.region.price_for(&self.wanted.pool.name, features, guaranteed_micro))
    }

    /// The most for what one run sends to the task's origin.
    fn egress_micro(&self, origin: &Origin, task: &TaskDocument, hour_micro: u64) -> u64 {
        if self.member == origin.me {
            return 0;
        }

        let pool = self.wanted.pool;
        let listed_micro = match self.region.catalogue() {
            Some(_) => self.region.terms(pool).map_or(0, |terms| terms.egress_gib_micro),
            None => origin.egress_gib_micro(self.member, &pool.name),
        };
        let gib_micro = self.rates.iter().map(|rate| rate.egress_gib_micro).fold(listed_micro, u64::max);

        let mut terms = ChargingTerms::default().with_egress(gib_micro, self.quantity.storage_bytes);
        terms.charges_checkpoints = self.rates.iter().any(|rate| rate.charges_checkpoints);

        let log_bytes = if hour_micro == 0 { self.quantity.storage_bytes.min(LOG_BYTES) } else { 0 };
        let logs_micro = terms.egress_micro(log_bytes);
        let files_micro = TaskPrice::egress_micro(task, &terms);

        // The amount for the files is reserved in full, so without a margin the first `exec` would stop the run.
        let margin_micro = logs_micro.min(files_micro / 5);
        files_micro.saturating_add(margin_micro).max(logs_micro)
    }
}

/// `micro` times `part / whole`, rounded up.
fn scaled_up(micro: u64, part: u64, whole: u64) -> u64 {
    u64::try_from((u128::from(micro) * u128::from(part)).div_ceil(whole.into())).unwrap_or(u64::MAX)
}
