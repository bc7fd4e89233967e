//! What money was spent on: a task's charges, and a month's costs by task, array, service and volume.

mod routes;

pub(crate) use routes::router;

use crate::inbox::now;
use crate::index::state_of;
use crate::labels;
use crate::service::{Accounts, Filter, SCAN_ROWS, bad_token, internal};
use consensus_base::time::Timestamp;
use consensus_billing::allocation::Subject;
use consensus_billing::period::Period;
use consensus_billing::rental::kind_of;
use consensus_billing::run::{Purchase, Run};
use consensus_billing::store::{self, Key};
use consensus_core::negotiation::EventKind;
use cpi::ids::TaskId;
use node_api::access::Permission;
use node_api::billing::statement::saturate;
use node_api::billing::{CostView, ReceiptSide, ReceiptState};
use node_api::page::PageRequest;
use node_api::problem::ApiError;
use node_api::tasks::table::{SpendingItem, SpendingView, add_cost};
use node_http::caller::Caller;
use node_tasks::service::TaskService;
use node_tasks::table::{Charges, TaskGroup};
use routes::SpendingQuery;
use std::collections::{BTreeMap, BTreeSet};

/// The states of runs that may have cost more than both parties have signed.
const UNSETTLED: [ReceiptState; 4] =
    [ReceiptState::Running, ReceiptState::Interim, ReceiptState::Unconfirmed, ReceiptState::Disputed];

/// How many of a task's latest events are searched for its freeze. A frozen run causes few.
const EVENTS_SEARCHED: u32 = 16;

/// The part of a run that falls into one month.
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

impl Accounts {
    /// The time up to which a run's cost is shown: the present, the start of its freeze, or the end of its time to stop.
    pub(crate) fn estimated_until(&self, task: TaskId, bought: &Purchase) -> Timestamp {
        if bought.ending.is_some() { now() } else { self.halted_at(task).unwrap_or_else(now) }
    }

    fn halted_at(&self, id: TaskId) -> Option<Timestamp> {
        let task = self.store.tasks.task(id).ok()??;
        if task.summary.reason.is_none() && task.custody.cancel.is_none() {
            return None;
        }

        let after = task.summary.events.saturating_sub(EVENTS_SEARCHED);
        let events = self.store.tasks.events(id, after, EVENTS_SEARCHED as usize).ok()?;
        let since_start =
            events.rsplit(|event| matches!(event.kind, EventKind::Started | EventKind::Resumed)).next()?;
        let frozen_at = since_start.iter().find(|event| event.kind == EventKind::Frozen).map(|event| event.at);

        let stopped_by = task.custody.cancel.as_ref().map(|cancel| {
            let time = task.record.admission.needs.run_time(&task.record.need);
            Timestamp(cancel.at.0.saturating_add(time.stop_ms)).min(now())
        });
        frozen_at.into_iter().chain(stopped_by).min()
    }

    pub(crate) fn task_charges(&self, task: TaskId) -> Result<Charges, ApiError> {
        let mut charges = Charges { cost: self.cost(task)?.totals, ..Charges::default() };
        for (_, row) in self.runs_of(task).map_err(internal)? {
            let is_confirmed = state_of(&row) == Some(ReceiptState::Confirmed);
            let Run::Purchase(bought) = row else { continue };

            // As in a month's costs. The buyer's own record of a lost run lacks time that both have signed for.
            let signed = bought.receipts.agreed().into_iter().flat_map(|receipt| receipt.charges());
            let billed_ms = u64::try_from(signed.map(|charge| charge.sums.billed_ms).sum::<i128>()).unwrap_or(0);
            let estimated_ms = bought.estimated_ms(self.estimated_until(task, &bought));
            let run_ms = if is_confirmed && billed_ms > 0 { billed_ms } else { billed_ms.max(estimated_ms) };
            charges.run_ms = Some(charges.run_ms.unwrap_or(0).saturating_add(run_ms));

            let receipt = bought.receipts.agreed().filter(|receipt| receipt.quantity.chip_milli > 0);
            let model = receipt.and_then(|receipt| Some(receipt.basis.as_ref()?.chip.as_ref()?.model.to_string()));
            charges.chip_model = charges.chip_model.or(model);
        }
        Ok(charges)
    }

