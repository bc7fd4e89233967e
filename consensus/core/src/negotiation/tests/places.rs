//! Records of the regions that ran or stored a task.

use super::net::Net;
use super::{place, pool, submission, task, task_id};
use crate::negotiation::*;
use cpi::ids::MemberId;

#[test]
fn run_is_recorded_with_its_location_and_carbon_intensity() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut green = pool(2, 0);
    green.spec.carbon_g_per_kwh = Some(30);
    net.feed(1, Input::Pools(vec![green]));
    net.gossip();
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    let lease = net.nodes[1].disk.leases.values().next().expect("it was placed").clone();
    let run = Site { fence: lease.fence(), quantity: lease.quantity, carbon_g_per_kwh: Some(30) };
    let [stay] = &net.nodes[0].disk.stays[..] else { panic!("{:?}", net.nodes[0].disk.stays) };
    assert_eq!((stay.task, stay.member, &stay.place), (task_id(1), MemberId(2), &Some(place(1))));
    assert_eq!(stay.run, Some(run));
}

#[test]
fn replaced_custodian_is_recorded_once() {
    let mut net = Net::of(&[(2, 0), (0, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, &task()))));
    net.settle();
    let now = net.now();
    let machine = net.nodes[0].machine.as_mut().expect("it runs");
    let set = vec![MemberId(2)];
    machine.origin.set_custodians(now, task_id(1), set.clone(), Some(vec![MemberId(1)]), &mut machine.out);
    machine.origin.set_custodians(now, task_id(1), set, None, &mut machine.out);
    let mut noted = Vec::new();
    while let Some(action) = machine.poll_action() {
        let Action::Persist { records, .. } = action else { continue };
        noted.extend(records.into_iter().filter(|record| matches!(record, Record::Stay(_))));
    }
    let stay = Stay { task: task_id(1), member: MemberId(1), place: Some(place(0)), at: now.wall, run: None };
    assert_eq!(noted, [Record::Stay(Box::new(stay))]);
}

#[test]
fn a_planned_region_that_has_left_the_residency_does_not_get_the_document() {
    let mut net = Net::of(&[(0, 0), (2, 0)], NegotiationConfig::default());
    let mut spec = task();
    spec.placement.residency = vec!["CN".to_owned()];
    let plan = cpi::ids::PlanId(task_id(1).0);
    let Submission { document, need, wishes: preferences, deadline_ms, scores, .. } = submission(1, &spec);
    net.feed(
        0,
        Input::Plan(Box::new(PlanRequest {
            plan,
            document,
            need,
            wishes: preferences,
            deadline_ms,
            hold: true,
            scores,
        })),
    );
    net.settle();
    assert!(net.plans[0].choice.is_some());
    net.feed(0, Input::Member { member: MemberId(2), place: place(3), active: true });
    net.feed(0, Input::Submit(Box::new(Submission { plan: Some(plan), ..submission(1, &spec) })));
    assert!(net.mail.is_empty() && !net.provider(0).has_task(task_id(1)));
}
