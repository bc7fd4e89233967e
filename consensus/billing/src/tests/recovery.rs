//! A restored region takes its documents back from its partner.

use super::world::{World, identity, member};
use crate::ledger::Account;
use crate::money::{Currency, Money};
use crate::observation::Outcome;
use crate::payment::{Payment, PaymentKey};
use crate::period::Calendar;
use crate::receipt::Credit;
use crate::recovery::{Cursor, Document, documents};
use crate::rental::{Rental, RentalPeriod};
use cpi::ids::{MemberId, TaskId};
use rand::RngExt as _;

fn owns(member: MemberId, key: &[u8; 32]) -> bool {
    identity(member.0 as usize).key.verifying_key().to_bytes() == *key
}

fn held(world: &World, by: usize, of: usize) -> Vec<Document> {
    let (mut all, mut cursor) = (Vec::new(), Cursor::default());
    while let (page, Some(next)) = documents(&world.nodes[by].disk, member(of), &cursor).unwrap() {
        all.extend(page);
        cursor = next;
    }
    all
}

/// Returns how many documents were new to node `at`, whose partner is the other of nodes 0 and 1.
pub fn catch_up(world: &mut World, at: usize) -> usize {
    let all = held(world, 1 - at, at).into_iter();
    let new =
        all.map(|it| usize::from(world.nodes[at].billing.recover(world.now, member(1 - at), it, owns).unwrap())).sum();
    world.commit(at);
    new
}

/// A volume's period that begins now, for one millionth a millisecond.
fn first_period(world: &World) -> RentalPeriod {
    RentalPeriod {
        number: 1,
        began_at: world.now,
        pool: "main".into(),
        price_hour_micro: 3_600_000,
        currency: "CNY".into(),
        ..RentalPeriod::default()
    }
}

/// Reports a period to its buyer, node 0, and to its provider.
fn report(world: &mut World, period: &RentalPeriod) {
    let volume = TaskId([7; 16]);
    world.nodes[0].billing.rent(volume, &Rental::From(member(1), "vision".into()), period).unwrap();
    world.nodes[1].billing.rent(volume, &Rental::To(member(0)), period).unwrap();
    world.commit(0);
    world.commit(1);
}

#[test]
fn a_restored_buyer_commits_no_rent_for_what_was_deleted_after_the_backup() {
    let mut world = World::new(0);
    let mut period = first_period(&world);
    report(&mut world, &period);
    let backup = world.nodes[0].disk.lock().rows.clone();

    world.pass(5_000);
    period.ended_at = Some(world.now);
    report(&mut world, &period);
    world.pass(10_000);

    world.nodes[0].disk.lock().rows = backup;
    world.restart(0);
    assert_eq!(world.nodes[0].billing.rent_ahead(world.now).len(), 1);
    assert_eq!(catch_up(&mut world, 0), 1);
    world.pass(10_000);

    assert_eq!(world.nodes[0].billing.rent_ahead(world.now), []);
    assert_eq!(world.nodes[0].billing.spending(world.now).of("vision", &Currency::new("CNY"), None), 5_000);
}

#[test]
fn a_restored_buyer_keeps_paying_for_its_volume() {
    let mut world = World::new(0);
    let mut period = first_period(&world);

    report(&mut world, &period);
    let backup = world.nodes[0].disk.lock().rows.clone();
    world.pass(30_000);

    world.nodes[0].disk.lock().rows = backup;
    world.restart(0);
    assert_eq!(catch_up(&mut world, 0), 1);
    world.pass(30_000);

    period.ended_at = Some(world.now);
    report(&mut world, &period);
    world.pass(10_000);
    assert_eq!(world.disputes, []);
    assert_eq!(world.balance(1, Account::Partner(member(0))), 60_000);
}

#[test]
fn an_own_run_that_ended_after_the_backup_is_charged_for_its_reported_time() {
    let mut world = World::new(0);
    let deal = world.start(0, 0);
    world.pass(2_000);
    let backup = world.nodes[0].disk.lock().rows.clone();

    // The run ends after 3 s. No partner has its receipt, and the backup still has its lease.
    world.pass(5_000);
    world.nodes[0].disk.lock().rows = backup;
    world.restart(0);

    // A custodian returns the task's end, and the backend no longer knows the run.
    world.end_at_buyer(deal, Some(3_000), false);
    world.end_at_provider(deal, Some(Outcome::default()));
    world.pass(10_000);

    assert_eq!(world.agreed(deal), 3_000);
}

