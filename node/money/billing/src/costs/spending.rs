//! The list of costs: the purchases of a month or of all time, filtered, and added up by object, user or project.
//!
//! A month has the same charges as its invoices, so a credit note counts in the month that it was issued for.

use super::routes::SpendingQuery;
use super::{chip_ms, run_charges};
use crate::inbox::now;
use crate::index::state_of;
use crate::labels::{self, Labels};
use crate::routes::task_id;
use crate::service::{Accounts, Filter, SCAN_ROWS, bad_token, internal};
use consensus_base::time::Timestamp;
use consensus_billing::allocation::Subject;
use consensus_billing::is_cancellation_fee;
use consensus_billing::period::Period;
use consensus_billing::rental::kind_of;
use consensus_billing::run::{Purchase, Run};
use consensus_billing::store::{self, Key};
use cpi::ids::TaskId;
use cpi::run::RunId;
use node_api::access::Permission;
use node_api::billing::statement::saturate;
use node_api::billing::{CostView, ReceiptSide, ReceiptState};
use node_api::page::PageRequest;
use node_api::problem::ApiError;
use node_api::tasks::table::{SpendingGroup, SpendingItem, SpendingView, add_cost};
use node_http::caller::Caller;
use node_tasks::table::{TaskGroup, array_of};
use std::collections::{BTreeMap, BTreeSet};

/// The states of runs that may have cost more than both parties have signed.
const UNSETTLED: [ReceiptState; 4] =
    [ReceiptState::Running, ReceiptState::Interim, ReceiptState::Unconfirmed, ReceiptState::Disputed];
/// More runs than a region has open at once.
const UNSETTLED_MAX: usize = 1_000_000;

const ALL_MONTHS: &str = "all";
const KINDS: [&str; 7] = ["task", "array", "service", "workspace", "volume", "machine", "reservation"];

type Visit<'a> = &'a mut dyn FnMut(Key, &Purchase, ReceiptState) -> Result<(), ApiError>;

/// The part of a run that falls into the listed time.
struct Share {
    cost: CostView,
    run_ms: u64,
}

/// What both parties have signed for `month`. The current month also has the buyer's estimate of the rest, up to `until`.
fn share_of(
    bought: &Purchase,
    state: ReceiptState,
    month: Period,
    is_current: bool,
    until: Timestamp,
) -> Option<Share> {
    let total = bought.cost(until)?;
    let agreed = bought.receipts.agreed();
    let charges = || agreed.into_iter().flat_map(|receipt| receipt.charges());

    let signed = charges().find(|charge| charge.period == month).map(|charge| charge.sums);
    let agreed_micro = signed.as_ref().map_or(0, |sums| sums.amount_micro);
    let mut amount_micro = agreed_micro;
    let mut run_ms = signed.as_ref().map_or(0, |sums| sums.billed_ms);

    if is_current && state != ReceiptState::Confirmed {
        let billed_ms: i128 = charges().map(|charge| charge.sums.billed_ms).sum();
        amount_micro += i128::from(total.micro().saturating_sub(agreed.map_or(0, |receipt| receipt.amount.micro())));
        run_ms += (i128::from(bought.estimated_ms(until)) - billed_ms).max(0);
    }

    let currency = total.currency().to_string();
    let cost = CostView { amount_micro: saturate(amount_micro), agreed_micro: saturate(agreed_micro), currency, state };
    (amount_micro != 0).then(|| Share { cost, run_ms: u64::try_from(run_ms).unwrap_or(0) })
}

/// The whole run. A free one counts too, for its time.
fn whole_share(bought: &Purchase, state: ReceiptState, until: Timestamp) -> Option<Share> {
    let mut charges = run_charges(bought, state, until);
    Some(Share { cost: charges.cost.pop()?, run_ms: charges.run_ms? })
}

/// The filters that select objects.
struct ObjectFilter<'a> {
    kinds: Option<Vec<&'a str>>,
    name: Option<&'a str>,
    /// In the form in which items have them.
    ids: Option<BTreeSet<String>>,
}

