//! Gathers what one check acts on: the checked spending, the commitments, the open runs, and the trade with buyers that have an account.

use super::Budgets;
use super::ceilings::QuotedTerms;
use super::committed::Committed;
use super::prepaid::Key;
use crate::bookings::committed::Booked;
use crate::inbox::now;
use crate::service::{Accounts, internal};
use consensus_base::time::Timestamp;
use consensus_billing::estimate::{Activity, Estimates, RunCost};
use consensus_billing::prepaid::{Holder, Position};
use consensus_billing::spending::Spending;
use consensus_billing::store::ReadError;
use consensus_core::negotiation::ceiling::Shortfall;
use consensus_core::negotiation::{ChargingTerms, RunTime, declared_result_bytes, price_of, read_document};
use cpi::ids::TaskId;
use cpi::task::Budget;
use node_api::problem::ApiError;
use node_tasks::spending::build_paid_by;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All money at one instant.
pub(super) struct Snapshot {
    pub at: Timestamp,
    /// The estimates after this check.
    pub estimates: Estimates,
    /// Without what could not be checked.
    pub spending: Spending,
    pub committed: Committed,
    pub runs: Vec<RunCost>,
    pub positions: BTreeMap<Key, Position>,
    /// The held tasks that have had a run, and have a budget or else wait under a quote.
    pub budgeted: Vec<TaskId>,
    /// The held tasks that wait for money, each with the task that alerts name.
    pub unpaid: Vec<(TaskId, TaskId, Shortfall)>,
    /// What tasks that are out of this node's reach may still spend, by project and currency.
    pub fixed_grants: BTreeMap<(String, String), u64>,
}

/// What a task's document says about its cost.
#[derive(Clone, Default)]
pub(super) struct TaskTerms {
    pub time: RunTime,
    pub budget: Option<Budget>,
    /// The build of its environment, if that shares the budget.
    build: Option<TaskId>,
    /// When it was cancelled.
    pub cancelled_at: Option<Timestamp>,
    /// Present if it has a quote.
    pub quoted: Option<QuotedTerms>,
    /// With a budget: the checked cost of its runs, and the cost of `build`.
    pub spent_micro: u64,
    /// The size of its declared outputs. It is read only if a run's egress has a price.
    result_bytes: Option<u64>,
}

impl TaskTerms {
    /// The time that `run` still needs to stop.
    pub fn stop_ms(&self, run: &RunCost, now: Timestamp) -> u64 {
        let elapsed_ms = self.cancelled_at.map_or(0, |at| now.0.saturating_sub(at.0));
        self.time.stop_ms.saturating_sub(elapsed_ms).min(run.left_ms)
    }

    /// For how long a cancelled task should have been over. Its machine has probably died, which makes this time free.
    pub fn overdue_ms(&self, now: Timestamp) -> u64 {
        self.cancelled_at.map_or(0, |at| now.0.saturating_sub(at.0).saturating_sub(self.time.stop_ms))
    }

    /// The most for the declared outputs of `run`.
    pub fn egress_micro(&self, run: &RunCost) -> u64 {
        let terms = ChargingTerms::default().with_egress(run.egress_gib_micro, self.result_bytes.unwrap_or(u64::MAX));
        terms.egress_micro_max().min(run.egress_micro)
    }

    /// The price of the time to stop, and the most for the run's outputs.
    pub fn stop_micro(&self, run: &RunCost, now: Timestamp) -> u64 {
        price_of(run.price_hour_micro, self.stop_ms(run, now)).saturating_add(self.egress_micro(run))
    }

    /// What new runs must leave for `run`. In doubt they wait, so this includes its unchecked cost.
    pub fn claim_micro(&self, run: &RunCost, now: Timestamp) -> u64 {
        let ms =
            if self.cancelled_at.is_some() { self.stop_ms(run, now) } else { self.time.start_ms().min(run.left_ms) };
        // The estimate of a run that goes on keeps the time in which it was frozen, which no receipt will ever cover.
        let doubt_micro = if run.activity == Activity::Running { 0 } else { run.unchecked_micro };
        let doubt_micro = doubt_micro.saturating_sub(price_of(run.price_hour_micro, self.overdue_ms(now)));

        price_of(run.price_hour_micro, ms).saturating_add(doubt_micro).saturating_add(self.egress_micro(run))
    }
}

