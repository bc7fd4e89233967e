//! Raising the time limit of a run that has started.

use super::guests::run_at;
use super::net::Net;
use super::{submission, task};
use crate::admission::{Admission, Quote};
use crate::negotiation::*;
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::task::{Budget, TaskSpec};

const HOUR: u64 = 3_600_000;

/// A region with one server, on which `spec` runs for an hour.
fn running(spec: &TaskSpec) -> (Net, Attempt) {
    let mut net = Net::of(&[(1, 0)], NegotiationConfig::default());
    net.feed(0, Input::Submit(Box::new(submission(1, spec))));
    net.settle();

    let run = run_at(&net, 0);
    (net, run)
}

fn whole_server() -> TaskSpec {
    let mut spec = task();
    spec.resources.cpu.milli = 8_000;
    spec
}

fn refusal(net: &Net, run: Attempt, limit_ms: u64) -> Option<String> {
    net.provider(0).check_lease_extension(net.now(), run, limit_ms).err().map(|reason| reason.detail)
}

#[test]
fn a_run_gets_no_time_beyond_its_pools_limit_or_that_is_reserved() {
    // A server is reserved only if it has room that other tasks could take.
    let mut half = task();
    half.resources.cpu.milli = 4_000;

    let (mut net, run) = running(&half);
    assert_eq!(refusal(&net, run, 5 * HOUR), None);

    let limits = [("p".to_owned(), PlatformLimits { runtime_ms_max: Some(4 * HOUR), ..PlatformLimits::default() })];
    net.feed(0, Input::Restrict(Restrictions { limits: limits.into(), ..Restrictions::default() }));
    assert_eq!(refusal(&net, run, 5 * HOUR).unwrap(), "a run in pool p lasts at most 4h");
    net.update(0, |machine, now| machine.extend_lease(now, run, 2 * HOUR));

    net.feed(0, Input::Submit(Box::new(submission(2, &whole_server()))));
    net.settle();
    net.wait(5_000);
    net.settle();
    assert_eq!(refusal(&net, run, 2 * HOUR), None, "the time that it has is its own");
    assert_eq!(refusal(&net, run, 3 * HOUR).unwrap(), "its server is booked, or reserved for another task");
}

#[test]
fn a_tasks_budget_must_cover_its_whole_extended_run() {
    // The server costs 1.60 CNY an hour.
    let budget = Some(Budget { amount_minor: 400, currency: "CNY".to_owned() });
    let (net, run) = running(&TaskSpec { budget, ..whole_server() });

    assert!(net.provider(0).check_task_extension(run, 2 * HOUR).is_ok());
    assert_eq!(net.provider(0).check_task_extension(run, 3 * HOUR).unwrap_err().code, ReasonCode::BudgetExceeded);
}

fn extension(limit_ms: u64, run: Option<ExtendedRun>) -> TimeExtension {
    TimeExtension { limit_ms, quote: Some(quote(limit_ms)), run, user: "ann".to_owned() }
}

fn quote(total_micro: u64) -> Quote {
    Quote { totals: [("CNY".to_owned(), total_micro)].into(), is_priced: true }
}

fn extend(net: &mut Net, task: TaskId, extension: TimeExtension) {
    net.update(0, |machine, now| {
        let me = machine.me();
        machine.extend_time(now, task, me, extension);
    });
    net.settle();
}

#[test]
fn an_extension_is_stored_once_and_only_for_the_run_that_it_was_priced_for() {
    let mut net = Net::of(&[(1, 0)], NegotiationConfig::default());
    let submission = submission(1, &whole_server());
    let admission = Admission { quote: Some(quote(2_000_000)), ..submission.inferred_admission() };
    net.feed(0, Input::Submit(Box::new(Submission { admission: Some(Box::new(admission)), ..submission })));
    net.settle();
    let run = run_at(&net, 0);

    extend(&mut net, run.task, extension(3 * HOUR, None));
    assert_eq!(net.nodes[0].disk.custody[&run.task].facts.extended_ms, None);

    let longer = extension(3 * HOUR, Some(ExtendedRun { fence: run.fence, limit_ms: Some(3 * HOUR) }));
    extend(&mut net, run.task, longer.clone());
    let stored = net.nodes[0].disk.custody[&run.task].clone();
    assert_eq!(stored.facts.extended_ms, Some(3 * HOUR));
    assert_eq!(stored.facts.raised_limit_ms(run.fence), Some(3 * HOUR));
    assert_eq!(stored.facts.ceiling.as_ref().unwrap().quote, quote(3 * HOUR));

    extend(&mut net, run.task, longer);
    assert_eq!(net.nodes[0].disk.custody[&run.task].events, stored.events);
}
