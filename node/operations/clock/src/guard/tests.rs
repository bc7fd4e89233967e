//! Scenarios and seeded properties of the guard, on simulated machines.

use super::*;
use ClockState::{Credible, Disputed, Jumped, LongAbsence, Starting};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const YEAR: i64 = 365 * 24 * HOUR;

struct Machine {
    guard: Guard,
    true_ms: i64,
    uptime_ms: i64,
    /// How far the system's clock is ahead of the true time.
    error_ms: i64,
    boots: u32,
}

impl Machine {
    fn new(error_ms: i64) -> Self {
        let true_ms = 57 * YEAR;
        let now = Now { uptime_ms: HOUR, system_ms: true_ms + error_ms };
        let guard = Guard::new(None, "0".to_owned(), now, 0);
        Self { guard, true_ms, uptime_ms: HOUR, error_ms, boots: 0 }
    }

    fn now(&self) -> Now {
        Now { uptime_ms: self.uptime_ms, system_ms: self.true_ms + self.error_ms }
    }

    fn node_error_ms(&self) -> i64 {
        self.guard.report().node_ms - self.true_ms
    }

    fn pass(&mut self, elapsed_ms: i64) {
        self.true_ms += elapsed_ms;
        self.uptime_ms += elapsed_ms;
        self.guard.advance(self.now());
    }

    /// Runs as a federation's only member.
    fn run(&mut self, elapsed_ms: i64) -> ClockState {
        self.pass(elapsed_ms);
        self.guard.set_members(&[]);
        self.guard.state()
    }

    fn set_clock(&mut self, error_ms: i64) -> ClockState {
        self.error_ms = error_ms;
        self.run(0)
    }

    fn restart(&mut self) {
        self.guard = Guard::new(Some(self.guard.stored()), self.boots.to_string(), self.now(), 0);
    }

    fn reboot(&mut self, absence_ms: i64) {
        self.true_ms += absence_ms;
        self.uptime_ms = MINUTE;
        self.boots += 1;
        self.restart();
    }
}

fn federation(errors_ms: &[i64]) -> Vec<Machine> {
    errors_ms.iter().copied().map(Machine::new).collect()
}

/// Lets three seconds pass, and each machine poll all others.
fn poll(machines: &mut [Machine]) -> Vec<ClockState> {
    machines.iter_mut().for_each(|machine| machine.pass(3 * SECOND));
    let reports: Vec<Report> = machines.iter().map(|machine| machine.guard.report()).collect();

    for (at, machine) in machines.iter_mut().enumerate() {
        let mut samples = Vec::new();
        for (other, report) in reports.iter().enumerate().filter(|(other, _)| *other != at) {
            let sample = Sample::new(*report, machine.uptime_ms, machine.uptime_ms).unwrap();
            samples.push((MemberId(other.try_into().unwrap()), sample));
        }

        let members: Vec<MemberId> = samples.iter().map(|(member, _)| *member).collect();
        machine.guard.set_members(&members);
        machine.guard.receive(samples);
    }
    machines.iter().map(|machine| machine.guard.state()).collect()
}

/// Polls until the verdicts have settled, and checks that they stay.
fn settle(machines: &mut [Machine]) -> Vec<ClockState> {
    for _ in 0..3 {
        poll(machines);
    }

    let states = poll(machines);
    for _ in 0..4 {
        assert_eq!(poll(machines), states, "the verdicts flap");
    }
    states
}

#[test]
fn a_small_departure_is_followed_or_slewed_without_doubt() {
    let mut machine = Machine::new(0);
    assert_eq!(machine.set_clock(900), Credible);
    assert_eq!(machine.node_error_ms(), 900);

    assert_eq!(machine.set_clock(-50 * SECOND), Credible);
    machine.run(100 * SECOND);
    assert_eq!(machine.node_error_ms(), -100);

    machine.run(2 * HOUR);
    assert_eq!(machine.node_error_ms(), -50 * SECOND);
    assert_eq!(machine.guard.anchor().steps_ms, 0);
}

#[test]
fn a_jump_is_accepted_once_it_has_lasted_its_size_and_an_hour() {
    for (size_ms, needed_ms) in [(5 * MINUTE, HOUR), (-3 * HOUR, 3 * HOUR)] {
        let mut machine = Machine::new(0);
        machine.set_clock(size_ms);
        assert_eq!(machine.run(needed_ms - SECOND), Jumped);

        machine.restart();
        assert_eq!(machine.run(SECOND), Credible);
        assert_eq!(machine.guard.anchor().steps_ms, size_ms);
    }
}

#[test]
fn a_long_absence_is_used_but_doubted_and_never_stored() {
    let mut machine = Machine::new(0);
    machine.reboot(HOUR);
    assert_eq!(machine.run(0), Credible);

    machine.reboot(5 * HOUR);
    assert_eq!(machine.run(4 * HOUR), LongAbsence);
    assert_eq!(machine.node_error_ms(), 0);
    assert_eq!(machine.guard.stored().time_ms, machine.true_ms - 5 * HOUR);

    machine.reboot(5 * MINUTE);
    assert_eq!(machine.run(HOUR), LongAbsence);
    assert_eq!(machine.run(5 * MINUTE), Credible);
}

