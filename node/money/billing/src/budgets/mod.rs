//! The budget service: stores projects' budgets and reports their use. `enforce` acts on them and on the
//! `prepaid` accounts, `ceilings` on tasks' quotes, `arrays` counts arrays' budgets, `grants` passes the limits on to the tasks,
//! and `reserve` admits new commitments. All of them read the figure in `committed`.

mod arrays;
mod ceilings;
mod committed;
mod enforce;
mod grants;
pub(crate) mod prepaid;
mod reserve;
pub(crate) mod routes;
mod snapshot;

use crate::approvals::Approvals;
use crate::bookings::committed::BookedCache;
use crate::rows;
use crate::service::{Accounts, internal};
use crate::store::failed;
use consensus_base::time::Timestamp;
use consensus_billing::budget::Budget;
use consensus_billing::estimate::{Estimates, Tally};
use consensus_billing::prepaid::Holder;
use consensus_billing::spending::Spending;
use consensus_billing::store::ReadError;
use consensus_core::negotiation::{self, Allowance, Funds};
use consensus_store::Records;
use cpi::ids::TaskId;
use cpi::run::RunId;
use node_alerts::Alerts;
use node_api::billing::budgets::BudgetView;
use node_api::problem::{ApiError, Code};
use node_http::authenticate::Authority;
use node_http::precondition::Precondition;
use node_storage::{Table, tables};
use node_tasks::negotiation::NegotiationHandle;
use node_tasks::spending::SpendingGate;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Mutex;

const BUDGETS: Table<String, Budget> = Table::bincode::<1>(tables::TARIFFS_AND_BUDGETS).under(b"budget/");
/// One row. Without it, a run's time before a restart counts only with its next receipt.
const TALLIES: Table<String, Vec<(RunId, Tally)>> = Table::versioned::<1>(tables::CHECKED_RUNS).skipping_damaged();
/// Maximum number of budgets of one project.
const BUDGETS_MAX: usize = 32;

fn span_name(is_monthly: bool) -> &'static str {
    if is_monthly { "month" } else { "total" }
}

/// The key of a budget. No project's name contains a slash, so a project's keys are adjacent.
fn key_of(budget: &Budget) -> String {
    format!("{}/{}/{}", budget.project, budget.limit.currency(), span_name(budget.is_monthly))
}

/// The budgets, and what was last done about them. They are read before placement starts.
pub struct StoredBudgets {
    budgets: BTreeMap<String, Budget>,
    /// The allowances last passed to the negotiator, by project.
    allowances: BTreeMap<String, Allowance>,
    /// The projects and currencies with open runs that no budget covers. An alert was raised for each.
    uncovered: BTreeSet<(String, String)>,
    /// Those who have spent all of a hard budget or of a prepaid balance, with its currency.
    exhausted: BTreeSet<(Holder, String)>,
    prepaid: prepaid::Prepaid,
    estimates: Estimates,
    /// The runs whose tallies were last stored, each with whether it had ended, and when.
    stored_tallies: (Vec<(RunId, bool)>, Timestamp),
    /// The tasks of the last check.
    tasks: BTreeMap<TaskId, snapshot::TaskTerms>,
    ceilings: ceilings::CeilingState,
    /// Whether the negotiator has any funds.
    has_funds: bool,
    booked: BookedCache,
    holds: Vec<reserve::Hold>,
    /// The commitments that were last posted to the ledger since the start.
    posted: Option<Vec<(RunId, u64)>>,
    approvals: crate::approvals::StoredApprovals,
    records: Records,
}

impl StoredBudgets {
    /// Reads the budgets.
    pub fn load(records: &Records) -> Result<Self, ReadError> {
        let budgets = BUDGETS.rows(records).collect::<Result<_, _>>().map_err(failed)?;
        let tallies = TALLIES.rows(records).values().collect::<Result<Vec<_>, _>>().map_err(failed)?.concat();
        let stored_tallies = (tallies.iter().map(|(run, _)| (*run, false)).collect(), Timestamp(0));
        let (estimates, prepaid) = (Estimates::new(tallies.into_iter().collect()), prepaid::Prepaid::load(records)?);
        let ((allowances, uncovered, tasks), records) = (Default::default(), records.clone());
        let mut stored = Self {
            budgets,
            allowances,
            uncovered,
            exhausted: BTreeSet::new(),
            prepaid,
            estimates,
            stored_tallies,
            tasks,
            ceilings: ceilings::CeilingState::default(),
            has_funds: true,
            booked: BookedCache::new(&records),
            holds: Vec::new(),
            posted: None,
            approvals: crate::approvals::StoredApprovals::load(&records).map_err(failed)?,
            records,
        };
        stored.allowances = stored.unchecked();
        Ok(stored)
    }

