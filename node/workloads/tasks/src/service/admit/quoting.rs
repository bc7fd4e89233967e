//! The last step of admission: a task's quote, from its prices or from the totals that its owner was shown.

use super::{Candidate, Purpose};
use crate::deferred::micro_of;
use consensus_core::admission::{Quote, TaskKind};
use consensus_core::negotiation::{ListPrice, TaskPrice};
use cpi::task::Budget;
use node_api::spending::CostEstimate;
use std::collections::BTreeMap;
use std::str::FromStr;

/// More currencies than any federation trades in.
const CURRENCIES_MAX: usize = 64;

/// Whether a task of this kind has a total. A service is quoted by the day, and the others are the node's own upkeep.
pub(crate) fn has_quote(kind: &TaskKind) -> bool {
    matches!(kind, TaskKind::Batch | TaskKind::Element { .. } | TaskKind::Workspace { .. } | TaskKind::Build)
}

pub(super) fn quote_of(candidate: &Candidate<'_>, prices: &[ListPrice]) -> Option<Quote> {
    if let Purpose::Release { quote, .. } = candidate.purpose {
        return quote.cloned();
    }

    has_quote(&candidate.kind).then(|| {
        let prices: Vec<TaskPrice> = prices.iter().map(|price| TaskPrice::of(candidate.spec, price)).collect();
        Quote::of(&prices)
    })
}

/// What `count` tasks with this quote cost together.
pub(crate) fn costs_of(quote: &Quote, count: u64) -> Vec<CostEstimate> {
    let totals = quote.totals.iter();
    CostEstimate::sum(totals.map(|(currency, micro)| CostEstimate::total(currency, micro.saturating_mul(count))))
}

/// The totals that a client has shown before it submits, in millionths by currency. They become the quote, so that a
/// price that changes during a long upload changes nothing that the user has read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ShownTotals(BTreeMap<String, u64>);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected at most {CURRENCIES_MAX} different currencies with amounts in millionths, as in `CNY:6400000,EUR:900000`"
)]
pub(crate) struct ParseTotalsError;

impl FromStr for ShownTotals {
    type Err = ParseTotalsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut totals = BTreeMap::new();

        for total in text.split_terminator(',') {
            let (currency, micro) = total.rsplit_once(':').ok_or(ParseTotalsError)?;
            let micro = micro.parse().map_err(|_| ParseTotalsError)?;

            // A pool's configuration may name any short currency, or none.
            let is_code = currency.len() <= consensus_core::negotiation::CURRENCY_BYTES_MAX;
            if !is_code || totals.len() == CURRENCIES_MAX || totals.insert(currency.to_owned(), micro).is_some() {
                return Err(ParseTotalsError);
            }
        }
        Ok(Self(totals))
    }
}

impl ShownTotals {
    pub fn of(costs: &[CostEstimate]) -> Self {
        Self(costs.iter().take(CURRENCIES_MAX).map(|cost| (cost.currency.clone(), cost.total_micro)).collect())
    }

    /// The quote of each of the `count` tasks that these totals are for.
    pub fn quote(&self, count: u64) -> Quote {
        let totals = self.0.iter().map(|(currency, micro)| (currency.clone(), micro / count.max(1)));
        Quote { totals: totals.collect(), is_priced: true }
    }

    /// Like [`Self::quote`], for the elements of an array with `budget`. A total that is the whole budget is not divided:
    /// the budget enforces it, and each element keeps the total of its `admitted` quote.
    pub fn element_quote(&self, count: u64, budget: &Budget, admitted: &Quote) -> Quote {
        let mut quote = self.quote(count);

        if self.0.get(&budget.currency).is_some_and(|micro| *micro >= micro_of(budget)) {
            let total_micro = admitted.totals.get(&budget.currency).copied().unwrap_or_else(|| micro_of(budget));
            quote.totals.insert(budget.currency.clone(), total_micro);
        }
        quote
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shown_totals_are_divided_between_the_elements_and_never_exceeded() {
        let shown: ShownTotals = "CNY:1000,EUR:30".parse().unwrap();
        let quote = shown.quote(3);

        assert_eq!(quote.total_micro("CNY"), Some(333));
        assert_eq!(quote.total_micro("USD"), Some(0));
        assert_eq!(costs_of(&quote, 3), [CostEstimate::total("CNY", 999), CostEstimate::total("EUR", 30)]);
    }

    #[test]
    fn a_total_that_is_the_arrays_budget_is_not_divided() {
        let budget = Budget { amount_minor: 3_000, currency: "CNY".to_owned() };
        let admitted = Quote { totals: [("CNY".to_owned(), 24_000_000)].into(), is_priced: true };

        for (shown, element_micro) in [("CNY:30000000", 24_000_000), ("CNY:16000000", 2_000_000)] {
            let quote = shown.parse::<ShownTotals>().unwrap().element_quote(8, &budget, &admitted);
            assert_eq!(quote.total_micro("CNY"), Some(element_micro), "{shown}");
        }
    }

    #[test]
    fn no_totals_mean_free_and_malformed_ones_are_refused() {
        assert_eq!("".parse::<ShownTotals>().unwrap().quote(1).total_micro("CNY"), Some(0));

        for text in ["CNY", "CNY:6.40", "CNY:-1", "CNY:1,CNY:2", ",", "RENMINBI2:1"] {
            assert_eq!(text.parse::<ShownTotals>(), Err(ParseTotalsError), "{text}");
        }
    }
}
