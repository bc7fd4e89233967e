//! Checks budgets once a second: raises alerts, restricts placement and cancels tasks.
//!
//! Runs are stopped when the checked spending, with the commitments and what the running ones cost while they stop,
//! reaches a hard budget. A project's prepaid balance acts as one more hard budget.

use super::snapshot::{Snapshot, TaskTerms};
use super::{Budgets, StoredBudgets, TALLIES};
use crate::rows;
use consensus_billing::budget::{Budget, Enforcement};
use consensus_billing::commitment::total;
use consensus_billing::estimate::{Activity, RunCost};
use consensus_billing::money::{MICRO_MAX, Money, decimal};
use consensus_billing::prepaid::Holder;
use consensus_billing::spending::Spending;
use consensus_core::negotiation::grant::HardLimit;
use consensus_core::negotiation::{Allowance, BUDGET_PRINCIPAL, Funds, Input, Negotiator};
use cpi::ids::TaskId;
use node_alerts::{Fault, NewAlert};
use node_api::problem::ApiError;
use node_api::spending::amount_in_words;
use node_telemetry::background::Ticks;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

pub(super) const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The interval while nothing is limited. The tallies must go on, for a budget that is set later.
const TALLY_EVERY: Duration = Duration::from_secs(5);
/// How often the tallies are stored while the same runs go on.
const STORE_EVERY_MS: u64 = 10_000;

/// Amounts in millionths, by project and currency.
type ByProject = BTreeMap<String, BTreeMap<String, u64>>;

fn threshold_alert(budget: &Budget, percent: u8, spending: &Spending) -> NewAlert {
    let (title, spent) = (budget.title(spending), decimal(budget.spent(spending).into()));
    let (kind, effect) = match (percent, budget.is_hard) {
        (100, true) => ("budget_used_up", "Its runs are being stopped, and new ones do not start."),
        (100, false) => ("budget_used_up", "The budget is soft, so its work continues."),
        (_, true) => ("budget_warning", "Its runs are stopped in time for their grace periods to fit."),
        (_, false) => ("budget_warning", "The budget is soft, so it stops nothing."),
    };
    let rest =
        if budget.reached(spending) < percent { ", and the rest committed or kept for its runs to stop" } else { "" };
    NewAlert {
        kind,
        subject: format!("{title} {percent}"),
        summary: format!("{percent} % of the budget of {title} is reached: {spent} spent{rest}"),
        next_step: format!("{effect} See `causeway receipt list --project {}`, or raise the budget.", budget.project),
        ..NewAlert::default()
    }
}

fn currency_alert(project: &str, currency: &str) -> NewAlert {
    let currency = currency.escape_debug();
    NewAlert {
        kind: "budget_currency",
        subject: format!("{project} {currency}"),
        summary: format!("project {project} has a hard budget, but runs in {currency}, for which it has none"),
        next_step: format!(
            "These runs continue until a hard budget is used up. Set one in {currency}, or cancel them."
        ),
        ..NewAlert::default()
    }
}

/// A project's budget or balance.
struct Limit {
    budget: Budget,
    /// Names it after "budget of".
    title: String,
    /// What it leaves for new runs, before the claims of open ones.
    left_micro: u64,
}

impl Limit {
    /// What the project's tasks share, if it is hard.
    fn for_grants(&self) -> Option<HardLimit> {
        self.budget.is_hard.then(|| HardLimit {
            title: self.title.clone(),
            project: self.budget.project.clone(),
            array: None,
            currency: self.budget.limit.currency().to_string(),
            left_micro: self.left_micro,
        })
    }

