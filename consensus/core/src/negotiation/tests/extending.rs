//! Raising the time limit of a run that has started.

use super::guests::run_at;
use super::net::Net;
use super::{submission, task};
use crate::negotiation::*;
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
