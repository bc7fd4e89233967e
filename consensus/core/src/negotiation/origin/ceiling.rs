//! The holder's part in enforcing a task's quote: which runs start, which results are fetched, and raises.
//!
//! [`crate::negotiation::ceiling`] has the types, and the rule for runs that have started.

use super::Origin;
use super::task::{Phase, Task};
use crate::admission::Quote;
use crate::negotiation::ceiling::{CeilingChange, MINOR_MICRO, Shortfall, TaskSpending};
use crate::negotiation::charging::{ChargedRun, ChargingTerms, RunEnding};
use crate::negotiation::cost::{amount_in_words, price_of};
use crate::negotiation::decision::Ranked;
use crate::negotiation::document::read_document;
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::message::Attempt;
use crate::negotiation::negotiator::Negotiator;
use crate::negotiation::notice::Notice;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::task_price::{ListPrice, TaskPrice};
use consensus_base::time::Now;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;

/// Added to the score of an offer whose whole run the quote does not cover. It is above any score.
pub(super) const UNCOVERED_SCORE: u32 = 100_000;

/// What the holder remembers about the ceiling of the bound run. A restart may lose it.
#[derive(Debug, Clone, Copy, Default)]
pub struct CeilingWatch {
    /// The run may reach the ceiling, so billing must check it every second.
    pub is_close: bool,
    /// The run whose results are paid for. A fetch that has begun is not held again.
    fetching: Option<Fence>,
    /// A user has cancelled a task that a limit had stopped, while its results waited for their payment.
    pub(super) is_given_up: bool,
}

impl Task {
    /// What the task's runs will be charged in `currency`, if no more time is added to them.
    fn charged_micro(&self, currency: &str) -> u64 {
        let Some(TaskSpending { ended, open }) = self.ceiling.as_ref().map(|ceiling| &ceiling.spending) else {
            return 0;
        };
        let ended_micro = ended.get(currency).copied().unwrap_or(0);
        let Some(open) = open.as_ref().filter(|open| open.currency == currency) else { return ended_micro };

        // Billing learns of an interruption later, and of an overdue run's only once it is replaced.
        let is_interrupted = match self.charged_run(open.fence) {
            _ if self.overdue.is_some() => true,
            Some(run) => run.end.is_some_and(|(_, end)| end == RunEnding::Interrupted),
            None => self.bound().is_none() && self.displaced,
        };
        ended_micro.saturating_add(if is_interrupted { open.saved_micro } else { open.micro })
    }

    fn charged_run(&self, fence: Fence) -> Option<ChargedRun> {
        self.custody.facts.charged_run(fence).cloned()
    }

    /// What the quote leaves for another run. It is unlimited if the task's own budget is the lower limit.
    pub(super) fn quote_left_micro(&self, currency: &str) -> u64 {
        let Some(ceiling) = &self.ceiling else { return u64::MAX };
        if ceiling.yields_to(self.wishes.budget.as_ref()) {
            return u64::MAX;
        }
        ceiling.left_micro(currency, self.charged_micro(currency))
    }

    /// Whether the quote pays for a whole run at this price.
    pub(super) fn quote_covers(&self, currency: &str, price_hour_micro: u64) -> bool {
        price_of(price_hour_micro, self.time.total_ms()) <= self.quote_left_micro(currency)
    }

    /// Whether the quote lets a run at this price work and stop, and send its outputs.
    pub(super) fn quote_allows(&self, currency: &str, price_hour_micro: u64, egress_micro: u64) -> bool {
        // A task that was quoted as free would be stopped within its first minor unit.
        let is_free = self.ceiling.as_ref().is_some_and(|ceiling| ceiling.quote.total_micro(currency) == Some(0));
        let ms = if is_free { self.time.total_ms() } else { self.time.start_ms() };

        price_of(price_hour_micro, ms).saturating_add(egress_micro) <= self.quote_left_micro(currency)
    }

