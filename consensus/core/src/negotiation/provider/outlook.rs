//! Applies pools' series of prices and carbon intensity hour by hour, and derives the outlook that origins plan with.
//!
//! A signal overrides a series, which overrides a tariff. Offers are firm, also for the hours that are only forecast.

use super::{Due, Provider, Signal};
use crate::catalogue::coming::ComingRates;
use crate::negotiation::amount::total_of;
use crate::negotiation::forecast::{ClassOutlook, Forecast, HORIZON_HOURS, HOUR_MS, Outlook, Series};
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::ranking::score::busy_permille;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::resource::PoolSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Interval at which the use of each class is sampled, in ms.
const SAMPLE_MS: u64 = 60_000;
const SAMPLED_HOURS: u64 = 72;

/// The sum and the number of the samples of a class's use, in permille, by hour.
type Samples = BTreeMap<u64, (u32, u32)>;

#[derive(Debug, Default)]
pub(super) struct Outlooks {
    series: BTreeMap<String, Series>,
    /// The currency of the prices in each pool's series, if it is known.
    currencies: BTreeMap<String, String>,
    forecasts: BTreeMap<String, Forecast>,
    /// Only the pools in which something changes within the horizon.
    pub listed: BTreeMap<String, Arc<Outlook>>,
    /// By pool and class.
    samples: BTreeMap<(String, String), Samples>,
    next_sample: Monotonic,
    hour: u64,
    /// The pools whose outlook must be derived again.
    pub stale: BTreeSet<String>,
    /// Only the pools that have a schedule or a series of prices.
    pub coming: BTreeMap<String, Arc<ComingRates>>,
    /// The pools whose coming rates must be derived again.
    pub repriced: BTreeSet<String>,
}

impl Negotiator {
    /// Replaces a pool's series, and discards the signal's values of the quantities that it has.
    pub fn set_series(&mut self, now: Now, pool: &str, series: Series) {
        self.provider.set_series(pool, series);
        self.settle(now);
    }

    /// Like [`Self::set_series`], before the first input.
    pub fn restore_series(&mut self, pool: &str, series: Series) {
        self.provider.set_series(pool, series);
    }

    /// Makes the prices of a pool's series apply only while the pool has `currency`. Call it before setting the series.
    pub fn set_series_currency(&mut self, pool: &str, currency: Option<String>) {
        let currencies = &mut self.provider.outlooks.currencies;
        currencies.remove(pool);
        currencies.extend(currency.map(|currency| (pool.to_owned(), currency)));
    }

    /// A pool's series, and the values that it gives or forecasts for the coming hours.
    pub fn series(&self, pool: &str) -> (Series, Series) {
        let outlooks = &self.provider.outlooks;
        let coming = outlooks.forecasts.get(pool).map(Forecast::coming);
        (outlooks.series.get(pool).cloned().unwrap_or_default(), coming.unwrap_or_default())
    }
}

/// `values`, or none if they are all equal.
fn if_varying<T: PartialEq>(values: Vec<T>) -> Vec<T> {
    if values.windows(2).all(|pair| pair[0] == pair[1]) { Vec::new() } else { values }
}

impl Provider {
    fn set_series(&mut self, pool: &str, series: Series) {
        if let Some(signal) = self.signals.get_mut(pool) {
            let lacks = |value: fn(&Signal) -> bool| !series.values().any(value);
            *signal = Signal {
                carbon_g_per_kwh: signal.carbon_g_per_kwh.filter(|_| lacks(|it| it.carbon_g_per_kwh.is_some())),
                cpu_core_hour_micro: signal
                    .cpu_core_hour_micro
                    .filter(|_| lacks(|it| it.cpu_core_hour_micro.is_some())),
                memory_gib_hour_micro: signal
                    .memory_gib_hour_micro
                    .filter(|_| lacks(|it| it.memory_gib_hour_micro.is_some())),
                chip_hour_micro: signal.chip_hour_micro.filter(|_| lacks(|it| it.chip_hour_micro.is_some())),
            };
        }
        if series.is_empty() {
            self.outlooks.series.remove(pool);
        } else {
            self.outlooks.series.insert(pool.to_owned(), series);
        }
        self.outlooks.stale.insert(pool.to_owned());
    }

