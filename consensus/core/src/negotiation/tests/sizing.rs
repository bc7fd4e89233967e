//! The default amounts of tasks with chips, and tasks that no region can accept.

use super::net::Net;
use super::{pool, submission, task_id};
use crate::negotiation::{
    Attempt, BookedPeriod, Booking, BookingOrder, Cause, Input, NegotiationConfig, Quota, Restrictions, RunNotice,
    start_failure,
};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::GIB;
use cpi::task::TaskDocument;
use serde_json::{Value, json};

/// An origin without pools, and for each entry a region with two servers of 8 chips, that many cores, 512 GiB of
/// memory and 800 GiB of storage. A core costs 0.20 CNY per hour.
fn net(cores: &[u64]) -> Net {
    let mut net = Net::of(&vec![(0, 0); cores.len() + 1], NegotiationConfig::default());
    for (node, cores) in (1..).zip(cores) {
        let mut pool = pool(2, 8);
        let each = &mut pool.spec.classes[0].per_server;
        (each.cpu_milli, each.memory_bytes, each.storage_bytes) = (cores * 1000, 512 * GIB, 800 * GIB);
        pool.gangs = true;
        net.nodes[node].pools = vec![pool.clone()];
        net.feed(node, Input::Pools(vec![pool]));
    }
    net.gossip();
    net
}

fn gpus(milli: u64) -> Value {
    json!({ "resources": { "chips": { "kind": "GPU", "milli": milli } } })
}

fn with(mut document: Value, field: &str, value: Value) -> Value {
    *field.split('.').fold(&mut document, |inner, name| &mut inner[name]) = value;
    document
}

/// The cores, MiB of memory and GiB of storage of the task's bound run, over all ranks.
fn size(net: &Net, n: u64) -> Option<[u64; 3]> {
    net.nodes[0].disk.custody[&task_id(n)].binding.as_ref()?;
    let size = net.nodes[0].disk.stays.iter().rfind(|stay| stay.task == task_id(n))?.run.as_ref()?.quantity;
    Some([size.cpu_milli / 1000, size.memory_bytes >> 20, size.storage_bytes >> 30])
}

/// Submits a task. No time passes, so a task that waits has no size.
fn submit(net: &mut Net, n: u64, fields: Value) -> Option<[u64; 3]> {
    let fields = with(with(fields, "name", json!("sized")), "command", json!(["true"]));
    let task: TaskDocument = serde_json::from_value(fields).unwrap();
    let mut new = submission(n, &task);
    new.document = serde_json::to_vec(&task).unwrap().into();
    new.need = net.provider(0).with_shares("default", &task, (&new.need, &new.wishes), &[].into());
    net.feed(0, Input::Submit(Box::new(new)));
    net.settle();
    net.gossip();
    size(net, n)
}

fn pass(net: &mut Net, seconds: u32) {
    for _ in 0..seconds {
        net.wait(1_000);
        net.gossip();
        net.settle();
    }
}

#[test]
fn omitted_amounts_are_the_chips_share_of_the_smallest_suitable_server() {
    let variant = json!([with(gpus(2000), "name", json!("two"))]);
    for (document, expected) in [
        (gpus(1000), [8, 65_536, 100]),
        (gpus(500), [4, 32_768, 50]),
        (gpus(1), [1, 256, 1]),
        (with(gpus(8000), "ranks", json!(2)), [128, 1_048_576, 1600]),
        (with(gpus(1000), "resources.memory", json!("256 MiB")), [8, 256, 100]),
        (with(gpus(1000), "resources.cpu", json!(20)), [20, 65_536, 100]),
        (with(gpus(1000), "placement.regions", json!(["region-2"])), [16, 65_536, 100]),
        (with(gpus(9000), "variants", variant), [16, 131_072, 200]),
        (with(gpus(1000), "budget", json!({ "amount_minor": 76, "currency": "CNY" })), [3, 65_536, 100]),
        (json!({ "resources": { "compute": "989 TFLOPS FP16" } }), [8, 65_536, 100]),
        (json!({}), [1, 256, 1]),
    ] {
        assert_eq!(submit(&mut net(&[64, 128]), 1, document.clone()), Some(expected), "{document}");
    }
}