    /// The negotiator's initial settings. Projects with a hard budget wait for its first check.
    pub fn settings(&self) -> Vec<negotiation::Input> {
        let allowances = self.allowances.clone().into_iter();
        allowances.map(|(project, allowance)| negotiation::Input::Allowance(project, Some(allowance))).collect()
    }

    /// The negotiator's initial funds. Buyers with a credit limit wait for its first check.
    pub fn funds(&self) -> Funds {
        Funds { buyers: self.prepaid.buyer_funds(None, |_| 0), ..Default::default() }
    }

    /// The allowances while spending is unknown.
    fn unchecked(&self) -> BTreeMap<String, Allowance> {
        let closed = |project: &String| {
            let detail =
                format!("the hard budget or balance of project {project} cannot be checked until billing is running");
            (project.clone(), Allowance { currencies: Vec::new(), detail })
        };
        let prepaid =
            self.prepaid.limited().filter_map(|key| if let Holder::Project(name) = &key.0 { Some(name) } else { None });
        self.budgets.values().filter(|budget| budget.is_hard).map(|it| &it.project).chain(prepaid).map(closed).collect()
    }
}

/// The service behind the budget routes. Cheap to clone.
#[derive(Clone)]
pub struct Budgets {
    /// Locked during a change or a check, so that the disk and the negotiator see them in the same order.
    stored: Arc<Mutex<StoredBudgets>>,
    accounts: Accounts,
    negotiation: NegotiationHandle,
    authority: Arc<dyn Authority>,
    alerts: Alerts,
    pub(crate) approvals: Approvals,
}

/// `claimed` is the figure of `snapshot`, with what open runs and requests claim.
fn view(budget: &Budget, snapshot: &snapshot::Snapshot, claimed: &Spending) -> BudgetView {
    let spending = &snapshot.spending;
    let state = match budget.reached(&snapshot.committed.figure) {
        100 => "used_up",
        80 => "warning",
        _ => "ok",
    };

    let in_all = |figure: &Spending| figure.of(&budget.project, budget.limit.currency(), None);
    let spent_micro = budget.spent(spending);
    let committed_micro = budget.spent(claimed).saturating_sub(spent_micro);
    BudgetView {
        project: budget.project.clone(),
        currency: budget.limit.currency().to_string(),
        span: span_name(budget.is_monthly).to_owned(),
        month: budget.month(spending).map(|month| month.to_string()),
        hard: budget.is_hard,
        limit_micro: budget.limit.micro(),
        spent_micro,
        state: state.to_owned(),
        committed_micro,
        available_micro: budget.limit.micro().saturating_sub(budget.spent(claimed)),
        later_micro: in_all(claimed).saturating_sub(in_all(spending)).saturating_sub(committed_micro),
        time_zone: snapshot.committed.calendar.0.iana_name().filter(|_| budget.is_monthly).map(str::to_owned),
    }
}

fn name_of(budget: &Budget) -> String {
    let span = if budget.is_monthly { "monthly" } else { "total" };
    format!("{span} budget in {} for project {}", budget.limit.currency(), rows::quoted(&budget.project))
}

fn absent(budget: &Budget) -> ApiError {
    ApiError::not_found(name_of(budget)).hint("`causeway budget list` shows the budgets.")
}

impl Budgets {
    /// Creates the service, and checks the budgets once. The negotiator must have started with the settings of `stored`.
    pub async fn open(
        mut stored: StoredBudgets,
        accounts: &Accounts,
        negotiation: &NegotiationHandle,
        authority: Arc<dyn Authority>,
        alerts: &Alerts,
    ) -> Self {
        let (accounts, negotiation, alerts) = (accounts.clone(), negotiation.clone(), alerts.clone());
        let is_awaited = !stored.allowances.is_empty() || !stored.prepaid.keys().is_empty();
        let approvals = Approvals::new(std::mem::take(&mut stored.approvals), &stored.records, &alerts);
        let stored = Arc::new(Mutex::new(stored));
        let budgets = Self { stored, accounts, negotiation, authority, alerts, approvals };
        if is_awaited {
            budgets.check().await;
        }
        budgets
    }

