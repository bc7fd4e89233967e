//! Disputes of identifiers: claims that a resource is not what its identifier says.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The evidence behind a dispute. Peers receive it by position: only append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DisputeKind {
    /// The pool's adapter does not observe a declared chip.
    ChipNotObserved,
    /// A verification probe found less than was claimed.
    ProbeFailed,
}

/// One member's open dispute of an identifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentifierDispute {
    /// The identifier's stable key.
    pub key: String,
    /// The evidence.
    pub kind: DisputeKind,
    /// What was found.
    pub reason: String,
    /// The region that raised it.
    pub raised_by: String,
    /// When, in RFC 3339 and by that region's clock.
    pub raised_at: String,
    /// Whether it makes the identifier disputed at this node: it is the owner's or this region's, or two regions have one.
    pub upheld: bool,
}

/// The start or the end of a dispute that this region raised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IdentifierDisputeEvent {
    /// Counts this region's events from 1.
    pub sequence: u64,
    /// When, in RFC 3339.
    pub at: String,
    /// `disputed` or `cleared`.
    pub event: String,
    /// The identifier's stable key.
    pub key: String,
    /// The region that owns the identifier.
    pub owner_region: String,
    /// The pool in that region.
    pub pool: Option<String>,
    /// The evidence.
    pub kind: DisputeKind,
    /// What was found.
    pub reason: String,
}