impl<'a> ObjectFilter<'a> {
    fn parse(query: &'a SpendingQuery) -> Result<Self, ApiError> {
        let kinds: Option<Vec<&str>> = query.kind.as_deref().map(|kinds| kinds.split(',').collect());
        if kinds.iter().flatten().any(|kind| !KINDS.contains(kind)) {
            return Err(ApiError::parameter("kind", format!("expected some of {}", KINDS.join(", "))));
        }

        let parse = |id: &str| task_id("id", id).map(|id| id.to_string());
        let ids = query.id.as_deref().map(|ids| ids.split(',').map(parse).collect::<Result<_, _>>()).transpose()?;
        Ok(Self { kinds, name: query.name.as_deref(), ids })
    }

    fn matches(&self, item: &SpendingItem) -> bool {
        self.kinds.as_ref().is_none_or(|kinds| kinds.contains(&item.kind.as_str()))
            && self.name.is_none_or(|name| item.name.as_deref() == Some(name))
            && self.ids.as_ref().is_none_or(|ids| item.id.as_ref().is_some_and(|id| ids.contains(id)))
    }
}

/// Items that are added up. Currencies stay apart.
pub(super) struct Groups {
    by: SpendingGroup,
    items: BTreeMap<[String; 5], SpendingItem>,
}

impl Groups {
    pub fn new(by: SpendingGroup) -> Self {
        Self { by, items: BTreeMap::new() }
    }

    /// Gives `item` the kind, name and id of its group, and returns the group's key.
    fn assign(&self, item: &mut SpendingItem) -> [String; 5] {
        let mut project = item.project.clone();
        let mut user = item.user.clone().unwrap_or_default();

        match self.by {
            SpendingGroup::Job if item.is_build => {
                item.name = None;
                item.id = None;
            }
            SpendingGroup::Item | SpendingGroup::Job => {}
            SpendingGroup::Object => {
                user.clear();

                // The copies of a dataset are named `data:NAME@VERSION`.
                let copy = item.name.as_deref().filter(|name| item.kind == "volume" && name.starts_with("data:"));
                if let Some(dataset) = copy.and_then(|name| Some(name.split_once('@')?.0.to_owned())) {
                    item.name = Some(dataset);
                    item.id = None;
                }
            }
            SpendingGroup::User => {
                project.clear();
                rename(item, "user", item.user.clone());
            }
            SpendingGroup::Project => {
                user.clear();
                rename(item, "project", Some(project.clone()));
            }
        }

        let identity = item.id.clone().or(item.name.clone()).unwrap_or_default();
        [project, item.kind.clone(), identity, user, item.cost.currency.clone()]
    }

    pub fn add(&mut self, mut item: SpendingItem) {
        let key = self.assign(&mut item);
        let Some(sum) = self.items.get_mut(&key) else {
            self.items.insert(key, item);
            return;
        };

        if sum.user != item.user {
            sum.user = None;
        }
        if sum.project != item.project {
            sum.project.clear();
        }

        sum.run_ms = sum.run_ms.saturating_add(item.run_ms);
        sum.chip_ms = sum.chip_ms.saturating_add(item.chip_ms);
        sum.cost.amount_micro = sum.cost.amount_micro.saturating_add(item.cost.amount_micro);
        sum.cost.agreed_micro = sum.cost.agreed_micro.saturating_add(item.cost.agreed_micro);
        sum.cost.state = sum.cost.state.max(item.cost.state);
    }

    /// The most expensive first.
    pub fn into_sorted(self) -> Vec<SpendingItem> {
        let mut items: Vec<SpendingItem> = self.items.into_values().collect();
        items.sort_by_key(|item| std::cmp::Reverse(item.cost.amount_micro));
        items
    }
}

/// Makes an item stand for a user or a project.
fn rename(item: &mut SpendingItem, kind: &str, name: Option<String>) {
    kind.clone_into(&mut item.kind);
    item.name = name;
    item.id = None;
    item.is_build = false;
}

