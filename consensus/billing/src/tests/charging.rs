//! The charging rule: interrupted runs, rate periods and egress. At the usual price, a millisecond costs a millionth.

use super::months::before_month_end;
use super::recovery::catch_up;
use super::world::{Deal, PRICE, QUANTITY, World, identity, member, terms};
use crate::charging::Fact;
use crate::money::Money;
use crate::observation::{Observation, Outcome};
use crate::proof::{Role, Tree};
use crate::rating::FreeReason;
use crate::receipt::{Batch, Ground, Message, Receipt};
use crate::rental::{Rental, RentalPeriod, VOLUME_COUNTER};
use crate::run::{Run, Side};
use consensus_core::custody::Binding;
use consensus_core::negotiation::{ChargedRun, ChargingTerms, CheckpointMark, RunEnding, Target};
use cpi::resource::GIB;

/// Starts a run of node 0 at node 1, with periods in seconds at fractions of the usual price, and 1,000 a GiB of egress.
fn start(world: &mut World, periods: &[(u64, u64)]) -> Deal {
    let mut charging = ChargingTerms::new(world.now).with_egress(1_000, 10 * GIB);
    assert!(periods.iter().all(|(seconds, divisor)| charging.push_period(seconds * 1000, PRICE / divisor)));
    let (deal, terms) = (world.start(0, 1), terms(PRICE));
    let binding = Binding {
        fence: deal.run.fence,
        provider: member(1),
        lease: terms.lease,
        target: Target { variant: 0, pool: terms.pool.clone(), class: terms.class.clone() },
        price_hour_micro: PRICE,
        currency: "CNY".into(),
        at: world.now,
    };
    world.nodes[0].disk.charged_runs().insert(deal.run, ChargedRun::new(binding, charging.clone()));
    world.nodes[1].billing.note(Fact::Terms(deal.run, charging));
    world.observe(1, Observation::Leased { run: deal.run, terms, quantity: QUANTITY, freezes: true });
    deal
}

/// Saves a checkpoint now. The buyer's record has it only if `is_recorded`.
fn save(world: &mut World, deal: Deal, is_recorded: bool) {
    let checkpoint = CheckpointMark::new(world.now.0, world.now);
    world.nodes[1].billing.note(Fact::Saved(deal.run, checkpoint));
    if is_recorded {
        world.nodes[0].disk.charged_runs().get_mut(&deal.run).unwrap().note_checkpoint(checkpoint);
    }
}

fn end(world: &mut World, deal: Deal, ending: RunEnding, outcome: Option<Outcome>) {
    world.nodes[0].disk.charged_runs().get_mut(&deal.run).unwrap().end = Some((world.now, ending));
    world.end_at_buyer(deal, outcome.and_then(|it| it.wall_ms), !matches!(ending, RunEnding::Collected { .. }));
    world.end_at_provider(deal, outcome);
    world.pass(5_000);
}

fn evicted(wall_ms: u64) -> Option<Outcome> {
    Some(Outcome { wall_ms: Some(wall_ms), is_provider_fault: true, ..Outcome::default() })
}

fn succeed(world: &mut World, deal: Deal, wall_ms: u64, result_bytes: u64) {
    let outcome = Outcome { wall_ms: Some(wall_ms), result_bytes, ..Outcome::default() };
    end(world, deal, RunEnding::Collected { result_bytes }, Some(outcome));
}

fn freeze(world: &mut World, deal: Deal, ms: u64) {
    world.observe(1, Observation::Frozen(deal.run));
    world.pass(ms);
    world.observe(1, Observation::Running(deal.run));
}

