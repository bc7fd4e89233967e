//! Sans-IO coordination of a run's ranks, and the judge of how a run ended. A run on one server is a gang of one.
//!
//! ```text
//! ranks, platform, cancellation -> Coordinator -> barriers, signals
//!                                       | verdict
//!           machines' checks, thaw -> judge -> negotiator: retry, bill, credit
//! ```
//!
//! The workers' backend and the runner gateway drive a coordinator for each run. The executor judges its verdict again,
//! together with what only the node knows.

mod coordinator;
mod judge;
mod platform;
mod policy;

/// Plumbing between Causeway's crates. This is no API.
#[doc(hidden)]
pub mod internal {
    pub use crate::coordinator::{Coordinator, Journal, RankReport, Stage};
    pub use crate::judge::{EndCause, Verdict, judge};
    pub use crate::platform::{JobEnd, JobState};
    pub use crate::policy::Policy;
}
