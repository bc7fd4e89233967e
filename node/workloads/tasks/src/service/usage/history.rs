//! A task's samples in bounded space: the latest ones as they are, and all of them in periods whose length doubles.

use adapter_contract::usage::{ChipSample, Sample};
use consensus_base::time::Timestamp;
use cpi::ids::Fence;
use node_api::tasks::usage::UsagePoint;
use node_api::time::rfc3339;
use serde::{Deserialize, Serialize};

const RECENT_MAX: usize = 120;
const PERIODS_MAX: usize = 240;
/// The length of a period before the first doubling.
const PERIOD_MS_MIN: u64 = 5_000;
/// The longest time that one sample stands for. The rest of a gap counts as not measured.
const SAMPLE_MS_MAX: u64 = 60_000;
/// Chips with less load are idle.
const IDLE_PERMILLE: u64 = 50;

/// A mean over time: the sum of each value times its ms, and the sum of those ms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mean(u64, u64);

impl Mean {
    fn of(value: Option<u64>, ms: u64) -> Self {
        value.map_or_else(Self::default, |value| Self(value.saturating_mul(ms), ms))
    }

    fn plus(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0), self.1.saturating_add(other.1))
    }

    pub fn value(self) -> Option<u64> {
        self.0.checked_div(self.1)
    }

    pub fn measured_ms(self) -> u64 {
        self.1
    }

    /// The sum of each value times its hours.
    pub fn hours(self) -> Option<u64> {
        (self.1 > 0).then_some(self.0 / 3_600_000)
    }
}

/// The usage of all ranks in a period. Sizes are the highest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Period {
    /// The time of its last sample, by this node's clock.
    pub until_ms: u64,
    pub measured_ms: u64,
    cpu: Mean,
    load: Mean,
    pub power: Mean,
    memory: Option<u64>,
    disk: Option<u64>,
    chip_memory: Option<u64>,
}

fn sum(values: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    values.flatten().reduce(u64::saturating_add)
}

impl Period {
    /// Samples of `measured_ms` of a run with `ranks`. Ranks without a sample count as using what the others do.
    fn of(samples: &[Sample], ranks: u32, until_ms: u64, measured_ms: u64) -> Self {
        let count = samples.len() as u64;
        let scaled = |sum: Option<u64>| sum?.saturating_mul(count.max(ranks.into())).checked_div(count);
        let of_ranks = |figure: fn(&Sample) -> Option<u64>| scaled(sum(samples.iter().map(figure)));
        let chips = || samples.iter().flat_map(|sample| &sample.chips);
        let of_chips = |figure: fn(&ChipSample) -> Option<u64>| scaled(sum(chips().map(figure)));
        let loads: Vec<u64> = chips().filter_map(|chip| Some(chip.load_permille?.min(1000))).collect();
        Self {
            until_ms,
            measured_ms,
            cpu: Mean::of(of_ranks(|sample| sample.cpu_milli), measured_ms),
            load: Mean::of(loads.iter().sum::<u64>().checked_div(loads.len() as u64), measured_ms),
            power: Mean::of(of_chips(|chip| chip.power_mw), measured_ms),
            memory: of_ranks(|sample| sample.memory_bytes),
            disk: of_ranks(|sample| sample.disk_bytes),
            chip_memory: of_chips(|chip| chip.memory_bytes),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            until_ms: self.until_ms.max(other.until_ms),
            measured_ms: self.measured_ms.saturating_add(other.measured_ms),
            cpu: self.cpu.plus(other.cpu),
            load: self.load.plus(other.load),
            power: self.power.plus(other.power),
            memory: self.memory.max(other.memory),
            disk: self.disk.max(other.disk),
            chip_memory: self.chip_memory.max(other.chip_memory),
        }
    }

    pub fn view(&self) -> UsagePoint {
        let mut point = UsagePoint::default();
        (point.at, point.measured_ms) = (rfc3339(Timestamp(self.until_ms)), self.measured_ms);
        (point.cpu_milli, point.memory_bytes, point.disk_bytes) = (self.cpu.value(), self.memory, self.disk);
        (point.chip_load_permille, point.chip_power_mw) = (self.load.value(), self.power.value());
        point.chip_memory_bytes = self.chip_memory;
        point
    }
}

/// The power of one run's chips, in milliwatts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChipPower {
    pub fence: Fence,
    pub mean: Mean,
}

/// A row of `TASK_USAGE`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    pub recent: Vec<Period>,
    pub periods: Vec<Period>,
    /// How often the length of a period has doubled.
    doublings: u8,
    /// The run of the latest sample.
    pub fence: Option<Fence>,
    /// Of the latest run with a measured power.
    pub power: Option<ChipPower>,
    /// For how long the chips of the latest run have been idle.
    pub idle_ms: u64,
}

/// What a running task adds to its stored [`History`]. Only this is in memory, because a whole history takes 40 KiB.
#[derive(Debug)]
pub(super) struct Unsaved {
    periods: Vec<Period>,
    /// The time of the latest sample, whether saved or not.
    last_ms: Option<u64>,
    fence: Option<Fence>,
    pub power: Option<ChipPower>,
    idle_ms: u64,
}

impl Unsaved {
    pub fn after(stored: &History) -> Self {
        let History { fence, power, idle_ms, .. } = *stored;
        Self { periods: Vec::new(), last_ms: stored.recent.last().map(|last| last.until_ms), fence, power, idle_ms }
    }

    pub fn is_empty(&self) -> bool {
        self.periods.is_empty()
    }