#[test]
fn either_party_recovers_its_ledger_once_and_refuses_altered_documents() {
    for seed in 0..12 {
        let (mut world, at) = (World::new(seed), seed as usize % 2);
        let mut backups = vec![world.nodes[at].disk.lock().rows.clone()];
        for _ in 0..3 {
            let (deal, ms) = (world.start(0, 1), world.rng.random_range(1..25) * 1_000);
            world.pass(ms);
            backups.push(world.nodes[at].disk.lock().rows.clone());
            world.finish(deal, ms);
            world.pass(3_000);
        }
        let (now, cny) = (world.now, Currency::new("CNY"));
        let key = PaymentKey { payer: member(0), payee: member(1), reference: "TX-1".into() };
        let payment = Payment { key, amount: Money::new(700, cny.clone()).unwrap(), paid_at: now };
        world.nodes[1].billing.record_payment(now, payment).unwrap();
        world.nodes[1].billing.close(now, Calendar::default().period_of(now)).unwrap();
        world.pass(10_000);
        let figures = |world: &mut World| {
            let balances = [Account::Partner(member(1 - at)), Account::Cash].map(|account| world.balance(at, account));
            (balances, world.nodes[at].billing.spending(world.now).of("vision", &cny, None), held(world, at, 1 - at))
        };
        let before = figures(&mut world);
        assert_eq!((before.2.len(), held(&world, at, 2).len()), (5, 0));

        world.nodes[at].disk.lock().rows = backups.swap_remove(seed as usize / 2 % 4);
        world.restart(at);
        for mut document in before.2.clone() {
            match &mut document {
                Document::Receipt(signed) => signed.receipt.sequence += 1,
                Document::Statement(signed) => signed.statement.tax_ppm = 0,
                Document::Payment(signed) => signed.payee = None,
            }
            assert!(world.nodes[at].billing.recover(now, member(1 - at), document, owns).is_err());
        }
        assert!(catch_up(&mut world, at) >= 3);
        assert_eq!(catch_up(&mut world, at), 0);
        world.pass(10_000);
        assert_eq!(figures(&mut world), before, "seed {seed}");
        assert_eq!(world.disputes, []);
    }
}

#[test]
fn a_recovered_run_is_metered_from_its_last_agreed_receipt() {
    for ends_first in [false, true] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(35_000);
        world.nodes[1].disk.lock().rows.clear();
        world.restart(1);
        if ends_first {
            world.finish(deal, 35_000);
        }
        assert_eq!(catch_up(&mut world, 1), 1);
        if !ends_first {
            world.finish(deal, 35_000);
        }
        world.pass(5_000);
        assert!((30_000..=35_000).contains(&world.agreed(deal)), "{}", world.agreed(deal));
    }
}

#[test]
fn a_restored_provider_credits_no_note_twice() {
    let cny = |micro| Money::new(micro, Currency::new("CNY")).unwrap();
    let first = Credit { number: 1, amount_micro: 1_000 };
    let second = Credit { number: 2, amount_micro: 500 };

    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(5_000);
    world.end_at_buyer(deal, Some(5_000), false);
    world.end_at_provider(deal, Some(Outcome { wall_ms: Some(5_000), ..Outcome::default() }));
    world.pass(2_000);
    let backup = world.nodes[1].disk.lock().rows.clone();

    world.nodes[1].billing.credit(world.now, deal.run, cny(4_000), "slow", first).unwrap();
    world.pass(2_000);
    world.nodes[1].billing.credit(world.now, deal.run, cny(3_500), "outage", second).unwrap();
    world.pass(2_000);
    world.nodes[1].billing.correct(world.now, deal.run, cny(3_000), "goodwill").unwrap();
    world.pass(2_000);

    world.nodes[1].disk.lock().rows = backup;
    world.restart(1);
    catch_up(&mut world, 1);
    assert_eq!(world.receipts(deal)[1].agreed().unwrap().kind.credits(), [first, second]);

    world.nodes[1].billing.credit(world.now, deal.run, cny(2_000), "another reply", first).unwrap();
    world.pass(2_000);
    assert_eq!(world.agreed(deal), 3_000);
}
