//! The provider role: responds to asks from the capacity table, runs tasks under leases and reports each end until it
//! is acknowledged. It never overcommits held or reserved capacity, and responds to every valid ask.
//!
//! `Provider` allocates from one `CapacityTable`. An offer is backed by a `Hold`, which expires and is not stored:
//! after a restart the award is checked again. An accepted attempt has a `Lease`. Its `LeaseRecord` is stored before
//! the acceptance is sent, because the origin binds the task on that promise. Both are keyed by `Attempt`, a task and a
//! fence, so a message about an earlier placement does not apply to a later one.
//!
//! Messages may be repeated or late. A hold keeps its offer, and the `AnswerCache` keeps declines and releases, so a
//! repeated ask gets the same response and cannot revive a released attempt. The `Calendar` orders the waiting tasks.
//!
//! This file has the state and its maintenance. The submodules are:
//!
//! - Leases: `asked` handles asks and awards, `leased` commits and ends leases, and `renewing` renews them. `absence`
//!   keeps runs through outages, `eviction` ends them for the operator, and `bans` refuses a guest.
//! - Admission: `fitting` checks it, `account` tracks each origin, and `partners` enforces its quota. `shared` tracks a
//!   platform's other users, and `platform` declines what it would not start.
//! - Servers: `domains` keeps gangs within one network, and `setbacks` avoids the hosts that failed a task. `reclaim`
//!   chooses the spot runs that give way, and `preemption` stops them.
//! - Prices and carbon intensity: `pricing` applies tariffs, `signal` updates, and `outlook` series.
//!   `unpriced` keeps guests off what has no price.

pub(super) mod absence;
mod account;
mod adopt;
mod answers;
mod asked;
mod bans;
mod calendar;
mod charging;
pub(super) mod confined;
mod credit;
mod domains;
mod eviction;
mod extending;
mod fetching;
mod fitting;
mod flaw;
mod funded;
mod hold;
mod hosts;
mod lease;
mod leased;
pub(crate) mod machines;
mod outlook;
mod partners;
mod platform;
mod preemption;
mod prepaid;
mod pricing;
mod progress;
mod reclaim;
mod renewing;
mod restrictions;
mod setbacks;
mod shared;
mod signal;
mod unpriced;
mod verdict;
mod volumes;

use super::action::RunOrder;
use super::amount::total_of;
use super::capacity::{CapacityTable, Seats, Slot};
use super::config::NegotiationConfig;
use super::credit::Credit;
use super::message::Attempt;
use super::outbox::Outbox;
use super::peer::AnswerTimes;
use super::record::{LeasePhase, LeaseRecord};
use super::shape::Shape;
use super::timers::Timers;
use crate::admission::Guest;
use crate::negotiation::cause::Cause;
use crate::negotiation::continuation::WaitingGang;
use account::OriginUsage;
use answers::AnswerCache;
use calendar::{Calendar, PortOwner, Span};
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, PriceList, Quantity, RegionPlace, VolumePlace};
use hold::Hold;
use lease::Lease;
use partners::Partners;
use pricing::Scheduled;
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;
use shared::ExternalUsage;
use std::collections::BTreeMap;
use std::sync::Arc;

pub use calendar::{Growth, MachineDemand};
pub use hosts::{HostInput, WithheldChips, WorkerServers};
pub use platform::PlatformLimits;
pub use pricing::{PriceSchedule, QuoteRequest};
pub use restrictions::{ClosedServers, Restrictions};
pub use signal::Signal;

/// A local pool and the capabilities of its backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnPool {
    /// As declared or discovered.
    pub spec: PoolSpec,
    /// Whether it runs commands.
    pub commands: bool,
    /// Whether it runs container images.
    pub images: bool,
    /// Where it puts the scratch volumes of runs.
    pub volumes: VolumePlace,
    /// Whether it runs one task on several servers at once.
    pub gangs: bool,
    /// Whether a run stops by itself when its lease expires, even if this node is down.
    pub stops_on_lapse: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Due {
    Hold(Attempt),
    Lapse(Attempt),
    Funded(Attempt),
    Resend(Attempt),
    Renew(MemberId),
    Readmit(TaskId),
    Reorder(TaskId),
    Review,
    Bookings,
    Relist,
    /// These two only wake the provider.
    Preempt,
    Outlook,
    FailedStarts(TaskId),
    Setbacks(TaskId),
    Kept(TaskId),
}

