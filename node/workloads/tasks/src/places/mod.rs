//! Where a project's data may go.
//!
//! *Restrictions* belong to data. A task inherits those of all that it can read, and passes them on to all that it can
//! write. A *policy* belongs to a project, and narrows the places of its objects without becoming a part of the data.
//!
//! ```text
//! datasets, results, checkpoints, volumes --inherit--> task --confine, with the policy--> providers, custodians
//!                                                        `--> its results and logs, its volumes, the datasets it writes
//! ```
//!
//! This module has the rows and the rules that other features share. `service::restrictions` applies them to tasks.

mod policy;
mod rows;
mod volume_use;

pub use policy::{Policy, escrow_holders};
pub(crate) use rows::{DEFERRED_RESTRICTIONS, LIFTED, POLICIES, forget_lifting};
pub use rows::{forget_volume, set_volume_restrictions, volume_restrictions};
pub use volume_use::{VolumeUse, note_volume_use, volume_use};

use cpi::reason::{Reason, ReasonCode};
use node_api::places::{Declassification, Restrictions};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::audited;
use node_http::caller::Caller;
use node_http::state::AppState;

const REASON_CHARS_MAX: usize = 500;

pub(crate) fn failed(error: impl std::fmt::Display) -> Reason {
    Reason::new(ReasonCode::Internal, format!("failed to access the stored policies and restrictions: {error}"))
}

/// Checks a request to lift some of `current`, and returns the restrictions that remain.
pub fn remaining(current: &Restrictions, request: Declassification) -> Result<Restrictions, ApiError> {
    let invalid = |field: &str, message: String| ApiError::field(FieldError::new(field, message));
    if request.reason.trim().is_empty() || request.reason.chars().count() > REASON_CHARS_MAX {
        return Err(invalid("reason", format!("expected 1 to {REASON_CHARS_MAX} characters")));
    }

    let remaining = Restrictions::new(request.residency, request.classifications);
    if let Some((field, expected)) = remaining.problem() {
        return Err(invalid(field, expected));
    }
    if !current.implies(&remaining) {
        let detail = format!("it {current}, and this request would add a restriction");
        return Err(ApiError::new(Code::Conflict, detail).hint("Name only the restrictions that are to remain."));
    }
    Ok(remaining)
}

/// Fails unless the caller may declassify in `project`. The call's audit record is then durable, and shows the change.
pub fn authorize_lifting(
    state: &AppState,
    caller: &Caller,
    project: &str,
    before: &Restrictions,
    after: &Restrictions,
) -> Result<(), ApiError> {
    audited::note_project(project);
    audited::note("declassified_from", before);
    audited::note("declassified_to", after);

    if !node_http::authorize::may_declassify(state, caller, project) {
        let detail = format!("the data {before}, and {} may not declassify in project {project}", caller.user());
        let hint = "That needs the role declassifier or admin, and a token that is not limited by --permissions.";
        return Err(ApiError::new(Code::Denied, detail).hint(hint));
    }
    audited::note_access();
    Ok(())
}
