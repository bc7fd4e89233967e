//! Tells every region about every other's pools: content-addressed pages, and gossiped differences. Sans-IO.
//!
//! A region's [`Supply`] is its [`Catalogue`] of static facts and the status of each pool. The catalogue and a *baseline*
//! of the statuses are cut into pages, which a manifest lists by hash.
//!
//! ```text
//! Publisher                                                Subscriber
//!   report {manifest's hash, statuses unlike the baseline}  ->      gossip; may be lost
//!                                                           <-  hashes of the pages that it has
//!   latest report, manifest, the other pages                ->      if the hash is new, or after silence
//! ```
//!
//! A report does not depend on earlier ones. Once the statuses stop changing they become the baseline, so an idle report
//! has about 50 bytes for any number of pools. Every row and message can carry [extensions](crate::extension). The driver
//! authenticates the sender of each message.

pub(crate) mod coming;
mod publisher;
pub(crate) mod software;
mod subscriber;
mod supply;
#[cfg(test)]
mod tests;
mod wire;

pub use publisher::Publisher;
pub use subscriber::{FETCH_TIMEOUT_MS, Subscriber, Update};
pub use supply::{Catalogue, Listing, PoolDetails, PoolTerms, Supply};
pub(crate) use supply::{ClassEntry, ClassStatus, PoolEntry, PoolStatus, Reclaimable, Room, ShapePlace, ShapeStatus};
pub use wire::{CatalogueError, FETCH_BYTES_MAX, REPORT_BYTES_MAX, Report};
