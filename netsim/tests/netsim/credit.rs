//! Cheating on credit does not pay, honest members are not locked out, and each scenario fails without its defence.

use netsim::credit::{find, report};

#[test]
fn scenarios_hold_and_their_controls_fail() {
    let (table, is_good) = report(1..2);
    assert!(is_good, "{table}");
}

#[test]
fn a_seed_replays_exactly() {
    let scenario = find("credit_colludes").unwrap();
    let (lived, _) = scenario.live(7, None, false);
    assert_eq!(lived, netsim::story::live_named(scenario.name, 7, false).unwrap());
    assert!(lived.ends["succeeded"] > 900, "{:?}", lived.ends);
}
