//! What a run would cost and emit at each place and starting hour, by the pools' outlooks. Pure.
//!
//! Tasks that all waited for the best hour of the best pool would not fit there. So the work that is waiting or expected
//! is assigned to the cheapest hours of all places, and the most expensive hour that it needs is the *clearing cost*. A
//! task starts where the cost is no higher than that.

use super::flexibility::{Flexibility, margin_ms};
use super::queueing::is_full;
use crate::admission::TaskNeeds;
use crate::negotiation::cost::{RunTime, price_of};
use crate::negotiation::directory::Directory;
use crate::negotiation::document::read_document;
use crate::negotiation::external::Scores;
use crate::negotiation::forecast::HOUR_MS;
use crate::negotiation::need::{ChipNeed, Need, Preferences};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::ranking::judge::{VariantShapes, fit, judge};
use crate::negotiation::ranking::rank::Ranking;
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::ranking::score::{busy_permille, score};
use crate::negotiation::region::{Region, Wanted};
use crate::negotiation::shape::ClassLookup;
use crate::negotiation::stay::{CARBON_G_PER_KWH, CHIP_W, CORE_W};
use crate::negotiation::target::Target;
use consensus_base::time::{Now, Timestamp};
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use cpi::task::Objective;
use cpi::task::job::JobFeatures;
use smol_str::SmolStr;

/// How far ahead starts are compared, and how long a task without a deadline may wait.
pub(super) const WINDOW_MS: u64 = 24 * HOUR_MS;
/// A cost that is higher by no more than this factor is not worth waiting.
const TOLERANCE: f64 = 1.02;
/// The part of the usual use within the window that competes with the tasks that wait now. The rest arrives late enough
/// to wait for later hours.
const COMPETING_SHARE: f64 = 8.0 / 24.0;
/// A class that is full and has been this busy is not expected to have room.
const SATURATED_PERMILLE: u32 = 900;
/// What a gram of CO2 adds to a cost without `price_per_tonne`. It decides only between pools that are free of charge.
const TIE_BREAK_MICRO: f64 = 1e-3;

/// One way to start a task, with the estimates for a run of `max_runtime`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartOption {
    /// When.
    pub at: Timestamp,
    /// The region.
    pub member: MemberId,
    /// Its pool.
    pub pool: SmolStr,
    /// At list prices, in millionths.
    pub cost_micro: u64,
    /// ISO 4217.
    pub currency: SmolStr,
    /// Grams of CO2e.
    pub co2e_g: u64,
}

/// The best place at which a task could start now, and the best place and time within its slack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartComparison {
    /// `None` if no place has room.
    pub now: Option<StartOption>,
    /// The same as `now` unless waiting is worth it.
    pub best: StartOption,
}

/// The amount of the resource by which a task's work is measured: chips if it has any, or else cores.
pub(super) fn units(size: &Quantity, has_chips: bool) -> u64 {
    if has_chips { size.chip_milli } else { size.cpu_milli }
}

pub(super) fn has_chips(need: &Need) -> bool {
    need.variants.first().is_some_and(|way| way.chips != ChipNeed::None)
}

fn kilowatts(size: &Quantity) -> f64 {
    (size.chip_milli as f64 * f64::from(CHIP_W) + size.cpu_milli as f64 * f64::from(CORE_W)) / 1e6
}

/// The integral of hourly `values`, whose mean applies after the last, for `hours` from the hour `from`.
fn integral(values: &[f64], from: f64, hours: f64) -> f64 {
    let (to, known) = (from + hours, values.len() as f64);
    let covered = (0_u32..).zip(values).skip(from as usize).take(hours as usize + 2);
    let within = covered.map(|(hour, value)| value * (to.min(f64::from(hour + 1)) - from.max(hour.into())).max(0.0));
    let later = if to > known { (to - from.max(known)) * values.iter().sum::<f64>() / known } else { 0.0 };
    within.sum::<f64>() + later
}

