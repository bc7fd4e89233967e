//! Scenarios with origin and provider: counter-offers, timeouts, crashes and lost regions.

use super::net::Net;
use super::{chips, submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use cpi::task::TaskSpec;
use cpi::units::DurationText;
use std::sync::Arc;

fn submit(net: &mut Net, n: u64, spec: &cpi::task::TaskSpec) {
    net.feed(0, Input::Submit(Box::new(submission(n, spec))));
}

#[test]
fn provider_counter_offers_another_variant() {
    let mut net = Net::of(&[(0, 0), (1, 2)], NegotiationConfig::default());
    // Both chips are taken, which the origin's digest does not show yet.
    net.feed(1, Input::Submit(Box::new(submission(9, &chips(Some(2), None)))));
    net.settle();
    let mut spec = chips(Some(1), None);
    let variant = serde_json::json!({ "name": "plain", "resources": { "cpu": 1 } });
    spec.variants.push(serde_json::from_value(variant).unwrap());
    // Ask only for the variant with chips, as a stale digest would suggest.
    let one = submission(1, &spec);
    let ask = Ask {
        task: one.task,
        fence: cpi::ids::Fence { epoch: cpi::ids::Epoch { counter: 1, member: MemberId(1) }, attempt: 1 },
        need: one.need,
        targets: vec![Target { variant: 0, pool: "p".into(), class: "s".into() }],
        limits: Limits::default(),
        mode: AskMode::Quote,
        ttl_ms: 1_000,
        round: 1,
        document: None,
        custodians: Vec::new(),
        details: Default::default(),
    };
    net.feed(1, Input::Message { from: MemberId(1), message: Message::Ask(Box::new(ask)) });
    let decline = net.mail.iter().find_map(|(.., m)| match m {
        Message::Decline(d) => Some(d.clone()),
        _ => None,
    });
    let Some(Counter::Less { target }) = decline.unwrap().counter else { panic!("no other way was proposed") };
    assert_eq!(target.variant, 1);
}

#[test]
fn a_region_cannot_propose_a_pool_that_the_task_rules_out() {
    const TEXT: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";
    let mut net = Net::of(&[(0, 0), (1, 2)], NegotiationConfig::default());
    let (mut wanted, mut other) = (super::pool(1, 2), super::pool(1, 2));
    wanted.spec.identifiers = vec![TEXT.to_owned()];
    other.spec.name = "other".to_owned();
    net.feed(1, Input::Pools(vec![wanted, other]));
    let cpi = cpi::identifier::Cpi::parse(TEXT).unwrap();
    net.feed(0, Input::Identifiers { member: MemberId(2), identifiers: vec![(cpi.stable_key(), cpi)] });
    net.gossip();
    let empty = net.provider(1).digest(50, 60_000);
    let mut spec = chips(Some(2), None);
    spec.placement.filter = Some("pool = p".to_owned());
    submit(&mut net, 1, &spec);
    net.settle();
    assert_eq!(net.holder(0, task_id(1)), Some(1));
    // A stale digest shows the capacity as free. The region's other pool has the same chips.
    net.feed(0, Input::Digest(Arc::new(empty)));
    submit(&mut net, 2, &spec);
    assert!(net.mail.iter().any(|(.., m)| matches!(m, Message::Ask(_))), "it is asked");
    net.settle();
    assert_eq!(net.holder(0, task_id(2)), None);
}

#[test]
fn provider_refuses_a_document_that_exceeds_its_need() {
    let changes: [fn(&mut TaskSpec); 5] = [
        |_| {},
        |spec| spec.max_runtime = DurationText::from_secs(30 * 86_400),
        |spec| spec.image = Some("registry/tool:1".to_owned()),
        |spec| {
            let file = serde_json::json!({ "path": "data", "size_bytes": 1_u64 << 40 });
            spec.inputs.push(serde_json::from_value(file).unwrap());
        },
        |spec| {
            let volume = serde_json::json!({ "name": "spill", "size": 1_u64 << 40, "path": "spill" });
            spec.volumes.push(serde_json::from_value(volume).unwrap());
        },
    ];
    for hold in [false, true] {
        let mut net = Net::of(&[(0, 0), (8, 0)], NegotiationConfig::default());
        for (n, change) in (1..).zip(changes) {
            let judged = submission(n, &task());
            let mut spec = task();
            change(&mut spec);
            let document = submission(n, &spec).document;
            let fence = cpi::ids::Fence { epoch: cpi::ids::Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
            let target = Target { variant: 0, pool: "p".into(), class: "s".into() };
            let ask = Ask {
                task: judged.task,
                fence,
                need: judged.need.clone(),
                targets: vec![target.clone()],
                limits: Limits::default(),
                mode: if hold { AskMode::Hold { ttl_ms: 3_000 } } else { AskMode::CommitIf },
                ttl_ms: 1_000,
                round: 1,
                document: (!hold).then(|| document.clone()),
                custodians: Vec::new(),
                details: Default::default(),
            };
            net.feed(1, Input::Message { from: MemberId(1), message: Message::Ask(Box::new(ask)) });
            if let Some((.., Message::Offer(offer))) = net.mail.pop() {
                let award = Award {
                    task: judged.task,
                    fence,
                    offer: offer.offer,
                    incarnation: offer.incarnation,
                    target,
                    need: judged.need,
                    limits: Limits::default(),
                    document,
                    custodians: Vec::new(),
                    min_release: Default::default(),
                    profile: Default::default(),
                };
                net.feed(1, Input::Message { from: MemberId(1), message: Message::Award(Box::new(award)) });
            }
        }
        let provider = net.provider(1).provider();
        assert_eq!((provider.leases().count(), provider.holds()), (1, 0), "only the first carries the need");
        assert_eq!(provider.stats().declines.get(&ReasonCode::InvalidTask), Some(&4));
    }
}

#[test]
fn declined_task_gets_a_position_and_a_start_interval() {
    let mut net = Net::of(&[(0, 0), (1, 2)], NegotiationConfig::default());
    let empty = net.provider(1).digest(50, 60_000);
    submit(&mut net, 1, &chips(Some(2), None));
    net.settle();
    for n in 2..=3 {
        // A stale digest shows the capacity as free.
        net.feed(0, Input::Digest(Arc::new(Digest { sequence: 50 + n, ..empty.clone() })));
        submit(&mut net, n, &chips(Some(2), None));
    }
    let mut later = Vec::new();
    while !net.mail.is_empty() {
        if let (.., Message::Decline(d)) = &net.mail[0]
            && let Some(Counter::Later { position, low_ms, high_ms }) = d.counter
        {
            later.push(position);
            assert!(low_ms <= high_ms);
        }
        net.deliver(0, false);
    }
    assert!(!later.is_empty());
    let waiting = submission(3, &chips(Some(2), None)).task;
    let place = net.provider(0).queue_place(waiting).expect("it waits");
    assert!(place.expected.is_some(), "the limit of the run gives an estimate");
}

#[test]
fn unresponsive_region_costs_one_timeout_and_is_skipped_after_three() {
    let config = NegotiationConfig { own_permille: 1, ..NegotiationConfig::default() };
    let mut net = Net::of(&[(0, 0), (2, 0), (2, 0)], config);
    let mut wasted_asks = 0;
    for n in 1..=12 {
        submit(&mut net, n, &task());
        for _ in 0..8 {
            wasted_asks += net.mail.iter().filter(|(_, to, m)| *to == 1 && matches!(m, Message::Ask(_))).count();
            net.mail.retain(|(from, to, _)| *from != 1 && *to != 1);
            net.settle();
            if net.holder(0, task_id(n)).is_some() {
                break;
            }
            // The ask deadline plus the grace period for a sync.
            net.wait(700);
        }
        assert_eq!(net.holder(0, task_id(n)), Some(2), "task {n}");
        let run = *net.nodes[2].runs.keys().next().unwrap();
        net.end_run(2, run);
        net.settle();
        net.gossip();
    }
    assert!(wasted_asks <= 4, "asked {wasted_asks} times");
}

#[test]
fn a_provider_whose_process_is_killed_finds_its_runs_and_keeps_their_leases() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    submit(&mut net, 1, &task());
    net.settle();
    let attempt = *net.nodes[1].runs.keys().next().unwrap();
    net.crash(1);
    net.mail.clear();
    net.wait(8_000);
    net.start(1);
    net.wait(300);
    net.settle();
    assert_eq!(net.provider(1).provider().leases().count(), 1);
    assert_eq!(net.provider(1).provider().capacity().free(0, 0).cpu_milli, 15_000);
    // Run far beyond the original lease: it is renewed and the task is not placed again.
    for _ in 0..10 {
        net.wait(10_000);
        net.settle();
    }
    assert_eq!(net.nodes[0].disk.custody[&task_id(1)].runs, 1);
    net.end_run(1, attempt);
    net.come_to_rest();
    assert_eq!(net.end(0, task_id(1)), Some(None));
}

#[test]
fn a_provider_that_never_comes_back_loses_its_run_to_another_region() {
    let mut net = Net::of(&[(0, 0), (2, 0), (2, 0)], NegotiationConfig::default());
    let mut spec = task();
    spec.retry.max_attempts = 3;
    submit(&mut net, 1, &spec);
    net.settle();
    let first = net.holder(0, task_id(1)).unwrap();
    net.crash(first);
    for _ in 0..12 {
        net.mail.retain(|(from, to, _)| *from != first && *to != first);
        net.settle();
        net.wait(5_000);
    }
    net.mail.retain(|(from, to, _)| *from != first && *to != first);
    net.settle();
    let second = net.holder(0, task_id(1)).expect("it was placed again");
    assert_ne!(first, second);
    // After its restart, the first provider learns that its run is superseded and stops it.
    net.start(first);
    net.wait(300);
    net.settle();
    assert!(net.nodes[first].runs.is_empty(), "the superseded run goes on");
    net.come_to_rest();
}

#[test]
fn offer_reports_the_measured_start_delay() {
    assert!(offered_delay_ms(0) > 0);
}

#[test]
fn the_transfer_of_an_earlier_runs_inputs_is_no_start_delay() {
    assert_eq!(offered_delay_ms(3_000), offered_delay_ms(0));
}

/// The delay that a provider offers after a run that waited `transfer_ms` for its inputs.
fn offered_delay_ms(transfer_ms: u64) -> u64 {
    let config = NegotiationConfig { commit_if: false, ..NegotiationConfig::default() };
    let mut net = Net::of(&[(0, 0), (4, 0)], config);
    let start_in = |net: &mut Net, n: u64| {
        submit(net, n, &task());
        net.deliver(0, false);
        let found = net.mail.iter().find_map(|(.., m)| match m {
            Message::Offer(offer) => Some(offer.start_in_ms),
            _ => None,
        });
        net.settle();
        found.expect("it offers")
    };
    assert_eq!(start_in(&mut net, 1), 0);
    // A backend that takes two seconds from the order to the running program.
    let attempt = *net.nodes[1].runs.keys().next().unwrap();
    let slow = Attempt { task: task_id(2), ..attempt };
    submit(&mut net, 2, &task());
    net.deliver(0, false);
    net.deliver(0, false);
    net.deliver(0, false);
    let _ = slow;
    let now = net.now();
    let provider = net.nodes[1].machine.as_mut().unwrap();
    provider.handle(now, Input::Message { from: MemberId(1), message: Message::Bound(slow) });
    while provider.poll_action().is_some() {}

    net.now_ms += transfer_ms;
    net.feed(1, Input::Run(slow, RunNotice::Staged));
    net.now_ms += 2_000;
    net.feed(1, Input::Run(slow, RunNotice::Started));
    net.settle();
    start_in(&mut net, 3)
}

#[test]
fn ended_task_is_not_counted_as_superseded() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    submit(&mut net, 1, &task());
    net.settle();
    net.come_to_rest();
    assert_eq!(net.end(0, task_id(1)), Some(None));
    let stats = net.provider(0).custodian().stats();
    assert_eq!((stats.held, stats.superseded), (0, 0));
}
