//! Series of prices and carbon intensity, and tasks that wait for a time or for their best start.

use super::spot::Market;
use super::{submission, task, task_id};
use crate::catalogue::Update;
use crate::negotiation::*;
use serde_json::json;

/// A market whose cores cost 0.4 in the first hour and 0.1 in the second, when they also emit most.
fn market() -> Market {
    let mut market = Market::new(1, 0);
    let hour = |price, carbon| Signal {
        cpu_core_hour_micro: Some(price),
        carbon_g_per_kwh: Some(carbon),
        ..Signal::default()
    };
    let series: Series =
        [(0, hour(400_000, 100)), (1, hour(100_000, 900)), (2, hour(400_000, 500)), (47, hour(400_000, 500))].into();
    market.net.update(0, |machine, now| machine.set_series(now, "p", series));
    market.pass(1);
    market
}

#[test]
fn a_paused_task_gets_no_run_until_its_pause_ends_and_a_running_one_goes_on() {
    let mut market = market();
    market.submit(1, 1, json!({ "max_runtime": "30m" }));
    market.pass(1);
    market.net.update(0, |machine, _| (1..=2).for_each(|n| machine.pause_task(task_id(n), "held".to_owned())));

    market.submit(2, 1, json!({ "max_runtime": "30m" }));
    market.pass(120);
    assert_eq!(market.running(), [1]);

    market.net.update(0, |machine, now| machine.unpause_task(now, task_id(2)));
    market.pass(2);
    assert_eq!(market.running(), [1, 2]);
}

#[test]
fn tasks_wait_for_their_time_or_for_the_best_hour_that_their_deadline_allows() {
    let mut market = market();
    market.submit(1, 1, json!({ "start": "best", "max_runtime": "30m" }));
    market.submit(2, 1, json!({ "start": "best", "max_runtime": "30m", "deadline": "1h" }));
    market.submit(3, 1, json!({ "start": "best", "max_runtime": "30m", "objective": "carbon" }));
    market.submit(4, 1, json!({ "start": "best", "max_runtime": "30m", "price_per_tonne": 1_000_000 }));
    market.submit(5, 1, json!({ "start": "1970-01-01T00:10:00Z", "max_runtime": "30m" }));
    market.pass(120);
    assert_eq!((market.running(), market.price(2)), (vec![2, 3, 4], 400_000));
    market.net.crash(0);
    market.net.start(0);
    let series = self::market().net.provider(0).series("p").0;
    market.net.update(0, |machine, now| machine.set_series(now, "p", series));
    market.pass(480);
    assert_eq!(market.running(), [2, 3, 4, 5]);
    market.pass(3_100);
    assert!(market.run_of(1).is_some());
    assert_eq!(market.price(1), 100_000);
}

#[test]
fn a_start_after_the_deadline_is_refused() {
    let mut market = market();
    market.submit(1, 1, json!({ "start": "1970-01-02T00:00:00Z", "deadline": "2h" }));
    assert!(!market.net.provider(0).has_task(task_id(1)) && market.net.admitted.is_empty());
}

#[test]
fn a_run_is_charged_at_each_hours_price_and_a_plan_compares_the_starts() {
    let mut market = market();
    market.submit(1, 1, json!({ "max_runtime": "3h" }));
    let lease = &market.net.nodes[0].disk.leases[&market.run_of(1).unwrap()];
    let rates: Vec<u64> =
        lease.facts.charging.as_ref().unwrap().periods(market.price(1)).map(|(_, rate)| rate).collect();
    assert_eq!(rates[..3], [400_000, 100_000, 400_000]);

    let Submission { document, need, wishes, .. } = submission(2, &task());
    let starts = market.net.provider(0).compare_starts(market.net.now(), &document, (&need, &wishes), None).unwrap();
    assert_eq!((starts.best.at.0, starts.best.cost_micro), (HOUR_MS, 100_000));
    assert!(starts.now.is_some_and(|now| now.cost_micro > 390_000 && now.co2e_g < starts.best.co2e_g));
}

#[test]
fn the_longest_deadline_does_not_overflow_when_the_wall_clock_steps() {
    let mut market = market();
    market.submit(1, 1, json!({ "start": "best", "max_runtime": "30m", "deadline": u64::MAX / 1000 }));
    assert!(market.running().is_empty());
    for sequence in 100..103 {
        market.net.now_ms += HOUR_MS;
        let listing = market.net.provider(0).listing(sequence, 60_000);
        market.net.update(0, |machine, mut now| {
            now.wall.0 += 60_000;
            machine.handle_catalogue(now, Update::Listed(listing));
            machine.handle_timeout(now);
        });
    }
    assert!(market.net.provider(0).has_task(task_id(1)));
}
