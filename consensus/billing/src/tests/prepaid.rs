//! Prepaid accounts and vouchers, and the checked estimates that stop work.

use super::world::{FEDERATION, PRICE, World, identity, member};
use crate::estimate::{Activity, Estimates};
use crate::ledger::Account::Partner;
use crate::money::Currency;
use crate::observation::Observation;
use crate::prepaid::{Account, Holder, Level, Load, Voucher};
use consensus_base::time::Timestamp;

fn cny() -> Currency {
    Currency::new("CNY")
}

fn account(holder: Holder, vouchers: &[(&str, u64, u64)]) -> Account {
    let mut account = Account::new(holder, cny(), 0);
    for &(id, amount_micro, expires_ms) in vouchers {
        let expires_at = Timestamp(expires_ms);
        account.vouchers.push(Voucher { id: id.to_owned(), amount_micro, expires_at, ..Voucher::default() });
    }
    account.credit_limit_micro = Some(0);
    account
}

#[test]
fn time_that_could_not_be_checked_counts_only_with_a_receipt() {
    let (mut world, mut estimates) = (World::new(0), Estimates::default());
    let check = |world: &mut World, estimates: &mut Estimates, run, is_running: bool| {
        let (spending, runs) =
            estimates.check(&mut world.nodes[0].billing, world.now, &[(run, is_running)].into()).unwrap();
        (spending.of("vision", &cny(), None), runs.first().map(|run| run.activity))
    };
    estimates.check(&mut world.nodes[0].billing, world.now, &[].into()).unwrap();
    let deal = world.start(0, 1);
    world.pass(3_000);
    assert_eq!(check(&mut world, &mut estimates, deal.run, true), (3_000, Some(Activity::Running)));

    // The provider is silent, and then the buyer is down. The run may have ended or been frozen.
    world.nodes[0].is_cut_off = true;
    world.pass(10_000);
    assert_eq!(check(&mut world, &mut estimates, deal.run, false), (3_000, Some(Activity::Unknown)));
    world.pass(12_000);
    world.restart(0);
    let mut estimates = Estimates::new(estimates.tallies);
    assert_eq!(check(&mut world, &mut estimates, deal.run, true).0, 3_000);
    world.pass(1_000);
    assert_eq!(check(&mut world, &mut estimates, deal.run, true).0, 4_000);

    // An end without a reported time proves nothing either.
    world.end_at_buyer(deal, None, false);
    assert_eq!(check(&mut world, &mut estimates, deal.run, false), (4_000, Some(Activity::Ended)));
    world.nodes[0].is_cut_off = false;
    world.finish(deal, 20_000);
    world.pass(40_000);
    assert_eq!(check(&mut world, &mut estimates, deal.run, false), (20_000, None));
}

/// The checked cost and the whole estimate of the only run that node 0 has bought, at its first check after a restart.
fn cost_after_restart(world: &mut World) -> (u64, u64) {
    let (_, runs) = Estimates::default().check(&mut world.nodes[0].billing, world.now, &[].into()).unwrap();
    (runs[0].checked_micro, runs[0].checked_micro + runs[0].unchecked_micro)
}

#[test]
fn a_thawed_run_counts_with_its_work_before_the_freeze_and_without_the_frozen_time() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.nodes[0].is_cut_off = true;
    world.pass(5_000);
    world.observe(1, Observation::Frozen(deal.run));
    world.pass(30_000);

    world.nodes[0].is_cut_off = false;
    world.observe(1, Observation::Running(deal.run));
    world.pass(2_000);

    let (checked_micro, estimated_micro) = cost_after_restart(&mut world);
    assert!((5_000..=7_000).contains(&checked_micro), "{checked_micro}");
    assert_eq!(estimated_micro, 7_000);
}

#[test]
fn a_buyer_that_returns_gets_one_early_receipt_for_a_run_that_continued() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(1_000);
    world.nodes[1].billing.note_outage(Some(member(2)));
    world.pass(3_000);
    assert_eq!(cost_after_restart(&mut world), (0, 4_000), "another buyer has returned");

    world.nodes[1].billing.note_outage(Some(member(0)));
    world.pass(4_000);
    assert_eq!(cost_after_restart(&mut world), (4_000, 8_000));
    assert_eq!(world.receipts(deal)[1].agreed().map(|receipt| receipt.sequence), Some(1));
}

#[test]
fn an_estimate_ends_at_the_longest_run() {
    let mut world = World::new(0);
    world.start(0, 1);
    let later = Timestamp(world.now.0 + 10 * super::world::MAX_RUNTIME_MS);
    assert_eq!(world.nodes[0].billing.spending(later).of("vision", &cny(), None), super::world::MAX_RUNTIME_MS);
}

