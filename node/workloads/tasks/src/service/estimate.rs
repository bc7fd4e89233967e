//! What a task, an array, or the task of a service or a workspace costs before it is submitted, and its approval.

use super::admit::{AdmittedTask, Candidate, Purpose, costs_of, file_digests};
use super::{TaskError, TaskService};
use crate::deferred::micro_of;
use crate::negotiation::NegotiationHandle;
use crate::spending::{Reservation, Spend};
use consensus_core::admission::Quote;
use consensus_core::negotiation::{ListPrice, TaskPrice};
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use std::collections::BTreeMap;

/// Whether a document is a task or an array, and its number of tasks.
pub(super) fn count_of(spec: &TaskDocument) -> (SpendKind, u64) {
    match spec.job.array.as_ref().and_then(|array| array.indices().ok()) {
        Some(indices) => (SpendKind::Array, indices.len() as u64),
        None => (SpendKind::Task, 1),
    }
}

/// The highest of `costs` in each currency.
fn highest(costs: impl Iterator<Item = CostEstimate>) -> Vec<CostEstimate> {
    let mut by_currency = BTreeMap::<String, CostEstimate>::new();
    for cost in costs {
        let known = by_currency.entry(cost.currency.clone()).or_default();
        if cost.amount_micro() > known.amount_micro() {
            *known = cost;
        }
    }
    CostEstimate::sum(by_currency.into_values())
}

/// Lowers the totals to the budget of `spec`, which is for all its runs together.
fn within_budget(spec: &TaskDocument, mut costs: Vec<CostEstimate>) -> Vec<CostEstimate> {
    let most_micro = spec.budget.as_ref().map_or(u64::MAX, micro_of);
    for cost in &mut costs {
        cost.total_micro = cost.total_micro.min(most_micro);
    }
    costs
}

/// What `count` tasks cost if each runs once for its `max_runtime`, at today's rate of the most expensive pool.
fn expected(spec: &TaskDocument, prices: &[ListPrice], count: u64) -> Vec<CostEstimate> {
    let prices = prices.iter().map(|price| TaskPrice::of(spec, price));
    let costs = prices.map(|price| CostEstimate::total(&price.currency, price.expected_micro.saturating_mul(count)));
    within_budget(spec, highest(costs))
}

fn spend_of(owner: &Owner<'_>, kind: SpendKind, spec: &TaskDocument, quote: &Quote, count: u64) -> Spend {
    let costs = costs_of(quote, count);
    let costs = if kind == SpendKind::Array { within_budget(spec, costs) } else { costs };
    Spend { costs, is_priced: quote.is_priced, count, ..Spend::of(owner, kind, &spec.name) }
}

impl TaskService {
    /// Has the calls that reserve and estimate.
    pub fn spending(&self) -> &NegotiationHandle {
        &self.parts.negotiation
    }

    /// `spec` with its volumes and datasets, which narrow the choice of pools. What is wrong with them, the submission reports.
    pub(super) async fn resolved_for_estimate(&self, project: &str, spec: &TaskDocument) -> TaskDocument {
        let mut spec = spec.clone();
        if spec.job.lasting_volumes.iter().any(|volume| volume.site.is_none()) {
            let _ = self.resolve_names(project, &mut spec).await;
        }
        let _ = self.pin_datasets(project, &mut spec).await;
        spec
    }

    /// Admits a document whose names may be unresolved, and whose files need not be uploaded.
    pub(super) async fn admit_for_estimate(
        &self,
        project: &str,
        spec: &TaskDocument,
    ) -> Result<AdmittedTask, TaskError> {
        let spec = self.resolved_for_estimate(project, spec).await;
        let hidden = file_digests(&spec);
        self.admit(Candidate::of_project(project, &spec, Purpose::Estimate { hidden: &hidden })).await
    }

    /// The price of `spec` in each suitable server class.
    pub(super) async fn list_prices(&self, project: &str, spec: &TaskDocument) -> Result<Vec<ListPrice>, TaskError> {
        Ok(self.admit_for_estimate(project, spec).await?.prices)
    }

