//! End-to-end tests with real nodes.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test reports its line")]

mod accounts;
mod compatibility;
mod durability;
mod federation;
mod interfaces;
mod jobs;
mod machines;
mod money;
mod observability;
mod platforms;
mod supply;
