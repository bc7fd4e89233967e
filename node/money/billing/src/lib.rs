//! Billing at a node: runs the state machine of `consensus-billing`, and serves receipts, costs and the ledger.
//!
//! ```text
//! negotiation driver --observations--> Inbox --> Driver [Billing] --one write per tick--> records <-- Accounts <-- routes
//! mesh, class Billing ----messages-----^              \--> messages, after the sync
//! ```
//!
//! Placement only appends to the inbox, so a slow or failed driver cannot delay or fail a task. If the driver fails,
//! the node refuses new work, and the `backlog` keeps the observations for the next start.

mod allocations;
mod approvals;
mod backlog;
mod bookings;
pub mod budgets;
mod costs;
mod credit_notes;
mod dates;
mod discounts;
mod driver;
pub mod evidence;
mod inbox;
mod index;
mod labels;
mod machines;
mod planned_stop;
mod products;
mod recovery;
mod rentals;
pub mod routes;
mod rows;
mod service;
mod settlement;
mod store;
mod streams;
pub mod tariffs;
pub mod testing;

pub use bookings::{Bookings, restore_bookings};
pub use credit_notes::CreditNotes;
pub use driver::{BillingParts, start};
pub use inbox::Inbox;
pub use labels::user_of;
pub use machines::Reservations;
pub use planned_stop::store_extended_leases;
pub use products::product_of;
pub use recovery::Recovered;
pub use service::Accounts;
pub use settlement::Settlements;
pub use store::{BasisLookup, is_settled_sale};
