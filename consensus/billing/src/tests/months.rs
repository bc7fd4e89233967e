//! Month ends, statements, payments and debts.

use super::world::{Deal, FEDERATION, GRACE_MS, PRICE, World, identity, member};
use crate::debt::{Debt, debts};
use crate::ledger::Account;
use crate::money::{Currency, Money};
use crate::month::{Month, MonthKey};
use crate::observation::Outcome;
use crate::payment::{Payment, PaymentKey, PaymentState};
use crate::period::{Calendar, Mark, Period};
use crate::proof::{Role, Tree};
use crate::receipt::{Batch, Ground, Message, Receipt};
use crate::run::Side;
use crate::statement::{Refusal, Response, SignedStatement, Statement};
use crate::tariff::{Tariff, Tariffs};
use crate::{DAY_MS, ReceiveError, SettleError, store};
use consensus_base::time::Timestamp;

fn period(month: u32) -> Period {
    format!("2026-{month}").parse().unwrap()
}

/// A world `ms` before the end of January.
pub fn before_month_end(seed: u64, ms: u64) -> World {
    let mut world = World::new(seed);
    world.now = Timestamp(Calendar::default().end(period(1)).0 - ms);
    world
}

fn cny(micro: i128) -> Money {
    Money::new(micro, Currency::new("CNY")).unwrap()
}

/// The provider's and the buyer's rows.
fn months(world: &World, provider: usize, buyer: usize, month: u32) -> [Month; 2] {
    [(provider, Side::Provider, buyer), (buyer, Side::Buyer, provider)].map(|(node, side, partner)| {
        let key = MonthKey { side, partner: member(partner), period: period(month) };
        store::month(&world.nodes[node].disk, key).unwrap().unwrap_or_default()
    })
}

/// Asserts that both hold the same valid, countersigned statement, and returns its usage and total.
fn closed(world: &World, deal: Deal, month: u32) -> (i128, i128) {
    let [sold, bought] = months(world, deal.provider, deal.buyer, month);
    assert!(sold.agreed().is_some() && sold.agreed() == bought.agreed(), "{sold:?}\n{bought:?}");
    assert!([&sold, &bought].iter().all(|month| month.statement.as_ref().unwrap().verify(&FEDERATION)));
    let invoice = &sold.agreed().unwrap().invoices()[0];
    (invoice.usage_micro, invoice.total_micro)
}

fn close(world: &mut World, node: usize, month: u32) {
    world.nodes[node].billing.close(world.now, period(month)).unwrap();
    world.pass(5_000);
}

fn refusal(world: &World, deal: Deal, month: u32) -> Refusal {
    let [sold, bought] = months(world, deal.provider, deal.buyer, month).map(|month| month.statement.unwrap());
    assert!(sold == bought && sold.verify(&FEDERATION));
    let Some((Response::Refuse(refusal, _), _)) = sold.response else { panic!("{sold:?}") };
    refusal
}

/// Region 0 buys a run from `provider`, or region 1 from region 0.
fn run_for(world: &mut World, provider: usize, ms: u64) -> Deal {
    let deal = world.start(usize::from(provider == 0), provider);
    world.pass(ms);
    world.finish(deal, ms);
    world.pass(2_000);
    deal
}

fn debt(world: &World, node: usize, now: Timestamp) -> Debt {
    let disk = &world.nodes[node].disk;
    let (months, payments) = (store::months(disk).unwrap(), store::payments(disk).unwrap());
    debts(member(node), months.values().filter_map(Month::agreed), payments.values(), now).into_values().next().unwrap()
}

/// Asserts what every region's statements must satisfy once January and February are closed.
pub fn close_and_audit(world: &mut World) {
    (0..3).for_each(|node| world.nodes[node].billing.close(world.now, period(2)).unwrap());
    world.pass(40_000);
    for (provider, buyer) in (0..9).map(|pair| (pair / 3, pair % 3)) {
        for [sold, bought] in [1, 2].map(|month| months(world, provider, buyer, month)) {
            assert!(sold.agreed() == bought.agreed() && (sold.agreed().is_some() || sold.is_empty()), "{sold:?}");
        }
        assert_eq!(world.balance(provider, Account::Adjustments), 0);
        let owed = world.balance(provider, Account::Partner(member(buyer)));
        assert_eq!(owed, -world.balance(buyer, Account::Partner(member(provider))));
    }
    world.audit();
}