/// The provider's counters, for status output and metrics.
#[derive(Debug, Clone, Default)]
pub struct ProviderStats {
    /// Offers made.
    pub offers: u64,
    /// Leases granted.
    pub accepted: u64,
    /// Declines by reason.
    pub declines: BTreeMap<ReasonCode, u64>,
    /// Runs that ended.
    pub ended: u64,
    /// Runs of other origins that ended.
    pub ended_for_others: u64,
}

/// The provider's side of one node.
pub struct Provider {
    pub(super) me: MemberId,
    pub(super) incarnation: u64,
    pub(super) config: NegotiationConfig,
    pub(super) place: Option<RegionPlace>,
    pub(super) capacity: CapacityTable,
    pub(super) runs_what: Vec<(bool, bool)>,
    /// Where each pool puts volumes.
    pub(super) volumes: Vec<VolumePlace>,
    /// Whether each pool runs one task on several servers at once.
    pub(super) gangs: Vec<bool>,
    /// Whether each pool's runs stop by themselves when their lease expires.
    pub(super) stops: Vec<bool>,
    pub(super) details: BTreeMap<String, crate::catalogue::PoolDetails>,
    /// Price and carbon overrides received since startup, by pool.
    pub(super) signals: BTreeMap<String, Signal>,
    /// Each pool's price without its tariffs and signal.
    declared: BTreeMap<String, PriceList>,
    /// Each pool's carbon intensity without its series and signal.
    declared_carbon: BTreeMap<String, u32>,
    outlooks: outlook::Outlooks,
    spot: preemption::SpotState,
    /// The tariffs of each pool that has any.
    schedules: BTreeMap<String, Scheduled>,
    trade: unpriced::Trade,
    /// Pools whose backend is not responding, with the error.
    pub(super) down: BTreeMap<String, String>,
    restrictions: Restrictions,
    credit: Credit,
    /// Pools whose partners are below the minimum credit score, each with the explanation.
    excluded_pools: BTreeMap<String, String>,
    pub(super) draining: bool,
    pub(super) absences: absence::Absences,
    pub(super) own_only: bool,
    pub(super) disk_full: bool,
    stores_most: Option<(MemberId, String)>,
    hosts: hosts::Hosts,
    loans: BTreeMap<Attempt, fetching::Loan>,
    /// Recently evicted tasks, with the reason for which they are declined.
    pub(super) evicted: BTreeMap<TaskId, Reason>,
    bans: bans::Bans,
    /// For each task, the manual pools that recently did not fulfil its work order, with the reason.
    failed_orders: BTreeMap<TaskId, BTreeMap<String, Reason>>,
    failed_starts: BTreeMap<TaskId, platform::FailedStarts>,
    setbacks: BTreeMap<TaskId, setbacks::Setbacks>,
    /// Other users' usage of shared platforms, by pool and class name.
    pub(super) others: BTreeMap<(String, String), ExternalUsage>,
    pub(super) holds: BTreeMap<Attempt, Hold>,
    pub(super) holds_of_class: BTreeMap<(u16, u16), u32>,
    pub(super) leases: BTreeMap<Attempt, Lease>,
    pub(super) leases_of_pool: BTreeMap<u16, u32>,
    /// From the order to start until the program runs, without the wait for inputs, by pool.
    pub(super) starts: BTreeMap<u16, AnswerTimes>,
    pub(super) accounts: BTreeMap<MemberId, OriginUsage>,
    partners: Partners,
    machines: Vec<machines::MachineUse>,
    /// What buyers with a credit limit have left for new runs, in millionths by currency.
    pub(super) buyer_funds: BTreeMap<MemberId, BTreeMap<String, u64>>,
    /// Running leases whose own servers could not be allocated.
    displaced: Vec<(Attempt, Slot)>,
    pub(super) calendar: Calendar,
    pub(super) answers: AnswerCache,
    pub(super) timers: Timers<Due>,
    pub(super) changes: u64,
    pub(super) stats: ProviderStats,
}

/// Why a request is declined.
pub(super) struct Refusal {
    pub reason: Reason,
    pub cause: Cause,
    /// The suggested delay; 0 if a retry cannot succeed.
    pub retry_ms: u64,
}

impl Refusal {
    pub fn new(reason: Reason, retry_ms: u64) -> Self {
        Self { reason, cause: Cause::Other, retry_ms }
    }

    pub fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }
}

pub(super) fn refuse(code: ReasonCode, detail: impl Into<String>) -> Refusal {
    Refusal::new(Reason::new(code, detail), 0)
}

