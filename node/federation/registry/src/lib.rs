//! The registry of identifiers as a feature of the node: signs and batches writes, carries Raft over the mesh, gossips
//! registrations that wait for a quorum, and serves identifiers and the dictionary over HTTP.

mod batches;
pub mod chips;
pub mod client;
pub mod dictionary;
pub mod governor;
pub mod identifiers;
pub mod interface;
pub mod pending;
pub mod refused;
pub mod ring_version;
pub mod routes;
pub mod testing;
pub mod transport;
