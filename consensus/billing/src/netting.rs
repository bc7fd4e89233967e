//! Multilateral netting: replaces the debts among a group of members with fewer and smaller transfers.
//!
//! The result is a proposal. It binds nobody and changes no ledger.

use crate::money::{Currency, MICRO_MAX};
use crate::proof::{self, Hash};
use cpi::ids::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An amount that one member owes, or is to pay, another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Debt {
    /// The currency.
    pub currency: Currency,
    /// Who pays.
    pub debtor: MemberId,
    /// Who is paid.
    pub creditor: MemberId,
    /// The amount in millionths; positive.
    pub micro: i128,
}

/// Transfers that have the same effect as a set of debts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The debts that both of their parties reported.
    pub debts: Vec<Debt>,
    /// For each currency, fewer than the members that have debts in it.
    pub transfers: Vec<Debt>,
    /// The pairs that are left out because their reports differ, the lower member id first.
    pub mismatches: BTreeSet<(Currency, MemberId, MemberId)>,
}

impl Proposal {
    /// Nets the debts that each member reports for itself. Debts with a member that has no report are ignored.
    pub fn new(reports: &BTreeMap<MemberId, BTreeSet<Debt>>) -> Self {
        let (mut debts, mut mismatches) = (BTreeSet::new(), BTreeSet::new());
        let pair =
            |debt: &Debt| (debt.currency.clone(), debt.debtor.min(debt.creditor), debt.debtor.max(debt.creditor));
        for (&member, report) in reports {
            for debt in report.iter().filter(|debt| (debt.debtor == member) != (debt.creditor == member)) {
                let partner = if debt.debtor == member { debt.creditor } else { debt.debtor };
                let Some(other) = reports.get(&partner) else { continue };
                if other.contains(debt) && (1..=MICRO_MAX.into()).contains(&debt.micro) {
                    debts.insert(debt.clone());
                } else {
                    mismatches.insert(pair(debt));
                }
            }
        }
        let debts: Vec<Debt> = debts.into_iter().filter(|debt| !mismatches.contains(&pair(debt))).collect();
        let transfers = positions(&debts).into_iter().flat_map(|(currency, net)| transfers(&currency, net)).collect();
        Self { debts, transfers, mismatches }
    }

    /// Identifies the debts. Members that get the same hash have the same transfers.
    pub fn hash(&self) -> Hash {
        proof::leaf(&self.debts)
    }
}

/// What each member is owed, less what it owes. Positions of zero are left out.
fn positions(debts: &[Debt]) -> BTreeMap<Currency, BTreeMap<MemberId, i128>> {
    let mut all: BTreeMap<Currency, BTreeMap<MemberId, i128>> = BTreeMap::new();
    for debt in debts {
        let net = all.entry(debt.currency.clone()).or_default();
        *net.entry(debt.creditor).or_default() += debt.micro;
        *net.entry(debt.debtor).or_default() -= debt.micro;
    }
    all.values_mut().for_each(|net| net.retain(|_, micro| *micro != 0));
    all.retain(|_, net| !net.is_empty());
    all
}

/// Greedy matching: the largest debtor pays the largest creditor. Each transfer clears one of them, and the last both.
fn transfers(currency: &Currency, net: BTreeMap<MemberId, i128>) -> Vec<Debt> {
    let mut open: BTreeSet<(i128, MemberId)> = net.into_iter().map(|(member, micro)| (micro, member)).collect();
    let mut transfers = Vec::new();
    while let (Some((owes, debtor)), Some((is_owed, creditor))) = (open.pop_first(), open.pop_last()) {
        let micro = is_owed.min(-owes);
        transfers.push(Debt { currency: currency.clone(), debtor, creditor, micro });
        open.extend([(owes + micro, debtor), (is_owed - micro, creditor)].into_iter().filter(|(rest, _)| *rest != 0));
    }
    transfers
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};

    fn debt(currency: &str, debtor: u64, creditor: u64, micro: i128) -> Debt {
        Debt { currency: Currency::new(currency), debtor: MemberId(debtor), creditor: MemberId(creditor), micro }
    }

    fn reports(members: u64, debts: &[Debt]) -> BTreeMap<MemberId, BTreeSet<Debt>> {
        let own =
            |member| debts.iter().filter(|debt| [debt.debtor, debt.creditor].contains(&member)).cloned().collect();
        (0..members).map(MemberId).map(|member| (member, own(member))).collect()
    }

    #[test]
    fn transfers_preserve_every_position_and_are_fewer_than_the_members() {
        for seed in 0..500 {
            let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
            let (members, most) = (random.random_range(1..9_u64), [3, 1_000_000, MICRO_MAX][seed as usize % 3]);
            let mut debts = Vec::new();
            for (a, b) in (0..members).flat_map(|a| (0..a).map(move |b| (a, b))) {
                for currency in ["CNY", "EUR"] {
                    let micro = random.random_range(1..=most).into();
                    match random.random_range(0..3) {
                        0 => debts.push(debt(currency, a, b, micro)),
                        1 => debts.push(debt(currency, b, a, micro)),
                        _ => {}
                    }
                }
            }
            let Proposal { debts: used, transfers, mismatches } = Proposal::new(&reports(members, &debts));
            assert_eq!((used.len(), mismatches.len()), (debts.len(), 0), "seed {seed}");
            let net = positions(&debts);
            assert_eq!(positions(&transfers), net, "seed {seed}");
            for transfer in &transfers {
                let net = &net[&transfer.currency];
                assert!(transfer.micro > 0 && net[&transfer.debtor] < 0 && net[&transfer.creditor] > 0, "seed {seed}");
                let count = transfers.iter().filter(|other| other.currency == transfer.currency).count();
                assert!(count < net.len(), "seed {seed}");
            }
        }
    }

    #[test]
    fn only_debts_that_both_parties_report_are_netted() {
        let mut reports = reports(4, &[debt("CNY", 0, 1, 5), debt("CNY", 1, 2, 5), debt("CNY", 0, 9, 1)]);
        let mut claim = |member, debt| reports.get_mut(&MemberId(member)).unwrap().insert(debt);
        claim(2, debt("CNY", 2, 3, 7));
        claim(3, debt("CNY", 2, 3, 8));
        // A debt of two others, a debt to itself, and an amount that would overflow.
        claim(3, debt("CNY", 0, 1, 6));
        claim(3, debt("CNY", 3, 3, 6));
        claim(0, debt("EUR", 0, 3, i128::MAX));
        claim(3, debt("EUR", 0, 3, i128::MAX));
        let proposal = Proposal::new(&reports);
        assert_eq!(proposal.transfers, [debt("CNY", 0, 2, 5)]);
        let pair = |currency, a, b| (Currency::new(currency), MemberId(a), MemberId(b));
        assert_eq!(proposal.mismatches, [pair("CNY", 2, 3), pair("EUR", 0, 3)].into());
    }
}
