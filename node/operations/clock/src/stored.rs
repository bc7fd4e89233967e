//! `clock.json`: what the guard knows, for the next start and for the standby.

use adapter_contract::vault::replace_file;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FILE: &str = "clock.json";
/// The year 9999. A larger number in the file is damage.
const TIME_MS_MAX: u64 = 253_370_764_800_000;

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stored {
    /// The node's time, without any jump or absence that is in doubt.
    pub time_ms: i64,
    /// Empty if the system has none.
    pub boot_id: String,
    /// The uptime at `time_ms`.
    pub uptime_ms: i64,
    /// Whether an absence of unknown length is missing from `time_ms`.
    #[serde(default)]
    pub is_lower_bound: bool,
    #[serde(default)]
    pub departure: Option<Departure>,
    /// Whether the peers dispute `time_ms`.
    #[serde(default)]
    pub is_disputed: bool,
    /// The offsets from the node's time that an operator has declared wrong.
    #[serde(default)]
    pub overruled_ms: Vec<i64>,
}

/// A doubted difference between the system's clock and the time that is certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Departure {
    /// Negative if the system's clock is behind.
    pub size_ms: i64,
    /// For how long the node has run with it since a peer last contradicted it.
    pub lasted_ms: u64,
}

impl Stored {
    /// A file that cannot be read counts as none.
    pub fn load(data_dir: &Path) -> Option<Self> {
        match Self::read(&data_dir.join(FILE)) {
            Ok(stored) => Some(stored),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, "failed to read clock.json; using the system's clock");
                None
            }
        }
    }

    fn read(path: &Path) -> io::Result<Self> {
        let stored: Self = serde_json::from_slice(&std::fs::read(path)?)?;

        let size_ms = stored.departure.map_or(0, |departure| departure.size_ms);
        let is_too_large = [stored.time_ms, stored.uptime_ms, size_ms].iter().any(|ms| ms.unsigned_abs() > TIME_MS_MAX);
        if is_too_large || stored.time_ms < 0 || stored.uptime_ms < 0 {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a time is out of range"));
        }
        Ok(stored)
    }

    /// Replaces the file atomically. Blocking.
    pub fn store(&self, data_dir: &Path) -> io::Result<()> {
        replace_file(&data_dir.join(FILE), &serde_json::to_vec_pretty(self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_damaged_file_counts_as_none() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Stored::load(folder.path()), None);

        for content in ["", "{}", r#"{"time_ms":9223372036854775807,"boot_id":"a","uptime_ms":1}"#] {
            std::fs::write(folder.path().join(FILE), content).unwrap();
            assert_eq!(Stored::load(folder.path()), None, "{content}");
        }

        let stored = Stored { time_ms: 5, overruled_ms: vec![-70_000], ..Stored::default() };
        stored.store(folder.path()).unwrap();
        assert_eq!(Stored::load(folder.path()), Some(stored));
    }
}