#[test]
fn an_absence_of_a_month_counts_only_once_it_is_confirmed_and_then_as_elapsed_time() {
    let mut machine = Machine::new(0);
    machine.reboot(30 * 24 * HOUR);
    assert_eq!(machine.run(MINUTE), LongAbsence);
    assert_eq!(machine.node_error_ms(), -30 * 24 * HOUR);

    machine.guard.confirm();
    assert_eq!(machine.run(MINUTE), Credible);
    assert_eq!((machine.node_error_ms(), machine.guard.anchor().steps_ms), (0, 0));
}

#[test]
fn a_correction_after_a_boot_is_judged_against_the_stored_time() {
    for (error_ms, state) in [(YEAR, LongAbsence), (-YEAR, Jumped)] {
        let mut machine = Machine::new(0);
        machine.error_ms = error_ms;
        machine.reboot(10 * MINUTE);
        assert_eq!(machine.run(MINUTE), state);

        machine.restart();
        assert_eq!(machine.run(MINUTE), state);
        assert_eq!(machine.set_clock(0), Credible);
        assert_eq!(machine.node_error_ms(), 0);
    }
}

#[test]
fn a_start_waits_for_a_peer_but_not_for_long() {
    let mut machine = Machine::new(0);
    machine.pass(MINUTE);
    machine.guard.set_members(&[MemberId(1)]);
    machine.pass(14 * SECOND);
    assert_eq!(machine.guard.state(), Starting);

    machine.pass(SECOND);
    assert_eq!(machine.guard.state(), Credible);
}

#[test]
fn peers_settle_a_common_outage() {
    let mut machines = federation(&[0, 0, 0]);
    machines.iter_mut().for_each(|machine| machine.reboot(30 * HOUR));
    assert_eq!(poll(&mut machines), [Credible; 3]);
}

#[test]
fn a_jump_that_peers_contradict_is_never_accepted_unless_they_share_it() {
    for (peers_error_ms, state) in [(0, Jumped), (5 * MINUTE, Credible)] {
        let mut machines = federation(&[0, 0]);
        machines[0].error_ms = 5 * MINUTE;
        machines[1].error_ms = peers_error_ms;

        for _ in 0..1_300 {
            poll(&mut machines);
        }
        assert_eq!(poll(&mut machines), [state, Credible]);
    }
}

#[test]
fn two_nodes_that_disagree_both_doubt_until_one_is_corrected() {
    let mut machines = federation(&[YEAR, 0]);
    assert_eq!(settle(&mut machines), [Disputed; 2]);

    // Neither a restart nor the peer's silence ends the doubt.
    for machine in &mut machines {
        machine.restart();
        machine.guard.set_members(&[MemberId(9)]);
        machine.pass(HOUR);
        assert_eq!(machine.guard.state(), Disputed);
    }

    machines[0].error_ms = 0;
    assert_eq!(settle(&mut machines), [Credible; 2]);
    assert_eq!(machines[0].guard.anchor().steps_ms, -YEAR);
}

#[test]
fn a_confirmation_overrules_the_peers_while_the_offset_stays() {
    let mut machines = federation(&[YEAR, 0, 0]);
    assert_eq!(settle(&mut machines), [Disputed, Credible, Credible]);

    machines[0].guard.confirm();
    machines[0].restart();
    assert_eq!(settle(&mut machines), [Credible; 3]);

    for machine in &mut machines[1..] {
        machine.error_ms = HOUR;
        machine.pass(0);
        machine.guard.confirm();
    }
    assert_eq!(settle(&mut machines), [Disputed, Credible, Credible]);
}

#[test]
fn the_time_stays_even_through_any_jumps_and_restarts() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut machine = Machine::new(0);

        for _ in 0..100 {
            let sign = [-1, 0, 1][random.random_range(0..3_usize)];
            machine.error_ms = sign * random.random_range(2 * MINUTE..10 * YEAR);
            if random.random_bool(0.2) {
                machine.restart();
            }

            let state = machine.run(random.random_range(0..30 * SECOND));
            assert_eq!(state, if sign == 0 { Credible } else { Jumped }, "seed {seed}");
            assert_eq!(machine.node_error_ms(), 0, "seed {seed}");
        }
    }
}

#[test]
fn a_clock_that_is_years_wrong_is_neither_credible_nor_stored_across_reboots() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut machine = Machine::new(0);

        for _ in 0..100 {
            machine.error_ms = random.random_range(-2..=2_i64) * YEAR;
            match random.random_range(0..4_u8) {
                0 => machine.restart(),
                1 => machine.reboot(random.random_range(0..3 * HOUR)),
                _ => {}
            }

            let state = machine.run(random.random_range(0..2 * HOUR));
            assert!(state != Credible || machine.error_ms == 0, "seed {seed}");
            assert!(machine.guard.stored().time_ms <= machine.true_ms, "seed {seed}");
        }
    }
}

#[test]
fn exactly_the_largest_group_of_clocks_is_credible() {
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(2..8_usize);
        let errors_ms: Vec<i64> = (0..count).map(|_| random.random_range(0..4_i64) * HOUR).collect();
        let group_of = |error_ms: i64| errors_ms.iter().filter(|other_ms| **other_ms == error_ms).count();

        for (error_ms, state) in errors_ms.iter().zip(settle(&mut federation(&errors_ms))) {
            let mut others_ms = errors_ms.iter().filter(|other_ms| *other_ms != error_ms);
            let is_largest = others_ms.all(|other_ms| group_of(*other_ms) < group_of(*error_ms));
            assert_eq!(state, if is_largest { Credible } else { Disputed }, "seed {seed}: {errors_ms:?}");
        }
    }
}
