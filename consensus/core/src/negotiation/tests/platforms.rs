//! Pools on platforms that have limits, do not start a run, or are down when their node starts.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::{
    Attempt, Cause, Input, NegotiationConfig, PlatformLimits, Restrictions, RunNotice, start_failure,
};
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use cpi::task::TaskSpec;

/// An origin without pools, and `regions` regions that have the pools `names`.
fn net(regions: usize, names: &[&str], commit_if: bool) -> Net {
    let pools: Vec<(u32, u64)> = std::iter::once((0, 0)).chain(std::iter::repeat_n((2, 0), regions)).collect();
    let mut net = Net::of(&pools, NegotiationConfig { commit_if, ..NegotiationConfig::default() });
    net.feed(0, Input::Pools(Vec::new()));
    for node in 1..=regions {
        let mut pools = vec![net.nodes[node].pools[0].clone(); names.len()];
        for (pool, name) in pools.iter_mut().zip(names) {
            (pool.spec.name, pool.images, pool.gangs) = ((*name).to_owned(), true, true);
        }
        net.nodes[node].pools.clone_from(&pools);
        net.feed(node, Input::Pools(pools));
    }
    net.gossip();
    net
}

fn limit(net: &mut Net, node: usize, limits: PlatformLimits) {
    let limits = [("p".to_owned(), limits)].into();
    net.feed(node, Input::Restrict(Restrictions { limits, ..Restrictions::default() }));
}

/// Lets `seconds` pass, and returns the region and the pool that the first task is bound to.
fn placed_after(net: &mut Net, seconds: u32) -> Option<(usize, String)> {
    for _ in 0..seconds {
        net.settle();
        net.gossip();
        net.settle();
        net.wait(1_000);
    }
    net.settle();
    let pool = net.nodes[0].disk.custody[&task_id(1)].binding.as_ref()?.target.pool.to_string();
    Some((net.holder(0, task_id(1))?, pool))
}

fn submit(net: &mut Net, spec: &TaskSpec) -> Option<(usize, String)> {
    net.feed(0, Input::Submit(Box::new(submission(1, spec))));
    placed_after(net, 2)
}

