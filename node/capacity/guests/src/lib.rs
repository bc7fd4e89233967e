//! Guests: the users of other regions, whom a provider knows only by their pseudonyms.
//!
//! ```text
//! origin:    user -> pseudonym (node-tasks) -> ask, order          `guest resolve` leads back to the user
//! provider:  leases, machines -> Trace                             `guest list`, `guest runs`
//!            `guest ban` -> Guests -> negotiator, machines, streams
//! ```
//!
//! [`Trace`] records what each guest ran. [`Guests`] stores the bans and passes them to the negotiator, which refuses
//! tasks and bookings, and evicts runs. Machines and streams ask it before they serve a guest. Both sides forget after
//! `guests.retention_days`.

#![doc(hidden)]

mod bans;
mod expiry;
mod names;
mod queries;
mod routes;
mod stopping;
mod trace;

pub use bans::{Ban, Guests};
pub use routes::router;
pub use trace::{MachineTrace, Trace};

use consensus_store::StoreError;
use node_api::problem::{ApiError, Code};

fn failed(error: StoreError) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the records of guests: {error}"))
}
