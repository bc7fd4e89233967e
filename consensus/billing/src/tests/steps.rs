//! Steps of a node's time, and months that must wait.

use super::world::{World, member};
use crate::DAY_MS;
use crate::rental::{Rental, RentalPeriod, VOLUME_COUNTER};
use crate::run::{Run, Side};
use consensus_base::time::Timestamp;
use cpi::ids::{Epoch, Fence, TaskId};
use cpi::run::RunId;

const BUYER: usize = 0;
const PROVIDER: usize = 1;
const HOUR: i64 = 3_600_000;
const MONTH: i64 = 30 * DAY_MS as i64;

/// A world on 16 March, far from the end of a month.
fn world() -> World {
    let mut world = World::new(1);
    world.now = Timestamp(74 * DAY_MS);
    world
}

fn is_month_closed(world: &World) -> bool {
    world.nodes[BUYER].billing.book.closed(Side::Buyer, member(PROVIDER)).is_some()
}

#[test]
fn a_run_is_charged_and_counted_for_the_time_that_elapsed() {
    let cases: [&[(usize, i64)]; 9] = [
        &[(PROVIDER, 8 * HOUR)],
        &[(PROVIDER, -8 * HOUR)],
        &[(PROVIDER, MONTH)],
        &[(BUYER, 8 * HOUR)],
        &[(BUYER, -8 * HOUR)],
        &[(BUYER, MONTH)],
        &[(BUYER, -MONTH)],
        &[(BUYER, MONTH), (PROVIDER, MONTH)],
        &[(BUYER, -MONTH), (PROVIDER, -MONTH)],
    ];
    for steps in cases {
        let mut world = world();
        let deal = world.start(BUYER, PROVIDER);
        world.pass(15_000);
        for &(node, step_ms) in steps {
            world.step(node, step_ms);
        }
        world.pass(15_000);

        let Some(Run::Purchase(purchase)) = world.stored(BUYER, deal.run, Side::Buyer) else { panic!("no purchase") };
        assert_eq!(purchase.estimated_ms(world.clock(BUYER)), 30_000, "{steps:?}");

        world.finish(deal, 30_000);
        world.pass(40_000);
        assert_eq!(world.agreed(deal), 30_000, "{steps:?}");
        assert!(world.disputes.is_empty(), "{steps:?}: {:?}", world.disputes);
        world.audit();
    }
}

const VOLUME: TaskId = TaskId([7; 16]);

/// Begins a volume's period at the provider, for one millionth a millisecond.
fn begin_rent(world: &mut World) -> RentalPeriod {
    let period = RentalPeriod {
        number: 1,
        price_hour_micro: 3_600_000,
        currency: "CNY".to_owned(),
        began_at: world.now,
        ..RentalPeriod::default()
    };
    let bought = Rental::From(member(PROVIDER), "vision".to_owned());
    world.nodes[BUYER].billing.rent(VOLUME, &bought, &period).unwrap();
    world.nodes[PROVIDER].billing.rent(VOLUME, &Rental::To(member(BUYER)), &period).unwrap();
    period
}

/// Ends the period at the provider, and returns the time that is charged.
fn end_rent(world: &mut World, mut period: RentalPeriod) -> u64 {
    period.ended_at = Some(world.clock(PROVIDER));
    world.nodes[PROVIDER].billing.rent(VOLUME, &Rental::To(member(BUYER)), &period).unwrap();
    world.commit(PROVIDER);

    let epoch = Epoch { counter: VOLUME_COUNTER, member: member(BUYER) };
    let run = RunId { task: VOLUME, fence: Fence { epoch, attempt: 1 } };
    let Some(Run::Sale(sale)) = world.stored(PROVIDER, run, Side::Provider) else { panic!("no sale") };
    sale.usage(world.clock(PROVIDER)).running_ms
}

#[test]
fn rent_is_charged_for_the_time_that_elapsed() {
    for step_ms in [8 * HOUR, -8 * HOUR] {
        let mut world = world();
        let period = begin_rent(&mut world);
        world.pass(15_000);
        world.step(PROVIDER, step_ms);
        world.pass(2_000);
        assert_eq!(end_rent(&mut world, period), 17_000, "{step_ms}");
    }
}

#[test]
fn a_correction_takes_back_the_rent_for_an_absence_that_was_none() {
    let mut world = world();
    let period = begin_rent(&mut world);
    world.pass(15_000);

    world.nodes[PROVIDER].billing.doubt_absence();
    world.steps_ms[PROVIDER] = 8 * HOUR;
    world.pass(2_000);

    world.step(PROVIDER, -8 * HOUR);
    world.pass(2_000);
    assert_eq!(end_rent(&mut world, period), 19_000);
}

#[test]
fn no_month_closes_while_either_party_is_paused() {
    for paused in [PROVIDER, BUYER] {
        let mut world = world();
        let deal = world.start(BUYER, PROVIDER);
        world.pass(5_000);
        world.finish(deal, 5_000);
        world.pass(10_000);

        world.nodes[paused].billing.pause_closing(true);
        world.now.0 += 30 * DAY_MS;
        world.pass(60_000);
        assert!(!is_month_closed(&world));

        world.nodes[paused].billing.pause_closing(false);
        world.pass(60_000);
        assert!(is_month_closed(&world));
    }
}

#[test]
fn a_buyer_does_not_close_a_month_because_its_providers_clock_is_ahead() {
    let mut world = world();
    let deal = world.start(BUYER, PROVIDER);
    world.pass(5_000);
    world.finish(deal, 5_000);
    world.pass(10_000);

    world.step(PROVIDER, MONTH);
    world.pass(60_000);
    assert!(!is_month_closed(&world));

    world.step(BUYER, MONTH);
    world.pass(60_000);
    assert!(is_month_closed(&world));
}