impl Provider {
    /// A provider without pools.
    pub fn new(me: MemberId, incarnation: u64, config: NegotiationConfig) -> Self {
        Self {
            me,
            incarnation,
            config,
            place: None,
            capacity: CapacityTable::default(),
            runs_what: Vec::new(),
            volumes: Vec::new(),
            gangs: Vec::new(),
            stops: Vec::new(),
            details: BTreeMap::new(),
            signals: BTreeMap::new(),
            declared: BTreeMap::new(),
            declared_carbon: BTreeMap::new(),
            outlooks: Default::default(),
            spot: Default::default(),
            schedules: BTreeMap::new(),
            trade: unpriced::Trade::default(),
            down: BTreeMap::new(),
            restrictions: Restrictions::default(),
            credit: Credit::default(),
            excluded_pools: BTreeMap::new(),
            draining: false,
            absences: Default::default(),
            own_only: false,
            disk_full: false,
            stores_most: None,
            hosts: hosts::Hosts::default(),
            loans: BTreeMap::new(),
            evicted: BTreeMap::new(),
            bans: BTreeMap::new(),
            failed_orders: BTreeMap::new(),
            failed_starts: BTreeMap::new(),
            setbacks: BTreeMap::new(),
            others: BTreeMap::new(),
            holds: BTreeMap::new(),
            holds_of_class: BTreeMap::new(),
            leases: BTreeMap::new(),
            leases_of_pool: BTreeMap::new(),
            starts: BTreeMap::new(),
            accounts: BTreeMap::new(),
            partners: Partners::default(),
            machines: Vec::new(),
            buyer_funds: BTreeMap::new(),
            displaced: Vec::new(),
            calendar: Calendar::default(),
            answers: AnswerCache::default(),
            timers: Timers::default(),
            changes: 0,
            stats: ProviderStats::default(),
        }
    }

