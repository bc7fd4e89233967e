//! Multi-server tasks: all ranks are allocated in one pool at once, or none is.

use super::net::Net;
use super::{submission, task, task_id};
use crate::negotiation::{Input, NegotiationConfig};
use cpi::reason::ReasonCode;
use cpi::resource::Firmness;
use cpi::task::TaskSpec;

/// A task that needs five of eight cores on each of `ranks` servers.
fn gang(ranks: u32) -> TaskSpec {
    let mut spec = task();
    spec.ranks = ranks;
    spec.resources.cpu.milli = 5_000;
    spec
}

/// An origin without servers, and one region per entry of (server count, gang support).
fn regions(servers: &[(u32, bool)]) -> Net {
    let pools: Vec<(u32, u64)> =
        std::iter::once(0).chain(servers.iter().map(|(count, _)| *count)).map(|n| (n, 0)).collect();
    let mut net = Net::of(&pools, NegotiationConfig::default());
    let any = servers.iter().any(|(_, gangs)| *gangs);
    for (node, gangs) in std::iter::once(any).chain(servers.iter().map(|(_, gangs)| *gangs)).enumerate() {
        net.nodes[node].pools[0].gangs = gangs;
        let pools = net.nodes[node].pools.clone();
        net.feed(node, Input::Pools(pools));
    }
    net.gossip();
    net
}

fn submit(net: &mut Net, n: u64, spec: &TaskSpec) -> Option<usize> {
    net.feed(0, Input::Submit(Box::new(submission(n, spec))));
    net.settle();
    net.holder(0, task_id(n))
}

fn free_cores(net: &Net) -> u64 {
    net.provider(1).provider().capacity().free(0, 0).cpu_milli / 1000
}

#[test]
fn pool_without_gangs_is_skipped_or_reported_as_unsupported() {
    let mut net = regions(&[(4, false), (4, true)]);
    assert_eq!(submit(&mut net, 1, &gang(3)), Some(2));
    let mut net = regions(&[(4, false)]);
    assert_eq!(submit(&mut net, 1, &gang(3)), None);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::BackendUnsupported)), "no region can ever run the task");
    assert_eq!(submit(&mut net, 2, &gang(1)), Some(1));
}

#[test]
fn ranks_get_distinct_servers_or_none() {
    let mut net = regions(&[(3, true)]);
    assert_eq!(submit(&mut net, 1, &gang(2)), Some(1));
    let lease = net.nodes[1].disk.leases.values().next().unwrap().clone();
    assert_eq!((lease.quantity.cpu_milli, lease.grant(1).quantity.cpu_milli), (10_000, 5_000));
    assert!(lease.seats.others.len() == 1 && lease.seats.others[0].server != lease.server, "{lease:?}");
    // 14 cores are free, but only one server has five.
    assert_eq!(free_cores(&net), 14);
    assert_eq!(submit(&mut net, 2, &gang(2)), None, "it waits for a second server");
    assert_eq!(free_cores(&net), 14, "the waiting task blocks no server");

    // The free server is reserved for the waiting task, so only a short one may use it.
    let mut short = gang(1);
    short.max_runtime.ms = 60_000;
    assert_eq!(submit(&mut net, 3, &short), Some(1));

    assert_eq!(submit(&mut net, 4, &gang(4)), None);
    assert_eq!(net.end(0, task_id(4)), Some(Some(ReasonCode::ShapeTooLarge)), "there are three servers");
}

#[test]
fn restart_restores_the_servers_of_all_ranks() {
    let mut net = regions(&[(3, true)]);
    assert_eq!(submit(&mut net, 1, &gang(3)), Some(1));
    assert_eq!(free_cores(&net), 9);
    net.crash(1);
    net.start(1);
    assert_eq!(free_cores(&net), 9);
}

#[test]
fn a_run_that_lost_a_server_keeps_the_others() {
    let servers = |net: &mut Net, count: u32| {
        net.nodes[1].pools[0].spec.classes[0].servers = count;
        let pools = net.nodes[1].pools.clone();
        net.feed(1, Input::Pools(pools));
        net.gossip();
    };
    for firmness in [Firmness::Held, Firmness::Estimate] {
        let mut net = regions(&[(3, true)]);
        net.nodes[1].pools[0].spec.firmness = firmness;
        servers(&mut net, 3);
        assert_eq!(submit(&mut net, 1, &gang(3)), Some(1));
        servers(&mut net, 2);
        assert_eq!(free_cores(&net), 6, "two ranks still run on these two");
        servers(&mut net, 3);
        assert_eq!(free_cores(&net), 9);
        servers(&mut net, 2);
        let run = *net.nodes[1].runs.keys().next().expect("it runs");
        net.end_run(1, run);
        assert_eq!(free_cores(&net), 16, "all of it is free again");
    }
}
