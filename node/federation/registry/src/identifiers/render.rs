//! Converts identifier records and claims to `/v1` views.

use crate::refused::RefusedClaim;
use consensus_registry::pending::PendingView;
use consensus_registry::{IdentifierRecord, IdentifierState, RegistryReader};
use node_api::identifiers::{IdentifierView, PendingClaimView, RefusedClaimView};
use node_api::time::rfc3339;

/// The view of a committed identifier.
pub fn view(reader: &RegistryReader, record: &IdentifierRecord) -> IdentifierView {
    let (state, successor) = match record.state {
        IdentifierState::Registered => ("active", None),
        IdentifierState::Retired { successor } => ("retired", successor),
    };
    IdentifierView {
        key: record.key.to_string(),
        cpi: record.text.clone(),
        state: state.to_owned(),
        revision: record.revision,
        owner: record.owner.to_string(),
        owner_region: region_of(reader, record.owner),
        index: record.index,
        committed_at: Some(rfc3339(record.committed_at)),
        successor: successor.map(|key| key.to_string()),
        pending: None,
        refused: None,
        disputed: false,
        disputes: Vec::new(),
    }
}

/// The view of a claim that waits for a quorum.
pub fn pending_view(reader: &RegistryReader, claim: &PendingView) -> IdentifierView {
    let present = || reader.identifier(&claim.key).map(|record| record.text);
    IdentifierView {
        key: claim.key.to_string(),
        cpi: claim.text.clone().or_else(present).unwrap_or_default(),
        state: "pending".to_owned(),
        revision: claim.expected_revision,
        owner: claim.issuer.to_string(),
        owner_region: region_of(reader, claim.issuer),
        index: 0,
        committed_at: None,
        successor: None,
        pending: Some(PendingClaimView { change: claim.change.name().to_owned(), since: rfc3339(claim.since) }),
        refused: None,
        disputed: false,
        disputes: Vec::new(),
    }
}

/// The view of a claim that was acknowledged and later refused.
pub fn refused_view(refused: &RefusedClaim) -> RefusedClaimView {
    RefusedClaimView {
        change: refused.change.clone(),
        reason: refused.reason.clone(),
        detail: refused.detail.clone(),
        at: rfc3339(refused.at),
    }
}

/// The name of a member's region; empty if the member is unknown.
pub fn region_of(reader: &RegistryReader, member: cpi::ids::MemberId) -> String {
    reader.region_of(member).map_or_else(String::new, |region| region.to_string())
}