/// A server class that suits the task.
struct Place {
    member: MemberId,
    target: Target,
    currency: SmolStr,
    has_room: bool,
    /// In the task's [`units`].
    capacity: f64,
    free: f64,
    busy_permille: u32,
    /// The price in millionths and the grams of CO2, for each of [`Starts::times`].
    estimates: Vec<(f64, f64)>,
}

/// The places and times at which one task can start.
pub(super) struct Starts {
    /// Now, then each full hour of the window.
    times: Vec<Timestamp>,
    places: Vec<Place>,
    /// The weights of the price and the grams in a cost.
    weights: (f64, f64),
}

impl Place {
    fn new(member: MemberId, region: &Region, wanted: &Wanted<'_>, request: &Demand<'_>, variant: u16) -> Option<Self> {
        let Wanted { pool, class, way, .. } = wanted;
        let (need, features) = (request.ranking.need, request.features);
        let has_room = match fit(request.ranking, features, region, wanted, ClassLookup::Nothing) {
            Ok(_) => true,
            Err((_, why)) if is_full(why.code) => false,
            Err(_) => return None,
        };
        let size = way.in_all(&way.at(class.chip.as_ref(), class.volumes)?);
        let outlook = region.terms(pool).and_then(|terms| terms.outlook.as_deref());
        let of_class = outlook.and_then(|outlook| outlook.classes.get(&class.name));
        let listed = region.price_for(&pool.name, features, wanted.hour_micro(&size)) as f64;
        let prices: Vec<f64> = match of_class.map_or(&[][..], |it| &it.server_hour_micro[..]) {
            [] => vec![listed],
            series => {
                let share = |size: &Quantity| units(size, has_chips(need)).max(1) as f64;
                let factor =
                    if series[0] > 0 { listed / series[0] as f64 } else { share(&size) / share(&class.per_server) };
                series.iter().map(|price| *price as f64 * factor).collect()
            }
        };
        let carbon: Vec<f64> = match outlook.map_or(&[][..], |it| &it.carbon_g_per_kwh[..]) {
            [] => vec![pool.carbon_g_per_kwh.unwrap_or(CARBON_G_PER_KWH).into()],
            series => series.iter().map(|grams| f64::from(*grams)).collect(),
        };
        let first = outlook.map_or(0, |outlook| outlook.hour.saturating_mul(HOUR_MS));
        let hours = |ms: u64| ms as f64 / HOUR_MS as f64;
        let estimates = request.times.iter().map(|at| {
            let (from, length) = (hours(at.0.saturating_sub(first)), hours(need.max_runtime_ms));
            (integral(&prices, from, length), integral(&carbon, from, length) * kilowatts(&size))
        });
        Some(Self {
            member,
            target: Target { variant, pool: pool.name.clone(), class: class.name.clone() },
            currency: pool.price.currency.as_str().into(),
            has_room,
            capacity: units(&class.total(), has_chips(need)) as f64,
            free: units(&class.free, has_chips(need)) as f64,
            busy_permille: of_class.map_or_else(|| busy_permille(&class.total(), &class.free), |it| it.busy_permille),
            estimates: estimates.collect(),
        })
    }
}

struct Demand<'a> {
    ranking: &'a RankingRequest<'a>,
    features: JobFeatures,
    times: &'a [Timestamp],
}

