//! A machine at its provider, and how operations and polls change it. Nothing here does IO.

use crate::protocol::{Action, Charging, Place, Price, Report, Status};
use crate::rent::{Rate, Rent};
use crate::store::Recent;
use consensus_base::time::Timestamp;
use consensus_core::admission::{Guest, Pseudonym};
use consensus_core::operation::{Observation, ObservedState};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::machines::MachineState;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// If the platform has answered no poll for this long, the machine is free from the first failure on.
const UNCONFIRMED_MS_MAX: u64 = 15 * 60_000;
/// The most addresses that are kept, and the longest.
const ADDRESSES_MAX: usize = 8;
const ADDRESS_BYTES_MAX: usize = 300;

/// The project of a rented machine's operations is this, followed by its owner's region.
pub(super) const GUEST_PROJECT_PREFIX: &str = "machines@";

/// A change that an operation carries out.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Step {
    pub operation: TaskId,
    pub action: Action,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Hosted {
    pub id: TaskId,
    /// The region that pays.
    pub owner: MemberId,
    /// The user there who created it.
    #[serde(default)]
    pub pseudonym: Option<Pseudonym>,
    pub backend: String,
    /// The principal of its operations.
    pub principal: String,
    pub place: Place,
    pub price: Price,
    pub charging: Charging,
    pub image: Option<String>,
    pub platform_image: Option<String>,
    pub login: Option<String>,

    /// What the platform last reported. It is never a changing state, except `Creating`.
    pub condition: MachineState,
    /// The unfinished changes, oldest first.
    pub steps: Vec<Step>,
    pub has: Option<Quantity>,
    pub handle: String,
    pub addresses: Vec<String>,
    /// The addresses that it had before its tenant could log in. On some platforms the guest itself reports them.
    pub first_addresses: Vec<String>,
    /// Why the last change failed, or why it does not exist.
    pub reason: Option<Reason>,
    pub last_change_failed: bool,
    /// Why this region has stopped it.
    pub stopped_because: Option<String>,

    pub rent: Rent,
    /// Whether its platform has been silent for so long that it is not charged.
    pub is_unconfirmed: bool,
    /// Whether its owner has left the federation.
    pub is_abandoned: bool,
    pub created_at: Timestamp,
    /// When it ceased to exist.
    pub ended_at: Option<Timestamp>,
    /// When the platform last confirmed its state.
    pub seen: Recent,
    /// When its owner last renewed the lease.
    pub renewed: Recent,

    #[serde(skip)]
    pub progress: Progress,
}

/// What a restart may forget.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress {
    /// Why the platform has not accepted the first step.
    pub refusal: Option<Reason>,
    /// Since when polls fail, and the last error.
    pub poll_failure: Option<(Timestamp, Reason)>,
    pub polled_at: Option<Instant>,
    /// When this region last tried to stop it.
    pub stopped_at: Option<Instant>,
    pub drain_notice: Option<String>,
}

impl Hosted {
    /// A machine that is ordered at `at`, without its backend, place and price.
    pub fn new(id: TaskId, owner: MemberId, at: Timestamp) -> Self {
        Self {
            id,
            owner,
            pseudonym: None,
            backend: String::new(),
            principal: String::new(),
            place: Place::default(),
            price: Price::default(),
            charging: Charging::Rent,
            image: None,
            platform_image: None,
            login: None,
            condition: MachineState::Creating,
            steps: Vec::new(),
            has: None,
            handle: String::new(),
            addresses: Vec::new(),
            first_addresses: Vec::new(),
            reason: None,
            last_change_failed: false,
            stopped_because: None,
            rent: Rent::default(),
            is_unconfirmed: false,
            is_abandoned: false,
            created_at: at,
            ended_at: None,
            seen: Recent::new(at),
            renewed: Recent::new(at),
            progress: Progress::default(),
        }
    }

    /// The name of an owner that has left the federation. The members' table no longer has it, but the principal does.
    pub fn former_owner(&self) -> Option<&str> {
        Owner::parse(&self.principal).project.strip_prefix(GUEST_PROJECT_PREFIX).filter(|_| self.is_abandoned)
    }

    pub fn guest(&self) -> Guest {
        Guest { origin: self.owner, pseudonym: self.pseudonym }
    }

    pub fn is_deleting(&self) -> bool {
        self.steps.iter().any(|step| step.action == Action::Delete)
    }

    /// Whether its deletion must wait if its adapter is missing. A restore may have lost the adapter or the pool while the
    /// machine still runs. Only this region's operator, whose deletion leaves a `reason`, can confirm that it is gone.
    pub fn must_await_platform(&self, restored_at: Option<Timestamp>) -> bool {
        self.is_deleting() && self.reason.is_none() && restored_at.is_some_and(|at| self.created_at <= at)
    }

