//! Billing messages from a hostile peer, fed to the state machine.
//!
//! The first byte selects a state of an honest buyer or provider from `history`. Steps follow:
//!
//! | letter | the rest of the step |
//! |---|---|
//! | `m` | a message, delivered as it is |
//! | `s` | a message, which the peer signs first |
//! | `w` | one byte: the base-2 logarithm of the seconds that pass |
//! | `o` | nothing: the operator approves all disputes and payments, and closes the month |

mod history;
mod signing;

use crate::{SEPARATOR, Target, parts, tagged};
use consensus_billing::debt::debts;
use consensus_billing::ledger::{Balance, BalanceKey};
use consensus_billing::measure::{Basis, Figures, METHOD};
use consensus_billing::month::Month;
use consensus_billing::period::Calendar;
use consensus_billing::receipt::{Message, Receipt};
use consensus_billing::run::{Run, Side};
use consensus_billing::store;
use cpi::ids::{MemberId, TaskId};
use cpi::resource::ComputeClass;
use history::{FEDERATION, HISTORY, Node, TOLERANCE_MS, owns};
use std::collections::BTreeMap;

pub(crate) const TARGET: Target =
    Target { name: "receipts", seeds, words: "\n==\no|\n==\nw\u{5}|\n==\nw\u{16}|\u{3}USD|\u{3}XXX", check };

const STEPS_MAX: usize = 8;

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (index, delivery) in (0..).zip(HISTORY.iter()) {
        let mut message = delivery.message.clone();
        seeds.push(tagged(index, tagged(b'm', message.to_bytes())));
        if let Message::Receipts(batch) = &mut message {
            let cpu = Figures { cores: Some(64), fp64_gflops: Some(900), tdp_w: Some(300), ..Figures::default() };
            let basis = Basis { method: METHOD, release: 1, class: ComputeClass::Super, chip: Some(cpu.clone()), cpu };
            batch.receipts[0].basis = Some(basis.into());
        }
        let step = tagged(b's', message.to_bytes());
        seeds.push(tagged(index, &step));
        seeds.push(tagged(index, [&step[..], b"o", &step, b"w\x16"].join(SEPARATOR)));
    }
    seeds
}

fn check(input: &[u8]) -> bool {
    let Some((index, steps)) = input.split_first() else { return false };
    let Some(delivery) = HISTORY.get(usize::from(*index)) else { return false };
    let mut node = delivery.recipient();
    let (mut is_accepted, mut has_approved) = (false, false);
    node.commit();
    for step in parts(steps).take(STEPS_MAX) {
        match step {
            [letter @ (b'm' | b's'), bytes @ ..] => {
                is_accepted |= deliver(&mut node, delivery.from, bytes, *letter == b's');
            }
            [b'w', log] => node.wait(1_000 << (log % 24)),
            [b'o'] => {
                approve_all(&mut node);
                has_approved = true;
            }
            _ => continue,
        }
        for (_, message) in node.commit().messages {
            assert_eq!(Message::from_bytes(&message.to_bytes()).ok(), Some(message));
        }
    }
    if is_accepted {
        audit(&node, has_approved);
    }
    is_accepted
}

/// A message round-trips, is accepted only with the sender's signature, and changes nothing if it is refused.
fn deliver(node: &mut Node, from: MemberId, bytes: &[u8], is_signed: bool) -> bool {
    let Ok(message) = Message::from_bytes(bytes) else { return false };
    assert_eq!(Message::from_bytes(&message.to_bytes()).ok().as_ref(), Some(&message));
    let mut signed = message.clone();
    signing::sign(&mut signed, from);
    // The receipts of `Agreed` are verified one by one; `audit` finds a forged one.
    let is_genuine = is_signed || signed == message || matches!(message, Message::Agreed(_));
    let is_accepted = node.receive(from, if is_signed { signed } else { message }).is_ok();
    if is_accepted {
        assert!(is_genuine, "a forged message was accepted");
    } else {
        assert!(node.commit().writes.is_empty(), "a refused message was stored");
    }
    is_accepted
}

fn runs(node: &Node) -> Vec<(store::Key, Run)> {
    store::runs(&node.disk, store::keys_of(TaskId([u8::MAX; 16])).1, usize::MAX).expect("its own rows")
}

/// Tries every decision. Those that do not apply are refused.
fn approve_all(node: &mut Node) {
    for ((id, _), run) in runs(node) {
        if let Some(open) = &run.receipts().open {
            let _ = node.billing.approve(id, &open.receipt.amount);
            let _ = node.billing.correct(node.now, id, history::cny(1), "disputed");
        }
    }
    for (key, month) in store::months(&node.disk).expect("its own rows") {
        if let Some(signed) = month.statement {
            let _ = node.billing.approve_statement(key.partner, key.period, signed.statement.issued_at);
        }
    }
    for key in store::payments(&node.disk).expect("its own rows").keys() {
        let _ = node.billing.decide_payment(node.now, key, true);
    }
    node.billing.close(node.now, Calendar::default().period_of(node.now)).expect("the current month");
}

/// What is stored is signed by its parties, the ledger adds up, and the node can restart and report. Without its
/// operator, a buyer agrees to no more than the awarded price for the time that has passed, and only to its own totals.
fn audit(node: &Node, has_approved: bool) {
    for (_, run) in runs(node) {
        for signed in run.receipts().agreed.iter().chain(&run.receipts().open) {
            let Receipt { provider, buyer, amount, .. } = &signed.receipt;
            assert_eq!(signed.verify(&FEDERATION), Ok(()));
            assert!(owns(*provider, &signed.provider.signature.key));
            assert!(signed.buyer.iter().all(|proof| owns(*buyer, &proof.signature.key)));
            let charged: i128 = signed.receipt.charges().map(|charge| charge.sums.amount_micro).sum();
            assert_eq!(charged, i128::from(amount.micro()));
            let _ = signed.receipt.measure();
        }
        if let (Run::Purchase(purchase), Some(agreed), false) = (&run, run.receipts().agreed(), has_approved) {
            let most = purchase.award.as_ref().map_or(0, |award| {
                let elapsed_ms = node.now.0 - award.at.0;
                award.terms.price(elapsed_ms + elapsed_ms / 1000 + TOLERANCE_MS).expect("a modest price").micro()
            });
            assert!(agreed.amount.micro() <= most, "{purchase:?}");
        }
    }
    let months = store::months(&node.disk).expect("its own rows");
    for (key, month) in &months {
        assert!(month.statement.iter().all(|signed| signed.verify(&FEDERATION)));
        if let (Side::Buyer, Some(statement), false) = (key.side, month.agreed(), has_approved) {
            assert!(month.summary().matches(&statement.summary), "{month:?}");
        }
    }
    let mut sums: BTreeMap<BalanceKey, Balance> = BTreeMap::new();
    for (number, entry) in (1..).zip(store::entries(&node.disk, 0, usize::MAX).expect("its own rows")) {
        assert_eq!(entry.number, number);
        let (amount, currency) = (i128::from(entry.transfer.amount.micro()), entry.transfer.amount.currency());
        sums.entry((entry.transfer.debit.clone(), currency.clone())).or_default().debits += amount;
        sums.entry((entry.transfer.credit.clone(), currency.clone())).or_default().credits += amount;
    }
    assert_eq!(store::balances(&node.disk).expect("its own rows"), sums);
    let payments = store::payments(&node.disk).expect("its own rows");
    debts(node.me, months.values().filter_map(Month::agreed), payments.values(), node.now);
    Node::open(node.me, node.disk.clone(), node.now).billing.spending(node.now);
}
