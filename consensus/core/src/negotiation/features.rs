//! Matches the job features that a task needs with the pools that support them.
//!
//! Ranking leaves out the pools that support none. The provider then checks the exact set.

use super::document::read_document;
use super::message::{Ask, AskMode, Message};
use super::need::{Need, VARIANTS_MAX};
use super::queueing::QueueTerms;
use crate::admission::{Guest, Release, ReplicaGroup, RunProfile};
use crate::json::is_default;
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};

/// The variants of a task that have no command, and so start their image's entry point. One bit for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryPoints(u32);

impl EntryPoints {
    pub(super) const NONE: Self = Self(0);

    /// Reads them from a task document; none if it cannot be parsed.
    pub(super) fn of(need: &Need, document: &[u8]) -> Self {
        if !need.variants.iter().any(|way| way.image) {
            return Self::NONE;
        }
        let Some(task) = read_document(document).ok().filter(|task| task.command.is_empty()) else { return Self::NONE };
        let others = task.variants.iter().take(VARIANTS_MAX - 1).enumerate();
        Self(others.filter(|(_, way)| way.command.is_empty()).fold(1, |bits, (index, _)| bits | (2 << index)))
    }

    pub(super) fn asked(ask: &Ask, needs: JobNeeds) -> Self {
        let document = ask.document.as_ref().filter(|_| ask.mode == AskMode::CommitIf);
        document.map_or(Self(needs.entry_points), |document| Self::of(&ask.need, document))
    }

    pub(super) fn contains(self, variant: u16) -> bool {
        self.0.checked_shr(variant.into()).is_some_and(|bits| bits & 1 == 1)
    }
}

/// What a task's document needs from a pool, for a region that does not get the document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobNeeds {
    /// The set of [`JobFeatures`].
    pub features: u32,
    /// The variants that start their image's entry point, one bit for each.
    pub entry_points: u32,
}

/// What an ask says about its task beyond the need. The fields from `needs` on stand in for the document, and are set
/// only if the ask has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AskDetails {
    /// The oldest release that may run the task.
    pub min_release: Release,
    /// The facts by which the provider orders the task among those that wait.
    #[serde(skip_serializing_if = "is_default")]
    pub queue: Option<QueueTerms>,
    /// With a document, what the provider may know of the task's admission record.
    #[serde(skip_serializing_if = "is_default")]
    pub profile: Option<RunProfile>,
    /// What the document needs from a pool.
    #[serde(skip_serializing_if = "is_default")]
    pub needs: JobNeeds,
    /// The hashed name of the worker that has the task's volumes, or to which it is confined.
    #[serde(skip_serializing_if = "is_default")]
    pub host: Option<u64>,
    /// The unique ids of the only chips that the task may get, unless empty.
    #[serde(skip_serializing_if = "is_default")]
    pub chips: Vec<String>,
    /// The service and version of which the task is a replica.
    #[serde(skip_serializing_if = "is_default")]
    pub group: Option<ReplicaGroup>,
    /// Whether the task accepts a pool that cannot isolate it, in some region.
    #[serde(skip_serializing_if = "is_default")]
    pub accepts_unisolated: bool,
    /// Whose task it is.
    #[serde(skip_serializing_if = "is_default")]
    pub guest: Option<Guest>,
}

/// The message of `ask`. Only a region that may commit gets the document and the profile. The others get the facts
/// that decide their offer.
pub(super) fn ask_message(
    mut ask: Ask,
    profile: &RunProfile,
    min_release: Release,
    queue: Option<QueueTerms>,
) -> Message {
    ask.details = AskDetails { min_release, queue, ..AskDetails::default() };

    if ask.mode == AskMode::CommitIf {
        ask.details.profile = Some(profile.clone());
    } else if let Some(document) = ask.document.take() {
        // A provider checks the version of its driver when it commits.
        let features = profile.needs.features.without(JobFeatures::CUDA_VERSIONS);
        ask.details.needs = JobNeeds { features: features.0, entry_points: EntryPoints::of(&ask.need, &document).0 };
        ask.details.host = profile.needs.host;
        ask.details.chips = profile.needs.confined_chips.clone().unwrap_or_default();
        ask.details.group = profile.kind.replica_group();
        ask.details.accepts_unisolated = profile.needs.accepts_unisolated;
        ask.details.guest = profile.guest;
    }
    Message::Ask(Box::new(ask))
}

/// The detail of a refusal by the pool at `place`.
pub(super) fn unsupported(place: impl std::fmt::Display, missing: JobFeatures) -> String {
    let names = missing.names();
    let what = if names.is_empty() { "a feature of a newer release".to_owned() } else { names.join(", ") };
    let advice = if missing.contains(JobFeatures::ROOT) {
        "; only a `local` pool with `allow_root` runs root"
    } else if missing.contains(JobFeatures::SHARED_FOLDER) {
        "; its servers have no shared file system that its operator has set up for tasks"
    } else {
        ""
    };
    format!("{place} does not support {what}{advice}")
}