    pub fn state(&self) -> MachineState {
        match self.steps.first() {
            _ if self.is_deleting() => MachineState::Deleting,
            Some(step) => step.action.state(),
            None => self.condition,
        }
    }

    /// What counts against quotas and capacity.
    pub fn claim(&self) -> Quantity {
        self.steps.iter().fold(self.price.size, |size, step| step.action.claim(size))
    }

    pub fn status(&self) -> Status {
        let poll_error = self.progress.poll_failure.as_ref().map(|(_, reason)| reason);
        let drain_notice = self.progress.drain_notice.as_ref().filter(|_| self.condition == MachineState::Ready);

        Status {
            state: self.state(),
            place: self.place.clone(),
            price: self.price.clone(),
            charging: self.charging,
            claim: self.claim(),
            has: self.has,
            handle: self.handle.clone(),
            addresses: self.addresses.clone(),
            image: self.image.clone(),
            login: self.login.clone(),
            reason: self.progress.refusal.as_ref().or(self.reason.as_ref()).or(poll_error).cloned(),
            last_change_failed: self.last_change_failed,
            notice: self.stopped_because.as_ref().or(drain_notice).cloned(),
        }
    }

    pub fn report(&self, now: Timestamp) -> Report {
        Report { status: self.status(), periods: self.rent.report(now) }
    }

    fn rate(&self) -> Option<Rate> {
        if self.charging != Charging::Rent || self.is_deleting() || self.is_abandoned || self.is_unconfirmed {
            return None;
        }

        let Price { size, running_micro, stopped_micro, currency } = &self.price;
        let storage = Quantity { storage_bytes: size.storage_bytes, ..Quantity::default() };
        let (quantity, price_hour_micro) = match self.condition {
            MachineState::Ready => (*size, *running_micro),
            MachineState::Stopped if *stopped_micro == 0 => return None,
            MachineState::Stopped if stopped_micro == running_micro => (*size, *stopped_micro),
            MachineState::Stopped => (storage, *stopped_micro),
            _ => return None,
        };
        Some(Rate { quantity, price_hour_micro, currency: currency.clone() })
    }

    /// Makes the rent follow the machine's state from `at` on.
    pub fn recharge(&mut self, at: Timestamp) {
        let rate = self.rate();
        self.rent.charge(rate, at, self.created_at);
    }

    /// Queues a change that was requested at `at`.
    pub fn begin(&mut self, step: Step, at: Timestamp) {
        if self.condition.exists() || step.action == Action::Delete {
            self.reason = None;
        }
        if matches!(step.action, Action::Start | Action::Restart | Action::Delete) {
            self.stopped_because = None;
        }

        self.last_change_failed = false;
        self.steps.push(step);
        if self.is_deleting() {
            self.recharge(at);
        }
    }

    /// The size to try next after the platform has refused the first step, if that is a creation that may shrink.
    pub fn smaller_size(&self, refusal: &Reason) -> Option<Quantity> {
        let may_shrink = matches!(&self.steps[..], [Step { action: Action::Create(it), .. }] if it.may_shrink);
        if !may_shrink || refusal.code != ReasonCode::ShapeTooLarge {
            return None;
        }

        let size = self.price.size;
        let half = |amount: u64, unit: u64| (amount / 2 / unit).max(1).saturating_mul(unit).min(amount);
        let smaller = Quantity {
            cpu_milli: half(size.cpu_milli, 1000),
            memory_bytes: half(size.memory_bytes, 256 << 20),
            ..size
        };
        (smaller != size).then_some(smaller)
    }

    /// Ends the first step with the result of its operation. A deletion cannot fail, and ends only once the machine is gone.
    pub fn finish(&mut self, result: Result<Option<&Observation>, Reason>, at: Timestamp) {
        let step = self.steps.remove(0);
        self.progress.refusal = None;
        self.progress.polled_at = None;

        match (step.action, result) {
            (Action::Delete, _) => {
                self.steps.clear();
                self.set_condition(MachineState::Deleted, at);
                self.addresses.clear();
            }
            (action, Ok(sight)) => {
                if let Action::Resize(price) = action {
                    self.price = price;
                }
                if let Some(sight) = sight {
                    self.observe(Some(sight), at);
                }
            }
            // The deletion has cancelled it.
            (_, Err(_)) if self.is_deleting() => {}
            // Its operation shows the failure, and nobody has given the machine a name.
            (Action::Create(_), Err(_)) if self.charging == Charging::Allocation => {
                self.steps.clear();
                self.set_condition(MachineState::Deleted, at);
            }
            (action, Err(reason)) => {
                if matches!(action, Action::Create(_)) {
                    self.set_condition(MachineState::Failed, at);
                }
                self.reason = Some(reason);
                self.last_change_failed = true;
                self.stopped_because = None;
            }
        }
        self.recharge(at);
    }

