//! Request and response types of `/v1/dictionary/changes`, and what releases show of their changes.

use crate::identifiers::ReleaseView;
use crate::proposals::ChangeView;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;

/// Adds an entry with `add`, or changes one with `code` and `set`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DictionaryEdit {
    /// The table, for example `chips`.
    pub table: String,
    /// The new entry, with the fields that a release has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub add: Option<Map<String, Value>>,
    /// The code of the entry to change, or the name of a Kubernetes resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The fields to change, as a JSON merge patch: null removes a field, and nested objects are merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub set: Option<Map<String, Value>>,
}

/// Additions to the dictionary, and changes of its entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DictionaryChangeRequest {
    /// At least one, and at most one for each entry.
    pub changes: Vec<DictionaryEdit>,
    /// Shown to the other members if they must vote; at most 400 characters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Only check the changes, and report which would be applied and which proposed.
    #[serde(default)]
    pub dry_run: bool,
}

/// The outcome of a [`DictionaryChangeRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DictionaryChangeOutcome {
    /// The release that was made at once; null if there is none, as in a dry run.
    pub release: Option<u32>,
    /// What that release changes.
    pub applied: Vec<ChangeView>,
    /// The id of the proposal that waits for votes; null if there is none, as in a dry run.
    pub proposal: Option<String>,
    /// What the proposal would change.
    pub proposed: Vec<ChangeView>,
    /// For each addition that uses the name or device id of another entry, which one. Such an addition needs a vote.
    pub claims: Vec<String>,
    /// The figures that are implausible.
    pub warnings: Vec<String>,
}

/// A release with its publisher and its changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseDetail {
    /// Its number and state.
    #[serde(flatten)]
    pub view: ReleaseView,
    /// The region that published or proposed it; null for a release from before ring version 8.
    pub publisher: Option<String>,
    /// The regions that voted for it; empty if there was no vote.
    pub approvers: Vec<String>,
    /// The number of entries that it adds.
    pub added: u32,
    /// The number of entries that it changes or removes.
    pub changed: u32,
    /// The first 50 values that it changes. `/v1/dictionary/releases/{release}/changes` lists all of them.
    pub changes: Vec<ChangeView>,
}

/// A whole release that has taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PublishedRelease {
    /// Its number and state.
    #[serde(flatten)]
    pub view: ReleaseView,
    /// The figures that are implausible; omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A whole release of which a part waits for votes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProposedRelease {
    /// The number in the document, with the state `proposed`. A proposal gets the next free number when it passes.
    #[serde(flatten)]
    pub view: ReleaseView,
    /// The release that was made of its plain additions; null if it has none.
    pub applied_release: Option<u32>,
    /// Those additions.
    pub applied: Vec<ChangeView>,
    /// The id of the proposal.
    pub proposal: String,
    /// What the proposal would change.
    pub proposed: Vec<ChangeView>,
    /// For each addition that uses the name or device id of another entry, which one.
    pub claims: Vec<String>,
    /// The figures that are implausible.
    pub warnings: Vec<String>,
}
