//! Quotes for tasks, and for the runs of workspaces and services: the estimate's ceiling together with a plan's offer.
//!
//! A task that is submitted with its quote gets the ceiling as its total. If the offer is still held, the task takes
//! it. Otherwise the regions are asked again, and the task is refused if it would now start at a higher price.

use super::admit::ShownTotals;
use super::deferred::is_deferred;
use super::{NewTask, TaskError, TaskService};
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{ListPrice, TaskPrice, read_document};
use cpi::ids::{ContentDigest, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::{EnvironmentStage, StartTime};
use node_api::access::Owner;
use node_api::quotes::{QuoteTerms, QuoteView, QuotedAction, QuotedOffer, RecurringCharge, RecurringKind};
use node_api::spending::{CostEstimate, EstimateView, SpendKind};
use node_api::tasks::PlanView;

/// Whether a task waits for a time or for other tasks. Today's offer does not bind it.
fn starts_later(spec: &TaskDocument) -> bool {
    let job = &spec.job;
    let has_dependencies = !job.after.is_empty() || !job.after_any.is_empty() || !job.task_inputs.is_empty();
    has_dependencies || job.start.unwrap_or_default() != StartTime::Now
}

/// Whether the task of a plan can take the capacity that the plan holds.
pub(super) fn can_take_hold(spec: &TaskDocument) -> bool {
    let needs_build = spec.job.environment.as_ref().is_some_and(|environment| {
        environment.resolved.as_ref().is_none_or(|resolved| resolved.stage != EnvironmentStage::Ready)
    });
    !needs_build && !starts_later(spec) && !is_deferred(spec)
}

/// The plan's choice, unless the task would have to wait.
fn offer_of(plan: &PlanView) -> Option<QuotedOffer> {
    QuotedOffer::chosen_in(plan).filter(|_| plan.feasible)
}

/// Sets the expected cost to that of `offer`. It stays within the ceiling.
fn expect_offer(estimate: &mut EstimateView, spec: &TaskDocument, offer: &QuotedOffer) {
    let mut cost = match estimate.kind {
        SpendKind::Service => CostEstimate::hourly(&offer.currency, offer.hour_micro.saturating_mul(estimate.count)),
        _ => {
            let price = TaskPrice::of(spec, &ListPrice::offered(&offer.currency, offer.hour_micro, 0));
            CostEstimate::total(&offer.currency, price.expected_micro.saturating_mul(estimate.count))
        }
    };

    if let Some(most) = estimate.costs.iter().find(|most| most.currency == cost.currency) {
        cost.total_micro = cost.total_micro.min(most.total_micro);
    }
    estimate.expected = CostEstimate::sum([cost]);
}

/// Lifts the ceiling of a single task to its total under the plan's offer, which knows what a catalogue may not show.
fn cover_offer(estimate: &mut EstimateView, plan: &PlanView) {
    let is_single = estimate.priced && estimate.kind == SpendKind::Task;
    let Some(task_costs) = estimate.task_costs.as_mut().filter(|_| is_single) else { return };
    let Some(price) = plan.purchase.as_ref().and_then(|purchase| purchase.price.as_ref()) else { return };

    let listed = task_costs.iter().find(|cost| cost.currency == price.currency);
    let missing_micro = price.task_max_micro.saturating_sub(listed.map_or(0, |cost| cost.total_micro));

    for costs in [task_costs, &mut estimate.costs] {
        costs.push(CostEstimate::total(&price.currency, missing_micro));
        *costs = CostEstimate::sum(std::mem::take(costs));
    }
}

impl TaskService {
    /// Quotes a task or an array whose names are resolved. `hidden` are the inputs that the caller may not read.
    pub(crate) async fn quote_task(
        &self,
        action: QuotedAction,
        owner: Owner<'_>,
        spec: &TaskDocument,
        hidden: &[ContentDigest],
        may_hold: bool,
    ) -> Result<QuoteView, TaskError> {
        let mut estimate = self.estimate_submission(&owner, spec).await?;
        let plan = Box::pin(self.make_plan(owner, spec.clone(), hidden, may_hold)).await?;

        let offer = offer_of(&plan);
        if let Some(offer) = &offer {
            cover_offer(&mut estimate, &plan);
            expect_offer(&mut estimate, spec, offer);
        }

        let mut recurring = Vec::new();
        if !spec.job.dataset_outputs.is_empty() {
            recurring.push(RecurringCharge { kind: RecurringKind::Datasets, costs: Vec::new() });
        }
        Ok(QuoteView::with_plan(action, estimate, offer, recurring, Some(plan)))
    }

    /// The estimate of `count` tasks with the document `spec`, and the offer for one of them. Nothing is held.
    pub async fn quote_runs(
        &self,
        owner: &Owner<'_>,
        kind: SpendKind,
        spec: &TaskDocument,
        count: u64,
    ) -> Result<(EstimateView, Option<QuotedOffer>), TaskError> {
        let spend = self.price(owner, kind, spec, count).await?;
        let mut estimate = self.spending().estimate(&spend).await;

        // What keeps the task from being planned, its submission reports.
        let mut resolved = spec.clone();
        let _ = self.resolve_names(owner.project, &mut resolved).await;
        let hidden = super::admit::file_digests(&resolved);
        let plan = Box::pin(self.make_plan(*owner, resolved, &hidden, false)).await;

        let offer = plan.ok().as_ref().and_then(offer_of);
        if let Some(offer) = &offer {
            expect_offer(&mut estimate, spec, offer);
        }
        Ok((estimate, offer))
    }

    /// What it adds to a workspace's total if the time limit of its running task rises from `from_ms` to `to_ms`.
    pub async fn quote_longer_start(
        &self,
        owner: &Owner<'_>,
        id: TaskId,
        from_ms: u64,
        to_ms: u64,
    ) -> Result<(EstimateView, QuotedOffer), TaskError> {
        let task = self.find(id)?;
        let unplaced = || TaskError::Unnamed(format!("task {id} has not been placed"));
        let binding = task.custody.binding.as_deref().ok_or_else(unplaced)?;
        let mut spec = read_document(&task.record.document).map_err(|error| {
            TaskError::Refused(Reason::new(ReasonCode::InvalidTask, format!("cannot parse the document: {error}")))
        })?;

        let offer = QuotedOffer {
            region: self.parts.members.region(binding.provider),
            pool: binding.target.pool.to_string(),
            hour_micro: binding.price_hour_micro,
            currency: binding.currency.to_string(),
            held_for_s: 0,
        };
        let price = ListPrice::offered(&offer.currency, offer.hour_micro, 0);
        let [before, after] = [from_ms, to_ms].map(|ms| {
            spec.max_runtime.ms = ms;
            TaskPrice::of(&spec, &price)
        });

        // An approval is for the whole run.
        let whole = self.price(owner, SpendKind::Workspace, &spec, 1).await?;
        let added = |micro: u64| CostEstimate::sum([CostEstimate::total(&offer.currency, micro)]);
        let estimate = EstimateView {
            costs: added(after.total_micro.saturating_sub(before.total_micro)),
            expected: added(after.expected_micro.saturating_sub(before.expected_micro)),
            priced: true,
            ..self.spending().estimate(&whole).await
        };
        Ok((estimate, offer))
    }

    /// Holds a submission to its quote, and ends the holds of its user that it does not take.
    pub(super) async fn apply_quote(&self, owner: Owner<'_>, new: &mut NewTask) -> Result<(), TaskError> {
        let terms = new.quote.take();
        if let Some(terms) = &terms {
            new.shown = terms.ceiling.as_deref().map(ShownTotals::of);
            new.plan = self.held_plan(owner.project, terms).await?;
        }

        if matches!(new.kind, TaskKind::Batch | TaskKind::Workspace { .. }) {
            self.parts.negotiation.release_holds(owner.user, new.plan).await;
        }

        match terms {
            Some(terms) if new.plan.is_none() && !starts_later(&new.spec) => {
                Box::pin(self.check_offer(owner, &new.spec, &terms)).await
            }
            _ => Ok(()),
        }
    }

    /// The plan of a quote, if it still holds the offer.
    async fn held_plan(&self, project: &str, terms: &QuoteTerms) -> Result<Option<PlanId>, TaskError> {
        let Some(plan) = terms.held_plan().filter(|plan| self.plans.belongs_to(*plan, project)) else {
            return Ok(None);
        };

        let is_held = self.parts.negotiation.update(move |machine, now| machine.is_plan_held(now, plan)).await?;
        Ok(is_held.then_some(plan))
    }

    /// Refuses a task that may now start at a higher price than that of its quote's offer.
    async fn check_offer(&self, owner: Owner<'_>, spec: &TaskDocument, terms: &QuoteTerms) -> Result<(), TaskError> {
        let Some(quoted) = &terms.offer else { return Ok(()) };

        // No region need be asked if no pool is more expensive.
        let prices = self.list_prices(owner.project, spec).await?;
        if prices.iter().all(|price| quoted.covers(&price.currency, price.hour_micro)) {
            return Ok(());
        }

        let plan = self.plan_without_hold(owner, spec.clone()).await?;
        let Some(current) = QuotedOffer::chosen_in(&plan) else {
            let detail = format!("the quoted offer is gone (quoted: {}; now: no region has room)", quoted.in_words());
            return Err(TaskError::Refused(Reason::new(ReasonCode::PlanChanged, detail)));
        };
        terms.check_offer(&current).map_err(TaskError::Refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn document(mut fields: Value) -> TaskDocument {
        fields["name"] = json!("quoted");
        fields["command"] = json!(["true"]);
        fields["max_runtime"] = json!("2h");
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn only_a_single_task_that_starts_now_can_take_a_hold() {
        assert!(can_take_hold(&document(json!({}))));

        let waiting = [json!({ "start": "best" }), json!({ "after": ["x"] }), json!({ "array": { "indices": "0-1" } })];
        for fields in waiting {
            assert!(!can_take_hold(&document(fields.clone())), "{fields}");
        }
    }

    #[test]
    fn the_expected_cost_is_that_of_the_offer_and_not_of_the_most_expensive_pool() {
        let costs = [CostEstimate::total("CNY", 900)];
        let fields = json!({ "kind": "array", "costs": costs, "priced": true, "count": 3, "needs_approval": false });
        let mut estimate: EstimateView = serde_json::from_value(fields).unwrap();
        let offer = |hour_micro| QuotedOffer { hour_micro, currency: "CNY".to_owned(), ..QuotedOffer::default() };

        expect_offer(&mut estimate, &document(json!({})), &offer(10));
        assert_eq!(estimate.expected, [CostEstimate::total("CNY", 60)]);

        expect_offer(&mut estimate, &document(json!({})), &offer(0));
        assert!(estimate.expected.is_empty());
    }
}
