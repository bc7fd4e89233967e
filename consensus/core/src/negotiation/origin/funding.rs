//! Starts a run only if what is left of its task's quote and budget, and of its project's budgets, pays for it to stop.

use super::Origin;
use super::projects::Project;
use super::round::AskStatus;
use super::spending::keep_payable;
use super::task::{Phase, Task};
use crate::negotiation::charging::ChargingTerms;
use crate::negotiation::cost::{RunTime, amount_in_words, declared_result_bytes, price_of};
use crate::negotiation::decision::{Answer, Ranked};
use crate::negotiation::document::read_document;
use crate::negotiation::event::{Actor, EventKind};
use crate::negotiation::funds::HeldRuns;
use crate::negotiation::message::{Accepted, Attempt, Message};
use crate::negotiation::outbox::Outbox;
use crate::negotiation::ranking::rank::Ranking;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Budget;
use std::collections::BTreeMap;

/// What must pay for a task's next run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Payer<'a> {
    pub project: Option<&'a Project>,
    pub budget: Option<&'a Budget>,
    /// See [`crate::negotiation::Funds::spent_by_task`].
    pub spent: (u64, bool),
    pub time: RunTime,
    /// The most for the run's declared outputs. It is known once a provider has accepted.
    pub egress_micro: u64,
}

impl Payer<'_> {
    /// Whether anything limits it.
    pub fn is_limited(&self) -> bool {
        self.budget.is_some() || self.project.is_some_and(|project| project.allowance.is_some())
    }

    /// What must be left for a run to start.
    fn needed(&self, price_hour_micro: u64) -> u64 {
        price_of(price_hour_micro, self.time.start_ms()).saturating_add(self.egress_micro)
    }

    /// Why a run at this price can never start.
    pub fn refusal(&self, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        let over_budget = || {
            let most = price_of(price_hour_micro, self.time.total_ms()).saturating_add(self.egress_micro);

            // A free pool fits a budget in any currency.
            let budget = self.budget.filter(|_| most > 0)?;
            let other = (budget.currency != currency).then(|| format!("; the budget is in {}", budget.currency));
            (other.is_some() || most > budget.amount_minor.saturating_mul(10_000)).then(|| {
                let (most, other) = (amount_in_words(most, currency), other.unwrap_or_default());
                let detail =
                    format!("a run would cost up to {most} with its `max_runtime`, `grace_period` and egress{other}");
                Reason::new(ReasonCode::BudgetExceeded, detail)
            })
        };
        let any_price = price_hour_micro.max(self.egress_micro);
        let project = self.project.and_then(|project| project.budget_refusal(currency, any_price));
        project.or_else(over_budget).or_else(|| self.task_shortage(price_hour_micro).filter(|_| self.spent.1))
    }

    /// Why a run at this price cannot start with the money that is left now.
    pub fn shortage(&self, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        let needed = self.needed(price_hour_micro);
        let of_project = self.project.and_then(|project| {
            let left = project.funds.get(currency).filter(|left| **left < needed)?;
            Some(self.too_little(&format!("budget or balance of project {}", project.name), *left, needed, currency))
        });
        of_project.or_else(|| self.task_shortage(price_hour_micro))
    }

    /// Either of the two.
    pub fn objection(&self, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        self.refusal(currency, price_hour_micro).or_else(|| self.shortage(currency, price_hour_micro))
    }

    fn task_shortage(&self, price_hour_micro: u64) -> Option<Reason> {
        let (budget, needed) = (self.budget?, self.needed(price_hour_micro));
        let left = budget.amount_minor.saturating_mul(10_000).saturating_sub(self.spent.0);
        (left < needed).then(|| self.too_little("budget of the task", left, needed, &budget.currency))
    }

    /// Names the larger part of what is needed as the cause.
    fn too_little(&self, what: &str, left: u64, needed: u64, currency: &str) -> Reason {
        let cause = if self.egress_micro > needed / 2 {
            "for the egress of outputs as large as its `storage`; lower that, or raise the budget"
        } else {
            "given its `grace_period`"
        };

        let [left, needed] = [left, needed].map(|micro| amount_in_words(micro, currency));
        let detail = format!("the {what} leaves {left}, and a run needs {needed} to start, {cause}");
        Reason::new(ReasonCode::BudgetExceeded, detail)
    }
}

