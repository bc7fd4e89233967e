//! Quotes as ceilings: which runs start, when the owner is warned, and raises. A core costs 0.20 CNY an hour.

use super::net::Net;
use super::{submission, task, task_id};
use crate::admission::{Admission, Quote};
use crate::negotiation::ceiling::{Ceiling, CeilingChange, OpenSpending, RunOutlook, TaskSpending, Verdict};
use crate::negotiation::*;
use cpi::ids::{Epoch, Fence, MemberId};
use serde_json::{Value, json};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// The price of the most expensive suitable pool, on which the quotes of long jobs rest.
const HIGHEST: u64 = 100_000_000;

fn quote(total_micro: u64) -> Quote {
    Quote { totals: [("CNY".to_owned(), total_micro)].into(), is_priced: true }
}

fn submit(net: &mut Net, quote: Quote) {
    let submission = submission(1, &task());
    let admission = Admission { quote: Some(quote), ..submission.inferred_admission() };

    net.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..submission })));
    net.settle();
}

fn pass(net: &mut Net, minutes: u64) {
    for _ in 0..minutes * 12 {
        net.gossip();
        net.wait(5_000);
        net.settle();
    }
}

fn stored(net: &Net) -> Ceiling {
    net.nodes[0].disk.custody[&task_id(1)].facts.ceiling.clone().unwrap()
}

fn only_run(net: &Net, provider: usize) -> Attempt {
    *net.nodes[provider].runs.keys().next().unwrap()
}

#[test]
fn a_task_that_was_quoted_as_free_waits_across_a_restart_until_it_is_raised() {
    let mut net = Net::of(&[(1, 0)], NegotiationConfig::default());
    submit(&mut net, quote(0));
    net.crash(0);
    net.start(0);
    pass(&mut net, 1);
    assert_eq!((net.holder(0, task_id(1)), net.end(0, task_id(1))), (None, None));

    let unpaid = net.provider(0).held_runs(net.now()).unpaid;
    assert!(unpaid[0].2.detail.ends_with(&format!("`causeway task raise {} --to 0.24CNY`", task_id(1))), "{unpaid:?}");

    let raise = CeilingChange::Raise { currency: "CNY".to_owned(), total_micro: 240_000, user: "ann".to_owned() };
    net.update(0, |machine, now| machine.change_ceiling(now, task_id(1), MemberId(1), raise));
    net.settle();
    assert_eq!(net.holder(0, task_id(1)), Some(0));
    assert_eq!((stored(&net).quote, stored(&net).shortfall), (quote(240_000), None));
}

#[test]
fn a_raise_clears_the_warning_that_a_task_shows() {
    use cpi::reason::{Reason, ReasonCode};

    let raised = TaskEvent {
        task: task_id(1),
        seq: 5,
        at: consensus_base::time::Timestamp(0),
        actor: Actor::Principal("ann".to_owned()),
        kind: EventKind::Resumed,
        state: TaskState::Running,
        reason: None,
        fence: None,
        member: None,
        target: None,
        detail: String::new(),
        facts: Default::default(),
    };
    assert!(raised.shows(Some(Reason::from(ReasonCode::BudgetExceeded))).is_none());
    assert!(raised.shows(Some(Reason::from(ReasonCode::NoCapacityNow))).is_some());
}

#[test]
fn the_first_run_sets_the_total_of_an_unpriced_task_and_an_extension_adds_to_it() {
    let mut net = Net::of(&[(1, 0)], NegotiationConfig::default());
    submit(&mut net, Quote::default());
    assert_eq!(stored(&net).quote, quote(240_000));

    let run = only_run(&net, 0);
    net.update(0, |machine, now| machine.extend_task(now, run, 3 * HOUR, "ann"));
    net.settle();
    assert_eq!(stored(&net).quote, quote(720_000));
}

#[test]
fn the_unsaved_time_at_a_provider_that_vanishes_does_not_keep_the_task_from_starting_again() {
    let mut net = Net::of(&[(0, 0), (1, 0), (1, 0)], NegotiationConfig::default());
    submit(&mut net, quote(240_000));
    pass(&mut net, 1);

    let provider = net.holder(0, task_id(1)).unwrap();
    let fence = only_run(&net, provider).fence;
    let open = OpenSpending { fence, currency: "CNY".to_owned(), micro: 250_000, saved_micro: 0 };
    let spending = TaskSpending { open: Some(open), ..TaskSpending::default() };
    net.update(0, |machine, _| machine.report_task_spending(task_id(1), spending));

    net.crash(provider);
    pass(&mut net, 1);
    assert_eq!(net.holder(0, task_id(1)), Some(3 - provider));
}

