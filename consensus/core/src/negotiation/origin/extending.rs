//! The origin's part in raising the time limit of a run that has started.
//!
//! The node calls `check_task_extension`, then has the provider extend its lease, then calls `extend_task`. The new limit
//! holds for this run only. The price stays that of the award, and the task's quote grows by that of the added time.

use super::funding::Payer;
use super::task::Phase;
use crate::negotiation::cost::{RunTime, amount_in_words, price_of};
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use consensus_base::time::Now;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::DurationText;

impl Negotiator {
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
