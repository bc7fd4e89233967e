//! Proves that every invariant can fail: it is violated with an injected bug and holds without it. One bug is injected
//! into the negotiation code itself; the others are injected at the simulator's boundary.

use consensus_core::negotiation::{Flaw, NegotiationConfig};
use netsim::World;
use netsim::bug::Bug;
use netsim::catalogue::{self, Act, Scenario, What};
use netsim::story::{live, live_under};
use netsim::testing::{place, pool, task};
use netsim::wan::Wan;
use std::collections::BTreeSet;

/// Runs the scenarios with an injected bug, and panics unless one of them violates the invariant.
fn fails(invariant: &str, bug: Bug, scenarios: &[&str]) {
    let mut seen = BTreeSet::new();
    for name in scenarios {
        let scenario = catalogue::find(name).expect("it is in the catalogue");
        for seed in 1..=6 {
            for violation in live(&scenario, seed, Some(bug), false).violations {
                let name = violation.split(':').next().unwrap_or("").to_owned();
                if name == invariant {
                    return;
                }
                seen.insert(name);
            }
        }
    }
    panic!("{bug:?} never made {invariant} fail, only {seen:?}");
}

#[test]
fn no_overcommit_can_fail() {
    fails("no_overcommit", Bug::LoseLeases, &["all_nodes_restart_together", "rolling_restart", "node_dies_runs_live"]);
}

/// `tests/e2e/durability/flaws.rs` finds the same bug with the same invariant on real nodes.
#[test]
fn a_bug_injected_into_the_negotiation_is_detected() {
    let scenario = catalogue::find("overload").expect("it is in the catalogue");
    let mut config = NegotiationConfig::default();
    assert_eq!(live_under(&config, &scenario, 1, None, false).violations, Vec::<String>::new());
    config.provider.flaw = Some(Flaw::ForgetsLeases);
    let found = live_under(&config, &scenario, 1, None, false).violations;
    assert!(found.iter().any(|what| what.starts_with("no_overcommit")), "{found:?}");
}

#[test]
fn one_binding_can_fail() {
    fails("one_binding", Bug::SwapProvider, &["calm"]);
}

#[test]
fn one_result_can_fail() {
    fails("one_result", Bug::ChangeResult, &["calm"]);
}

#[test]
fn duplicates_stop_can_fail() {
    fails("duplicates_stop", Bug::IgnoreLease, &["long_runs_outlast_a_cut"]);
}

#[test]
fn acknowledged_kept_can_fail() {
    fails("acknowledged_kept", Bug::AckEarly, &["calm"]);
}

#[test]
fn a_lost_task_is_detected() {
    fails("all_end", Bug::LoseTasks, &["origin_dies_before_bind", "all_nodes_restart_together"]);
}

#[test]
fn holds_end_can_fail() {
    fails("holds_end", Bug::NoTimers, &["restart_between_offer_and_award", "reordered_and_doubled", "greedy_peer"]);
}

#[test]
fn reasons_given_can_fail() {
    fails("reasons_given", Bug::NoReasons, &["overload", "cancels_in_every_phase"]);
}

#[test]
fn fences_grow_can_fail() {
    // Tasks that are bound after several rounds, and nodes that restart while they run.
    let mut scenario = catalogue::find("overload").expect("it is in the catalogue");
    for at_s in [16.0, 20.0, 24.0] {
        let act = |at_s, what| Act { at_s, what, nodes: Vec::new(), others: Vec::new(), value: 0 };
        scenario.acts.extend([act(at_s, What::Crash), act(at_s + 1.0, What::Restart)]);
    }
    let with = (1..=6).flat_map(|seed| live(&scenario, seed, Some(Bug::StaleDisk), false).violations);
    assert!(with.into_iter().any(|what| what.starts_with("fences_grow")));
    assert_eq!(live(&scenario, 1, None, false).violations, Vec::<String>::new());
}

#[test]
fn fresh_is_fresh_can_fail() {
    fails("fresh_is_fresh", Bug::ClaimFresh, &["registry_minority_cut_off", "registry_slow_replica"]);
}

