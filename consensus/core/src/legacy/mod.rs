//! What releases before 0.3.0 need: facts packed into spare bits, or marked by the wording of a message.
//!
//! No other module packs or parses these, apart from [`cpi::legacy`] for the crates below this one. They serve older peers,
//! released rows and released Rust types. Add nothing here: a new fact is an [extension](crate::extension).

mod fields;
pub(crate) mod wording;

pub(crate) use fields::{canceller_of, principal_of};
pub use fields::{join_owner, split_owner};
pub use wording::{
    PENDING_ON_PLATFORM, PLATFORM_DOWN, cause_of, is_order_failure, is_order_wait, is_over_limit, is_start_failure,
    waiting_reason,
};

/// Whether an older peer's error means that it does not know a registry topic.
pub fn is_unknown_topic(message: &str) -> bool {
    ["this topic is not known here", "unknown registry topic"].iter().any(|text| message.contains(text))
}

/// The error for a log of an unknown run. An unauthorized reader gets it too, so that existence is not revealed.
pub const UNKNOWN_RUN: &str = "no such run here, or this member may not read it";

/// Whether a provider's error means that it keeps no time index of a log. Release 0.1.0 fails to decode the request.
pub fn is_missing_log_index(message: &str) -> bool {
    message != UNKNOWN_RUN
}