    /// The values that override a pool's own in the current hour.
    pub(super) fn current_signal(&self, pool: &str) -> Signal {
        let forecast = self.outlooks.forecasts.get(pool).map(Forecast::current).unwrap_or_default();
        self.signals.get(pool).copied().unwrap_or_default().after(forecast)
    }

    /// The values that override a pool's own at `at`, and until when its prices hold.
    pub(super) fn signal_at(&self, pool: &str, at: Timestamp) -> (Signal, Timestamp) {
        let forecast = self.outlooks.forecasts.get(pool).map(|forecast| forecast.at(at));
        let (values, until) = forecast.unwrap_or((Signal::default(), Timestamp(u64::MAX)));
        (self.signals.get(pool).copied().unwrap_or_default().after(values), until)
    }

    pub(super) fn has_price_series(&self, pool: &str) -> bool {
        self.outlooks.forecasts.get(pool).is_some_and(Forecast::has_prices)
    }

    /// Brings the current values and the outlooks up to date. Call it after each input and timeout.
    pub(in crate::negotiation) fn settle_outlooks(&mut self, now: Now) {
        let hour = now.wall.0 / HOUR_MS;
        if std::mem::replace(&mut self.outlooks.hour, hour) != hour {
            let pools: Vec<String> = self.outlooks.series.keys().chain(self.schedules.keys()).cloned().collect();
            self.outlooks.stale.extend(pools);
        }
        if !self.outlooks.stale.is_empty() {
            self.outlooks.repriced.extend(self.outlooks.stale.iter().cloned());
            self.refresh_outlooks(now.wall);
        }
        if !self.outlooks.repriced.is_empty() {
            self.refresh_coming_rates(now.wall);
        }
        let is_idle = self.outlooks.series.is_empty() && self.outlooks.listed.is_empty();
        if is_idle || now.mono < self.outlooks.next_sample {
            return;
        }
        self.sample_use(hour);
        self.outlooks.next_sample = now.mono.plus_ms(SAMPLE_MS.min(HOUR_MS - now.wall.0 % HOUR_MS));
        self.timers.arm(Due::Outlook, self.outlooks.next_sample);
    }

    /// The forecast of a pool's series, without its prices if they are in another currency.
    fn series_forecast(&self, pool: &str, hour: u64) -> Option<Forecast> {
        let series = self.outlooks.series.get(pool)?;
        let fits =
            |currency: &String| self.capacity.specs().any(|it| it.name == pool && it.price.currency == *currency);
        if self.outlooks.currencies.get(pool).is_none_or(fits) {
            return Some(Forecast::of(series, hour));
        }
        Some(Forecast::of(&series.iter().map(|(at, values)| (*at, values.without_prices())).collect(), hour))
    }

    fn refresh_outlooks(&mut self, now: Timestamp) {
        let (stale, mut has_series) = (std::mem::take(&mut self.outlooks.stale), false);
        for pool in &stale {
            let forecast = self.series_forecast(pool, now.0 / HOUR_MS);
            has_series |= self.outlooks.forecasts.remove(pool).is_some() || forecast.is_some();
            self.outlooks.forecasts.extend(forecast.map(|forecast| (pool.clone(), forecast)));
            let carbon = self.current_signal(pool).carbon_g_per_kwh;
            if let Some(spec) = self.capacity.spec_mut(pool) {
                spec.carbon_g_per_kwh = carbon.or(self.declared_carbon.get(pool).copied());
            }
        }
        if has_series {
            self.update_prices();
            self.changes += 1;
        }
        let derived = self.capacity.specs().filter(|spec| stale.contains(&spec.name));
        let mut derived: BTreeMap<String, Arc<Outlook>> =
            derived.filter_map(|spec| Some((spec.name.clone(), Arc::new(self.outlook(spec, now)?)))).collect();
        for pool in stale {
            let (before, after) = (self.outlooks.listed.remove(&pool), derived.remove(&pool));
            self.changes += u64::from(before != after);
            self.outlooks.listed.extend(after.map(|outlook| (pool, outlook)));
        }
    }

