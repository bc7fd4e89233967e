//! Spending by the buyer's own record, and the budgets that are checked against it.

use super::world::World;
use crate::budget::{Budget, Enforcement};
use crate::money::{Currency, Money};
use crate::observation::Observation;
use crate::period::Calendar;
use crate::spending::Spending;
use consensus_base::time::Timestamp;

fn spending(world: &mut World) -> Spending {
    world.nodes[0].billing.spending(world.now)
}

fn budget(micro: i128, currency: &str, is_monthly: bool, is_hard: bool) -> Budget {
    let limit = Money::new(micro, Currency::new(currency)).unwrap();
    Budget { project: "vision".to_owned(), limit, is_monthly, is_hard, alerted: (None, 0) }
}

#[test]
fn runs_count_once_with_or_without_receipts_and_after_a_restart() {
    let (mut world, total) = (World::new(0), budget(1, "CNY", false, true));
    let (signed, silent) = (world.start(0, 1), world.start(0, 2));
    world.nodes[2].is_down = true;
    world.pass(25_000);
    let open = spending(&mut world);
    assert_eq!((total.spent(&open), open.open.len()), (50_000, 2));
    world.finish(signed, 24_000);
    world.end_at_buyer(silent, Some(23_000), false);
    world.pass(5_000);
    world.restart(0);
    let ended = spending(&mut world);
    assert_eq!((world.agreed(signed), total.spent(&ended), ended.open.len()), (24_000, 47_000, 0));
}

#[test]
fn a_task_that_is_finishing_spends_nothing() {
    let (mut world, total) = (World::new(0), budget(1, "CNY", false, true));
    let deal = world.start(0, 1);
    world.nodes[1].is_down = true;
    world.pass(2_000);
    let finishing = world.nodes[0].disk.lock().tasks.get_mut(&deal.run.task).map(|facts| {
        facts.progress.is_running = false;
        facts.progress.clone()
    });
    world.observe(0, Observation::Task(finishing.unwrap()));
    world.pass(30_000);
    world.restart(0);
    let waiting = spending(&mut world);
    assert_eq!((total.spent(&waiting), waiting.open.len()), (2_000, 0));
}

#[test]
fn a_monthly_budget_alerts_once_for_each_threshold_and_starts_again() {
    let (mut world, january) = (World::new(0), "1970-01".parse().unwrap());
    world.now = Timestamp(Calendar::default().end(january).0 - 12_000);
    let (deal, mut monthly) = (world.start(0, 1), budget(10_000, "CNY", true, true));
    let mut alerts = Vec::new();
    for second in 1..=18 {
        world.pass(1_000);
        alerts.extend(monthly.take_alerts(&spending(&mut world)).into_iter().map(|percent| (second, percent)));
    }
    assert_eq!(alerts, [(5, 50), (8, 80), (10, 100), (17, 50)]);
    world.finish(deal, 18_000);
    world.pass(2_000);
    let now = spending(&mut world);
    assert_eq!((now.of("vision", &Currency::new("CNY"), Some(january)), monthly.spent(&now)), (12_000, 6_000));
}

#[test]
fn a_used_up_budget_closes_its_currency_and_those_without_a_budget() {
    let mut world = World::new(0);
    world.start(0, 1);
    world.pass(2_000);
    let now = spending(&mut world);
    let (used_up, roomy, soft) =
        (budget(2_000, "CNY", true, true), budget(9_000, "CNY", false, true), budget(0, "EUR", true, false));
    assert!(Enforcement::of(&[&soft], &now).is_none());
    let outcome = |budgets: &[&Budget]| {
        let enforcement = Enforcement::of(budgets, &now).unwrap();
        let stops = ["CNY", "EUR", "USD"].map(|code| enforcement.stops(&Currency::new(code)).is_some());
        (enforcement.allowance("vision", &now).currencies.join(" "), stops)
    };
    assert_eq!(outcome(&[&roomy]), ("CNY".to_owned(), [false; 3]));
    assert_eq!(outcome(&[&roomy, &used_up]), (String::new(), [true; 3]));
    assert_eq!(outcome(&[&used_up, &soft]), ("EUR".to_owned(), [true, false, true]));
}