#[test]
fn a_run_is_divided_at_the_month_end_and_closed_after_the_grace_period() {
    let mut world = before_month_end(0, 7_000);
    let deal = world.start(0, 1);
    world.pass(7_000 + GRACE_MS);
    assert!(months(&world, 1, 0, 1).iter().all(|month| month.statement.is_none()));
    world.pass(2_000);
    assert_eq!(closed(&world, deal, 1), (7_000, 7_420));
    world.finish(deal, 29_000);
    close(&mut world, 1, 2);
    assert_eq!(closed(&world, deal, 2), (22_000, 23_320));
    assert_eq!([Account::Partner(member(0)), Account::Tax].map(|it| world.balance(1, it)), [30_740, -1_740]);
    assert_eq!([Account::Partner(member(1)), Account::Tax].map(|it| world.balance(0, it)), [-30_740, 1_740]);
    let listed = |month, after| store::charged_runs(&world.nodes[0].disk, period(month), after, 9).unwrap().len();
    assert_eq!(
        [listed(1, None), listed(2, None), listed(3, None), listed(1, Some((deal.run, Side::Buyer)))],
        [1, 1, 0, 0]
    );
    assert!(matches!(world.nodes[1].billing.close(world.now, period(3)), Err(SettleError::FuturePeriod(_))));
    assert_eq!(world.nodes[1].billing.poll_timeout(), None);
    world.audit();
}

#[test]
fn a_waiver_lowers_an_open_month_and_credits_a_closed_one() {
    for (after_ms, january) in [(5_000, 0), (GRACE_MS + 5_000, 7_000)] {
        let mut world = before_month_end(0, 7_000);
        let deal = world.start(0, 1);
        world.pass(7_000 + after_ms);
        world.end_at_buyer(deal, None, true);
        world.end_at_provider(deal, Some(Outcome { is_provider_fault: true, ..Outcome::default() }));
        close(&mut world, 1, 2);
        assert_eq!([1, 2].map(|month| closed(&world, deal, month).0), [january, -january]);
        assert_eq!(world.balance(1, Account::Partner(member(0))), 0);
        let last = world.receipts(deal)[0].agreed().unwrap().charges().last().unwrap();
        assert_eq!(last.is_revision, january > 0);
    }
}

#[test]
fn a_dispute_that_outlasts_its_month_is_charged_in_the_next() {
    let mut world = before_month_end(0, 15_000);
    let honest = run_for(&mut world, 1, 3_000);
    let disputed = world.start_with(0, 1, 0, 2 * PRICE);
    world.pass(5_000);
    world.finish(disputed, 5_000);
    world.pass(GRACE_MS + 45_000);
    assert_eq!(closed(&world, honest, 1).0, 3_000);
    super::disputes::assert_disputed(&world, disputed, Ground::Terms);
    world.nodes[1].billing.correct(world.now, disputed.run, cny(5_000), "wrong price").unwrap();
    world.nodes[1].billing.correct(world.now, honest.run, cny(1_000), "refund").unwrap();
    world.pass(2_000);
    close(&mut world, 1, 2);
    assert_eq!([1, 2].map(|month| closed(&world, honest, month).0), [3_000, 3_000]);
}

#[test]
fn closing_the_current_month_moves_later_usage_to_the_next() {
    let mut world = before_month_end(0, 10 * DAY_MS);
    let deal = world.start(0, 1);
    world.pass(4_000);
    close(&mut world, 1, 1);
    world.restart(1);
    world.finish(deal, 9_000);
    run_for(&mut world, 1, 1_000);
    assert_eq!(closed(&world, deal, 1).0, 4_000);
    assert_eq!(months(&world, 1, 0, 2).map(|month| month.summary().lines[0].sums.amount_micro), [6_000; 2]);
}

