//! What a task, an array, or the task of a service or a workspace costs before it is submitted.

use super::{TaskError, TaskService};
use crate::negotiation::NegotiationHandle;
use crate::spending::{Reservation, Spend};
use consensus_core::negotiation::{ListPrice, PlanRequest, RunTime, price_of};
use cpi::ids::ContentDigest;
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use std::collections::BTreeMap;

/// The most for one task at `price`. A task that asks to be run again counts with all its attempts.
fn task_cost(spec: &TaskDocument, price: &ListPrice) -> CostEstimate {
    let run_micro = price_of(price.hour_micro, RunTime::of(spec).total_ms()).saturating_add(price.egress_micro);
    let runs = if spec.retry.on_exit.is_empty() { 1 } else { spec.retry.max_attempts.max(1) };
    CostEstimate::total(&price.currency, run_micro.saturating_mul(runs.into()).min(budget_micro(spec)))
}

fn budget_micro(spec: &TaskDocument) -> u64 {
    spec.budget.as_ref().map_or(u64::MAX, |budget| budget.amount_minor.saturating_mul(10_000))
}

/// The highest of `costs` in each currency, `count` times.
fn highest(costs: impl Iterator<Item = CostEstimate>, count: u64) -> Vec<CostEstimate> {
    let mut by_currency = BTreeMap::<String, CostEstimate>::new();
    for cost in costs {
        let known = by_currency.entry(cost.currency.clone()).or_default();
        if cost.amount_micro() > known.amount_micro() {
            *known = cost;
        }
    }

    CostEstimate::sum(by_currency.into_values().map(|cost| CostEstimate {
        total_micro: cost.total_micro.saturating_mul(count),
        day_micro: cost.day_micro.saturating_mul(count),
        ..cost
    }))
}

fn elements(spec: &TaskDocument) -> Option<u64> {
    Some(spec.job.array.as_ref()?.indices().ok()?.len() as u64)
}

impl TaskService {
    /// Has the calls that reserve and estimate.
    #[doc(hidden)]
    pub fn spending(&self) -> &NegotiationHandle {
        &self.parts.negotiation
    }

    /// The price of `spec` in each suitable server class.
    pub(super) async fn list_prices(&self, project: &str, spec: &TaskDocument) -> Result<Vec<ListPrice>, TaskError> {
        // Volumes, datasets and restrictions narrow the choice of pools. What is wrong with them, the submission reports.
        let mut spec = spec.clone();
        if spec.job.lasting_volumes.iter().any(|volume| volume.site.is_none()) {
            let _ = self.resolve_names(project, &mut spec).await;
        }
        let _ = self.pin_datasets(project, &mut spec).await;

        let inputs: Vec<ContentDigest> = spec.inputs.iter().filter_map(|input| input.digest).collect();
        let mut request = self.plan_request(&spec, &inputs)?;
        let _ = self.confine_plan(project, &spec, &inputs, &mut request).await;

        let PlanRequest { need, wishes, .. } = request;
        let need = self.with_shares(project, &spec, need, &wishes).await?;

        let project = project.to_owned();
        let prices =
            self.parts.negotiation.inspect(move |machine| machine.list_prices(&project, &spec, (&need, &wishes)));
        Ok(prices.await?)
    }

    /// What `count` tasks with the document `spec` cost: for a service each day, and otherwise in total.
    #[doc(hidden)]
    pub async fn price(
        &self,
        owner: &Owner<'_>,
        kind: SpendKind,
        spec: &TaskDocument,
        count: u64,
    ) -> Result<Spend, TaskError> {
        let mut spend = Spend::of(owner, kind, &spec.name);
        spend.count = count;
        if spec.job.booking.is_some() || count == 0 {
            return Ok(spend);
        }

        let prices = self.list_prices(owner.project, spec).await?;
        let costs = prices.iter().map(|price| match kind {
            SpendKind::Service => CostEstimate::hourly(&price.currency, price.hour_micro),
            _ => task_cost(spec, price),
        });
        spend.costs = highest(costs, count);
        spend.is_priced = !prices.is_empty();
        Ok(spend)
    }

    /// What a task costs, or all elements of an array.
    pub(crate) async fn price_submission(&self, owner: &Owner<'_>, spec: &TaskDocument) -> Result<Spend, TaskError> {
        match elements(spec) {
            Some(count) => self.price(owner, SpendKind::Array, spec, count).await,
            None => self.price(owner, SpendKind::Task, spec, 1).await,
        }
    }

    /// The estimate of a task or an array, with the build of its environment if it would start one.
    pub(crate) async fn estimate_submission(
        &self,
        owner: &Owner<'_>,
        spec: &TaskDocument,
    ) -> Result<EstimateView, TaskError> {
        let spend = self.price_submission(owner, spec).await?;
        let mut estimate = self.spending().estimate(&spend).await;

        let Some(build) = self.planned_build(owner.project, spec).await else { return Ok(estimate) };
        let Ok(of_build) = self.price_submission(owner, &build).await else { return Ok(estimate) };

        // A build is approved on its own.
        estimate.needs_approval |= self.spending().estimate(&of_build).await.needs_approval;

        let most_micro = budget_micro(spec).saturating_mul(spend.count);
        estimate.costs = CostEstimate::sum(spend.costs.into_iter().chain(of_build.costs));
        for cost in &mut estimate.costs {
            cost.total_micro = cost.total_micro.min(most_micro);
        }
        Ok(estimate)
    }

    /// Refuses `count` tasks with the document `spec` if they need an approval that they lack.
    #[doc(hidden)]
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

        let spend = self.price(owner, kind, spec, count).await?;
        self.spending().reserve(&spend).await.map_err(TaskError::Refused)
    }

    /// Like [`Self::reserve_runs`], for a task or a whole array.
    pub(super) async fn reserve_submission(
        &self,
        principal: &str,
        spec: &TaskDocument,
    ) -> Result<Reservation, TaskError> {
        let count = elements(spec);
        let kind = if count.is_some() { SpendKind::Array } else { SpendKind::Task };
        self.reserve_runs(&Owner::parse(principal), kind, spec, count.unwrap_or(1)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn cost(mut fields: Value, count: u64) -> Vec<(String, u64)> {
        fields["name"] = json!("t");
        fields["command"] = json!(["true"]);
        fields["max_runtime"] = json!("3592s");
        let spec: TaskDocument = serde_json::from_value(fields).unwrap();

        let prices = [("CNY", 10_000), ("CNY", 30_000), ("EUR", 20_000), ("", 0)];
        let prices = prices.map(|(code, hour_micro)| ListPrice { currency: code.into(), hour_micro, egress_micro: 0 });
        let costs = highest(prices.iter().map(|price| task_cost(&spec, price)), count);
        costs.into_iter().map(|cost| (cost.currency, cost.total_micro / 10_000)).collect()
    }

    #[test]
    fn a_total_counts_the_most_expensive_pool_every_element_and_the_attempts_that_were_asked_for() {
        let both = |cny: u64, eur: u64| vec![("CNY".to_owned(), cny), ("EUR".to_owned(), eur)];
        assert_eq!(cost(json!({}), 10_000), both(30_000, 20_000));
        assert_eq!(cost(json!({ "retry": { "max_attempts": 5, "on_exit": [75] } }), 1), both(15, 10));
        assert_eq!(cost(json!({ "budget": { "amount_minor": 2, "currency": "CNY" } }), 10)[0].1, 20);
    }
}
