//! Proof of a registry replica's freshness: the leader's signed beacons and their age.

pub mod beacon;
pub mod moment;