    /// When the next timer is due.
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        self.timers.next()
    }

    /// A counter that increases with every change that affects the capacity digest.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Read access to the capacity table.
    pub fn capacity(&self) -> &CapacityTable {
        &self.capacity
    }

    /// For each pool, whether it runs commands and whether it runs images.
    pub fn payloads(&self) -> &[(bool, bool)] {
        &self.runs_what
    }

    /// Where a pool puts scratch volumes.
    pub fn volumes_in(&self, pool: u16) -> VolumePlace {
        self.volumes.get(usize::from(pool)).copied().unwrap_or_default()
    }

    /// Whether a pool supports multi-server tasks.
    pub fn gangs_in(&self, pool: u16) -> bool {
        self.gangs.get(usize::from(pool)).copied().unwrap_or_default()
    }

    /// Whether a pool's runs stop by themselves when their lease expires.
    pub fn stops_in(&self, pool: u16) -> bool {
        self.stops.get(usize::from(pool)).copied().unwrap_or_default()
    }

    /// Whether the region takes no new work.
    pub fn is_draining(&self) -> bool {
        self.draining
    }

    /// Whether the policy lets `region` use this one.
    pub fn serves_region(&self, region: &cpi::ids::RegionName) -> bool {
        self.config.provider.serves(Some(region))
    }

    /// Its counters.
    pub fn stats(&self) -> &ProviderStats {
        &self.stats
    }

    /// All leases.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.values()
    }

    /// The record of one lease.
    pub fn lease_record(&self, attempt: Attempt) -> Option<&Arc<LeaseRecord>> {
        self.leases.get(&attempt).map(|lease| &lease.record)
    }

    /// How many holds there are.
    pub fn holds(&self) -> usize {
        self.holds.len()
    }

    /// The number of runs in the pool at this index.
    pub fn runs_in(&self, pool: u16) -> u32 {
        self.leases_of_pool.get(&pool).copied().unwrap_or(0)
    }

    /// Checks that the capacity table matches the holds, leases and external usage, so nothing is overcommitted.
    pub fn is_sound(&self) -> bool {
        let mut taken: BTreeMap<(u16, u16), Quantity> = BTreeMap::new();
        let slots = self
            .holds
            .values()
            .map(|h| (h.slot, h.offer.quantity))
            .chain(self.leases.values().filter_map(Lease::taken))
            .chain(self.calendar.allocations())
            .chain(self.others.values().flat_map(ExternalUsage::slots));
        for (slot, quantity) in slots {
            let sum = taken.entry((slot.pool, slot.class)).or_default();
            *sum = sum.saturating_add(&quantity);
        }
        let classes = self.capacity.specs().enumerate().flat_map(|(pool, spec)| {
            spec.classes.iter().enumerate().map(move |(class, c)| (pool as u16, class as u16, c))
        });
        let sums_agree = classes.into_iter().all(|(pool, class, spec)| {
            let total = total_of(&spec.per_server, spec.servers);
            let held = taken.get(&(pool, class)).copied().unwrap_or_default();
            total.checked_sub(&held) == Some(self.capacity.unallocated(pool, class))
        });
        sums_agree && self.capacity.is_sound()
    }

    /// Replaces the pools. Leases and holds keep their allocations if the server still exists, and known pools keep
    /// their cordon state.
    pub fn set_pools(&mut self, mut pools: Vec<OwnPool>) {
        self.discard_prices_in_old_currencies(&pools);
        self.declared = pools.iter().map(|pool| (pool.spec.name.clone(), pool.spec.price.clone())).collect();
        let carbon = pools.iter().filter_map(|pool| Some((pool.spec.name.clone(), pool.spec.carbon_g_per_kwh?)));
        self.declared_carbon = carbon.collect();
        self.outlooks.stale.extend(self.declared.keys().cloned());
        let known: BTreeMap<&str, _> = self.capacity.specs().map(|spec| (spec.name.as_str(), spec)).collect();
        for pool in &mut pools {
            if let Some(known) = known.get(pool.spec.name.as_str()) {
                pool.spec.cordoned = known.cordoned;
            }
            if let Some(signal) = self.signals.get(&pool.spec.name) {
                signal.apply(&mut pool.spec);
            }
        }
        self.down.retain(|name, _| self.declared.contains_key(name));
        // A pool that returns under the same name may have another currency or no longer be shared.
        self.signals.retain(|name, _| self.declared.contains_key(name));
        let shared = |name: &str| pools.iter().any(|p| p.spec.name == name && p.spec.firmness == Firmness::Estimate);
        self.others.retain(|(pool, _), _| shared(pool) || self.restrictions.ready_in_ms.contains_key(pool));
        self.runs_what = pools.iter().map(|p| (p.commands, p.images)).collect();
        self.volumes = pools.iter().map(|p| p.volumes).collect();
        self.gangs = pools.iter().map(|p| p.gangs).collect();
        self.stops = pools.iter().map(|p| p.stops_on_lapse).collect();
        let mut capacity = CapacityTable::new(pools.into_iter().map(|p| p.spec).collect());
        capacity.remember_shapes_of(&self.capacity);
        capacity.close_servers(&self.restrictions.closed_servers);
        let before = std::mem::replace(&mut self.capacity, capacity);
        self.remap_calendar(&before);
        self.withhold_chips();
        self.update_prices();
        self.leases_of_pool.clear();
        let mut homeless = Vec::new();
        for (attempt, lease) in &mut self.leases {
            if lease.frozen {
                // Re-evaluate: a backend that was down may only now report whether it freezes runs.
                self.timers.arm(Due::Lapse(*attempt), lease.until);
            }
            let place = self.capacity.find(&lease.record.target);
            let record = &lease.record;
            let slot =
                place.map(|(pool, class)| Slot { pool, class, server: record.server, chips: record.seats.chips });
            let has_room = !self.loans.contains_key(attempt) && !self.spot.yielding.contains_key(attempt);
            let running = has_room && record.phase != LeasePhase::Ended;
            let (capacity, others) = (&mut self.capacity, &record.seats.others);
            lease.left = None;
            lease.slot = slot.filter(|slot| running && capacity.take_all(*slot, others, &record.quantity));
            if let Some(slot) = slot.filter(|_| running && lease.slot.is_none()) {
                homeless.push((*attempt, slot));
            }
        }
        self.displaced.clone_from(&homeless);
        // Servers of a shared platform are only counted, not identified, so move the lease to the remaining ones.
        for (attempt, slot) in homeless {
            let Some(lease) = self.leases.get_mut(&attempt) else { continue };
            let shared = self.capacity.pool(slot.pool).firmness == Firmness::Estimate;
            if shared {
                lease.slot = take_anywhere(&mut self.capacity, slot, lease.record_mut());
            }
            // The remaining servers of a gang are still in use and must not be offered.
            if lease.slot.is_none() && !lease.record.seats.others.is_empty() {
                let left = take_left(&mut self.capacity, slot, &lease.record, shared);
                lease.slot = left.first().copied();
                lease.left = Some(left);
            }
        }
        for slot in self.leases.values().filter_map(|lease| lease.slot) {
            *self.leases_of_pool.entry(slot.pool).or_default() += 1;
        }
        let (capacity, accounts) = (&mut self.capacity, &mut self.accounts);
        let mut holds_of_class = BTreeMap::new();
        self.holds.retain(|attempt, hold| {
            if let Some((pool, class)) = capacity.find(&hold.offer.target) {
                hold.slot = Slot { pool, class, ..hold.slot };
                if capacity.take_all(hold.slot, &hold.others, &hold.offer.quantity) {
                    *holds_of_class.entry((pool, class)).or_default() += 1;
                    return true;
                }
            }
            // The hold is dropped, so it stops counting against its origin's quota.
            self.partners.charge(*attempt, None, 0);
            if let Some(account) = accounts.get_mut(&hold.origin) {
                account.holds = account.holds.saturating_sub(1);
            }
            false
        });
        self.holds_of_class = holds_of_class;
        for ((pool, class), others) in &mut self.others {
            others.count(&mut self.capacity, pool, class);
        }
        self.changes += 1;
    }

    /// Sets the recently requested shapes, most requested first.
    pub fn set_shapes(&mut self, asked: Vec<(Shape, u64)>) {
        self.capacity.set_shapes(asked);
        self.changes += u64::from(self.capacity.has_chips());
    }

    /// Stops or allows new work in a pool.
    pub fn cordon(&mut self, pool: &str, cordoned: bool) {
        if self.capacity.cordon(pool, cordoned) {
            self.changes += 1;
        }
    }

    /// Marks a pool's backend as down or recovered. While it is down, asks are declined and existing runs are kept.
    pub fn set_down(&mut self, pool: String, why: Option<String>) {
        let was = match why {
            Some(why) => self.down.insert(pool.clone(), why).is_some(),
            None => self.down.remove(&pool).is_some(),
        };
        self.changes += u64::from(was != self.is_down(&pool));
    }

    /// Whether a pool's backend is unresponsive.
    pub fn is_down(&self, pool: &str) -> bool {
        self.down.contains_key(pool)
    }

    /// Why a pool's backend is unresponsive, if it is.
    pub fn down_reason(&self, pool: &str) -> Option<&str> {
        let awaited = || self.restrictions.awaited_pools.contains(pool).then_some("its servers are not known yet");
        self.down.get(pool).map(String::as_str).or_else(awaited)
    }

    /// Stops or allows new work in the region.
    pub fn set_draining(&mut self, draining: bool) {
        self.draining = draining;
        self.changes += 1;
    }

    /// Stops new work while there is no space for its inputs and results.
    pub fn set_disk_full(&mut self, full: bool) {
        self.changes += u64::from(std::mem::replace(&mut self.disk_full, full) != full);
    }

    /// Stops the new work of one origin, with this explanation.
    pub fn set_stores_most(&mut self, origin: Option<(MemberId, String)>) {
        self.stores_most = origin;
    }

    /// Whether the region takes no new work for lack of disk space.
    pub fn is_disk_full(&self) -> bool {
        self.disk_full
    }

    /// Stops or allows new work of other regions.
    pub fn set_own_only(&mut self, own_only: bool) {
        self.own_only = own_only;
    }

    /// Records a member's location and status. This node's own location is used for residency checks.
    pub fn learn_place(&mut self, member: MemberId, place: &RegionPlace, active: bool) {
        if member == self.me {
            self.place = Some(place.clone());
        }
        let account = self.accounts.entry(member).or_default();
        (account.place, account.suspended) = (Some(place.clone()), !active);
    }

    /// Restores the leases of an earlier incarnation, reattaches their runs and schedules prompt renewals.
    pub fn restore(&mut self, now: Now, leases: Vec<LeaseRecord>, gangs: Vec<WaitingGang>, out: &mut Outbox) {
        self.calendar.restored_at = Some(now.mono);
        self.restore_gangs(now, gangs);
        for record in leases {
            let attempt = record.attempt;
            let origin = record.origin;
            self.partners.charge_record(&record);
            match record.phase {
                LeasePhase::Started if record.facts.is_lent => {
                    self.loans.insert(attempt, fetching::Loan::restored(now.mono));
                    out.run(RunOrder::Prepare(Box::new(record.grant(self.config.lease_ttl_ms))));
                }
                LeasePhase::Accepted => out.run(RunOrder::Prepare(Box::new(record.grant(self.config.lease_ttl_ms)))),
                LeasePhase::Bound | LeasePhase::Started => {
                    out.run(RunOrder::Reattach(Box::new(record.grant(self.config.lease_ttl_ms))));
                }
                LeasePhase::Ended => self.timers.arm(Due::Resend(attempt), now.mono.plus_ms(100)),
            }
            if let Some(reason) = eviction::eviction_of(&record) {
                // A displaced task may return.
                if !reason.code.is_retryable() {
                    self.bar(now, attempt.task, reason.clone());
                }
                out.run(RunOrder::Cancel(attempt));
            }
            let until = now.mono.plus_ms(self.config.lease_ttl_ms);
            if record.phase != LeasePhase::Ended {
                self.timers.arm(Due::Lapse(attempt), until);
            }
            if record.facts.funded.is_some() {
                // The run may have been frozen meanwhile, so its holder first gets time to renew it.
                self.timers.arm(Due::Funded(attempt), now.mono.plus_ms(self.config.renew_every_ms));
            }
            self.accounts.entry(origin).or_default().leases.insert(attempt);
            self.timers.arm(Due::Renew(origin), now.mono.plus_ms(200));
            let owner = PortOwner::of(self.me, attempt.fence.epoch.member, Guest::of_lease(&record));
            self.leases.insert(
                attempt,
                Lease {
                    span: Span::restored(now, &record.document, &record.facts, owner),
                    record: Arc::new(record),
                    slot: None,
                    left: None,
                    persist: Default::default(),
                    granted: now.mono,
                    starting: None,
                    until,
                    extended_until: Monotonic::default(),
                    is_restored: true,
                    may_have_inputs: true,
                    is_confirmed: false,
                    superseded: false,
                    running: false,
                    began: None,
                    frozen: false,
                    resend_ms: self.config.resend_every_ms,
                    ended_at: now.mono,
                    asks_custodians: false,
                    kept_until: None,
                },
            );
        }
        self.restore_spot();
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        while let Some(due) = self.timers.pop_due(now.mono) {
            match due {
                Due::Hold(attempt) => {
                    self.drop_hold(&attempt, false);
                }
                Due::Lapse(attempt) => self.lapse(now, attempt, out),
                Due::Funded(attempt) => self.check_funded(now, attempt, out),
                Due::Resend(attempt) => self.resend(now, attempt, out),
                Due::Renew(origin) => self.ask_renewal(now, origin, out),
                Due::Review => self.review(now, out),
                Due::Bookings => self.check_bookings(now, out),
                Due::Relist => self.relist(now),
                Due::Preempt | Due::Outlook => {}
                Due::Readmit(task) => drop(self.evicted.remove(&task)),
                Due::Reorder(task) => drop(self.failed_orders.remove(&task)),
                Due::FailedStarts(task) => self.expire_start_failures(now, task),
                Due::Setbacks(task) => drop(self.setbacks.remove(&task)),
                Due::Kept(task) => self.end_keeping(task),
            }
        }
    }
}

