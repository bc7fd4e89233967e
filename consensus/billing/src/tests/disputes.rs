//! Parties that cheat, and how their disputes are settled.

use super::world::{Deal, FEDERATION, PRICE, World, identity, member};
use crate::ledger::Account;
use crate::machine::verdict_tree;
use crate::money::{Currency, Money};
use crate::observation::Outcome;
use crate::proof::{Role, Tree};
use crate::receipt::{Batch, Ground, Message, Receipt, Verdict};
use crate::{ReceiveError, SettleError};

fn money(micro: i128, currency: &str) -> Money {
    Money::new(micro, Currency::new(currency)).unwrap()
}

/// Asserts that both hold the disputed receipt with the buyer's record, under both signatures.
pub fn assert_disputed(world: &World, deal: Deal, ground: Ground) {
    for receipts in world.receipts(deal) {
        let open = receipts.open.unwrap_or_else(|| panic!("{deal:?} is not disputed"));
        assert_eq!((open.ground(), open.verify(&FEDERATION)), (Some(ground), Ok(())));
        assert!(open.objection.unwrap().award.is_some());
    }
}

fn overpriced() -> (World, Deal) {
    let mut world = World::new(0);
    let deal = world.start_with(0, 1, 0, 2 * PRICE);
    world.pass(5_000);
    world.finish(deal, 5_000);
    world.pass(2_000);
    (world, deal)
}

fn signed_by(node: usize, receipts: Vec<Receipt>) -> (Batch, Tree) {
    let tree = Tree::new(receipts.iter().map(Receipt::hash).collect());
    (Batch { receipts, signature: identity(node).sign(Role::Provider, &tree) }, tree)
}

#[test]
fn an_inflated_price_is_disputed_and_settled_by_a_correction() {
    let (mut world, deal) = overpriced();
    assert_disputed(&world, deal, Ground::Terms);
    assert_eq!(world.balance(0, Account::Unconfirmed("vision".into())), 5_000);
    assert_eq!(world.balance(1, Account::Partner(member(0))), 0);
    assert_eq!([0, 1].map(|node| world.nodes[node].billing.counts().disputes), [1, 1]);
    assert_eq!(world.disputes, [crate::Dispute { run: deal.run, provider: member(1), ground: Ground::Terms }]);

    let (now, billing) = (world.now, &mut world.nodes[1].billing);
    assert!(matches!(billing.correct(now, deal.run, money(5_000, "EUR"), "x"), Err(SettleError::Amount(_))));
    assert!(matches!(billing.correct(now, deal.run, money(5_000, "CNY"), ""), Err(SettleError::Note)));
    assert_eq!(world.commit(1), 0);
    for _ in 0..2 {
        world.nodes[1].billing.correct(now, deal.run, money(5_000, "CNY"), "wrong price").unwrap();
        world.pass(2_000);
        assert_eq!((world.agreed(deal), world.receipts(deal)[0].agreed().unwrap().sequence), (5_000, 2));
    }
    assert_eq!([0, 1].map(|node| world.nodes[node].billing.counts().disputes), [0, 0]);
    world.audit();
}

#[test]
fn a_correction_above_the_buyers_record_needs_its_approval() {
    let (mut world, deal) = overpriced();
    world.nodes[1].billing.correct(world.now, deal.run, money(7_500, "CNY"), "halfway").unwrap();
    world.pass(2_000);
    assert_disputed(&world, deal, Ground::NeedsApproval);
    let buyer = &mut world.nodes[0].billing;
    assert!(matches!(buyer.approve(deal.run, &money(7_000, "CNY")), Err(SettleError::OtherAmount(_))));
    buyer.approve(deal.run, &money(7_500, "CNY")).unwrap();
    world.pass(35_000);
    assert_eq!(world.agreed(deal), 7_500);
}

#[test]
fn inflated_time_is_disputed_even_if_the_result_reported_it_too() {
    for reported_ms in [5_000, 9_000] {
        let mut world = World::new(0);
        let deal = world.start(0, 1);
        world.pass(5_000);
        world.end_at_buyer(deal, Some(reported_ms), false);
        world.pass(4_000);
        world.end_at_provider(deal, Some(Outcome { wall_ms: Some(9_000), ..Outcome::default() }));
        world.pass(2_000);
        assert_disputed(&world, deal, Ground::Time);
    }
}