    /// Warns a project a day before its storage and machines exceed a hard limit, and for as long as they do.
    fn uncovered_rent(&self, snapshot: &Snapshot) -> Option<Fault> {
        let Budget { project, limit, is_hard, .. } = &self.budget;
        if !is_hard || self.left_micro > 0 {
            return None;
        }

        let micro = snapshot.committed.daily_rent(project, limit.currency());
        (micro > 0).then(|| {
            let daily = amount_in_words(micro, limit.currency().as_str());
            let summary = format!(
                "storage and machines cost {daily} a day, and the budget of {} covers no further day",
                self.title
            );
            let next_step =
                "They are kept, and charged beyond the limit, at which rented machines are stopped. Raise it, or delete \
                and release what you do not need.";
            Fault::new(&self.title, summary, next_step, Vec::new()).owned_by(project, None)
        })
    }
}

/// All limits, sorted by project. `spending` includes the commitments.
fn limits(stored: &StoredBudgets, spending: &Spending) -> Vec<Limit> {
    let budgets = stored.budgets.values().map(|budget| {
        let left_micro = budget.limit.micro().saturating_sub(budget.spent(spending));
        Limit { budget: budget.clone(), title: budget.title(spending), left_micro }
    });
    let balances = stored.prepaid.limits().filter_map(|((holder, currency), status)| {
        let Holder::Project(project) = holder else { return None };
        let micro = spending.of(project, currency, None).saturating_add_signed(status.usable_micro).min(MICRO_MAX);
        let limit = Money::new(micro.into(), currency.clone()).ok()?;
        let budget = Budget { project: project.clone(), limit, is_monthly: false, is_hard: true, alerted: (None, 0) };
        let title = format!("project {project} (its prepaid balance in {currency}; see `causeway balance list`)");
        Some(Limit { budget, title, left_micro: status.available_micro.max(0).unsigned_abs() })
    });
    let mut all: Vec<Limit> = budgets.chain(balances).collect();
    all.sort_by(|a, b| a.budget.project.cmp(&b.budget.project));
    all
}

/// Those who have spent all of a hard limit, with its currency.
fn exhausted(stored: &StoredBudgets, snapshot: &Snapshot) -> BTreeSet<(Holder, String)> {
    let budgets = stored.budgets.values().filter(|it| it.is_hard && it.spent(&snapshot.spending) >= it.limit.micro());
    let budgets = budgets.map(|budget| (Holder::Project(budget.project.clone()), budget.limit.currency().to_string()));

    // What is available already lacks the commitments.
    let balances = stored
        .prepaid
        .limits()
        .filter(|(key, status)| status.available_micro.saturating_add_unsigned(total(snapshot.committed.of(key))) <= 0);
    budgets.chain(balances.map(|((holder, currency), _)| (holder.clone(), currency.to_string()))).collect()
}

/// The spending without what may yet turn out to be free. An alert cannot be taken back, so thresholds use this.
fn certain_spending(snapshot: &Snapshot) -> Spending {
    let mut spending = snapshot.spending.clone();
    for run in &snapshot.runs {
        spending.leave_out(&run.project, &run.currency, run.doubtful_micro);
    }
    spending
}

fn title_of(limits: &[Limit], budget: &Budget) -> String {
    limits.iter().find(|limit| limit.budget == *budget).map(|limit| limit.title.clone()).unwrap_or_default()
}

/// The title of a budget that stops a run. Without the run's reserve for egress, its spending would look too low for that.
fn with_egress(title: String, egress_micro: u64, currency: &str) -> String {
    match egress_micro {
        0 => title,
        micro => format!("{title} less {} {currency} reserved for egress", decimal(micro.into())),
    }
}

/// The effect of the limits on each project that has a hard one.
fn enforcements<'a>(limits: &'a [Limit], spending: &Spending) -> BTreeMap<&'a str, Enforcement<'a>> {
    let all: Vec<&Budget> = limits.iter().map(|limit| &limit.budget).collect();
    let projects = all.chunk_by(|a, b| a.project == b.project);
    projects.filter_map(|budgets| Some((budgets[0].project.as_str(), Enforcement::of(budgets, spending)?))).collect()
}