    fn set_condition(&mut self, condition: MachineState, at: Timestamp) {
        self.condition = condition;
        self.ended_at = (!condition.exists()).then(|| self.ended_at.unwrap_or(at));
    }

    /// Applies what the platform reported at `at`. `None` means that it has no such machine.
    pub fn observe(&mut self, sight: Option<&Observation>, at: Timestamp) {
        self.progress.poll_failure = None;
        self.is_unconfirmed = false;

        let (condition, reason) = match sight.map(|sight| &sight.state) {
            Some(ObservedState::Pending) => return,
            Some(ObservedState::Ready) => (MachineState::Ready, None),
            Some(ObservedState::Stopped) => (MachineState::Stopped, None),
            Some(ObservedState::Failed(reason)) => (MachineState::Failed, Some(reason.clone())),
            // The poll may be faster than the operation, and a machine that was never created is not lost.
            _ if self.is_deleting() || (self.condition == MachineState::Failed && self.has.is_none()) => return,
            _ => (MachineState::Lost, Some(Reason::new(ReasonCode::RunLost, "its platform does not have it"))),
        };

        if condition.exists() != self.condition.exists() {
            self.reason = reason;
            self.last_change_failed = false;
        }
        if self.condition == MachineState::Stopped && condition == MachineState::Ready {
            self.stopped_because = None;
        }
        self.set_condition(condition, at);

        match sight.filter(|_| condition.exists()) {
            Some(sight) => {
                self.note_details(sight);
                self.seen.set(at);
                self.recharge(at);
            }
            None => {
                self.addresses.clear();
                self.recharge(self.seen.get());
            }
        }
    }

    fn note_details(&mut self, sight: &Observation) {
        self.has = Some(sight.has).filter(|has| *has != Quantity::default()).or(self.has).or(Some(self.price.size));
        self.handle.clone_from(&sight.handle);

        let addresses = sight.addresses.iter().filter(|address| address.len() <= ADDRESS_BYTES_MAX);
        self.addresses = addresses.take(ADDRESSES_MAX).cloned().collect();
        if self.first_addresses.is_empty() {
            let usable = self.addresses.iter().filter(|address| !super::access::is_link_local(address));
            self.first_addresses = usable.cloned().collect();
        }
    }

    /// Notes a poll that the platform did not answer.
    pub fn miss_poll(&mut self, error: &Reason, at: Timestamp) {
        let since = self.progress.poll_failure.as_ref().map_or(at, |(since, _)| *since);
        let detail = format!("its platform does not respond, so this is its last known state: {}", crate::words(error));
        self.progress.poll_failure = Some((since, Reason::new(ReasonCode::AdapterDown, detail)));

        if at.0.saturating_sub(since.0) >= UNCONFIRMED_MS_MAX {
            self.is_unconfirmed = true;
            self.recharge(since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Creation;

    const SIZE: Quantity = Quantity { cpu_milli: 2_000, memory_bytes: 1 << 30, storage_bytes: 1 << 30, chip_milli: 0 };

    fn sight(state: ObservedState, address: &str) -> Observation {
        Observation { state, has: SIZE, handle: "vm".to_owned(), addresses: vec![address.to_owned()] }
    }

    fn price(running_micro: u64) -> Price {
        Price { size: SIZE, running_micro, stopped_micro: 1, currency: "CNY".to_owned() }
    }

    fn begin(hosted: &mut Hosted, action: Action, at: u64) {
        hosted.begin(Step { operation: TaskId([1; 16]), action }, Timestamp(at));
    }

    fn ordered() -> Hosted {
        let mut hosted = Hosted { price: price(10), ..Hosted::new(TaskId([2; 16]), MemberId(1), Timestamp(0)) };
        begin(&mut hosted, Action::Create(Creation::default()), 0);
        hosted
    }

    fn ready() -> Hosted {
        let mut hosted = ordered();
        hosted.finish(Ok(Some(&sight(ObservedState::Ready, "10.0.0.5"))), Timestamp(1_000));
        hosted
    }

    /// The hourly price that is being charged.
    fn charged(hosted: &Hosted) -> Option<u64> {
        hosted.rent.last(Timestamp(0)).filter(|period| period.is_open).map(|period| period.rate.price_hour_micro)
    }

    #[test]
    fn the_rent_follows_creation_resize_stop_and_deletion() {
        assert_eq!(charged(&ordered()), None);
        let mut hosted = ready();
        assert_eq!(charged(&hosted), Some(10));

        begin(&mut hosted, Action::Resize(price(20)), 2_000);
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Resizing, Some(10)));
        hosted.finish(Ok(Some(&sight(ObservedState::Ready, "10.0.0.5"))), Timestamp(3_000));
        assert_eq!(charged(&hosted), Some(20));

        hosted.observe(Some(&sight(ObservedState::Stopped, "10.0.0.5")), Timestamp(4_000));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Stopped, Some(1)));

