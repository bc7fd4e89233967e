//! Scenarios and seeded property tests of the state machine.

use super::*;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use node_api::orders::OrderAction;
use node_api::problem::Code;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const OPERATOR: Actor<'static> = Actor { user: "olga", supervises: true, works: true, owns_machine: false };
pub(crate) const ANN: Actor<'static> = Actor { user: "ann", supervises: false, ..OPERATOR };
const BOB: Actor<'static> = Actor { user: "bob", ..ANN };
const REQUESTER: Actor<'static> = Actor { user: "rita", supervises: false, works: false, owns_machine: true };
const ACTORS: [Actor<'static>; 4] = [OPERATOR, ANN, BOB, REQUESTER];

pub(crate) fn at(second: u64) -> Timestamp {
    Timestamp::from_second(second.cast_signed()).unwrap()
}

pub(crate) fn key(kind: OrderKind, number: u8) -> OrderKey {
    let task = TaskId([number; 16]);
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    match kind {
        OrderKind::Task => OrderKey::Task(RunKey { task, fence }),
        OrderKind::Machine => OrderKey::Machine(ResourceTag(task)),
        OrderKind::TearDown => OrderKey::TearDown(ResourceTag(task)),
    }
}

/// An order that was opened at 0, with reminders at 10 and 20, escalation at 30 and its deadline at 60.
pub(crate) fn opened(kind: OrderKind, needs_approval: bool) -> Order {
    let template = OrderTemplate {
        checklist: vec!["Power on".to_owned()],
        needs_approval,
        reminders_s: vec![20, 10],
        escalation_s: 30,
        deadline_s: 60,
        ..OrderTemplate::default()
    };
    let mut order = Order::open(NewOrder::new(key(kind, 1), "rack", "gpu", Quantity::default()), template, at(0), at);
    order.secret = (kind == OrderKind::Task).then(|| "command".to_owned());
    order
}

fn events(order: &Order) -> Vec<(i64, &'static str)> {
    order.view.history.iter().map(|event| (event.at.as_second(), event.event.name())).collect()
}

#[test]
fn an_id_depends_only_on_the_key() {
    let ids = OrderKind::ALL.iter().flat_map(|kind| [1, 2, 1].map(|number| key(*kind, number).id()));
    assert_eq!(ids.collect::<std::collections::BTreeSet<_>>().len(), 6);
}

#[test]
fn a_neglected_order_is_reminded_escalated_and_expires_but_a_tear_down_stays_open() {
    for (kind, state) in [(OrderKind::Task, OrderState::Overdue), (OrderKind::TearDown, OrderState::Open)] {
        let mut order = opened(kind, false);
        while let Some(now) = order.poll_timeout() {
            order.handle_timeout(now);
        }
        let expected = [(0, "opened"), (10, "reminded"), (20, "reminded"), (30, "escalated"), (60, "overdue")];
        assert_eq!((events(&order), order.view.state, order.view.late), (expected.to_vec(), state, true));
    }
}

#[test]
fn missed_reminders_count_as_one_and_an_extension_moves_the_deadline() {
    let mut order = opened(OrderKind::Machine, false);
    order.handle_timeout(at(35));
    assert_eq!(events(&order), [(0, "opened"), (35, "reminded"), (35, "escalated")]);
    let extend = |second| Input::Extend { due_at: at(second), reason: "late delivery".to_owned() };
    assert_eq!(order.apply(ANN, extend(90), at(40)).unwrap_err().code, Code::Denied);
    assert_eq!(order.apply(OPERATOR, extend(50), at(40)).unwrap_err().code, Code::Invalid);
    order.apply(OPERATOR, extend(90), at(40)).unwrap();
    assert_eq!(order.poll_timeout(), Some(at(90)));
}

#[test]
fn a_claim_excludes_everyone_else() {
    let mut order = opened(OrderKind::Task, true);
    assert_eq!(order.apply(ANN, Input::Claim, at(1)).unwrap_err().code, Code::Conflict);
    order.apply(OPERATOR, Input::Approve, at(1)).unwrap();
    order.apply(ANN, Input::Claim, at(2)).unwrap();
    order.apply(ANN, Input::Claim, at(3)).unwrap();
    assert_eq!(order.view.revision, 3);
    for input in [Input::Claim, Input::Assign("bob".to_owned()), Input::Unassign, Input::Reject("no".to_owned())] {
        let error = order.apply(BOB, input, at(4)).unwrap_err();
        assert!(error.code == Code::Conflict && error.detail.ends_with("assigned to ann"), "{error:?}");
    }
    assert_eq!(order.actions(BOB), [OrderAction::Comment, OrderAction::Attach]);
}

#[derive(Debug, Clone)]
enum Step {
    User(usize, Input),
    Wait(u64),
    Start,
    Finish,
    Withdraw,
}

fn step() -> impl Strategy<Value = Step> {
    let text = || "text".to_owned();
    let inputs = vec![
        Input::Approve,
        Input::Approve,
        Input::Assign("bob".to_owned()),
        Input::Unassign,
        Input::Claim,
        Input::Claim,
        Input::Claim,
        Input::Check { item: 0, is_checked: true },
        Input::Check { item: 1, is_checked: true },
        Input::Check { item: 1, is_checked: false },
        Input::Complete,
        Input::Extend { due_at: at(200), reason: text() },
        Input::Reject(text()),
        Input::Cancel(text()),
        Input::Comment(text()),
        Input::Attach { file_name: text(), size_bytes: 1, digest: text() },
        Input::Detach(2),
        Input::Deliver { address: text(), secret: text() },
    ];
    prop_oneof![
        30 => (0..ACTORS.len(), proptest::sample::select(inputs)).prop_map(|(actor, input)| Step::User(actor, input)),
        6 => (1..30_u64).prop_map(Step::Wait),
        1 => Just(Step::Start),
        1 => Just(Step::Finish),
        1 => Just(Step::Withdraw),
    ]
}

/// What must hold between any two successive values of an order.
fn check_step(before: &Order, after: &Order) {
    let (old, new) = (&before.view, &after.view);
    assert_eq!(before != after, new.revision > old.revision, "a change, and only a change, raises the revision");
    assert!(new.history.iter().map(|event| event.revision).eq(1..=new.revision));
    assert_eq!(new.state.has_ended(), new.times.ended_at.is_some());
    if old.state.has_ended() {
        assert_eq!((old.state, old.times, &old.reason), (new.state, new.times, &new.reason));
    }
    assert!(!new.state.has_ended() || (after.secret.is_none() && after.poll_timeout().is_none()));
    assert!(old.assignee.is_none() || new.assignee.is_none() || old.assignee == new.assignee, "a lost update");
    assert!(new.due_at >= old.due_at);
    assert!(new.kind != OrderKind::TearDown || !matches!(new.state, OrderState::Rejected | OrderState::Overdue));
    let times = [new.times.approved_at, new.times.claimed_at, new.times.ready_at, new.times.ended_at];
    assert!(times.into_iter().flatten().is_sorted());
    for actor in ACTORS {
        let actions = after.actions(actor);
        assert!(!actions.contains(&OrderAction::ReadCommand) || new.assignee.as_deref() == Some(actor.user));
        let reads_access = actor.owns_machine && new.state == OrderState::Ready;
        assert_eq!(actions.contains(&OrderAction::ReadAccess), reads_access);
    }
    assert_eq!(&serde_json::from_str::<Order>(&serde_json::to_string(after).unwrap()).unwrap(), after);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(21), failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_sequence_of_steps_keeps_the_invariants(
        kind in proptest::sample::select(OrderKind::ALL),
        needs_approval: bool,
        steps in proptest::collection::vec(step(), 1..60),
    ) {
        let (mut order, mut now) = (opened(kind, needs_approval), 0);
        for step in steps {
            let before = order.clone();
            match step {
                Step::User(actor, input) => {
                    let is_refused = order.apply(ACTORS[actor], input, at(now)).is_err();
                    assert!(order == before || !is_refused && ACTORS[actor].works);
                    let is_approved = !needs_approval || order.view.times.approved_at.is_some();
                    assert!(is_approved || order.view.times.claimed_at.is_none());
                }
                Step::Wait(seconds) => {
                    now += seconds;
                    order.handle_timeout(at(now));
                    assert!(order.poll_timeout().is_none_or(|next| next > at(now)));
                }
                Step::Start => order.start(at(now)),
                Step::Finish if kind == OrderKind::Task => order.finish(at(now), None),
                Step::Finish => order.release(at(now)),
                Step::Withdraw => order.withdraw(at(now), "cancelled".to_owned()),
            }
            check_step(&before, &order);
        }
    }
}