#[test]
fn every_chip_of_a_partly_used_server_stays_usable() {
    let mut net = net(&[64]);
    submit(&mut net, 1, json!({ "ranks": 2, "resources": { "cpu": 48, "memory": "504 GiB" } })).unwrap();
    for n in 2..18 {
        assert_eq!(submit(&mut net, n, gpus(1000)).map(|size| [size[0], size[1]]), Some([2, 1024]), "{n}");
    }
}

#[test]
fn ranks_shrink_to_the_fullest_of_their_servers() {
    let mut net = net(&[64]);
    submit(&mut net, 1, json!({ "resources": { "cpu": 40 } })).unwrap();
    assert_eq!(submit(&mut net, 2, with(gpus(8000), "ranks", json!(2))).unwrap()[0], 44);
}

#[test]
fn a_task_that_waited_gets_its_whole_share_also_after_a_restart() {
    let mut net = net(&[64]);
    submit(&mut net, 1, with(gpus(8000), "ranks", json!(2))).unwrap();
    assert_eq!(submit(&mut net, 2, gpus(1000)), None);
    net.crash(0);
    net.start(0);
    let run = *net.nodes[1].runs.keys().next().unwrap();
    net.end_run(1, run);
    pass(&mut net, 20);
    assert_eq!(size(&net, 2), Some([8, 65_536, 100]));
}

#[test]
fn cores_shrink_to_the_quotas_of_the_project_and_of_the_partner() {
    let (mut own, mut guest) = (net(&[64]), net(&[64]));
    let quota = Quota { cpu_milli: Some(6000), chip_milli: Some(2000), ..Quota::default() };
    own.feed(0, Input::ProjectQuota("default".into(), quota));
    guest.feed(1, Input::PartnerQuota(MemberId(1), quota));
    assert_eq!([1, 2].map(|n| submit(&mut own, n, gpus(1000))), [Some([3, 65_536, 100]); 2]);
    assert_eq!([1, 2].map(|n| submit(&mut guest, n, gpus(1000))), [Some([4, 65_536, 100]), Some([2, 65_536, 100])]);
}

#[test]
fn a_platforms_refusal_shrinks_the_defaults_without_using_an_attempt() {
    for code in [ReasonCode::ShapeTooLarge, ReasonCode::BackendUnsupported] {
        let mut net = net(&[64]);
        // The simulated executor of a manual pool starts nothing.
        net.make_manual(1, 0);
        net.feed(1, Input::Restrict(Restrictions::default()));
        net.gossip();
        submit(&mut net, 1, with(gpus(1000), "retry.max_attempts", json!(1))).unwrap();
        let run = *net.nodes[1].runs.keys().next().unwrap();
        let notice = match code {
            ReasonCode::ShapeTooLarge => RunNotice::Failed(code.into()),
            _ => RunNotice::not_started(start_failure("p", code.into()), Cause::StartFailure),
        };
        net.feed(1, Input::Run(run, notice));
        pass(&mut net, 3);
        assert_eq!(size(&net, 1), Some([4, 32_768, 12]), "{code}");
    }
}

/// A provider whose executor starts nothing, and a task of one chip that is bound there.
fn bound_on_a_platform() -> Net {
    let mut net = net(&[64]);
    net.make_manual(1, 0);
    net.feed(1, Input::Restrict(Restrictions::default()));
    net.gossip();
    assert_eq!(submit(&mut net, 1, gpus(1000)), Some([8, 65_536, 100]));
    net
}

fn bound_run(net: &Net) -> Attempt {
    Attempt { task: task_id(1), fence: net.nodes[0].disk.custody[&task_id(1)].fence }
}

/// Refuses every run at the provider until the task is no longer placed. Returns the sizes that it was tried with.
fn refuse_all(net: &mut Net) -> Vec<[u64; 3]> {
    let mut tried = Vec::new();
    while let Some(size) = size(net, 1).filter(|_| net.holder(0, task_id(1)) == Some(1)) {
        tried.push(size);
        let refusal = RunNotice::not_started(start_failure("p", ReasonCode::NotPermitted.into()), Cause::StartFailure);
        net.feed(1, Input::Run(bound_run(net), refusal));
        pass(net, 3);
    }
    tried
}

