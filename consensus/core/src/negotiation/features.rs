//! Matches the job features that a task needs with the pools that support them.
//!
//! Ranking leaves out the pools that support none. The provider then checks the exact set.

use super::document::read_document;
use super::message::{Ask, AskMode, Award, Message};
use super::need::{Need, VARIANTS_MAX};
use crate::admission::{RunProfile, TaskNeeds};
use crate::extension::{Extended, Extensions, tags};
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};

/// Adds the tags that keep a task with these `needs` from custodians that cannot read its document.
pub(super) fn tag_task(needs: &TaskNeeds, mut extensions: Extensions) -> Extensions {
    if needs.is_flexible {
        extensions.set(tags::FLEXIBILITY_FIELDS, &true);
    }
    if let Some(name) = &needs.booking {
        extensions.set(tags::BOOKING_NAME, name);
    }

    let features = needs.features;
    if features.contains(JobFeatures::ARGS) || features.contains(JobFeatures::ROOT) {
        extensions.set(tags::IMAGE_FIELDS, &true);
    }
    if [JobFeatures::LASTING_VOLUMES, JobFeatures::HUGGING_FACE, JobFeatures::MODELSCOPE]
        .iter()
        .any(|it| features.contains(*it))
    {
        extensions.set(tags::VOLUME_FIELDS, &true);
    }
    if features.contains(JobFeatures::OWN_SHARDS) {
        extensions.set(tags::SHARD_FIELDS, &true);
    }
    if features.contains(JobFeatures::SHARED_FOLDER) {
        extensions.set(tags::SHARED_FOLDER_FIELDS, &true);
    }
    if features.contains(JobFeatures::CHECKPOINT_PATHS) {
        extensions.set(tags::CHECKPOINT_PATH_FIELDS, &true);
    }
    if features.contains(JobFeatures::STALL_TIMEOUT) {
        extensions.set(tags::STALL_FIELDS, &true);
    }
    if features.contains(JobFeatures::ENVIRONMENTS) {
        extensions.set(tags::ENVIRONMENT_FIELDS, &true);
    }
    if features.contains(JobFeatures::COPIES) {
        extensions.set(tags::COPY_FIELDS, &true);
    }
    if features.contains(JobFeatures::DATASETS) {
        extensions.set(tags::DATASET_FIELDS, &true);
    }
    extensions
}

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
pub(crate) struct JobNeeds {
    /// The set of [`JobFeatures`].
    pub features: u32,
    /// The set of [`EntryPoints`].
    pub entry_points: u32,
}

/// The message of `ask`. Only a region that may commit gets the document and the profile. The others get the facts
/// that decide their offer.
pub(super) fn ask_message(mut ask: Ask, profile: &RunProfile) -> Extended<Message> {
    let mut extensions = Extensions::default();

    if ask.mode == AskMode::CommitIf {
        extensions.set(tags::RUN_PROFILE, profile);
    } else if let Some(document) = ask.document.take() {
        if let Some(host) = &profile.needs.host {
            extensions.set(tags::VOLUME_HOST, host);
        }
        if let Some(chips) = &profile.needs.confined_chips {
            extensions.set(tags::CONFINED_CHIPS, chips);
        }
        if let Some(guest) = &profile.guest {
            extensions.set(tags::GUEST, guest);
        }
        if let Some(group) = profile.kind.replica_group() {
            extensions.set(tags::REPLICA_GROUP, &group);
        }

        let entry_points = EntryPoints::of(&ask.need, &document).0;
        // A provider checks the version of its driver when it commits.
        let features = profile.needs.features.without(JobFeatures::CUDA_VERSIONS);
        let needs = JobNeeds { features: features.0, entry_points };
        if needs != JobNeeds::default() {
            extensions.set(tags::JOB_NEEDS, &needs);
        }
    }

    Extended::new(Message::Ask(Box::new(ask)), extensions)
}

pub(super) fn award_message(award: Award, profile: &RunProfile) -> Extended<Message> {
    Extended::new(Message::Award(Box::new(award)), Extensions::of(tags::RUN_PROFILE, profile))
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
