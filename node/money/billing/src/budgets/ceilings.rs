//! Holds tasks to their quotes: counts what each has cost, warns its owner, and names the tasks that must stop.
//!
//! Nearly every task has a quote, so a check reads nothing from disk for a run that the quote covers. That is safe
//! because a ceiling only rises: the cached one is read again before anything is done about it.

use super::enforce::CHECK_EVERY;
use super::snapshot::{Snapshot, TaskTerms};
use super::{Budgets, StoredBudgets};
use crate::inbox::now;
use crate::service::{Accounts, internal};
use consensus_base::time::Timestamp;
use consensus_billing::estimate::{Activity, RunCost};
use consensus_billing::run::Run;
use consensus_core::admission::TaskOwner;
use consensus_core::negotiation::ceiling::{
    Ceiling, CeilingChange, OpenSpending, RunOutlook, Shortfall, TaskSpending, Verdict,
};
use cpi::ids::{MemberId, TaskId};
use cpi::run::RunId;
use node_alerts::{Fault, TASKS_MAX};
use node_api::alerts::AffectedTask;
use node_api::problem::ApiError;
use node_tasks::negotiation::TaskEntry;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the cost of a task's earlier runs is read again, since a late receipt or a correction can change it.
const EARLIER_EVERY_MS: u64 = 60_000;
/// How often a warning is repeated. It may have been lost, or replaced by another reason of the task.
const WARN_EVERY_MS: u64 = 10_000;
/// The most tasks and arrays that have an alert at once. The others still show their reason.
const ALERTS_MAX: usize = 100;
const NEXT_STEP: &str = "Raise the limit as the summary describes, or cancel the task. `causeway task retry` continues \
    a task that was stopped, with a new quote.";

/// A task's ceiling, and what its ended runs count against it.
#[derive(Clone)]
pub(super) struct QuotedTerms {
    ceiling: Ceiling,
    owner: TaskOwner,
    holder: MemberId,
    /// By currency, in millionths.
    ended: BTreeMap<String, u64>,
    /// The time that those amounts pay for.
    ended_ms: u64,
    /// The task's runs without a final receipt when this was read, each with whether it was bound.
    open: Vec<(RunId, bool)>,
    read_at: Timestamp,
}

/// What the last check did about quotes.
#[derive(Default)]
pub(super) struct CeilingState {
    /// The runs that show a warning, and when it was last sent.
    warned: BTreeMap<RunId, Timestamp>,
    /// Whether any run could outlast its quote.
    pub is_close: bool,
}

fn keys(open: &[&RunCost]) -> Vec<(RunId, bool)> {
    open.iter().map(|run| (run.run, run.is_bound)).collect()
}

impl QuotedTerms {
    fn spending(&self, bound: Option<&RunCost>) -> TaskSpending {
        let open = bound.map(|run| OpenSpending {
            fence: run.run.fence,
            currency: run.currency.to_string(),
            micro: run.checked_micro,
            saved_micro: run.saved_micro,
        });
        TaskSpending { ended: self.ended.clone(), open }
    }
}

impl TaskTerms {
    /// What the task's quote requires of its open `run`.
    fn verdict(&self, run: &RunCost, now: Timestamp) -> Verdict {
        let Some(quoted) = self.quoted.as_ref().filter(|it| !it.ceiling.yields_to(self.budget.as_ref())) else {
            return Verdict::Covered;
        };
        let stop_ms = match run.activity {
            _ if self.cancelled_at.is_some() => return Verdict::Covered,
            Activity::Staging | Activity::Running => self.stop_ms(run, now),
            // It may be frozen or over, so only what it has already cost stops it.
            Activity::Unknown => 0,
            _ => return Verdict::Covered,
        };

        let ended_micro = quoted.ended.get(run.currency.as_str()).copied().unwrap_or(0);
        let outlook = RunOutlook {
            fence: run.run.fence,
            currency: run.currency.as_str(),
            price_hour_micro: run.price_hour_micro,
            spent_micro: ended_micro.saturating_add(run.checked_micro),
            paid_ms: quoted.ended_ms.saturating_add(run.running_ms),
            left_ms: run.left_ms,
            stop_ms,
            egress_micro: self.egress_micro(run),
        };
        quoted.ceiling.check(self.time, &outlook)
    }

    /// Whether what was read about the task's quote must be read again. `open` are its runs without a final receipt.
    pub(super) fn is_quote_stale(&self, open: &[&RunCost], now: Timestamp) -> bool {
        let Some(quoted) = &self.quoted else { return false };

        let is_old = !quoted.ended.is_empty() && now.0.abs_diff(quoted.read_at.0) >= EARLIER_EVERY_MS;
        let needs_action = |run: &&RunCost| matches!(self.verdict(run, now), Verdict::Warn(_) | Verdict::Stop);
        is_old || quoted.open != keys(open) || open.iter().any(needs_action)
    }
}

impl Accounts {
    /// The owner of a task, if it was submitted here. Blocks.
    fn task_owner(&self, task: TaskId) -> Result<Option<TaskOwner>, ApiError> {
        let entry = self.store.tasks.task(task).map_err(internal)?.filter(|entry| entry.custody.origin == self.me);
        Ok(entry.map(|entry| entry.record.admission.owner.clone()))
    }

