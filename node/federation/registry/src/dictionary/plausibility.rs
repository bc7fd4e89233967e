//! Warns of figures that are valid but probably wrong, most often because they were typed in another unit.

use super::views::subject_of;
use cpi::dictionary::difference::{Difference, EntryChange, TableName};
use serde_json::Value;
use std::ops::RangeInclusive;

/// 100 PFLOPS, twenty times the fastest built-in chip.
const PEAK_GFLOPS_MAX: u64 = 100_000_000;
/// A correction by this factor or more is suspicious even if the new figure is plausible.
const SUSPICIOUS_FACTOR: u64 = 10;

/// The warnings about the values that `difference` adds or changes.
pub(super) fn warnings_of(difference: &Difference) -> Vec<String> {
    let mut warnings = Vec::new();
    for change in &difference.0 {
        let Some(after) = &change.after else { continue };
        let before = change.before.as_ref().unwrap_or(&Value::Null);

        let found = match change.table {
            TableName::Chips => chip_warnings(before, after),
            TableName::Cities => city_warnings(change, before, after),
            TableName::ResourceTypes | TableName::ChipTypes if change.before.is_none() => {
                vec!["identifiers of version 1 have a fixed list of these codes, and cannot use a new one".to_owned()]
            }
            _ => Vec::new(),
        };
        warnings.extend(found.into_iter().map(|warning| format!("{}: {warning}", subject_of(change))));
    }
    warnings
}

fn chip_warnings(before: &Value, after: &Value) -> Vec<String> {
    let mut warnings = Vec::new();

    for (precision, peak) in after["peaks"].as_object().into_iter().flatten() {
        // Each minimum is above nearly every chip's peak in TFLOPS, and below the slowest one's in GFLOPS.
        let min = match precision.as_str() {
            _ if after["kind"] == "CPU" => 100,
            "fp64" => 100,
            "fp32" => 200,
            "tf32" => 4_000,
            "fp16" | "bf16" => 4_000,
            _ => 10_000,
        };
        let figure = Figure {
            field: format!("peaks.{precision}"),
            unit: if precision == "int8" { "GOPS" } else { "GFLOPS" },
            plausible: min..=PEAK_GFLOPS_MAX,
            mistaken_unit: if precision == "int8" { "TOPS" } else { "TFLOPS" },
        };
        warnings.extend(figure.warning(&before["peaks"][precision], peak));
    }

    for (field, unit, plausible, mistaken_unit) in [
        ("memory_bytes", "bytes", (1 << 30)..=(4 << 40), "GiB or MiB"),
        ("memory_mb_per_s", "MB/s", 20_000..=100_000_000, "GB/s"),
        ("tdp_w", "W", 5..=5_000, "kW"),
    ] {
        let figure = Figure { field: field.to_owned(), unit, plausible, mistaken_unit };
        warnings.extend(figure.warning(&before[field], &after[field]));
    }
    warnings
}

/// A numeric field of a chip.
struct Figure {
    field: String,
    unit: &'static str,
    plausible: RangeInclusive<u64>,
    /// The unit in which a figure that is too low was probably meant.
    mistaken_unit: &'static str,
}

impl Figure {
    fn warning(&self, before: &Value, after: &Value) -> Option<String> {
        let Self { field, unit, plausible, mistaken_unit } = self;
        let value = after.as_u64().filter(|_| before != after)?;

        if value < *plausible.start() {
            return Some(format!("{field} is {value} {unit}, which is implausibly low; did you mean {mistaken_unit}?"));
        }
        if value > *plausible.end() {
            return Some(format!("{field} is {value} {unit}, which is implausibly high"));
        }

        let old = before.as_u64().filter(|old| plausible.contains(old))?;
        let factor = value.max(old) / value.min(old);
        (factor >= SUSPICIOUS_FACTOR)
            .then(|| format!("{field} changes by a factor of {factor}, from {old} to {value} {unit}"))
    }
}

fn city_warnings(change: &EntryChange, before: &Value, after: &Value) -> Vec<String> {
    let is_new = |field: &str| before[field] != after[field];
    let mut warnings = Vec::new();

    let code = change.key();
    let country = after["country"].as_str().unwrap_or_default();
    let agrees = match code.strip_prefix('U') {
        Some(locode) => locode.starts_with(country),
        None => ["CN", "HK", "MO", "TW"].contains(&country),
    };
    if is_new("country") && !agrees {
        warnings.push(format!("country is {country}, but the code belongs to another one"));
    }

    if is_new("latitude_milli") || is_new("longitude_milli") {
        let warning = match (after["latitude_milli"].as_i64(), after["longitude_milli"].as_i64()) {
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => Some("it has only one of latitude_milli and longitude_milli"),
            (Some(latitude), Some(longitude)) if latitude.abs() <= 90 && longitude.abs() <= 180 => {
                Some("latitude_milli and longitude_milli are thousandths of a degree; did you mean degrees?")
            }
            (Some(latitude), Some(longitude)) if latitude.abs() > 90_000 || longitude.abs() > 180_000 => {
                Some("latitude_milli or longitude_milli is out of range; are they swapped?")
            }
            (Some(_), Some(_)) => None,
        };
        warnings.extend(warning.map(str::to_owned));
    }
    warnings
}