    /// Why the quote does not let a run at this price start. The task remembers that for its alert.
    pub(super) fn quote_objection(
        &mut self,
        currency: &str,
        price_hour_micro: u64,
        terms: Option<&ChargingTerms>,
    ) -> Option<Reason> {
        let egress_micro = terms.map_or(0, |terms| self.declared_egress_micro(terms));
        if self.quote_allows(currency, price_hour_micro, egress_micro) {
            return None;
        }

        // The amount stays the same while the task waits, although each region has another price.
        let ceiling = self.ceiling.as_ref()?;
        if let Some(known) = ceiling.shortfall.as_ref().filter(|known| known.run.is_none()) {
            return Some(Reason::new(ReasonCode::BudgetExceeded, known.detail.clone()));
        }

        let price = price_at(&read_document(&self.document).ok()?, currency, price_hour_micro, terms);
        let needed_micro = self.charged_micro(currency).saturating_add(price.total_micro);
        let cause =
            format!("leaves too little for a run that costs up to {}", amount_in_words(price.run_micro, currency));
        let shortfall = ceiling.shortfall(None, currency, needed_micro, &cause);

        let reason = Reason::new(ReasonCode::BudgetExceeded, shortfall.detail.clone());
        self.set_shortfall(Some(shortfall));

        // The task may have waited for its project's budget so far, which has the same code.
        self.shown.take_if(|code| *code == ReasonCode::BudgetExceeded);
        Some(reason)
    }

    /// Moves the regions in which the quote does not pay for a whole run behind the others.
    pub(super) fn prefer_covered(&self, candidates: &mut [Ranked]) {
        candidates.sort_by_cached_key(|it| !self.quote_covers(&it.currency, it.price_hour_micro));
    }

    /// Follows the run that was just bound. The first with a price sets the total of a task that had none. The caller
    /// persists the task.
    pub(super) fn begin_quoted(&mut self, currency: &str, price_hour_micro: u64, terms: Option<&ChargingTerms>) {
        self.set_shortfall(None);
        let Some(ceiling) = &mut self.ceiling else { return };

        let prices_egress = terms.is_some_and(|terms| terms.egress_gib_micro() > 0);
        if !ceiling.quote.is_priced
            && (price_hour_micro > 0 || prices_egress)
            && let Ok(task) = read_document(&self.document)
        {
            ceiling.quote = Quote::of(&[price_at(&task, currency, price_hour_micro, terms)]);
            self.store_ceiling();
        }

        let is_restart = self.custody.runs > 1 && price_hour_micro > 0;
        self.ceiling_watch.is_close = prices_egress || is_restart || !self.quote_covers(currency, price_hour_micro);
    }

    /// Adds to the ceiling what a longer time limit of the bound run is quoted. The caller persists the task.
    pub(super) fn extend_quote(&mut self, from_ms: u64, to_ms: u64) {
        let Some((binding, ceiling)) = self.custody.binding.as_ref().zip(self.ceiling.as_mut()) else { return };
        let Ok(mut task) = read_document(&self.document) else { return };

        let price = ListPrice::offered(&binding.currency, binding.price_hour_micro, 0);
        let [before, after] = [from_ms, to_ms].map(|ms| {
            task.max_runtime.ms = ms;
            TaskPrice::of(&task, &price).total_micro
        });
        if after > before {
            let total_micro = ceiling.quote.totals.entry(price.currency).or_default();
            *total_micro = total_micro.saturating_add(after - before);
            self.store_ceiling();
        }
    }

    /// Why the task lacks the money to start a run or to fetch results. Billing knows the warnings of open runs itself.
    pub(super) fn awaited_money(&self) -> Option<(TaskId, Shortfall)> {
        let ceiling = self.ceiling.as_ref()?;
        let shortfall = ceiling.shortfall.as_ref()?;

        let is_waiting = match self.phase {
            Phase::Ready | Phase::Waiting | Phase::Placing(_) => shortfall.run.is_none(),
            Phase::Collecting(..) => self.shown == Some(ReasonCode::BudgetExceeded),
            _ => false,
        };
        is_waiting.then(|| (ceiling.named, shortfall.clone()))
    }

    /// Whether billing must report the cost of the task's earlier runs although none is open.
    pub(super) fn awaits_spending(&self) -> bool {
        let is_priced = self.ceiling.as_ref().is_some_and(|it| it.quote.totals.values().any(|total| *total > 0));
        is_priced && self.custody.runs > 0 && self.bound().is_none()
    }

    /// The caller persists the task.
    fn set_shortfall(&mut self, shortfall: Option<Shortfall>) {
        if let Some(ceiling) = self.ceiling.as_mut().filter(|ceiling| ceiling.shortfall != shortfall) {
            ceiling.shortfall = shortfall;
            self.store_ceiling();
        }
    }

