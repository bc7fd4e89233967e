//! Work orders: what people do for pools that have no API.
//!
//! A backend opens an order for a task or a machine. `order` is its state machine, and `service` stores each change before
//! anyone sees it, together with the notifications that it causes. `requests` decides what each user sees and may do,
//! `timers` reminds, escalates, expires and removes orders, and `notices` sends mail, webhook requests and alerts.

pub mod backend;
pub mod lead_time;
mod metrics;
mod notices;
mod order;
mod partners;
mod report;
mod requests;
pub mod routes;
mod secrets;
mod service;
mod store;
mod templates;
#[cfg(test)]
mod tests;
mod text;
mod timers;

pub use notices::Notifier;
pub use order::{NewOrder, Order, OrderKey};
pub use service::{Orders, OrdersParts};
pub use store::OpenError;