#[test]
fn vouchers_pay_before_money_in_the_order_of_their_expiry() {
    let mut account =
        account(Holder::Project("vision".to_owned()), &[("late", 50, 900), ("soon", 30, 200), ("mid", 40, 500)]);
    account.top_ups.insert("TX-1".to_owned(), 100);
    let mut after = |usage, at| {
        account.draw(usage, Timestamp(at));
        let used = account.used();
        (["soon", "mid", "late"].map(|id| used.get(id).copied().unwrap_or(0)), account.project_balance(usage))
    };
    assert_eq!(after(45, 100), ([30, 15, 0], 100));
    assert_eq!(after(20, 150), ([20, 0, 0], 100), "a refund returns to the vouchers");
    assert_eq!(after(30, 200), ([20, 10, 0], 100), "the rest of an expired one lapses");
    assert_eq!(after(90, 600), ([20, 10, 50], 90));
    assert_eq!(after(0, 700), ([0, 0, 0], 100));
}

#[test]
fn runs_get_notice_and_are_stopped_while_their_grace_period_is_still_paid_for() {
    let mut account = account(Holder::Region(member(0)), &[]);
    (account.credit_limit_micro, account.notice_ms) = (Some(1_000), 10_000);
    let (long, short) = ([Load::new(PRICE, 2_000, 900_000)], [Load::new(PRICE, 2_000, 5_000)]);
    let at = |account: &Account, balance, loads: &[Load]| {
        let status = account.status(balance, loads, None, Timestamp(0));
        (status.level, status.stop_at.map(|at| at.0))
    };
    assert_eq!(at(&account, 11_001, &long), (Level::Ok, Some(10_001)));
    assert_eq!(at(&account, 11_000, &long), (Level::Low, Some(10_000)));
    assert_eq!(at(&account, 4_000, &short), (Level::Ok, None), "the run ends first");
    assert_eq!(at(&account, 1_000, &long), (Level::UsedUp, Some(0)));

    let stopped = account.status(1_000, &long, None, Timestamp(0));
    let level = |balance| account.status(balance, &[], Some(&stopped), Timestamp(0)).level;
    assert_eq!([level(900), level(5_000)], [Level::UsedUp, Level::Ok]);

    let voucher = Voucher { amount_micro: 500_000, expires_at: Timestamp(7_000), ..Voucher::default() };
    account.vouchers.push(voucher);
    assert_eq!(at(&account, 0, &long), (Level::Low, Some(6_000)), "most of the voucher expires unused");
    account.credit_limit_micro = None;
    assert_eq!(at(&account, -900_000, &long), (Level::Ok, None));
}

#[test]
fn a_balance_counts_open_and_unanswered_runs_and_both_ledgers_post_what_vouchers_paid() {
    let (mut world, mut account) = (World::new(0), account(Holder::Region(member(0)), &[("V-1", 12_000, u64::MAX)]));
    let mut check = |world: &mut World| {
        let (now, seller) = (world.now, &mut world.nodes[1].billing);
        let position = seller.position(member(0), &cny(), now).unwrap();
        account.draw(position.usage_micro, now);
        for payment in account.redemptions(member(1), &position, now) {
            seller.record_payment(now, payment).unwrap();
        }
        world.commit(1);
        (position.usage_micro, account.region_balance(&position, now))
    };
    let deal = world.start(0, 1);
    world.pass(4_000);
    let (taxed, _) = check(&mut world);
    assert!((4_000..5_000).contains(&taxed), "{taxed}");
    world.pass(11_000);
    assert_eq!(check(&mut world), (taxed * 15 / 4, 12_000 - i128::from(taxed * 15 / 4)));
    world.nodes[0].is_cut_off = true;
    world.finish(deal, 15_000);
    world.pass(5_000);
    assert_eq!(check(&mut world), (taxed * 15 / 4, 12_000 - i128::from(taxed * 15 / 4)));
    world.nodes[0].is_cut_off = false;
    for _ in 0..3 {
        world.pass(40_000);
        assert_eq!(check(&mut world).1, 12_000 - i128::from(taxed * 15 / 4));
    }
    assert_eq!([world.balance(1, Partner(member(0))), world.balance(0, Partner(member(1)))], [3_000, -3_000]);

    let (signed, key) = (world.nodes[1].billing.sign_account(&account), identity(1).key.verifying_key().to_bytes());
    assert_eq!(signed.verified(&FEDERATION, |it| *it == key), Some(account));
    let altered: crate::prepaid::SignedAccount =
        serde_json::from_str(&serde_json::to_string(&signed).unwrap().replace("12000", "92000")).unwrap();
    assert_eq!([altered.verified(&FEDERATION, |_| true), signed.verified(&FEDERATION, |_| false)], [None, None]);
}