    fn refresh_coming_rates(&mut self, now: Timestamp) {
        let repriced = std::mem::take(&mut self.outlooks.repriced);
        let mut derived = BTreeMap::new();
        for spec in self.capacity.specs().filter(|spec| repriced.contains(&spec.name)) {
            derived.extend(self.coming_rates(spec, now).map(|rates| (spec.name.clone(), Arc::new(rates))));
        }

        for pool in repriced {
            let before = self.outlooks.coming.remove(&pool);
            let after = derived.remove(&pool);
            self.changes += u64::from(before != after);
            self.outlooks.coming.extend(after.map(|rates| (pool, rates)));
        }
    }

    fn outlook(&self, pool: &PoolSpec, now: Timestamp) -> Option<Outlook> {
        if !self.schedules.contains_key(&pool.name) && !self.outlooks.forecasts.contains_key(&pool.name) {
            return None;
        }
        let hour = now.0 / HOUR_MS;
        let starts = || (hour..).take(HORIZON_HOURS).map(|hour| Timestamp(hour * HOUR_MS));
        let carbon = starts().map(|at| self.signal_at(&pool.name, at).0.carbon_g_per_kwh.or(pool.carbon_g_per_kwh));
        let carbon_g_per_kwh = if_varying(carbon.collect::<Option<Vec<u32>>>().unwrap_or_default());
        let classes = pool.classes.iter().map(|class| {
            let prices =
                starts().map(|at| self.scheduled_price(pool, class, self.me, &class.per_server, (at, HOUR_MS)));
            let samples = self.outlooks.samples.get(&(pool.name.clone(), class.name.clone()));
            let busy = || samples.into_iter().flat_map(Samples::values).map(|(sum, count)| sum / count);
            let outlook = ClassOutlook {
                server_hour_micro: if_varying(prices.collect::<Option<Vec<u64>>>().unwrap_or_default()),
                busy_permille: busy().sum::<u32>() / busy().count().max(1) as u32,
            };
            (class.name.as_str().into(), outlook)
        });
        let outlook = Outlook { hour, carbon_g_per_kwh, classes: classes.collect() };
        let has_prices = outlook.classes.values().any(|class| !class.server_hour_micro.is_empty());
        (has_prices || !outlook.carbon_g_per_kwh.is_empty()).then_some(outlook)
    }

    fn sample_use(&mut self, hour: u64) {
        let mut before = std::mem::take(&mut self.outlooks.samples);
        let mut after = BTreeMap::new();
        let pools = (0..=u16::MAX).zip(self.capacity.specs());
        for (pool, spec) in pools.filter(|(_, spec)| self.outlooks.listed.contains_key(&spec.name)) {
            for (class, declared) in (0..=u16::MAX).zip(&spec.classes) {
                let free = self.reclaimable(pool, class).map_or_else(|| self.capacity.free(pool, class), |it| it.free);
                let total = total_of(&declared.per_server, declared.servers);
                let key = (spec.name.clone(), declared.name.clone());
                let mut samples = before.remove(&key).unwrap_or_default();
                samples.retain(|at, _| (hour.saturating_sub(SAMPLED_HOURS)..=hour).contains(at));
                let (sum, count) = samples.entry(hour).or_default();
                *sum += busy_permille(&total, &free);
                *count += 1;
                after.insert(key, samples);
            }
        }
        self.outlooks.samples = after;
    }
}
