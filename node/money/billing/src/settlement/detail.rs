//! Itemises an invoice from the receipts that both regions signed, and rounds it as its currency is.
//!
//! An item is classified only by a run's figures in the month, which no later receipt changes. Each item is rounded by
//! itself, so that it can be checked against its quantity and price. The total is the rounded signed total.

use super::parts::{Part, average_price};
use crate::discounts::Discount;
use consensus_billing::money::Currency;
use consensus_billing::receipt::Receipt;
use consensus_billing::rounding::divide;
use cpi::dictionary::Dictionary;
use node_api::billing::invoice::InvoiceView;
use node_api::billing::statement::{StatementTotal, saturate};
use node_api::products::{InvoiceUnit, Product};
use serde::Serialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Beyond this many unit prices, the runs of one server class share an item with their average price.
const PRICES_MAX: usize = 10;

/// An invoice with its items.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DetailedInvoice {
    /// The signed figures, which are exact.
    #[serde(flatten)]
    pub invoice: InvoiceView,
    /// The invoice as it is printed.
    pub detail: InvoiceDetail,
}

/// An invoice as it is printed. Amounts are rounded to the currency's minor unit, and add up.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct InvoiceDetail {
    /// The decimal places of the currency.
    pub places: usize,
    /// False if the provider has not reported its discounts. Unit prices are then those after any discount.
    pub discounts_known: bool,
    /// What is charged.
    pub items: Vec<InvoiceItem>,
    /// The sum of the items.
    pub subtotal_micro: i64,
    /// The volume rebates.
    pub rebate_micro: i64,
    /// The tax.
    pub tax_micro: i64,
    /// What rounding each figure by itself has left over.
    pub rounding_micro: i64,
    /// The subtotal less the rebates, plus tax and rounding.
    pub total_micro: i64,
}

/// What an item is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum InvoiceItemKind {
    /// Use in the month.
    #[default]
    Usage,
    /// Changes to runs of closed months.
    Correction,
    /// The difference between the statement and this region's receipts.
    Adjustment,
}

/// The charges for one product in one server class, at one price and discount.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(super) struct InvoiceItem {
    /// What it is for.
    pub kind: InvoiceItemKind,
    /// What was sold; null for an adjustment.
    pub product: Option<Product>,
    /// The provider's pool; empty for an adjustment.
    pub pool: String,
    /// The server class; empty for egress.
    pub class: String,
    /// The dictionary code of the chips, if the runs had any.
    pub chip_model: Option<String>,
    /// Their name, such as `NVIDIA H800`.
    pub chip_name: Option<String>,
    /// The number of runs.
    pub runs: i64,
    /// The unit of the quantity; null for an adjustment.
    pub unit: Option<InvoiceUnit>,
    /// The quantity, in millionths of the unit.
    pub quantity_micro: i64,
    /// The price of a unit before the discount. Null for corrections and adjustments, and if the discount is 100 %.
    pub unit_price_micro: Option<i64>,
    /// Whether that price is an average, because of several rates or a corrected amount.
    pub is_average: bool,
    /// The discount, in millionths of a percent.
    pub discount_percent_micro: u64,
    /// What corrections and credit notes have taken off.
    pub credit_micro: i64,
    /// The quantity times the unit price, less the discount and the credit.
    pub amount_micro: i64,
}

/// The dictionary code of a run's chips, if it has any.
pub(super) fn chip_model(receipt: &Receipt) -> Option<String> {
    let chip = receipt.basis.as_ref()?.chip.as_ref().filter(|_| receipt.quantity.chip_milli > 0);
    chip.map(|chip| chip.model.to_string())
}

/// What the runs of an item have in common, besides their price.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    kind: InvoiceItemKind,
    product: Product,
    pool: String,
    class: String,
    unit: InvoiceUnit,
    chip_model: Option<String>,
    discount: Discount,
}

#[derive(Default)]
struct Sum {
    runs: i64,
    quantity_nano: i128,
    credit_micro: i128,
    amount_micro: i128,
}

impl Sum {
    fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        self.quantity_nano = self.quantity_nano.saturating_add(other.quantity_nano);
        self.credit_micro += other.credit_micro;
        self.amount_micro += other.amount_micro;
    }
}

/// The charges of one invoice, by group and by unit price. Those that are not one price times their time have none.
#[derive(Default)]
pub(super) struct Itemiser(BTreeMap<Group, BTreeMap<Option<i128>, Sum>>);

