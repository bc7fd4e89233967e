//! Distributes each region's pools to all others: content-addressed pages, and gossiped differences. Sans-IO.
//!
//! A region's `Supply` is its `Catalogue` of static facts and the status of each pool. Its `Publisher` cuts the
//! catalogue and a *baseline* of the statuses into pages, which a manifest lists by hash. Pool names decide where pages
//! end, so adding a pool leaves the other pages unchanged, and peers need not fetch them again.
//!
//! ```text
//! Publisher                                                Subscriber
//!   Report {manifest's hash, statuses unlike the baseline}  ->      gossip; may be lost
//!                                                           <-  hashes of the pages that it has
//!   latest report, manifest, the other pages                ->      if the hash is new, or after silence
//! ```
//!
//! One `Subscriber` keeps the pages of all other regions, and turns them and the reports into `Update`s for the
//! negotiator. After each input, drain `poll_update` and `poll_fetch`, then re-arm `poll_timeout`.
//!
//! A `Report` does not depend on earlier ones, so the next one replaces a lost one. Once the statuses stop changing
//! they become the baseline, so an idle report has about 50 bytes for any number of pools. The driver authenticates
//! the sender of each message.

pub(crate) mod coming;
mod fingerprint;
mod publisher;
pub(crate) mod software;
mod subscriber;
mod supply;
#[cfg(test)]
mod tests;
mod wire;

pub use fingerprint::Fingerprint;
pub use publisher::Publisher;
pub use software::PoolSoftware;
pub use subscriber::{FETCH_TIMEOUT_MS, Subscriber, Update};
pub use supply::{Catalogue, Listing, PoolDetails, PoolTerms, Supply};
pub(crate) use supply::{ClassEntry, ClassStatus, PoolEntry, PoolStatus, Reclaimable, Room, ShapePlace, ShapeStatus};
pub use wire::{CatalogueError, FETCH_BYTES_MAX, REPORT_BYTES_MAX, Report};
