//! A task fails for lack of candidates only by digests that their regions have confirmed since its submission.

use super::net::Net;
use super::{chips, pool, submission, task_id};
use crate::negotiation::{Input, NegotiationConfig};
use cpi::reason::ReasonCode;

/// Two regions without chips.
fn regions() -> Net {
    Net::of(&[(1, 0), (1, 0)], NegotiationConfig::default())
}

fn submit_for_chips(net: &mut Net, n: u64) {
    net.feed(0, Input::Submit(Box::new(submission(n, &chips(Some(1), None)))));
    net.settle();
}

fn pass(net: &mut Net, seconds: u64) {
    for _ in 0..seconds {
        net.wait(1_000);
        net.settle();
    }
}

#[test]
fn a_task_waits_for_the_digest_of_servers_that_have_just_joined() {
    for provider in [0, 1] {
        let mut net = regions();
        submit_for_chips(&mut net, 1);
        assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::ChipUnavailable)), "current digests cost no wait");

        // The confirmations for the first task do not count for the second.
        net.feed(provider, Input::Pools(vec![pool(1, 8)]));
        submit_for_chips(&mut net, 2);
        pass(&mut net, 5);
        assert_eq!(net.end(0, task_id(2)), None);

        net.gossip();
        pass(&mut net, 3);
        assert_eq!(net.holder(0, task_id(2)), Some(provider));
    }
}

#[test]
fn a_lost_request_is_repeated() {
    let mut net = regions();
    net.delivers_notices = false;
    submit_for_chips(&mut net, 1);
    pass(&mut net, 5);
    assert_eq!(net.end(0, task_id(1)), None);

    net.delivers_notices = true;
    pass(&mut net, 3);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::ChipUnavailable)));
}

#[test]
fn a_region_that_never_replies_only_delays_the_failure() {
    let mut net = regions();
    net.delivers_notices = false;
    submit_for_chips(&mut net, 1);

    pass(&mut net, 33);
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::ChipUnavailable)));
    assert_eq!(net.nodes[0].disk.decisions.len(), 1);
}

#[test]
fn a_task_can_be_cancelled_while_it_waits_for_confirmations() {
    let mut net = regions();
    net.delivers_notices = false;
    submit_for_chips(&mut net, 1);

    net.feed(0, Input::Cancel { task: task_id(1), principal: "tester".to_owned() });
    net.settle();
    assert_eq!(net.end(0, task_id(1)), Some(Some(ReasonCode::Cancelled)));
}
