//! Prepaid balances, credit limits and vouchers.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Sets or removes a credit limit. Name either a partner or a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreditLimit {
    /// The region that buys here.
    pub partner: Option<String>,
    /// The project of this region.
    pub project: Option<String>,
    /// ISO 4217 currency code.
    pub currency: String,
    /// How far the balance may fall below zero, in millionths. 0 requires payment in advance; null removes the limit.
    pub credit_limit_micro: Option<u64>,
    /// How long before the money runs out running work gets notice. Default: unchanged, at first three days.
    pub notice_s: Option<u64>,
}

/// Money that is paid in. Name either a partner or a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TopUp {
    /// The region that has paid. The amount is recorded as a payment from it.
    pub partner: Option<String>,
    /// The project of this region.
    pub project: Option<String>,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The amount in millionths. For a project, a negative one takes money out.
    pub amount_micro: i64,
    /// Names the transfer. Repeating it changes nothing.
    pub reference: String,
}

/// A voucher to grant. Name either a partner or a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVoucher {
    /// Its number: up to 64 letters, digits, `.`, `_` and `-`.
    pub id: String,
    /// The region that may spend it here.
    pub partner: Option<String>,
    /// The project of this region that may spend it.
    pub project: Option<String>,
    /// Who funds it.
    pub issuer: String,
    /// Its value in millionths.
    pub amount_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Its last day in the billing time zone, as in `2027-06-30`, or the RFC 3339 time at which it expires.
    pub expires: String,
}

/// A prepaid account. Amounts are millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PrepaidView {
    /// The region that keeps and enforces it.
    pub seller: String,
    /// `region` or `project`.
    pub kind: String,
    /// The name of the region or project that spends it.
    pub holder: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The money paid in, less all usage that no voucher covers, including that of open runs.
    pub balance_micro: i64,
    /// The unused value of the valid vouchers.
    pub vouchers_micro: u64,
    /// How far the balance may fall below zero; null if nothing is enforced.
    pub credit_limit_micro: Option<u64>,
    /// What is set aside for bookings and storage; null if nothing is enforced.
    #[serde(default)]
    pub committed_micro: Option<u64>,
    /// The sum of the balance, the vouchers and the credit limit, less what is committed; null if nothing is enforced.
    pub available_micro: Option<i64>,
    /// What the open runs cost in an hour.
    pub hour_micro: u64,
    /// When those runs will be stopped; null if the money outlasts them.
    pub stop_at: Option<String>,
    /// How long before that they get notice.
    pub notice_s: u64,
    /// `ok`, `low` during the notice, or `used_up`.
    pub state: String,
    /// When the figures were computed or, for another region's, received.
    pub as_of: String,
}

/// A voucher and its use. Amounts are millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VoucherView {
    /// Its number.
    pub id: String,
    /// Who funds it.
    pub issuer: String,
    /// The region that granted it.
    pub seller: String,
    /// `region` or `project`.
    pub kind: String,
    /// The name of the region or project that spends it.
    pub holder: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Its value.
    pub amount_micro: u64,
    /// The usage that it has covered.
    pub used_micro: u64,
    /// What it can still cover.
    pub left_micro: u64,
    /// What was unused when it expired or was revoked.
    pub lapsed_micro: u64,
    /// The part of a region's use that has been recorded as payments; null for a project.
    pub redeemed_micro: Option<u64>,
    /// When it was granted.
    pub granted_at: String,
    /// When it expires.
    pub expires_at: String,
    /// `valid`, `used_up`, `expired` or `revoked`.
    pub state: String,
}

/// The vouchers of one issuer at one seller in one currency. Amounts are millionths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VoucherTotal {
    /// Who funds them.
    pub issuer: String,
    /// The region that granted them.
    pub seller: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// Their number.
    pub vouchers: u64,
    /// Their value.
    pub amount_micro: u64,
    /// The usage that they have covered.
    pub used_micro: u64,
    /// What they can still cover.
    pub left_micro: u64,
    /// What was unused when they expired or were revoked.
    pub lapsed_micro: u64,
}

impl VoucherTotal {
    /// Sorted by issuer, seller and currency.
    pub fn of<'a>(vouchers: impl IntoIterator<Item = &'a VoucherView>) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Vec<&VoucherView>>::new();
        for voucher in vouchers {
            groups.entry((&voucher.issuer, &voucher.seller, &voucher.currency)).or_default().push(voucher);
        }

        let totals = groups.into_iter().map(|((issuer, seller, currency), group)| {
            let sum = |amount: fn(&VoucherView) -> u64| group.iter().map(|it| amount(it)).fold(0, u64::saturating_add);
            Self {
                issuer: issuer.clone(),
                seller: seller.clone(),
                currency: currency.clone(),
                vouchers: group.len() as u64,
                amount_micro: sum(|it| it.amount_micro),
                used_micro: sum(|it| it.used_micro),
                left_micro: sum(|it| it.left_micro),
                lapsed_micro: sum(|it| it.lapsed_micro),
            }
        });
        totals.collect()
    }
}
