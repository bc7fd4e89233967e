//! Work orders: what people do for pools that have no API.
//!
//! A backend opens an order for a task or a machine. `order` is its state machine, and `service` stores each change before
//! anyone sees it, together with the notifications that it causes.

mod order;
mod secrets;
mod service;
mod store;
mod templates;

pub use order::{NewOrder, Order, OrderKey};
pub use service::{Orders, OrdersParts};
pub use store::OpenError;
