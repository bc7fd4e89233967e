//! Metering of allocations: machines and reservations, which a region sells to its own projects.
//!
//! Each period in which an allocation has one size is a run, with this region as both buyer and provider. Its meter
//! advances only as far as the platform has confirmed the allocation, so it cannot outlast a machine.

use crate::book::Book;
use crate::commitment::{Commitment, Obligation};
use crate::machine::Billing;
use crate::money::Currency;
use crate::observation::{Award, Ending, Observation, Outcome};
use crate::rating::Terms;
use crate::run::{Purchase, Run, Side};
use crate::seller::Seller;
use crate::store::{self, ReadError, Store, Table, Write};
use crate::tariff::Tariffs;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::ClassPrice;
use consensus_core::operation::{ObservedState, OperationPhase, OperationRecord, Verb};
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::{PriceList, Quantity};
use cpi::run::RunId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;

/// If a machine is resized, stopped or released, at most this much time is charged after it was last confirmed.
const UNCONFIRMED_MS_MAX: u64 = 300_000;
/// First bytes of the keys in [`Table::Allocations`]: open and ended allocations by resource, one row with the time
/// at which metering began, and the price of each allocation's storage if it has one.
const OPEN: u8 = 0;
const ENDED: u8 = 1;
const SINCE: u8 = 2;
const STORAGE_PRICE: u8 = 3;

/// What a run is charged for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    /// An attempt of a task.
    Task,
    /// A period of a provisioned machine.
    Machine,
    /// A reservation.
    Reservation,
}

impl Subject {
    /// The subject of `run`. Allocations are marked by epoch counters that no task reaches, so receipts sign the mark.
    /// A [volume](crate::rental) counts as a reservation.
    pub fn of(run: RunId) -> Self {
        if crate::rental::is_volume(run) {
            return Self::Reservation;
        }
        if crate::rental::is_rented_machine(run) {
            return Self::Machine;
        }
        let is_marked = |subject: &Self| subject.counter() == Some(run.fence.epoch.counter);
        [Self::Machine, Self::Reservation].into_iter().find(is_marked).unwrap_or(Self::Task)
    }

    /// The epoch counter that marks its runs.
    pub fn counter(self) -> Option<u64> {
        match self {
            Self::Task => None,
            Self::Machine => Some(u64::MAX),
            Self::Reservation => Some(u64::MAX - 1),
        }
    }

    /// The stable name used in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::Machine => "machine",
            Self::Reservation => "reservation",
        }
    }
}

/// A request for a machine or reservation, with the prices at that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The id of the machine or reservation. Receipts carry it as their lease.
    pub resource: TaskId,
    /// The adapter that provides it.
    pub adapter: String,
    /// The project that is charged.
    pub project: SmolStr,
    /// The pool.
    pub pool: SmolStr,
    /// The server class.
    pub class: SmolStr,
    /// The unit prices for all its periods.
    pub prices: PriceList,
    /// The requested size.
    pub need: Quantity,
    /// Total size of a machine's volumes.
    pub volume_bytes: u64,
    /// How long a reservation lasts; `None` for a machine.
    pub ttl_ms: Option<u64>,
    /// When the node accepted the request.
    pub requested_at: Timestamp,
}

/// A fact about allocations. Events may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The node meters allocations. Nothing is charged for the time before the first such event.
    Started,
    /// A machine or reservation was requested.
    Ordered(Box<Order>),
    /// An operation changed. Operations on one resource must arrive in order, after its `Ordered`.
    Operation(Arc<OperationRecord>),
    /// The state and size of a resource when the poll began. A zero size means that it is not reported.
    Polled(TaskId, ObservedState, Quantity),
}

/// The progress of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The platform has not provided it yet.
    Ordered,
    /// It exists, and must be polled.
    Active,
    /// It failed to start, was released, has expired or is gone.
    Ended,
}

/// The stored state of a machine or reservation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// What was requested.
    pub order: Order,
    /// Its progress.
    pub stage: Stage,
    /// When the platform last reported its state.
    pub seen_at: Timestamp,
    expires_at: Option<Timestamp>,
    /// Its last reported size, without volumes.
    size: Quantity,
    /// The number of periods so far.
    periods: u32,
    /// The capacity of the open period, if there is one.
    metered: Option<Quantity>,
}

impl Allocation {
    /// The task id of its runs: the resource's id with the time of the request in front, so that it sorts among tasks.
    pub fn task(&self) -> TaskId {
        let mut id = self.order.resource.0;
        id[..6].copy_from_slice(&self.order.requested_at.0.to_be_bytes()[2..]);
        TaskId(id)
    }

