//! Driver for the sans-IO negotiator. One tokio task owns it and connects it to the mesh, disk, clock, executor and
//! artifact store.
//!
//! ```text
//! mesh --> Inbox (verifies, decodes) --> queues --> Driver [Negotiator] --> frames by peer, one signature each
//! services --> NegotiationHandle ------------------^   |  \--> Records (one write per tick; sends after the sync)
//! executor --> RunReport --------------------------^   \--> RunCommand, result fetches, read model
//! ```
//!
//! Each tick handles queued inputs in priority order, then writes once and sends one frame per peer and class. The
//! driver never waits for a peer: a full send queue is treated as no response.

mod batches;
pub mod connections;
mod control;
pub mod copies;
mod copy_repair;
pub mod custody_frames;
pub mod disk_watch;
mod driver;
mod error;
mod flaw;
mod handle;
mod inbox;
mod index;
pub(crate) mod labels;
mod orders;
mod outgoing;
mod parts;
mod peer_queue;
mod performing;
mod planned_stop;
mod read_model;
mod replicas;
mod results;
pub mod roster_age;
mod scorer;
mod showing;
mod statements;
mod summary;
pub mod testing;
mod traces;
mod undecided;
mod urgency;
mod views;

pub(crate) use batches::BatchSize;
pub use copy_repair::CopyRepair;
pub use error::{CancelError, HandleError, SubmitError};
pub use flaw::plant;
pub use handle::NegotiationHandle;
pub use inbox::{Inbox, Queues, inbox};
pub use outgoing::PeerSender;
pub use parts::{NegotiationParts, start, start_prepared, start_with};
pub use read_model::{TaskEntry, TaskReadModel};
pub use results::{NoResults, ResultFetcher};
pub(crate) use results::{fetch_each, sources};
pub use scorer::Scorer;
pub use views::{ExpectedStart, NegotiationGauges, PoolState, ProviderRun, QueueState};

#[cfg(test)]
mod tests;
