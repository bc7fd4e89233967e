//! The `doctor` check for pools that give something away or lose their price.

use super::Findings;
use node_api::prices::{PriceProblem, PriceWarning};

/// A tariff that ends in more than two weeks needs no attention yet.
pub(super) fn report<'a>(findings: &mut Findings, warnings: impl IntoIterator<Item = &'a PriceWarning>) {
    for warning in warnings.into_iter().filter(|warning| warning.problem != PriceProblem::TariffEnds) {
        findings.add("prices", None, &warning.summary, &warning.next_step);
    }
}
