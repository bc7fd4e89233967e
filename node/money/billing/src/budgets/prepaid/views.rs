//! Shows the accounts that this region keeps, and its own at other regions.

use super::Figures;
use crate::budgets::Budgets;
use consensus_base::time::Timestamp;
use consensus_billing::prepaid::{Account, Holder, Level};
use cpi::ids::MemberId;
use node_api::billing::prepaid::{PrepaidView, VoucherView};
use node_api::time::rfc3339;

/// An account with its vouchers.
pub(super) type Shown = (PrepaidView, Vec<VoucherView>);

impl Budgets {
    fn show(
        &self,
        seller: MemberId,
        account: &Account,
        at: Timestamp,
        Figures { status, redeemed }: &Figures,
    ) -> Shown {
        let (mut view, members) = (PrepaidView::default(), &self.accounts.members);
        (view.kind, view.holder) = match &account.holder {
            Holder::Project(project) => ("project".to_owned(), project.clone()),
            Holder::Region(buyer) => ("region".to_owned(), members.region(*buyer)),
        };
        (view.seller, view.currency, view.as_of) = (members.region(seller), account.currency.to_string(), rfc3339(at));
        (view.balance_micro, view.vouchers_micro) = (status.balance_micro, status.vouchers_micro);
        (view.credit_limit_micro, view.notice_s) = (account.credit_limit_micro, account.notice_ms / 1000);
        view.available_micro = account.credit_limit_micro.map(|_| status.available_micro);
        view.committed_micro = account.credit_limit_micro.map(|limit| {
            let whole = i128::from(status.balance_micro) + i128::from(status.vouchers_micro) + i128::from(limit);
            u64::try_from(whole - i128::from(status.available_micro)).unwrap_or(0)
        });
        (view.hour_micro, view.stop_at) = (status.hour_micro, status.stop_at.map(rfc3339));
        view.state = match status.level {
            Level::Low => "low",
            Level::UsedUp => "used_up",
            _ => "ok",
        }
        .to_owned();
        let (used, now) = (account.used(), crate::inbox::now());
        let vouchers = account.vouchers.iter().map(|voucher| {
            let mut it = VoucherView::default();
            (it.id, it.issuer, it.amount_micro) = (voucher.id.clone(), voucher.issuer.clone(), voucher.amount_micro);
            (it.seller, it.kind) = (view.seller.clone(), view.kind.clone());
            (it.holder, it.currency) = (view.holder.clone(), view.currency.clone());
            (it.granted_at, it.expires_at) = (rfc3339(voucher.granted_at), rfc3339(voucher.expires_at));
            it.used_micro = used.get(voucher.id.as_str()).copied().unwrap_or(0);
            let is_region = matches!(account.holder, Holder::Region(_));
            it.redeemed_micro = is_region.then(|| redeemed.get(&voucher.id).copied().unwrap_or(0));
            if !voucher.is_valid(now) {
                // A redemption for usage that was refunded stays with the buyer, as money.
                it.used_micro = it.used_micro.max(it.redeemed_micro.unwrap_or(0));
            }
            let rest = voucher.amount_micro.saturating_sub(it.used_micro);
            (it.left_micro, it.lapsed_micro) = if voucher.is_valid(now) { (rest, 0) } else { (0, rest) };
            it.state = match (rest, voucher.is_revoked, voucher.is_valid(now)) {
                (0, ..) => "used_up",
                (_, true, _) => "revoked",
                (.., false) => "expired",
                _ => "valid",
            }
            .to_owned();
            it
        });
        let vouchers = vouchers.collect();
        (view, vouchers)
    }

    /// The accounts that `is_wanted` accepts by their seller and themselves, as of their last check.
    pub(super) async fn shown(&self, is_wanted: impl Fn(MemberId, &Account) -> bool) -> Vec<Shown> {
        let (stored, me, mut all) = (self.stored.lock().await, self.accounts.me, Vec::new());
        for entry in stored.prepaid.accounts.values().filter(|entry| is_wanted(me, &entry.account)) {
            all.extend(entry.figures.as_ref().map(|(at, figures)| self.show(me, &entry.account, *at, figures)));
        }
        for ((seller, _), copy) in &stored.prepaid.copies {
            let account = copy.signed.account().filter(|account| is_wanted(*seller, account));
            all.extend(account.map(|account| self.show(*seller, &account, copy.received_at, &copy.figures)));
        }
        all
    }
}