    fn store_ceiling(&mut self) {
        if let Some(ceiling) = &self.ceiling {
            self.custody.facts_mut().ceiling = Some((**ceiling).clone());
        }
    }

    /// The currency of the ended run's results, their price, and the part of that which no budget has reserved.
    fn result_cost(&self) -> Option<(String, u64, u64)> {
        let Phase::Collecting(bound, outcome) = &self.phase else { return None };
        let RunEnding::Collected { result_bytes } = RunEnding::from(&**outcome) else { return None };
        let ChargedRun { binding, terms, .. } = self.charged_run(bound.fence)?;

        let micro = terms.egress_micro(result_bytes.min(terms.egress_bytes_max()));
        let unreserved_micro = micro.saturating_sub(self.declared_egress_micro(&terms));
        Some((binding.currency.to_string(), micro, unreserved_micro))
    }
}

fn price_at(task: &TaskDocument, currency: &str, price_hour_micro: u64, terms: Option<&ChargingTerms>) -> TaskPrice {
    let egress_micro = terms.map_or(0, |terms| TaskPrice::egress_micro(task, terms));
    TaskPrice::of(task, &ListPrice::offered(currency, price_hour_micro, egress_micro))
}

impl Origin {
    /// The terms for egress in the latest offer of a pool, for a run with this much storage.
    pub(super) fn egress_terms(&self, member: MemberId, pool: &str, storage_bytes: u64) -> ChargingTerms {
        ChargingTerms::default().with_egress(self.egress_gib_micro(member, pool), storage_bytes)
    }

    /// Why the results of an ended run cannot be paid for. What was reserved for them always can.
    fn unpaid_results(&self, task: &Task, fence: Fence) -> Option<Shortfall> {
        let ceiling = task.ceiling.as_ref()?;
        let (currency, micro, unreserved_micro) = task.result_cost().filter(|(.., micro)| *micro >= MINOR_MICRO)?;
        let amount = amount_in_words(micro, &currency);

        let charged_micro = task.charged_micro(&currency);
        if micro > ceiling.left_micro(&currency, charged_micro) {
            // The margin covers the time that billing has yet to report.
            let needed_micro = charged_micro.saturating_add(charged_micro / 20).saturating_add(micro);
            let cause = format!("does not cover the egress of its results, {amount}, so they wait at the provider");
            return Some(ceiling.shortfall(Some(fence), &currency, needed_micro, &cause));
        }

        let project = &self.projects.all[task.charge.project];
        project.funds.get(&currency).filter(|left| **left < unreserved_micro)?;
        let detail = format!(
            "the budget or balance of project {} does not cover the egress of the results, {amount}, so they wait at \
            the provider until it is raised",
            project.name
        );
        Some(Shortfall { run: Some(fence), currency, needed_micro: None, detail })
    }

    /// Whether the results of an ended run may be fetched now. Otherwise the task waits, and its provider keeps them
    /// for as long as the lease is renewed.
    pub(super) fn pay_for_results(&mut self, now: Now, id: TaskId, out: &mut Outbox) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        let Some((fence, provider)) = task.bound().map(|bound| (bound.fence, bound.provider)) else { return false };
        if provider == self.me || task.ceiling_watch.fetching == Some(fence) {
            return true;
        }

        let unpaid = self.unpaid_results(task, fence);
        let Some(task) = self.tasks.get_mut(&id) else { return false };
        let state = task.state;
        let Some(shortfall) = unpaid else {
            task.ceiling_watch.fetching = Some(fence);
            task.set_shortfall(None);
            if task.shown.take_if(|code| *code == ReasonCode::BudgetExceeded).is_some() {
                let detail = "the results are paid for".to_owned();

                // As in `warn_of_funds`, an event in the provider's name clears the reason that the task shows.
                let actor = Actor::Provider(provider);
                task.record_event(now, actor, EventKind::Resumed, state, None, Some(provider), None, detail);
                out.persist(task.take_records());
            }
            return true;
        };

