//! Operations must converge despite late, duplicated, reordered or lost responses, and despite node crashes.

use super::*;
use bytes::Bytes;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use proptest::prelude::*;
use std::collections::BTreeMap;

const LOST_MS: u64 = 1_000;

fn id(n: u8) -> TaskId {
    let mut bytes = [0; 16];
    bytes[15] = n;
    TaskId(bytes)
}

fn need(n: u64) -> Quantity {
    Quantity { cpu_milli: n * 1000, ..Quantity::default() }
}

fn operation(n: u8, resource: u8, verb: Verb) -> OperationRecord {
    OperationRecord {
        id: id(n),
        resource: id(resource),
        adapter: "p".to_owned(),
        verb,
        request: Bytes::new(),
        principal: "me".to_owned(),
        notify: None,
        phase: OperationPhase::Waiting,
        calls: 0,
        sight: None,
        begun: Timestamp(0),
        ended: None,
        revision: 0,
    }
}

/// A request in flight to the platform.
#[derive(Debug, Clone)]
struct InFlightCall {
    record: OperationRecord,
    request_id: QuestionId,
    sent_ms: u64,
    is_poll: bool,
}

struct World {
    now_ms: u64,
    machine: Operations,
    incarnation: u64,
    disk: BTreeMap<TaskId, OperationRecord>,
    writing: Vec<OperationRecord>,
    calls: Vec<InFlightCall>,
    /// Undelivered responses and hints, unordered.
    inbox: Vec<Input>,
    platform: BTreeMap<TaskId, Observation>,
    /// Whether the platform forgets released resources, so that their tag makes a new one.
    forgetful: bool,
    made: BTreeMap<TaskId, u32>,
    wanted: Vec<(u8, u8, Verb)>,
    notified: BTreeMap<TaskId, OperationRecord>,
}

impl World {
    fn new(forgetful: bool) -> Self {
        Self {
            now_ms: 0,
            machine: machine(0),
            incarnation: 0,
            disk: BTreeMap::new(),
            writing: Vec::new(),
            calls: Vec::new(),
            inbox: Vec::new(),
            platform: BTreeMap::new(),
            forgetful,
            made: BTreeMap::new(),
            wanted: Vec::new(),
            notified: BTreeMap::new(),
        }
    }

    fn now(&self) -> Now {
        Now { mono: Monotonic(self.now_ms), wall: Timestamp(self.now_ms) }
    }

    fn perform(&mut self) {
        while let Some(action) = self.machine.poll_action() {
            match action {
                Action::Persist(record) => self.writing.push(*record),
                Action::Call(record, request_id) => {
                    assert!(self.disk.contains_key(&record.id), "the intent is on disk before the platform is called");
                    self.calls.push(InFlightCall { record: *record, request_id, sent_ms: self.now_ms, is_poll: false });
                }
                Action::Look(record, request_id) => {
                    self.calls.push(InFlightCall { record: *record, request_id, sent_ms: self.now_ms, is_poll: true });
                }
                Action::Tell(record) => {
                    assert_eq!(self.disk.get(&record.id).map(|kept| kept.revision), Some(record.revision));
                    self.notified.insert(record.id, *record);
                }
                Action::Refuse(_, reason) => panic!("{reason}"),
            }
        }
    }

    fn feed(&mut self, input: Input) {
        self.machine.handle(self.now(), input);
        self.perform();
    }

    fn begin(&mut self, n: u8, resource: u8, verb: Verb) {
        self.wanted.push((n, resource, verb));
        self.feed(Input::Begin(Box::new(operation(n, resource, verb))));
        // The operation is acknowledged only once it is on disk.
        self.sync();
    }

    fn sync(&mut self) {
        for record in std::mem::take(&mut self.writing) {
            let (id, revision) = (record.id, record.revision);
            self.disk.insert(id, record);
            self.feed(Input::Persisted(id, revision));
        }
    }

    fn crash(&mut self) {
        self.incarnation += 1;
        self.writing.clear();
        // Half of the in-flight calls take effect, and all responses are lost.
        for (at, call) in std::mem::take(&mut self.calls).into_iter().enumerate() {
            if at % 2 == 0 {
                self.carry_out(call);
            }
        }
        self.inbox.retain(|input| matches!(input, Input::Hint(_)));
        self.machine = machine(self.incarnation << 32);
        self.machine.restore(self.now(), self.disk.values().cloned().collect());
        self.perform();
    }

