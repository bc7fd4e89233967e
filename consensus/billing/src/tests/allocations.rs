//! Machines and reservations: which time is charged, through resizes, outages and repeated events.

use super::world::{PRICE, World, member};
use crate::allocation::{self, Event, Order};
use crate::ledger::Account;
use crate::observation::Observation;
use crate::run::{Run, Side};
use crate::store;
use crate::tariff::{Tariff, Tariffs};
use consensus_core::operation::{self, ObservedState, OperationPhase, OperationRecord, Verb};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::{PriceList, Quantity};
use rand::RngExt as _;
use std::sync::Arc;

const RESOURCE: TaskId = TaskId([7; 16]);

fn cores(count: u64) -> Quantity {
    Quantity { cpu_milli: count * 1000, storage_bytes: 10, ..Quantity::default() }
}

/// One allocation at node 0. A core costs one millionth for each millisecond.
struct Site {
    world: World,
    /// The persisted events, which are replayed after a restart.
    stored: Vec<Event>,
}

impl Site {
    fn order(seed: u64, ttl_ms: Option<u64>) -> Self {
        Self::order_in(World::new(seed), ttl_ms)
    }

    fn order_in(world: World, ttl_ms: Option<u64>) -> Self {
        let mut site = Self { world, stored: Vec::new() };
        site.store(Event::Started);
        site.store(Event::Ordered(Box::new(Order {
            resource: RESOURCE,
            adapter: "cloud".to_owned(),
            project: "vision".into(),
            pool: "vms".into(),
            class: "small".into(),
            prices: PriceList { currency: "CNY".to_owned(), cpu_core_hour_micro: PRICE, ..PriceList::default() },
            need: cores(1),
            volume_bytes: 5,
            ttl_ms,
            requested_at: site.world.now,
        })));
        site
    }

    fn machine(seed: u64) -> Self {
        let mut site = Self::order(seed, None);
        site.world.pass(3_000);
        site.done(Verb::Provision, ObservedState::Ready, 1);
        site
    }

    fn store(&mut self, event: Event) {
        self.stored.push(event.clone());
        self.world.observe(0, Observation::Allocation(event));
    }

    fn record(&self, verb: Verb, state: ObservedState, size: u64) -> OperationRecord {
        let sight = operation::Observation { state, has: cores(size), handle: String::new(), addresses: Vec::new() };
        OperationRecord {
            id: TaskId([1; 16]),
            resource: RESOURCE,
            adapter: "cloud".to_owned(),
            verb,
            request: Default::default(),
            principal: String::new(),
            notify: None,
            phase: OperationPhase::Done,
            calls: 1,
            sight: Some(sight),
            begun: self.world.now,
            ended: Some(self.world.now),
            revision: 2,
        }
    }

    fn done(&mut self, verb: Verb, state: ObservedState, size: u64) {
        self.store(Event::Operation(Arc::new(self.record(verb, state, size))));
    }

    /// Polls after `ms`, with a platform that reports no size.
    fn poll_after(&mut self, ms: u64, state: ObservedState) {
        self.world.pass(ms);
        self.world.observe(0, Observation::Allocation(Event::Polled(RESOURCE, state, Quantity::default())));
    }

    fn restart(&mut self) {
        self.world.restart(0);
        self.stored.iter().for_each(|event| self.world.observe(0, Observation::Allocation(event.clone())));
    }

    fn charged(&self) -> i128 {
        self.world.balance(0, Account::Project("vision".into()))
    }

    /// Checks that nothing is open, and returns the cores and the charged time of each period.
    fn periods(&mut self) -> Vec<(u64, u64)> {
        self.world.pass(5_000);
        self.world.audit();
        let node = &self.world.nodes[0];
        assert!(allocation::open(&node.disk).unwrap().is_empty() && node.billing.counts().unconfirmed == 0);
        let settled = [Account::Commitments, Account::Partner(member(0))];
        assert_eq!(settled.map(|account| self.world.balance(0, account)), [0, 0]);
        let rows = store::runs(&node.disk, store::keys_of(TaskId([u8::MAX; 16])).1, usize::MAX).unwrap();
        let period = |(_, run): &(_, Run)| {
            let receipt = run.receipts().agreed().filter(|receipt| receipt.is_closing()).unwrap();
            assert_eq!(receipt.quantity.storage_bytes, 15, "the volumes count");
            (receipt.quantity.cpu_milli / 1000, receipt.usage.billed_ms())
        };
        let periods: Vec<_> = rows.iter().rev().filter(|(key, _)| key.1 == Side::Buyer).map(period).collect();
        assert_eq!(self.charged(), periods.iter().map(|(cores, ms)| i128::from(cores * ms)).sum());
        periods
    }
}

