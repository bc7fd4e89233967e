//! Placement constraints and preferences: filters, objectives, affinity and spread.

use super::net::Net;
use super::{pool, submission, task, task_id};
use crate::admission::{Admission, TaskKind};
use crate::negotiation::*;
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use cpi::resource::PoolSpec;
use cpi::task::{Objective, TaskSpec};
use serde_json::json;

const PREFIX: &str = "cpi:1:C91110108MA00CP019A-GI6450-";
const POOL: &str = "A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400";

/// An origin without servers, and two regions that differ in price and in the city of their pool's identifier: G110100
/// for the first, G210200 for the second.
fn two_cities(core_hour_micro: [u64; 2]) -> Net {
    two_pools(|at, pool| pool.price.cpu_core_hour_micro = core_hour_micro[at])
}

/// The same, with each pool adjusted by `change`.
fn two_pools(change: impl Fn(usize, &mut PoolSpec)) -> Net {
    let mut net = Net::of(&[(0, 0), (8, 0), (8, 0)], NegotiationConfig::default());
    for (index, city) in [(1, "G110100"), (2, "G210200")] {
        let cpi = Cpi::seal(&format!("{PREFIX}{city}-{POOL}")).unwrap();
        let mut own = pool(8, 0);
        own.spec.identifiers = vec![cpi.as_str().to_owned()];
        change(index - 1, &mut own.spec);
        net.feed(index, Input::Pools(vec![own]));
        let member = MemberId(index as u64 + 1);
        net.feed(0, Input::Identifiers { member, identifiers: vec![(cpi.stable_key(), cpi)] });
    }
    net.gossip();
    net
}

fn spec_with_placement(placement: serde_json::Value) -> TaskSpec {
    TaskSpec { placement: serde_json::from_value(placement).unwrap(), ..task() }
}

/// Submits a task and returns the region that it is bound to.
fn placed(net: &mut Net, n: u64, spec: &TaskSpec) -> Option<usize> {
    net.feed(0, Input::Submit(Box::new(submission(n, spec))));
    net.settle();
    net.holder(0, task_id(n))
}

#[test]
fn prefix_or_filter_overrides_price_and_latency() {
    let mut net = two_cities([100_000, 400_000]);
    net.feed(0, Input::Rtt { member: MemberId(3), rtt_ms: Some(200) });
    assert_eq!(placed(&mut net, 1, &task()), Some(1), "without preferences the cheap and near one wins");
    let prefix = spec_with_placement(json!({ "prefix": format!("{PREFIX}G210200") }));
    assert_eq!(placed(&mut net, 2, &prefix), Some(2));
    let filter = spec_with_placement(json!({ "filter": "city = G210200" }));
    assert_eq!(placed(&mut net, 3, &filter), Some(2));
}

#[test]
fn a_bound_on_carbon_holds_and_the_objective_prefers_clean_power() {
    let mut net = two_pools(|at, pool| {
        pool.price.cpu_core_hour_micro = [100_000, 400_000][at];
        pool.carbon_g_per_kwh = Some([600, 60][at]);
    });
    assert_eq!(placed(&mut net, 1, &task()), Some(1), "by default the price weighs more");
    let bounded = spec_with_placement(json!({ "filter": "carbon <= 100" }));
    assert_eq!(placed(&mut net, 2, &bounded), Some(2));
    let clean = TaskSpec { objective: Objective::Carbon, ..task() };
    assert_eq!(placed(&mut net, 3, &clean), Some(2));
    let impossible = spec_with_placement(json!({ "filter": "carbon <= 10" }));
    assert_eq!(placed(&mut net, 4, &impossible), None);
}

#[test]
fn signals_affect_ranking_and_survive_a_pool_update() {
    let mut net = two_cities([100_000, 400_000]);
    assert_eq!(placed(&mut net, 1, &task()), Some(1));
    let expensive = Signal { cpu_core_hour_micro: Some(900_000), ..Signal::default() };
    let dirty = Signal { carbon_g_per_kwh: Some(650), ..Signal::default() };
    for signal in [expensive, dirty] {
        net.feed(1, Input::Signal { pool: "p".to_owned(), signal });
    }
    net.gossip();
    assert_eq!(placed(&mut net, 2, &task()), Some(2));
    let pools = net.nodes[1].pools.clone();
    net.feed(1, Input::Pools(pools));
    let listed = net.provider(1).digest(99, 1_000).pools.remove(0);
    assert_eq!((listed.price.cpu_core_hour_micro, listed.carbon_g_per_kwh), (900_000, Some(650)));
}

