//! Founding a federation and joining one.
//!
//! ```text
//! causeway init                  genesis -> member 1                                    (InitError if there is data)
//! causeway member invite         signed invitation -> token, passed to the new region over any secure channel
//! causeway member join TOKEN     joiner --/causeway/join/1.0.0--> member: token, signed request, both keys proven
//!                                member: validates, collects further approvals if the policy requires, proposes Admit
//!                                joiner <-- Admitted {member id, genesis, roster}   -> membership.json
//! ```
//!
//! Retrying is always safe: an admitted joiner gets the same response again, so a retry repairs a crash at any point.
//! The registry makes the final decision; this module rejects bad requests early with a clear message.

mod admission;
mod approvals;
mod enterprise;
mod error;
mod founding;
pub(crate) mod initial_policy;
mod invitation;
mod issued;
mod joiner;
mod membership;
mod message;
#[cfg(test)]
mod tests;

pub use admission::{AdmissionHandler, AdmissionRegistry, PendingJoin};
pub use approvals::Approvals;
pub(crate) use approvals::JoinVotes;
pub use enterprise::codes_or_issued;
pub use error::{ApproveError, InitError, InvitationError, InviteError, JoinError, MembershipError};
pub use founding::{Founding, found};
pub use initial_policy::{InitialPolicyError, apply_initial_policy, found_with_approvals};
pub use invitation::{Invitation, Token};
pub use issued::Invitations;
pub use joiner::{JoinProgress, Joiner, join};
pub use membership::{Membership, RosterSeed};