#[test]
fn a_buyer_cannot_declare_a_delivered_run_lost() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(5_000);
    world.end_at_buyer(deal, None, true);
    world.end_at_provider(deal, Some(Outcome::default()));
    world.pass(10_000);
    assert_disputed(&world, deal, Ground::RunLost);
}

#[test]
fn silence_is_a_dispute_only_if_the_buyer_is_able_to_sign() {
    let mut world = World::new(0);
    let first = world.start(0, 1);
    world.finish(first, 0);
    world.pass(2_000);
    (world.nodes[0].is_cut_off, world.nodes[2].is_cut_off) = (true, true);
    let deals = [world.start(0, 1), world.start(2, 1)];
    world.pass(1_000);
    deals.iter().for_each(|deal| world.finish(*deal, 1_000));
    world.pass(640_000);
    let [refused, old_release] = deals.map(|deal| world.receipts(deal)[0].clone());
    assert!(refused.is_disputed() && !old_release.is_disputed() && old_release.open.is_some());
    assert_eq!(refused.open.unwrap().verify(&FEDERATION), Ok(()));
    world.nodes[0].is_cut_off = false;
    world.pass(35_000);
    assert_eq!(world.agreed(deals[0]), 1_000);
}

#[test]
fn replayed_and_forged_messages_change_nothing() {
    let mut world = World::new(0);
    let deal = world.start(0, 1);
    world.pass(15_000);
    world.finish(deal, 15_000);
    world.pass(2_000);
    let disks = |world: &World| world.nodes.iter().map(|node| node.disk.lock().rows.clone()).collect::<Vec<_>>();
    let before = disks(&world);
    for (from, to, message) in world.sent.clone() {
        world.deliver(from, to, &message).unwrap();
        assert!(matches!(world.deliver(2, to, &message), Err(ReceiveError::Parties)));
    }
    let genuine = world.receipts(deal)[0].agreed().unwrap().clone();
    let other = Receipt { sequence: 9, amount: money(1, "CNY"), ..genuine.clone() };
    let mut altered = signed_by(1, vec![genuine.clone()]).0;
    altered.receipts[0] = other.clone();
    for forged in [altered, signed_by(2, vec![other.clone()]).0] {
        assert!(matches!(world.deliver(1, 0, &Message::Receipts(forged)), Err(ReceiveError::Signature(_))));
    }
    let twice = Message::Receipts(signed_by(1, vec![genuine, other.clone()]).0);
    assert!(matches!(world.deliver(1, 0, &twice), Err(ReceiveError::Order)));
    // The buyer countersigns a receipt that the provider never issued.
    let (batch, tree) = signed_by(0, vec![other]);
    let signature = identity(0).sign(Role::Buyer, &verdict_tree(&tree, &[Verdict::Accept]));
    let invented = Message::Verdicts { batch, verdicts: vec![Verdict::Accept], signature };
    assert!(matches!(world.deliver(0, 1, &invented), Err(ReceiveError::Signature(_))));
    world.pass(2_000);
    assert!(disks(&world) == before);
}

#[test]
fn a_wrong_sum_and_another_providers_run_are_refused() {
    let (mut world, deal) = (World::new(0), overpriced());
    let claimed = deal.0.receipts(deal.1)[0].open.clone().unwrap().receipt;
    let deal = world.start(0, 1);
    world.pass(5_000);
    world.end_at_buyer(deal, Some(5_000), false);
    let wrong_sum = Receipt { terms: super::world::terms(PRICE), ..claimed };
    let not_its_run = Receipt { provider: member(2), amount: money(5_000, "CNY"), ..wrong_sum.clone() };
    for (from, receipt, ground) in [(2, not_its_run, Ground::UnknownRun), (1, wrong_sum, Ground::Amount)] {
        world.deliver(from, 0, &Message::Receipts(signed_by(from, vec![receipt]).0)).unwrap();
        world.commit(0);
        let Some((.., Message::Verdicts { verdicts, .. })) = world.sent.last() else { panic!("no response") };
        assert!(matches!(&verdicts[0], Verdict::Object(objection) if objection.ground == ground));
        assert_eq!(world.receipts(deal)[1].is_disputed(), from == 1);
    }
    assert_eq!(world.balance(0, Account::Project("vision".into())), 0);
}