#[test]
fn one_owner_can_fail() {
    // Use enough writes that two competing registrations of one identifier reach a replica in the same batch.
    let mut scenario = catalogue::find("same_identifier_twice").expect("it is in the catalogue");
    scenario.tasks = 600;
    scenario.span_s = 10;
    let with = (1..=6).flat_map(|seed| live(&scenario, seed, Some(Bug::ApplyOutOfOrder), false).violations);
    assert!(with.into_iter().any(|what| what.starts_with("one_owner")));
    assert_eq!(live(&scenario, 1, None, false).violations, Vec::<String>::new());
}

#[test]
fn queues_bounded_can_fail() {
    const BURST: u64 = 6_000;
    let stalled_burst = |bug: Option<Bug>| {
        let regions = (0..3).map(|i| (place(i), vec![pool("cpu", 2, 0)])).collect();
        let mut world = World::new(1, Wan::uniform(3, 20), NegotiationConfig::default(), regions);
        (world.bug, world.nodes[0].sync_us) = (bug, Some(3_000_000));
        for n in 1..=BURST {
            world.submit(0, n, &task());
        }
        world
    };
    let with = stalled_burst(Some(Bug::NoShedding)).invariants.violations().to_vec();
    assert!(with.iter().any(|what| what.starts_with("queues_bounded")), "{with:?}");
    // The queues also stay bounded while the backlog drains, and every submission gets a response.
    let mut world = stalled_burst(None);
    world.nodes[0].sync_us = None;
    while world.answers.len() < BURST as usize && world.now_ms < 60_000 {
        world.run_until(world.now_ms + 100);
    }
    let refused = world.answers.values().filter(|answer| answer.is_err()).count();
    assert!(world.answers.len() == BURST as usize && (1..2_000).contains(&refused), "{refused} were refused");
    assert_eq!(world.invariants.violations(), &[] as &[String]);
}

#[test]
fn all_end_can_fail() {
    let all = catalogue::all();
    let names: Vec<&str> = all.iter().map(|scenario| scenario.name.as_str()).collect();
    fails("all_end", Bug::NoTimers, &names);
}

#[test]
fn start_after_bind_can_fail() {
    fails("start_after_bind", Bug::StartUnbound, &["calm"]);
}

/// `netsim sweep`, which `make test` runs, finds the scenarios by name.
#[test]
fn the_sweep_reaches_every_scenario() {
    let scenarios: Vec<Scenario> = catalogue::all();
    assert!(scenarios.len() >= 40, "{} scenarios", scenarios.len());
    let names: BTreeSet<&str> = scenarios.iter().map(|s| s.name.as_str()).collect();
    assert_eq!(names.len(), scenarios.len(), "names are unique");

    let swept = netsim::story::names();
    assert!(scenarios.iter().all(|scenario| swept.contains(&scenario.name)));
}

#[test]
fn every_simulated_failure_mode_has_a_scenario() {
    let covered: BTreeSet<String> = catalogue::all().into_iter().map(|s| s.story).collect();
    // A5, A8, A11, B14 to B17, B19, B25 and B26 concern components that the simulator does not model. docs/internals/simulator.md
    // lists the node and registry tests that cover them.
    for failure_mode in
        ["A1", "A2", "A3", "A4", "A6", "A7", "A9", "A10", "A12", "A17", "B13", "B18", "B20", "B21", "B22", "B23", "B24"]
    {
        assert!(covered.contains(failure_mode), "no scenario covers failure mode {failure_mode}");
    }
}

#[test]
fn the_same_seed_gives_the_same_trace_byte_for_byte() {
    for name in ["everything_at_once", "results_on_lossy_links", "registry_flapping_leader", "random"] {
        for seed in [1, 7] {
            let one = netsim::story::live_named(name, seed, true).expect("it is in the catalogue");
            let two = netsim::story::live_named(name, seed, true).expect("it is in the catalogue");
            assert!(one.lines.len() > 50, "{name} has {} lines", one.lines.len());
            assert_eq!(one, two);
            let other = netsim::story::live_named(name, seed + 100, true).expect("it is in the catalogue");
            assert_ne!(one.trace, other.trace);
        }
    }
}

#[test]
fn spot_runs_are_preempted_only_on_their_terms_under_random_faults() {
    for seed in 1..=4 {
        let lived = netsim::story::live_named("random_spot", seed, false).unwrap();
        assert!(lived.violations.is_empty(), "seed {seed}: {:?}", lived.violations);
        assert!(lived.ends["preempted runs"] > 0 && lived.ends["succeeded"] > 0, "seed {seed}: {:?}", lived.ends);
    }
}
