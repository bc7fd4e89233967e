//! The table of runs: tasks with their chips, time, cost, commit, parameters and metrics.
//!
//! Billing serves its routes, and passes in what each task was charged. A page in the default order reads only its own
//! tasks. Sorting, and the sums of an array or a service, read all that match.

pub(crate) mod metrics;
mod order;
mod parameters;

pub use crate::routes::list::TableQuery;

use crate::negotiation::TaskEntry;
use crate::service::list::Search;
use crate::service::{TaskError, TaskService};
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{ChipNeed, Need, read_document};
use cpi::ids::TaskId;
use cpi::task::TaskDocument;
use node_api::access::Permission;
use node_api::billing::{CostView, TaskCostView};
use node_api::page::{LIMIT_MAX, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::table::{TaskRow, TaskSums, TaskTable, add_cost};
use node_api::tasks::{TaskQuery, TaskView};
use node_api::time::now_ms;
use node_http::caller::Caller;
use node_http::state::AppState;

/// The most tasks that are sorted or summed.
const ROWS_MAX: usize = 10_000;
/// Begins the idempotency keys of replicas.
pub const SERVICE_KEY_PREFIX: &str = "service:";
/// Begins the idempotency keys of workspaces' tasks.
pub const WORKSPACE_KEY_PREFIX: &str = "workspace:";

/// What the runs of one task were charged for.
#[derive(Debug, Default)]
pub struct Charges {
    /// One total for each currency.
    pub cost: Vec<CostView>,
    /// Their time. `None` if billing knows no run.
    pub run_ms: Option<u64>,
    /// The chips of the last, if a receipt names them.
    pub chip_model: Option<String>,
}

/// Reads the charges of a task. Blocking.
pub type ChargesOf<'a> = &'a dyn Fn(TaskId) -> Result<Charges, ApiError>;

/// What a task is a part of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskGroup {
    /// The array with this id.
    Array(TaskId),
    /// The service with this name.
    Service(String),
    /// The workspace with this name.
    Workspace(String),
}

/// A validated request for a page.
pub struct Selection {
    query: TaskQuery,
    search: Search,
    service: Option<String>,
    order_by: Option<String>,
    page: PageRequest,
}

impl Selection {
    /// Validates the parameters, and resolves the name of an array.
    pub async fn new(table: TableQuery, state: &AppState, caller: &Caller) -> Result<Self, ApiError> {
        let service = table.service.clone();
        let order_by = table.order_by.clone().filter(|key| !key.is_empty());
        let list = format!("table {order_by:?} {service:?}");
        let page = PageRequest::new(table.limit, table.page_token.as_deref(), &list)?;

        let (mut query, search) = table.filters(state, caller).await?;
        query.name = query.name.or_else(|| service.as_ref().map(|service| format!("{service}-")));
        Ok(Self { query, search, service, order_by, page })
    }
}

fn group_of(kind: TaskKind) -> Option<TaskGroup> {
    match kind {
        TaskKind::Replica { service, .. } => Some(TaskGroup::Service(service)),
        TaskKind::Workspace { name } => Some(TaskGroup::Workspace(name)),
        _ => None,
    }
}

/// The time from the first start, for a task that billing does not meter.
fn elapsed_ms(task: &TaskEntry) -> u64 {
    let until_ms = task.summary.ended.map_or_else(now_ms, |at| at.0);
    task.summary.started.map_or(0, |started| until_ms.saturating_sub(started.0))
}

fn sums_of(rows: &[TaskRow]) -> TaskSums {
    let mut sums = TaskSums { tasks: rows.len() as u64, ..TaskSums::default() };
    for row in rows {
        sums.run_ms = sums.run_ms.saturating_add(row.run_ms);
        sums.chip_ms = sums.chip_ms.saturating_add(row.chip_ms);
        row.cost.iter().flat_map(|cost| &cost.totals).for_each(|cost| add_cost(&mut sums.cost, cost));
    }
    sums
}

impl TaskService {
    /// Returns a page of the table. Blocking.
    pub fn table(&self, selection: Selection, caller: &Caller, charges: ChargesOf<'_>) -> Result<TaskTable, ApiError> {
        if selection.order_by.is_some() || selection.service.is_some() || selection.search.array.is_some() {
            return self.whole_table(selection, caller, charges);
        }

        let Selection { query, search, page, .. } = selection;
        let query = TaskQuery { limit: Some(page.limit as u32), page_token: page.after_text()?, ..query };
        let found = self.search(&query, &search)?;
        let items = self.rows(found.tasks, caller, charges)?;

        Ok(TaskTable {
            next_page_token: found.next_page_token.map(|last| page.token(last.as_bytes())),
            total: found.total.unwrap_or_default(),
            sums: sums_of(&items),
            truncated: false,
            items,
        })
    }

