//! Runs that have their machines' network share a server only with runs of the same user.

use super::net::Net;
use super::{submission, task_id};
use crate::admission::{Admission, Guest, Pseudonym};
use crate::catalogue::PoolDetails;
use crate::negotiation::{Input, NegotiationConfig, PlatformLimits, Restrictions, RunNotice, SpotTerms, Submission};
use cpi::ids::MemberId;
use cpi::task::TaskDocument;
use cpi::task::job::JobFeatures;
use serde_json::{Value, json};

const ORIGIN: usize = 0;
const PROVIDER: usize = 1;

/// An origin without servers, and a provider with two servers of 8 cores and 2 chips.
fn regions(commit_if: bool) -> Net {
    let mut net = Net::of(&[(0, 0), (2, 2)], NegotiationConfig { commit_if, ..NegotiationConfig::default() });
    for node in [ORIGIN, PROVIDER] {
        net.nodes[node].pools[0].gangs = true;
        net.feed(node, Input::Pools(net.nodes[node].pools.clone()));
    }

    separate_ports(&mut net);
    net
}

fn separate_ports(net: &mut Net) {
    let limits = [("p".to_owned(), PlatformLimits { separates_ports: true, ..PlatformLimits::default() })].into();
    let job_features = [("p".to_owned(), JobFeatures::SPOT)].into();

    net.feed(PROVIDER, Input::Restrict(Restrictions { limits, job_features, ..Restrictions::default() }));
    net.gossip();
}

fn pass(net: &mut Net, seconds: u32) {
    for _ in 0..seconds {
        net.settle();
        net.gossip();
        net.wait(1_000);
    }
    net.settle();
}

/// Submits task `n` at `node` for its `user`, and returns whether the provider has taken it.
fn submit(net: &mut Net, n: u64, node: usize, user: u8, fields: &Value) -> bool {
    let mut document = json!({ "name": "ports", "command": ["/bin/true"] });
    document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let task: TaskDocument = serde_json::from_value(document).unwrap();

    let plain = Submission { document: serde_json::to_vec(&task).unwrap().into(), ..submission(n, &task) };
    let guest = Guest { origin: MemberId(node as u64 + 1), pseudonym: Some(Pseudonym([user; Pseudonym::BYTES])) };
    let admission = Admission { guest: Some(guest), ..plain.inferred_admission() };

    net.feed(node, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..plain })));
    pass(net, 2);
    has_run(net, n)
}

fn has_run(net: &Net, n: u64) -> bool {
    net.nodes[PROVIDER].runs.keys().any(|run| run.task == task_id(n))
}

fn end(net: &mut Net, n: u64) {
    let run = *net.nodes[PROVIDER].runs.keys().find(|run| run.task == task_id(n)).unwrap();
    net.end_run(PROVIDER, run);
    pass(net, 5);
}

fn gang() -> Value {
    json!({ "ranks": 2, "resources": { "cpu": 1 } })
}

fn single() -> Value {
    json!({ "resources": { "cpu": 1 } })
}

#[test]
fn a_guests_gang_shares_its_servers_only_with_its_user_and_with_runs_that_have_their_own_network() {
    let all_chips = json!({ "resources": { "cpu": 1, "chips": { "model": "NVH800S80", "count": 2 } } });
    let neighbours = [
        (ORIGIN, 1, gang(), true),
        (ORIGIN, 2, single(), true),
        (ORIGIN, 2, gang(), false),
        (ORIGIN, 2, all_chips, false),
        (PROVIDER, 1, single(), false),
    ];

    for commit_if in [false, true] {
        for (node, user, fields, may_share) in &neighbours {
            let mut net = regions(commit_if);
            assert!(submit(&mut net, 1, ORIGIN, 1, &gang()));
            assert_eq!(submit(&mut net, 2, *node, *user, fields), *may_share, "{node} {user} {fields}");

            end(&mut net, 1);
            assert!(has_run(&net, 2), "{node} {user} {fields}");
        }
    }
}

#[test]
fn a_restarted_provider_still_knows_whose_ports_are_open() {
    let mut net = regions(true);
    assert!(submit(&mut net, 1, ORIGIN, 1, &gang()));

    let runs = net.nodes[PROVIDER].runs.clone();
    net.crash(PROVIDER);
    net.nodes[PROVIDER].runs = runs;
    net.start(PROVIDER);
    separate_ports(&mut net);

    assert!(submit(&mut net, 2, ORIGIN, 1, &gang()));
    assert!(!submit(&mut net, 3, ORIGIN, 2, &gang()));
}

#[test]
fn the_regions_own_tasks_do_not_starve_a_gang_that_waits() {
    let mut net = regions(true);
    assert!(submit(&mut net, 1, PROVIDER, 1, &single()));
    assert!(!submit(&mut net, 2, ORIGIN, 1, &gang()));

    let longer = json!({ "max_runtime": "5h", "resources": { "cpu": 1 } });
    assert!(!submit(&mut net, 3, PROVIDER, 2, &longer), "both servers are reserved");

    end(&mut net, 1);
    assert!(has_run(&net, 2) && !has_run(&net, 3));
}

#[test]
fn tasks_that_wait_for_ports_do_not_hold_up_one_with_its_own_network() {
    let mut net = regions(true);
    assert!(submit(&mut net, 1, ORIGIN, 1, &gang()));
    assert!(!submit(&mut net, 2, ORIGIN, 2, &gang()));
    pass(&mut net, 700);
    assert!(!submit(&mut net, 3, PROVIDER, 1, &json!({ "max_runtime": "5h", "resources": { "cpu": 1 } })));
    pass(&mut net, 10);

    assert!(submit(&mut net, 4, ORIGIN, 2, &json!({ "max_runtime": "5h", "resources": { "cpu": 1 } })));
}

#[test]
fn a_spot_gang_gives_way_to_a_task_that_could_reach_its_ports() {
    let mut net = regions(true);
    let details = PoolDetails { spot: SpotTerms::new(600, 20_000, 0).ok(), ..PoolDetails::default() };
    net.update(PROVIDER, |machine, _| machine.set_pool_details([("p".to_owned(), details)].into()));

    // The origin learns of spot prices from the provider's catalogue.
    let listing = net.provider(PROVIDER).listing(1, 60_000);
    net.update(ORIGIN, |machine, now| machine.handle_catalogue(now, crate::catalogue::Update::Listed(listing)));

    let spot = json!({ "ranks": 2, "capacity": "spot", "resources": { "cpu": 1 } });
    assert!(submit(&mut net, 1, ORIGIN, 1, &spot));

    // Spot runs give way once the task has its inputs.
    assert!(submit(&mut net, 2, PROVIDER, 1, &single()));
    let own = *net.nodes[PROVIDER].runs.keys().find(|run| run.task == task_id(2)).unwrap();
    net.feed(PROVIDER, Input::Run(own, RunNotice::Staged));

    pass(&mut net, 25);
    assert!(has_run(&net, 2) && !has_run(&net, 1));
}
