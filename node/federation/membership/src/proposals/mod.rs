//! Voting on proposals: spreads votes by gossip and anti-entropy, applies suspensions and expulsions locally, and
//! commits decisions to the registry.
//!
//! The sans-IO state machine is in [`consensus_registry::membership`]; this module supplies its clock, storage and network.

mod driver;
mod repair;
#[cfg(test)]
mod tests;

pub(crate) use driver::keep_votes;
pub use driver::{MemberStatuses, ProposalDriver, ProposalError, ProposalOutcome, ProposalParts, kept_votes};
pub use repair::VoteRepair;
pub(crate) use repair::votes_at;