    /// The run of its latest period in the region `me`.
    fn run(&self, me: MemberId) -> RunId {
        let subject = if self.order.ttl_ms.is_some() { Subject::Reservation } else { Subject::Machine };
        let epoch = Epoch { counter: subject.counter().unwrap_or_default(), member: me };
        RunId { task: self.task(), fence: Fence { epoch, attempt: self.periods } }
    }

    /// What it commits at this price: the rest of a reservation, or as much of a machine as of storage.
    fn commitment(&self, price_hour_micro: u64, now: Timestamp) -> Commitment {
        let currency = &self.order.prices.currency;
        match self.expires_at.or(self.order.ttl_ms.map(|ttl_ms| Timestamp(now.0.saturating_add(ttl_ms)))) {
            Some(until) => Commitment::hourly(currency, price_hour_micro, now, until),
            None => Commitment::storage(currency, price_hour_micro, now),
        }
    }

    /// What is committed in addition if a machine gets the size `need`, or else if it starts.
    pub fn growth(&self, need: Option<Quantity>, now: Timestamp) -> Commitment {
        let (before, after) = match need {
            Some(need) => (self.size, need),
            None => (self.metered.unwrap_or_default(), self.size),
        };
        let prices = &self.order.prices;
        self.commitment(prices.hour_micro(&after).saturating_sub(prices.hour_micro(&before)), now)
    }
}

impl<S: Store> Billing<S> {
    /// What is committed for the machines and reservations that exist or are ordered.
    pub fn allocations_ahead(&self, now: Timestamp) -> Result<Vec<Obligation>, ReadError> {
        let mut obligations = Vec::new();
        for allocation in open(&self.book.store)? {
            let run = allocation.run(self.identity.me);
            let order = &allocation.order;
            let price_hour_micro = if allocation.periods == 0 {
                order.prices.hour_micro(&order.need)
            } else {
                let purchase = self.book.purchase(run).filter(|_| allocation.metered.is_some());
                purchase.and_then(|purchase| purchase.award.as_ref()).map_or(0, |award| award.terms.price_hour_micro)
            };

            let commitment = allocation.commitment(price_hour_micro, now);
            obligations.push(Obligation { run, project: order.project.to_string(), commitment });
        }
        Ok(obligations)
    }
}

fn key(prefix: u8, resource: TaskId) -> Vec<u8> {
    [&[prefix][..], &resource.0].concat()
}

/// Reads the allocation of a machine or reservation.
pub fn find(store: &impl Store, resource: TaskId) -> Result<Option<Allocation>, ReadError> {
    for prefix in [OPEN, ENDED] {
        if let Some(allocation) = store::get(store, Table::Allocations, &key(prefix, resource))? {
            return Ok(Some(allocation));
        }
    }
    Ok(None)
}

/// Reads the allocations that have not ended.
pub fn open(store: &impl Store) -> Result<Vec<Allocation>, ReadError> {
    let rows = store.scan_back(Table::Allocations, &[ENDED], usize::MAX)?;
    rows.iter().map(|(key, row)| store::decode_row(store, Table::Allocations, key, row)).collect()
}

/// The changes to allocations since the last commit.
#[derive(Default)]
pub(crate) struct Allocations {
    changed: BTreeMap<TaskId, Allocation>,
    started_at: Option<Timestamp>,
    /// Per TiB and hour, for the allocations that were ordered.
    storage_prices: BTreeMap<TaskId, u64>,
}

impl Allocations {
    pub fn observe(
        &mut self,
        book: &mut Book<impl Store>,
        seller: &mut Seller,
        tariffs: &Tariffs,
        at: Timestamp,
        event: Event,
    ) -> Result<(), ReadError> {
        let resource = match &event {
            Event::Started => {
                self.started_at = self.since(&book.store)?.or(Some(at));
                return Ok(());
            }
            Event::Ordered(order) => order.resource,
            Event::Operation(operation) => operation.resource,
            Event::Polled(resource, ..) => *resource,
        };
        let before = self.current(&book.store, resource)?;
        // An id is used again if its idempotency key is, long after the first request.
        let is_new = |order: &Order| {
            before.as_ref().is_none_or(|old| old.stage == Stage::Ended && old.order.requested_at < order.requested_at)
        };
        let after = match (event, before.clone()) {
            (Event::Ordered(order), _) if is_new(&order) => {
                self.storage_prices.insert(resource, tariffs.storage_tib_hour_micro(&order));
                let (stage, seen_at, size) = (Stage::Ordered, order.requested_at, order.need);
                Allocation { order: *order, stage, seen_at, expires_at: None, size, periods: 0, metered: None }
            }
            (Event::Operation(operation), Some(mut allocation)) => {
                let since = self.since(&book.store)?.unwrap_or(at);
                let storage_price = self.storage_price(&book.store, resource)?;
                Metering { allocation: &mut allocation, book, seller, storage_price }.follow(&operation, since)?;
                allocation
            }
            (Event::Polled(_, state, has), Some(mut allocation)) if allocation.stage == Stage::Active => {
                let storage_price = self.storage_price(&book.store, resource)?;
                Metering { allocation: &mut allocation, book, seller, storage_price }.see(at, &state, has)?;
                allocation
            }
            _ => return Ok(()),
        };
        if before.as_ref() != Some(&after) {
            self.changed.insert(resource, after);
        }
        Ok(())
    }