        // A user's cancellation gives the results up. If a limit has stopped the run, they wait for its owner.
        let reason = Reason::new(ReasonCode::BudgetExceeded, shortfall.detail.clone());
        let is_cancelled = task.custody.cancel.as_ref().is_some_and(|cancel| !cancel.by.is_budget);
        if is_cancelled || task.ceiling_watch.is_given_up {
            task.set_shortfall(None);
            let why = "its results were not fetched, because their egress would exceed its quote or a budget";
            self.lose(now, id, Reason::new(ReasonCode::BudgetExceeded, why), out);
            return false;
        }

        if let Some(bound) = task.bound_mut() {
            bound.repeat_at = now.mono.plus_ms(2 * self.config.resend_every_ms);
        }
        let needed = task.ceiling.as_ref().and_then(|ceiling| ceiling.shortfall.as_ref()).map(|it| it.needed_micro);
        if task.shown.replace(reason.code) != Some(reason.code) || needed < Some(shortfall.needed_micro) {
            task.set_shortfall(Some(shortfall));
            let actor = Actor::Origin(self.me);
            task.record_event(now, actor, EventKind::Waiting, state, Some(reason), None, None, String::new());
            out.persist(task.take_records());
        }

        // The wait may be long, and the run holds no capacity any more.
        self.charge(id, None);
        false
    }

    /// Applies a change from this node, or from the task's origin `from`.
    pub(crate) fn change_ceiling(
        &mut self,
        now: Now,
        from: MemberId,
        id: TaskId,
        change: CeilingChange,
        out: &mut Outbox,
    ) {
        let is_asked = |task: &Task| task.custody.origin == from && task.custody.end.is_none();
        let Some(task) = self.tasks.get_mut(&id).filter(|task| is_asked(task)) else { return };
        let bound_fence = if let Phase::Bound(bound) = &task.phase { Some(bound.fence) } else { None };

        match change {
            CeilingChange::Raise { currency, total_micro, user } => {
                self.raise(now, id, &currency, total_micro, user, out);
            }
            CeilingChange::Warn(shortfall) => {
                let Some(fence) = bound_fence.filter(|fence| shortfall.run == Some(*fence)) else { return };
                let detail = shortfall.detail.clone();
                task.set_shortfall(Some(shortfall));
                self.warn_of_funds(now, None, Attempt { task: id, fence }, Some(detail), out);
            }
            CeilingChange::Withdraw(fence) if bound_fence == Some(fence) => {
                task.set_shortfall(None);
                self.warn_of_funds(now, None, Attempt { task: id, fence }, None, out);
            }
            CeilingChange::Withdraw(_) => {}
        }
    }

    fn raise(&mut self, now: Now, id: TaskId, currency: &str, total_micro: u64, user: String, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(ceiling) = task.ceiling.as_mut().filter(|it| it.quote.total_micro(currency) < Some(total_micro))
        else {
            return;
        };

        ceiling.quote.is_priced = true;
        ceiling.quote.totals.insert(currency.to_owned(), total_micro);
        let was_short = ceiling.shortfall.take().is_some();
        task.store_ceiling();

        // If the raise is too small, the task shows its reason again, with the new amounts.
        let was_shown = was_short && task.shown.take_if(|code| *code == ReasonCode::BudgetExceeded).is_some();
        let kind = if was_shown { EventKind::Resumed } else { EventKind::Waiting };
        let detail = format!("{user} raised the task's quote to {}", amount_in_words(total_micro, currency));
        task.record_event(now, Actor::Principal(user), kind, task.state, None, None, None, detail);
        out.persist(task.take_records());

        let rank = task.rank();
        if was_short {
            self.wake_task(rank);
            self.pump(now, out);
        }
    }
}

impl Negotiator {
    /// Replaces what billing has counted for a task that this node holds.
    pub fn report_task_spending(&mut self, task: TaskId, spending: TaskSpending) {
        if let Some(ceiling) = self.origin.tasks.get_mut(&task).and_then(|task| task.ceiling.as_mut()) {
            ceiling.spending = spending;
        }
    }

    /// Changes the ceiling of one of this region's tasks. If `holder` has adopted it, the change may be lost.
    /// Repeating it is harmless.
    pub fn change_ceiling(&mut self, now: Now, task: TaskId, holder: MemberId, change: CeilingChange) {
        let me = self.me();
        if self.origin.has(task) {
            self.origin.change_ceiling(now, me, task, change, &mut self.out);
        } else if holder != me {
            self.out.notify(holder, Notice::Ceiling { task, change });
        }
        self.settle(now);
    }
}
