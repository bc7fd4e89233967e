//! Seeded histories with loss, duplication, reordering, partitions, crashes, adoption, cheating providers and a month end.

use super::disputes::assert_disputed;
use super::months::{before_month_end, close_and_audit};
use super::world::{Deal, PRICE, STEP_MS, World, member};
use crate::ledger::Account;
use crate::observation::Outcome;
use crate::receipt::{Ground, Receipt};
use crate::run::{Run, Side};
use rand::RngExt as _;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fate {
    Succeeds,
    Lost,
    Superseded,
    Overpriced,
    /// The provider's meter runs for 10 s after the buyer has the result.
    Overtime,
}

struct Plan {
    deal: Deal,
    fate: Fate,
    ends_at: u64,
    ran_ms: u64,
}

fn begin(world: &mut World) -> Plan {
    let [buyer, provider, custodian] = [(); 3].map(|()| world.rng.random_range(0..3));
    let fates = [Fate::Lost, Fate::Superseded, Fate::Overpriced, Fate::Overtime];
    let fate = fates.get(world.rng.random_range(0..10_usize)).copied().unwrap_or(Fate::Succeeds);
    let holder = if world.rng.random_bool(0.2) { custodian } else { buyer };
    let deal = world.start_with(buyer, provider, holder, if fate == Fate::Overpriced { 2 * PRICE } else { PRICE });
    if fate == Fate::Overpriced {
        // A restart would restore the honest price.
        world.commit(provider);
    }
    let ran_ms = STEP_MS * world.rng.random_range(6..70_u64);
    Plan { deal, fate, ends_at: world.now.0 + ran_ms, ran_ms }
}

fn advance(world: &mut World, plan: &Plan) {
    let Plan { deal, ran_ms, .. } = *plan;
    match (plan.fate, world.now.0.checked_sub(plan.ends_at)) {
        (Fate::Succeeds | Fate::Overpriced, Some(0)) => world.finish(deal, ran_ms),
        (Fate::Lost | Fate::Superseded, Some(0)) => {
            world.end_at_buyer(deal, None, true);
            let fault = Outcome { is_provider_fault: true, ..Outcome::default() };
            world.end_at_provider(deal, (plan.fate == Fate::Lost).then_some(fault));
        }
        (Fate::Overtime, Some(0)) => world.end_at_buyer(deal, Some(ran_ms), false),
        (Fate::Overtime, Some(10_000)) => world.end_at_provider(deal, Some(Outcome::default())),
        _ => {}
    }
}

fn simulate(seed: u64) -> (World, Vec<Plan>) {
    let (mut world, mut plans) = (before_month_end(seed, 35_000), Vec::new());
    world.faults = 0.25;
    for step in 0..240 {
        if step < 140 && world.rng.random_bool(0.15) {
            plans.push(begin(&mut world));
        }
        plans.iter().for_each(|plan| advance(&mut world, plan));
        let node = world.rng.random_range(0..3);
        match world.rng.random_range(0..20) {
            0 | 1 => world.restart(node),
            2 => world.nodes[node].is_cut_off ^= true,
            _ => {}
        }
        world.pass(STEP_MS);
    }
    world.faults = 0.0;
    world.nodes.iter_mut().for_each(|node| node.is_cut_off = false);
    world.pass(80_000);
    (world, plans)
}

#[test]
fn both_ledgers_agree_or_name_a_dispute_and_no_second_is_charged_twice() {
    for seed in 0..40 {
        println!("seed {seed}");
        let (mut world, plans) = simulate(seed);
        world.audit();
        let (mut owed, mut due) = ([[0_i128; 3]; 3], [[0_i128; 3]; 3]);
        for Plan { deal, fate, ran_ms, .. } in plans {
            let sale = world.stored(deal.provider, deal.run, Side::Provider);
            let missed_outcome = matches!(sale, Some(Run::Sale(sale)) if sale.missed_outcome);
            let is_own = deal.buyer == deal.provider;
            match fate {
                Fate::Overtime if missed_outcome || is_own => assert_eq!(world.agreed(deal), ran_ms),
                Fate::Succeeds => assert!((ran_ms - 3_000..=ran_ms).contains(&world.agreed(deal)), "{deal:?}"),
                Fate::Lost | Fate::Superseded => assert_eq!(world.agreed(deal), 0),
                Fate::Overpriced => assert_disputed(&world, deal, Ground::Terms),
                Fate::Overtime => assert_disputed(&world, deal, Ground::Time),
            }
            let [sold, bought] = world.receipts(deal).map(|receipts| receipts.agreed().map_or(0, |r| r.amount.micro()));
            assert_eq!(sold, bought, "{deal:?}");
            owed[deal.buyer][deal.provider] += i128::from(bought);
            due[deal.buyer][deal.provider] += i128::from(sold);
        }
        for (node, debts) in owed.iter().enumerate() {
            assert_eq!(world.balance(node, Account::Project("vision".into())), debts.iter().sum::<i128>());
            let micro = |receipt: &Option<Receipt>| receipt.as_ref().map_or(0, |one| i128::from(one.amount.micro()));
            let bought = world.changes.iter().filter(|(at, change)| *at == node && change.project.is_some());
            let reported: i128 = bought.map(|(_, change)| micro(&change.after) - micro(&change.before)).sum();
            assert_eq!(reported, debts.iter().sum::<i128>());
            assert_eq!(world.balance(node, Account::Reserved("vision".into())), 0);
            let partners: i128 = (0..3).map(|other| world.balance(node, Account::Partner(member(other)))).sum();
            let net: i128 = debts.iter().enumerate().map(|(other, debt)| due[other][node] - debt).sum();
            assert_eq!(partners + world.balance(node, Account::Tax), net);
        }
        close_and_audit(&mut world);
    }
}

#[test]
fn a_seed_replays_exactly() {
    assert!(simulate(1).0.sent == simulate(1).0.sent);
}
