//! The first reason shown to users must name the cause in at least 28 of 30 fault scenarios.

use netsim::mishaps::{NAMED_MIN, all, report};
use std::collections::BTreeSet;

#[test]
fn known_causes_are_reported_correctly() {
    let names: BTreeSet<&str> = all().iter().map(|fault| fault.name).collect();
    assert_eq!(names.len(), 30);
    for seed in 1..=3 {
        let (lines, right) = report(seed);
        assert!(right >= NAMED_MIN, "seed {seed}: {right} of 30\n{lines}");
    }
}