/// A job on virtual time. It is charged by the rules of billing, and checked against its quote every ten minutes.
struct Job {
    ceiling: Ceiling,
    time: RunTime,
    saves: bool,
    paid_ms: u64,
    paid_micro: u64,
    done_ms: u64,
    /// The first verdict of each kind that needs an action, with the paid time until then.
    warned_ms: Option<u64>,
    stopped_ms: Option<u64>,
}

impl Job {
    fn new(mut fields: Value) -> Self {
        fields["name"] = json!("long");
        fields["command"] = json!(["true"]);
        fields["max_runtime"] = json!("14d");
        let document = read_document(fields.to_string().as_bytes()).unwrap();

        let quote = Quote::of(&[TaskPrice::of(&document, &ListPrice::offered("CNY", HIGHEST, 0))]);
        Self {
            ceiling: Ceiling { quote, named: task_id(1), shortfall: None, spending: TaskSpending::default() },
            time: RunTime::of(&document),
            saves: document.job.checkpoint.is_some(),
            paid_ms: 0,
            paid_micro: 0,
            done_ms: 0,
            warned_ms: None,
            stopped_ms: None,
        }
    }

    /// Runs for `ms`, saving every half hour if it can. Only a crash is charged beyond the last checkpoint.
    fn run(&mut self, price_hour_micro: u64, ms: u64, is_charged_in_full: bool) {
        for running_ms in (0..=ms).step_by(10 * MINUTE as usize) {
            let outlook = RunOutlook {
                fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 },
                currency: "CNY",
                price_hour_micro,
                spent_micro: self.paid_micro + price_of(price_hour_micro, running_ms),
                paid_ms: self.paid_ms + running_ms,
                left_ms: self.time.total_ms() - running_ms,
                stop_ms: self.time.stop_ms,
                egress_micro: 0,
            };
            match self.ceiling.check(self.time, &outlook) {
                Verdict::Warn(_) => self.warned_ms = self.warned_ms.or(Some(outlook.paid_ms)),
                Verdict::Stop => self.stopped_ms = self.stopped_ms.or(Some(outlook.paid_ms)),
                Verdict::Covered | Verdict::Watch => {}
            }
        }

        let saved_ms = if self.saves { ms - ms % (30 * MINUTE) } else { 0 };
        let charged_ms = if is_charged_in_full { ms } else { saved_ms };
        self.paid_ms += charged_ms;
        self.paid_micro += price_of(price_hour_micro, charged_ms);
        self.done_ms += saved_ms;
    }
}

#[test]
fn a_two_week_job_survives_its_faults_without_a_warning() {
    // Lost machines and preemptions alternate with crashes, each 20 minutes after a checkpoint. Frozen time is not
    // metered, so a freeze changes no figure. After a day in a cheap pool, the job runs in the most expensive one.
    let mut job = Job::new(json!({ "checkpoint": { "path": "state" } }));
    job.run(HIGHEST / 2, DAY + 20 * MINUTE, false);
    for fault in 0..52 {
        job.run(HIGHEST, 6 * HOUR + 20 * MINUTE, fault % 2 == 0);
    }
    assert_eq!((job.done_ms, job.warned_ms, job.stopped_ms), (14 * DAY, None, None));

    // Without a checkpoint, the ten days at a provider that vanishes are free.
    let mut job = Job::new(json!({}));
    job.run(HIGHEST, 10 * DAY, false);
    job.run(HIGHEST, 14 * DAY, true);
    assert_eq!((job.warned_ms, job.stopped_ms), (None, None));
}

#[test]
fn the_owner_is_warned_two_days_ahead_or_at_once_if_the_price_is_too_high() {
    let mut job = Job::new(json!({ "checkpoint": { "path": "state" } }));
    job.run(HIGHEST, 10 * DAY, true);
    job.run(HIGHEST, 14 * DAY, true);
    let notice_ms = job.stopped_ms.unwrap() - job.warned_ms.unwrap();
    assert!(notice_ms.abs_diff(2 * DAY) <= 10 * MINUTE, "{notice_ms}");

    let mut job = Job::new(json!({}));
    job.run(2 * HIGHEST, 14 * DAY, true);
    assert_eq!(job.warned_ms, Some(0));
    assert!(job.stopped_ms.unwrap().abs_diff(14 * DAY * 6 / 10) <= 10 * MINUTE);
}
