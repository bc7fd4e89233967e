//! Snapshots of negotiator state for the API and metrics: pools, runs, queue positions and gauges.

use consensus_core::negotiation::{Attempt, Digest, LeasePhase, PoolDigest};
use cpi::ids::MemberId;
use cpi::resource::Quantity;
use std::sync::Arc;

/// A local or remote pool as known to the negotiator.
#[derive(Debug, Clone)]
pub struct PoolState {
    /// The member that owns the pool.
    pub member: MemberId,
    /// The pool's entry in the capacity digest.
    pub digest: PoolDigest,
    /// Whether the region takes no new work.
    pub draining: bool,
    /// Age of the capacity digest, in milliseconds.
    pub age_ms: u64,
    /// Whether the capacity digest has outlived its TTL.
    pub stale: bool,
    /// Backend name; local pools only.
    pub backend: Option<String>,
    /// Why its backend is down; local pools only.
    pub down_reason: Option<String>,
    /// Number of runs; local pools only.
    pub runs: Option<u32>,
}

/// All pools. Other regions' stay shared, so that the caller copies them and not the driver.
pub(super) struct PoolSnapshot {
    pub own: Vec<PoolState>,
    /// Each digest with its age in ms.
    pub others: Vec<(Arc<Digest>, u64)>,
}

impl PoolSnapshot {
    pub fn into_pools(self) -> Vec<PoolState> {
        let mut pools = self.own;
        for (digest, age_ms) in self.others {
            pools.extend(digest.pools.iter().map(|pool| PoolState {
                member: digest.member,
                digest: pool.clone(),
                draining: digest.draining,
                age_ms,
                stale: age_ms > digest.ttl_ms,
                backend: None,
                down_reason: None,
                runs: None,
            }));
        }
        pools
    }
}

/// A run that this region provides.
#[derive(Debug, Clone)]
pub struct ProviderRun {
    /// The task and fence that identify the run.
    pub attempt: Attempt,
    /// The task's origin.
    pub origin: MemberId,
    /// Name of the pool.
    pub pool: String,
    /// Name of the server class.
    pub class: String,
    /// Index of the server within its class.
    pub server: u32,
    /// Resources allocated to the run.
    pub quantity: Quantity,
    /// Phase of its lease.
    pub phase: LeasePhase,
}

/// Queue position of a pending task at its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueState {
    /// Number of its project's tasks ahead of it.
    pub before: usize,
    /// The region with the earliest estimated start, or `None` if no region has given an estimate.
    pub first: Option<ExpectedStart>,
}

/// A region's estimate of when it can start a task that it declined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedStart {
    /// The region that gave the estimate.
    pub member: MemberId,
    /// Number of tasks ahead of it in that region.
    pub position: u32,
    /// Optimistic estimate, in milliseconds from now.
    pub low_ms: u64,
    /// Pessimistic estimate, in milliseconds from now.
    pub high_ms: u64,
}

/// Negotiator gauges, sampled 200 ms after a change.
#[derive(Debug, Clone, Default)]
pub struct NegotiationGauges {
    /// Holds of this region's capacity.
    pub holds: usize,
    /// Leases of this region's capacity.
    pub leases: usize,
    /// Runs that ended here since startup: of this region's tasks, and of other regions' tasks.
    pub runs_ended: (u64, u64),
    /// Per `pool/class`: total, free, largest fit.
    pub capacity: Vec<(String, Quantity, Quantity, Quantity)>,
}
