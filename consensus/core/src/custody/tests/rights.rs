//! Who may cancel a task, and who may become its custodian.

use super::*;
use cpi::reason::ReasonCode;

/// Restarts node 0 with a list of allowed custodians.
fn allow(net: &mut Net, regions: &[&str]) {
    net.config.regions = regions.iter().map(|name| name.parse().expect("a region's name")).collect();
    net.crash(0);
    net.restart(0);
    net.config.regions.clear();
}

#[test]
fn a_custodian_cancels_only_a_task_that_it_has_adopted() {
    let mut net = Net::of(12, 4);
    let task = net.submit(0, 1, &[]);
    net.run_for(200);
    let other = net.custodians(0, task)[1];
    let cancel = || Input::Cancel { task, by: somebody() };
    net.feed(other, cancel());
    // A faulty custodian forwards the request.
    net.transmit(other, Net::member(0), Message::Cancel { task, by: somebody() });
    net.run_for(200);
    assert_eq!(net.nodes[0].working[&task].cancel, None);
    net.crash(0);
    assert!(net.run_until(60_000, |net| !net.holders(task).is_empty()));
    let adopter = net.holders(task)[0];
    net.feed(adopter, cancel());
    assert!(net.nodes[adopter].working[&task].cancel.is_some());
}

#[test]
fn only_listed_regions_are_chosen_and_too_few_are_an_error() {
    let mut net = Net::of(13, 5);
    for listed in [["r1", "r2"], ["r3", "r4"]] {
        allow(&mut net, &listed);
        let mut chosen = net.nodes[0].machine.as_ref().expect("it runs").choose(&[], None);
        chosen.sort_unstable();
        let names: Vec<String> = chosen[1..].iter().map(|member| format!("r{}", member.0 - 1)).collect();
        assert_eq!(names, listed);
    }
    // r3 is in Germany.
    let (machine, china) = (net.nodes[0].machine.as_ref().expect("it runs"), ["CN".to_owned()]);
    assert_eq!(machine.check_allowed(&[], None), Ok(()));
    assert_eq!(machine.check_allowed(&china, None).map_err(|reason| reason.code), Err(ReasonCode::PolicyRefused));
    assert_eq!(machine.check_allowed(&china, Some(Durability::Local)), Ok(()));
}

#[test]
fn an_adopter_replaces_the_lost_origin_only_with_a_listed_region() {
    for (listed, expected) in [(&["r1", "r2"][..], [0, 1, 2]), (&["r1", "r2", "r4"][..], [1, 2, 4])] {
        let mut net = Net::of(14, 5);
        allow(&mut net, listed);
        let task = net.submit(0, 1, &[]);
        net.run_for(200);
        net.destroy(0);
        // The list must be on the custodians' disks.
        for node in 1..5 {
            net.crash(node);
            net.restart(node);
        }
        net.run_for(net.config.replace_after_ms + 60_000);
        let mut custodians = net.custodians(net.holders(task)[0], task);
        custodians.sort_unstable();
        assert_eq!(custodians, expected);
        assert!(
            custodians.iter().all(|node| *node == 0 || net.nodes[*node].disk.allowed.contains_key(&Net::member(0)))
        );
    }
}

#[test]
fn a_list_that_the_origin_removes_is_forgotten() {
    let mut net = Net::of(15, 5);
    allow(&mut net, &["r1", "r2"]);
    net.submit(0, 1, &[]);
    net.run_for(10_000);
    assert!(!net.nodes[1].disk.allowed.is_empty());
    allow(&mut net, &[]);
    net.run_for(10_000);
    assert!(net.nodes[1].disk.allowed.is_empty());
}

pub(super) fn somebody() -> crate::negotiation::Canceller {
    crate::negotiation::Canceller { principal: "somebody".into(), member: None, is_budget: false }
}