#[test]
fn each_size_is_charged_once_whenever_the_node_crashes() {
    for seed in 0..50 {
        let (mut site, mut expected, mut size, mut charged) = (Site::machine(seed), Vec::new(), 1, 1);
        for step in 0..6 {
            let ms = site.world.rng.random_range(1..60) * 500;
            if site.world.rng.random_bool(0.5) {
                site.restart();
            }
            site.world.pass(ms);
            expected.push((charged, ms));
            match step {
                1 => site.done(Verb::Stop, ObservedState::Stopped, size),
                2 => site.done(Verb::Start, ObservedState::Ready, size),
                5 => site.done(Verb::Release, ObservedState::Released, size),
                _ => {
                    size += 1;
                    site.done(Verb::Modify(cores(size)), ObservedState::Ready, size);
                }
            }
            charged = if step == 1 { 0 } else { size };
        }
        site.restart();
        assert_eq!(site.periods(), expected, "seed {seed}");
        site.restart();
        assert_eq!(site.periods(), expected, "seed {seed}");
    }
}

#[test]
fn a_machine_is_charged_only_as_far_as_its_platform_confirms_it() {
    let mut site = Site::machine(0);
    site.poll_after(12_000, ObservedState::Ready);
    site.world.pass(600_000);
    assert_eq!(site.charged(), 12_000);
    site.world.nodes[0].is_down = true;
    site.world.pass(88_000);
    site.restart();
    site.poll_after(0, ObservedState::Ready);
    site.poll_after(8_000, ObservedState::Failed(ReasonCode::Internal.into()));
    site.poll_after(8_000, ObservedState::Ready);
    site.poll_after(8_000, ObservedState::Ready);
    site.poll_after(8_000, ObservedState::Pending);
    site.poll_after(8_000, ObservedState::Released);
    assert_eq!(site.periods(), [(1, 700_000), (1, 8_000)]);
}

#[test]
fn a_release_that_cannot_have_reached_the_machine_does_not_end_its_meter() {
    let mut site = Site::machine(0);
    site.done(Verb::Unreserve, ObservedState::Released, 0);
    let release = site.record(Verb::Release, ObservedState::Released, 0);
    site.store(Event::Operation(Arc::new(OperationRecord { adapter: "other".to_owned(), ..release })));
    site.world.pass(4_000);
    site.done(Verb::Release, ObservedState::Released, 0);
    assert_eq!(site.periods(), [(1, 4_000)]);
}

#[test]
fn a_machine_is_free_while_its_platform_refuses_to_release_it() {
    let mut site = Site::machine(0);
    site.poll_after(4_000, ObservedState::Ready);

    let release = site.record(Verb::Release, ObservedState::Ready, 1);
    site.store(Event::Operation(Arc::new(OperationRecord { phase: OperationPhase::Working, ended: None, ..release })));
    site.poll_after(8_000, ObservedState::Ready);
    site.poll_after(8_000, ObservedState::Ready);
    assert_eq!(site.periods(), [(1, 4_000)]);
}

#[test]
fn a_reservation_is_charged_until_it_expires_or_is_given_up() {
    for (after_ms, is_given_up, charged_ms) in
        [(7_000, true, 7_000), (900_000, true, 600_000), (900_000, false, 600_000)]
    {
        let mut site = Site::order(0, Some(600_000));
        site.done(Verb::Reserve, ObservedState::Ready, 1);
        site.world.pass(after_ms);
        assert_eq!(site.world.balance(0, Account::Reserved("vision".into())) + site.charged(), 600_000);
        site.restart();
        match is_given_up {
            true => site.done(Verb::Unreserve, ObservedState::Released, 0),
            false => site.poll_after(0, ObservedState::Ready),
        }
        assert_eq!(site.periods(), [(1, charged_ms)]);
    }
}