/// Moves a lease to the same number of other servers in the class of `gone`.
fn take_anywhere(capacity: &mut CapacityTable, gone: Slot, record: &mut LeaseRecord) -> Option<Slot> {
    let ranks = 1 + record.seats.others.len() as u32;
    if ranks == 1 {
        return capacity.take(gone.pool, gone.class, &record.quantity);
    }
    let (chance, others) = capacity.would_take_apart(gone.pool, gone.class, &record.each(), ranks)?;
    capacity.take_all(chance.slot, &others, &record.quantity).then(|| {
        record.server = chance.slot.server;
        record.seats = Seats { chips: chance.slot.chips, others };
        chance.slot
    })
}

/// Allocates what remains of a multi-server lease: its own surviving servers or, on a shared platform, as many as fit.
fn take_left(capacity: &mut CapacityTable, first: Slot, record: &LeaseRecord, shared: bool) -> Vec<Slot> {
    let (each, others) = (record.each(), &record.seats.others);
    if !shared {
        return capacity.take_each(first, others, &each);
    }
    let mut fewer = (1..=others.len() as u32).rev();
    let found = fewer.find_map(|ranks| capacity.would_take_apart(first.pool, first.class, &each, ranks));
    found.map(|(chance, others)| capacity.take_each(chance.slot, &others, &each)).unwrap_or_default()
}

fn random_id(rng: &mut ChaCha8Rng) -> [u8; 16] {
    let mut id = [0; 16];
    rng.fill_bytes(&mut id);
    id
}