        begin(&mut hosted, Action::Delete, 5_000);
        hosted.observe(None, Timestamp(5_500));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Deleting, None));
        hosted.finish(Ok(None), Timestamp(6_000));
        assert_eq!((hosted.state(), hosted.reason), (MachineState::Deleted, None));
    }

    #[test]
    fn a_lost_machine_is_free_until_it_returns() {
        let mut hosted = ready();
        hosted.observe(None, Timestamp(9_000));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Lost, None));
        assert!(hosted.addresses.is_empty());

        hosted.observe(Some(&sight(ObservedState::Ready, "10.0.0.5")), Timestamp(20_000));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Ready, Some(10)));
        assert_eq!((hosted.reason, hosted.ended_at), (None, None));
    }

    #[test]
    fn a_failed_change_keeps_its_reason_through_polls() {
        let full = Reason::new(ReasonCode::NoCapacityNow, "sold out");
        let mut hosted = ordered();
        hosted.finish(Err(full.clone()), Timestamp(1_000));
        hosted.observe(None, Timestamp(2_000));
        assert_eq!((hosted.state(), hosted.status().reason), (MachineState::Failed, Some(full.clone())));

        let mut hosted = ready();
        begin(&mut hosted, Action::Resize(price(20)), 2_000);
        hosted.finish(Err(full.clone()), Timestamp(3_000));
        hosted.observe(Some(&sight(ObservedState::Ready, "10.0.0.5")), Timestamp(4_000));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Ready, Some(10)));
        assert_eq!((hosted.last_change_failed, hosted.reason), (true, Some(full)));
    }

    #[test]
    fn only_a_default_size_shrinks_to_fit_the_platforms_flavours() {
        let too_large = Reason::new(ReasonCode::ShapeTooLarge, "no flavour is that large");
        let mut hosted = ordered();
        assert_eq!(hosted.smaller_size(&too_large), None);

        hosted.steps[0].action = Action::Create(Creation { may_shrink: true, ..Creation::default() });
        assert_eq!(hosted.smaller_size(&ReasonCode::NoCapacityNow.into()), None);

        let mut sizes = Vec::new();
        while let Some(size) = hosted.smaller_size(&too_large) {
            sizes.push((size.cpu_milli, size.memory_bytes >> 20));
            hosted.price.size = size;
        }
        assert_eq!(sizes, [(1_000, 512), (1_000, 256)]);
    }

    #[test]
    fn a_silent_platform_ends_the_charge_but_not_the_machine() {
        let down = Reason::new(ReasonCode::AdapterDown, "timed out");
        let mut hosted = ready();
        hosted.miss_poll(&down, Timestamp(10_000));
        assert_eq!(charged(&hosted), Some(10));

        hosted.miss_poll(&down, Timestamp(10_000 + UNCONFIRMED_MS_MAX));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Ready, None));

        hosted.observe(Some(&sight(ObservedState::Ready, "10.0.0.5")), Timestamp(2 * UNCONFIRMED_MS_MAX));
        assert_eq!((charged(&hosted), hosted.status().reason), (Some(10), None));
    }

    #[test]
    fn only_the_first_usable_address_is_trusted() {
        let mut hosted = ordered();
        hosted.finish(Ok(Some(&sight(ObservedState::Ready, "fe80::1"))), Timestamp(1_000));
        for address in ["10.0.0.5", "10.0.0.1"] {
            hosted.observe(Some(&sight(ObservedState::Ready, address)), Timestamp(2_000));
        }
        assert_eq!(hosted.first_addresses, ["10.0.0.5"]);
    }

    #[test]
    fn after_a_restore_only_the_platform_or_the_operator_confirms_a_deletion() {
        let restored_at = Some(Timestamp(5_000));
        let mut hosted = ready();
        begin(&mut hosted, Action::Delete, 9_000);
        assert!(hosted.must_await_platform(restored_at));
        assert_eq!((hosted.state(), charged(&hosted)), (MachineState::Deleting, None));
        assert!(!hosted.must_await_platform(None));

        let later = Hosted { created_at: Timestamp(6_000), ..hosted.clone() };
        assert!(!later.must_await_platform(restored_at));

        hosted.reason = Some(Reason::new(ReasonCode::Cancelled, "its provider deleted it"));
        assert!(!hosted.must_await_platform(restored_at));
    }

    #[test]
    fn an_expelled_owner_keeps_its_name() {
        let principal = Owner { user: node_api::machines::RENT_USER, project: "machines@frankfurt" }.to_string();
        let mut hosted = Hosted { principal, ..ready() };
        assert_eq!(hosted.former_owner(), None);

        hosted.is_abandoned = true;
        assert_eq!(hosted.former_owner(), Some("frankfurt"));
    }
}
