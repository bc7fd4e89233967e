//! Derives each report's means and rates from the sums of a row.

use crate::query::Row;
use crate::rollup::Figure::{self, *};
use crate::rollup::Sums;
use node_api::reports::{CapacityRow, CostRow, TasksRow, UsageRow};
use std::collections::BTreeMap;

/// The quotient, rounded towards zero and limited to 64 bits.
pub(crate) fn quotient(dividend: i128, divisor: i128) -> i64 {
    dividend.checked_div(divisor).unwrap_or_default().clamp(i64::MIN.into(), i64::MAX.into()) as i64
}

/// The quotient, rounded to four places.
fn ratio(dividend: i128, divisor: i128) -> Option<f64> {
    (divisor != 0).then(|| (dividend as f64 / divisor as f64 * 1e4).round() / 1e4)
}

/// A figure over `divisor` if it is complete. Otherwise its known part goes into `known`.
fn complete(sums: &Sums, figure: Figure, divisor: i128, name: &str, known: &mut BTreeMap<String, i64>) -> Option<i64> {
    let value = quotient(sums.get(figure), divisor);
    if !sums.is_complete(figure) {
        known.insert(name.to_owned(), value);
    }
    sums.is_complete(figure).then_some(value)
}

pub(crate) fn capacity(Row { period, group, sums, .. }: Row) -> CapacityRow {
    let (ms, mut known) = (sums.get(SampledMs), BTreeMap::new());
    let mean = |figure| ratio(sums.get(figure), ms * 1000).unwrap_or_default();
    let share = |part, whole| ratio(sums.get(part), sums.get(whole));
    CapacityRow {
        period,
        group,
        sampled_ms: quotient(ms, 1),
        cores: mean(Cores),
        cores_pooled: mean(CoresPooled),
        cores_allocated: mean(CoresAllocated),
        core_pooling_rate: share(CoresPooled, Cores),
        core_utilisation: share(CoresAllocated, CoresPooled),
        chips: mean(Chips),
        chips_pooled: mean(ChipsPooled),
        chips_allocated: mean(ChipsAllocated),
        chip_pooling_rate: share(ChipsPooled, Chips),
        chip_utilisation: share(ChipsAllocated, ChipsPooled),
        memory_bytes: quotient(sums.get(Memory), ms),
        pflops_fp16_micro: complete(&sums, PeakFp16, ms, "pflops_fp16_micro", &mut known),
        known,
    }
}

pub(crate) fn tasks(Row { period, group, sums, .. }: Row) -> TasksRow {
    let count = |figure| quotient(sums.get(figure), 1);
    let started = sums.get(Started);
    TasksRow {
        period,
        group,
        succeeded: count(Succeeded),
        failed: count(Failed),
        cancelled: count(Cancelled),
        success_rate: ratio(sums.get(Succeeded), sums.get(Succeeded) + sums.get(Failed)),
        started: count(Started),
        wait_mean_ms: (started > 0).then(|| quotient(sums.get(WaitMs), started)),
        wait_max_ms: (started > 0).then(|| count(WaitMaxMs)),
    }
}

pub(crate) fn usage(Row { period, group, sums, .. }: Row) -> UsageRow {
    let mut known = BTreeMap::new();
    let mut sum = |figure, divisor, name: &str| complete(&sums, figure, divisor, name, &mut known);
    UsageRow {
        period,
        group,
        runs: quotient(sums.get(Runs), 1),
        // Thousandths times milliseconds are 3600 times the millionths of an hour.
        core_hours_micro: quotient(sums.get(Cores), 3_600),
        chip_hours_micro: quotient(sums.get(Chips), 3_600),
        normalised_core_hours_micro: sum(NormalisedCoreHours, 1, "normalised_core_hours_micro"),
        pflops_hours_fp16_micro: sum(PflopsHours, 1, "pflops_hours_fp16_micro"),
        tflops_hours_fp64_micro: sum(TflopsHours, 1, "tflops_hours_fp64_micro"),
        energy_mwh: sum(WattHours, 1000, "energy_mwh"),
        co2e_mg: sum(Co2Grams, 1000, "co2e_mg"),
        known,
    }
}

pub(crate) fn cost(Row { period, group, currency, sums }: Row) -> CostRow {
    CostRow { period, group, amount_micro: sums.get(Amount), currency }
}
