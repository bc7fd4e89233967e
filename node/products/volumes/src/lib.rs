//! Lasting volumes: folders of a project that keep their files from one task to the next, in any region.
//!
//! ```text
//! /v1/volumes -> Volumes (the project's region: name, quota, purchase) --Keep, Delete--> Hosting (the volume's region:
//!                   |                                                                     admission, price, sale) -> backend
//!                   `-> at submission, writes the volume's site into the task document -> `Mounts`, when a run is staged
//! ```
//!
//! Each side stores its intent before it acts, and repeats the step until it is confirmed. A charged period begins only
//! in response to the owner's request, so the owner always knows the earliest time at which it can have begun.

mod dependants;
mod hosting;
mod losses;
mod orphans;
mod owned;
mod protocol;
mod quotas;
mod rent;
pub mod routes;
pub mod snapshots;
mod spending;
mod tasks;
#[cfg(test)]
mod tests;

pub use owned::Volumes;
pub use tasks::Mounts;

use consensus_store::Records;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use node_billing::Accounts;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_runs::backends::Backends;
use node_tasks::negotiation::NegotiationHandle;
use tokio::sync::{Mutex, MutexGuard};

/// The least and the greatest size of a volume.
const SIZES: std::ops::RangeInclusive<u64> = (1 << 20)..=(1 << 50);

/// The dependencies of the service.
pub struct VolumeParts {
    /// The node's records.
    pub records: Records,
    /// Carries the calls between a volume's two regions.
    pub mesh: MeshHandle,
    /// The members and their names.
    pub members: KnownMembers,
    /// This region's backends and pools.
    pub backends: Backends,
    /// Knows prices, policy and leases.
    pub negotiation: NegotiationHandle,
    /// `None` if billing is turned off.
    pub accounts: Option<Accounts>,
}

/// Serialises the changes of each volume. Volumes may share a lock.
struct Turns([Mutex<()>; 64]);

impl Turns {
    fn new() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(())))
    }

    async fn take(&self, volume: TaskId) -> MutexGuard<'_, ()> {
        self.0[usize::from(volume.0[15]) % self.0.len()].lock().await
    }

    /// Takes the locks in one order, and a shared one only once.
    async fn take_all(&self, volumes: &[TaskId]) -> Vec<MutexGuard<'_, ()>> {
        let mut guards = Vec::new();
        for (index, turn) in self.0.iter().enumerate() {
            if volumes.iter().any(|volume| usize::from(volume.0[15]) % self.0.len() == index) {
                guards.push(turn.lock().await);
            }
        }
        guards
    }
}

fn failed(error: impl std::fmt::Display) -> Reason {
    Reason::new(ReasonCode::Internal, format!("failed to access the stored volumes: {error}"))
}
