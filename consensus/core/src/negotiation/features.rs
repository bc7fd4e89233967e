//! Matches the job features that a task needs with the pools that support them.
//!
//! The released messages have no field for features. A capacity digest has one bit for "this pool supports job features",
//! which release 0.1.0 never sets, so its regions are not asked. The provider then checks the exact set, which it reads
//! from [`Ask::document`].

use super::document::read_document;
use super::message::{Ask, AskMode};
use bytes::Bytes;
use cpi::task::job::JobFeatures;

/// A document without any of these texts needs no feature. Inputs, outputs and checkpoints all have a `path`.
const MARKERS: [&str; 3] = ["\"path\"", "secret", "\"grace_period\""];

/// The features that a task document needs; none if it cannot be parsed.
pub fn features_of(document: &[u8]) -> JobFeatures {
    let may_need = str::from_utf8(document).is_ok_and(|text| MARKERS.iter().any(|marker| text.contains(marker)));
    if may_need { read_document(document).map_or(JobFeatures::NONE, |task| task.features()) } else { JobFeatures::NONE }
}

/// The `document` of an ask. Only a region that may commit gets the document; the others get its features.
pub(super) fn ask_document(mode: AskMode, document: &Bytes, features: JobFeatures) -> Option<Bytes> {
    match mode {
        AskMode::CommitIf => Some(document.clone()),
        _ => (features != JobFeatures::NONE).then(|| features.0.to_string().into()),
    }
}

/// The inverse of [`ask_document`].
pub(super) fn features_asked(ask: &Ask) -> JobFeatures {
    match (&ask.document, ask.mode) {
        (None, _) => JobFeatures::NONE,
        (Some(document), AskMode::CommitIf) => features_of(document),
        (Some(features), _) => serde_json::from_slice(features).unwrap_or_default(),
    }
}

/// The detail of a refusal by the pool at `place`.
pub(super) fn unsupported(place: impl std::fmt::Display, missing: JobFeatures) -> String {
    let names = missing.names();
    let what = if names.is_empty() { "a feature of a newer release".to_owned() } else { names.join(", ") };
    format!("{place} does not support {what}")
}