    pub fn end_period(
        &mut self,
        book: &mut Book<impl Store>,
        seller: &mut Seller,
        run: RunId,
    ) -> Result<(), ReadError> {
        let Some(resource) = book.sale(run).map(|sale| TaskId(sale.terms.lease.0)) else { return Ok(()) };
        let Some(mut allocation) = self.current(&book.store, resource)? else { return Ok(()) };
        let (at, metered) = (allocation.seen_at, allocation.metered);
        let storage_price = self.storage_price(&book.store, resource)?;
        let mut metering = Metering { allocation: &mut allocation, book, seller, storage_price };
        if let Some(quantity) = metered.filter(|_| Subject::of(run) == Subject::Machine && metering.run() == run) {
            metering.close(at)?;
            metering.open(at, quantity)?;
            metering.limit(at);
            self.changed.insert(resource, allocation);
        }
        Ok(())
    }

    /// Moves the time of each machine's last poll by a step of the node's time.
    pub fn step_machines(&mut self, store: &impl Store, step_ms: i64) -> Result<(), ReadError> {
        for allocation in open(store)? {
            self.changed.entry(allocation.order.resource).or_insert(allocation);
        }

        let is_open_machine = |it: &&mut Allocation| it.order.ttl_ms.is_none() && it.stage != Stage::Ended;
        for machine in self.changed.values_mut().filter(is_open_machine) {
            crate::step::shift(&mut machine.seen_at, step_ms);
        }
        Ok(())
    }

    fn current(&self, store: &impl Store, resource: TaskId) -> Result<Option<Allocation>, ReadError> {
        self.changed.get(&resource).map_or_else(|| find(store, resource), |changed| Ok(Some(changed.clone())))
    }

    fn since(&self, store: &impl Store) -> Result<Option<Timestamp>, ReadError> {
        let stored = store::get(store, Table::Allocations, &[SINCE])?;
        Ok(stored.or(self.started_at))
    }

    fn storage_price(&self, store: &impl Store, resource: TaskId) -> Result<u64, ReadError> {
        match self.storage_prices.get(&resource) {
            Some(price) => Ok(*price),
            None => Ok(store::get(store, Table::Allocations, &key(STORAGE_PRICE, resource))?.unwrap_or(0)),
        }
    }

    pub fn commit(&mut self, writes: &mut Vec<Write>) {
        let mut write = |key, value| writes.push(Write { table: Table::Allocations, key, value });
        if let Some(at) = self.started_at.take() {
            write(vec![SINCE], Some(store::encode(&at)));
        }
        for (resource, price) in std::mem::take(&mut self.storage_prices) {
            write(key(STORAGE_PRICE, resource), (price > 0).then(|| store::encode(&price)));
        }
        for (resource, allocation) in std::mem::take(&mut self.changed) {
            let is_ended = allocation.stage == Stage::Ended;
            if is_ended {
                write(key(OPEN, resource), None);
            }
            write(key(if is_ended { ENDED } else { OPEN }, resource), Some(store::encode(&allocation)));
        }
    }
}

/// Applies one event to an allocation and to the sale and purchase of its open period.
struct Metering<'a, S> {
    allocation: &'a mut Allocation,
    book: &'a mut Book<S>,
    seller: &'a mut Seller,
    /// Per TiB and hour.
    storage_price: u64,
}