/// Each kind of limit, with a task that exceeds it and a text of the refusal.
fn cases() -> [(PlatformLimits, TaskSpec, &'static str); 4] {
    let none = PlatformLimits::default;
    let entry_point = TaskSpec { command: Vec::new(), image: Some("busybox".to_owned()), ..task() };
    [
        (PlatformLimits { runtime_ms_max: Some(2_940_000), ..none() }, task(), "at most 49m, but the task's is 1h"),
        (
            PlatformLimits { ranks_max: Some(1), ..none() },
            TaskSpec { ranks: 2, ..task() },
            "at most 1, but the task has 2",
        ),
        (PlatformLimits { needs_command: true, ..none() }, entry_point, "needs a command"),
        (unisolated(), task(), "cannot isolate another region's task: no firewall"),
    ]
}

fn unisolated() -> PlatformLimits {
    PlatformLimits { unisolated: Some("no firewall".to_owned()), ..PlatformLimits::default() }
}

#[test]
fn a_pool_that_cannot_isolate_takes_a_guest_that_accepts_that() {
    for commit_if in [false, true] {
        let mut net = net(1, &["p"], commit_if);
        limit(&mut net, 1, unisolated());

        let mut spec = task();
        spec.placement.accept_unisolated = vec!["dalian".parse().unwrap()];
        assert_eq!(submit(&mut net, &spec), Some((1, "p".to_owned())));
    }
}

#[test]
fn a_task_over_a_limit_gets_no_offer_and_fails_if_no_other_pool_exists() {
    for commit_if in [false, true] {
        for (limits, spec, expected) in cases() {
            let mut two = net(2, &["p"], commit_if);
            limit(&mut two, 1, limits.clone());
            assert_eq!(submit(&mut two, &spec), Some((2, "p".to_owned())), "{expected}");
            assert_eq!(two.provider(1).provider().stats().offers, 0);

            let mut alone = net(1, &["p"], commit_if);
            limit(&mut alone, 1, limits);
            assert_eq!(submit(&mut alone, &spec), None);
            let end = alone.nodes[0].disk.custody[&task_id(1)].end.clone().expect("the task has ended");
            let detail = end.reason.clone().unwrap().detail;
            assert!(detail.starts_with("limit of pool p: ") && detail.contains(expected), "{detail}");
        }
    }
}

#[test]
fn a_task_that_the_cheapest_pool_refuses_runs_in_a_more_expensive_one() {
    let mut net = net(1, &["p", "q"], true);
    net.nodes[1].pools[1].spec.price.cpu_core_hour_micro *= 5;
    net.feed(1, Input::Pools(net.nodes[1].pools.clone()));
    limit(&mut net, 1, unisolated());
    net.gossip();

    assert_eq!(submit(&mut net, &task()), Some((1, "q".to_owned())));
}

#[test]
fn a_refused_task_does_not_wait_for_a_pool_that_its_filter_excludes() {
    const IDENTIFIER: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";
    let mut net = net(1, &["p", "q"], true);

    // A filter matches only pools that have an identifier.
    let cpi = Cpi::parse(IDENTIFIER).unwrap();
    net.nodes[1].pools[0].spec.identifiers = vec![IDENTIFIER.to_owned()];
    net.feed(1, Input::Pools(net.nodes[1].pools.clone()));
    net.feed(0, Input::Identifiers { member: MemberId(2), identifiers: vec![(cpi.stable_key(), cpi)] });
    limit(&mut net, 1, unisolated());
    net.gossip();

    let mut spec = task();
    spec.placement.filter = Some("pool = p".to_owned());
    assert_eq!((submit(&mut net, &spec), net.end(0, task_id(1))), (None, None));

    assert_eq!(placed_after(&mut net, 70), None);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::BackendUnsupported)));
}

#[test]
fn a_pool_is_asked_again_some_minutes_after_its_lasting_refusal() {
    let mut net = net(1, &["p", "q"], true);
    net.make_manual(1, 0);
    net.feed(1, Input::Restrict(Restrictions::default()));
    net.feed(1, Input::Cordon { pool: "q".to_owned(), cordoned: true });
    net.gossip();
    assert_eq!(submit(&mut net, &task()), Some((1, "p".to_owned())));

    let fence = net.nodes[0].disk.custody[&task_id(1)].fence;
    let refused = RunNotice::not_started(start_failure("p", ReasonCode::NotPermitted.into()), Cause::StartFailure);
    net.feed(1, Input::Run(Attempt { task: task_id(1), fence }, refused));

    assert_eq!(placed_after(&mut net, 300), None);
    assert_eq!(placed_after(&mut net, 100), Some((1, "p".to_owned())));
}

#[test]
fn a_task_at_the_limits_is_accepted() {
    let mut net = net(1, &["p"], false);
    let (runtime_ms_max, ranks_max) = (Some(3_600_000), Some(1));
    let chip_amounts = [("s".to_owned(), [1000].into())].into();
    limit(
        &mut net,
        1,
        PlatformLimits { runtime_ms_max, ranks_max, needs_command: true, chip_amounts, ..PlatformLimits::default() },
    );
    assert!(submit(&mut net, &TaskSpec { image: Some("busybox".to_owned()), ..task() }).is_some());
}

#[test]
fn a_task_over_a_limit_waits_for_a_closed_pool_without_it() {
    let mut net = net(1, &["p", "q"], true);
    limit(&mut net, 1, PlatformLimits { runtime_ms_max: Some(1), ..PlatformLimits::default() });
    net.feed(1, Input::Cordon { pool: "q".to_owned(), cordoned: true });
    net.gossip();
    assert_eq!((submit(&mut net, &task()), net.end(0, task_id(1))), (None, None));
    net.feed(1, Input::Cordon { pool: "q".to_owned(), cordoned: false });
    assert_eq!(placed_after(&mut net, 16), Some((1, "q".to_owned())));
}

