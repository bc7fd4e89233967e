//! Weighted fair share by decayed usage, as in Slurm's multifactor priority. Origins apply it to projects, and providers
//! to origins: the account with the lowest recent use per weight is served first.

use super::quota::{Quota, Usage};
use consensus_base::time::Monotonic;
use cpi::resource::Quantity;

/// Time constant of the moving average of use, in ms. Its half-life is a day, so that jobs of days count.
const AVERAGE_MS: u128 = 124_650_000;
/// Minimum interval between updates of the averages, in ms.
const SAMPLE_MS: u64 = 1_000;
/// Current use counts as if it had lasted this long, in ms, so that a burst of free capacity is shared too.
const LOOKAHEAD_MS: u128 = 120_000;
/// A chip costs as much as this many cores.
const CORES_PER_CHIP: u128 = 16;
/// This much memory costs as much as a core.
const BYTES_PER_CORE: u128 = 8 << 30;

/// The cost of a run: its dominant resource, in thousandths of cores.
pub(super) fn cost(size: &Quantity) -> u128 {
    let memory = u128::from(size.memory_bytes) * 1000 / BYTES_PER_CORE;
    u128::from(size.cpu_milli).max(u128::from(size.chip_milli) * CORES_PER_CHIP).max(memory)
}

/// Returns the time since `sampled` and resets it, if the averages are due for an update.
pub(super) fn sample_due(sampled: &mut Monotonic, now: Monotonic) -> Option<u64> {
    let elapsed_ms = now.since_ms(*sampled);
    (elapsed_ms >= SAMPLE_MS).then(|| {
        *sampled = now;
        elapsed_ms
    })
}

/// The quota and use of one project or origin.
#[derive(Debug, Default)]
pub(super) struct Account {
    pub quota: Quota,
    pub usage: Usage,
    /// The cost of its runs.
    cost: u128,
    /// The moving average of `cost`, times `AVERAGE_MS`.
    history: u128,
}

impl Account {
    /// Replaces one task's allocation.
    pub fn exchange(&mut self, before: Option<Quantity>, after: Option<Quantity>) {
        let (before, after) = (before.as_ref(), after.as_ref());
        let [less, more] = [before, after].map(|size| size.map(Usage::of_run).unwrap_or_default());
        let usage = &mut self.usage;
        usage.running_tasks = usage.running_tasks + more.running_tasks - less.running_tasks;
        usage.cpu_milli = usage.cpu_milli.saturating_sub(less.cpu_milli).saturating_add(more.cpu_milli);
        usage.chip_milli = usage.chip_milli.saturating_sub(less.chip_milli).saturating_add(more.chip_milli);
        self.cost = self.cost + after.map_or(0, cost) - before.map_or(0, cost);
    }

    /// Adds `elapsed_ms` at the current cost to the average.
    pub fn sample(&mut self, elapsed_ms: u64) {
        let elapsed_ms = u128::from(elapsed_ms);
        let sum = self.history.saturating_add(self.cost.saturating_mul(elapsed_ms));
        self.history = sum.saturating_mul(AVERAGE_MS) / (AVERAGE_MS + elapsed_ms);
    }

    /// The moving average, unless it is 0.
    pub fn past_use(&self) -> Option<u128> {
        (self.history > 0).then_some(self.history)
    }

    /// Sets the moving average to what was stored `age_ms` ago.
    pub fn restore_use(&mut self, past_use: u128, age_ms: u64) {
        // In steps, as it would have faded.
        let step_ms = u128::from(age_ms / 64);
        self.history = (0..64).fold(past_use, |rest, _| rest.saturating_mul(AVERAGE_MS) / (AVERAGE_MS + step_ms));
    }

    /// Recent use per weight. The lowest is served first.
    pub fn load(&self) -> u128 {
        self.history.saturating_add(self.cost * LOOKAHEAD_MS) / u128::from(self.quota.weight.unwrap_or(1).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CORE: Quantity = Quantity { cpu_milli: 1_000, memory_bytes: 1 << 30, storage_bytes: 0, chip_milli: 0 };

    #[test]
    fn past_use_halves_in_a_day() {
        let mut account = Account::default();
        account.exchange(None, Some(CORE));
        account.sample(60_000);
        account.exchange(Some(CORE), None);
        let before = account.load();
        (0..1_440).for_each(|_| account.sample(60_000));
        assert_eq!((account.usage, (account.load() * 100 + before / 2) / before), (Usage::default(), 50));
        account.restore_use(before, 86_400_000);
        assert_eq!((account.load() * 100 + before / 2) / before, 50);
    }
}
