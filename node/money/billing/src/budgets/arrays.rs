//! Counts what the open arrays with a budget have cost, and makes the rest of each a hard limit for its elements.

use super::Budgets;
use super::snapshot::Snapshot;
use crate::service::Accounts;
use consensus_billing::estimate::RunCost;
use consensus_core::negotiation::grant::HardLimit;
use node_api::problem::ApiError;
use node_tasks::spending::BudgetedArray;

impl Accounts {
    /// `runs` are all runs without a final receipt. Blocks.
    fn array_limit(&self, array: BudgetedArray, runs: &[RunCost]) -> Result<HardLimit, ApiError> {
        let BudgetedArray { id, project, budget, elements, build } = array;
        let currency = budget.currency.as_str();

        // Subtracting from the total counts no run twice whose receipt has arrived since the snapshot.
        let open = runs.iter().filter(|run| elements.contains(&run.run.task) && run.currency.as_str() == currency);
        let unchecked_micro = open.map(|run| run.unchecked_micro).fold(0, u64::saturating_add);
        let runs_micro = self.array_cost_without(id, currency, |_| false)?.saturating_sub(unchecked_micro);
        let build_micro = build.map_or(Ok(0), |build| self.cost_without(build, currency, |_| false))?;

        Ok(HardLimit {
            title: format!("the array ({})", budget.in_words()),
            project,
            array: Some(id),
            left_micro: budget.limit_micro.saturating_sub(runs_micro).saturating_sub(build_micro),
            currency: budget.currency,
        })
    }
}

impl Budgets {
    /// Whether an open array has a budget. In doubt one has.
    pub(super) async fn has_budgeted_array(&self) -> bool {
        let query = self.accounts.clone().query(|accounts| Ok(!accounts.store.tasks.budgeted_arrays().is_empty()));
        query.await.unwrap_or(true)
    }

    /// An array whose cost cannot be read is left out, and so releases no element.
    pub(super) async fn array_limits(&self, snapshot: &Snapshot) -> Result<Vec<HardLimit>, ApiError> {
        let runs = snapshot.runs.clone();
        let query = self.accounts.clone().query(move |accounts| {
            let arrays = accounts.store.tasks.budgeted_arrays().into_iter();
            Ok(arrays.filter_map(|array| accounts.array_limit(array, &runs).ok()).collect())
        });
        query.await
    }
}
