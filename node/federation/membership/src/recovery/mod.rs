//! Replaces a node's registry: by restoring a snapshot, by recovering after a lost quorum, or by following another
//! member's recovery.
//!
//! ```text
//! causeway registry restore SNAPSHOT   snapshot -> state; the log restarts under a new Raft id, requested at startup
//! causeway registry recover            state + log -> state of the next epoch, with this node as the only voter
//! a member announces a newer epoch     local state is set aside; the new state is copied under a new Raft id
//! ```
//!
//! All three build a [`Draft`] and install it atomically. The replaced registry is kept in `registry.before-N`, and
//! `epochs::resend` resubmits this member's entries that the new one lacks.

pub(crate) mod canvass;
pub(crate) mod consent;
mod draft;
mod error;
mod found;
mod later;
pub mod restore;
#[cfg(test)]
mod tests;

pub use draft::{Draft, finish, is_resent, replaced, set_resent};
pub use error::RecoveryError;
pub use found::RecoveredRegistry;
pub use restore::{Restored, restore};