impl Task {
    pub(super) fn payer<'a>(&'a self, project: &'a Project) -> Payer<'a> {
        Payer {
            project: Some(project),
            budget: self.wishes.budget.as_ref(),
            spent: self.spent,
            time: self.time,
            egress_micro: 0,
        }
    }

    /// What the task's declared outputs cost to leave a provider with these terms.
    pub(super) fn declared_egress_micro(&self, terms: &ChargingTerms) -> u64 {
        if terms.egress_gib_micro() == 0 {
            return 0;
        }

        let declared_bytes = read_document(&self.document).map_or(u64::MAX, |task| declared_result_bytes(&task));
        terms.egress_micro(declared_bytes.min(terms.egress_bytes_max()))
    }
}

impl Origin {
    pub(crate) fn set_funds(
        &mut self,
        projects: BTreeMap<String, BTreeMap<String, u64>>,
        spent_by_task: BTreeMap<TaskId, (u64, bool)>,
    ) {
        self.projects.all.iter_mut().for_each(|project| project.funds.clear());
        for (name, funds) in projects {
            let id = self.projects.intern(&name);
            self.projects.all[id].funds = funds;
        }
        for (id, spent) in spent_by_task {
            self.tasks.get_mut(&id).into_iter().for_each(|task| task.spent = spent);
        }
    }

    /// Drops the targets that the money left now does not cover. If none remains, returns why the task must wait.
    pub(super) fn keep_funded(&mut self, id: TaskId, ranking: &mut Ranking) -> Option<Reason> {
        let task = self.tasks.get_mut(&id).filter(|task| task.booking().is_none())?;

        let payer = task.payer(&self.projects.all[task.charge.project]);
        if payer.is_limited() || self.grants.may_limit(self.me, task) {
            let shortage = |currency: &str, price: u64| {
                payer.shortage(currency, price).or_else(|| self.grants.shortage(self.me, task, currency, price, 0))
            };
            let best = ranking.candidates.first().and_then(|best| shortage(&best.currency, best.price_hour_micro));
            keep_payable((&self.directory, &task.need, task.features), ranking, shortage);
            if ranking.candidates.is_empty() {
                return Some(best.unwrap_or_else(|| ReasonCode::BudgetExceeded.into()));
            }
        }

        let is_over_quote = |it: &&Ranked| !task.quote_allows(&it.currency, it.price_hour_micro, 0);
        let cheapest = ranking.candidates.iter().filter(is_over_quote).min_by_key(|it| it.price_hour_micro)?.clone();
        keep_payable((&self.directory, &task.need, task.features), ranking, |currency, price| {
            let why = || Reason::new(ReasonCode::BudgetExceeded, "the task's quote leaves too little for this price");
            (!task.quote_allows(currency, price, 0)).then(why)
        });
        if !ranking.candidates.is_empty() {
            return None;
        }

        let pool = &cheapest.targets.first()?.pool;
        let egress = self.egress_terms(cheapest.member, pool, cheapest.quantity.storage_bytes);
        self.tasks.get_mut(&id)?.quote_objection(&cheapest.currency, cheapest.price_hour_micro, Some(&egress))
    }

