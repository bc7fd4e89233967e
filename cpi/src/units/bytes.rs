//! Bytes, decimal and binary.

use super::{Amount, Decimal, ParseAmountError, number_or_text, refuse, split_unit};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// A size in bytes. Parses a whole number of bytes or a string with a unit, for example `8 GiB` or `1.5 TB`.
///
/// Units are case-insensitive. A single letter (`16G`) is binary, as in Slurm and Docker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub u64);

const BYTES_EXPECTED: &str = "a whole number of bytes, or a number with a unit, as in 512M, 16G, 16 GB or 1.5 GiB";

impl FromStr for ByteSize {
    type Err = ParseAmountError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, unit) = split_unit(text);
        let expected = if unit == "m" {
            "M or MiB, because m means mebibytes to Docker but thousandths of a byte to Kubernetes"
        } else {
            BYTES_EXPECTED
        };
        let bytes = Decimal::parse(number).zip(typed_unit(unit)).and_then(|(number, factor)| match factor {
            1 => number.times(1),
            // `1.2Gi` is not a whole number of bytes. Kubernetes rounds up too.
            _ => u64::try_from(number.digits.checked_mul(factor)?.div_ceil(10u128.pow(number.decimals))).ok(),
        });
        bytes.map(Self).ok_or_else(|| refuse("an amount of bytes", text, expected))
    }
}

/// Like [`byte_unit`], in either case and also as a single letter.
fn typed_unit(unit: &str) -> Option<u128> {
    let upper = unit.to_ascii_uppercase().replace('I', "i");
    byte_unit(&upper).or_else(|| byte_unit(&format!("{upper}i")).filter(|_| unit != "m"))
}

impl Amount for ByteSize {
    fn of_whole(bytes: u64) -> Option<Self> {
        Some(Self(bytes))
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DECIMAL: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
        const BINARY: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
        let shrink = |step: u64| {
            let (mut number, mut power) = (self.0, 0);
            while number != 0 && number.is_multiple_of(step) && power < 6 {
                number /= step;
                power += 1;
            }
            (number, power)
        };
        let (decimal, binary) = (shrink(1000), shrink(1024));
        if binary.0 <= decimal.0 {
            write!(f, "{} {}", binary.0, BINARY[binary.1])
        } else {
            write!(f, "{} {}", decimal.0, DECIMAL[decimal.1])
        }
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            number_or_text(deserializer, BYTES_EXPECTED)
        } else {
            u64::deserialize(deserializer).map(Self)
        }
    }
}

impl JsonSchema for ByteSize {
    fn schema_name() -> Cow<'static, str> {
        "ByteSize".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "Bytes: a whole number, or a number with a unit, for example \"8 GiB\" or \"1.5 TB\". \"16G\" is 16 GiB.",
            "anyOf": [
                { "type": "integer", "minimum": 0 },
                { "type": "string", "pattern": "^[0-9]+(\\.[0-9]{1,9})? ?([kKmMgGtTpPeE]([iI]?[bB]|[iI])|[bBkKMgGtTpPeE])?$" },
            ],
        })
    }
}

/// The number of bytes in the named unit.
pub(crate) fn byte_unit(unit: &str) -> Option<u128> {
    Some(match unit {
        "" | "B" => 1,
        "kB" | "KB" => 1000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "TB" => 1_000_000_000_000,
        "PB" => 1_000_000_000_000_000,
        "EB" => 1_000_000_000_000_000_000,
        "KiB" | "Ki" => 1 << 10,
        "MiB" | "Mi" => 1 << 20,
        "GiB" | "Gi" => 1 << 30,
        "TiB" | "Ti" => 1 << 40,
        "PiB" | "Pi" => 1 << 50,
        "EiB" | "Ei" => 1 << 60,
        _ => return None,
    })
}
