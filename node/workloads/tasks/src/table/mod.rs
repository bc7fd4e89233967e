//! The table of runs: tasks with their chips, time, cost, commit, parameters and metrics.
//!
//! Billing serves its routes, and passes in what each task was charged. Rows are made only for a page, or for
//! sorting. The sums cover all that match, from the totals that billing keeps for each task and array.

mod groups;
pub(crate) mod metrics;
mod order;
mod parameters;

pub(crate) use parameters::script_in;

pub use crate::routes::list::TableQuery;
pub use crate::service::environments::recipe::is_built_dataset;
pub use groups::{TaskGroup, array_of, object_id};

use crate::negotiation::TaskEntry;
use crate::service::list::Search;
use crate::service::{TaskError, TaskService};
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{ChipNeed, Need, read_document};
use cpi::ids::TaskId;
use cpi::task::TaskDocument;
use node_api::access::{Owner, Permission};
use node_api::billing::{CostView, TaskCostView};
use node_api::page::PageRequest;
use node_api::problem::{ApiError, Code};
use node_api::tasks::table::{TaskRow, TaskSums, TaskTable, add_cost};
use node_api::tasks::{TaskQuery, TaskView};
use node_api::time::now_ms;
use node_http::caller::Caller;
use node_http::state::AppState;

/// The most tasks that are sorted.
const ROWS_MAX: usize = 10_000;
/// Begins the idempotency keys of replicas.
pub const SERVICE_KEY_PREFIX: &str = "service:";
/// Begins the idempotency keys of workspaces' tasks.
pub const WORKSPACE_KEY_PREFIX: &str = "workspace:";

/// What the runs of one task, or of all elements of an array, were charged for.
#[derive(Debug, Default)]
pub struct Charges {
    /// One total for each currency.
    pub cost: Vec<CostView>,
    /// Their time. `None` if billing knows no run.
    pub run_ms: Option<u64>,
    /// That time multiplied by the number of chips. `None` if the size of a run is not known.
    pub chip_ms: Option<u64>,
    /// The chips of the last, if a receipt names them.
    pub chip_model: Option<String>,
}

impl Charges {
    /// Adds the charges of further runs.
    pub fn add(&mut self, other: Self) {
        let Some(run_ms) = other.run_ms else { return };
        let chip_ms = if self.run_ms.is_some() { self.chip_ms } else { Some(0) };

        self.run_ms = Some(self.run_ms.unwrap_or(0).saturating_add(run_ms));
        self.chip_ms = chip_ms.zip(other.chip_ms).map(|(sum, more)| sum.saturating_add(more));
        self.chip_model = other.chip_model.or(self.chip_model.take());
        other.cost.iter().for_each(|cost| add_cost(&mut self.cost, cost));
    }
}

/// Reads the charges of a task or an array. Blocking.
pub type ChargesOf<'a> = &'a dyn Fn(TaskId) -> Result<Charges, ApiError>;

/// A validated request for a page.
pub struct Selection {
    query: TaskQuery,
    search: Search,
    kinds: KindFilter,
    order_by: Option<String>,
    has_sums: bool,
    page: PageRequest,
}

/// The filters that need a task's record.
#[derive(Debug, Default, PartialEq, Eq)]
struct KindFilter {
    service: Option<String>,
    workspace: Option<String>,
    hides_parts: bool,
}

impl KindFilter {
    fn is_of_owner(&self, kind: Option<&TaskKind>) -> bool {
        let is_replica = |wanted: &String| matches!(kind, Some(TaskKind::Replica { service, .. }) if service == wanted);
        let is_start = |wanted: &String| matches!(kind, Some(TaskKind::Workspace { name }) if name == wanted);
        self.service.as_ref().is_none_or(is_replica) && self.workspace.as_ref().is_none_or(is_start)
    }
}

/// A task that belongs in the table.
struct Match {
    id: TaskId,
    shows_cost: bool,
}

impl Selection {
    /// Validates the parameters, and resolves the name of an array.
    pub async fn new(table: TableQuery, state: &AppState, caller: &Caller) -> Result<Self, ApiError> {
        let kinds = KindFilter {
            service: table.service.clone(),
            workspace: table.workspace.clone(),
            hides_parts: table.parts == Some(false),
        };
        let order_by = table.order_by.clone().filter(|key| !key.is_empty());
        let has_sums = table.sums != Some(false);
        let list = format!("table {order_by:?} {kinds:?}");
        let page = PageRequest::new(table.limit, table.page_token.as_deref(), &list)?;

        let (mut query, mut search) = table.filters(state, caller).await?;
        search.has_elements = order_by.as_deref().is_some_and(order::compares_runs);

        let replica_prefix = kinds.service.as_ref().map(|service| format!("{service}-"));
        query.name = query.name.or(replica_prefix).or(kinds.workspace.clone());
        Ok(Self { query, search, kinds, order_by, has_sums, page })
    }
}

/// The time from the first start, for a task that billing does not meter.
fn elapsed_ms(task: &TaskEntry) -> u64 {
    let until_ms = task.summary.ended.map_or_else(now_ms, |at| at.0);
    task.summary.started.map_or(0, |started| until_ms.saturating_sub(started.0))
}