impl Starts {
    /// The starts within `window_ms` from `now`. Unless only carbon counts, they are limited to one currency: that of the
    /// region `preferred`, if it has a place.
    pub fn new(
        directory: &Directory,
        (ranking, features): (&RankingRequest<'_>, JobFeatures),
        (now, window_ms): (Timestamp, u64),
        price_per_tonne: u32,
        preferred: MemberId,
    ) -> Self {
        let hours = (now.0 / HOUR_MS + 1..).map(|hour| hour * HOUR_MS).take_while(|at| *at <= now.0 + window_ms);
        let times: Vec<Timestamp> = std::iter::once(now).chain(hours.map(Timestamp)).collect();
        let (request, shapes, mut places) =
            (Demand { ranking, features, times: &times }, VariantShapes::default(), Vec::new());
        for (member, region) in directory.iter().filter(|(member, it)| **member == ranking.me || it.rtt_ms.is_some()) {
            if judge(ranking, features, &shapes, *member, region).is_err_and(|(_, why)| !is_full(why.code)) {
                continue;
            }
            for pool in region.digest.iter().flat_map(|digest| &digest.pools).filter(|pool| !pool.down) {
                places.extend(pool.classes.iter().filter_map(|class| {
                    let mut ways = (0..=u16::MAX).zip(&ranking.need.variants);
                    ways.find_map(|(variant, way)| {
                        Place::new(*member, region, &Wanted::new(region, pool, class, way), &request, variant)
                    })
                }));
            }
        }
        if ranking.wishes.objective == Objective::Carbon {
            return Self { times, places, weights: (0.0, 1.0) };
        }
        let currency = places.iter().find(|it| it.member == preferred).or(places.first()).map(|it| it.currency.clone());
        places.retain(|place| Some(&place.currency) == currency.as_ref());
        // A price per tonne is the same in millionths per gram.
        Self { times, places, weights: (1.0, f64::from(price_per_tonne).max(TIE_BREAK_MICRO)) }
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The capacity of all places, in the task's [`units`].
    pub fn capacity(&self) -> f64 {
        self.places.iter().map(|place| place.capacity).sum()
    }

    /// Each start until `latest`, as its cost, the index of its time, and its place.
    fn until(&self, latest: Timestamp) -> impl Iterator<Item = (f64, usize, &Place)> {
        let (count, (per_micro, per_gram)) = (self.times.partition_point(|at| *at <= latest).max(1), self.weights);
        self.places.iter().flat_map(move |place| {
            let estimates = place.estimates.iter().take(count).enumerate();
            estimates.map(move |(time, (micro, grams))| (micro * per_micro + grams * per_gram, time, place))
        })
    }

    /// The highest cost at which a task should start now. `backlog` is the work that waits for these places, in
    /// [`units`] times hours.
    pub fn cost_limit(&self, backlog: f64, latest: Timestamp) -> f64 {
        let usual: f64 = self.places.iter().map(|it| it.capacity * f64::from(it.busy_permille) / 1000.0).sum();
        let mut work = backlog + usual * self.times.len() as f64 * COMPETING_SHARE;
        let mut all: Vec<(f64, usize, &Place)> = self.until(Timestamp(u64::MAX)).collect();
        all.sort_by(|a, b| a.0.total_cmp(&b.0));
        let clears = all.iter().find(|(.., place)| {
            work -= place.capacity;
            work <= 0.0
        });
        let clearing = clears.map_or(f64::INFINITY, |(cost, ..)| *cost);
        // Never wait if no start that the task can still get is better.
        let is_quiet = backlog <= self.places.iter().map(|place| place.free).sum::<f64>();
        let is_hopeless = |place: &Place| is_quiet && !place.has_room && place.busy_permille >= SATURATED_PERMILLE;
        let reachable = self.until(latest).filter(|(.., place)| !is_hopeless(place)).map(|(cost, ..)| cost);
        clearing.max(reachable.reduce(f64::min).unwrap_or(0.0)) * TOLERANCE
    }

    /// The classes that cost at most `limit` now, each with its region and whether it has room.
    pub fn within(&self, limit: f64) -> Vec<(MemberId, &Target, bool)> {
        let cheap = self.until(Timestamp(0)).filter(|(cost, ..)| *cost <= limit);
        cheap.map(|(.., place)| (place.member, &place.target, place.has_room)).collect()
    }

    /// The first later hour at which some place costs at most `limit`.
    pub fn next_within(&self, limit: f64, latest: Timestamp) -> Option<Timestamp> {
        self.until(latest)
            .filter(|(cost, time, _)| *time > 0 && *cost <= limit)
            .map(|(_, time, _)| self.times[time])
            .min()
    }

    fn compare(&self) -> Option<StartComparison> {
        let cheapest = |is_now: bool| {
            let starts = self.until(Timestamp(u64::MAX));
            let open = starts.filter(|(_, time, place)| if is_now { *time == 0 && place.has_room } else { *time > 0 });
            open.min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1)))
        };
        let now = cheapest(true);
        let best = cheapest(false).filter(|later| now.is_none_or(|now| now.0 > later.0 * TOLERANCE)).or(now)?;
        let option = |(_, time, place): (f64, usize, &Place)| StartOption {
            at: self.times[time],
            member: place.member,
            pool: place.target.pool.clone(),
            cost_micro: place.estimates[time].0.round() as u64,
            currency: place.currency.clone(),
            co2e_g: place.estimates[time].1.round() as u64,
        };
        Some(StartComparison { now: now.map(option), best: option(best) })
    }
}

