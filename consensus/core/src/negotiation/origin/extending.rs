//! The holder's part in giving a task more time. The price stays that of the award.
//!
//! For a task, the origin prices and checks the added time, has the provider extend its lease, and then calls
//! `extend_time`. The new `max_runtime` is a replicated fact, and holds for all later runs. If the provider cannot
//! lengthen the bound run, a task with a checkpoint continues after it, as it does after a pool's time limit.
//!
//! A workspace extends only its current run. The node calls `check_task_extension`, has the provider extend its lease,
//! and then calls `extend_task`.

use super::Origin;
use super::funding::Payer;
use super::task::Phase;
use crate::admission::Quote;
use crate::negotiation::cost::{RunTime, amount_in_words, price_of};
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use consensus_base::time::Now;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;
use serde::{Deserialize, Serialize};

/// A longer `max_runtime` for a task. All amounts are absolute, so applying it twice changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeExtension {
    pub limit_ms: u64,
    /// The quote that pays for the longer time.
    pub quote: Option<Quote>,
    /// The run that was bound when this was priced. If the task's binding has changed since, it is ignored.
    pub run: Option<ExtendedRun>,
    pub user: String,
}

/// What an extension means for the bound run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedRun {
    pub fence: Fence,
    /// The run's new limit. `None` if its provider did not lengthen it.
    pub limit_ms: Option<u64>,
}

impl Origin {
    /// Applies an extension from this node, or from the task's origin `from`.
    pub(crate) fn extend(&mut self, now: Now, from: MemberId, id: TaskId, extension: TimeExtension, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let TimeExtension { limit_ms, quote, run, user } = extension;

        // The offers of a round are for the old time. The origin repeats its request until the round is over.
        let is_open = task.custody.end.is_none() && !matches!(task.phase, Phase::Placing(_));
        let is_same_run = task.custody.binding.as_ref().map(|binding| binding.fence) == run.map(|run| run.fence);
        if task.custody.origin != from || !is_open || !is_same_run || limit_ms <= task.need.max_runtime_ms {
            return;
        }

        task.set_max_runtime(limit_ms);
        let facts = task.custody.facts_mut();
        facts.extended_ms = Some(limit_ms);
        if let Some(ExtendedRun { fence, limit_ms: Some(run_limit_ms) }) = run {
            facts.raised_limit = Some((fence, run_limit_ms));
        }
        if let Some((ceiling, quote)) = task.ceiling.as_mut().zip(quote) {
            ceiling.quote.raise_to(quote);
            facts.ceiling = Some((**ceiling).clone());
        }

        let continues = run.is_some_and(|run| run.limit_ms.is_none());
        let effect = if continues { "; it continues from its checkpoint when this run reaches its limit" } else { "" };
        let detail = format!("{user} extended the task's time limit to {}{effect}", DurationText { ms: limit_ms });
        task.record_event(now, Actor::Principal(user), EventKind::Waiting, task.state, None, None, None, detail);
        out.persist(task.take_records());
    }
}

impl Negotiator {
    /// Extends one of this region's tasks. The caller repeats this until the task's record shows the new limit, because
    /// it is lost during a round of placement, and may be lost on its way to `holder`.
    pub fn extend_time(&mut self, now: Now, task: TaskId, holder: MemberId, extension: TimeExtension) {
        let me = self.me();
        if self.origin.has(task) {
            self.origin.extend(now, me, task, extension, &mut self.out);
        } else if holder != me {
            self.out.notify(holder, Notice::Extend { task, extension });
        }
        self.settle(now);
    }

    /// Checks that the budgets of a task and its project pay for its run to last `limit_ms`.
    pub fn check_task_extension(&self, run: Attempt, limit_ms: u64) -> Result<(), Reason> {
        let ended = || Reason::new(ReasonCode::Fenced, "the run is ending");
        let task = self.origin.tasks.get(&run.task).filter(|task| !task.is_stopping()).ok_or_else(ended)?;
        let binding = task.custody.binding.as_ref().filter(|binding| binding.fence == run.fence).ok_or_else(ended)?;
        if task.booking().is_some() {
            return Ok(());
        }

        let project = &self.origin.projects.all[task.charge.project];
        let payer = Payer { time: RunTime { limit_ms, ..task.time }, ..task.payer(project) };
        if let Some(reason) = payer.refusal(&binding.currency, binding.price_hour_micro) {
            return Err(reason);
        }

        let raised = task.custody.facts.raised_limit_ms(run.fence);
        let added_ms = limit_ms.saturating_sub(raised.unwrap_or(task.time.limit_ms));
        let needed = price_of(binding.price_hour_micro, added_ms);
        let Some(left) = project.funds.get(binding.currency.as_str()).filter(|left| **left < needed) else {
            return Ok(());
        };

        let [left, needed] = [*left, needed].map(|micro| amount_in_words(micro, &binding.currency));
        let detail =
            format!("the budget or balance of project {} leaves {left}, and the time costs {needed}", project.name);
        Err(Reason::new(ReasonCode::BudgetExceeded, detail))
    }

    /// Records that the provider has raised the time limit of `run`, as `user` asked.
    pub fn extend_task(&mut self, now: Now, run: Attempt, limit_ms: u64, user: &str) {
        let Some(task) = self.origin.tasks.get_mut(&run.task) else { return };
        let Phase::Bound(bound) = &task.phase else { return };
        if bound.fence != run.fence {
            return;
        }

        let provider = bound.provider;
        let detail = format!("{user} raised the run's time limit to {}", DurationText { ms: limit_ms });
        let raised = task.custody.facts.raised_limit_ms(run.fence);
        task.extend_quote(raised.unwrap_or(task.time.limit_ms), limit_ms);
        task.custody.facts_mut().raised_limit = Some((run.fence, limit_ms));
        task.record_event(
            now,
            Actor::Provider(provider),
            EventKind::Waiting,
            task.state,
            None,
            Some(provider),
            None,
            detail,
        );

        self.out.persist(task.take_records());
        self.settle(now);
    }
}
