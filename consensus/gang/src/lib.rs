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

pub use coordinator::{Coordinator, Journal, RankReport, Stage};
pub use judge::{EndCause, Verdict, judge};
pub use platform::{JobEnd, JobState};
pub use policy::Policy;