#[test]
fn failed_provisioning_and_the_time_before_metering_began_are_free() {
    let mut site = Site::order(0, None);
    let provision = site.record(Verb::Provision, ObservedState::Ready, 1);
    let failed = OperationRecord { phase: OperationPhase::Failed(ReasonCode::Internal.into()), ..provision.clone() };
    site.store(Event::Operation(Arc::new(failed)));
    site.poll_after(8_000, ObservedState::Ready);
    assert_eq!(site.periods(), []);

    // A release without billing provisioned the machine.
    let mut site = Site::order(0, None);
    site.store(Event::Operation(Arc::new(provision)));
    site.world.nodes[0].is_down = true;
    site.world.pass(60_000);
    site.restart();
    site.poll_after(0, ObservedState::Ready);
    site.world.pass(2_000);
    site.done(Verb::Release, ObservedState::Released, 0);
    assert_eq!(site.periods(), [(1, 2_000)]);
}

#[test]
fn ending_a_period_for_a_credit_loses_no_time() {
    let mut site = Site::machine(1);
    site.poll_after(8_000, ObservedState::Ready);
    site.world.pass(3_000);
    let first = store::runs(&site.world.nodes[0].disk, store::keys_of(TaskId([u8::MAX; 16])).1, 1).unwrap()[0].0.0;
    for _ in 0..2 {
        site.world.nodes[0].billing.end_period(first).unwrap();
        site.world.commit(0);
    }
    site.restart();
    site.poll_after(5_000, ObservedState::Ready);
    site.done(Verb::Release, ObservedState::Released, 1);
    assert_eq!(site.periods(), [(1, 8_000), (1, 8_000)]);
}

#[test]
fn a_stopped_machine_pays_for_storage_at_the_price_of_its_order() {
    // The machine's 15 bytes cost 15 an hour.
    let file = "name = 'a'\npool = 'vms'\ncurrency = 'CNY'\nfirst_day = 1970-01-01\nprice.server_hour = 1\n\
        class.small.storage_gb_hour = 1000000000";
    let (mut world, mut tariffs) = (World::new(0), Tariffs::default());
    tariffs.set(Tariff::parse(file, &jiff::tz::TimeZone::UTC).unwrap()).unwrap();
    world.nodes[0].billing.set_tariffs(tariffs);
    let mut site = Site::order_in(world, None);
    site.world.pass(3_000);
    // The restarted node has no tariffs.
    site.restart();
    site.done(Verb::Provision, ObservedState::Stopped, 1);
    site.world.pass(36_000);
    site.done(Verb::Release, ObservedState::Released, 1);
    site.world.pass(5_000);
    assert_eq!(site.charged(), 150_000);
}

#[test]
fn a_machine_commits_a_day_and_a_reservation_its_rest() {
    let committed = |site: &mut Site| -> u64 {
        site.world.pass(1_000);
        let ahead = site.world.nodes[0].billing.allocations_ahead(site.world.now).unwrap();
        ahead.iter().map(|obligation| obligation.commitment.micro).sum()
    };

    let mut machine = Site::order(1, None);
    assert_eq!(committed(&mut machine), crate::DAY_MS);
    machine.done(Verb::Provision, ObservedState::Ready, 2);
    assert_eq!(committed(&mut machine), 2 * crate::DAY_MS);
    machine.done(Verb::Stop, ObservedState::Stopped, 2);
    assert_eq!(committed(&mut machine), 0);

    let stopped = allocation::find(&machine.world.nodes[0].disk, RESOURCE).unwrap().unwrap();
    let growth = [None, Some(cores(3)), Some(cores(1))].map(|need| stopped.growth(need, machine.world.now).micro);
    assert_eq!(growth, [2 * crate::DAY_MS, crate::DAY_MS, 0]);

    let mut reservation = Site::order(1, Some(60_000));
    assert_eq!(committed(&mut reservation), 60_000);
    reservation.done(Verb::Reserve, ObservedState::Ready, 1);
    assert_eq!(committed(&mut reservation), 59_000);
}