    /// What `count` tasks with the document `spec` cost: for a service each day, and otherwise in total.
    pub async fn price(
        &self,
        owner: &Owner<'_>,
        kind: SpendKind,
        spec: &TaskDocument,
        count: u64,
    ) -> Result<Spend, TaskError> {
        if count == 0 {
            return Ok(Spend { count, ..Spend::of(owner, kind, &spec.name) });
        }

        let admitted = self.admit_for_estimate(owner.project, spec).await?;
        let mut spend = spend_of(owner, kind, spec, &admitted.record.quote.unwrap_or_default(), count);

        if kind == SpendKind::Service {
            let of_all =
                |price: &ListPrice| CostEstimate::hourly(&price.currency, price.hour_micro.saturating_mul(count));
            spend.costs = highest(admitted.prices.iter().map(of_all));
        }
        Ok(spend)
    }

    /// The estimate of a task or an array, with the build of its environment if it would start one.
    pub(crate) async fn estimate_submission(
        &self,
        owner: &Owner<'_>,
        spec: &TaskDocument,
    ) -> Result<EstimateView, TaskError> {
        self.check_origin(owner.project, spec).await?;
        let mut estimate = self.estimate_alone(owner, spec).await?;

        let Some(build) = self.planned_build(owner.project, spec).await else { return Ok(estimate) };
        let Ok(of_build) = self.estimate_alone(owner, &build).await else { return Ok(estimate) };

        // A build is approved on its own, and shares the task's budget.
        estimate.needs_approval |= of_build.needs_approval;
        estimate.costs = within_budget(spec, CostEstimate::sum(estimate.costs.into_iter().chain(of_build.costs)));
        Ok(estimate)
    }

    async fn estimate_alone(&self, owner: &Owner<'_>, spec: &TaskDocument) -> Result<EstimateView, TaskError> {
        let admitted = self.admit_for_estimate(owner.project, spec).await?;
        let (kind, count) = count_of(spec);
        let spend = spend_of(owner, kind, spec, &admitted.record.quote.unwrap_or_default(), count);

        let mut estimate = match spec.job.booking {
            Some(_) => spend.view(),
            None => self.spending().estimate(&spend).await,
        };
        estimate.task_costs = Some(spend.costs);
        estimate.expected = expected(spec, &admitted.prices, count);
        Ok(estimate)
    }

    /// Refuses `count` tasks with `quote` if they need an approval that they lack. A booking was approved when it was
    /// bought, so its tasks need none.
    pub(super) async fn approve(
        &self,
        owner: &Owner<'_>,
        kind: SpendKind,
        spec: &TaskDocument,
        quote: &Quote,
        count: u64,
    ) -> Result<Reservation, TaskError> {
        if spec.job.booking.is_some() || count == 0 || !self.spending().requires_approvals(owner.project) {
            return Ok(Reservation::default());
        }

        self.spending().reserve(&spend_of(owner, kind, spec, quote, count)).await.map_err(TaskError::Refused)
    }

    /// Prices `count` tasks with the document `spec`, and refuses them if they need an approval that they lack.
    pub async fn reserve_runs(
        &self,
        owner: &Owner<'_>,
        kind: SpendKind,
        spec: &TaskDocument,
        count: u64,
    ) -> Result<Reservation, TaskError> {
        if !self.spending().requires_approvals(owner.project) {
            return Ok(Reservation::default());
        }

        let quote = self.admit_for_estimate(owner.project, spec).await?.record.quote.unwrap_or_default();
        self.approve(owner, kind, spec, &quote, count).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_estimate_counts_the_most_expensive_pool_of_each_currency_and_leaves_out_free_ones() {
        let costs = [("CNY", 10), ("CNY", 30), ("EUR", 20), ("", 0)];
        let costs = highest(costs.into_iter().map(|(currency, micro)| CostEstimate::total(currency, micro)));

        assert_eq!(costs, [CostEstimate::total("CNY", 30), CostEstimate::total("EUR", 20)]);
    }
}