#[test]
fn a_task_that_has_run_keeps_its_size_through_a_sites_refusal() {
    let mut net = bound_on_a_platform();
    let run = bound_run(&net);
    net.feed(1, Input::Run(run, RunNotice::Started));
    pass(&mut net, 1);
    net.feed(1, Input::Run(run, RunNotice::Failed(ReasonCode::RunLost.into())));
    pass(&mut net, 60);

    assert_eq!(refuse_all(&mut net), [[8, 65_536, 100]]);
    pass(&mut net, 400);
    assert_eq!(size(&net, 1), Some([8, 65_536, 100]));
}

#[test]
fn a_task_gets_its_whole_share_back_once_a_site_has_refused_its_smallest_size() {
    let mut net = net(&[64, 64]);
    net.make_manual(1, 0);
    net.feed(1, Input::Restrict(Restrictions::default()));
    net.feed(2, Input::Cordon { pool: "p".to_owned(), cordoned: true });
    net.gossip();
    submit(&mut net, 1, gpus(1000)).unwrap();

    assert_eq!(refuse_all(&mut net).last(), Some(&[1, 256, 1]));
    net.feed(2, Input::Cordon { pool: "p".to_owned(), cordoned: false });
    pass(&mut net, 60);
    assert_eq!((net.holder(0, task_id(1)), size(&net, 1)), (Some(2), Some([8, 65_536, 100])));
}

#[test]
fn a_later_run_waits_for_the_memory_of_the_first() {
    let mut net = net(&[64]);
    submit(&mut net, 1, gpus(1000)).unwrap();
    let run = *net.nodes[1].runs.keys().next().unwrap();
    net.feed(1, Input::Run(run, RunNotice::Failed(ReasonCode::RunLost.into())));
    net.settle();
    net.feed(1, Input::Cordon { pool: "p".to_owned(), cordoned: true });
    net.gossip();
    net.settle();
    submit(&mut net, 2, json!({ "ranks": 2, "priority": 99, "resources": { "memory": "504 GiB" } }));
    net.feed(1, Input::Cordon { pool: "p".to_owned(), cordoned: false });
    pass(&mut net, 5);
    assert_eq!((size(&net, 1), size(&net, 2).is_some()), (None, true));
    let other = *net.nodes[1].runs.keys().find(|run| run.task == task_id(2)).unwrap();
    net.end_run(1, other);
    pass(&mut net, 20);
    assert_eq!(size(&net, 1), Some([8, 65_536, 100]));
}

#[test]
fn a_resume_asks_for_the_storage_of_its_checkpoint_if_a_server_has_that() {
    for (checkpoint_gib, expected_gib) in [(5, 10), (300, 300), (900, 10)] {
        let mut net = net(&[64]);
        submit(&mut net, 1, with(with(gpus(8000), "ranks", json!(2)), "resources.storage", json!("10 GiB"))).unwrap();
        net.update(0, |machine, _| machine.note_resume_bytes(task_id(1), checkpoint_gib * GIB));

        let run = *net.nodes[1].runs.keys().next().unwrap();
        net.feed(1, Input::Run(run, RunNotice::Failed(ReasonCode::RunLost.into())));
        pass(&mut net, 60);
        assert_eq!(size(&net, 1).map(|size| size[2]), Some(2 * expected_gib), "{checkpoint_gib} GiB");
    }
}

fn failure(net: &Net, n: u64) -> Option<Reason> {
    net.nodes[0].disk.custody[&task_id(n)].end.as_ref()?.reason.clone()
}

#[test]
fn a_refusal_for_a_missing_chip_names_the_chips_of_the_regions_other_pools() {
    let mut net = net(&[]);
    let pools = Vec::from([("a", 0), ("gpus", 8), ("z", 0)].map(|(name, chips)| {
        let mut pool = pool(1, chips);
        name.clone_into(&mut pool.spec.name);
        pool
    }));
    net.nodes[0].pools.clone_from(&pools);
    net.feed(0, Input::Pools(pools));
    net.gossip();
    submit(&mut net, 1, json!({ "resources": { "chips": { "kind": "NPU", "milli": 1000 } } }));
    let reason = failure(&net, 1).unwrap();
    assert!(reason.code == ReasonCode::ChipUnavailable && reason.detail.contains("NVH800S80"), "{reason:?}");
}