#[test]
fn no_statement_is_proposed_while_a_countersignature_is_missing() {
    let mut world = before_month_end(0, DAY_MS);
    let deal = world.start(0, 1);
    world.pass(14_000);
    world.nodes[1].is_cut_off = true;
    close(&mut world, 1, 1);
    world.restart(1);
    world.pass(5_000);
    assert!(months(&world, 1, 0, 1).iter().all(|month| month.statement.is_none()));
    world.nodes[1].is_cut_off = false;
    world.pass(65_000);
    assert_eq!(closed(&world, deal, 1).0, 14_000);
}

#[test]
fn a_correction_in_the_open_month_keeps_the_dates_of_its_run() {
    let mut world = before_month_end(0, DAY_MS);
    let deal = run_for(&mut world, 1, 3_000);
    let dates =
        |world: &World| world.receipts(deal)[1].agreed().unwrap().charges().map(|it| (it.from, it.until)).last();
    let before = dates(&world);
    world.nodes[1].billing.correct(world.now, deal.run, cny(1_000), "refund").unwrap();
    world.pass(2_000);
    assert_eq!((world.agreed(deal), dates(&world)), (1_000, before));
}

#[test]
fn an_outage_across_the_month_end_is_not_charged() {
    let mut world = before_month_end(0, 40_000);
    let deal = world.start(0, 1);
    world.pass(1_500);
    world.nodes[1].is_down = true;
    world.pass(60_000);
    world.restart(1);
    world.pass(5_000);
    world.finish(deal, 66_500);
    close(&mut world, 1, 2);
    assert_eq!([1, 2].map(|month| closed(&world, deal, month).0), [22_000, 5_000]);
}

#[test]
fn a_restored_buyer_disputes_the_statement_and_an_approval_repairs_its_ledger() {
    let mut world = before_month_end(0, DAY_MS);
    let deal = run_for(&mut world, 1, 3_000);
    let backup = world.nodes[0].disk.lock().rows.clone();
    run_for(&mut world, 1, 2_000);
    world.nodes[0].disk.lock().rows = backup;
    world.restart(0);
    close(&mut world, 1, 1);
    assert_eq!(refusal(&world, deal, 1), Refusal::Totals);
    let issued_at = months(&world, 1, 0, 1)[1].statement.clone().unwrap().statement.issued_at;
    let buyer = &mut world.nodes[0].billing;
    assert!(matches!(buyer.approve_statement(member(1), period(1), Timestamp(1)), Err(SettleError::OtherStatement)));
    assert!(matches!(buyer.approve_statement(member(2), period(1), issued_at), Err(SettleError::NoStatement)));
    buyer.approve_statement(member(1), period(1), issued_at).unwrap();
    world.pass(2_000);
    assert_eq!(closed(&world, deal, 1), (5_000, 5_300));
    assert_eq!([Account::Partner(member(1)), Account::Adjustments].map(|it| world.balance(0, it)), [-5_300, 2_000]);
    world.audit();
}

#[test]
fn a_restored_provider_learns_the_statement_and_charges_nothing_twice() {
    let mut world = before_month_end(0, 15_000);
    let deal = run_for(&mut world, 1, 3_000);
    let backup = world.nodes[1].disk.lock().rows.clone();
    run_for(&mut world, 1, 2_000);
    world.pass(GRACE_MS + 10_000);
    world.nodes[1].disk.lock().rows = backup;
    world.restart(1);
    world.pass(2_000);
    assert_eq!(closed(&world, deal, 1), (5_000, 5_300));
    assert_eq!(world.balance(1, Account::Partner(member(0))), 5_300);
}