impl Itemiser {
    pub fn add(&mut self, receipt: &Receipt, part: &Part) {
        if (part.quantity_nano, part.amount_micro, part.credit_micro) == (0, 0, 0) {
            return;
        }

        let (kind, discount) = match part.is_revision {
            true => (InvoiceItemKind::Correction, Discount::default()),
            false => (InvoiceItemKind::Usage, part.discount),
        };
        // Egress has one price for the whole pool.
        let is_egress = part.product == Product::Egress;
        let group = Group {
            kind,
            product: part.product,
            pool: receipt.terms.pool.to_string(),
            class: if is_egress { String::new() } else { receipt.terms.class.to_string() },
            unit: part.unit,
            chip_model: chip_model(receipt).filter(|_| !is_egress),
            discount,
        };

        let Part { quantity_nano, credit_micro, amount_micro, .. } = *part;
        let sum = Sum { runs: 1, quantity_nano, credit_micro, amount_micro };
        self.0.entry(group).or_default().entry(part.unit_price_micro).or_default().add(&sum);
    }

    /// Completes the items so that they explain the `signed` total.
    pub fn finish(self, signed: &StatementTotal, discounts_known: bool) -> InvoiceDetail {
        let currency = Currency::new(&signed.currency);
        let round = |micro: i128| saturate(currency.round(micro));
        let (mut items, mut unexplained) = (Vec::new(), i128::from(signed.usage_micro));
        for (group, mut prices) in self.0 {
            if prices.len() > PRICES_MAX {
                for sum in std::mem::take(&mut prices).into_values() {
                    prices.entry(None).or_default().add(&sum);
                }
            }
            for (price, sum) in prices {
                unexplained -= sum.amount_micro;
                items.push(InvoiceItem {
                    credit_micro: round(sum.credit_micro),
                    amount_micro: round(sum.amount_micro),
                    ..item(&group, price, &sum)
                });
            }
        }
        if unexplained != 0 {
            let kind = InvoiceItemKind::Adjustment;
            items.push(InvoiceItem { kind, amount_micro: round(unexplained), ..InvoiceItem::default() });
        }
        let subtotal: i128 = items.iter().map(|item| i128::from(item.amount_micro)).sum();
        let [rebate_micro, tax_micro, total_micro] =
            [signed.rebate_micro, signed.tax_micro, signed.total_micro].map(|micro| round(micro.into()));
        let rounding = i128::from(total_micro) - (subtotal - i128::from(rebate_micro) + i128::from(tax_micro));
        InvoiceDetail {
            places: currency.places(),
            discounts_known,
            items,
            subtotal_micro: saturate(subtotal),
            rebate_micro,
            tax_micro,
            rounding_micro: saturate(rounding),
            total_micro,
        }
    }
}

