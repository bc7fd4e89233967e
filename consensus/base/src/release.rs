//! Release numbers, by which a task is kept away from members that could not handle it.
//!
//! A reader ignores the fields of a record or message that it does not know. That is wrong for a field such as a
//! restriction or a ceiling: an older custodian would drop it when it rewrites the task. Admission therefore gives each
//! task a `min_release`. A member below it is neither asked to run the task nor made its custodian.

use cpi::task::TaskDocument;
use serde::{Deserialize, Serialize};

/// A release of Causeway, counted from 1: release 0.6 is `Release(6)`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Release(pub u16);

impl Release {
    /// The release of this program.
    pub const CURRENT: Self = Self(6);
    /// The first release that speaks the current negotiation and custody protocols. Every task needs at least this.
    pub const BASELINE: Self = Self(6);

    /// The first release that understands all of a document. A release that adds a field which a provider or a
    /// custodian must not ignore returns its own number here for the documents that use that field.
    pub fn required_by(_task: &TaskDocument) -> Self {
        Self::BASELINE
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::BASELINE
    }
}
