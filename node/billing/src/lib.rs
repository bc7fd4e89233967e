//! Billing at a node: runs the state machine of `consensus-billing`, and serves receipts, costs and the ledger.
//!
//! ```text
//! negotiation driver --observations--> Inbox --> Driver [Billing] --one write per tick--> records <-- Accounts <-- routes
//! mesh, class Billing ----messages-----^              \--> messages, after the sync
//! ```
//!
//! Placement only appends to the inbox, so a slow or failed driver cannot delay or fail a task.

mod allocations;
pub mod budgets;
mod driver;
pub mod evidence;
mod inbox;
pub mod routes;
mod rows;
mod service;
mod settlement;
mod store;
pub mod tariffs;

pub use driver::{BillingParts, start};
pub use inbox::Inbox;
pub use service::Accounts;
pub use settlement::Settlements;
pub use store::BasisLookup;