/// An item without its amount and its credit.
fn item(group: &Group, price: Option<i128>, sum: &Sum) -> InvoiceItem {
    let has_average = price.is_none() && group.kind == InvoiceItemKind::Usage;
    let average =
        average_price(sum.amount_micro + sum.credit_micro, sum.quantity_nano, group.discount).filter(|_| has_average);
    // The built-in dictionary, because the active one can change between two prints.
    let name = |model: &String| Dictionary::latest().chips.get(model).map_or(model, |chip| &chip.code.name).clone();
    InvoiceItem {
        kind: group.kind,
        product: Some(group.product),
        pool: group.pool.clone(),
        class: group.class.clone(),
        chip_name: group.chip_model.as_ref().map(name),
        chip_model: group.chip_model.clone(),
        runs: sum.runs,
        unit: Some(group.unit),
        quantity_micro: saturate(divide(sum.quantity_nano, 1000)),
        unit_price_micro: price.or(average).map(saturate),
        is_average: average.is_some(),
        discount_percent_micro: group.discount.0,
        credit_micro: 0,
        amount_micro: 0,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::parts::ChargeFacts;
    use super::*;
    use consensus_base::time::Timestamp;
    use consensus_billing::measure::{Basis, Figures, METHOD};
    use consensus_billing::money::Money;
    use consensus_billing::rating::{Terms, Usage};
    use consensus_billing::receipt::Kind;
    use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
    use cpi::resource::{ComputeClass, Quantity};
    use cpi::run::RunId;
    use serde_json::json;

    pub const HOUR: u64 = 3_600_000;

    /// A run in `pool` that starts at the hour `start`.
    pub fn receipt(pool: &str, chip_milli: u64, price_hour_micro: u64, (start, ms): (u64, u64)) -> Receipt {
        let (currency, epoch) = (Currency::new("CNY"), Epoch { counter: 1, member: MemberId(1) });
        let terms =
            Terms { lease: LeaseId([1; 16]), pool: pool.into(), class: pool.into(), price_hour_micro, currency };
        let chip = Some(Figures { model: "NVH800S80".into(), ..Figures::default() });
        let basis =
            Basis { method: METHOD, release: 1, class: ComputeClass::Intelligent, cpu: Figures::default(), chip };
        Receipt {
            run: RunId { task: TaskId([1; 16]), fence: Fence { epoch, attempt: 1 } },
            sequence: 1,
            kind: Kind::Final,
            provider: MemberId(2),
            buyer: MemberId(1),
            amount: terms.price(ms).unwrap(),
            terms,
            quantity: Quantity { cpu_milli: 4000, chip_milli, ..Quantity::default() },
            basis: Some(basis.into()),
            usage: Usage { running_ms: ms, ..Usage::default() },
            until: Timestamp(start * HOUR + ms),
            period: "2026-01".parse().unwrap(),
            earlier: Vec::new(),
        }
    }

    /// Itemises the last month of `receipts`, with a statement that exceeds them by `excess_micro` and adds 6 % tax. Pool
    /// h800 had a discount of 10 % until it was withdrawn at hour 100.
    fn detail(receipts: &[Receipt], excess_micro: i64) -> InvoiceDetail {
        let span = json!({ "from": 0, "until": u64::MAX, "currency": "CNY", "discount": 10_000_000 });
        let versions = json!([{ "since": 0, "spans": [span] }, { "since": 100 * HOUR, "spans": [] }]);
        let history = serde_json::from_value(json!({ "known_until": 0, "pools": { "h800": versions } })).unwrap();
        let (mut itemiser, mut usage_micro) = (Itemiser::default(), excess_micro);
        for receipt in receipts {
            let charge = receipt.charges().last().unwrap();
            itemiser.add(receipt, &ChargeFacts::default().parts(receipt, &charge, &history)[0]);
            usage_micro += saturate(charge.sums.amount_micro);
        }
        let (currency, tax_micro) = ("CNY".to_owned(), usage_micro * 6 / 100);
        let total_micro = usage_micro + tax_micro;
        itemiser.finish(&StatementTotal { currency, usage_micro, rebate_micro: 0, tax_micro, total_micro }, true)
    }

    pub fn cny(micro: i128) -> Money {
        Money::new(micro, Currency::new("CNY")).unwrap()
    }

    #[test]
    fn items_have_the_list_price_and_discount_of_their_sale() {
        let refunded = receipt("h800", 1000, 25_200_000, (1, HOUR));
        let runs = [
            receipt("h800", 64_000, 1_612_800_000, (1, 336 * HOUR)),
            receipt("h800", 250, 6_300_000, (2, 2 * HOUR)),
            receipt("h800", 8000, 224_000_000, (101, HOUR)),
            Receipt { amount: cny(37_800_000), ..receipt("h800", 1000, 25_200_000, (3, 2 * HOUR)) },
            receipt("h800", 0, 400_000, (101, HOUR)),
            Receipt { earlier: refunded.marks().collect(), period: refunded.period.next(), amount: cny(0), ..refunded },
        ];
        let items = detail(&runs, 1_000_000).items;
        let row = |it: &InvoiceItem| {
            (it.quantity_micro, it.unit_price_micro, it.is_average, it.discount_percent_micro, it.amount_micro)
        };
        let expected = [
            (8_000_000, Some(28_000_000), false, 0, 224_000_000),
            (2_000_000, Some(21_000_000), true, 10_000_000, 37_800_000),
            (21_504_500_000, Some(28_000_000), false, 10_000_000, 541_913_400_000),
            (4_000_000, Some(100_000), false, 0, 400_000),
            (0, None, false, 0, -25_200_000),
            (0, None, false, 0, 1_000_000),
        ];
        assert_eq!(items.iter().map(row).collect::<Vec<_>>(), expected);
        assert!(items[0].chip_name.as_ref().unwrap().contains("H800"));
        assert_eq!((items[3].unit, &items[3].chip_model), (Some(InvoiceUnit::CoreHour), &None));
        assert_eq!([items[4].kind, items[5].kind], [InvoiceItemKind::Correction, InvoiceItemKind::Adjustment]);
    }

    #[test]
    fn rounded_figures_add_up_to_the_rounded_signed_total() {
        let runs = ["a", "b", "c"].map(|pool| receipt(pool, 1000, 1_004_000, (0, HOUR)));
        let it = detail(&runs, 0);
        assert_eq!(
            [it.subtotal_micro, it.tax_micro, it.rounding_micro, it.total_micro],
            [3_000_000, 180_000, 10_000, 3_190_000]
        );
    }

    #[test]
    fn many_prices_share_an_average() {
        let runs: Vec<_> = (1..=11).map(|price| receipt("a", 1000, price * 1_000_000, (0, HOUR))).collect();
        let [item] = &detail(&runs, 0).items[..] else { panic!("several items") };
        assert_eq!((item.runs, item.unit_price_micro, item.is_average), (11, Some(6_000_000), true));
    }
}
