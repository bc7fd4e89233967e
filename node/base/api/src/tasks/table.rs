//! The table of runs, in which tasks are compared, and what a month's money was spent on.

use super::TaskView;
use crate::billing::{CostView, TaskCostView};
use crate::storage::ResultKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// On a submission: the commit of its code in hexadecimal digits, followed by [`DIRTY_SUFFIX`] if tracked files differ.
pub const GIT_COMMIT_HEADER: &str = "x-git-commit";
/// As in `git describe --dirty`.
pub const DIRTY_SUFFIX: &str = "-dirty";
/// With the value `stop`, a name in the path of a task's route means the task that `cancel` would take.
pub const INTENT_HEADER: &str = "x-task-intent";
/// Separates the parts of a default name, as in `train.py~k3f9`. Each part but the last names the task too.
pub const NAME_SEPARATOR: char = '~';

/// What a caller will do with the task that it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Anything but the following.
    Use,
    /// Cancel it.
    Stop,
    /// Delete its results.
    Delete,
}

/// A task, with the figures by which it is compared with others.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskRow {
    /// The task.
    #[serde(flatten)]
    pub task: TaskView,
    /// Thousandths of chips over all ranks. For an array, those of one element.
    pub chip_milli: u64,
    /// Their model or family, if it is known.
    pub chip_model: Option<String>,
    /// The time of all its runs so far. For an array, of all elements.
    pub run_ms: u64,
    /// That time multiplied by the number of chips.
    pub chip_ms: u64,
    /// What it has cost so far. For an array, all elements. Null without the permission `cost`.
    pub cost: Option<TaskCostView>,
    /// The commit that the submitter's folder was at. It ends in `-dirty` if tracked files differed from it.
    pub git_commit: Option<String>,
    /// The options of its command, such as `--lr 0.1` and `lr=0.1`, and its variables.
    pub parameters: BTreeMap<String, String>,
    /// The numbers of its output `metrics.json`. Nested names are joined by dots. Needs the permission `outputs`.
    pub metrics: BTreeMap<String, f64>,
    /// The service of which it is a replica.
    pub service: Option<String>,
    /// The workspace of which it is a start.
    #[serde(default)]
    pub workspace: Option<String>,
    /// When its outputs, logs and checkpoints expire, RFC 3339 UTC. Null before its end, while some wait for
    /// their download, and if they were deleted.
    pub results_expire_at: Option<String>,
    /// The results that do not expire before its owner has downloaded them. For an array, those of one element.
    #[serde(default)]
    pub unfetched: Vec<ResultKind>,
}

/// A page of the table of runs.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TaskTable {
    /// The rows.
    pub items: Vec<TaskRow>,
    /// Token of the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// The number of tasks that match.
    pub total: u64,
    /// The sums over all pages.
    pub sums: TaskSums,
    /// Whether only the newest 10,000 of the matching tasks were sorted.
    pub truncated: bool,
    /// The number of builds and replicas that `parts=false` has left out, on all pages.
    #[serde(default)]
    pub hidden: u64,
}

/// Sums over some tasks.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct TaskSums {
    /// The number of tasks.
    pub tasks: u64,
    /// The time of their runs.
    pub run_ms: u64,
    /// That time multiplied by the number of chips.
    pub chip_ms: u64,
    /// One total for each currency, of the costs that the caller may see.
    pub cost: Vec<CostView>,
}

/// What the items of a list of costs stand for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SpendingGroup {
    /// What one user has spent on one object.
    #[default]
    Item,
    /// Like `item`, with all of a user's builds in a project as one.
    Job,
    /// What all users have spent on one object. The copies of a dataset are one, named `data:NAME`.
    Object,
    /// What one user has spent.
    User,
    /// What one project has spent.
    Project,
}

/// What this region's projects have spent in a month, or in all.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SpendingView {
    /// The month, such as `2026-01`, or `all`.
    pub month: String,
    /// The most expensive first.
    pub items: Vec<SpendingItem>,
    /// Token of the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// The number of items on all pages.
    pub total: u64,
    /// Their sum in each currency.
    pub totals: Vec<CostView>,
    /// The sum of their times.
    #[serde(default)]
    pub run_ms: u64,
    /// The sum of their times, each multiplied by the number of chips.
    #[serde(default)]
    pub chip_ms: u64,
    /// The time zone in which this region's budgets count a month. Here, each provider's month ends in its own.
    #[serde(default)]
    pub budget_time_zone: Option<String>,
}

/// What one thing has cost, in one currency.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SpendingItem {
    /// `task`, `array`, `service`, `workspace`, `volume` (also stored datasets), `machine` or `reservation`; or
    /// `user` or `project` if the list is grouped so.
    pub kind: String,
    /// Its name, if it has one.
    pub name: Option<String>,
    /// Its id. Null for a group, and for a service or a workspace that was removed before release 0.6.0.
    pub id: Option<String>,
    /// Whether it is the build of an environment.
    #[serde(default)]
    pub is_build: bool,
    /// The project that pays. Empty if several do.
    pub project: String,
    /// Who submitted or ordered it. Null if that is not known, or several did.
    pub user: Option<String>,
    /// The time that is charged.
    pub run_ms: u64,
    /// That time multiplied by the number of chips.
    pub chip_ms: u64,
    /// The amount after credit notes, and before the rebates and tax of an invoice.
    pub cost: CostView,
}

/// Adds `cost` to the total of its currency.
pub fn add_cost(totals: &mut Vec<CostView>, cost: &CostView) {
    match totals.iter_mut().find(|total| total.currency == cost.currency) {
        Some(total) => {
            total.amount_micro = total.amount_micro.saturating_add(cost.amount_micro);
            total.agreed_micro = total.agreed_micro.saturating_add(cost.agreed_micro);
            total.state = total.state.max(cost.state);
        }
        None => totals.push(cost.clone()),
    }
}
