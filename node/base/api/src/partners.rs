//! Request and response types of `/v1/partners`: suppliers without a node, which this region sponsors.

use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The largest qualification document.
pub const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// A partner's state. Only an approved partner gets new work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartnerState {
    /// It waits for a review.
    #[default]
    Applied,
    /// Someone is reviewing it.
    InReview,
    /// Its application was rejected. A new document renews the application.
    Rejected,
    /// It is approved, and its qualification is valid.
    Approved,
    /// It was approved, but its qualification is not valid today.
    Expired,
    /// It is suspended until someone resumes it.
    Suspended,
    /// The partnership has ended permanently.
    Ended,
}

/// A person to contact at a partner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartnerContact {
    /// The person's or team's name.
    pub name: String,
    /// A mail address. At least this or `phone` is needed.
    #[serde(default)]
    pub email: Option<String>,
    /// A telephone number.
    #[serde(default)]
    pub phone: Option<String>,
}

/// A qualification document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartnerDocument {
    /// Its number at this partner.
    pub id: u64,
    /// What it proves, such as `business-licence`. A renewal has the same kind.
    pub kind: String,
    /// The name of the uploaded file.
    pub file_name: String,
    /// Its size.
    pub size_bytes: u64,
    /// Its content digest.
    pub digest: String,
    /// Its first day, in UTC.
    #[schema(value_type = Option<String>, format = Date)]
    pub valid_from: Option<Date>,
    /// Its last day, in UTC. Null if it does not expire.
    #[schema(value_type = Option<String>, format = Date)]
    pub valid_until: Option<Date>,
    /// Who accepted it by approving the partner. Until then it does not count.
    pub accepted_by: Option<String>,
}

/// A change to a partner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartnerEvent {
    /// When, in RFC 3339.
    pub at: String,
    /// Who made it.
    pub user: String,
    /// What happened, such as `approved`.
    pub event: String,
    /// The reason that was given.
    pub reason: Option<String>,
}

/// A partner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartnerView {
    /// Its short name.
    pub name: String,
    /// Its registered name.
    pub legal_name: String,
    /// Its enterprise code, as in identifiers.
    pub enterprise: String,
    /// The region that sponsors it.
    pub sponsor: String,
    /// Its state today.
    pub state: PartnerState,
    /// The last day of its qualification, in UTC. Null if that is not valid today or does not expire.
    #[schema(value_type = Option<String>, format = Date)]
    pub qualified_until: Option<Date>,
    /// Whom to contact.
    pub contacts: Vec<PartnerContact>,
    /// The users who work for it.
    pub staff: BTreeSet<String>,
    /// The backends on which its staff may define pools.
    pub backends: BTreeSet<String>,
    /// Whether the definitions that its staff send wait for a review.
    #[serde(default)]
    pub review_required: bool,
    /// Its qualification documents.
    pub documents: Vec<PartnerDocument>,
    /// Grows with each change.
    pub revision: u64,
    /// The last 100 changes, oldest first.
    pub history: Vec<PartnerEvent>,
}

/// An application for a partnership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartnerApplication {
    /// A short name: 1 to 64 of a-z, 0-9 and `-`.
    pub name: String,
    /// The registered name.
    pub legal_name: String,
    /// The enterprise code, as in identifiers.
    pub enterprise: String,
    /// At least one contact.
    pub contacts: Vec<PartnerContact>,
    /// The users who work for it. Needs `partners`; any other applicant becomes the only one.
    #[serde(default)]
    pub staff: BTreeSet<String>,
    /// The backends on which its staff may define pools. Needs `partners`.
    #[serde(default)]
    pub backends: BTreeSet<String>,
}

/// A change to a partner. Omitted fields keep their values. Staff may change only `contacts`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartnerChange {
    /// The revision that the change is based on.
    pub revision: u64,
    /// The registered name.
    pub legal_name: Option<String>,
    /// The enterprise code.
    pub enterprise: Option<String>,
    /// All contacts.
    pub contacts: Option<Vec<PartnerContact>>,
    /// All staff.
    pub staff: Option<BTreeSet<String>>,
    /// All backends.
    pub backends: Option<BTreeSet<String>>,
    /// Whether the definitions that its staff send wait for a review.
    pub review_required: Option<bool>,
}

/// What a reviewer does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PartnerAction {
    /// Starts reviewing an application.
    Review,
    /// Accepts all documents, and approves an application or a renewal.
    Approve,
    /// Rejects an application.
    Reject,
    /// Stops new work.
    Suspend,
    /// Ends a suspension.
    Resume,
    /// Ends the partnership.
    End,
}

/// A reviewer's decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartnerDecision {
    /// What to do.
    pub action: PartnerAction,
    /// Shown to the partner. Needed to reject, suspend or end.
    pub reason: Option<String>,
    /// Fail unless the partner is at this revision.
    pub revision: Option<u64>,
}
