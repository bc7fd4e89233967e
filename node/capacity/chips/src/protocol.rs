//! The calls to the owner of chips. None changes anything.

use cpi::ids::TaskId;
use node_api::chips::{AssignedChipView, ChipHistoryView, ChipView};
use node_mesh::Endpoint;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const BYTES_MAX: usize = 2 << 20;
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Has a result for each identifier.
pub(crate) const LOOKUP: Endpoint<Lookup, Vec<Result<ChipHistoryView, Refusal>>> =
    Endpoint::new("chips.lookup").bytes_max(BYTES_MAX, BYTES_MAX);
pub(crate) const LIST: Endpoint<List, Result<Listing, Refusal>> =
    Endpoint::new("chips.list").bytes_max(REQUEST_BYTES_MAX, BYTES_MAX);
pub(crate) const FIND: Endpoint<Selection, Found> = Endpoint::new("chips.find");
/// A task's status waits for it, so its timeout is short.
pub(crate) const RUNS: Endpoint<TaskId, Vec<RunOnHost>> =
    Endpoint::new("chips.runs").bytes_max(REQUEST_BYTES_MAX, BYTES_MAX).timeout(Duration::from_secs(2));

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub identifiers: Vec<String>,
    pub with_faults: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Refusal {
    /// The owner keeps this pool's chips private.
    Private(String),
    /// What was not found, as a sentence.
    Unknown(String),
}

/// Conditions on chips' identifiers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub filter: Option<String>,
    pub prefix: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct List {
    pub pool: Option<String>,
    pub selection: Selection,
    /// The server and the device after which the page begins.
    pub after: Option<(String, String)>,
    pub limit: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub chips: Vec<ChipView>,
    pub has_more: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    /// The first few servers with selected chips.
    pub servers: Vec<FoundServer>,
    /// Whether some pool was left out because it is private.
    pub has_private_pools: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FoundServer {
    pub name: String,
    pub pool: String,
    /// `None` unless it is a worker.
    pub class: Option<String>,
    pub can_confine: bool,
    /// The unique ids of its selected chips.
    pub uids: Vec<String>,
    /// The model of the first of them.
    pub model: String,
    pub has_other_chips: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RunOnHost {
    pub fence: String,
    pub chips: Result<Vec<AssignedChipView>, Refusal>,
}

#[cfg(test)]
golden::calls!(LOOKUP, LIST, FIND, RUNS);