/// Scores the candidates again, with the price of their emissions added to their own.
pub(super) fn add_carbon_price(request: &RankingRequest<'_>, ranking: &mut Ranking, of: Option<&Flexibility>) {
    let Some(price_per_tonne @ 1..) = of.map(|flexibility| flexibility.price_per_tonne) else { return };
    let carbon_micro = |grams_per_kwh: u32, size: &Quantity| {
        let hour_micro = kilowatts(size) * f64::from(grams_per_kwh) * f64::from(price_per_tonne);
        price_of(hour_micro as u64, request.need.max_runtime_ms)
    };
    for it in &mut ranking.candidates {
        it.total_micro = it.total_micro.saturating_add(carbon_micro(it.terms.carbon, &it.quantity));
    }
    score(request, &mut ranking.candidates);
    for it in &mut ranking.candidates {
        it.total_micro = it.total_micro.saturating_sub(carbon_micro(it.terms.carbon, &it.quantity));
    }
    ranking.candidates.sort_by_cached_key(|it| (it.score, it.left, it.member));
}

/// How long after its submission a task may start and still meet its deadline.
pub(super) fn slack_ms(need: &Need, time: RunTime, deadline_ms: Option<u64>) -> u64 {
    let needed_ms = need.max_runtime_ms.saturating_add(2 * margin_ms(need, time));
    deadline_ms.map_or(WINDOW_MS, |deadline_ms| deadline_ms.saturating_sub(needed_ms))
}

impl Negotiator {
    /// Compares starting a task now with its best start. `None` if no pool suits it. Other waiting tasks are ignored.
    pub fn compare_starts(
        &self,
        now: Now,
        document: &[u8],
        (need, wishes): (&Need, &Preferences),
        deadline_ms: Option<u64>,
    ) -> Option<StartComparison> {
        let (directory, config) = (self.directory(), &self.origin.config);
        let request = RankingRequest {
            need,
            wishes,
            weights: &config.weights,
            scores: &Scores::NotAsked,
            is_booked: false,
            dictionary: directory.dictionary(),
            me: self.me(),
            now: now.mono,
            digest_age_ms_max: config.digest_age_ms_max,
            egress_gib_micro: config.egress_gib_micro,
            verbose: false,
        };
        let needs = TaskNeeds::implied_by(read_document(document).ok().as_ref(), need);
        let window_ms = slack_ms(need, needs.run_time(need), deadline_ms).min(WINDOW_MS);
        let price_per_tonne = Flexibility::read(&needs, document, now.wall).map_or(0, |it| it.price_per_tonne);
        Starts::new(directory, (&request, needs.features), (now.wall, window_ms), price_per_tonne, self.me()).compare()
    }
}

#[cfg(test)]
mod tests {
    use super::integral;

    #[test]
    fn a_run_covers_parts_of_hours_and_the_mean_after_the_last() {
        let values = [10.0, 20.0, 60.0];
        let sums = [(0.0, 1.0), (0.5, 1.0), (0.25, 0.5), (1.5, 3.5), (7.0, 2.0)]
            .map(|(from, hours)| integral(&values, from, hours));
        assert_eq!(sums, [10.0, 15.0, 5.0, 130.0, 60.0]);
    }
}
