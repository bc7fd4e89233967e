//! Reads receipts, costs and the ledger for a caller, and passes operators' decisions to the driver.

use crate::inbox::{Decision, Inbox, Input, now};
use crate::index::{Scope, state_of};
use crate::store::NodeStore;
use consensus_billing::SettleError;
use consensus_billing::allocation;
use consensus_billing::charging;
use consensus_billing::ledger::{Account, Entry, Source};
use consensus_billing::money::{Currency, Money};
use consensus_billing::period::Calendar;
use consensus_billing::proof::Hash;
use consensus_billing::rating::Usage;
use consensus_billing::run::{Run, Side};
use consensus_billing::store::{self, Key, ReadError};
use cpi::ids::{MemberId, TaskId};
use cpi::run::RunId;
use node_api::access::Permission::{Cost, View};
use node_api::billing::agreement::{AgreementView, SignedStepView};
use node_api::billing::charging::ChargingView;
use node_api::billing::{BalanceView, LedgerEntryView, Parties, ReceiptSide, ReceiptState, ReceiptView, receipt_id};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_http::caller::Caller;
use node_membership::known::KnownMembers;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Rows read at once, and at most for one page. A filtered page can therefore be short although more rows match.
pub(crate) const SCAN_ROWS: (usize, usize) = (256, 16_384);

/// Which receipts to list.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    pub task: Option<TaskId>,
    pub project: Option<String>,
    pub side: Option<ReceiptSide>,
    pub state: Option<ReceiptState>,
}

/// The service behind the billing routes. Its queries block.
#[derive(Clone)]
pub struct Accounts {
    pub(crate) me: MemberId,
    pub(crate) federation: Hash,
    pub(crate) store: NodeStore,
    pub(crate) members: KnownMembers,
    pub(crate) inbox: Arc<Inbox>,
    pub(crate) calendar: Calendar,
}

pub(crate) fn internal(error: impl ToString) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

pub(crate) fn bad_token() -> ApiError {
    ApiError::new(Code::InvalidPageToken, "`page_token` was not given by this list")
}

/// Purchases belong to their project, and sales to the region.
pub(crate) fn may_read(caller: &Caller, project: Option<&str>) -> bool {
    project.map_or(caller.rights().region.has(Cost), |project| caller.may(Cost, project))
}