#[test]
fn a_task_that_no_region_can_accept_fails_with_the_field_and_the_limit() {
    let mut net = net(&[64]);
    assert!(submit(&mut net, 1, json!({ "max_runtime": "90d" })).is_some());
    submit(&mut net, 2, with(gpus(1000), "resources.memory", json!("1 TiB")));
    let detail = failure(&net, 2).unwrap().detail;
    assert!(detail.contains("524288 MiB") && detail.ends_with("lower `resources.memory`"), "{detail}");

    let mut config = NegotiationConfig::default();
    config.provider.runtime_ms_max = 86_400_000;
    let mut net = Net::of(&[(1, 0), (1, 0)], config);
    net.gossip();
    submit(&mut net, 1, json!({ "max_runtime": "14d" }));
    assert!(failure(&net, 1).unwrap().detail.contains("lower `max_runtime` to 1d"));
    // A region that cannot be asked may have another limit.
    net.feed(0, Input::Rtt { member: MemberId(2), rtt_ms: None });
    assert_eq!((submit(&mut net, 2, json!({ "max_runtime": "14d" })), failure(&net, 2)), (None, None));
}

/// The most cores for a task of one chip, if its project has `micro` left.
fn cores_with(net: &Net, fields: Value, micro: u64) -> u64 {
    let fields = with(with(fields, "name", json!("sized")), "command", json!(["true"]));
    let task: TaskDocument = serde_json::from_value(fields).unwrap();
    let new = submission(1, &task);

    let funds = [("CNY".to_owned(), micro)].into();
    let need = net.provider(0).with_shares("default", &task, (&new.need, &new.wishes), &funds);
    need.variants[0].base.cpu_milli / 1000
}

/// Gives the project `default` one server of the first provider, from now on.
fn book(net: &mut Net) -> Booking {
    let spec = net.nodes[1].pools[0].spec.clone();
    let booking = Booking {
        id: task_id(99),
        buyer: MemberId(1),
        provider: MemberId(2),
        pool: spec.name.clone(),
        class: spec.classes[0].name.clone(),
        chip_model: None,
        server: spec.classes[0].per_server,
        servers: [0].into(),
        currency: "CNY".to_owned(),
        periods: vec![BookedPeriod {
            from: Timestamp(0),
            until: Timestamp(u64::MAX / 2),
            price_hour_micro: 1,
            is_average: false,
        }],
        is_cancelled: false,
        terms: None,
        cancellation: None,
        pseudonym: None,
    };

    let all = [(("default".to_owned(), "b".to_owned()), booking.clone())].into();
    net.update(0, |machine, now| machine.set_bought(now.wall, all));
    booking
}

#[test]
fn a_budget_shrinks_a_task_only_to_a_useful_size_and_never_on_a_booking() {
    let mut net = net(&[64]);
    assert_eq!(cores_with(&net, gpus(1000), 760_000), 3);
    assert_eq!(cores_with(&net, gpus(1000), 300_000), 8, "one core would fit, and leave the chip idle");

    book(&mut net);
    assert_eq!(cores_with(&net, with(gpus(1000), "booking", json!("b")), 760_000), 8);
}

#[test]
fn a_booking_counts_against_its_projects_quota() {
    let mut net = net(&[64]);
    let quota = Quota { chip_milli: Some(8000), ..Quota::default() };
    net.update(0, |machine, _| machine.origin.set_quota("default", quota));
    let booking = book(&mut net);
    assert_eq!(submit(&mut net, 1, gpus(1000)), None, "the booking has all the chips");

    let order = |servers: u32, from: u64, until: u64| {
        let place = (booking.pool.clone(), booking.class.clone(), servers);
        BookingOrder::new(task_id(98), place, (Timestamp(from), Timestamp(until)), (0, String::new()))
    };
    let others = [(booking.provider, order(1, 500_000, 600_000))];
    let is_refused = |order: BookingOrder| {
        let refusal =
            net.provider(0).booking_quota_refusal(Timestamp(0), "default", (booking.provider, &order), &others);
        refusal.is_some_and(|reason| reason.code == ReasonCode::QuotaExceeded)
    };
    assert!(!is_refused(order(1, 100_000, 500_000)));
    assert!(is_refused(order(1, 100_000, 500_001)));
    assert!(is_refused(order(2, 700_000, 800_000)));
}