#[test]
fn a_run_whose_provider_vanishes_is_due_up_to_its_checkpoint_without_a_final_receipt() {
    for (has_checkpoint, expected) in [(true, 40_000), (false, 0)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(40_000);
        if has_checkpoint {
            save(&mut world, deal, true);
        }
        world.pass(30_000);

        world.nodes[1].is_down = true;
        world.nodes[0].disk.charged_runs().get_mut(&deal.run).unwrap().end = Some((world.now, RunEnding::Interrupted));
        world.end_at_buyer(deal, None, true);
        world.pass(5_000);

        let Some(Run::Purchase(purchase)) = world.stored(0, deal.run, Side::Buyer) else { panic!("no purchase") };
        assert!(purchase.cost(world.now).unwrap().micro() > 50_000, "interim receipts have charged more");
        assert!(purchase.due(world.now).micro.abs_diff(expected) <= 1_000, "{:?}", purchase.due(world.now));
    }
}

#[test]
fn a_lost_run_is_charged_up_to_its_checkpoint_or_in_full_if_the_buyer_ended_it() {
    for (ending, outcome, has_checkpoint, expected) in [
        (RunEnding::Interrupted, evicted(70_000), true, 40_000),
        (RunEnding::Interrupted, evicted(70_000), false, 0),
        (RunEnding::Interrupted, None, true, 40_000),
        (RunEnding::Interrupted, None, false, 0),
        (RunEnding::ByBuyer, None, true, 43_000),
        (RunEnding::ByBuyer, None, false, 43_000),
    ] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(15_000);
        freeze(&mut world, deal, 27_000);
        world.pass(25_000);
        if has_checkpoint {
            save(&mut world, deal, true);
        }
        world.pass(1_000);
        (0..2).for_each(|node| world.restart(node));
        world.pass(2_000);
        end(&mut world, deal, ending, outcome);
        assert_eq!(world.agreed(deal), expected, "{ending:?} {outcome:?}");
        assert!(world.disputes.iter().all(|dispute| dispute.ground == Ground::RunLost && outcome.is_none()));
        let usage = world.receipts(deal)[0].agreed().unwrap().usage;
        let reason = if outcome.is_some() { FreeReason::ProviderFault } else { FreeReason::Superseded };
        assert_eq!((usage.frozen_ms, usage.waived), (27_000, (expected == 0).then_some(reason)));
        world.audit();
    }
}

#[test]
fn a_run_that_was_replaced_while_its_provider_was_down_is_conceded_although_it_ended_normally() {
    // The crash loses a meter that was not stored yet, or each outage is too brief for the meter to show.
    for (saved_ms, outages_ms) in [(0, &[31_000][..]), (5_000, &[16_000, 16_000])] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        if saved_ms > 0 {
            world.pass(saved_ms);
            save(&mut world, deal, true);
            world.pass(1_000);
        }

        for outage_ms in outages_ms {
            world.nodes[1].is_down = true;
            world.pass(*outage_ms);
            world.restart(1);
            world.pass(1_500);
        }

        end(&mut world, deal, RunEnding::Interrupted, Some(Outcome { wall_ms: Some(13_000), ..Outcome::default() }));
        assert_eq!(world.agreed(deal), saved_ms);
        world.audit();
    }
}

#[test]
fn without_an_outage_a_run_that_ended_normally_is_conceded_only_if_its_results_were_not_fetched() {
    for sent_bytes in [0, 100] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(5_000);
        world.observe(1, Observation::Sent(deal.run, sent_bytes));

        end(&mut world, deal, RunEnding::Interrupted, Some(Outcome { result_bytes: 100, ..Outcome::default() }));
        match sent_bytes {
            0 => assert_eq!(world.agreed(deal), 0),
            _ => super::disputes::assert_disputed(&world, deal, Ground::RunLost),
        }
    }
}

#[test]
fn a_provider_accepts_that_the_buyer_lacks_its_last_checkpoint_but_not_that_it_lacks_hours_of_them() {
    for (hours, expected) in [(0, Some(20_000)), (2, None)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        for number in 1..=3 {
            world.pass(10_000);
            save(&mut world, deal, number < 3);
        }
        if hours > 0 {
            let from = world.now;
            world.now.0 += hours * 3_600_000;
            world.nodes[1].billing.was_alive(from, world.now);
            save(&mut world, deal, false);
        }
        end(&mut world, deal, RunEnding::Interrupted, evicted(30_000 + hours * 3_600_000));
        match expected {
            Some(expected) => assert_eq!(world.agreed(deal), expected),
            None => assert!(world.receipts(deal).iter().all(|receipts| receipts.is_disputed())),
        }
    }
}

