//! Run-time updates of a pool's carbon intensity and prices. They are published with the next capacity digest.

use super::{OwnPool, Provider};
use cpi::resource::{PoolSpec, PriceList};

/// Overrides of a pool's declared values; `None` leaves a value unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Signal {
    /// Grams of CO2 per kWh.
    pub carbon_g_per_kwh: Option<u32>,
    /// Per core and hour, in millionths of the pool's currency.
    pub cpu_core_hour_micro: Option<u64>,
    /// Per GiB of memory and hour, likewise.
    pub memory_gib_hour_micro: Option<u64>,
    /// Per chip and hour, likewise.
    pub chip_hour_micro: Option<u64>,
}

impl Signal {
    /// Merges two signals; values in `self` take precedence.
    pub(super) fn after(self, before: Self) -> Self {
        Self {
            carbon_g_per_kwh: self.carbon_g_per_kwh.or(before.carbon_g_per_kwh),
            cpu_core_hour_micro: self.cpu_core_hour_micro.or(before.cpu_core_hour_micro),
            memory_gib_hour_micro: self.memory_gib_hour_micro.or(before.memory_gib_hour_micro),
            chip_hour_micro: self.chip_hour_micro.or(before.chip_hour_micro),
        }
    }

    pub(super) fn without_prices(self) -> Self {
        Self { carbon_g_per_kwh: self.carbon_g_per_kwh, ..Self::default() }
    }

    pub(super) fn apply(&self, spec: &mut PoolSpec) {
        spec.carbon_g_per_kwh = self.carbon_g_per_kwh.or(spec.carbon_g_per_kwh);
        self.apply_to_price(&mut spec.price);
    }

    /// Overrides the prices that the signal names.
    pub fn apply_to_price(&self, price: &mut PriceList) {
        price.cpu_core_hour_micro = self.cpu_core_hour_micro.unwrap_or(price.cpu_core_hour_micro);
        price.memory_gib_hour_micro = self.memory_gib_hour_micro.unwrap_or(price.memory_gib_hour_micro);
        price.chip_hour_micro = self.chip_hour_micro.unwrap_or(price.chip_hour_micro);
    }
}

impl Provider {
    /// Discards the signalled prices of each pool whose currency changes. Call it before `pools` replace the current ones.
    pub(super) fn discard_prices_in_old_currencies(&mut self, pools: &[OwnPool]) {
        for OwnPool { spec, .. } in pools {
            let Some(signal) = self.signals.get_mut(&spec.name) else { continue };
            let differs = |old: &PriceList| old.currency != spec.price.currency;
            let listed = self.capacity.specs().find(|old| old.name == spec.name).map(|old| &old.price);
            // A pool that declares no currency is listed in that of its tariff.
            if self.declared.get(&spec.name).is_some_and(differs)
                && listed.is_some_and(|old| !old.currency.is_empty() && differs(old))
            {
                *signal = signal.without_prices();
            }
        }
    }

    /// Applies new values to a pool. Existing leases and offers keep their price.
    pub fn signal(&mut self, pool: &str, signal: Signal) {
        if let Some(spec) = self.capacity.spec_mut(pool) {
            signal.apply(spec);
            let all = self.signals.entry(pool.to_owned()).or_default();
            *all = signal.after(*all);
            self.outlooks.stale.insert(pool.to_owned());
            self.changes += 1;
            self.update_prices();
        }
    }
}
