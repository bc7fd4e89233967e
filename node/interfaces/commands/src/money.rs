//! Amounts of money as a submitter reads them: rounded to the currency's minor unit.

use consensus_billing::money::Currency;
use node_api::billing::{CostView, ReceiptState};

/// The currency of a pool without prices.
const NO_CURRENCY: &str = "XXX";

/// `12.50`. An amount that would be rounded to zero is `<0.01`.
pub(crate) fn rounded(micro: i128, currency: &str) -> String {
    let text = Currency::new(currency).rounded(micro);
    let is_zero = text.bytes().all(|byte| matches!(byte, b'0' | b'.'));
    if is_zero && micro > 0 { format!("<{}1", &text[..text.len() - 1]) } else { text }
}

/// `12.50 CNY`.
pub(crate) fn amount(micro: i128, currency: &str) -> String {
    format!("{} {currency}", rounded(micro, currency))
}

/// The totals in a cell: `12.50 CNY`, or `free`. Empty before the first run.
pub(crate) fn totals_text(totals: &[CostView]) -> String {
    join(totals, "free", |cost| amount(cost.amount_micro.into(), &cost.currency))
}

/// Like [`totals_text`], with how final each amount is.
pub(crate) fn totals_with_state(totals: &[CostView]) -> String {
    join(totals, "no charge", |cost| {
        let amount = amount(cost.amount_micro.into(), &cost.currency);
        match cost.state {
            ReceiptState::Running | ReceiptState::Interim => format!("{amount} so far"),
            state => format!("{amount} ({})", state.name()),
        }
    })
}

fn join(totals: &[CostView], free: &str, text: impl Fn(&CostView) -> String) -> String {
    let priced: Vec<String> = totals.iter().filter(|cost| cost.currency != NO_CURRENCY).map(text).collect();
    if priced.is_empty() && !totals.is_empty() { free.to_owned() } else { priced.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn costs_are_rounded_and_a_pool_without_prices_is_free() {
        let cost = |amount_micro, currency: &str, state| CostView {
            amount_micro,
            agreed_micro: 0,
            currency: currency.to_owned(),
            state,
        };

        assert_eq!(totals_with_state(&[cost(0, "XXX", ReceiptState::Running)]), "no charge");
        assert_eq!(totals_with_state(&[cost(5_000_004_999, "CNY", ReceiptState::Interim)]), "5000.00 CNY so far");
        assert_eq!(totals_with_state(&[cost(7, "CNY", ReceiptState::Confirmed)]), "<0.01 CNY (confirmed)");
        assert_eq!(totals_text(&[cost(7, "JPY", ReceiptState::Confirmed)]), "<1 JPY");
        assert_eq!(totals_text(&[]), "");
    }
}
