//! Committed money in months, against vouchers, and in the ledger.

use super::world::World;
use crate::DAY_MS;
use crate::commitment::{Commitment, Obligation};
use crate::ledger;
use crate::money::Currency;
use crate::period::Calendar;
use crate::prepaid::{Account, Holder, Voucher};
use consensus_base::time::Timestamp;

fn day(number: u64) -> Timestamp {
    Timestamp(number * DAY_MS)
}

/// Costs 24 a day.
fn booked(from: u64, until: u64) -> Commitment {
    Commitment::hourly("CNY", 1, day(from), day(until))
}

/// Without credit, and with a voucher of 100 that expires on day 10.
fn account() -> Account {
    let mut account = Account::new(Holder::Project("vision".to_owned()), Currency::new("CNY"), 0);
    account.vouchers.push(Voucher { id: "V".to_owned(), amount_micro: 100, expires_at: day(10), ..Voucher::default() });
    account.credit_limit_micro = Some(0);
    account
}

#[test]
fn a_commitment_counts_in_the_months_in_which_it_is_charged() {
    let parts = |commitment: Commitment| -> Vec<(String, u64)> {
        let months = commitment.by_month(&Calendar::default());
        months.into_iter().map(|(month, micro)| (month.to_string(), micro)).collect()
    };

    // Day 10,957 is 1 January 2000.
    assert_eq!(parts(booked(10_986, 10_991)), [("2000-01".to_owned(), 48), ("2000-02".to_owned(), 72)]);
    assert_eq!(parts(booked(10_986, 10_991).rest(day(10_989))), [("2000-02".to_owned(), 48)]);
    assert_eq!(parts(booked(10_986, 10_988)), [("2000-01".to_owned(), 48)]);
    assert_eq!(parts(booked(10_986, 10_988).rest(day(11_000))), []);
}

#[test]
fn a_voucher_pays_only_for_what_is_charged_before_it_expires() {
    let missing = |balance, existing: &[Commitment], more| account().shortfall(balance, (existing, 0), &[more], day(0));
    assert_eq!(missing(0, &[], booked(1, 5)), 0);
    assert_eq!(missing(0, &[], booked(9, 12)), 48);
    assert_eq!(missing(48, &[], booked(9, 12)), 0);
    assert_eq!(missing(0, &[booked(1, 5)], booked(6, 7)), 20);
    assert_eq!(account().shortfall(0, (&[], 10), &[booked(1, 5)], day(0)), 6, "open runs claim their part");
}

#[test]
fn runs_cannot_use_what_is_committed() {
    let status = account().status_after(50, &[booked(8, 12)], &[], None, day(0));
    assert_eq!((status.balance_micro, status.vouchers_micro, status.available_micro), (50, 100, 54));
}

#[test]
fn the_ledger_follows_the_commitments_through_a_restart() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(1_000);

    let post = |world: &mut World, commitments: &[Commitment]| {
        let oblige =
            |it: &Commitment| Obligation { run: deal.run, project: "later".to_owned(), commitment: it.clone() };
        world.nodes[0].billing.post_commitments(&commitments.iter().map(oblige).collect::<Vec<_>>()).unwrap();
        world.commit(0);
        world.balance(0, ledger::Account::Reserved("later".into()))
    };
    assert_eq!(post(&mut world, &[booked(1, 5)]), 96);

    world.restart(0);
    assert_eq!(post(&mut world, &[booked(1, 5)]), 96);
    assert_eq!(post(&mut world, &[booked(1, 2)]), 24);
    assert_eq!(post(&mut world, &[]), 0);
}
