//! The one budget of an array.
//!
//! At each check, billing lists the open arrays that have one, counts what they have cost, and has the negotiator
//! enforce the rest as a hard limit, whose shares travel with the elements. It then reports the rest here, where it
//! decides how many elements may be in progress. An array without a report releases none.

use super::ADMISSIONS;
use crate::negotiation::TaskReadModel;
use crate::spending::build_paid_by;
use consensus_core::negotiation::{ListPrice, RunTime, price_of};
use cpi::ids::TaskId;
use cpi::task::{Budget, TaskDocument};
use node_api::access::Owner;
use node_api::spending::amount_in_words;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// An array's budget, and what an element costs in the cheapest pool. Amounts are millionths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayBudget {
    pub currency: String,
    pub limit_micro: u64,
    /// A run until its time limit. It is 0 if a pool is free, or no price was known.
    run_micro: u64,
    /// What must be left for a run to start, at list prices and with the egress of its outputs.
    pub(crate) start_micro: u64,
}

/// An open array whose budget billing must enforce.
#[derive(Debug, Clone)]
pub struct BudgetedArray {
    pub id: TaskId,
    pub project: String,
    pub budget: ArrayBudget,
    /// The ids of its elements, in all rounds.
    pub elements: RangeInclusive<TaskId>,
    /// The build of its environment, if that shares the budget.
    pub build: Option<TaskId>,
}

pub(crate) fn micro_of(budget: &Budget) -> u64 {
    budget.amount_minor.saturating_mul(10_000)
}

impl ArrayBudget {
    /// `None` unless `spec` is an array with a budget. `prices` are those of one element.
    pub(crate) fn of(spec: &TaskDocument, prices: &[ListPrice]) -> Option<Self> {
        let budget = spec.budget.as_ref().filter(|_| spec.job.array.is_some())?;
        let limit_micro = micro_of(budget);
        let time = RunTime::of(spec);

        let cheapest = |ms: u64| {
            let costs = prices.iter().filter_map(|price| {
                let micro = price_of(price.hour_micro, ms).saturating_add(price.egress_micro);
                (micro == 0 || price.currency == budget.currency).then_some(micro)
            });
            costs.min().unwrap_or(0)
        };
        Some(Self {
            currency: budget.currency.clone(),
            limit_micro,
            run_micro: cheapest(time.total_ms()).min(limit_micro),
            start_micro: cheapest(time.start_ms()),
        })
    }

    /// As in `30.00 CNY`.
    pub fn in_words(&self) -> String {
        amount_in_words(self.limit_micro, &self.currency)
    }

    /// How many elements may be in progress with `left_micro`: those that it pays to their time limit, so that it does
    /// not run out with all of them half done. The last of the money goes to one element at a time.
    pub(crate) fn elements_max(&self, left_micro: u64) -> u64 {
        // Whether the whole budget pays for a run, the negotiator decides as for a single task.
        if left_micro < self.start_micro.min(self.limit_micro) {
            return 0;
        }
        left_micro.checked_div(self.run_micro).unwrap_or(u64::MAX).max(1)
    }
}

impl TaskReadModel {
    /// The open arrays that have a budget, and no longer wait for other tasks. Blocking.
    pub fn budgeted_arrays(&self) -> Vec<BudgetedArray> {
        let mut arrays = Vec::new();
        self.deferred().each_open(|task| {
            if task.array.is_some() && task.schedule.snapshot().after.is_empty() {
                let row = &task.row;
                let document = row.prepared.as_ref().unwrap_or(&row.document).clone();
                arrays.push((row.id, task.last_element_id(), row.principal.clone(), document));
            }
        });

        let budgeted = arrays.into_iter().filter_map(|(id, last_element, principal, document)| {
            // An array that cannot be read releases no element, and must not keep the others from being enforced.
            let budget = ADMISSIONS.get(self.records().records(), &id).ok()??.budget?;
            Some(BudgetedArray {
                id,
                project: Owner::parse(&principal).project.to_owned(),
                budget,
                elements: id..=last_element,
                build: build_paid_by(self.records(), id, &principal, &document),
            })
        });
        budgeted.collect()
    }

    /// Replaces what is left of the arrays' budgets, in millionths. Call it once the negotiator enforces them.
    pub fn set_array_funds(&self, funds: BTreeMap<TaskId, u64>) {
        self.deferred().lock().funds = funds;
    }

    /// What billing last reported as left of an array's budget.
    pub(crate) fn array_funds(&self, array: TaskId) -> Option<u64> {
        self.deferred().lock().funds.get(&array).copied()
    }

    /// Replaces the arrays' budgets at the current prices.
    pub(crate) fn set_repriced_budgets(&self, budgets: BTreeMap<TaskId, ArrayBudget>) {
        self.deferred().lock().repriced = budgets;
    }

    /// The budget of `array` at the current prices, or else at those of its admission.
    pub(crate) fn current_budget(&self, array: TaskId, admitted: ArrayBudget) -> ArrayBudget {
        self.deferred().lock().repriced.get(&array).cloned().unwrap_or(admitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::negotiation::read_document;

    const CNY: u64 = 1_000_000;

    fn budget_at(prices: &[ListPrice]) -> ArrayBudget {
        let json = serde_json::json!({
            "name": "fit", "command": ["x"], "array": { "indices": "0-99" }, "max_runtime": "1h",
            "budget": { "amount_minor": 10_000, "currency": "CNY" },
        });
        ArrayBudget::of(&read_document(json.to_string().as_bytes()).unwrap(), prices).unwrap()
    }

    #[test]
    fn the_rest_limits_the_elements_in_progress_until_it_starts_no_run() {
        let prices = [("CNY", 30 * CNY), ("CNY", 90 * CNY), ("EUR", CNY)];
        let budget = budget_at(&prices.map(|(currency, hour_micro)| ListPrice::offered(currency, hour_micro, 0)));

        let limits = [100 * CNY, 50 * CNY, 10 * CNY, 0].map(|left_micro| budget.elements_max(left_micro));
        assert_eq!(limits, [3, 1, 1, 0]);
    }

    #[test]
    fn a_free_pool_fits_a_used_up_budget() {
        let budget = budget_at(&[ListPrice::offered("CNY", 30 * CNY, 0), ListPrice::offered("", 0, 0)]);
        assert_eq!(budget.elements_max(0), u64::MAX);
    }
}
