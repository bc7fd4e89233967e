//! Proposals that are collecting votes, and their local effect before the registry commits them.
//!
//! Each vote is signed by one member and gossiped to all. A proposal is *decided* once it has as many votes as the
//! policy requires; the registry leader then appends it to the log. Until then, and in particular while the registry is
//! unreachable, a member that has the votes enforces a suspension or expulsion immediately. Votes alone never admit or
//! resume a member.
//!
//! ```text
//! voter --gossip--> validate (stateless, then against the registry) -> VoteTable -> Keep | Drop on disk
//!   any two members: VoteRepairRequest <-> VoteRepairResponse (anti-entropy)
//!   in_force(): members suspended or expelled by enough votes        leader: Propose, once decided
//! ```

mod peers;
mod repair;
mod table;
#[cfg(test)]
mod tests;

pub use peers::{Candidate, PEERS_MAX, choose_peers};
pub use repair::{VoteRepairRequest, VoteRepairResponse};
pub use table::{KeptVote, OpenProposal, VoteAction, VoteId, VoteRefused, VoteTable, VoteTaken, now_for_votes};
