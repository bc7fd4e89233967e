//! The protocols that place and keep tasks, as sans-IO state machines: negotiation, custody, catalogues and operations on
//! machines.
//!
//! Nothing here opens a socket or a file, so `netsim` runs the same code as the daemon.

pub mod admission;
pub mod catalogue;
pub mod custody;
mod json;
pub mod negotiation;
pub mod operation;
pub mod privacy;
pub mod schedule;