#[test]
fn a_checkpoint_in_the_month_before_ends_the_charge_in_that_month() {
    let mut world = before_month_end(0, 20_000);
    let deal = start(&mut world, &[]);
    world.pass(15_000);
    save(&mut world, deal, true);
    world.pass(16_000);
    end(&mut world, deal, RunEnding::Interrupted, evicted(31_000));
    let charges = world.receipts(deal)[1]
        .agreed()
        .unwrap()
        .charges()
        .map(|it| (it.period, it.sums.amount_micro))
        .collect::<Vec<_>>();
    assert_eq!(charges, [("2026-01".parse().unwrap(), 15_000)]);
}

#[test]
fn each_period_is_paid_at_its_rate_and_frozen_time_moves_the_rest() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[(20, 4), (20, 1), (20, 2)]);
    world.pass(30_000);
    let Some(Run::Purchase(purchase)) = world.stored(0, deal.run, Side::Buyer) else { panic!("no purchase") };
    assert_eq!(purchase.estimate(world.now).unwrap().micro(), 5_000 + 10_000);
    freeze(&mut world, deal, 20_000);
    // The program runs for 15 s, and its results are stored for 8 s. After the last period, the highest rate applies.
    world.pass(23_000);
    succeed(&mut world, deal, 65_000, 0);
    assert_eq!(world.agreed(deal), 5_000 + 10_000 + 5_000 + 5_000);
    assert_eq!(world.disputes, []);
}

#[test]
fn a_run_that_is_frozen_hundreds_of_times_keeps_its_amount() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[(150, 4), (1_000, 2)]);
    for _ in 0..300 {
        world.now.0 += 500;
        world.observe(1, Observation::Frozen(deal.run));
        world.now.0 += 500;
        world.observe(1, Observation::Running(deal.run));
    }
    succeed(&mut world, deal, 300_000, 0);
    assert_eq!(world.agreed(deal), 75_000 / 4 + 75_000 / 2);
}

#[test]
fn egress_is_charged_once_for_at_most_the_storage() {
    for (sent, results, expected) in [(9, 3, 3_000), (1, 3, 1_000), (40, 40, 10_000)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(2_000);
        world.observe(1, Observation::Sent(deal.run, sent * GIB));
        succeed(&mut world, deal, 2_000, results * GIB);
        assert_eq!(world.agreed(deal), 2_000 + expected);
    }
}

#[test]
fn streams_that_the_buyer_has_received_are_charged_beyond_the_limit_for_results() {
    for (streamed, received, expected) in [(4, 4, Some(5_000)), (12, 12, Some(13_000)), (4, 2, None)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(30_000);
        world.nodes[0].billing.note(Fact::Requested(deal.run, GIB));
        world.nodes[0].billing.note(Fact::Received(deal.run, (received - 1) * GIB));
        world.nodes[1].billing.note(Fact::Streamed(deal.run, streamed * GIB));
        world.pass(1_000);
        (0..2).for_each(|node| world.restart(node));
        let mut estimates = crate::estimate::Estimates::default();
        let (_, costs) = estimates.check(&mut world.nodes[0].billing, world.now, &Default::default()).unwrap();
        let signed = world.receipts(deal)[1].agreed().map_or(0, |receipt| receipt.amount.micro());
        assert_eq!(costs[0].checked_micro, signed + (received - 1) * 1_000, "budgets follow the streams");
        // The results are sent twice, and count once.
        world.observe(1, Observation::Sent(deal.run, 2 * GIB));
        succeed(&mut world, deal, 31_000, GIB);
        match expected {
            Some(expected) => assert_eq!(world.agreed(deal), 31_000 + expected),
            None => assert!(world.disputes.iter().any(|dispute| dispute.ground == Ground::Amount)),
        }
    }
}