    /// Adds the samples that the `ranks` of the run under `fence` gave at `now_ms`.
    pub fn add(&mut self, (fence, ranks): (Fence, u32), samples: &[Sample], now_ms: u64) {
        let last_ms = self.last_ms;
        let is_same_run = self.fence.replace(fence) == Some(fence);
        let since_ms = last_ms.filter(|_| is_same_run).map_or(PERIOD_MS_MIN, |last| now_ms.saturating_sub(last));
        // The clock may have been set back.
        let period = Period::of(samples, ranks, now_ms.max(last_ms.unwrap_or(0)), since_ms.clamp(1, SAMPLE_MS_MAX));
        let is_idle = period.load.value().is_some_and(|load| load < IDLE_PERMILLE);
        self.idle_ms = if is_idle && is_same_run { self.idle_ms.saturating_add(period.measured_ms) } else { 0 };
        if period.power.measured_ms() > 0 {
            let before = self.power.filter(|power| power.fence == fence).map(|power| power.mean);
            self.power = Some(ChipPower { fence, mean: before.unwrap_or_default().plus(period.power) });
        }
        self.last_ms = Some(period.until_ms);
        self.periods.push(period);
    }

    /// The whole history.
    pub fn added_to(&self, mut stored: History) -> History {
        self.periods.iter().for_each(|period| stored.push(*period));
        History { fence: self.fence, power: self.power, idle_ms: self.idle_ms, ..stored }
    }
}

impl History {
    fn push(&mut self, period: Period) {
        self.recent.push(period);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_MAX));
        self.merge(period);
        while self.periods.len() > PERIODS_MAX && self.doublings < 40 {
            self.doublings += 1;
            std::mem::take(&mut self.periods).into_iter().for_each(|period| self.merge(period));
        }
    }

    fn merge(&mut self, period: Period) {
        let length_ms = PERIOD_MS_MIN << self.doublings.min(40);
        match self.periods.last_mut() {
            Some(last) if last.until_ms / length_ms == period.until_ms / length_ms => *last = last.plus(period),
            _ => self.periods.push(period),
        }
    }

    /// All samples as one.
    pub fn summary(&self) -> Option<Period> {
        self.periods.iter().copied().reduce(Period::plus)
    }

    /// The samples after `from_ms` as one. If they are not all among the recent ones, it may include some before.
    pub fn since(&self, from_ms: u64) -> Option<Period> {
        let has_all = self.recent.len() < RECENT_MAX || self.recent[0].until_ms <= from_ms;
        let periods = if has_all { &self.recent } else { &self.periods };
        periods.iter().copied().filter(|period| period.until_ms > from_ms).reduce(Period::plus)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, MemberId};

    fn fence(attempt: u32) -> Fence {
        Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt }
    }

    /// A rank with eight chips of 500 W.
    fn rank(load_permille: u64, memory_bytes: u64) -> Sample {
        let (mut sample, mut chip) = (Sample::default(), ChipSample::default());
        (chip.load_permille, chip.power_mw) = (Some(load_permille), Some(500_000));
        (sample.cpu_milli, sample.memory_bytes, sample.chips) = (Some(1500), Some(memory_bytes), vec![chip; 8]);
        sample
    }

    #[test]
    fn two_weeks_on_64_chips_fit_a_small_row_with_exact_means_and_peaks() {
        let (mut history, count) = (History::default(), 14 * 24 * 120);
        let (mut unsaved, mut never_saved) = (Unsaved::after(&history), Unsaved::after(&history));
        for index in 0..count {
            let sample = rank(if index % 2 == 0 { 600 } else { 1000 }, if index == 77 { 9 } else { 1 });
            // Half of the ranks are sometimes missing.
            let samples = vec![sample; if index % 5 == 0 { 4 } else { 8 }];
            unsaved.add((fence(1), 8), &samples, index * 30_000);
            never_saved.add((fence(1), 8), &samples, index * 30_000);
            if index % 20 == 19 {
                assert_eq!(unsaved.periods.len(), 20, "saved samples leave memory");
                history = unsaved.added_to(history);
                unsaved = Unsaved::after(&history);
            }
        }
        assert_eq!(history, never_saved.added_to(History::default()));
        assert!((PERIODS_MAX / 2..=PERIODS_MAX).contains(&history.periods.len()), "{}", history.periods.len());
        assert!(serde_json::to_vec(&history).unwrap().len() < 80 << 10);
        let summary = history.summary().unwrap();
        let point = summary.view();
        assert_eq!((point.cpu_milli, point.memory_bytes, point.disk_bytes), (Some(12_000), Some(72), None));
        assert_eq!((point.chip_load_permille, point.chip_power_mw), (Some(800), Some(32_000_000)));
        // 32 kW for 336 hours, less the 25 s before the first sample.
        assert_eq!(summary.power.hours().map(|mwh| mwh / 1_000_000), Some(10_751));
        let last_hour = history.since((count - 1) * 30_000 - 1_800_000).unwrap();
        assert_eq!((last_hour.measured_ms, history.idle_ms), (1_800_000, 0));
    }

    #[test]
    fn idle_time_and_power_belong_to_one_run_and_gaps_are_not_measured() {
        let mut history = History::default();
        let mut add = |attempt, load, now_ms| {
            let mut unsaved = Unsaved::after(&history);
            unsaved.add((fence(attempt), 1), &[rank(load, 1)], now_ms);
            history = unsaved.added_to(history.clone());
            (history.idle_ms, history.power.unwrap().mean.measured_ms())
        };
        assert_eq!([add(1, 0, 10_000), add(1, 49, 40_000)], [(0, 5_000), (30_000, 35_000)]);
        assert_eq!([add(1, 0, 9_000_000), add(1, 50, 9_030_000)], [(90_000, 95_000), (0, 125_000)]);
        assert_eq!([add(1, 0, 9_060_000), add(2, 0, 9_090_000)], [(30_000, 155_000), (0, 5_000)]);
    }
}
