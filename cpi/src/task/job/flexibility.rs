//! What a task gives up for a lower price: guaranteed capacity, or an immediate start.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// Whether a provider may take a run's capacity back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CapacityKind {
    /// The run keeps its capacity until it ends.
    #[default]
    Guaranteed,
    /// The run gets a discount, and is preempted if a guaranteed task needs its capacity.
    Spot,
    /// Spot while that cannot endanger the `deadline`, then guaranteed. Without a deadline, spot if any is free.
    Auto,
}

/// When a task's first run may be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StartTime {
    /// As soon as there is capacity.
    #[default]
    Now,
    /// When the forecast of prices and carbon intensity is best, in time for the `deadline` or else within 24 hours.
    Best,
    /// Not before this time.
    At(jiff::Timestamp),
}

/// Text that is not a [`StartTime`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected `now`, `best`, or a date and time with its offset from UTC, such as 2027-01-31T22:00+08:00")]
pub struct ParseStartError;

impl FromStr for StartTime {
    type Err = ParseStartError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim().to_ascii_lowercase().as_str() {
            "now" => Ok(Self::Now),
            "best" => Ok(Self::Best),
            _ => text.trim().parse::<jiff::Timestamp>().map(Self::At).map_err(|_| ParseStartError),
        }
    }
}

impl fmt::Display for StartTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now => f.write_str("now"),
            Self::Best => f.write_str("best"),
            Self::At(at) => write!(f, "{at}"),
        }
    }
}

impl Serialize for StartTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for StartTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl JsonSchema for StartTime {
    fn schema_name() -> Cow<'static, str> {
        "StartTime".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "description": "`now`, `best`, or a date and time with its offset from UTC, for example \"2027-01-31T22:00+08:00\".",
            "type": "string",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_time_needs_its_offset_and_is_written_in_utc() {
        let read = |text: &str| text.parse::<StartTime>().map(|start| start.to_string()).ok();
        assert_eq!(read(" Best ").as_deref(), Some("best"));
        assert_eq!(read("2027-01-31T22:00+08:00").as_deref(), Some("2027-01-31T14:00:00Z"));
        assert_eq!([read("2027-01-31T22:00"), read("22:00"), read("tomorrow"), read("")], [None, None, None, None]);
    }
}
