//! Causeway's shared types and formats: identifiers, the dictionary, filters, resources, tasks and reason codes.
//!
//! This crate has no IO, clock or async code, and uses no floats in anything that is signed, replicated or ranked.

pub mod crockford;
pub mod dictionary;
pub mod filter;
pub mod identifier;
pub mod ids;
pub mod measures;
pub mod outcome;
pub mod reason;
pub mod residency;
pub mod resolve;
pub mod resource;
pub mod run;
pub mod task;
pub mod text;
pub mod units;