impl TaskService {
    /// Returns a page of the table. Blocking.
    pub fn table(&self, selection: Selection, caller: &Caller, charges: ChargesOf<'_>) -> Result<TaskTable, ApiError> {
        if selection.order_by.is_none() && !selection.has_sums && selection.kinds == KindFilter::default() {
            return self.plain_page(selection, caller, charges);
        }

        let (matches, hidden) = self.matches(&selection, caller)?;
        let sums = if selection.has_sums { self.sums(&matches, caller, charges)? } else { TaskSums::default() };
        let page = &selection.page;
        let after = page.after_text()?;

        let (items, next) = if let Some(key) = &selection.order_by {
            let newest = &matches[..matches.len().min(ROWS_MAX)];
            let mut rows = self.rows(self.views(newest)?, caller, charges)?;
            order::sort(&mut rows, key)?;

            let skipped = after.map_or(Ok(0), |count| count.parse::<usize>()).map_err(|_| TaskError::PageToken)?;
            let end = skipped.saturating_add(page.limit);
            let next = (end < rows.len()).then(|| end.to_string());
            (rows.into_iter().skip(skipped).take(page.limit).collect(), next)
        } else {
            let last = after.map(|id| id.parse::<TaskId>()).transpose().map_err(|_| TaskError::PageToken)?;
            let older = &matches[matches.partition_point(|task| last.is_some_and(|last| task.id >= last))..];
            let shown = &older[..older.len().min(page.limit)];

            let next = shown.last().filter(|_| shown.len() < older.len()).map(|task| task.id.to_string());
            (self.rows(self.views(shown)?, caller, charges)?, next)
        };

        Ok(TaskTable {
            items,
            next_page_token: next.map(|next| page.token(next.as_bytes())),
            total: matches.len() as u64,
            sums,
            truncated: selection.order_by.is_some() && matches.len() > ROWS_MAX,
            hidden,
        })
    }

    /// A page that needs nothing of the tasks on other pages.
    fn plain_page(&self, selection: Selection, caller: &Caller, charges: ChargesOf<'_>) -> Result<TaskTable, ApiError> {
        let Selection { query, search, page, .. } = selection;
        let query = TaskQuery { limit: Some(page.limit as u32), page_token: page.after_text()?, ..query };
        let found = self.search(&query, &search)?;

        Ok(TaskTable {
            items: self.rows(found.tasks, caller, charges)?,
            next_page_token: found.next_page_token.map(|last| page.token(last.as_bytes())),
            total: found.total.unwrap_or_default(),
            sums: TaskSums::default(),
            truncated: false,
            hidden: 0,
        })
    }

    /// The tasks on all pages, newest first, and the number of hidden builds and replicas.
    fn matches(&self, selection: &Selection, caller: &Caller) -> Result<(Vec<Match>, u64), ApiError> {
        let kinds = &selection.kinds;
        let has_owner = kinds.service.is_some() || kinds.workspace.is_some();

        let mut candidates = Vec::new();
        self.each_match(&selection.query, &selection.search, |id, labels| {
            let shows_cost = caller.may(Permission::Cost, Owner::parse(&labels.principal).project);
            // Every build and replica has a hyphen in its name, so most other records need not be read.
            let needs_kind = has_owner || (kinds.hides_parts && labels.name.contains('-'));
            candidates.push((Match { id, shows_cost }, needs_kind));
        })?;

        let mut matches = Vec::new();
        let mut hidden = 0;
        for (task, needs_kind) in candidates {
            // Its elements take its place.
            if selection.search.has_elements && self.is_array(task.id) {
                continue;
            }

            let kind = needs_kind.then(|| self.listed_kind(task.id)).flatten();
            if !kinds.is_of_owner(kind.as_ref()) {
                continue;
            }
            if kinds.hides_parts && matches!(kind, Some(TaskKind::Build | TaskKind::Replica { .. })) {
                hidden += 1;
            } else {
                matches.push(task);
            }
        }

        // A task that is released during the search is found twice.
        matches.sort_unstable_by_key(|task| std::cmp::Reverse(task.id));
        matches.dedup_by_key(|task| task.id);
        Ok((matches, hidden))
    }

    /// The kind of a task, also if it still waits for others.
    fn listed_kind(&self, id: TaskId) -> Option<TaskKind> {
        self.task_kind(id).or_else(|| Some(self.deferred_admission(id).ok()??.kind))
    }

    fn sums(&self, matches: &[Match], caller: &Caller, charges: ChargesOf<'_>) -> Result<TaskSums, ApiError> {
        let mut sums = TaskSums { tasks: matches.len() as u64, ..TaskSums::default() };
        for task in matches {
            let charged = charges(task.id)?;
            if task.shows_cost {
                charged.cost.iter().for_each(|cost| add_cost(&mut sums.cost, cost));
            }

            let (run_ms, chip_ms) = match charged.run_ms.zip(charged.chip_ms) {
                Some(times) => times,
                None => self.unmetered_times(task, caller, charges)?,
            };
            sums.run_ms = sums.run_ms.saturating_add(run_ms);
            sums.chip_ms = sums.chip_ms.saturating_add(chip_ms);
        }
        Ok(sums)
    }