impl Accounts {
    /// Brings the terms of `task` up to date. `open` are its runs without a final receipt. Blocks.
    fn task_terms(&self, task: TaskId, known: Option<TaskTerms>, open: &[&RunCost]) -> Result<TaskTerms, ApiError> {
        let Some(entry) = self.store.tasks.task(task).map_err(internal)? else { return Ok(TaskTerms::default()) };
        let is_new = known.is_none();
        let mut terms = known.unwrap_or_else(|| TaskTerms {
            time: entry.record.admission.needs.run_time(&entry.record.need),
            budget: entry.record.read().ok().and_then(|(spec, _)| spec.budget),
            ..TaskTerms::default()
        });
        if is_new && terms.budget.is_some() {
            let records = self.store.tasks.records();
            terms.build = build_paid_by(records, task, &entry.record.principal, &entry.record.document);
        }

        let limit_ms = entry.custody.facts.max_runtime_ms(&entry.record.need);
        let is_extended = terms.time.limit_ms != limit_ms;
        terms.time.limit_ms = limit_ms;

        terms.cancelled_at = entry.custody.cancel.as_ref().map(|cancel| cancel.at);
        if terms.result_bytes.is_none() && open.iter().any(|run| run.egress_micro > 0) {
            terms.result_bytes = read_document(&entry.record.document).ok().map(|task| declared_result_bytes(&task));
        }
        if is_new || is_extended || terms.is_quote_stale(open, now()) {
            terms.quoted = self.quoted_terms(&entry, open)?;
        }
        if let Some(budget) = &terms.budget {
            terms.spent_micro = open.iter().map(|run| run.checked_micro).fold(0, u64::saturating_add);
            if entry.custody.runs as usize > open.len() {
                let others = self.cost_without(task, &budget.currency, |run| open.iter().any(|it| it.run == run))?;
                terms.spent_micro = terms.spent_micro.saturating_add(others);
            }
            if let Some(build) = terms.build {
                let build_micro = self.cost_without(build, &budget.currency, |_| false)?;
                terms.spent_micro = terms.spent_micro.saturating_add(build_micro);
            }
        }
        Ok(terms)
    }
}

impl Budgets {
    /// Continues `estimates`, and reads the trade with the regions among `accounts`. The further time of the `overdue`
    /// tasks counts only once a receipt has it.
    pub(super) async fn snapshot(
        &self,
        mut estimates: Estimates,
        accounts: Vec<Key>,
        booked: Arc<Booked>,
        overdue: BTreeSet<TaskId>,
    ) -> Result<Snapshot, ApiError> {
        // If placement is too busy to respond, no run is confirmed.
        let mut held = self.negotiation.update(|machine, now| machine.held_runs(now)).await.unwrap_or_default();
        for (run, is_running) in &mut held.is_running {
            *is_running &= !overdue.contains(&run.task);
        }

        let read = self.accounts.read(move |billing| {
            let (at, mut positions) = (now(), BTreeMap::new());
            let (spending, runs) = estimates.check(billing, at, &held.is_running)?;
            for key in accounts {
                if let (Holder::Region(buyer), currency) = &key {
                    positions.insert(key.clone(), billing.position(*buyer, currency, at)?);
                }
            }
            let committed = Committed::gather(billing, &booked, &spending, &positions, at)?;
            Ok::<_, ReadError>(Snapshot {
                at,
                estimates,
                spending,
                committed,
                runs,
                positions,
                budgeted: held.budgeted,
                unpaid: held.unpaid,
                fixed_grants: held.fixed_grants,
            })
        });
        read.await?.map_err(internal)
    }

    /// The terms of the tasks in `snapshot`. `known` saves reading their documents again, and is brought up to date only
    /// for the tasks that have a budget, belong to one of `projects`, or may have reached their quote.
    pub(super) async fn task_terms(
        &self,
        snapshot: &Snapshot,
        mut known: BTreeMap<TaskId, TaskTerms>,
        projects: BTreeSet<String>,
    ) -> Result<BTreeMap<TaskId, TaskTerms>, ApiError> {
        if snapshot.runs.is_empty() && snapshot.budgeted.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (runs, budgeted) = (snapshot.runs.clone(), snapshot.budgeted.clone());
        let query = self.accounts.clone().query(move |accounts| {
            let mut tasks: BTreeMap<TaskId, Vec<&RunCost>> = budgeted.into_iter().map(|id| (id, Vec::new())).collect();
            runs.iter().for_each(|run| tasks.entry(run.run.task).or_default().push(run));
            // A task that cannot be read must not keep the other budgets from being enforced.
            let terms = |(id, open): (TaskId, Vec<&RunCost>)| {
                let is_watched = open.first().is_some_and(|run| projects.contains(run.project.as_str()));
                match known.remove(&id) {
                    Some(terms) if terms.budget.is_none() && !is_watched && !terms.is_quote_stale(&open, now()) => {
                        Some((id, terms))
                    }
                    known => Some((id, accounts.task_terms(id, known, &open).ok()?)),
                }
            };
            Ok(tasks.into_iter().filter_map(terms).collect())
        });
        query.await
    }
}
