//! Alerts: events that an administrator should look at, from any part of the node.
//!
//! [`Alerts::raise`] stores a new alert, logs it, counts it in a metric and queues it for the webhook. Repeats are
//! counted in that alert until it is acknowledged or has been quiet for an hour. Alerts stay on their node.
//! [`Alerts::observe`] opens and closes alerts about faults. [`Alerts::queue`] offers the outbox to other features.
//! An alert about an object of a project also goes to that project.

mod faults;
mod outbox;
mod owners;
pub mod routes;
mod service;
mod table;
mod webhooks;

pub use faults::{Fault, TASKS_MAX};
pub use node_api::alerts::NewAlert;
pub use owners::OwnerChannels;
pub use service::Alerts;
pub use webhooks::Webhook;