impl Accounts {
    pub(super) fn spending(&self, caller: &Caller, query: &SpendingQuery) -> Result<SpendingView, ApiError> {
        let wrong_month = |_| ApiError::parameter("month", "expected a month such as 2026-01, or `all`");
        let month = match query.month.as_deref() {
            None => Some(self.calendar.period_of(now())),
            Some(ALL_MONTHS) => None,
            Some(month) => Some(month.parse::<Period>().map_err(wrong_month)?),
        };
        let month_name = month.map_or_else(|| ALL_MONTHS.to_owned(), |month| month.to_string());

        let list = format!("spending {month_name} {:?}", query.group_by);
        let page = PageRequest::new(query.limit, query.page_token.as_deref(), &list)?;
        if let Some(project) = &query.project {
            caller.require(Permission::Cost, Some(project))?;
        }

        let items = self.spending_items(caller, query, month)?;
        let mut totals = Vec::new();
        items.iter().for_each(|item| add_cost(&mut totals, &item.cost));

        let skipped = page.after_text()?.map_or(Ok(0), |count| count.parse::<usize>()).map_err(|_| bad_token())?;
        let end = skipped.saturating_add(page.limit);
        Ok(SpendingView {
            month: month_name,
            budget_time_zone: self.calendar.0.iana_name().map(str::to_owned),
            next_page_token: (end < items.len()).then(|| page.token(end.to_string().as_bytes())),
            total: items.len() as u64,
            totals,
            run_ms: items.iter().map(|item| item.run_ms).fold(0, u64::saturating_add),
            chip_ms: items.iter().map(|item| item.chip_ms).fold(0, u64::saturating_add),
            items: items.into_iter().skip(skipped).take(page.limit).collect(),
        })
    }

    /// The items on all pages. Without a `month`, they cover all time.
    fn spending_items(
        &self,
        caller: &Caller,
        query: &SpendingQuery,
        month: Option<Period>,
    ) -> Result<Vec<SpendingItem>, ApiError> {
        let filter = ObjectFilter::parse(query)?;
        let is_current = month == Some(self.calendar.period_of(now()));
        let mut groups = Groups::new(query.group_by.unwrap_or_default());

        // A task that has not run has no purchase that names its build.
        let mut started_builds = BTreeSet::new();
        let mut other_builds = Vec::new();
        for id in filter.ids.iter().flatten() {
            let labels = labels::stored(&self.store, task_id("id", id)?).map_err(internal)?;
            started_builds.extend(labels.and_then(|labels| labels.build));
        }

        let mut visit = |(run, _): Key, bought: &Purchase, state: ReceiptState| -> Result<(), ApiError> {
            let is_wanted = query.project.as_ref().is_none_or(|project| bought.project == *project);
            if !is_wanted || !caller.may(Permission::Cost, &bought.project) {
                return Ok(());
            }

            let until = self.estimated_until(run.task, bought);
            let share = match month {
                Some(month) => share_of(bought, state, month, is_current, until),
                None => whole_share(bought, state, until),
            };
            let Some(share) = share else { return Ok(()) };

            let (item, build) = self.item_of(run, bought, share)?;
            if query.user.is_some() && item.user != query.user {
                return Ok(());
            }
            if filter.matches(&item) {
                started_builds.extend(build);
                groups.add(item);
            } else if item.is_build && query.builds == Some(true) {
                other_builds.push((run.task, item));
            }
            Ok(())
        };
        match month {
            Some(month) => self.each_purchase(month, is_current, &mut visit)?,
            None => self.each_purchase_ever(query.project.as_ref(), &mut visit)?,
        }

        for (_, item) in other_builds.into_iter().filter(|(build, _)| started_builds.contains(build)) {
            groups.add(item);
        }
        Ok(groups.into_sorted())
    }

