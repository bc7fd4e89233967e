//! Honest parties: what is charged, what is free, and what survives a fault.

use super::world::{Deal, MAX_RUNTIME_MS, PRICE, World, member};
use crate::ledger::Account;
use crate::observation::{Observation, Outcome};
use crate::rating::FreeReason;
use crate::receipt::{BATCH_MAX, Message};
use crate::run::Side;
use crate::store;
use cpi::ids::TaskId;

fn free(world: &World, deal: Deal) -> Vec<(FreeReason, u64)> {
    world.receipts(deal)[1].agreed().unwrap().usage.free().collect()
}

#[test]
fn an_award_reserves_receipts_post_and_the_end_releases() {
    let mut world = World::new(0);
    let (project, reserved) = (Account::Project("vision".into()), Account::Reserved("vision".into()));
    let deal = world.start(0, 1);
    world.pass(1_000);
    assert_eq!(world.balance(0, reserved.clone()), MAX_RUNTIME_MS.into());
    world.pass(24_000);
    let posted = world.balance(0, project.clone());
    assert!((20_000..=22_000).contains(&posted), "two interim receipts: {posted}");
    assert_eq!(posted + world.balance(0, reserved.clone()), MAX_RUNTIME_MS.into());
    world.finish(deal, 24_700);
    world.pass(2_000);
    assert_eq!((world.agreed(deal), free(&world, deal)), (24_700, vec![(FreeReason::Staging, 300)]));
    assert_eq!(
        [project, reserved, Account::Partner(member(1))].map(|account| world.balance(0, account)),
        [24_700, 0, -24_700]
    );
    let seller = [Account::Partner(member(0)), Account::Supplier("main".into())];
    assert_eq!(seller.map(|account| world.balance(1, account)), [24_700, -24_700]);
    assert_eq!(world.nodes[0].billing.poll_timeout(), None);
    assert!(world.nodes[1].billing.poll_timeout().unwrap().0 > 30 * crate::DAY_MS, "only the statement is left to do");
    world.audit();
}

#[test]
fn a_local_run_is_charged_to_its_project() {
    let mut world = World::new(0);
    let deal = world.start(0, 0);
    world.pass(3_000);
    world.finish(deal, 3_000);
    world.pass(2_000);
    let accounts = [Account::Project("vision".into()), Account::Supplier("main".into()), Account::Partner(member(0))];
    assert_eq!(accounts.map(|account| world.balance(0, account)), [3_000, -3_000, 0]);
}

#[test]
fn a_busy_provider_gathers_final_receipts_and_loses_none_in_a_crash() {
    let mut world = World::new(0);
    let mut deals = Vec::new();
    for _ in 0..100 {
        let pair = [0, 2].map(|buyer| world.start(buyer, 1));
        world.pass(500);
        pair.iter().for_each(|deal| world.finish(*deal, 500));
        deals.extend(pair);
    }
    world.pass(500);
    let batches = world.sent.iter().filter(|(.., message)| matches!(message, Message::Receipts(_))).count();
    assert!(batches < deals.len() / 3, "{batches}");
    world.restart(1);
    world.pass(10_000);
    assert!(deals.iter().all(|deal| world.agreed(*deal) == 500));
    world.audit();
}

#[test]
fn frozen_time_is_free() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    for (ms, next) in [(3_000, Observation::Frozen(deal.run)), (5_000, Observation::Running(deal.run))] {
        world.pass(ms);
        world.observe(1, next);
    }
    world.pass(1_000);
    world.finish(deal, 9_000);
    world.pass(2_000);
    assert_eq!((world.agreed(deal), free(&world, deal)), (4_000, vec![(FreeReason::Frozen, 5_000)]));
}

#[test]
fn lost_and_superseded_runs_are_free_and_their_interim_charges_are_reversed() {
    let fault = Outcome { is_provider_fault: true, ..Outcome::default() };
    for (outcome, reason) in [(Some(fault), FreeReason::ProviderFault), (None, FreeReason::Superseded)] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(15_000);
        assert!(world.balance(1, Account::Partner(member(0))) > 0);
        world.end_at_buyer(deal, None, true);
        world.end_at_provider(deal, outcome);
        world.pass(2_000);
        assert_eq!((world.agreed(deal), free(&world, deal)), (0, vec![(reason, 15_000)]));
        assert_eq!(
            [world.balance(1, Account::Partner(member(0))), world.balance(0, Account::Partner(member(1)))],
            [0, 0]
        );
    }
}

#[test]
fn a_result_that_arrives_after_the_buyer_gave_up_is_free() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(5_000);
    world.observe(1, Observation::Ended(deal.run, Outcome::default()));
    world.pass(30_000);
    world.end_at_buyer(deal, None, true);
    world.end_at_provider(deal, None);
    world.pass(4_000);
    assert_eq!((world.agreed(deal), free(&world, deal)), (0, vec![(FreeReason::Superseded, 5_000)]));
}

