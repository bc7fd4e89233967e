//! The protocols under simulated networks and faults.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test reports its line")]

mod calendar;
mod catalogue;
mod charges;
mod credit;
mod custody;
mod distance;
mod facts;
mod fair_share;
mod grants;
mod invariants;
mod links;
mod mishaps;
mod outages;
mod placing;
mod provider;
mod registry;
mod running;
mod standby;
mod start_failures;

/// The allocator of the `netsim` program, which is faster for the many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
