//! Payments, what partners owe each other, and netting proposals.

use super::statement::saturate;
use consensus_billing::money::Currency;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Which way money moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PaymentDirection {
    /// From this region. It counts once the partner has confirmed it.
    Sent,
    /// To this region. It counts at once.
    Received,
}

/// A transfer of money that has taken place.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPayment {
    /// The other region's name or member id.
    pub partner: String,
    /// Which way the money moved.
    pub direction: PaymentDirection,
    /// The amount; above zero.
    pub amount_micro: u64,
    /// A currency in which the two regions have charges. Needed if there are several.
    pub currency: Option<String>,
    /// The bank's reference, 1 to 128 bytes. A transfer that both parties record under one reference counts once.
    pub reference: String,
    /// The day of the transfer, such as `2026-02-10`. Default: now.
    pub paid_on: Option<String>,
}

/// Names a payment to this region.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PaymentClaim {
    /// The paying region's name or member id.
    pub payer: String,
    /// The payment's reference.
    pub reference: String,
}

/// What the payee has decided about a payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PaymentStatus {
    /// The payee has received it. Only these payments count.
    Received,
    /// The payer has recorded it, and the payee has not decided.
    Claimed,
    /// The payee has not received it.
    Rejected,
}

/// A recorded payment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PaymentView {
    /// The region that paid, such as `beijing`.
    pub payer: String,
    /// The region that was paid, such as `dalian`.
    pub payee: String,
    /// The bank's reference, such as `TX-1042`.
    pub reference: String,
    /// The amount.
    pub amount_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
    /// When it was paid.
    pub paid_at: String,
    /// What the payee has decided.
    pub state: PaymentStatus,
    /// Whether both parties have signed it in this state.
    pub countersigned: bool,
}

/// This region's account with one partner in one currency, from invoices and received payments.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PartnerBalance {
    /// The other region, such as `dalian`.
    pub partner: String,
    /// ISO 4217 currency code.
    pub currency: String,
    /// The total of this region's invoices to the partner.
    pub sold_micro: i64,
    /// The total of the partner's invoices to this region.
    pub bought_micro: i64,
    /// What the partner has paid.
    pub received_micro: i64,
    /// What this region has paid.
    pub paid_micro: i64,
    /// What the partner owes this region; negative if this region owes the partner.
    pub net_micro: i64,
    /// The overdue part of the net amount, with its sign.
    pub overdue_micro: i64,
    /// Payments that wait for the payee's confirmation. They are not deducted from the net amount, and have its sign.
    pub claimed_micro: i64,
    /// The net amount without advances: what the partner has to pay or, if negative, this region.
    #[serde(default)]
    pub due_micro: i64,
    /// The rest of the net amount: what was paid beyond the invoices. It is negative if the partner paid it.
    #[serde(default)]
    pub advance_micro: i64,
    /// What is due and not claimed as paid, rounded to the currency's minor unit. It is 0 if that is too little to pay.
    #[serde(default)]
    pub unclaimed_micro: i64,
}

/// What is due between this region and all its partners in one currency.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceTotal {
    /// ISO 4217 currency code.
    pub currency: String,
    /// What partners have to pay.
    pub receivable_micro: i64,
    /// What this region has to pay.
    pub payable_micro: i64,
}

impl BalanceTotal {
    /// Sorted by currency. Each debt counts as it would be paid: rounded, and not at all if it is carried forward.
    pub fn of(balances: &[PartnerBalance]) -> Vec<Self> {
        let mut totals = BTreeMap::<&str, Self>::new();
        for balance in balances {
            let new = || Self { currency: balance.currency.clone(), ..Self::default() };
            let total = totals.entry(&balance.currency).or_insert_with(new);

            let due_micro = saturate(as_paid(&Currency::new(&balance.currency), balance.due_micro.into()));
            total.receivable_micro = total.receivable_micro.saturating_add(due_micro.max(0));
            total.payable_micro = total.payable_micro.saturating_sub(due_micro.min(0));
        }
        totals.into_values().collect()
    }
}

/// A debt rounded to the currency's minor unit, or 0 if it is too small to pay.
pub fn as_paid(currency: &Currency, micro: i128) -> i128 {
    if micro.abs() < currency.payable_micro_min() { 0 } else { currency.round(micro) }
}

/// Transfers that would settle the debts among the members that take part in netting. It changes nothing.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NettingProposal {
    /// Derived from the debts, so members that get the same id have the same proposal.
    #[schema(example = "netting-4bf92f3577b34da6")]
    pub id: String,
    /// The regions that take part, such as `beijing`.
    pub members: Vec<String>,
    /// The regions that did not respond, such as `harbin`.
    pub unreachable: Vec<String>,
    /// The net debt of each pair, where both report the same figure.
    pub debts: Vec<NettingTransfer>,
    /// The transfers that replace those debts.
    pub transfers: Vec<NettingTransfer>,
    /// The pairs that are left out because their figures differ.
    pub mismatches: Vec<NettingMismatch>,
}

/// An amount that one region owes, or is to pay, another.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NettingTransfer {
    /// The region that pays, such as `beijing`.
    pub payer: String,
    /// The region that is paid, such as `dalian`.
    pub payee: String,
    /// The amount.
    pub amount_micro: i64,
    /// ISO 4217 currency code.
    pub currency: String,
}

/// Two regions that report different debts.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NettingMismatch {
    /// The two regions, such as `dalian`.
    pub regions: Vec<String>,
    /// ISO 4217 currency code.
    pub currency: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn totals_add_debts_as_they_are_paid_and_offset_no_partner_against_another() {
        let balance = |(currency, due_micro): (&str, i64)| -> PartnerBalance {
            let fields = json!({
                "partner": "dalian", "currency": currency, "due_micro": due_micro, "sold_micro": 0, "bought_micro": 0,
                "received_micro": 0, "paid_micro": 0, "net_micro": 0, "overdue_micro": 0, "claimed_micro": 0,
            });
            serde_json::from_value(fields).unwrap()
        };
        let debts = [("JPY", -1_500_000), ("CNY", 1_005_000), ("CNY", 2_005_000), ("CNY", 9_999), ("CNY", -500_000)];

        let totals = BalanceTotal::of(&debts.map(balance));
        let found: Vec<_> =
            totals.iter().map(|it| (it.currency.as_str(), it.receivable_micro, it.payable_micro)).collect();
        assert_eq!(found, [("CNY", 3_020_000, 500_000), ("JPY", 0, 2_000_000)]);
    }
}