    /// The time and the chip time in the row of a task for which billing lacks one of them.
    fn unmetered_times(&self, task: &Match, caller: &Caller, charges: ChargesOf<'_>) -> Result<(u64, u64), ApiError> {
        let entry = self.read_model().task(task.id).map_err(TaskError::from)?;
        if entry.is_some_and(|entry| entry.summary.started.is_none()) {
            return Ok((0, 0));
        }

        let rows = self.rows(self.views(std::slice::from_ref(task))?, caller, charges)?;
        Ok(rows.first().map_or((0, 0), |row| (row.run_ms, row.chip_ms)))
    }

    fn views(&self, tasks: &[Match]) -> Result<Vec<TaskView>, TaskError> {
        let views = tasks.iter().map(|task| self.get(task.id));
        views.filter(|view| !matches!(view, Err(TaskError::NotFound { .. }))).collect()
    }

    fn rows(&self, views: Vec<TaskView>, caller: &Caller, charges: ChargesOf<'_>) -> Result<Vec<TaskRow>, ApiError> {
        let rows = views.into_iter().map(|view| self.row(view, caller, charges));
        // Retention may remove a task meanwhile.
        rows.filter(|row| !row.as_ref().is_err_and(|error| error.code == Code::NotFound)).collect()
    }

    /// Adds the columns of the table to a task. Blocking.
    pub fn row(&self, view: TaskView, caller: &Caller, charges: ChargesOf<'_>) -> Result<TaskRow, ApiError> {
        let id: TaskId = view.id.parse().map_err(|_| ApiError::new(Code::Internal, "a task has an invalid id"))?;
        let records = self.read_model().records();
        let entry = self.read_model().task(id).map_err(TaskError::from)?;
        let document = read_document(&self.document(id)?).ok();

        let (chip_milli, chip_model) =
            document.as_ref().map(|document| self.chips_of(document, &view, entry.as_ref())).unwrap_or_default();
        let charged = charges(id)?;
        let run_ms = charged.run_ms.or(entry.as_ref().map(elapsed_ms)).unwrap_or_default();

        // An element has the commit of its array.
        let submitted = view.element.as_ref().and_then(|element| element.array.parse().ok()).unwrap_or(id);
        let readable = entry.as_ref().filter(|_| caller.may(Permission::Outputs, &view.project));
        let kind = entry.as_ref().map(|entry| &entry.record.admission.kind);
        let parameters = document.as_ref().map(|document| parameters::of_document(document, kind));

        // A task that waits for its environment has no record yet.
        let waiting = if entry.is_none() { self.deferred_admission(id)? } else { None };
        let (service, workspace) = match kind.or(waiting.as_ref().map(|admission| &admission.kind)) {
            Some(TaskKind::Replica { service, .. }) => (Some(service.clone()), None),
            Some(TaskKind::Workspace { name }) => (None, Some(name.clone())),
            _ => (None, None),
        };

        let expiry = self.expiry(id).unwrap_or_default();
        Ok(TaskRow {
            chip_milli,
            chip_model: charged.chip_model.or(chip_model),
            run_ms,
            chip_ms: charged.chip_ms.unwrap_or(run_ms.saturating_mul(chip_milli) / 1000),
            cost: caller.may(Permission::Cost, &view.project).then_some(TaskCostView { totals: charged.cost }),
            git_commit: records.git_commit(submitted).ok().flatten(),
            parameters: parameters.unwrap_or_default(),
            metrics: readable.map(|entry| metrics::of_task(records, &self.parts.store, entry)).unwrap_or_default(),
            service,
            workspace,
            results_expire_at: expiry.at,
            unfetched: expiry.unfetched,
            task: view,
        })
    }

    /// The kind of a task, while it is stored. Blocking.
    pub fn task_kind(&self, id: TaskId) -> Option<TaskKind> {
        let task = self.read_model().task(id).ok()??;
        Some(task.record.admission.kind.clone())
    }

    /// Thousandths of chips over all ranks, and the model that the document names.
    fn chips_of(&self, document: &TaskDocument, view: &TaskView, entry: Option<&TaskEntry>) -> (u64, Option<String>) {
        let variant = view.place.as_ref().map_or(0, |place| usize::from(place.variant));
        let model = document.all_resources().nth(variant).and_then(|resources| resources.chips.as_ref()?.model.clone());

        let milli_of = |need: &Need| match need.variants.get(variant).map(|way| &way.chips) {
            None | Some(ChipNeed::None) => 0,
            Some(ChipNeed::Milli { milli, .. }) => *milli,
            Some(ChipNeed::AnyOf(options)) => options.iter().map(|(_, milli)| *milli).min().unwrap_or(0),
        };
        let milli = match entry {
            Some(entry) => milli_of(&entry.record.need),
            None => milli_of(&Need::of(document, &(self.parts.dictionary)())),
        };
        (milli.saturating_mul(document.ranks.into()), model)
    }
}