    async fn next_snapshot(&self, stored: &mut StoredBudgets) -> Result<snapshot::Snapshot, ApiError> {
        let accounts = stored.prepaid.keys();
        self.snapshot_with(stored, accounts).await
    }

    async fn snapshot_with(
        &self,
        stored: &mut StoredBudgets,
        accounts: Vec<prepaid::Key>,
    ) -> Result<snapshot::Snapshot, ApiError> {
        // A hold ends after its purchase is on disk, so in this order no commitment is missed.
        stored.holds.retain(reserve::Hold::is_alive);
        let booked = stored.booked.get(&stored.records, self.accounts.me).map_err(internal)?;

        let at = crate::inbox::now();
        let overdue = stored.tasks.iter().filter(|(_, task)| task.overdue_ms(at) > 0).map(|(id, _)| *id).collect();
        self.snapshot(stored.estimates.clone(), accounts, booked, overdue).await
    }

    /// Lets the features spend through this service, for as long as the result lives.
    pub fn open_gate(&self) -> Arc<dyn SpendingGate> {
        let gate: Arc<dyn SpendingGate> = Arc::new(self.clone());
        self.negotiation.spend_through(&gate);
        gate
    }

    /// Those who had spent all of a hard budget or of a prepaid balance at the last check, with its currency. Money
    /// that is only committed does not count.
    pub async fn exhausted(&self) -> BTreeSet<(Holder, String)> {
        self.stored.lock().await.exhausted.clone()
    }

    pub(crate) fn require_project(&self, project: &str) -> Result<(), ApiError> {
        let absent = || ApiError::not_found(format!("project {}", rows::quoted(project)));
        if self.authority.has_project(project) {
            Ok(())
        } else {
            Err(absent().hint("`causeway project list` shows the names."))
        }
    }

    /// The budgets that `is_wanted` accepts.
    async fn list(&self, is_wanted: impl Fn(&Budget) -> bool) -> Result<Vec<BudgetView>, ApiError> {
        let mut stored = self.stored.lock().await;
        let budgets: Vec<Budget> = stored.budgets.values().filter(|it| is_wanted(it)).cloned().collect();
        if budgets.is_empty() {
            return Ok(Vec::new());
        }

        let snapshot = self.snapshot_with(&mut stored, Vec::new()).await?;
        let claimed = stored.claimed(&snapshot);
        Ok(budgets.iter().map(|budget| view(budget, &snapshot, &claimed)).collect())
    }

    /// Stores a budget. It is enforced when this returns.
    async fn set(self, mut budget: Budget, precondition: Precondition) -> Result<BudgetView, ApiError> {
        self.require_project(&budget.project)?;
        let mut stored = self.stored.lock().await;
        let key = key_of(&budget);
        precondition.check(stored.budgets.contains_key(&key), || format!("the {}", name_of(&budget)))?;

        let snapshot = self.next_snapshot(&mut stored).await?;
        let spending = &snapshot.spending;
        match stored.budgets.get(&key) {
            // A threshold that the new limit is below again alerts again; the others do not.
            Some(old) => budget.alerted = (old.alerted.0, old.alerted.1.min(budget.reached(spending))),
            None if stored.budgets.values().filter(|other| other.project == budget.project).count() >= BUDGETS_MAX => {
                return Err(ApiError::new(Code::Invalid, format!("a project has at most {BUDGETS_MAX} budgets")));
            }
            None => {}
        }
        BUDGETS.store(&stored.records, &key, &budget).await.map_err(rows::unstored)?;
        let view = view(&budget, &snapshot, &stored.claimed(&snapshot));
        stored.budgets.insert(key, budget);
        self.enforce(&mut stored, Some(snapshot)).await.map(|()| view)
    }

    /// Deletes the budget with the project, currency and span of `budget`.
    async fn delete(self, budget: Budget) -> Result<(), ApiError> {
        let mut stored = self.stored.lock().await;
        let (snapshot, key) = (self.next_snapshot(&mut stored).await.ok(), key_of(&budget));
        if !stored.budgets.contains_key(&key) {
            return Err(absent(&budget));
        }
        BUDGETS.remove(&stored.records, &key).await.map_err(rows::unstored)?;
        stored.budgets.remove(&key);
        self.enforce(&mut stored, snapshot).await
    }
}

node_storage::stored_tables!(binary: BUDGETS; json: TALLIES);