    /// Reads the ceiling of a task, if it has one. `open` are its runs without a final receipt. Blocks.
    pub(super) fn quoted_terms(&self, entry: &TaskEntry, open: &[&RunCost]) -> Result<Option<QuotedTerms>, ApiError> {
        let task = entry.record.task;
        let facts = self.store.tasks.records().task_facts(task).map_err(internal)?;
        let admission = &entry.record.admission;
        let Some(ceiling) = Ceiling::of(task, admission, &facts) else { return Ok(None) };

        let mut terms = QuotedTerms {
            ceiling,
            owner: admission.owner.clone(),
            holder: entry.custody.holder(),
            ended: BTreeMap::new(),
            ended_ms: 0,
            open: keys(open),
            read_at: now(),
        };
        let bound = open.iter().find(|run| run.is_bound).map(|run| run.run);
        if entry.custody.runs <= 1 && bound.is_some() {
            return Ok(Some(terms));
        }

        for ((run, _), row) in self.runs_of(task).map_err(internal)? {
            let Run::Purchase(purchase) = row else { continue };
            let Some(award) = purchase.award.as_ref().filter(|_| Some(run) != bound) else { continue };

            let due = purchase.due(terms.read_at);
            let sum = terms.ended.entry(award.terms.currency.to_string()).or_default();
            *sum = sum.saturating_add(due.micro);
            terms.ended_ms = terms.ended_ms.saturating_add(due.ms);
        }
        Ok(Some(terms))
    }
}

impl Budgets {
    /// Reports the tasks' spending to placement, and shows warnings and alerts. Returns the tasks whose quotes leave
    /// only enough for their runs to stop, each with the quote's title.
    pub(super) async fn check_ceilings(
        &self,
        stored: &mut StoredBudgets,
        snapshot: &Snapshot,
    ) -> Result<Vec<(TaskId, String)>, ApiError> {
        let StoredBudgets { tasks, ceilings, .. } = stored;
        let mut warned_before = std::mem::take(ceilings).warned;

        let mut bound = BTreeMap::new();
        let mut stopped = Vec::new();
        let mut changes = Vec::new();
        let mut short = snapshot.unpaid.clone();
        for run in snapshot.runs.iter().filter(|run| run.is_bound) {
            let id = run.run.task;
            let Some(task) = tasks.get(&id) else { continue };
            let Some(quoted) = &task.quoted else { continue };
            bound.insert(id, run);

            let verdict = task.verdict(run, snapshot.at);
            let warned_at = warned_before.remove(&run.run);
            ceilings.is_close |= verdict != Verdict::Covered;
            match verdict {
                Verdict::Stop => {
                    let total = quoted.ceiling.in_words(run.currency.as_str());
                    stopped.push((id, format!("the task (its quote of {total})")));
                }
                Verdict::Warn(shortfall) => {
                    short.push((id, quoted.ceiling.named, shortfall.clone()));

                    // A task shows no warning before its run has started.
                    let recent = warned_at.filter(|at| snapshot.at.0.abs_diff(at.0) < WARN_EVERY_MS);
                    if recent.is_none() {
                        changes.push((id, quoted.holder, CeilingChange::Warn(shortfall)));
                    }
                    let is_shown = run.activity != Activity::Staging;
                    let sent_at = recent.unwrap_or(if is_shown { snapshot.at } else { Timestamp(0) });
                    ceilings.warned.insert(run.run, sent_at);
                }
                _ if warned_at.is_some() => changes.push((id, quoted.holder, CeilingChange::Withdraw(run.run.fence))),
                _ => {}
            }
        }

        let spending =
            |(id, task): (&TaskId, &TaskTerms)| Some((*id, task.quoted.as_ref()?.spending(bound.get(id).copied())));
        let reports: Vec<(TaskId, TaskSpending)> = tasks.iter().filter_map(spending).collect();
        if !reports.is_empty() {
            let apply = self.negotiation.update(move |machine, now| {
                for (task, spending) in reports {
                    machine.report_task_spending(task, spending);
                }
                for (task, holder, change) in changes {
                    machine.change_ceiling(now, task, holder, change);
                }
            });
            apply.await?;
        }

        let faults = self.shortfall_faults(tasks, short).await?;
        self.alerts.observe("quote_too_low", (Duration::ZERO, Duration::ZERO), CHECK_EVERY, faults);
        Ok(stopped)
    }

    /// One fault for each task or array in `short`, which has each task with the one that alerts name.
    async fn shortfall_faults(
        &self,
        tasks: &BTreeMap<TaskId, TaskTerms>,
        short: Vec<(TaskId, TaskId, Shortfall)>,
    ) -> Result<Vec<Fault>, ApiError> {
        let mut groups = BTreeMap::<TaskId, Vec<(TaskId, Shortfall)>>::new();
        for (task, named, shortfall) in short {
            groups.entry(named).or_default().push((task, shortfall));
        }

        let mut faults = Vec::new();
        for (named, group) in groups.into_iter().take(ALERTS_MAX) {
            let Some((task, shortfall)) = group.iter().max_by_key(|(_, it)| it.needed_micro).cloned() else { continue };
            let owner = match tasks.get(&task).and_then(|terms| terms.quoted.as_ref()) {
                Some(quoted) => Some(quoted.owner.clone()),
                None => self.accounts.clone().query(move |accounts| accounts.task_owner(task)).await?,
            };

            // Another region's task that this node has adopted has no owner here.
            let Some(owner) = owner else { continue };
            let affected = group.iter().take(TASKS_MAX).map(|(task, _)| AffectedTask::new(*task, None)).collect();
            let fault = Fault::new(&named.to_string(), shortfall.detail, NEXT_STEP, affected);
            faults.push(fault.closing_promptly().owned_by(&owner.project, Some(&owner.user)));
        }
        Ok(faults)
    }
}