    fn whole_table(
        &self,
        selection: Selection,
        caller: &Caller,
        charges: ChargesOf<'_>,
    ) -> Result<TaskTable, ApiError> {
        let Selection { mut query, search, service, order_by, page } = selection;
        query.limit = Some(LIMIT_MAX as u32);

        let mut rows = Vec::new();
        for _ in 0..ROWS_MAX / LIMIT_MAX {
            let found = self.search(&query, &search)?;
            rows.extend(self.rows(found.tasks, caller, charges)?);
            query.page_token = found.next_page_token;
            if query.page_token.is_none() {
                break;
            }
        }
        rows.retain(|row| service.is_none() || row.service == service);
        if let Some(key) = &order_by {
            order::sort(&mut rows, key)?;
        }

        let skipped = page.after_text()?.map_or(Ok(0), |count| count.parse::<usize>());
        let skipped = skipped.map_err(|_| TaskError::PageToken)?;
        let end = skipped.saturating_add(page.limit);
        Ok(TaskTable {
            next_page_token: (end < rows.len()).then(|| page.token(end.to_string().as_bytes())),
            total: rows.len() as u64,
            sums: sums_of(&rows),
            truncated: query.page_token.is_some(),
            items: rows.into_iter().skip(skipped).take(page.limit).collect(),
        })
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
        let charged = self.charges_of(id, charges)?;
        let run_ms = charged.run_ms.or(entry.as_ref().map(elapsed_ms)).unwrap_or_default();

        // An element has the commit of its array.
        let submitted = view.element.as_ref().and_then(|element| element.array.parse().ok()).unwrap_or(id);
        let readable = entry.as_ref().filter(|_| caller.may(Permission::Outputs, &view.project));
        let group = entry.as_ref().and_then(|entry| group_of(entry.record.admission.kind.clone()));
        let parameters = document.as_ref().map(|document| parameters::of_document(document, group.as_ref()));
        let service = match group {
            Some(TaskGroup::Service(name)) => Some(name),
            _ => None,
        };

        let expiry = self.expiry(id).unwrap_or_default();
        Ok(TaskRow {
            chip_milli,
            chip_model: charged.chip_model.or(chip_model),
            run_ms,
            chip_ms: run_ms.saturating_mul(chip_milli) / 1000,
            cost: caller.may(Permission::Cost, &view.project).then_some(TaskCostView { totals: charged.cost }),
            git_commit: records.git_commit(submitted).ok().flatten(),
            parameters: parameters.unwrap_or_default(),
            metrics: readable.map(|entry| metrics::of_task(records, &self.parts.store, entry)).unwrap_or_default(),
            service,
            results_expire_at: expiry.at,
            unfetched: expiry.unfetched,
            task: view,
        })
    }

    /// The charges of a task, or the sum of those of an array's elements, in every round. Blocking.
    pub fn charges_of(&self, id: TaskId, charges: ChargesOf<'_>) -> Result<Charges, ApiError> {
        let elements = self.deferred().read(id, |task| {
            let created = task.created().into_iter().map(|(_, element)| element);
            task.array.is_some().then(|| created.chain(task.ended_tasks()).collect::<std::collections::BTreeSet<_>>())
        });
        let Some(elements) = elements.flatten() else { return charges(id) };

        let mut sum = Charges::default();
        for element in elements {
            let one = charges(element)?;
            one.cost.iter().for_each(|cost| add_cost(&mut sum.cost, cost));
            sum.run_ms = Some(sum.run_ms.unwrap_or(0).saturating_add(one.run_ms.unwrap_or(0)));
            sum.chip_model = sum.chip_model.or(one.chip_model);
        }
        Ok(sum)
    }

    /// The array, service or workspace of the task with this id, while the task is stored. Blocking.
    pub fn task_group(&self, id: TaskId) -> Option<TaskGroup> {
        match self.element_view(id) {
            Some(element) => element.array.parse().ok().map(TaskGroup::Array),
            None => group_of(self.read_model().task(id).ok()??.record.admission.kind.clone()),
        }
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
