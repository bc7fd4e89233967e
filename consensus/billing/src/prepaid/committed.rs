//! An account's figures after its commitments. A voucher pays only for what is charged before it expires.

use super::{Account, Load, Status, clamped};
use crate::commitment::{Commitment, total};
use consensus_base::time::Timestamp;

impl Account {
    /// Takes `commitments` out of the vouchers. Returns the account with their rest, and the part that needs money.
    fn after(&self, commitments: &[Commitment], now: Timestamp) -> (Self, u64) {
        let mut rest = self.clone();
        let mut covered = 0_u64;

        for (voucher, left) in self.valid_vouchers(now) {
            let due = commitments.iter().map(|it| it.before(voucher.expires_at)).fold(0, u64::saturating_add);
            let taken = due.saturating_sub(covered).min(left);
            covered += taken;

            if let Some(copy) = rest.vouchers.iter_mut().find(|copy| copy.id == voucher.id) {
                copy.amount_micro -= taken;
            }
        }
        (rest, total(commitments) - covered)
    }

    /// Like [`Self::status`], with `commitments` set aside. The balance and the vouchers are shown whole.
    pub fn status_after(
        &self,
        balance: i128,
        commitments: &[Commitment],
        loads: &[Load],
        before: Option<&Status>,
        now: Timestamp,
    ) -> Status {
        if commitments.is_empty() {
            return self.status(balance, loads, before, now);
        }

        let (rest, money_micro) = self.after(commitments, now);
        let mut status = rest.status(balance - i128::from(money_micro), loads, before, now);
        status.balance_micro = clamped(balance);
        status.vouchers_micro = status.vouchers_micro.saturating_add(total(commitments) - money_micro);
        status
    }

    /// How much is missing to add the commitments `more` to `existing`, if open runs claim `claimed_micro` now.
    pub fn shortfall(
        &self,
        balance: i128,
        (existing, claimed_micro): (&[Commitment], u64),
        more: &[Commitment],
        now: Timestamp,
    ) -> u64 {
        let Some(limit_micro) = self.credit_limit_micro else { return 0 };
        let mut all = existing.to_vec();
        all.push(Commitment::once(self.currency.as_str(), claimed_micro, now));
        let (_, money_before) = self.after(&all, now);

        all.extend_from_slice(more);
        let (rest, money_after) = self.after(&all, now);

        // Spare vouchers offset a debt, as they do for runs, but pay for nothing after their expiry.
        let spare: i128 = rest.valid_vouchers(now).into_iter().map(|(_, left)| i128::from(left)).sum();
        let offset = if money_after > money_before { 0 } else { spare };
        let left = balance + i128::from(limit_micro) + offset - i128::from(money_after);
        clamped(left.min(0)).unsigned_abs()
    }
}