    /// Delivers one in-flight call to the platform, optionally twice. It takes effect unless it has timed out.
    fn deliver_call(&mut self, which: usize, twice: bool) {
        if self.calls.is_empty() {
            return;
        }
        let which = which % self.calls.len();
        let call = self.calls.swap_remove(which);
        if twice {
            self.carry_out(call.clone());
        }
        self.carry_out(call);
    }

    fn carry_out(&mut self, call: InFlightCall) {
        if self.now_ms - call.sent_ms >= LOST_MS {
            return;
        }
        let tag = call.record.resource;
        if call.is_poll {
            let seen = self.platform.get(&tag).cloned();
            self.inbox.push(Input::Looked(call.record.id, call.request_id, Ok(seen)));
            return;
        }
        let gone = |observation: &Observation| observation.state == ObservedState::Released;
        let tombstone = self.platform.get(&tag).filter(|observation| gone(observation)).cloned();
        let there = self.platform.get_mut(&tag).filter(|observation| !gone(observation));
        let response = match (call.record.verb, there) {
            (verb @ (Verb::Reserve | Verb::Unreserve), _) => {
                let state = if verb == Verb::Reserve { ObservedState::Ready } else { ObservedState::Released };
                Ok(Observation { state, has: need(1), handle: String::new(), addresses: Vec::new() })
            }
            (Verb::Provision, Some(observation)) => Ok(observation.clone()),
            (Verb::Provision, None) if tombstone.is_some() => Ok(tombstone.expect("checked above")),
            (Verb::Provision, None) => {
                *self.made.entry(tag).or_default() += 1;
                let observation = Observation {
                    state: ObservedState::Pending,
                    has: need(1),
                    handle: String::new(),
                    addresses: Vec::new(),
                };
                self.platform.insert(tag, observation.clone());
                Ok(observation)
            }
            (Verb::Release, Some(observation)) => {
                observation.state = ObservedState::Released;
                let observation = observation.clone();
                if self.forgetful {
                    self.platform.remove(&tag);
                }
                Ok(observation)
            }
            (Verb::Release, None) | (_, None) => {
                Err((false, cpi::reason::Reason::new(ReasonCode::RunLost, "no machine has this tag")))
            }
            (Verb::Modify(has), Some(observation)) => {
                observation.has = has;
                Ok(observation.clone())
            }
            (Verb::Stop, Some(observation)) => {
                observation.state = ObservedState::Stopped;
                Ok(observation.clone())
            }
            (Verb::Start | Verb::Restart, Some(observation)) => {
                observation.state = ObservedState::Pending;
                Ok(observation.clone())
            }
        };
        self.inbox.push(Input::Hint(tag));
        self.inbox.push(Input::Called(call.record.id, call.request_id, response));
    }

    fn learn(&mut self, which: usize, keep: bool, drop_it: bool) {
        if self.inbox.is_empty() {
            return;
        }
        let which = which % self.inbox.len();
        let input = if keep { self.inbox[which].clone() } else { self.inbox.swap_remove(which) };
        if !drop_it {
            self.feed(input);
        }
    }