#[test]
fn the_streams_of_an_interrupted_run_are_charged_unless_it_is_free() {
    for (has_checkpoint, outcome) in [(true, evicted(70_000)), (true, None), (false, evicted(70_000)), (false, None)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[]);
        world.pass(40_000);
        world.nodes[0].billing.note(Fact::Received(deal.run, 20 * GIB));
        world.nodes[1].billing.note(Fact::Streamed(deal.run, 20 * GIB));
        if has_checkpoint {
            save(&mut world, deal, true);
        }
        world.pass(30_000);
        end(&mut world, deal, RunEnding::Interrupted, outcome);
        assert_eq!(world.agreed(deal), if has_checkpoint { 40_000 + 20_000 } else { 0 });
    }
}

#[test]
fn results_that_the_buyer_never_got_are_not_charged() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[]);
    world.pass(8_000);

    let outcome = Outcome { wall_ms: Some(8_000), result_bytes: 9 * GIB, ..Outcome::default() };
    world.observe(1, Observation::Ended(deal.run, outcome));
    world.observe(1, Observation::Sent(deal.run, 9 * GIB));
    world.pass(5_000);
    end(&mut world, deal, RunEnding::ByBuyer, None);

    assert_eq!(world.agreed(deal), 8_000);
}

#[test]
fn streams_are_charged_in_their_month() {
    let mut world = before_month_end(0, 20_000);
    let deal = start(&mut world, &[]);

    for gib in [3, 2] {
        world.pass(15_000);
        world.nodes[0].billing.note(Fact::Received(deal.run, gib * GIB));
        world.nodes[1].billing.note(Fact::Streamed(deal.run, gib * GIB));
    }
    succeed(&mut world, deal, 30_000, 0);
    assert_eq!(world.agreed(deal), 35_000);

    for (node, side) in [(0, Side::Buyer), (1, Side::Provider)] {
        let run = world.stored(node, deal.run, side).unwrap();
        let of = |period| crate::egress_charge(&world.nodes[node].disk, (deal.run, side), &run, period);
        let months = run.receipts().agreed().unwrap().marks().map(|mark| of(mark.period).unwrap().amount_micro);
        assert_eq!(months.collect::<Vec<_>>(), [3_000, 2_000]);
    }
}

#[test]
fn the_time_until_a_cancellation_arrives_is_free() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[]);
    world.pass(8_000);

    let cancelled_at = world.now;
    world.pass(60_000);
    world.nodes[1].billing.note(Fact::StoppedLate(deal.run, cancelled_at, world.now));
    world.pass(2_000);
    succeed(&mut world, deal, 70_000, 0);

    assert_eq!(world.agreed(deal), 10_000);
}

#[test]
fn a_run_that_is_given_up_after_an_unanswered_cancellation_is_charged_until_that() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[]);
    world.pass(8_000);

    let cancelled_at = world.now;
    world.pass(30_000);
    world.nodes[0].disk.charged_runs().get_mut(&deal.run).unwrap().end = Some((cancelled_at, RunEnding::ByBuyer));
    world.end_at_buyer(deal, None, true);
    world.end_at_provider(deal, None);
    world.pass(5_000);

    assert_eq!(world.agreed(deal), 8_000);
}

#[test]
fn a_transfer_of_a_stored_output_is_charged_once() {
    let (mut world, volume, mut period) = (World::new(0), cpi::ids::TaskId([7; 16]), RentalPeriod::default());
    (period.number, period.size_bytes, period.egress_gib_micro) = (1, 3 * GIB, 1_000);
    (period.pool, period.currency) = ("main".into(), "CNY".into());
    for _ in 0..2 {
        (period.began_at, period.ended_at) = (world.now, Some(world.now));
        world.nodes[0].billing.rent(volume, &Rental::From(member(1), "vision".into()), &period).unwrap();
        world.nodes[1].billing.rent(volume, &Rental::To(member(0)), &period).unwrap();
        world.pass(5_000);
    }
    let epoch = cpi::ids::Epoch { counter: VOLUME_COUNTER, member: member(0) };
    let run = cpi::run::RunId { task: volume, fence: cpi::ids::Fence { epoch, attempt: 1 } };
    assert_eq!(world.agreed(Deal { run, buyer: 0, provider: 1 }), 3_000);
    world.audit();
}