    /// Deducts an accepted run from its project's funds. If they no longer cover it, because other tasks were placed
    /// meanwhile, releases it and returns false.
    pub(super) fn take_funds(
        &mut self,
        now: Now,
        from: MemberId,
        accepted: &Accepted,
        terms: Option<&ChargingTerms>,
        out: &mut Outbox,
    ) -> bool {
        let Some(task) = self.tasks.get_mut(&accepted.task) else { return false };
        let egress_micro = terms.map_or(0, |terms| task.declared_egress_micro(terms));
        let (project, price) = (&mut self.projects.all[task.charge.project], accepted.price_hour_micro);
        let payer = Payer { egress_micro, ..task.payer(project) };
        let needed = payer.needed(price);
        let for_egress = || payer.refusal(&accepted.currency, price).filter(|_| egress_micro > 0);
        let ungranted = || self.grants.shortage(self.me, task, &accepted.currency, price, egress_micro);
        let over_budget = payer.shortage(&accepted.currency, price).or_else(for_egress).or_else(ungranted);
        let Some(reason) = over_budget.or_else(|| task.quote_objection(&accepted.currency, price, terms)) else {
            if let Some(left) = project.funds.get_mut(accepted.currency.as_str()) {
                *left -= needed;
            }
            return true;
        };
        out.send(from, Message::Release(Attempt { task: accepted.task, fence: accepted.fence }));
        let Phase::Placing(round) = &mut task.phase else { return false };
        if let Some(asked) = round.asked.get_mut(&from) {
            asked.status = AskStatus::Declined;
        }
        round.note(from, Answer::Declined(reason));
        self.advance(now, accepted.task, out);
        false
    }

    pub(crate) fn held_runs(&self, now: Now) -> HeldRuns {
        let mut held = HeldRuns { fixed_grants: self.grants.fixed_by_project(), ..HeldRuns::default() };
        for task in self.tasks.values() {
            let is_budgeted = task.wishes.budget.is_some() && task.custody.runs > 0;
            held.budgeted.extend((is_budgeted || task.awaits_spending()).then(|| task.id()));
            held.unpaid.extend(task.awaited_money().map(|(named, shortfall)| (task.id(), named, shortfall)));

            let Some(bound) = task.bound() else { continue };
            let is_reachable = bound.provider == self.me
                || self.directory.get(bound.provider).is_some_and(|region| region.rtt_ms.is_some());
            let is_frozen = matches!(task.shown, Some(ReasonCode::PeerUnreachable | ReasonCode::AdapterDown));
            let is_renewed = bound.silent_since.is_none() && !is_frozen;
            let has_started = matches!(task.phase, Phase::Bound(_)) && bound.started && bound.acknowledged;
            let is_running = has_started && is_reachable && is_renewed && bound.lease_until > now.mono;
            held.is_running.insert(Attempt { task: task.id(), fence: bound.fence }, is_running);
        }
        held
    }

    pub(crate) fn holds_budgeted_task(&self) -> bool {
        self.tasks.values().any(|task| task.wishes.budget.is_some() || task.ceiling_watch.is_close)
    }

    /// Shows or withdraws the warning of a run's provider or, without `from`, of this node.
    pub(crate) fn warn_of_funds(
        &mut self,
        now: Now,
        from: Option<MemberId>,
        run: Attempt,
        warning: Option<String>,
        out: &mut Outbox,
    ) {
        let Some(task) = self.tasks.get_mut(&run.task) else { return };
        let Phase::Bound(bound) = &task.phase else { return };
        let provider = bound.provider;
        if !bound.started || !task.is_bound_to(from.unwrap_or(provider), &run) || task.is_stopping() {
            return;
        }
        let (kind, actor, reason, detail) = match (warning, task.shown) {
            (Some(text), None) => {
                let actor = from.map_or(Actor::Origin(self.me), Actor::Provider);
                (EventKind::Waiting, actor, Some(Reason::new(ReasonCode::BudgetExceeded, text)), "")
            }
            (None, Some(ReasonCode::BudgetExceeded)) => {
                (EventKind::Resumed, Actor::Provider(provider), None, "the run is paid for again")
            }
            _ => return,
        };
        task.shown = reason.as_ref().map(|reason| reason.code);
        task.record_event(now, actor, kind, task.state, reason, Some(provider), None, detail.to_owned());
        out.persist(task.take_records());
    }
}
