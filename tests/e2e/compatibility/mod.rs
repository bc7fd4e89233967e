//! The two compatibility promises: programs written against a release keep working, and its data opens whole.

mod archive;
mod configuration;
mod formats;
mod migration;
mod reading;
mod record;
mod recovery;
mod released_ring;
mod stored_data;
pub(crate) mod upgrade;

use jiff::Timestamp;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// A release's folder in `tests/released`, whose README describes the files.
#[derive(PartialEq)]
struct Release(String);

fn released_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released")
}

impl Release {
    fn first() -> Self {
        Self("0.1.0".to_owned())
    }

    fn last() -> Self {
        Self(std::fs::read_to_string(released_folder().join("last-release")).unwrap().trim().to_owned())
    }

    fn all() -> Vec<Self> {
        let entries = std::fs::read_dir(released_folder()).unwrap().map(Result::unwrap);
        let folders = entries.filter(|entry| entry.path().is_dir() && entry.file_name() != "golden");
        let releases: Vec<Self> = folders.map(|entry| Self(entry.file_name().into_string().unwrap())).collect();

        assert!(releases.contains(&Self::first()) && releases.contains(&Self::last()), "the releases were not found");
        releases
    }

    fn file(&self, name: &str) -> PathBuf {
        released_folder().join(&self.0).join(name)
    }

    fn expected(&self) -> Value {
        serde_json::from_slice(&std::fs::read(self.file("expected.json")).unwrap()).unwrap()
    }

    /// Shortly after its data was recorded. The nodes' clocks are set to it, because stored results expire.
    fn recorded_at(&self) -> Timestamp {
        std::fs::read_to_string(self.file("recorded-at")).unwrap().trim().parse().unwrap()
    }
}