#[test]
fn a_buyer_refuses_the_day_rate_at_night_and_egress_beyond_the_results() {
    for (amount, result_bytes) in [(8_000, 0), (2_000 + 2_000, 2 * GIB)] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[(3_600, 4)]);
        world.pass(8_000);
        world.nodes[0].is_cut_off = true;
        succeed(&mut world, deal, 8_000, GIB);
        let mut receipt: Receipt = world.receipts(deal)[0].open.clone().unwrap().receipt;
        receipt.amount = Money::new(amount, receipt.terms.currency.clone()).unwrap();
        (receipt.usage.result_bytes, receipt.usage.egress_bytes) = (result_bytes, result_bytes);
        let signature = identity(1).sign(Role::Provider, &Tree::new(vec![receipt.hash()]));
        world.deliver(1, 0, &Message::Receipts(Batch { receipts: vec![receipt], signature })).unwrap();
        world.commit(0);
        assert_eq!(world.disputes.iter().map(|dispute| dispute.ground).collect::<Vec<_>>(), [Ground::Amount]);
    }
}

#[test]
fn a_restored_provider_still_charges_up_to_the_buyers_checkpoint() {
    for keeps_lease in [true, false] {
        let mut world = World::new(0);
        let deal = start(&mut world, &[(3_600, 2)]);
        world.pass(2_000);
        let backup = world.nodes[1].disk.lock().rows.clone();
        world.pass(23_000);
        save(&mut world, deal, true);
        world.pass(10_000);
        world.nodes[1].disk.lock().rows = if keeps_lease { backup } else { Default::default() };
        world.nodes[1].leases.retain(|_| keeps_lease);
        world.restart(1);
        assert_eq!(catch_up(&mut world, 1), 1);
        end(&mut world, deal, RunEnding::Interrupted, evicted(35_000).filter(|_| keeps_lease));
        assert_eq!(world.agreed(deal), 12_500, "{keeps_lease}");
    }
}

#[test]
fn a_run_whose_backend_is_silent_after_a_restart_is_free_from_then() {
    let mut world = World::new(0);
    let deal = start(&mut world, &[]);
    world.pass(5_000);
    let leases = world.nodes[1].leases.clone();
    world.observe(1, Observation::Restarted { leases });
    world.pass(60_000);
    world.observe(1, Observation::Running(deal.run));
    world.pass(5_000);
    succeed(&mut world, deal, 70_000, 0);
    assert_eq!(world.agreed(deal), 10_000);
}

#[test]
fn work_that_is_lost_after_its_month_has_closed_is_refunded_only_by_a_correction() {
    for (outcome, has_checkpoint) in [(None, true), (None, false), (evicted(75_000), true), (evicted(75_000), false)] {
        let mut world = before_month_end(0, 60_000);
        let deal = start(&mut world, &[]);
        world.pass(20_000);
        if has_checkpoint {
            save(&mut world, deal, true);
        }
        world.pass(50_000);
        world.nodes[1].billing.close(world.now, "2026-01".parse().unwrap()).unwrap();
        world.pass(5_000);
        end(&mut world, deal, RunEnding::Interrupted, outcome);
        let kept = if has_checkpoint { 20_000 } else { 0 };
        assert_eq!(world.agreed(deal), 60_000, "{outcome:?} {has_checkpoint}");
        let estimate = world.receipts(deal)[0].agreed().unwrap().invoiced_excess().unwrap();
        let exact = crate::charging::invoiced_excess(&world.nodes[1].disk, deal.run).unwrap().unwrap();
        assert_eq!([estimate.micro(), exact.micro()], [60_000 - kept; 2]);

        let total = Money::new(kept.into(), exact.currency().clone()).unwrap();
        world.nodes[1].billing.correct(world.now, deal.run, total, "lost work").unwrap();
        world.pass(5_000);
        assert_eq!(world.agreed(deal), kept);
        world.audit();
    }
}