    /// The platform completes its pending work.
    fn progress(&mut self) {
        let tags: Vec<TaskId> = self.platform.keys().copied().collect();
        for tag in tags {
            if let Some(observation) =
                self.platform.get_mut(&tag).filter(|observation| observation.state == ObservedState::Pending)
            {
                observation.state = ObservedState::Ready;
                self.inbox.push(Input::Hint(tag));
            }
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.machine.handle_timeout(self.now());
        self.perform();
    }

    /// Runs without further message loss until all operations finish.
    fn come_to_rest(&mut self) {
        for _ in 0..2_000 {
            self.sync();
            while !self.calls.is_empty() {
                self.deliver_call(0, false);
            }
            self.progress();
            while !self.inbox.is_empty() {
                self.learn(0, false, false);
            }
            self.sync();
            // A new watch first lists all existing resources.
            let there: Vec<TaskId> =
                self.platform.iter().filter(|(_, s)| s.state != ObservedState::Released).map(|(tag, _)| *tag).collect();
            there.into_iter().for_each(|tag| self.feed(Input::Hint(tag)));
            self.sync();
            if self.machine.open().count() == 0 && self.calls.is_empty() && self.inbox.is_empty() {
                return;
            }
            self.wait(LOST_MS / 4);
        }
        let open: Vec<_> = self.machine.open().map(|record| (record.id, record.verb, record.phase.clone())).collect();
        panic!("it does not come to rest: {open:?}");
    }

    /// Checks that notifications match the disk, and that each resource is in its last requested state.
    fn check(&self) {
        for (n, _, verb) in &self.wanted {
            let record = &self.disk[&id(*n)];
            assert!(record.phase.is_over(), "{verb:?}: {:?}", record.phase);
            assert_eq!(self.notified[&id(*n)], *record);
        }
        for tag in self.made.keys() {
            let last = self.wanted.iter().rev().find(|(_, resource, _)| id(*resource) == *tag).expect("it was wanted");
            let released = self.wanted.iter().any(|(_, r, verb)| id(*r) == *tag && *verb == Verb::Release);
            let observation = self.platform.get(tag).filter(|observation| observation.state != ObservedState::Released);
            assert_eq!(observation.is_none(), released, "{last:?}: {observation:?}");
            if !self.forgetful {
                assert_eq!(self.made[tag], 1, "nothing is made twice");
            }
            let Some(observation) = observation else { continue };
            match last.2 {
                Verb::Provision | Verb::Start | Verb::Restart => assert_eq!(observation.state, ObservedState::Ready),
                Verb::Stop => assert_eq!(observation.state, ObservedState::Stopped),
                Verb::Modify(has) => assert_eq!(observation.has, has),
                // Reservations create no machines.
                Verb::Release | Verb::Reserve | Verb::Unreserve => {}
            }
            assert_eq!(self.disk[&id(last.0)].phase, OperationPhase::Done);
        }
    }
}

fn machine(seed: u64) -> Operations {
    let config = OperationConfig { wait_ms_min: 50, wait_ms_max: 400, lost_ms: LOST_MS, ..OperationConfig::default() };
    Operations::new(config, seed)
}

#[derive(Debug, Clone)]
enum Turn {
    Begin(u8, u8),
    Deliver(usize, bool),
    LoseCall(usize),
    Learn(usize, bool, bool),
    Sync,
    Progress,
    Wait(u64),
    Crash,
}

fn turn() -> impl Strategy<Value = Turn> {
    prop_oneof![
        2 => (0..3_u8, 0..6_u8).prop_map(|(resource, verb)| Turn::Begin(resource, verb)),
        6 => (any::<usize>(), prop::bool::weighted(0.2)).prop_map(|(which, keep)| Turn::Deliver(which, keep)),
        1 => any::<usize>().prop_map(Turn::LoseCall),
        6 => (any::<usize>(), prop::bool::weighted(0.2), prop::bool::weighted(0.2))
            .prop_map(|(which, keep, lose)| Turn::Learn(which, keep, lose)),
        4 => Just(Turn::Sync),
        2 => Just(Turn::Progress),
        4 => (1..LOST_MS * 2).prop_map(Turn::Wait),
        1 => Just(Turn::Crash),
    ]
}

fn play(forgetful: bool, turns: Vec<Turn>) {
    let mut world = World::new(forgetful);
    let (mut next, mut released) = (1_u8, [false; 3]);
    for turn in turns {
        match turn {
            Turn::Begin(resource, verb) => {
                let known = world.wanted.iter().any(|(_, r, _)| *r == resource);
                let verb = match (known, verb) {
                    (false, _) => Verb::Provision,
                    (_, 0) => Verb::Modify(need(u64::from(next) + 1)),
                    (_, 1) => Verb::Start,
                    (_, 2) => Verb::Stop,
                    (_, 3) => Verb::Restart,
                    _ => Verb::Release,
                };
                if released[usize::from(resource)] {
                    continue;
                }
                released[usize::from(resource)] = verb == Verb::Release;
                world.begin(next, resource, verb);
                next += 1;
            }
            Turn::Deliver(which, keep) => world.deliver_call(which, keep),
            Turn::LoseCall(which) => {
                if !world.calls.is_empty() {
                    let which = which % world.calls.len();
                    world.calls.swap_remove(which);
                }
            }
            Turn::Learn(which, keep, lose) => world.learn(which, keep, lose),
            Turn::Sync => world.sync(),
            Turn::Progress => world.progress(),
            Turn::Wait(ms) => world.wait(ms),
            Turn::Crash => world.crash(),
        }
    }
    world.come_to_rest();
    world.check();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    #[test]
    fn converges_despite_late_duplicated_reordered_and_lost_messages(turns in prop::collection::vec(turn(), 0..120)) {
        play(false, turns);
    }

    #[test]
    fn converges_if_the_platform_forgets_released_resources(turns in prop::collection::vec(turn(), 0..120)) {
        play(true, turns);
    }
}

#[test]
fn a_permanent_error_fails_the_operation_and_a_transient_one_does_not() {
    let mut world = World::new(false);
    world.begin(1, 0, Verb::Provision);
    let call = world.calls.pop().expect("the platform is called");
    let passing = (true, cpi::reason::Reason::new(ReasonCode::NoCapacityNow, "full"));
    world.feed(Input::Called(call.record.id, call.request_id, Err(passing)));
    world.wait(100);
    // The machine may have been created despite the error.
    assert!(world.calls.pop().is_some_and(|call| call.is_poll));
    let stale = (false, cpi::reason::Reason::new(ReasonCode::ShapeTooLarge, "a response to an older request"));
    world.feed(Input::Called(call.record.id, call.request_id, Err(stale)));
    assert_eq!(world.machine.open().count(), 1);
    world.come_to_rest();
    world.check();

    let mut world = World::new(false);
    world.begin(1, 0, Verb::Provision);
    let call = world.calls.pop().expect("the platform is called");
    let fatal = cpi::reason::Reason::new(ReasonCode::ShapeTooLarge, "no");
    world.feed(Input::Called(call.record.id, call.request_id, Err((false, fatal.clone()))));
    world.sync();
    assert_eq!(world.notified[&id(1)].phase, OperationPhase::Failed(fatal));
}

#[test]
fn a_lost_reservation_call_is_repeated_without_a_lookup() {
    let mut world = World::new(false);
    world.begin(1, 0, Verb::Reserve);
    world.calls.clear();
    world.wait(LOST_MS);
    assert!(matches!(&world.calls[..], [call] if !call.is_poll));
    world.calls.clear();
    world.crash();
    assert!(matches!(&world.calls[..], [call] if !call.is_poll), "also after a restart");
    world.begin(2, 0, Verb::Unreserve);
    assert_eq!(world.calls.len(), 1, "it waits for the first one's end");
    world.come_to_rest();
    for n in [1, 2] {
        assert_eq!(world.disk[&id(n)].phase, OperationPhase::Done);
    }
}

#[test]
fn a_reservation_fails_immediately_without_capacity() {
    for (verb, over) in [(Verb::Reserve, true), (Verb::Provision, false)] {
        let mut world = World::new(false);
        world.begin(1, 0, verb);
        let call = world.calls.pop().expect("the platform is called");
        let full = cpi::reason::Reason::new(ReasonCode::NoCapacityNow, "full");
        world.feed(Input::Called(call.record.id, call.request_id, Err((true, full))));
        world.sync();
        assert_eq!(world.disk[&id(1)].phase.is_over(), over, "{verb:?}");
    }
}

#[test]
fn operations_time_out_except_releases() {
    for (verb, over) in [(Verb::Provision, true), (Verb::Release, false)] {
        let mut world = World::new(false);
        world.begin(1, 0, verb);
        for _ in 0..4_000 {
            world.calls.clear();
            world.wait(LOST_MS);
            world.sync();
        }
        assert_eq!(world.disk[&id(1)].phase.is_over(), over, "{verb:?}");
    }
}

#[test]
fn a_manual_provisioning_waits_for_days_until_a_release_cancels_it() {
    let mut world = World::new(false);
    world.machine.set_manual("p");
    let answer = |world: &mut World| {
        for InFlightCall { record, request_id, is_poll, .. } in std::mem::take(&mut world.calls) {
            let state = if record.verb == Verb::Release { ObservedState::Released } else { ObservedState::Pending };
            let seen = Observation { state, has: need(1), handle: String::new(), addresses: Vec::new() };
            world.feed(match is_poll {
                true => Input::Looked(record.id, request_id, Ok(Some(seen))),
                false => Input::Called(record.id, request_id, Ok(seen)),
            });
        }
        world.sync();
        world.sync();
    };
    world.begin(1, 9, Verb::Provision);
    for _ in 0..7 * 24 {
        world.now_ms += 3_600_000;
        world.machine.handle_timeout(world.now());
        world.perform();
        answer(&mut world);
    }
    assert_eq!(world.disk[&id(1)].phase, OperationPhase::Working);
    world.begin(2, 9, Verb::Release);
    answer(&mut world);
    answer(&mut world);
    let phase = &world.disk[&id(1)].phase;
    assert!(matches!(phase, OperationPhase::Failed(reason) if reason.code == ReasonCode::Cancelled), "{phase:?}");
    assert_eq!(world.disk[&id(2)].phase, OperationPhase::Done);
}

#[test]
fn a_resize_is_done_at_the_size_that_the_platform_chose() {
    let seen = |state, cores| Observation { state, has: need(cores), handle: String::new(), addresses: Vec::new() };
    // From 8 cores to 3, on a platform whose next size is 4.
    let mut world = World::new(false);
    world.begin(1, 0, Verb::Modify(need(3)));
    let call = world.calls.pop().expect("the platform is called");
    world.feed(Input::Called(call.record.id, call.request_id, Ok(seen(ObservedState::Pending, 8))));
    while !world.disk[&id(1)].phase.is_over() {
        world.wait(1_000);
        for InFlightCall { record, request_id, is_poll, .. } in std::mem::take(&mut world.calls) {
            world.feed(match is_poll {
                // Large enough, but not resized.
                true => Input::Looked(record.id, request_id, Ok(Some(seen(ObservedState::Ready, 8)))),
                false => Input::Called(record.id, request_id, Ok(seen(ObservedState::Ready, 4))),
            });
        }
        world.sync();
    }
    let record = &world.disk[&id(1)];
    assert_eq!((&record.phase, &record.sight), (&OperationPhase::Done, &Some(seen(ObservedState::Ready, 4))));
}

#[test]
fn a_resize_ends_with_a_final_refusal_but_not_with_a_smaller_machine() {
    let small = Observation { state: ObservedState::Ready, has: need(1), handle: String::new(), addresses: Vec::new() };
    let refusal = cpi::reason::Reason::new(ReasonCode::BackendUnsupported, "stop it first");
    for (response, expected) in
        [(Ok(small), OperationPhase::Working), (Err((false, refusal.clone())), OperationPhase::Failed(refusal))]
    {
        let mut world = World::new(false);
        world.begin(1, 0, Verb::Modify(need(3)));
        let call = world.calls.pop().expect("the platform is called");
        world.feed(Input::Called(call.record.id, call.request_id, response));
        world.sync();
        assert_eq!(world.disk[&id(1)].phase, expected);
    }
}

/// A world whose only machine is ready, and whose release has just been sent.
fn releasing() -> World {
    let mut world = World::new(false);
    world.begin(1, 0, Verb::Provision);
    world.come_to_rest();
    world.begin(2, 0, Verb::Release);
    world
}

#[test]
fn a_refused_release_is_reported_and_repeated_until_the_machine_is_gone() {
    let refusal = cpi::reason::Reason::new(ReasonCode::NotPermitted, "403");
    let mut world = releasing();
    assert_eq!(world.machine.stuck_releases(world.now()), []);

    // The first call is lost, so that a status query is refused too.
    world.calls.clear();
    world.wait(LOST_MS);
    for round in 0..20 {
        let call = world.calls.pop().expect("the platform is asked again");
        assert_eq!(call.is_poll, round == 0);
        world.feed(match call.is_poll {
            true => Input::Looked(call.record.id, call.request_id, Err((false, refusal.clone()))),
            false => Input::Called(call.record.id, call.request_id, Err((false, refusal.clone()))),
        });
        world.sync();
        world.wait(LOST_MS / 2);
    }

    let stuck = StuckRelease { resource: id(0), adapter: "p".to_owned(), refusal: Some(refusal) };
    assert_eq!(world.machine.stuck_releases(world.now()), [stuck]);
    assert_eq!(world.disk[&id(2)].phase, OperationPhase::Working);

    world.come_to_rest();
    world.check();
    assert_eq!(world.machine.stuck_releases(world.now()), []);
}

#[test]
fn a_silent_release_is_overdue_after_a_quarter_of_an_hour_whatever_restarts() {
    let mut world = releasing();
    world.calls.clear();
    world.wait(899_000);
    world.calls.clear();
    world.crash();
    assert_eq!(world.machine.stuck_releases(world.now()), []);

    world.wait(1_000);
    let stuck = StuckRelease { resource: id(0), adapter: "p".to_owned(), refusal: None };
    assert_eq!(world.machine.stuck_releases(world.now()), [stuck]);
}