#[test]
fn inflated_replayed_and_forged_statements_close_nothing() {
    let mut world = before_month_end(0, DAY_MS);
    let deal = run_for(&mut world, 1, 3_000);
    world.nodes[0].is_cut_off = true;
    close(&mut world, 1, 1);
    let genuine = months(&world, 1, 0, 1)[0].statement.clone().unwrap().statement;
    let signed_by = |node, statement: Statement| {
        let provider = identity(node).sign_hash(Role::StatementProvider, &statement.hash());
        Message::Statement(Box::new(SignedStatement { statement, provider, response: None }))
    };
    let mut inflated = genuine.clone();
    inflated.summary.lines[0].sums.amount_micro += 1;
    let taxed = Statement { tax_ppm: 500_000, ..genuine.clone() };
    let early = Statement { period: period(6), ..genuine.clone() };
    for (statement, expected) in [(inflated, Refusal::Totals), (taxed, Refusal::Tax), (early, Refusal::Period)] {
        world.deliver(1, 0, &signed_by(1, statement)).unwrap();
        world.commit(0);
        let Some((.., Message::Statement(reply))) = world.sent.last() else { panic!("no response") };
        assert!(matches!(&reply.response, Some((Response::Refuse(found, _), _)) if *found == expected));
    }
    let mut overflowing = genuine.clone();
    overflowing.summary.lines[0].sums.amount_micro = i128::MAX;
    assert!(matches!(world.deliver(1, 0, &signed_by(1, overflowing)), Err(ReceiveError::Size)));
    assert!(matches!(world.deliver(1, 0, &signed_by(2, genuine.clone())), Err(ReceiveError::Signature(_))));
    assert!(matches!(world.deliver(2, 0, &signed_by(2, genuine)), Err(ReceiveError::Parties)));
    assert_eq!(world.balance(0, Account::Tax), 0);

    world.nodes[0].is_cut_off = false;
    world.pass(35_000);
    assert_eq!(closed(&world, deal, 1), (3_000, 3_180));
    let disks = |world: &World| world.nodes.iter().map(|node| node.disk.lock().rows.clone()).collect::<Vec<_>>();
    let before = disks(&world);
    for (from, to, message) in world.sent.clone() {
        world.deliver(from, to, &message).unwrap();
    }
    world.pass(2_000);
    assert!(disks(&world) == before);
}

#[test]
fn a_receipt_cannot_charge_another_month() {
    let mut world = before_month_end(0, 2_000);
    let deal = world.start(0, 1);
    world.nodes[0].is_cut_off = true;
    world.pass(5_000);
    world.finish(deal, 5_000);
    world.pass(500);
    let genuine = world.receipts(deal)[0].open.clone().unwrap().receipt;
    let mark = genuine.earlier[0];
    let cheats = [
        Receipt { earlier: vec![Mark { amount_micro: 9_000_000, ..mark }], ..genuine.clone() },
        Receipt { earlier: vec![Mark { period: Period::MIN, ..mark }], ..genuine.clone() },
        Receipt { period: period(9), ..genuine },
    ];
    for receipt in cheats {
        let signature = identity(1).sign(Role::Provider, &Tree::new(vec![receipt.hash()]));
        world.deliver(1, 0, &Message::Receipts(Batch { receipts: vec![receipt.clone()], signature })).unwrap();
        world.commit(0);
        let open = world.receipts(deal)[1].open.clone().unwrap();
        assert_eq!((open.ground(), open.receipt), (Some(Ground::Period), receipt));
    }
}

