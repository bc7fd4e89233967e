//! A machine at its owner, and how its provider's responses change it. Nothing here does IO.

use crate::protocol::{Action, Change, Charging, Order, Report, Status, new_id};
use crate::rent::{Bounds, Rent};
use crate::store::Recent;
use consensus_base::time::Timestamp;
use consensus_core::admission::Pseudonym;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::machines::MachineState;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::Instant;

/// A change that the provider has neither accepted nor refused.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    id: TaskId,
    pub action: Action,
    made_at: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Owned {
    pub id: TaskId,
    pub project: String,
    pub name: String,
    /// The region that provides it.
    pub member: MemberId,
    pub created_by: String,
    pub created_at: Timestamp,
    pub lead_time_s: Option<u64>,

    /// The provider's last report.
    pub status: Status,
    pub request: Option<Request>,
    /// Why the provider refused the last request.
    pub refusal: Option<Reason>,
    /// Why this region has stopped it.
    pub stopped_because: Option<String>,
    /// Since when the provider does not respond.
    pub unreachable_since: Option<Timestamp>,
    /// Whether the provider has left the federation.
    pub has_lost_provider: bool,
    /// When it was first reported not to exist.
    pub ended_at: Option<Timestamp>,

    pub rent: Rent,
    /// The highest hourly price that a user has agreed to.
    pub price_hour_micro_max: u64,
    /// When the last order that got a report was sent.
    pub confirmed: Recent,

    #[serde(skip)]
    pub progress: Progress,
}

/// What a restart may forget.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    pub synced_at: Option<Instant>,
    /// When the order that is in flight was sent.
    pub sent_at: Option<Instant>,
    /// Why the last order got no response.
    pub failure: Option<Reason>,
    /// Keeps a day of rent set aside until billing counts the machine itself.
    pub hold: Option<Arc<()>>,
    /// When a spent budget last asked for its stop.
    pub stopped_at: Option<Instant>,
}

impl Owned {
    /// A machine that was ordered at `at`, at the price in `status`.
    pub fn new(id: TaskId, owner: &Owner<'_>, name: &str, member: MemberId, status: Status, at: Timestamp) -> Self {
        Self {
            id,
            project: owner.project.to_owned(),
            name: name.to_owned(),
            member,
            created_by: owner.user.to_owned(),
            created_at: at,
            lead_time_s: None,
            price_hour_micro_max: status.price.running_micro,
            status,
            request: None,
            refusal: None,
            stopped_because: None,
            unreachable_since: None,
            has_lost_provider: false,
            ended_at: None,
            rent: Rent::default(),
            confirmed: Recent::new(at),
            progress: Progress::default(),
        }
    }

    pub fn state(&self) -> MachineState {
        self.request.as_ref().map_or(self.status.state, |request| request.action.state())
    }

    /// What counts against its project's quota.
    pub fn claim(&self) -> Quantity {
        self.request.as_ref().map_or(self.status.claim, |request| request.action.claim(self.status.claim))
    }

    /// Whether its own project has deleted it, so that nothing remains to be shown.
    pub fn is_finished(&self) -> bool {
        self.state() == MachineState::Deleted && self.status.reason.is_none()
    }

    /// Replaces any request that is still unanswered.
    pub fn ask(&mut self, action: Action, at: Timestamp) {
        match &action {
            Action::Resize(price) => self.price_hour_micro_max = self.price_hour_micro_max.max(price.running_micro),
            Action::Delete => self.rent.stop_at(Some(at)),
            _ => {}
        }

        self.refusal = None;
        self.stopped_because = None;
        self.request = Some(Request { id: new_id(), action, made_at: at });
    }

    pub fn order(&self, pseudonym: Option<Pseudonym>, now: Timestamp) -> Order {
        let change = self.request.as_ref().map(|request| Change {
            id: request.id,
            action: request.action.clone(),
            age_ms: now.0.saturating_sub(request.made_at.0),
        });

        let Status { place, price, .. } = &self.status;
        Order {
            id: self.id,
            place: place.clone(),
            price: price.clone(),
            change,
            period: self.rent.last(now),
            pseudonym,
        }
    }

    /// Takes the request that `order` has carried. A user may have replaced it meanwhile.
    fn take_request(&mut self, order: &Order) -> Option<Request> {
        self.request.take_if(|request| order.change.as_ref().is_some_and(|change| change.id == request.id))
    }

    /// Applies the report on an order that was sent at `asked_at`. If it `trusts_prices`, they count as agreed.
    pub fn confirm(
        &mut self,
        order: &Order,
        report: Report,
        trusts_prices: bool,
        asked_at: Timestamp,
        received_at: Timestamp,
    ) {
        let was_deletion = self.take_request(order).is_some_and(|request| request.action == Action::Delete);
        let was_stopped = self.status.state == MachineState::Stopped;
        self.status = report.status;
        if !self.status.state.exists() || (was_stopped && self.state() == MachineState::Ready) {
            self.stopped_because = None;
        }
        if was_deletion && self.status.state == MachineState::Deleted {
            self.status.reason = None;
        }

        if trusts_prices {
            let prices = report.periods.iter().map(|period| period.rate.price_hour_micro);
            let prices = prices.chain([self.status.price.running_micro]);
            self.price_hour_micro_max = prices.fold(self.price_hour_micro_max, u64::max);
        }
        let earliest = self.confirmed.get().min(asked_at);
        let bounds = Bounds { earliest, asked_at, received_at, price_hour_micro_max: self.price_hour_micro_max };
        if !matches!(self.state(), MachineState::Deleting | MachineState::Deleted) {
            self.rent.stop_at(None);
        }
        self.rent.follow(&report.periods, bounds);

        self.confirmed.set(asked_at);
        self.ended_at = (!self.status.state.exists()).then(|| self.ended_at.unwrap_or(received_at));
        self.note_response();
    }

    /// Applies the provider's refusal of `order`.
    pub fn refuse(&mut self, order: &Order, reason: Reason, at: Timestamp) {
        self.note_response();
        let request = self.take_request(order);
        if self.request.is_some() {
            return;
        }

        if request.is_some_and(|request| matches!(request.action, Action::Create(_))) {
            self.status.state = MachineState::Failed;
            self.ended_at = Some(at);
        }

        self.rent.stop_at(None);
        self.refusal = Some(reason);
    }

    fn note_response(&mut self) {
        self.unreachable_since = None;
        self.progress.failure = None;
    }

    /// Whether its provider has never accepted it.
    pub fn was_refused(&self) -> bool {
        self.refusal.is_some() && self.state() == MachineState::Failed && self.status.reason.is_none()
    }

    pub fn is_rented(&self) -> bool {
        self.status.charging == Charging::Rent
    }
}
