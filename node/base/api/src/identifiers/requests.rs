//! Request bodies of the identifier routes, and the responses to batches.

use super::{IdentifierView, ResolvedView};
use crate::page::Page;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The new text of an identifier.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IdentifierText {
    /// The identifier's text.
    pub cpi: String,
}

/// An identifier to register.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewIdentifier {
    /// The identifier's text.
    pub cpi: String,
    /// The stable key. Required if the identifier's version is newer than this node can decode; otherwise checked
    /// against the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// A request to retire an identifier.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetireRequest {
    /// The stable key of its successor, which must already be registered.
    #[serde(default)]
    pub successor: Option<String>,
}

/// Identifiers to register.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct IdentifierTexts {
    /// Their texts, 1 to 500.
    pub cpis: Vec<String>,
}

/// The result for one identifier of a batch registration.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegisterResult {
    /// The identifier, if it is newly registered, already registered or pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identifier: Option<IdentifierView>,
    /// The stable code of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<&'static str>,
    /// Details of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The results of a batch registration, in request order.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegisterResults {
    /// One for each text.
    pub results: Vec<RegisterResult>,
}

/// What to resolve: exactly one of `cpi`, `key`, `prefix`, `path` and `batch`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ResolveRequest {
    /// An identifier's text. The lookup uses its stable key, so the text of any revision resolves.
    pub cpi: Option<String>,
    /// A stable key.
    pub key: Option<String>,
    /// A text prefix. Returns a page of all identifiers that start with it.
    pub prefix: Option<String>,
    /// A computing path (the part after `/`). Returns a page of all identifiers with that path.
    pub path: Option<String>,
    /// Up to 1000 identifiers or keys. Each succeeds or fails independently.
    pub batch: Option<Vec<ResolveItem>>,
    /// Resolve as of this time, RFC 3339. `prefix` and `path` match the newest texts. Identifiers that did not exist or
    /// were retired at that time are omitted, so a page may have fewer items than its limit.
    pub at: Option<String>,
    /// Read consistency.
    #[schema(inline)]
    pub consistency: Consistency,
    /// For prefix and path: items in the page, 1 to 1000.
    pub limit: Option<usize>,
    /// For prefix and path: `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// One item of a batch. Set exactly one of `cpi` and `key`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ResolveItem {
    /// An identifier's text.
    pub cpi: Option<String>,
    /// A stable key.
    pub key: Option<String>,
}

/// One identifier, or a page of them.
#[derive(Debug, Serialize, ToSchema)]
#[serde(untagged)]
pub enum ResolveAnswer {
    /// For `cpi` and `key`.
    One(Box<ResolvedView>),
    /// For `prefix` and `path`.
    Page(Page<ResolvedView>),
    /// For `batch`, in its order.
    Batch(Batch),
}

/// The results of a batch, in request order.
#[derive(Debug, Serialize, ToSchema)]
pub struct Batch {
    /// One for each item.
    pub results: Vec<BatchResult>,
}

/// The result or error for one item of a batch.
#[derive(Debug, Serialize, ToSchema)]
pub struct BatchResult {
    /// The result, on success.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved: Option<ResolvedView>,
    /// The stable code of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<&'static str>,
    /// Details of the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// An identifier to decode.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DecodeRequest {
    /// The identifier's text.
    pub cpi: String,
}

/// Read consistency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// Read the local replica, however stale.
    Stale,
    /// Read the local replica, which follows the leader closely.
    #[default]
    Default,
    /// Include everything that was committed before the request.
    Linearizable,
}