impl Accounts {
    /// Runs a query on a blocking thread.
    pub(crate) async fn query<T: Send + 'static>(
        self,
        query: impl FnOnce(&Self) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        spawn_blocking(move || query(&self)).await.map_err(internal)?
    }

    /// `None` for a purchase that has neither an award nor a receipt.
    fn view(&self, run: RunId, row: &Run) -> Option<ReceiptView> {
        let (side, project, members) = match row {
            Run::Sale(sale) => (ReceiptSide::Provider, None, [sale.buyer, self.me]),
            Run::Purchase(bought) => (ReceiptSide::Buyer, Some(bought.project.to_string()), [self.me, bought.provider]),
        };
        let [buyer, provider] = members.map(|member| self.members.region(member));
        let parties = Parties { side, project, buyer, provider };
        if row.receipts().latest().is_some() {
            return ReceiptView::of_receipts(row.receipts(), parties);
        }
        let (terms, usage) = match row {
            Run::Sale(sale) => (&sale.terms, sale.usage(now())),
            Run::Purchase(bought) => {
                let running_ms = bought.estimated_ms(self.estimated_until(run.task, bought));
                let usage = Usage { running_ms, ..Usage::default() };
                (&bought.award.as_ref()?.terms, usage)
            }
        };
        let state = state_of(row)?;
        let view = ReceiptView::of_record(run, parties, members, terms, &usage);
        let amount = match row {
            Run::Sale(sale) => sale.rate(&usage).ok(),
            Run::Purchase(bought) => bought.rated(usage.running_ms),
        };
        Some(ReceiptView { state, amount_micro: amount.map_or(view.amount_micro, |amount| amount.micro()), ..view })
    }

    /// Lists up to `limit` of the latest runs that this region provided to others, as task, buyer and the time in ms
    /// for which the program ran.
    ///
    /// # Errors
    /// The records cannot be read.
    pub fn recent_sales(&self, limit: usize) -> Result<Vec<(TaskId, MemberId, u64)>, ApiError> {
        let rows = store::runs(&self.store, store::keys_of(TaskId([u8::MAX; 16])).1, SCAN_ROWS.1).map_err(internal)?;
        let sales = rows.into_iter().filter_map(|(key, row)| match row {
            Run::Sale(sale) if sale.buyer != self.me => Some((key.0.task, sale.buyer, sale.usage(now()).running_ms)),
            _ => None,
        });
        Ok(sales.take(limit).collect())
    }

    /// Up to `limit` runs from `from` downwards, which omit none that matches the filter.
    pub(crate) fn candidates(
        &self,
        filter: &Filter,
        projects: Option<&[String]>,
        from: Key,
        limit: usize,
    ) -> Result<Vec<(Key, Run)>, crate::driver::Error> {
        let scopes = match (projects, filter.side) {
            (Some(_), Some(ReceiptSide::Provider)) => return Ok(Vec::new()),
            (Some(projects), _) => projects.iter().cloned().map(Scope::Project).collect(),
            (None, Some(ReceiptSide::Buyer)) => vec![Scope::Purchases],
            (None, Some(ReceiptSide::Provider)) => vec![Scope::Sales, Scope::OwnSales],
            (None, None) => vec![Scope::Purchases, Scope::Sales],
        };
        let keys = self.store.index.keys(&self.store.records, (&scopes, filter.state), from, limit)?;
        let read = |key: Key| store::run(&self.store, key).map(|run| Some((key, run?))).transpose();
        Ok(match (keys, projects) {
            (Some(keys), _) => keys.into_iter().filter_map(read).collect::<Result<_, _>>()?,
            (None, Some(projects)) => store::purchases(&self.store, projects, from, limit)?,
            (None, None) => store::runs(&self.store, from, limit)?,
        })
    }

    /// Lists receipts, the newest task first.
    pub(crate) fn receipts(
        &self,
        caller: &Caller,
        filter: &Filter,
        page: &PageRequest,
    ) -> Result<Page<ReceiptView>, ApiError> {
        let projects: Option<Vec<String>> = match &filter.project {
            Some(project) => caller.require(Cost, Some(project)).map(|()| Some(vec![project.clone()]))?,
            None if may_read(caller, None) => None,
            None => Some(caller.rights().projects.keys().filter(|name| caller.may(Cost, name)).cloned().collect()),
        };
        let allocation = filter.task.map(|id| allocation::find(&self.store, id)).transpose().map_err(internal)?;
        let task = allocation.flatten().map(|allocation| allocation.task()).or(filter.task);
        let (last, first) = task.map_or_else(
            || (store::keys_of(TaskId([0; 16])).0, store::keys_of(TaskId([u8::MAX; 16])).1),
            store::keys_of,
        );
        let mut after = page.after.as_deref().map(store::parse_key).transpose().map_err(|_| bad_token())?;
        // The first row may be the last of the previous page, and one more shows whether another page follows.
        let (mut items, mut scanned, step) = (Vec::new(), 0, (page.limit + 2).clamp(32, SCAN_ROWS.0));
        let has_more = 'scan: loop {
            let from = after.map_or(first, |after| after.min(first));
            let rows = self.candidates(filter, projects.as_deref(), from, step).map_err(internal)?;
            for (key, row) in rows.iter().filter(|(key, _)| Some(*key) != after).collect::<Vec<_>>() {
                if *key < last {
                    break 'scan false;
                }
                if let Some(view) = self.view(key.0, row).filter(|view| matches(filter, view)) {
                    if items.len() == page.limit {
                        break 'scan true;
                    }
                    items.push(view);
                }
                after = Some(*key);
            }
            scanned += rows.len();
            if rows.len() < step || scanned >= SCAN_ROWS.1 {
                break rows.len() == step;
            }
        };
        let next_page_token = after.filter(|_| has_more).map(|key| page.token(&store::key_bytes(&[], key)));
        Ok(Page { items, next_page_token, total: None })
    }

    /// Returns a run's receipt with its signatures. A run in its own region is shown as a purchase.
    pub(crate) fn receipt(&self, caller: &Caller, run: RunId) -> Result<ReceiptView, ApiError> {
        for side in [Side::Buyer, Side::Provider] {
            if let Some(row) = store::run(&self.store, (run, side)).map_err(internal)?
                && let Some(mut view) = self.view(run, &row)
                && may_read(caller, view.project.as_deref())
            {
                view.attach(&self.federation, row.receipts());
                let explanation = charging::explain(&self.store, (run, side), row).map_err(internal)?;
                view.charging = explanation.map(|it| ChargingView::of(&it, view.price_hour_micro));
                return Ok(view);
            }
        }
        Err(ApiError::not_found(format!("receipt {} in your projects at this node", receipt_id(run))))
    }

    /// Returns what a run's provider signed. An adopter has no receipt for its runs, so those belong to the region.
    pub(crate) fn agreement(&self, caller: &Caller, run: RunId) -> Result<AgreementView, ApiError> {
        let row = store::run(&self.store, (run, Side::Buyer)).map_err(internal)?;
        let project = if let Some(Run::Purchase(bought)) = &row { Some(bought.project.as_str()) } else { None };
        let statements = self.store.tasks.records().statements(run).map_err(internal)?;
        let mut view = AgreementView::of(&statements).map_err(internal)?;
        // An outcome names the task's files.
        if !project.map_or(caller.rights().everywhere(View), |project| caller.may(View, project)) {
            view.items.retain(|item| item.kind != SignedStepView::OUTCOME);
        }
        if view.items.is_empty() || !may_read(caller, project) {
            let id = receipt_id(run);
            return Err(ApiError::not_found(format!(
                "agreement {id} in your projects at this node; a region keeps one for each run that it places in another"
            )));
        }
        Ok(view)
    }

    pub(crate) fn runs_of(&self, task: TaskId) -> Result<Vec<(Key, Run)>, ReadError> {
        let mut limit = 4;
        loop {
            let mut rows = store::runs(&self.store, store::keys_of(task).1, limit)?;
            rows.retain(|(key, _)| key.0.task == task);
            if rows.len() < limit {
                return Ok(rows);
            }
            limit *= 4;
        }
    }

    /// What the runs of a task have cost in one currency, in millionths, apart from those that `is_left_out` accepts.
    pub(crate) fn cost_without(
        &self,
        task: TaskId,
        currency: &str,
        is_left_out: impl Fn(RunId) -> bool,
    ) -> Result<u64, ApiError> {
        let costs = self.runs_of(task).map_err(internal)?.into_iter().filter_map(|(key, row)| match row {
            Run::Purchase(bought) if !is_left_out(key.0) => bought.cost(now()),
            _ => None,
        });
        Ok(costs
            .filter(|cost| cost.currency().as_str() == currency)
            .map(|cost| cost.micro())
            .fold(0, u64::saturating_add))
    }

    /// Reads the driver's state after its next commit.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut consensus_billing::Billing<NodeStore>) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let (reply, result) = oneshot::channel();
        self.inbox.append(move |push| push(Input::Read(Box::new(move |billing| drop(reply.send(read(billing)))))));
        let message =
            "budgets and balances need billing, which is not running; see `billing.enabled` and the node's log";
        result.await.map_err(|_| ApiError::new(Code::Unavailable, message))
    }

    /// Finds a member by its id or region name. If an expelled member had the same name, the later one is meant.
    pub(crate) fn member(&self, name: &str) -> Result<MemberId, ApiError> {
        let members = self.members.load();
        let by_id = name.parse().ok().filter(|id| members.contains_key(id));
        let by_name = || members.iter().rfind(|(_, member)| member.place.region.as_str() == name).map(|(id, _)| *id);
        by_id.or_else(by_name).ok_or_else(|| ApiError::not_found(format!("member {name:?}")))
    }

    fn account_name(&self, account: &Account) -> String {
        match account {
            Account::Partner(member) => format!("partner:{}", self.members.region(*member)),
            Account::Supplier(pool) => format!("supplier:{pool}"),
            Account::Project(project) => format!("project:{project}"),
            Account::Reserved(project) => format!("reserved:{project}"),
            Account::Unconfirmed(project) => format!("unconfirmed:{project}"),
            Account::Commitments => "commitments".to_owned(),
            Account::Tax => "tax".to_owned(),
            Account::Rebates => "rebates".to_owned(),
            Account::Adjustments => "adjustments".to_owned(),
            Account::Cash => "cash".to_owned(),
        }
    }

    /// The balances that the caller may read, sorted by account and currency.
    pub(crate) fn balances(&self, caller: &Caller, project: Option<&str>) -> Result<Vec<BalanceView>, ApiError> {
        let mut views = Vec::new();
        for ((account, currency), balance) in store::balances(&self.store).map_err(internal)? {
            if may_read(caller, account.project()) && (project.is_none() || account.project() == project) {
                views.push(BalanceView {
                    account: self.account_name(&account),
                    currency: currency.to_string(),
                    debits_micro: balance.debits,
                    credits_micro: balance.credits,
                    balance_micro: balance.net(),
                });
            }
        }
        views.sort_by(|a, b| (&a.account, &a.currency).cmp(&(&b.account, &b.currency)));
        Ok(views)
    }

    pub(crate) fn entries(&self, page: &PageRequest) -> Result<Page<LedgerEntryView>, ApiError> {
        let after = page.after.as_deref().map(<[u8; 8]>::try_from).transpose().map_err(|_| bad_token())?;
        let mut entries =
            store::entries(&self.store, after.map_or(0, u64::from_be_bytes), page.limit + 1).map_err(internal)?;
        let has_more = entries.len() > page.limit;
        entries.truncate(page.limit);
        let next_page_token = entries.last().filter(|_| has_more).map(|last| page.token(&last.number.to_be_bytes()));
        let view = |entry: Entry| {
            let date = crate::dates::booking_date(&self.store, &self.calendar, &entry).map_err(internal)?;
            Ok(LedgerEntryView {
                number: entry.number,
                written_at: rfc3339(entry.written_at),
                effective_at: rfc3339(entry.effective_at),
                source: match &entry.source {
                    Source::Run(run, _) => receipt_id(*run),
                    Source::Statement(month) => format!("statement:{}", month.period),
                    Source::Payment(payment) => format!("payment:{}", payment.reference),
                },
                debit: self.account_name(&entry.transfer.debit),
                credit: self.account_name(&entry.transfer.credit),
                amount_micro: entry.transfer.amount.micro(),
                currency: entry.transfer.amount.currency().to_string(),
                date: date.to_string(),
            })
        };
        let items = entries.into_iter().map(view).collect::<Result<_, ApiError>>()?;
        Ok(Page { items, next_page_token, total: None })
    }

    /// Returns once the decision is on disk.
    pub(crate) async fn decide(&self, decision: Decision) -> Result<(), ApiError> {
        let (reply, result) = oneshot::channel();
        self.inbox.append(|push| push(Input::Decided(decision, reply)));
        let stopped =
            |_| ApiError::new(Code::Unavailable, "billing is not running; see `billing.enabled` and the node's log");
        result.await.map_err(stopped)?.map_err(|error| {
            let code = match error {
                SettleError::NoSale | SettleError::NoStatement | SettleError::NoClaim => Code::NotFound,
                SettleError::NotFinal
                | SettleError::NoDispute
                | SettleError::OtherAmount(_)
                | SettleError::OtherStatement
                | SettleError::ReferenceUsed(_)
                | SettleError::PaymentRejected
                | SettleError::PaymentReceived => Code::Conflict,
                SettleError::Note | SettleError::Amount(_) | SettleError::FuturePeriod(_) | SettleError::Payment(_) => {
                    Code::Invalid
                }
                SettleError::Read(_) => Code::Internal,
            };
            let problem = ApiError::new(code, error.to_string());
            match error {
                SettleError::NoSale => problem.hint("Ask the provider to run this command."),
                _ => problem,
            }
        })
    }
}

/// A run in its own region is listed once, as a purchase, unless sales are asked for.
fn matches(filter: &Filter, view: &ReceiptView) -> bool {
    let is_listed = view.side == ReceiptSide::Buyer || view.buyer_member != view.provider_member;
    filter.side.map_or(is_listed, |side| side == view.side) && filter.state.is_none_or(|state| state == view.state)
}

/// Validates an amount from a request.
pub(crate) fn money(amount_micro: u64, currency: &str) -> Result<Money, ApiError> {
    Money::new(amount_micro.into(), Currency::new(currency))
        .map_err(|error| ApiError::new(Code::Invalid, error.to_string()))
}
