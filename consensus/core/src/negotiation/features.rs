//! Matches the job features that a task needs with the pools that support them.
//!
//! Ranking leaves out the pools that support none. The provider then checks the exact set.

use super::confinement::Confinement;
use super::document::read_document;
use super::message::{Ask, AskMode, Message};
use super::need::{Need, VARIANTS_MAX};
use crate::extension::{Extended, Extensions, tags};
use crate::legacy;
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};

/// A document without any of these texts needs no feature. Inputs, outputs and checkpoints all have a `path`.
const MARKERS: [&str; 8] = [
    "\"stall_timeout\"",
    "\"copies\"",
    "\"capacity\"",
    "\"path\"",
    "secret",
    "\"grace_period\"",
    "\"args\"",
    "\"user\"",
];

/// The features that a task document needs; none if it cannot be parsed.
pub fn features_of(document: &[u8]) -> JobFeatures {
    let may_need = str::from_utf8(document).is_ok_and(|text| MARKERS.iter().any(|marker| text.contains(marker)));
    if may_need { read_document(document).map_or(JobFeatures::NONE, |task| task.features()) } else { JobFeatures::NONE }
}

/// Adds the tag that keeps a task with these `features` from custodians that cannot read its document.
pub(super) fn tag_task(features: JobFeatures, mut extensions: Extensions) -> Extensions {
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

impl JobNeeds {
    /// Leaves the entry points of a whole document to [`EntryPoints::asked`], because few providers need them.
    pub(super) fn asked(ask: &Ask, extensions: &Extensions) -> Self {
        match (ask.document.as_deref(), ask.mode) {
            (Some(document), AskMode::CommitIf) => Self { features: features_of(document).0, entry_points: 0 },
            (summary, _) => {
                extensions.get(tags::JOB_NEEDS).or_else(|| summary.map(legacy::read_ask_summary)).unwrap_or_default()
            }
        }
    }
}

/// The message of `ask`. Only a region that may commit gets the document; the others get its [`JobNeeds`].
pub(super) fn ask_message(mut ask: Ask, features: JobFeatures) -> Extended<Message> {
    let mut extensions = Extensions::default();
    if let Some(document) = ask.document.take_if(|_| ask.mode != AskMode::CommitIf) {
        let needs = JobNeeds { features: features.0, entry_points: EntryPoints::of(&ask.need, &document).0 };
        if let Some(host) = super::volumes::host_of(&document) {
            extensions.set(tags::VOLUME_HOST, &host);
        }
        if let Some(confinement) = Confinement::of_document(&document) {
            extensions.set(tags::CONFINED_CHIPS, &confinement.chips);
        }
        if let Some(group) = super::replicas::group_of(&document) {
            extensions.set(tags::REPLICA_GROUP, &group);
        }
        if needs != JobNeeds::default() {
            extensions.set(tags::JOB_NEEDS, &needs);
            ask.document = Some(legacy::ask_summary(needs));
        }
    }
    Extended::new(Message::Ask(Box::new(ask)), extensions)
}

/// The detail of a refusal by the pool at `place`.
pub(super) fn unsupported(place: impl std::fmt::Display, missing: JobFeatures) -> String {
    let names = missing.names();
    let what = if names.is_empty() { "a feature of a newer release".to_owned() } else { names.join(", ") };
    let advice =
        if missing.contains(JobFeatures::ROOT) { "; only a `local` pool with `allow_root` runs root" } else { "" };
    format!("{place} does not support {what}{advice}")
}
