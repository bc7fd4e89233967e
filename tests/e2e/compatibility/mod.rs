//! The two compatibility promises: programs written against a release keep working, and its data opens whole.

mod configuration;
mod formats;
mod stored_data;
pub(crate) mod upgrade;

use serde_json::Value;
use std::path::{Path, PathBuf};

/// A release's folder in `tests/released`, whose README describes the files.
#[derive(Clone, Copy)]
struct Release {
    name: &'static str,
    /// Shortly after its data was recorded. The nodes' clocks are set to it, because stored results expire.
    recorded_at: &'static str,
}

const RELEASES: [Release; 3] = [
    Release { name: "0.1.0", recorded_at: "2026-12-25T19:00:00Z" },
    Release { name: "db17c1c", recorded_at: "2026-12-27T10:00:00Z" },
    Release { name: "0d3bb1c", recorded_at: "2026-12-31T05:00:00Z" },
];

impl Release {
    fn file(self, name: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(self.name).join(name)
    }

    fn expected(self) -> Value {
        serde_json::from_slice(&std::fs::read(self.file("expected.json")).unwrap()).unwrap()
    }
}
