//! The calls from a machine's owner to the region that provides it. Each may be repeated.

use crate::rent::ReportedPeriod;
use crate::words;
use consensus_base::time::Timestamp;
use consensus_core::admission::Pseudonym;
use consensus_core::negotiation::MachineNeed;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::resource::Quantity;
use node_api::machines::{MachineState, RentedMachine};
use node_api::time::{now, rfc3339};
use node_mesh::Endpoint;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Changes nothing. A slow region only misses the order.
pub(crate) const OFFERS: Endpoint<Query, Offers> = Endpoint::new("machines.offers").timeout(Duration::from_secs(8));
/// The price of a machine at another size, if it may have that. Changes nothing.
pub(crate) const QUOTE: Endpoint<(TaskId, Quantity), Result<Price, Reason>> = Endpoint::new("machines.quote");
/// Renews the lease, and applies the order's change once. The inner error is a refusal of that change.
pub(crate) const MANAGE: Endpoint<Order, Result<Report, Reason>> =
    Endpoint::new("machines.manage").timeout(Duration::from_secs(20));
/// A page of the caller's machines that exist, after the given one.
pub(crate) const INVENTORY: Endpoint<Option<TaskId>, Vec<(TaskId, Status)>> =
    Endpoint::new("machines.inventory").bytes_max(1 << 10, 2 << 20);

/// A random id that begins with the present time.
pub(crate) fn new_id() -> TaskId {
    let mut id = TaskId(rand::random());
    id.0[..6].copy_from_slice(&now().0.to_be_bytes()[2..]);
    id
}

/// The time in an id from [`new_id`].
pub(crate) fn ordered_at(id: TaskId) -> Timestamp {
    Timestamp((u128::from_be_bytes(id.0) >> 80) as u64)
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Query {
    pub need: MachineNeed,
    pub image: Option<String>,
    pub pool: Option<String>,
    /// The user who asks.
    #[serde(default)]
    pub pseudonym: Option<Pseudonym>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Offers {
    pub offers: Vec<Offer>,
    /// Why other server classes make none, the most relevant first.
    pub refusals: Vec<Reason>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub place: Place,
    pub price: Price,
    /// Present if the machine needs a work order.
    pub lead_time_s: Option<u64>,
    /// Whether the pool does not list the image, which only the region's own projects may then try.
    pub is_image_unlisted: bool,
}

/// A server class.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub pool: String,
    pub class: String,
    pub chip_model: Option<String>,
}

/// A size, and what it costs in millionths per hour.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Price {
    pub size: Quantity,
    pub running_micro: u64,
    pub stopped_micro: u64,
    pub currency: String,
}

impl Price {
    /// Whether it costs at most what `other` does.
    pub fn is_within(&self, other: &Self) -> bool {
        let is_comparable = self.currency == other.currency || self.running_micro == 0;
        is_comparable && self.running_micro <= other.running_micro && self.stopped_micro <= other.stopped_micro
    }
}

/// What `after` has more than `before`.
pub(crate) fn growth(before: &Quantity, after: &Quantity) -> Quantity {
    Quantity {
        cpu_milli: after.cpu_milli.saturating_sub(before.cpu_milli),
        memory_bytes: after.memory_bytes.saturating_sub(before.memory_bytes),
        storage_bytes: after.storage_bytes.saturating_sub(before.storage_bytes),
        chip_milli: after.chip_milli.saturating_sub(before.chip_milli),
    }
}

/// It has all that a provider needs to find a machine again whose record a restore has lost.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub id: TaskId,
    pub place: Place,
    pub price: Price,
    pub change: Option<Change>,
    /// The last period that the owner knows.
    pub period: Option<ReportedPeriod>,
    /// The user who created the machine.
    #[serde(default)]
    pub pseudonym: Option<Pseudonym>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Change {
    /// It becomes the id of the provider's operation, so a repetition has no effect.
    pub id: TaskId,
    pub action: Action,
    /// The time since the user asked for it. After a deletion, that time is not charged.
    pub age_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Create(Creation),
    Start,
    Stop,
    Restart,
    Resize(Price),
    Delete,
}

/// What only a new machine needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Creation {
    pub image: Option<String>,
    pub ssh_keys: Vec<String>,
    /// Whether its cores and memory are defaults, so that it may get less on a platform that has only fixed sizes.
    pub may_shrink: bool,
}

impl Action {
    /// The machine's state while it is in progress.
    pub fn state(&self) -> MachineState {
        match self {
            Self::Create(_) => MachineState::Creating,
            Self::Start | Self::Restart => MachineState::Starting,
            Self::Stop => MachineState::Stopping,
            Self::Resize(_) => MachineState::Resizing,
            Self::Delete => MachineState::Deleting,
        }
    }

    /// What a machine of `size` counts with while this is in progress.
    pub fn claim(&self, size: Quantity) -> Quantity {
        match self {
            Self::Resize(price) => size.saturating_add(&growth(&size, &price.size)),
            _ => size,
        }
    }
}

/// How a machine is charged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Charging {
    /// By the periods of this crate, at the price of its order.
    #[default]
    Rent,
    /// It was ordered through `/v1/operations`, which billing follows by itself. Its price is only shown here.
    Allocation,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub status: Status,
    /// Its latest periods, and all that the owner has yet to learn of.
    pub periods: Vec<ReportedPeriod>,
}

/// A machine as its provider knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Status {
    pub state: MachineState,
    pub place: Place,
    pub price: Price,
    pub charging: Charging,
    /// What counts against quotas: its size, and any growth that is in progress.
    pub claim: Quantity,
    pub has: Option<Quantity>,
    pub handle: String,
    pub addresses: Vec<String>,
    pub image: Option<String>,
    pub login: Option<String>,
    pub reason: Option<Reason>,
    pub last_change_failed: bool,
    pub notice: Option<String>,
}

impl Status {
    /// The view, without the names of regions, projects and users.
    pub fn view(&self, id: TaskId, created_at: Timestamp) -> RentedMachine {
        RentedMachine {
            id: id.to_string(),
            name: String::new(),
            project: String::new(),
            origin: String::new(),
            region: String::new(),
            pool: self.place.pool.clone(),
            class: self.place.class.clone(),
            chip_model: self.place.chip_model.clone(),
            state: self.state,
            reason: self.reason.as_ref().map(words),
            reason_code: self.reason.as_ref().map(|reason| reason.code.to_string()),
            last_change_failed: self.last_change_failed,
            unreachable_since: None,
            notice: self.notice.clone(),
            size: self.price.size.into(),
            has: self.has.map(Into::into),
            image: self.image.clone(),
            login: self.login.clone(),
            addresses: self.addresses.clone(),
            handle: self.handle.clone(),
            price_hour_micro: self.price.running_micro,
            stopped_hour_micro: self.price.stopped_micro,
            currency: self.price.currency.clone(),
            lead_time_s: None,
            created_by: String::new(),
            created_at: rfc3339(created_at),
        }
    }
}

#[cfg(test)]
golden::calls!(OFFERS, QUOTE, MANAGE, INVENTORY);
