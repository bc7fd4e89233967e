//! The total that a task's owner was quoted, which is also the most that the task is charged.

use crate::negotiation::TaskPrice;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What all runs of one task cost at most, in millionths and without tax.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quote {
    /// By currency. In any other currency, the task was quoted as free.
    pub totals: BTreeMap<String, u64>,
    /// False if no suitable pool was known. The first run that is bound then sets the total.
    pub is_priced: bool,
}

impl Quote {
    /// The highest total of each currency. `prices` has one entry for each place where the task could run.
    pub fn of(prices: &[TaskPrice]) -> Self {
        let mut totals = BTreeMap::<String, u64>::new();
        for price in prices.iter().filter(|price| price.total_micro > 0) {
            let total = totals.entry(price.currency.clone()).or_default();
            *total = price.total_micro.max(*total);
        }

        Self { totals, is_priced: !prices.is_empty() }
    }

    /// Lifts each total to that of `other`, where that is higher.
    pub fn raise_to(&mut self, other: Self) {
        self.is_priced |= other.is_priced;

        for (currency, micro) in other.totals {
            let total = self.totals.entry(currency).or_default();
            *total = micro.max(*total);
        }
    }

    /// The ceiling in `currency`; `None` while the task has no price.
    pub fn total_micro(&self, currency: &str) -> Option<u64> {
        self.is_priced.then(|| self.totals.get(currency).copied().unwrap_or(0))
    }
}
