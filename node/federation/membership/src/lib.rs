//! Membership of the federation: founding and joining, votes on proposals, the roster that the mesh admits, and recovery of the
//! registry after a lost quorum.

pub mod epochs;
pub mod first_start;
pub mod join;
pub mod known;
pub mod location;
pub mod proposals;
pub mod recovery;
pub mod roster;
pub mod rotation;
pub mod routes;
pub mod service;
pub mod witness;