#[test]
fn an_outage_is_charged_only_while_the_lease_was_certain_to_last() {
    for (down_ms, charged) in [(15_000, 23_000..=23_000), (100_000, 28_000..=29_000)] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(8_000);
        world.nodes[1].is_down = true;
        world.pass(down_ms);
        world.restart(1);
        world.finish(deal, 8_000 + down_ms);
        world.pass(2_000);
        let amount = world.agreed(deal);
        assert!(charged.contains(&amount), "{amount}");
        assert_eq!(world.receipts(deal)[0].agreed().unwrap().usage.unmetered_ms, 8_000 + down_ms - amount);
    }
}

#[test]
fn time_without_billing_is_charged_if_the_node_was_alive() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(8_000);
    let from = world.now;
    world.now.0 += 400_000;
    world.nodes[1].billing.was_alive(from, world.now);
    world.finish(deal, 408_000);
    world.pass(2_000);
    assert_eq!(world.agreed(deal), 408_000);
}

#[test]
fn a_planned_stop_is_charged_for_as_long_as_the_lease_was_extended() {
    for (extended_ms, charged) in [(1_800_000, 108_000), (60_000, 68_000)] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(8_000);
        let until = consensus_base::time::Timestamp(world.now.0 + extended_ms);
        world.nodes[1].is_down = true;
        world.pass(100_000);
        world.restart_extended(1, Some((deal.run, until)));
        world.finish(deal, 108_000);
        world.pass(2_000);
        assert_eq!(world.agreed(deal), charged);
    }
}

#[test]
fn a_meter_ends_with_its_lease_even_if_a_crash_hides_the_end() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(8_000);
    world.finish(deal, 8_000);
    world.restart(0);
    world.nodes[1].is_down = true;
    world.pass(60_000);
    world.restart(1);
    world.pass(2_000);
    assert!((7_000..=8_000).contains(&world.agreed(deal)));
}

#[test]
fn a_crash_that_hides_the_outcome_charges_no_more_than_the_reported_time() {
    for wall_ms in [7_400, 1_000] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(9_000);
        world.finish(deal, wall_ms);
        world.restart(1);
        world.pass(4_000);
        assert_eq!(world.agreed(deal), wall_ms);
    }
}

#[test]
fn the_origin_pays_for_a_run_that_a_custodian_awarded() {
    let mut world = World::new(0);
    let deal = world.start_with(0, 1, 2, PRICE);
    world.pass(3_000);
    world.finish(deal, 3_000);
    world.nodes[0].is_cut_off = true;
    world.pass(20_000);
    world.nodes[0].is_cut_off = false;
    world.pass(35_000);
    assert_eq!(world.agreed(deal), 3_000);
    assert!(world.stored(2, deal.run, Side::Buyer).is_none());
    assert_eq!(world.nodes[1].billing.counts().unconfirmed, 0);
}

#[test]
fn a_provider_restored_from_a_backup_charges_nothing_twice() {
    for has_ended in [false, true] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(5_000);
        let backup = world.nodes[1].disk.lock().rows.clone();
        world.pass(30_000);
        if has_ended {
            world.finish(deal, 35_000);
            world.pass(2_000);
        }
        world.nodes[1].disk.lock().rows = backup;
        world.restart(1);
        if !has_ended {
            world.finish(deal, 35_000);
        }
        world.pass(5_000);
        let amount = world.agreed(deal);
        assert!(amount <= 35_000 && (amount == 35_000 || !has_ended), "{amount}");
        assert_eq!(world.balance(1, Account::Partner(member(0))), amount.into());
        assert_eq!(world.balance(0, Account::Partner(member(1))), -i128::from(amount));
    }
}

#[test]
fn a_backlog_waits_on_disk_and_is_signed_in_batches() {
    let mut world = World::new(0);
    world.nodes[0].is_cut_off = true;
    let deals: Vec<_> = (0..2 * BATCH_MAX + 1).map(|_| world.start(0, 1)).collect();
    world.pass(1_000);
    deals.iter().for_each(|deal| world.finish(*deal, 1_000));
    world.pass(500);
    assert_eq!(world.sent.iter().filter(|(.., message)| matches!(message, Message::Receipts(_))).count(), 3);
    world.pass(500);
    let total = 1_000 * deals.len() as i128;
    assert_eq!(world.balance(0, Account::Unconfirmed("vision".into())), total);
    world.restart(1);
    world.nodes[0].is_cut_off = false;
    world.pass(8_000);
    assert_eq!(world.balance(1, Account::Partner(member(0))), total);
    assert_eq!(world.balance(0, Account::Unconfirmed("vision".into())), 0);
    world.audit();

    let (disk, newest) = (&world.nodes[0].disk, store::keys_of(TaskId([255; 16])).1);
    let listed = |project: &str| store::purchases(disk, &[project.to_owned()], newest, 1).unwrap();
    assert_eq!((listed("vision")[0].0.0, listed("visions").len()), (deals[deals.len() - 1].run, 0));
    let page: Vec<u64> = store::entries(disk, 126, 4).unwrap().iter().map(|entry| entry.number).collect();
    assert_eq!(page, [127, 128, 129, 130]);
}
