//! Dates the ledger entries of a receipt, so that the ledger divides a run among its months as the statements do.

use crate::ledger::Transfer;
use crate::period::Period;
use crate::receipt::Receipt;
use consensus_base::time::Timestamp;
use std::collections::BTreeMap;

/// Divides the `transfer` that replaces the receipt `before` by `after` among the months whose charge changes.
pub(crate) fn by_month(transfer: Transfer, before: Option<&Receipt>, after: &Receipt) -> Vec<(Timestamp, Transfer)> {
    let mut months: BTreeMap<Period, (Timestamp, i128)> = BTreeMap::new();
    for (receipt, sign) in before.map(|receipt| (receipt, -1)).into_iter().chain([(after, 1)]) {
        for charge in receipt.charges() {
            let (at, micro) = months.entry(charge.period).or_default();
            // An earlier month is covered until the first instant of the next.
            *at = Timestamp(charge.until.0.saturating_sub((charge.period < receipt.period).into()));
            *micro += sign * charge.sums.amount_micro;
        }
    }
    let total: i128 = months.values().map(|(_, micro)| micro).sum();
    // The two differ if the run has moved to other accounts.
    if total.unsigned_abs() != u128::from(transfer.amount.micro()) {
        return vec![(after.until, transfer)];
    }
    let part = |(at, micro): (Timestamp, i128)| {
        let (debit, credit) = (transfer.debit.clone(), transfer.credit.clone());
        Some((at, Transfer::signed(debit, credit, micro * total.signum(), transfer.amount.currency().clone())?))
    };
    months.into_values().filter_map(part).collect()
}
