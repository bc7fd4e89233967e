//! Divides a run's charge in one month into its time and its egress, each with a quantity, a price, a discount and a
//! credit. Invoices and exports are both made from these parts, so they agree.

use crate::bookings::is_average_price;
use crate::discounts::{Discount, History};
use crate::products::{SoldAs, uncorrected_micro};
use crate::service::internal;
use crate::store::NodeStore;
use consensus_billing::period::Charge;
use consensus_billing::receipt::Receipt;
use consensus_billing::rounding::divide;
use consensus_billing::run::Run;
use consensus_billing::store::Key;
use consensus_billing::{EgressCharge, egress_charge};
use cpi::resource::GIB;
use node_api::problem::ApiError;
use node_api::products::{InvoiceUnit, Product};

const HOUR_MS: i128 = 3_600_000;
/// Quantities are in billionths of their unit.
const NANO: i128 = 1_000_000_000;

/// What a region knows of a charge beyond its receipt.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ChargeFacts {
    pub sold_as: SoldAs,
    pub egress: EgressCharge,
    /// Its amount before any correction.
    pub uncorrected_micro: Option<i128>,
    /// Whether the price in its terms is already the mean of several rates, as that of a booking may be.
    pub has_average_terms: bool,
}

/// A charge for one product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Part {
    pub product: Product,
    /// Whether it only revises what an earlier month charged.
    pub is_revision: bool,
    pub unit: InvoiceUnit,
    pub quantity_nano: i128,
    /// Before the discount. `None` unless the charge is one price times the quantity.
    pub unit_price_micro: Option<i128>,
    pub discount: Discount,
    pub credit_micro: i128,
    /// After the discount and the credit.
    pub amount_micro: i128,
}

/// The price of a unit before `discount`, if `quantity_nano` cost `micro` after it.
pub(super) fn average_price(micro: i128, quantity_nano: i128, discount: Discount) -> Option<i128> {
    let listed = discount.undo(micro.saturating_mul(NANO)).filter(|_| quantity_nano > 0)?;
    Some(divide(listed, quantity_nano))
}

impl ChargeFacts {
    /// Blocking.
    pub fn read(store: &NodeStore, key: Key, run: &Run, receipt: &Receipt, charge: &Charge) -> Result<Self, ApiError> {
        let sold_as = SoldAs::of_receipt(&store.records, receipt).map_err(internal)?;
        let has_average_terms = sold_as.product == Product::Booking
            && is_average_price(&store.records, receipt.run.task, receipt.terms.price_hour_micro).map_err(internal)?;

        Ok(Self {
            sold_as,
            has_average_terms,
            egress: egress_charge(store, key, run, charge.period).map_err(internal)?,
            uncorrected_micro: uncorrected_micro(&store.records, receipt, charge.period).map_err(internal)?,
        })
    }

    /// One or two parts, whose amounts sum to that of the charge. A credit goes to the time first.
    pub fn parts(&self, receipt: &Receipt, charge: &Charge, discounts: &History) -> Vec<Part> {
        let discount = discounts.of(receipt, charge);
        let charged_micro = self.uncorrected_micro.unwrap_or(charge.sums.amount_micro);
        let credit_micro = charged_micro - charge.sums.amount_micro;

        let egress_micro = self.egress.amount_micro.min(charged_micro).max(0);
        let time_micro = charged_micro - egress_micro;
        let egress_credit = (credit_micro - time_micro).clamp(0, egress_micro);

        let time = self.time(receipt, charge, discount, time_micro).credited(credit_micro - egress_credit);
        if egress_micro == 0 {
            return vec![time];
        }

        let egress = self.egress(discount, egress_micro).credited(egress_credit);
        let has_time = (charge.sums.billed_ms, time.amount_micro, time.credit_micro) != (0, 0, 0);
        if has_time { vec![time, egress] } else { vec![egress] }
    }

    fn time(&self, receipt: &Receipt, charge: &Charge, discount: Discount, amount_micro: i128) -> Part {
        let SoldAs { product, spot_discount_permille } = self.sold_as;
        let held = receipt.quantity;
        let (unit, size, unit_size) = match product {
            Product::CancellationFee => (InvoiceUnit::Fee, 1, 1),
            Product::Storage if held.storage_bytes > 0 => (InvoiceUnit::GibHour, held.storage_bytes, GIB),
            _ if held.chip_milli > 0 => (InvoiceUnit::ChipHour, held.chip_milli, 1000),
            _ if held.cpu_milli > 0 => (InvoiceUnit::CoreHour, held.cpu_milli, 1000),
            _ => (InvoiceUnit::Hour, 1, 1),
        };
        let size = i128::from(size);
        let unit_size = i128::from(unit_size);

        // A fee is a part of a price that already has the discount.
        let discount = match product {
            Product::CancellationFee => Discount::default(),
            _ => discount.and_permille(spot_discount_permille),
        };
        let billed_ms = if product == Product::BookedRun { 0 } else { charge.sums.billed_ms };

        // The totals at both ends of the month are rounded up to a millionth.
        let hourly = i128::from(receipt.terms.price_hour_micro);
        let is_flat = billed_ms > 0 && (hourly.saturating_mul(billed_ms) / HOUR_MS - amount_micro).abs() <= 1;
        let listed = discount.undo(hourly.saturating_mul(unit_size)).filter(|_| is_flat && !self.has_average_terms);

        Part {
            product,
            is_revision: charge.is_revision,
            unit,
            quantity_nano: divide(size.saturating_mul(billed_ms).saturating_mul(NANO), unit_size * HOUR_MS),
            unit_price_micro: listed.map(|listed| divide(listed, size)),
            discount,
            credit_micro: 0,
            amount_micro,
        }
    }

