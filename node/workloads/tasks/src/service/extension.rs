//! Prices and records a longer `max_runtime` for a task that waits or runs.
//!
//! `node-streams` has the route, because only it reaches a run's backend. It calls [`TaskService::price_extension`],
//! reserves the result's `spend`, has the provider lengthen the bound run, and calls [`TaskService::record_extension`].
//! Limits and totals are absolute throughout, so a repeated request changes nothing.

use super::admit::{AdmittedTask, Candidate, Purpose, costs_of};
use super::deferred::driver::stored_document;
use super::{TaskError, TaskService};
use crate::deferred::ADMISSIONS;
use crate::negotiation::TaskEntry;
use crate::spending::Spend;
use consensus_base::time::Timestamp;
use consensus_core::admission::{Quote, TaskKind};
use consensus_core::negotiation::ceiling::Ceiling;
use consensus_core::negotiation::{ExtendedRun, ListPrice, TaskPrice, TaskState, TimeExtension, price_of};
use cpi::ids::{Fence, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::units::DurationText;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::QuotedOffer;
use node_api::spending::{Commitment, CostEstimate, EstimateView, SpendKind, amount_in_words};
use node_api::time::now;
use std::time::Duration;
use tokio::time::Instant;

/// How long an extension may take to reach the task's holder, and this node's disk.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The run that a task was bound to when its extension was priced.
#[derive(Debug, Clone)]
pub struct BoundRun {
    pub fence: Fence,
    /// The limit that gives this run all the task's remaining time.
    pub limit_ms: u64,
    /// False while it is staged, and after its end.
    pub is_running: bool,
    /// Its place and its agreed price.
    pub offer: QuotedOffer,
}

/// An extension that has passed admission. Nothing is reserved for it yet.
#[derive(Debug, Clone)]
pub struct PricedExtension {
    pub limit_ms: u64,
    /// False if the task already has this limit.
    pub adds_time: bool,
    /// Whether the task has a checkpoint, from which a further run can use the added time.
    pub can_continue: bool,
    pub run: Option<BoundRun>,
    /// The whole new total, which is what an approval is for, and the added time as a commitment.
    pub spend: Spend,
    task: TaskId,
    user: String,
    quote: Option<Quote>,
    /// The added time at the agreed or the current price.
    expected: Vec<CostEstimate>,
}

fn conflict(detail: String) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

fn check_kind(id: TaskId, kind: &TaskKind) -> Result<(), ApiError> {
    match kind {
        TaskKind::Batch | TaskKind::Element { .. } => Ok(()),
        TaskKind::Workspace { name } => Err(conflict(format!("task {id} belongs to workspace {name}"))
            .hint(format!("Run `causeway workspace extend {name} --by TIME`."))),
        _ => Err(conflict(format!("task {id} is managed by the node, and cannot be extended"))),
    }
}

fn check_limit(spec: &TaskDocument, limit_ms: u64) -> Result<(), ApiError> {
    let invalid = |why: String| Err(ApiError::field(FieldError::new("max_runtime_s", why)));
    if limit_ms < spec.max_runtime.ms {
        return invalid(format!("the time limit is already {}, and it cannot be lowered", spec.max_runtime));
    }

    match spec.deadline.filter(|deadline| limit_ms > deadline.ms.max(spec.max_runtime.ms)) {
        Some(deadline) => invalid(format!("the task's `deadline` ends it {deadline} after its submission")),
        None => Ok(()),
    }
}

/// Refuses a task whose own budget pays for a whole run at none of the `prices`.
fn check_budget(longer: &TaskDocument, prices: &[ListPrice]) -> Result<(), Reason> {
    let Some(budget) = &longer.budget else { return Ok(()) };
    let budget_micro = budget.amount_minor.saturating_mul(10_000);

    let runs = prices.iter().map(|price| TaskPrice::of(longer, price).run_micro);
    let Some(least_micro) = runs.min().filter(|micro| *micro > budget_micro) else { return Ok(()) };

    let [budget, needed] = [budget_micro, least_micro].map(|micro| amount_in_words(micro, &budget.currency));
    let detail = format!("the task's own budget is {budget}, and a run of {} costs up to {needed}", longer.max_runtime);
    Err(Reason::new(ReasonCode::BudgetExceeded, detail))
}

/// `quote` with the growth from `before` to `after`. A task that had no price keeps none.
fn grown(mut quote: Quote, before: &Quote, after: &Quote) -> Quote {
    if !quote.is_priced {
        return quote;
    }

    for (currency, after_micro) in &after.totals {
        let added_micro = after_micro.saturating_sub(before.totals.get(currency).copied().unwrap_or(0));
        if added_micro > 0 {
            let total_micro = quote.totals.entry(currency.clone()).or_default();
            *total_micro = total_micro.saturating_add(added_micro);
        }
    }
    quote
}

fn quote_at(spec: &TaskDocument, prices: &[ListPrice]) -> Quote {
    let prices: Vec<TaskPrice> = prices.iter().map(|price| TaskPrice::of(spec, price)).collect();
    Quote::of(&prices)
}

/// The price of `spec` on the terms of the task's bound run. A booking's servers are paid for.
fn agreed_price(task: &TaskEntry, spec: &TaskDocument) -> Option<ListPrice> {
    let binding = task.custody.binding.as_ref()?;
    let charged = task.custody.facts.charged_run(binding.fence);

    let egress_micro = charged.map_or(0, |run| TaskPrice::egress_micro(spec, &run.terms));
    let hour_micro = if spec.job.booking.is_some() { 0 } else { binding.price_hour_micro };
    Some(ListPrice::offered(&binding.currency, hour_micro, egress_micro))
}

impl TaskService {
    /// Gives a task's stored document the `max_runtime` to which the task was extended.
    pub(crate) fn apply_extension(&self, id: TaskId, spec: &mut TaskDocument) -> Result<(), TaskError> {
        if let Some(task) = self.read_model().task(id)? {
            spec.max_runtime.ms = task.custody.facts.max_runtime_ms(&task.record.need);
        } else if let Some(admission) = self.deferred_admission(id)? {
            admission.amounts().apply_to(spec);
        }
        Ok(())
    }

    async fn admit_extended(
        &self,
        project: &str,
        kind: &TaskKind,
        spec: &TaskDocument,
    ) -> Result<AdmittedTask, TaskError> {
        let candidate = Candidate::of_project(project, spec, Purpose::Preview { hidden: &[] });
        self.admit(Candidate { kind: kind.clone(), ..candidate }).await
    }

    /// Checks that `user` could submit task `id` with a `max_runtime` of `limit_ms`, and prices the added time: at the
    /// bound run's agreed price or, for a task that waits, like a submission.
    pub async fn price_extension(&self, user: &str, id: TaskId, limit_ms: u64) -> Result<PricedExtension, ApiError> {
        let view = self.get(id)?;
        if self.read_model().is_kept(id) {
            return Err(conflict(format!("task {id} was submitted to {}: extend it there", view.origin)));
        }
        if view.array.is_some() {
            let hint =
                format!("Extend each open element: `causeway ps --array {} --state open` lists them.", view.short_id);
            return Err(conflict(format!("task {id} is an array")).hint(hint));
        }
        if view.ended_at.is_some() {
            let hint = format!("`causeway task retry {} --max-runtime TIME` runs it again.", view.short_id);
            return Err(conflict(format!("task {id} has ended")).hint(hint));
        }

        let task = self.read_model().task(id).map_err(TaskError::from)?;
        let (kind, quote) = match &task {
            Some(task) if task.custody.cancel.is_some() => return Err(conflict(format!("task {id} is cancelled"))),
            Some(task) => {
                let ceiling = Ceiling::of(id, &task.record.admission, &task.custody.facts);
                (task.record.admission.kind.clone(), ceiling.map(|ceiling| ceiling.quote))
            }
            None => self.deferred_admission(id)?.map(|it| (it.kind, it.quote)).unwrap_or_default(),
        };
        check_kind(id, &kind)?;

        let mut spec = stored_document(&self.document(id)?)?;
        self.apply_extension(id, &mut spec)?;
        check_limit(&spec, limit_ms)?;
        let mut longer = spec.clone();
        longer.max_runtime = DurationText { ms: limit_ms };

        let admitted = self.admit_extended(&view.project, &kind, &longer).await?;
        let agreed = task.as_ref().and_then(|task| agreed_price(task, &spec).zip(agreed_price(task, &longer)));
        let (before, after) = match agreed {
            Some((before, after)) => (vec![before], vec![after]),
            None => (self.admit_extended(&view.project, &kind, &spec).await?.prices, admitted.prices),
        };
        if after.is_empty() && !before.is_empty() {
            return Err(conflict(format!("no pool would take task {id} for {}", longer.max_runtime)));
        }
        check_budget(&longer, &after).map_err(TaskError::Refused)?;

        // An approval is for the whole new total, or small extensions would add up to any sum.
        let fresh = quote_at(&longer, &after);
        let quote = quote.map(|quote| grown(quote, &quote_at(&spec, &before), &fresh));
        let total = quote.as_ref().filter(|quote| quote.is_priced).unwrap_or(&fresh);
        let mut spend = Spend::of(&Owner { user, project: &view.project }, SpendKind::Task, &spec.name);
        spend.costs = costs_of(total, 1);
        spend.is_priced = total.is_priced;

        // A booking was approved when it was bought.
        let added_ms = limit_ms - spec.max_runtime.ms;
        if spec.job.booking.is_some() || added_ms == 0 {
            spend.user = None;
        }

        let run = task.as_ref().and_then(|task| self.bound_run(task, limit_ms));
        let highest = after.iter().max_by_key(|price| price.current_hour_micro);
        let added = highest.map(|price| {
            let until = Timestamp(now().0.saturating_add(added_ms));
            Commitment::hourly(&price.currency, price.current_hour_micro, now(), until)
        });

        // A task that waits is checked when its run starts.
        spend.commitments.extend(added.filter(|added| added.micro > 0 && run.is_some()));
        let expected = highest.map(|it| CostEstimate::total(&it.currency, price_of(it.current_hour_micro, added_ms)));

        Ok(PricedExtension {
            limit_ms,
            adds_time: added_ms > 0,
            can_continue: spec.job.checkpoint.is_some(),
            run,
            spend,
            task: id,
            user: user.to_owned(),
            quote,
            expected: CostEstimate::sum(expected),
        })
    }

    fn bound_run(&self, task: &TaskEntry, limit_ms: u64) -> Option<BoundRun> {
        let binding = task.custody.binding.as_ref()?;
        let offer = QuotedOffer {
            region: self.parts.members.region(binding.provider),
            pool: binding.target.pool.to_string(),
            hour_micro: binding.price_hour_micro,
            currency: binding.currency.to_string(),
            held_for_s: 0,
        };

        Some(BoundRun {
            fence: binding.fence,
            limit_ms: limit_ms.saturating_sub(task.custody.facts.history.used_ms),
            is_running: task.summary.state == TaskState::Running,
            offer,
        })
    }

    /// What an extension costs, and whether a hard limit or a missing approval would refuse it.
    pub async fn estimate_extension(&self, priced: &PricedExtension) -> EstimateView {
        EstimateView { expected: priced.expected.clone(), ..self.spending().estimate(&priced.spend).await }
    }

    /// Stores an extension with its task. `is_lengthened` is true if the provider has raised the bound run's limit.
    ///
    /// Returns false if the task was released, bound or interrupted after it was priced. The caller then begins again.
    pub async fn record_extension(&self, priced: &PricedExtension, is_lengthened: bool) -> Result<bool, ApiError> {
        let id = priced.task;
        if self.read_model().task(id).map_err(TaskError::from)?.is_none() {
            return Ok(self.extend_unreleased(priced).await?);
        }

        let run = priced.run.as_ref();
        let extension = TimeExtension {
            limit_ms: priced.limit_ms,
            quote: priced.quote.clone(),
            run: run.map(|run| ExtendedRun { fence: run.fence, limit_ms: is_lengthened.then_some(run.limit_ms) }),
            user: priced.user.clone(),
        };

        let deadline = Instant::now() + RECORD_TIMEOUT;
        loop {
            let TaskEntry { record, custody, .. } = self.find(id)?;
            if custody.facts.max_runtime_ms(&record.need) >= priced.limit_ms {
                return Ok(true);
            }
            let fence = custody.binding.as_ref().map(|binding| binding.fence);
            if custody.end.is_some() || fence != run.map(|run| run.fence) {
                return Ok(false);
            }

            let holder = custody.holder();
            if Instant::now() >= deadline {
                let holder = self.parts.members.region(holder);
                let why = format!("{holder} manages the task, and has not confirmed the extension");
                return Err(ApiError::new(Code::Unavailable, why).hint("Repeat the request with the same limit."));
            }

            let extension = extension.clone();
            self.parts.negotiation.update(move |machine, now| machine.extend_time(now, id, holder, extension)).await?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a majority of the task's custodians has its limit. Before that, one that adopts it has the old limit.
    pub async fn await_extension_copies(&self, id: TaskId) -> Result<(), ApiError> {
        let Some(task) = self.read_model().task(id).map_err(TaskError::from)? else { return Ok(()) };
        let revision = task.custody.revision;

        let deadline = Instant::now() + RECORD_TIMEOUT;
        while !self.parts.negotiation.inspect(move |machine| machine.custodian().is_committed(id, revision)).await? {
            if Instant::now() >= deadline {
                let why = format!(
                    "only this region has stored the new limit of task {id}, because its other custodians do not \
                     respond; if one of them takes the task over, the old limit holds"
                );
                return Err(ApiError::new(Code::Unavailable, why).hint("Repeat the request with the same limit."));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Extends a task that waits for other tasks or for its environment. Returns false if its release may have read the
    /// old limit.
    async fn extend_unreleased(&self, priced: &PricedExtension) -> Result<bool, TaskError> {
        let id = priced.task;
        let is_held_back = || {
            let state = self.deferred().read(id, |task| !task.is_released() && task.schedule.live().next().is_none());
            state == Some(true)
        };
        let Some(mut admission) = self.deferred_admission(id)?.filter(|_| is_held_back()) else { return Ok(false) };

        admission.max_runtime_ms = admission.max_runtime_ms.max(Some(priced.limit_ms));
        if let Some((stored, quote)) = admission.quote.as_mut().zip(priced.quote.clone()) {
            stored.raise_to(quote);
        }

        let records = self.store_of_records();
        ADMISSIONS.store(records, &id, &admission).await.map_err(|error| TaskError::Records(error.into()))?;
        Ok(is_held_back())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const HOUR_MS: u64 = 3_600_000;

    fn document(fields: Value) -> TaskDocument {
        let mut document = json!({ "name": "train", "command": ["train"], "max_runtime": "10h" });
        document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        stored_document(document.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn an_extension_adds_the_price_of_its_time_to_a_quote_that_was_raised() {
        let prices = [ListPrice::offered("CNY", 1_000_000, 0)];
        let before = quote_at(&document(json!({})), &prices);
        let after = quote_at(&document(json!({ "max_runtime": "20h" })), &prices);
        let raised = Quote { totals: [("CNY".to_owned(), 50_000_000)].into(), is_priced: true };

        assert_eq!(grown(raised.clone(), &before, &after).total_micro("CNY"), Some(62_000_000));
        assert_eq!(grown(raised.clone(), &after, &after), raised);
        assert_eq!(grown(Quote::default(), &before, &after), Quote::default());
    }

    #[test]
    fn a_limit_is_neither_lowered_nor_raised_beyond_the_deadline() {
        let spec = document(json!({ "deadline": "1d" }));

        assert!(check_limit(&spec, 9 * HOUR_MS).is_err());
        assert!(check_limit(&spec, 10 * HOUR_MS).is_ok());
        assert!(check_limit(&spec, 24 * HOUR_MS).is_ok());
        assert!(check_limit(&spec, 25 * HOUR_MS).is_err());
    }

    #[test]
    fn the_tasks_own_budget_must_pay_for_a_whole_run_in_some_pool() {
        let spec = document(json!({ "budget": { "amount_minor": 1_500, "currency": "CNY" } }));
        let [cheap, costly] = [1_000_000, 2_000_000].map(|hour_micro| ListPrice::offered("CNY", hour_micro, 0));

        assert!(check_budget(&spec, &[cheap, costly.clone()]).is_ok());
        assert_eq!(check_budget(&spec, &[costly]).unwrap_err().code, ReasonCode::BudgetExceeded);
    }
}