/// What is left of the hard limits, which were made from `figure`, after the holds that `held` adds to it.
fn left(limits: &[Limit], figure: &Spending, held: &Spending) -> ByProject {
    let mut funds = ByProject::new();
    for Limit { budget, left_micro, .. } in limits.iter().filter(|limit| limit.budget.is_hard) {
        let held_micro = budget.spent(held).saturating_sub(budget.spent(figure));
        let project = funds.entry(budget.project.clone()).or_default();
        let left = project.entry(budget.limit.currency().to_string()).or_insert(u64::MAX);
        *left = left_micro.saturating_sub(held_micro).min(*left);
    }
    funds
}

impl StoredBudgets {
    /// The projects that have a budget or a prepaid account.
    fn watched_projects(&self) -> BTreeSet<String> {
        let accounts = self.prepaid.keys().into_iter();
        let prepaid = accounts.filter_map(|key| if let Holder::Project(name) = key.0 { Some(name) } else { None });
        self.budgets.values().map(|budget| budget.project.clone()).chain(prepaid).collect()
    }

    /// The runs of `snapshot` with the terms of their tasks.
    pub(super) fn runs<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = (&'a RunCost, &'a TaskTerms)> {
        snapshot.runs.iter().filter_map(|run| Some((run, self.tasks.get(&run.run.task)?)))
    }

    /// `spending`, with what the runs that have this activity cost while they stop.
    fn with_stops(&self, snapshot: &Snapshot, mut spending: Spending, activity: Activity) -> Spending {
        for (run, task) in self.runs(snapshot).filter(|(run, _)| run.activity == activity) {
            spending.commit(&run.project, &run.currency, task.stop_micro(run, snapshot.at));
        }
        spending
    }

    /// What new runs may use.
    fn funds_at(&self, snapshot: &Snapshot, projects: ByProject) -> Funds {
        let mut funds = Funds {
            projects,
            buyers: self.prepaid.buyer_funds(Some(snapshot), |key| total(&self.held(key))),
            ..Default::default()
        };
        let budgeted = self.tasks.iter().filter(|(_, task)| task.budget.is_some());
        funds.spent_by_task = budgeted.map(|(id, task)| (*id, (task.spent_micro, true))).collect();
        for (run, task) in self.runs(snapshot) {
            let project = funds.projects.get_mut(run.project.as_str());
            if let Some(left) = project.and_then(|project| project.get_mut(run.currency.as_str())) {
                *left = left.saturating_sub(task.claim_micro(run, snapshot.at));
            }
            if let Some((_, is_final)) = funds.spent_by_task.get_mut(&run.run.task) {
                *is_final &= run.activity == Activity::Ended;
            }
        }
        funds
    }

    /// The tasks whose own budgets leave only enough for their runs to stop, each with the budget's title.
    fn used_up_task_budgets(&self, snapshot: &Snapshot) -> Vec<(TaskId, String)> {
        let used_up = self.runs(snapshot).filter_map(|(run, task)| {
            let stop_micro = match run.activity {
                Activity::Staging | Activity::Running => task.stop_micro(run, snapshot.at),
                Activity::Unknown => 0,
                _ => return None,
            };
            let budget = task.budget.as_ref()?;
            let limit = i128::from(budget.amount_minor) * 10_000;
            let is_used_up = i128::from(task.spent_micro) + i128::from(stop_micro) > limit;
            let title = || format!("the task ({} {})", decimal(limit), budget.currency);
            is_used_up.then(|| (run.run.task, with_egress(title(), task.egress_micro(run), run.currency.as_str())))
        });
        used_up.collect()
    }

    /// Stores the tallies of the runs that anything limits.
    async fn store_tallies(&mut self, snapshot: &Snapshot) -> Result<(), ApiError> {
        let is_limited = |run: &RunCost, task: &TaskTerms| {
            task.budget.is_some() || self.allowances.contains_key(run.project.as_str())
        };
        let limited = self.runs(snapshot).filter(|(run, task)| is_limited(run, task));
        let runs: Vec<_> = limited.map(|(run, _)| (run.run, run.activity == Activity::Ended)).collect();
        let (stored, at) = &self.stored_tallies;
        if *stored != runs || !runs.is_empty() && snapshot.at.0.abs_diff(at.0) >= STORE_EVERY_MS {
            let rows: Vec<_> =
                runs.iter().filter_map(|(run, _)| Some((*run, self.estimates.tallies.get(run)?.clone()))).collect();
            TALLIES.store(&self.records, "all", &rows).await.map_err(rows::unstored)?;
            self.stored_tallies = (runs, snapshot.at);
        }
        Ok(())
    }
}

