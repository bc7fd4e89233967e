//! The calls from a volume's owner to the region that keeps it. Each may be repeated.

use consensus_billing::rental::RentalPeriod;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use node_api::volumes::{VolumeState, VolumeView};
use node_mesh::Endpoint;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The inner error is a refusal.
pub(crate) const MANAGE: Endpoint<Request, Result<Status, Reason>> =
    Endpoint::new("volumes.manage").timeout(Duration::from_secs(25));
/// Like [`Request::Delete`], with the ms that have passed since the deletion was made. They are not charged.
pub(crate) const DELETE: Endpoint<(TaskId, u64), Result<Status, Reason>> =
    Endpoint::new("volumes.delete").timeout(Duration::from_secs(25));

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Asks where a new volume would be, and what a volume would cost at that size. Changes nothing.
    Check(Order),
    /// Creates the volume, grows it, or only checks that it exists.
    Keep(Order),
    Delete(TaskId),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub id: TaskId,
    pub size_bytes: u64,
    pub pool: Option<String>,
    pub host: Option<String>,
    /// The number of the last period that the owner knows. A volume that has had one is never created again.
    pub periods: u32,
}

/// A volume as its region knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub state: VolumeState,
    pub size_bytes: u64,
    pub used_bytes: Option<u64>,
    /// The pool whose tariff applies.
    pub pool: String,
    /// All pools whose runs can use it.
    pub pools: Vec<String>,
    pub host: Option<String>,
    /// The server class of `host`.
    pub class: Option<String>,
    pub is_shared: bool,
    /// Whether its snapshots need a task, because its backend is a platform.
    pub is_read_by_task: bool,
    pub price_hour_micro: u64,
    pub currency: String,
    /// The number of the period that is being charged.
    pub period: Option<u32>,
    /// The ended periods that no order has acknowledged. The owner may have missed them, and pays only for those it knows.
    pub ended_periods: Vec<RentalPeriod>,
    pub problem: Option<String>,
}

impl Status {
    /// Whether it counts towards a quota.
    pub fn is_kept(&self) -> bool {
        !matches!(self.state, VolumeState::Deleting | VolumeState::Deleted)
    }

    /// The view, without what only one of the two regions knows.
    pub fn view(&self, id: TaskId) -> VolumeView {
        let mut view = VolumeView::default();
        (view.id, view.state, view.problem) = (id.to_string(), self.state, self.problem.clone());
        (view.size_bytes, view.used_bytes) = (self.size_bytes, self.used_bytes);
        (view.pools, view.host, view.shared) = (self.pools.clone(), self.host.clone(), self.is_shared);
        (view.price_hour_micro, view.currency) = (self.price_hour_micro, self.currency.clone());
        view
    }
}

#[cfg(test)]
golden::calls!(MANAGE, DELETE);