#[test]
fn a_task_that_did_not_start_goes_to_the_regions_other_pool() {
    let mut net = net(1, &["p", "q"], true);
    // The simulated executor of a manual pool starts nothing.
    net.make_manual(1, 0);
    net.feed(1, Input::Restrict(Restrictions::default()));
    net.gossip();
    let mut spec = task();
    spec.retry.max_attempts = 1;
    let (_, first) = submit(&mut net, &spec).unwrap();
    let run = *net.nodes[1].runs.keys().next().unwrap();
    net.feed(
        1,
        Input::Run(
            run,
            RunNotice::not_started(start_failure(&first, ReasonCode::NoCapacityNow.into()), Cause::StartFailure),
        ),
    );
    let (_, second) = placed_after(&mut net, 3).expect("it is placed again");
    assert_ne!(first, second);
}

#[test]
fn a_task_waits_for_a_pool_whose_servers_are_not_known_yet() {
    let mut net = net(1, &["p"], true);
    let (known, mut unknown) = (net.nodes[1].pools.clone(), net.nodes[1].pools.clone());
    unknown[0].spec.classes.clear();
    net.feed(1, Input::Pools(unknown));
    net.feed(1, Input::Restrict(Restrictions { awaited_pools: ["p".to_owned()].into(), ..Restrictions::default() }));
    net.gossip();
    assert_eq!((submit(&mut net, &task()), net.end(0, task_id(1))), (None, None));
    let refusals = &net.nodes[0].disk.decisions.last().expect("a decision").refusals;
    assert!(refusals.iter().any(|refused| refused.reason.code == ReasonCode::AdapterDown), "{refusals:?}");
    net.feed(1, Input::Pools(known));
    net.feed(1, Input::Restrict(Restrictions::default()));
    assert!(placed_after(&mut net, 2).is_some());
}

#[test]
fn a_task_without_chips_prefers_a_class_without_chips() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut mixed = super::pool(2, 8);
    let mut plain = super::pool(2, 0).spec.classes.remove(0);
    plain.name = "without".to_owned();
    mixed.spec.classes.push(plain);
    net.feed(1, Input::Pools(vec![mixed]));
    net.gossip();
    for n in 1..=4 {
        net.feed(0, Input::Submit(Box::new(submission(n, &task()))));
        net.settle();
    }
    let classes: Vec<&str> = net.nodes[1].disk.leases.values().map(|lease| &*lease.target.class).collect();
    assert_eq!(classes, ["without"; 4]);
}

#[test]
fn a_task_goes_to_the_class_that_can_allocate_its_chips() {
    for (milli, expected) in [(1000, Some("whole")), (143, Some("s")), (500, None)] {
        let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
        let mut mixed = super::pool(1, 4);
        let mut whole = super::pool(1, 8).spec.classes.remove(0);
        whole.name = "whole".to_owned();
        mixed.spec.classes.push(whole);
        net.feed(1, Input::Pools(vec![mixed]));
        let chip_amounts = [("s".to_owned(), [143, 286].into()), ("whole".to_owned(), [1000, 2000].into())].into();
        limit(&mut net, 1, PlatformLimits { chip_amounts, ..PlatformLimits::default() });
        net.gossip();
        submit(&mut net, &if milli == 1000 { super::chips(Some(1), None) } else { super::chips(None, Some(milli)) });
        assert_eq!(net.nodes[1].disk.leases.values().next().map(|lease| &*lease.target.class), expected);
        if expected.is_none() {
            let end = net.nodes[0].disk.custody[&task_id(1)].end.clone().expect("the task has ended");
            let detail = end.reason.clone().unwrap().detail;
            assert!(detail.contains("cannot allocate 0.5 chips; the nearest amount is"), "{detail}");
        }
    }
}