    fn egress(&self, discount: Discount, amount_micro: i128) -> Part {
        let is_flat = amount_micro == self.egress.amount_micro;
        Part {
            product: Product::Egress,
            is_revision: false,
            unit: InvoiceUnit::Gib,
            quantity_nano: divide(self.egress.bytes.saturating_mul(NANO), GIB.into()),
            unit_price_micro: discount.undo(self.egress.gib_micro.into()).filter(|_| is_flat),
            discount,
            credit_micro: 0,
            amount_micro,
        }
    }
}

impl Part {
    fn credited(self, credit_micro: i128) -> Self {
        Self { credit_micro, amount_micro: self.amount_micro - credit_micro, ..self }
    }

    /// Its price or, if it has several, their average.
    pub fn price(&self) -> Option<i128> {
        let average = || average_price(self.amount_micro + self.credit_micro, self.quantity_nano, self.discount);
        self.unit_price_micro.or_else(average)
    }

    /// Whether [`Self::price`] is an average.
    pub fn is_average(&self) -> bool {
        self.unit_price_micro.is_none() && self.price().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::super::detail::tests::{HOUR, cny, receipt};
    use super::*;
    use cpi::resource::Quantity;

    /// The quantity in thousandths, and the price, credit and amount in hundredths.
    fn figures(facts: ChargeFacts, receipt: &Receipt) -> Vec<(Product, i128, Option<i128>, i128, i128)> {
        let parts = facts.parts(receipt, &receipt.charges().last().unwrap(), &History::default());
        let row = |it: &Part| {
            let price = it.price().map(|micro| micro / 10_000);
            (it.product, it.quantity_nano / 1_000_000, price, it.credit_micro / 10_000, it.amount_micro / 10_000)
        };
        parts.iter().map(row).collect()
    }

    fn sold_as(product: Product, spot_discount_permille: u32) -> ChargeFacts {
        ChargeFacts { sold_as: SoldAs { product, spot_discount_permille }, ..ChargeFacts::default() }
    }

    #[test]
    fn each_product_has_its_own_unit_and_its_price_before_the_discount() {
        let spot = receipt("h800", 8000, 89_600_000, (0, 2 * HOUR));
        assert_eq!(figures(sold_as(Product::Spot, 600), &spot), [(Product::Spot, 16_000, Some(2_800), 0, 17_920)]);

        let quantity = Quantity { storage_bytes: 50 * GIB, ..Quantity::default() };
        let volume = Receipt { quantity, ..receipt("h800", 0, 500_000, (0, 10 * HOUR)) };
        assert_eq!(figures(sold_as(Product::Storage, 0), &volume), [(Product::Storage, 500_000, Some(1), 0, 500)]);

        let booked = receipt("h800", 8000, 0, (0, HOUR));
        assert_eq!(figures(sold_as(Product::BookedRun, 0), &booked), [(Product::BookedRun, 0, None, 0, 0)]);
    }

    #[test]
    fn the_mean_price_of_a_booking_is_an_average() {
        let booking = receipt("h800", 8000, 160_000_000, (0, 2 * HOUR));
        let charge = booking.charges().last().unwrap();

        for has_average_terms in [false, true] {
            let facts = ChargeFacts { has_average_terms, ..sold_as(Product::Booking, 0) };
            let part = facts.parts(&booking, &charge, &History::default())[0];
            assert_eq!((part.price(), part.is_average()), (Some(20_000_000), has_average_terms));
        }
    }

    #[test]
    fn egress_and_credits_leave_the_price_of_the_time_as_it_is() {
        let egress = EgressCharge { bytes: (5 * GIB).into(), gib_micro: 800_000, amount_micro: 4_000_000 };
        let facts = ChargeFacts { egress, uncorrected_micro: Some(32_000_000), ..ChargeFacts::default() };

        for (total, time_credit, egress_credit) in [(32, 0, 0), (22, 1_000, 0), (1, 2_800, 300)] {
            let run = Receipt { amount: cny(total * 1_000_000), ..receipt("h800", 1000, 28_000_000, (0, HOUR)) };
            let expected = [
                (Product::Compute, 1_000, Some(2_800), time_credit, 2_800 - time_credit),
                (Product::Egress, 5_000, Some(80), egress_credit, 400 - egress_credit),
            ];
            assert_eq!(figures(facts, &run), expected);
        }
    }
}