#[test]
fn a_positive_affinity_draws_tasks_and_a_negative_one_drives_them_away() {
    for (weight, holder) in [(100, 2), (-100, 1)] {
        let mut net = two_cities([200_000; 2]);
        let spec = spec_with_placement(json!({ "affinity": [{ "filter": "city = G210200", "weight": weight }] }));
        for n in 1..=5 {
            assert_eq!(placed(&mut net, n, &spec), Some(holder), "task {n} with weight {weight}");
        }
    }
}

fn shard(n: u64) -> TaskSpec {
    TaskSpec { env: [("SHARD".to_owned(), n.to_string())].into(), ..spec_with_placement(json!({ "spread": "SHARD" })) }
}

#[test]
fn the_second_task_of_a_spread_goes_elsewhere() {
    let mut net = two_cities([200_000; 2]);
    for pair in 1..=6_u64 {
        let spec = shard(pair);
        let mut holders = [placed(&mut net, 2 * pair, &spec), placed(&mut net, 2 * pair + 1, &spec)];
        holders.sort_unstable();
        assert_eq!(holders, [Some(1), Some(2)], "pair {pair}");
    }
}

#[test]
fn tasks_of_a_spread_that_come_together_go_apart() {
    let mut net = two_cities([200_000; 2]);
    for n in 0..24 {
        net.feed(0, Input::Submit(Box::new(submission(n, &shard(n % 12)))));
    }
    net.settle();
    for n in 0..12 {
        assert_ne!(net.holder(0, task_id(n)).unwrap(), net.holder(0, task_id(n + 12)).unwrap(), "shard {n}");
    }
}

#[test]
fn a_spread_outlasts_the_origins_restart() {
    let mut net = two_cities([200_000; 2]);
    let first: Vec<usize> = (0..12).map(|n| placed(&mut net, n, &shard(n)).unwrap()).collect();
    net.crash(0);
    net.start(0);
    // Its tasks resume once their new epoch is on disk.
    net.settle();
    net.gossip();
    for (n, first) in (0..).zip(first) {
        assert_ne!(placed(&mut net, n + 12, &shard(n)).unwrap(), first, "shard {n}");
    }
}

/// Submits small replicas of one service together. Returns how many each used server of node 1 then has, fewest first.
fn add_replicas(net: &mut Net, numbers: std::ops::Range<u64>) -> Vec<usize> {
    for n in numbers {
        let document = json!({
            "name": format!("qwen-{n}"),
            "command": ["serve"],
            "resources": { "cpu": "1" },
            "env": { "PORT": "29000", "SERVICE_VERSION": "qwen:1", "SERVICE_REPLICA": n.to_string() },
        });
        let document = bytes::Bytes::from(document.to_string());
        let spec = read_document(&document).unwrap().spec;
        let submission = Submission { document, ..submission(n, &spec) };

        let kind = TaskKind::Replica { service: "qwen".to_owned(), version: 1, has_own_network: false };
        let admission = Admission { kind, ..submission.inferred_admission() };
        net.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..submission })));
    }
    net.settle();

    let on_server = |server: u32| net.nodes[1].disk.leases.values().filter(|lease| lease.server == server).count();
    let mut counts: Vec<usize> = (0..8).map(on_server).filter(|count| *count > 0).collect();
    counts.sort_unstable();
    counts
}

#[test]
fn replicas_take_three_servers_and_leave_the_others_whole() {
    let mut net = Net::of(&[(0, 0), (8, 0)], NegotiationConfig::default());
    assert_eq!(add_replicas(&mut net, 0..2), [1, 1]);

    net.crash(1);
    net.start(1);
    net.settle();
    net.gossip();
    assert_eq!(add_replicas(&mut net, 2..3), [1, 1, 1]);
    assert_eq!(add_replicas(&mut net, 3..6), [2, 2, 2]);
}

#[test]
fn replicas_are_kept_apart_in_offers_too() {
    let mut net = two_cities([200_000; 2]);
    let counts = add_replicas(&mut net, 0..8);
    assert_eq!(counts.len(), 3, "{counts:?}");
}

#[test]
fn replicas_share_the_only_server() {
    let mut net = Net::of(&[(0, 0), (1, 0)], NegotiationConfig::default());
    assert_eq!(add_replicas(&mut net, 0..3), [3]);
}
