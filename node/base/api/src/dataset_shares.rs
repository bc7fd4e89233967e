//! Request and response types for sharing a version of a dataset with a project of another region.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The terms of a share.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewShare {
    /// It ends this many seconds from now. Default: 90 days. At most ten years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_s: Option<u64>,
}

/// A share, as the dataset's owner sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShareView {
    /// `REGION/PROJECT`.
    pub reader: String,
    pub state: ShareState,
    /// When it ends or has ended, RFC 3339 UTC.
    pub ends_at: String,
    /// The user who granted it.
    pub shared_by: String,
    /// The reader's users who have submitted a task with it or downloaded it, as their region reports them.
    pub read_by: Vec<ShareRead>,
    /// The regions that were allowed to fetch the files.
    pub sent_to: Vec<String>,
}

/// Where a share is in its life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShareState {
    /// The reader has yet to accept it.
    #[default]
    Offered,
    Accepted,
    /// It was revoked, its time is over, or the project's policy excludes the reader.
    Ended,
}

/// A user's reads of a shared version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ShareRead {
    pub user: String,
    /// RFC 3339 UTC.
    pub first_at: String,
    /// RFC 3339 UTC.
    pub last_at: String,
}

/// A version that another region's project shares with this one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatasetOfferView {
    /// `REGION/PROJECT/NAME@VERSION`, as its owner calls it.
    pub source: String,
    pub size_bytes: u64,
    /// The areas that it, and all that is made from it, must stay in.
    pub residency: Vec<String>,
    /// When it can no longer be read, RFC 3339 UTC.
    pub ends_at: String,
    /// The owner's user who granted it.
    pub shared_by: String,
    /// In a list of offers: its `NAME@VERSION` in this project, if it is accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_as: Option<String>,
    /// In an accepted version: the grant as its owner's region has signed it, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<String>,
}

/// What other regions share with a project.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DatasetOfferList {
    pub items: Vec<DatasetOfferView>,
    /// The regions that have not responded.
    pub unreachable: Vec<String>,
}

/// Selects an offer.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct OfferAcceptance {
    /// `REGION/PROJECT/NAME@VERSION`. Without the version, it means the highest that is offered.
    pub source: String,
    /// The dataset's name in this project. Default: its owner's name for it, unless the project has other data under that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}
