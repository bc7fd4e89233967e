//! Tracking and anti-entropy of registrations that no quorum has committed yet.
//!
//! A statement (register, revise, retire) is *pending* from the moment it is durable at its owner until the registry has
//! an outcome for it. Pending is not registered: two members may both have a claim pending on one key, nothing here makes a
//! key unique, and nothing here is ever resolved. The table is a hint that others saw; the registry alone decides.
//!
//! ```text
//! owner --gossip--> validate (stateless, then against the registry) -> PendingTable -> Keep | Drop on disk
//!   any two members: RepairRequest <-> RepairResponse (anti-entropy; statements carry their age)
//!   leader: Propose, once a statement is neither applied nor in flight for 2 s plus jitter
//! ```
//!
//! The owner resends the same bytes to the leader until there is an outcome. The leader submits the statement itself
//! only as a fallback. The sequence number deduplicates the two submissions.

mod claim;
mod repair;
mod statement;
mod table;
#[cfg(test)]
mod tests;

pub use claim::{Change, Claim, ClaimRefused, refused_claims};
pub use repair::{REPAIR_BYTES_MAX, RepairRequest, RepairResponse};
pub use statement::{RepairItem, StatementId};
pub use table::{Kept, PendingAction, PendingLimits, PendingTable, PendingView, Taken};