impl<S: Store> Metering<'_, S> {
    fn follow(&mut self, operation: &OperationRecord, since: Timestamp) -> Result<(), ReadError> {
        let Allocation { order, stage, .. } = &*self.allocation;
        // Releasing a machine through another adapter, or as a reservation, succeeds but leaves it running.
        let applies = operation.adapter == order.adapter
            && operation.verb.is_of_capacity() == order.ttl_ms.is_some()
            && operation.begun >= order.requested_at;

        // A release cannot fail, so the charge ends when it is requested.
        if applies && *stage == Stage::Active && operation.verb == Verb::Release && operation.ended.is_none() {
            return self.end(operation.begun);
        }

        let Some(ended) = operation.ended.filter(|_| applies) else { return Ok(()) };
        match (*stage, operation.verb, operation.phase == OperationPhase::Done) {
            (Stage::Ordered, Verb::Provision | Verb::Reserve, false) => self.allocation.stage = Stage::Ended,
            (Stage::Ordered, Verb::Provision | Verb::Reserve, true) => {
                self.allocation.expires_at = order.ttl_ms.map(|ttl_ms| Timestamp(ended.0.saturating_add(ttl_ms)));
                (self.allocation.stage, self.allocation.seen_at) = (Stage::Active, ended.max(since));
            }
            // The time that the platform takes to release it is free.
            (Stage::Active, Verb::Release | Verb::Unreserve, true) => return self.end(operation.begun),
            _ => {}
        }
        match &operation.sight {
            Some(sight) if self.allocation.stage == Stage::Active && operation.phase == OperationPhase::Done => {
                self.see(ended, &sight.state, sight.has)
            }
            _ => Ok(()),
        }
    }

    fn see(&mut self, at: Timestamp, state: &ObservedState, has: Quantity) -> Result<(), ReadError> {
        let Allocation { seen_at, expires_at, .. } = *self.allocation;
        if at < seen_at {
            return Ok(());
        }
        if expires_at.is_some_and(|expiry| expiry <= at) {
            return self.end(at);
        }
        let allocation = &mut *self.allocation;
        if has != Quantity::default() {
            allocation.size = has;
        }
        let storage_bytes = allocation.size.storage_bytes.saturating_add(allocation.order.volume_bytes);
        let quantity = match state {
            ObservedState::Pending => return Ok(()),
            ObservedState::Released => return self.end(seen_at),
            ObservedState::Failed(_) => return self.close(seen_at).map(|()| self.allocation.seen_at = at),
            ObservedState::Ready => Quantity { storage_bytes, ..allocation.size },
            ObservedState::Stopped => Quantity { storage_bytes, ..Quantity::default() },
        };
        if allocation.metered != Some(quantity) {
            self.close(at)?;
            self.open(at, quantity)?;
        }
        self.allocation.seen_at = at;
        self.limit(expires_at.unwrap_or(at));
        Ok(())
    }

    /// The run of the latest period.
    fn run(&self) -> RunId {
        self.allocation.run(self.seller.me)
    }

    fn open(&mut self, at: Timestamp, quantity: Quantity) -> Result<(), ReadError> {
        self.allocation.periods += 1;
        self.allocation.metered = Some(quantity);
        let (run, order) = (self.run(), &self.allocation.order);
        let mut prices = ClassPrice::from(&order.prices);
        prices.storage_tib_hour_micro = self.storage_price;
        let terms = Terms {
            lease: LeaseId(order.resource.0),
            pool: order.pool.clone(),
            class: order.class.clone(),
            price_hour_micro: prices.hour_micro(&quantity, &quantity),
            currency: Currency::new(&order.prices.currency),
        };
        let mut purchase = Purchase::new(self.seller.me, order.project.clone());
        purchase.award = Some(Award { provider: self.seller.me, terms: terms.clone(), quantity: Some(quantity), at });
        purchase.started_at = Some(at);
        purchase.max_runtime_ms = self.allocation.expires_at.map_or(0, |expiry| expiry.0.saturating_sub(at.0));
        self.book.insert((run, Side::Buyer), Run::Purchase(Box::new(purchase)));
        self.seller.observe(self.book, at, Observation::Leased { run, terms, quantity, freezes: false })?;
        self.seller.observe(self.book, at, Observation::Running(run))
    }

    /// Lets the open period be charged up to `at`.
    fn limit(&mut self, at: Timestamp) {
        let run = self.run();
        if let Some(sale) = self.book.sale_mut(run) {
            sale.meter.limit = Some(at);
        }
        if let Some(purchase) = self.book.purchase_mut(run) {
            purchase.limit = Some(at);
        }
    }

    /// Ends the open period, if there is one, at `at` or as near to it as the allocation is known to have lasted.
    fn close(&mut self, at: Timestamp) -> Result<(), ReadError> {
        if self.allocation.metered.take().is_none() {
            return Ok(());
        }
        let (run, seen_at) = (self.run(), self.allocation.seen_at);
        let latest = self.allocation.expires_at.unwrap_or(Timestamp(seen_at.0 + UNCONFIRMED_MS_MAX));
        let at = at.min(latest).max(seen_at);
        self.limit(at);
        if let Some(purchase) = self.book.purchase_mut(run) {
            purchase.ending = Some(Ending { at, wall_ms: None, is_lost: false });
        }
        self.seller.observe(self.book, at, Observation::Ended(run, Outcome::default()))?;
        self.seller.observe(self.book, at, Observation::Settled(run))
    }

    fn end(&mut self, at: Timestamp) -> Result<(), ReadError> {
        self.allocation.stage = Stage::Ended;
        self.close(at)
    }
}