    /// Visits each purchase that has a signed charge in `month` and, with `is_current`, each unsettled one.
    fn each_purchase(&self, month: Period, is_current: bool, visit: Visit<'_>) -> Result<(), ApiError> {
        let mut unsettled = BTreeSet::new();
        let newest = store::keys_of(TaskId([u8::MAX; 16])).1;
        for state in UNSETTLED.into_iter().filter(|_| is_current) {
            let filter = Filter { side: Some(ReceiptSide::Buyer), state: Some(state), ..Filter::default() };
            for (key, row) in self.candidates(&filter, None, newest, UNSETTLED_MAX).map_err(internal)? {
                if let (Run::Purchase(bought), Some(state)) = (&row, state_of(&row))
                    && unsettled.insert(key)
                {
                    visit(key, bought, state)?;
                }
            }
        }

        let mut after = None;
        loop {
            let rows = store::charged_runs(&self.store, month, after, SCAN_ROWS.0).map_err(internal)?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = Some(*last);

            for (key, row) in rows.iter().filter(|(key, _)| !unsettled.contains(key)) {
                if let (Run::Purchase(bought), Some(state)) = (row, state_of(row)) {
                    visit(*key, bought, state)?;
                }
            }
        }
    }

    /// Visits each purchase of a project, or of all.
    fn each_purchase_ever(&self, project: Option<&String>, visit: Visit<'_>) -> Result<(), ApiError> {
        let filter = Filter { side: Some(ReceiptSide::Buyer), ..Filter::default() };
        let projects = project.map(std::slice::from_ref);
        let newest = store::keys_of(TaskId([u8::MAX; 16])).1;

        let mut last = None;
        loop {
            let rows = self.candidates(&filter, projects, last.unwrap_or(newest), SCAN_ROWS.0).map_err(internal)?;

            // A page begins with the last row of the previous one.
            for (key, row) in rows.iter().filter(|(key, _)| Some(*key) != last) {
                if let (Run::Purchase(bought), Some(state)) = (row, state_of(row)) {
                    visit(*key, bought, state)?;
                }
            }
            if rows.len() < SCAN_ROWS.0 {
                return Ok(());
            }
            last = rows.last().map(|(key, _)| *key);
        }
    }

    /// The item of one run, and the build that its task has started.
    fn item_of(&self, run: RunId, bought: &Purchase, share: Share) -> Result<(SpendingItem, Option<TaskId>), ApiError> {
        let agreed = bought.receipts.agreed().map(|receipt| &receipt.terms);
        let terms = agreed.or(bought.award.as_ref().map(|award| &award.terms));
        let is_task = Subject::of(run) == Subject::Task;
        let mut id = terms.filter(|_| !is_task).map_or(run.task, |terms| TaskId(terms.lease.0));

        let labels = labels::stored(&self.store, id).map_err(internal)?;
        let user = labels.as_ref().map(|labels| labels.user.clone());
        let Labels { name, group, is_build, build, successor, .. } = labels.unwrap_or_default();
        if let Some(successor) = successor {
            id = labels::last_successor(&self.store.records, successor).map_err(internal)?;
        }

        // The labels of release 0.5.0 have no group, and gain none if their task has expired.
        let array = || is_task.then(|| array_of(&self.store.tasks, id)).flatten().map(TaskGroup::Array);
        let (kind, name, id) = match group.or_else(array) {
            Some(TaskGroup::Array(array)) => ("array", name, Some(array)),
            Some(TaskGroup::Service(service, id)) => ("service", Some(service), id),
            Some(TaskGroup::Workspace(workspace, id)) => ("workspace", Some(workspace), id),
            None => (kind_of(run), name, Some(id)),
        };

        // A cancellation fee is billed as an hour at that price, but no server was booked for that hour.
        let run_ms = if is_cancellation_fee(run) { 0 } else { share.run_ms };

        let item = SpendingItem {
            kind: kind.to_owned(),
            name,
            id: id.map(|id| id.to_string()),
            is_build,
            project: bought.project.to_string(),
            user,
            run_ms,
            chip_ms: chip_ms(bought, run_ms).unwrap_or(0),
            cost: share.cost,
        };
        Ok((item, build))
    }
}