impl Budgets {
    /// Checks the budgets until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let (mut ticks, mut due) = (Ticks::new(CHECK_EVERY, &stop), Instant::now());
        let checks = async {
            while ticks.next().await {
                if due <= Instant::now() || self.has_limits().await {
                    due = Instant::now() + TALLY_EVERY;
                    self.check().await;
                }
            }
        };
        stop.run_until_cancelled(checks).await;
    }

    /// Whether there is a budget, a balance or a nearly reached quote to enforce, or a commitment to follow. In doubt there is.
    async fn has_limits(&self) -> bool {
        let mut stored = self.stored.lock().await;
        let is_committed = stored.booked.is_stale() || stored.posted.as_ref().is_some_and(|all| !all.is_empty());
        let has_stored = is_committed
            || stored.ceilings.is_close
            || stored.has_funds
            || !stored.budgets.is_empty()
            || !stored.prepaid.keys().is_empty();
        drop(stored);
        has_stored
            || self.has_budgeted_array().await
            || self.negotiation.inspect(Negotiator::holds_budgeted_task).await.unwrap_or(true)
    }

    pub(super) async fn check(&self) {
        let mut stored = self.stored.lock().await;
        let snapshot = self.next_snapshot(&mut stored).await.ok();
        if let Err(error) = self.enforce(&mut stored, snapshot).await {
            tracing::warn!(error = error.detail, "failed to enforce budgets; will retry");
        }
    }

    /// Cancels each task in the name of a budget. Repeating it changes nothing.
    async fn cancel(&self, tasks: Vec<(TaskId, String)>) -> Result<(), ApiError> {
        for (task, title) in tasks {
            rows::feed(&self.negotiation, Input::Cancel { task, principal: format!("{BUDGET_PRINCIPAL}{title}") })
                .await?;
        }
        Ok(())
    }

    /// Acts on all budgets and balances. If spending is unknown, whoever has a hard limit starts nothing.
    pub(super) async fn enforce(&self, stored: &mut StoredBudgets, snapshot: Option<Snapshot>) -> Result<(), ApiError> {
        let Some(mut snapshot) = snapshot else {
            let (allowances, funds) = (stored.unchecked(), stored.funds());
            self.fund(stored, funds).await?;
            return self.allow(stored, allowances).await;
        };
        self.update(stored, &mut snapshot).await?;
        self.act(stored, &snapshot).await
    }

    /// Brings the estimates, the tasks' terms and the accounts up to `snapshot`.
    pub(super) async fn update(&self, stored: &mut StoredBudgets, snapshot: &mut Snapshot) -> Result<(), ApiError> {
        stored.estimates = std::mem::take(&mut snapshot.estimates);
        stored.tasks = self.task_terms(snapshot, std::mem::take(&mut stored.tasks), stored.watched_projects()).await?;
        self.check_accounts(stored, snapshot).await
    }

    /// Restricts placement, stops runs and raises alerts. Call [`Self::update`] first.
    pub(super) async fn act(&self, stored: &mut StoredBudgets, snapshot: &Snapshot) -> Result<(), ApiError> {
        let spending = &snapshot.spending;
        let figure = &snapshot.committed.figure;
        let limits = limits(stored, figure);

        let committed = stored.with_stops(snapshot, figure.clone(), Activity::Running);
        // A run that has not started loses no work, so it gives way first.
        let with_staging = stored.with_stops(snapshot, committed.clone(), Activity::Staging);
        let [now, overdrawn, running, staging] =
            [spending, figure, &committed, &with_staging].map(|it| enforcements(&limits, it));

        let (mut stopped, mut uncovered) = (stored.used_up_task_budgets(snapshot), BTreeSet::new());
        for run in snapshot.runs.iter().filter(|run| run.activity != Activity::Ended) {
            let projects = match run.activity {
                // Its time is free, as on a booking, so stopping it saves only the egress of its streams.
                _ if run.price_hour_micro == 0 && run.checked_micro == 0 => continue,
                _ if run.price_hour_micro == 0 => &overdrawn,
                Activity::Staging => &staging,
                _ => &running,
            };
            let Some(enforcement) = projects.get(run.project.as_str()) else { continue };
            if let Some(budget) = enforcement.stops(&run.currency) {
                let egress_micro = stored.tasks.get(&run.run.task).map_or(0, |task| task.egress_micro(run));
                stopped
                    .push((run.run.task, with_egress(title_of(&limits, budget), egress_micro, run.currency.as_str())));
            } else if !enforcement.covers(&run.currency) {
                uncovered.insert((run.project.to_string(), run.currency.to_string()));
            }
        }

        let title = |budget: &Budget| title_of(&limits, budget);
        let allowances = now.iter().map(|(name, it)| ((*name).to_owned(), it.allowance_titled(name, title))).collect();
        // Restrict placement first, so that no waiting task takes the place of a stopped one.
        let left = left(&limits, figure, &stored.with_holds(snapshot));
        self.negotiation.set_funds(left.clone());
        let funds = stored.funds_at(snapshot, left);
        self.fund(stored, funds).await?;
        self.allow(stored, allowances).await?;
        self.cancel(stopped).await?;
        self.cancel(self.check_ceilings(stored, snapshot).await?).await?;
        self.update_grants(stored, snapshot, limits.iter().filter_map(Limit::for_grants).collect()).await?;
        for (project, currency) in uncovered.difference(&stored.uncovered) {
            self.alerts.raise(currency_alert(project, currency));
        }
        stored.uncovered = uncovered;
        stored.exhausted = exhausted(stored, snapshot);

        let faults = limits.iter().filter_map(|limit| limit.uncovered_rent(snapshot)).collect();
        self.alerts.observe("rent_uncovered", (Duration::ZERO, Duration::ZERO), CHECK_EVERY, faults);

        let certain = certain_spending(snapshot);
        for (key, budget) in &mut stored.budgets {
            let stops_runs = budget.is_hard && budget.reached(&committed) == 100;
            let reached = budget.take_alerts(if stops_runs { &committed } else { &certain });
            reached.iter().for_each(|percent| self.alerts.raise(threshold_alert(budget, *percent, spending)));
            if !reached.is_empty() {
                super::BUDGETS.store(&stored.records, key, budget).await.map_err(rows::unstored)?;
            }
        }
        stored.store_tallies(snapshot).await?;
        self.post_commitments(stored, snapshot).await?;
        self.redeem_vouchers(stored, snapshot).await
    }

    async fn fund(&self, stored: &mut StoredBudgets, funds: Funds) -> Result<(), ApiError> {
        let has_funds = funds != Funds::default();
        if has_funds || stored.has_funds {
            self.negotiation.update(move |machine, _| machine.set_funds(funds)).await?;
        }
        stored.has_funds = has_funds;
        Ok(())
    }

    /// Passes the allowances that have changed to the negotiator.
    async fn allow(&self, stored: &mut StoredBudgets, new: BTreeMap<String, Allowance>) -> Result<(), ApiError> {
        let old = &stored.allowances;
        let changed: BTreeSet<&String> =
            old.keys().chain(new.keys()).filter(|it| old.get(*it) != new.get(*it)).collect();
        if changed.is_empty() {
            return Ok(());
        }
        for project in changed {
            rows::feed(&self.negotiation, Input::Allowance(project.clone(), new.get(project).cloned())).await?;
        }
        stored.allowances = new;
        // Submissions use another queue, so wait until the negotiator has handled these inputs.
        Ok(self.negotiation.inspect(|_| ()).await?)
    }
}