#[test]
fn debts_offset_each_other_and_payments_count_once_the_payee_signs() {
    let mut world = before_month_end(0, 5 * DAY_MS);
    run_for(&mut world, 1, 50_000);
    run_for(&mut world, 0, 10_000);
    [0, 1].into_iter().for_each(|node| close(&mut world, node, 1));
    let later = Timestamp(world.now.0 + DAY_MS);
    let owed = |world: &World, now| {
        let (debtor, creditor) = (debt(world, 0, now), debt(world, 1, now));
        assert_eq!((&debtor.open, debtor.net_micro()), (&creditor.open, -creditor.net_micro()));
        assert_eq!(world.balance(1, Account::Partner(member(0))), creditor.net_micro());
        assert_eq!(world.balance(0, Account::Partner(member(1))), debtor.net_micro());
        (creditor.net_micro(), creditor.overdue_micro())
    };
    assert_eq!([owed(&world, world.now), owed(&world, later)], [(42_400, 0), (42_400, 42_400)]);

    let now = world.now;
    let payment = |reference: &str, micro| Payment {
        key: PaymentKey { payer: member(0), payee: member(1), reference: reference.into() },
        amount: cny(micro),
        paid_at: now,
    };
    world.faults = 0.3;
    for (reference, micro) in [("a", 20_000), ("b", 20_000), ("c", 7)] {
        world.nodes[0].billing.record_payment(now, payment(reference, micro)).unwrap();
    }
    world.pass(200_000);
    assert_eq!(owed(&world, later).0, 42_400);
    assert_eq!([0, 1].map(|node| debt(&world, node, now).claimed_micro), [-40_007, 40_007]);
    let payee = &mut world.nodes[1].billing;
    payee.decide_payment(now, &payment("a", 1).key, true).unwrap();
    // The bank took a fee.
    payee.record_payment(now, payment("b", 19_000)).unwrap();
    payee.record_payment(now, payment("b", 19_000)).unwrap();
    payee.decide_payment(now, &payment("c", 1).key, false).unwrap();
    assert!(matches!(payee.record_payment(now, payment("b", 1)), Err(SettleError::ReferenceUsed(_))));
    assert!(matches!(payee.decide_payment(now, &payment("a", 1).key, false), Err(SettleError::PaymentReceived)));
    assert!(matches!(payee.record_payment(now, payment("d", 0)), Err(SettleError::Payment(_))));
    assert!(matches!(payee.record_payment(now, payment("B", 19_000)), Err(SettleError::Payment(_))));
    world.commit(1);
    world.restart(1);
    world.pass(200_000);
    assert_eq!(owed(&world, later), (3_400, 0), "less than 0.01 is never overdue");
    let [payer, payee] = [0, 1].map(|node| store::payments(&world.nodes[node].disk).unwrap());
    assert!(payer == payee && payer.values().all(|payment| payment.is_agreed()));
    assert_eq!(payer[&payment("c", 1).key].state, PaymentState::Rejected);
    assert!(matches!(
        world.nodes[0].billing.decide_payment(now, &payment("c", 1).key, true),
        Err(SettleError::NoClaim)
    ));

    // The payer signs a payment as received, in the payee's place too.
    let mut forged = payer[&payment("a", 1).key].clone();
    forged.payment = payment("e", 9_000);
    forged.sign(&identity(0));
    forged.payee = forged.payer;
    assert!(matches!(world.deliver(0, 1, &Message::Payment(Box::new(forged))), Err(ReceiveError::Signature(_))));
    world.audit();
}

#[test]
fn a_statement_grants_the_tariffs_volume_rebate() {
    let mut world = before_month_end(0, 60_000);
    let file = "name = 'a'\npool = 'main'\ncurrency = 'CNY'\nfirst_day = 2026-01-01\n\
        price = { cpu_core_hour = 3.6, memory_gib_hour = 0, chip_hour = 0 }\n\
        rebate = [{ above_per_month = 0.004, percent = 50 }]";
    let mut tariffs = Tariffs::default();
    tariffs.set(Tariff::parse(file, &Calendar::default().0).unwrap()).unwrap();
    world.nodes[1].billing.set_tariffs(tariffs);
    let deal = run_for(&mut world, 1, 10_000);
    close(&mut world, 1, 1);
    // Half of 6,000 is returned, and the rest is taxed at 6 %.
    assert_eq!(closed(&world, deal, 1), (10_000, 7_420));
    assert_eq!(world.balance(0, Account::Partner(member(1))), -7_420);
    world.audit();
}

#[test]
fn an_approval_outlasts_the_close_of_its_month() {
    let mut world = before_month_end(0, DAY_MS);
    let deal = run_for(&mut world, 1, 5_000);
    world.pass(10_000);
    world.nodes[1].billing.correct(world.now, deal.run, cny(9_000_000), "a meter was wrong").unwrap();
    world.pass(65_000);

    // The provider moves the open claim to the next month before it repeats it.
    world.nodes[0].billing.approve(deal.run, &cny(9_000_000)).unwrap();
    close(&mut world, 1, 1);
    world.pass(65_000);
    assert_eq!(world.agreed(deal), 9_000_000);
    world.audit();
}
