//! This region's supply of capacity: pools, the plugins that drive them, operations on machines, and the exchange of
//! catalogues with other regions.
//!
//! The negotiator allocates capacity, but does no IO. This crate observes backends and peers and reports to it:
//!
//! - `Plugins` owns the plugin host, and reports each pool's inventory and health.
//! - `digests` reports the other regions: their members, round-trip times, pools and identifiers.
//! - `Hosts` takes faulty parts of machines out of service, and moves runs for a drain or a shutdown.
//!
//! `PoolService` lists, cordons and drains pools through the negotiation driver, so it shows what placement uses.
//! `IdentifierDriver` keeps the registry's identifiers in line with the pools. `Additions` tests a platform in a trial
//! host before it registers the adapter, so no task can reach a platform that has not passed.
//!
//! The API and `Elastic` both change machines through `OperationService`. Its driver stores each operation before it
//! calls the backend, so that a restart does not forget it. `Elastic` starts the machines that the tasks in the
//! negotiator's calendar need, and releases idle ones.

pub mod adapters;
pub mod additions;
pub mod digests;
pub mod elastic;
pub mod hosts;
pub mod identifiers;
pub mod operations;
pub mod plugins;
pub mod pools;
pub mod routes;
mod workers;
