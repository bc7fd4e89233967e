//! Parses the figures, fields and table names that the `dict` verbs take.

use cpi::dictionary::difference::TableName;
use cpi::measures::Precision;
use cpi::units::ByteSize;
use serde_json::{Value, json};

/// A chip's peak at one precision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peak {
    /// The field in `peaks`, such as `fp16`.
    pub precision: String,
    pub gflops: u64,
}

/// A new value for a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// The field, dotted if it is nested.
    pub field: String,
    /// Null removes the field.
    pub value: Value,
}

/// Parses `fp16=989T`.
pub(super) fn peak(text: &str) -> Result<Peak, String> {
    let (name, rate) = text.split_once('=').ok_or("expected PRECISION=RATE, as in fp16=989T")?;
    let precision = Precision::from_name(name).ok_or_else(|| {
        let known = Precision::ALL.map(Precision::name).join(", ").to_ascii_lowercase();
        format!("unknown precision {name:?}; expected one of {known}")
    })?;
    Ok(Peak { precision: precision.name().to_ascii_lowercase(), gflops: gflops(rate)? })
}

/// Parses `989T`, `989 TFLOPS` or `1.5POPS`. A number without a suffix is in GFLOPS, as in a release.
fn gflops(text: &str) -> Result<u64, String> {
    let expected = || format!("expected a rate of at least 1G with the suffix G, T or P, as in 989T, not {text:?}");

    let upper = text.trim().to_ascii_uppercase();
    let (number, unit) = upper.split_at(upper.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(upper.len()));
    let factor = match unit.trim() {
        "" | "G" | "GFLOPS" | "GOPS" => 1.0,
        "T" | "TFLOPS" | "TOPS" => 1e3,
        "P" | "PFLOPS" | "POPS" => 1e6,
        _ => return Err(expected()),
    };

    let gflops = number.parse::<f64>().map(|number| (number * factor).round() as u64);
    gflops.ok().filter(|gflops| *gflops > 0).ok_or_else(expected)
}

/// Parses a decimal number, and returns it in thousandths.
pub(super) fn thousandths(text: &str) -> Result<i64, String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
    number.map(|number| (number * 1e3).round() as i64).ok_or_else(|| "expected a number such as 51.3".to_owned())
}

/// Parses `FIELD=VALUE`. The field decides the value's type, so that a name such as `8480` stays a text.
pub(super) fn assignment(text: &str) -> Result<Assignment, String> {
    let (field, text) = text.split_once('=').ok_or("expected FIELD=VALUE, as in peaks.fp16=989T")?;

    let value = match field {
        _ if text.is_empty() || text == "null" => Value::Null,
        _ if field.starts_with("peaks.") => json!(gflops(text)?),
        "memory_bytes" => json!(text.parse::<ByteSize>().map_err(|error| error.to_string())?.0),
        "memory_mb_per_s" | "tdp_w" | "latitude_milli" | "longitude_milli" => {
            json!(text.parse::<i64>().map_err(|_| format!("expected a whole number for {field}"))?)
        }
        "platforms.kubernetes" => json!(text.split(',').map(str::trim).collect::<Vec<_>>()),
        "kind" | "country" => json!(text.to_ascii_uppercase()),
        "pci_id" => json!(text.to_ascii_lowercase()),
        _ => json!(text),
    };
    Ok(Assignment { field: field.to_owned(), value })
}

/// Parses a table's name as `dict get` has it, or in the singular as `dict add` has it.
pub(super) fn table(text: &str) -> Result<String, String> {
    let name = text.replace('-', "_");
    let plural = name.strip_suffix('y').map_or_else(|| format!("{name}s"), |stem| format!("{stem}ies"));

    let known = TableName::ALL.map(TableName::name);
    let found = known.iter().find(|table| **table == name || **table == plural);
    found.map(|table| (*table).to_owned()).ok_or_else(|| format!("expected one of {}", known.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_takes_a_suffix_and_an_optional_unit() {
        for (text, expected) in [("989T", 989_000), ("989.4 tflops", 989_400), ("2POPS", 2_000_000), ("250", 250)] {
            assert_eq!(gflops(text), Ok(expected), "{text}");
        }
        for text in ["", "T", "0T", "-1T", "989FLOPS", "9 GiB", "1.2.3T"] {
            assert!(gflops(text).is_err(), "{text}");
        }
        assert!(peak("fp4=1P").unwrap_err().contains("fp16"));
    }

    #[test]
    fn the_field_decides_the_type_of_its_value() {
        for (text, expected) in [
            ("name=8480", json!("8480")),
            ("tdp_w=700", json!(700)),
            ("memory_bytes=1KiB", json!(1024)),
            ("peaks.fp16=989T", json!(989_000)),
            ("platforms.kubernetes=a/b,c/d", json!(["a/b", "c/d"])),
            ("notes=", Value::Null),
        ] {
            assert_eq!(assignment(text).unwrap().value, expected, "{text}");
        }
    }

    #[test]
    fn a_table_has_a_singular_name_too() {
        assert_eq!(table("city").unwrap(), "cities");
        assert_eq!(table("service-type").unwrap(), "service_types");
        assert_eq!(table("chips").unwrap(), "chips");
        assert!(table("planet").is_err());
    }
}
