//! The features that a peer supports, as an open set of names. Peers exchange their sets when they connect.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The peer reads tagged fields on negotiation and custody messages.
pub const EXTENSIONS: &str = "extensions";
/// The peer exchanges [catalogues](crate::catalogue), and needs no capacity digest.
pub const CATALOGUE: &str = "catalogue";
/// The peer lists waiting tasks, and calls them when it has room.
pub const CALENDAR: &str = "calendar";
/// The peer waits for a node that announces its stop.
pub const PLANNED_STOPS: &str = "planned-stops";
/// The peer records and checks the [terms](crate::negotiation::ChargingTerms) by which a run is charged.
pub const CHARGING: &str = "charging";
/// The peer continues a task across a pool's time limit, and releases the servers that are kept for a gang.
const CONTINUATION: &str = "continuation";
/// The peer fetches checkpoints that are named by their manifests, and can record one without storing it.
pub const FOLDER_MANIFESTS: &str = "folder-manifests";
/// As a buyer, the peer accepts the output of a run's streams in interim receipts, and so in the month that it was sent.
pub const MONTHLY_EGRESS: &str = "monthly-egress";

/// The capabilities of this release's state machines. A released name never changes its meaning.
const ALL: &[&str] =
    &[EXTENSIONS, CATALOGUE, CALENDAR, PLANNED_STOPS, CHARGING, CONTINUATION, MONTHLY_EGRESS, FOLDER_MANIFESTS];

/// A set of capability names, cheap to clone. It is empty for releases before 0.3.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities(Arc<BTreeSet<SmolStr>>);

impl Capabilities {
    /// What this release's state machines support.
    pub fn current() -> Self {
        ALL.iter().map(SmolStr::new).collect()
    }

    /// Whether the set contains `name`.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Adds `name`.
    #[must_use]
    pub fn with(mut self, name: impl AsRef<str>) -> Self {
        Arc::make_mut(&mut self.0).insert(SmolStr::new(name));
        self
    }

    /// The names, sorted.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(SmolStr::as_str)
    }
}

impl<S: AsRef<str>> FromIterator<S> for Capabilities {
    fn from_iter<I: IntoIterator<Item = S>>(names: I) -> Self {
        Self(Arc::new(names.into_iter().map(SmolStr::new).collect()))
    }
}
