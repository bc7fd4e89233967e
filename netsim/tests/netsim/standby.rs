//! A region's pair of nodes keeps its invariants under seeded faults, and each invariant detects an injected bug.

use netsim::standby::{ALL, StandbyBug};

#[test]
fn no_acknowledged_write_is_lost_and_only_one_node_acknowledges() {
    for scenario in ALL {
        let mut generations = 0;
        for seed in 1..=100 {
            let lived = scenario.live(seed, None, false);
            assert_eq!(lived.violations, Vec::<String>::new(), "{}, seed {seed}", scenario.name);
            generations += lived.ends["generations"];
        }
        assert!(generations >= 200, "{} hardly changes the active node: {generations}", scenario.name);
    }
}

#[test]
fn each_injected_bug_is_detected() {
    for (bug, invariant) in [
        (StandbyBug::AloneWithoutWitness, "one_active"),
        (StandbyBug::AloneWithoutWitness, "writes_kept"),
        (StandbyBug::AcceptAnyClaim, "one_active"),
        (StandbyBug::AcceptAnyClaim, "writes_kept"),
        (StandbyBug::ForgetRelease, "writes_kept"),
    ] {
        let is_detected = |seed| {
            ALL[0].live(seed, Some(bug), false).violations.iter().any(|violation| violation.starts_with(invariant))
        };
        assert!((1..=300).any(is_detected), "{bug:?} does not violate {invariant}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert_eq!(ALL[1].live(7, None, true), ALL[1].live(7, None, true));
}