    fn spending(&self, tasks: &TaskService, caller: &Caller, query: &SpendingQuery) -> Result<SpendingView, ApiError> {
        let current = self.calendar.period_of(now());
        let month = query.month.as_deref().map_or(Ok(current), str::parse::<Period>);
        let month = month.map_err(|_| ApiError::parameter("month", "expected a month such as 2026-01"))?;
        let page = PageRequest::new(query.limit, query.page_token.as_deref(), &format!("spending {month}"))?;
        if let Some(project) = &query.project {
            caller.require(Permission::Cost, Some(project))?;
        }

        let mut items = BTreeMap::new();
        self.each_purchase(month, month == current, &mut |key, bought, state| {
            let is_wanted = query.project.as_ref().is_none_or(|project| bought.project == *project);
            if is_wanted
                && caller.may(Permission::Cost, &bought.project)
                && let Some(share) =
                    share_of(bought, state, month, month == current, self.estimated_until(key.0.task, bought))
            {
                let item = self.item_of(tasks, key, bought, share)?;
                if query.user.is_none() || item.user == query.user {
                    add_item(&mut items, item);
                }
            }
            Ok(())
        })?;

        let mut items: Vec<SpendingItem> = items.into_values().collect();
        items.sort_by_key(|item| std::cmp::Reverse(item.cost.amount_micro));
        let mut totals = Vec::new();
        items.iter().for_each(|item| add_cost(&mut totals, &item.cost));

        let skipped = page.after_text()?.map_or(Ok(0), |count| count.parse::<usize>()).map_err(|_| bad_token())?;
        let end = skipped.saturating_add(page.limit);
        Ok(SpendingView {
            month: month.to_string(),
            budget_time_zone: self.calendar.0.iana_name().map(str::to_owned),
            next_page_token: (end < items.len()).then(|| page.token(end.to_string().as_bytes())),
            total: items.len() as u64,
            totals,
            items: items.into_iter().skip(skipped).take(page.limit).collect(),
        })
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

    fn item_of(
        &self,
        tasks: &TaskService,
        key: Key,
        bought: &Purchase,
        share: Share,
    ) -> Result<SpendingItem, ApiError> {
        let run = key.0;
        let receipt = bought.receipts.agreed();
        let terms = receipt.map(|receipt| &receipt.terms).or(bought.award.as_ref().map(|award| &award.terms));
        let is_task = Subject::of(run) == Subject::Task;
        let id = terms.filter(|_| !is_task).map_or(run.task, |terms| TaskId(terms.lease.0));

        let labels = labels::stored(&self.store, id).map_err(internal)?;
        let name = labels.as_ref().and_then(|labels| labels.name.clone());
        let group = is_task.then(|| tasks.task_group(id)).flatten();
        let (kind, name, id) = match group {
            Some(TaskGroup::Array(array)) => ("array", name, Some(array)),
            Some(TaskGroup::Service(service)) => ("service", Some(service), None),
            Some(TaskGroup::Workspace(workspace)) => ("workspace", Some(workspace), None),
            None => (kind_of(run), name, Some(id)),
        };

        let awarded = bought.award.as_ref().and_then(|award| award.quantity.as_ref());
        let quantity = receipt.map(|receipt| &receipt.quantity).or(awarded);
        Ok(SpendingItem {
            kind: kind.to_owned(),
            name,
            id: id.map(|id| id.to_string()),
            project: bought.project.to_string(),
            user: labels.map(|labels| labels.user),
            run_ms: share.run_ms,
            chip_ms: share.run_ms.saturating_mul(quantity.map_or(0, |quantity| quantity.chip_milli)) / 1000,
            cost: share.cost,
        })
    }
}

type Visit<'a> = &'a mut dyn FnMut(Key, &Purchase, ReceiptState) -> Result<(), ApiError>;

/// More runs than a region has open at once.
const UNSETTLED_MAX: usize = 1_000_000;

/// Adds a run to the item of the same project, kind, id or name, and currency.
fn add_item(items: &mut BTreeMap<[String; 4], SpendingItem>, item: SpendingItem) {
    let identity = item.id.clone().or(item.name.clone()).unwrap_or_default();
    let key = [item.project.clone(), item.kind.clone(), identity, item.cost.currency.clone()];
    let Some(sum) = items.get_mut(&key) else {
        items.insert(key, item);
        return;
    };

    sum.run_ms = sum.run_ms.saturating_add(item.run_ms);
    sum.chip_ms = sum.chip_ms.saturating_add(item.chip_ms);
    sum.cost.amount_micro = sum.cost.amount_micro.saturating_add(item.cost.amount_micro);
    sum.cost.agreed_micro = sum.cost.agreed_micro.saturating_add(item.cost.agreed_micro);
    sum.cost.state = sum.cost.state.max(item.cost.state);
}
