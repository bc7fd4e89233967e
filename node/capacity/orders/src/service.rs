//! The service: one change at a time, stored and then published. This file has what a backend calls.
//!
//! If work on a task or machine has begun, the write that ends its order also opens a tear-down order.

use crate::lead_time::WorkingHours;
use crate::order::{NewOrder, Order, OrderKey};
use crate::secrets;
use crate::store::{ATTACHMENTS, NOTICE_ROWS, ORDER_ROWS, OpenError, TEMPLATE_ROWS, attachment_key};
use crate::templates::{self, Templates};
use adapter_contract::resources::ResourceTag;
use adapter_contract::vault::Vault;
use consensus_base::shared::Shared;
use consensus_core::operation::Verb;
use consensus_store::{RecordBatch, Records};
use cpi::resource::Quantity;
use jiff::Timestamp;
use node_api::access::Owner;
use node_api::orders::{OrderKind, OrderNotice, OrderTemplate, OrderView};
use node_api::problem::{ApiError, Code};
pub(crate) use node_api::time::timestamp as now;
use node_supply::operations::OperationRows;
use node_supply::plugins::StoredPools;
use node_tasks::records::TaskRecords;
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{OwnedMutexGuard, broadcast};

/// Changes that a subscriber may lag behind.
const CHANGES_MAX: usize = 1_024;

/// The dependencies of [`Orders`].
pub struct OrdersParts {
    /// This region's name.
    pub region: String,
    /// The IANA name of its time zone.
    pub time_zone: String,
    /// The node's records.
    pub records: Records,
    /// Holds the key that encrypts commands and access details.
    pub vault: Arc<Vault>,
    /// Returns the pools' partners and the partners' staff.
    pub stored_pools: Arc<dyn Fn() -> Arc<StoredPools> + Send + Sync>,
}

/// This region's work orders. Cheap to clone. Reads are from memory, and show only what is on disk.
#[derive(Clone)]
pub struct Orders {
    pub(crate) parts: Shared<OrdersParts>,
    state: Shared<Mutex<State>>,
    writing: Arc<tokio::sync::Mutex<()>>,
    changes: broadcast::Sender<Arc<Order>>,
    /// Wakes the backend, whose lead times depend on the templates.
    pub(crate) templates_changed: Arc<tokio::sync::Notify>,
}

struct State {
    orders: BTreeMap<String, Arc<Order>>,
    templates: Arc<Templates>,
}

/// A change in the making. No other change starts until it is committed or dropped.
pub(crate) struct Draft {
    /// New and changed orders.
    pub(crate) orders: Vec<Order>,
    pub(crate) removed: Vec<Arc<Order>>,
    pub(crate) templates: Option<Templates>,
    /// Further records to write with the change.
    pub(crate) batch: RecordBatch,
    _writing: OwnedMutexGuard<()>,
}

/// The current time, in whole milliseconds.
impl Orders {
    /// Loads the orders and templates.
    pub fn open(parts: OrdersParts) -> Result<Self, OpenError> {
        let stored = TEMPLATE_ROWS.rows(&parts.records).collect::<Result<_, _>>()?;
        let templates = Arc::new(Templates { stored, time_zone: parts.time_zone.clone() });
        let state = State { orders: ORDER_ROWS.rows(&parts.records).shared()?, templates };
        Ok(Self {
            parts: Shared::new(parts),
            state: Shared::new(Mutex::new(state)),
            writing: Arc::default(),
            changes: broadcast::Sender::new(CHANGES_MAX),
            templates_changed: Arc::default(),
        })
    }

    /// The order for `key`.
    pub fn get(&self, key: &OrderKey) -> Option<Arc<Order>> {
        self.by_id(&key.id())
    }

    /// All orders, in no particular order.
    pub fn all(&self) -> Vec<Arc<Order>> {
        self.state().orders.values().cloned().collect()
    }

    /// A pool's orders, oldest first.
    pub fn of_pool(&self, pool: &str) -> Vec<Arc<Order>> {
        let mut orders: Vec<_> =
            self.state().orders.values().filter(|order| order.view.pool == pool).cloned().collect();
        orders.sort_by_key(|order| order.view.times.opened_at);
        orders
    }

    /// Receives each order after a change is on disk. A receiver that lags must read [`Self::all`].
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<Order>> {
        self.changes.subscribe()
    }

    /// The settings that a new order would get.
    pub fn template(&self, kind: OrderKind, pool: &str) -> OrderTemplate {
        self.templates().effective(pool, Some(kind))
    }

    /// The working hours of that template.
    pub fn working_hours(&self, kind: OrderKind, pool: &str) -> WorkingHours {
        templates::working_hours(&self.template(kind, pool))
    }

    /// Opens an order, or returns the one that has this key.
    pub async fn open_order(&self, mut new: NewOrder) -> Result<Arc<Order>, ApiError> {
        let mut draft = self.draft().await;
        if let Some(order) = self.get(&new.key) {
            return Ok(order);
        }
        let (command, principal) = (new.command.take(), self.principal(new.key)?);
        let mut order = self.fill_in(new);
        order.secret =
            command.map(|command| secrets::encrypt(&self.parts.vault, &order.view.id, &command)).transpose()?;
        if let Some(Owner { user, project }) = principal.as_deref().map(Owner::parse) {
            (order.view.requester, order.view.project) = (Some(user.to_owned()), Some(project.to_owned()));
        }
        draft.orders.push(order.clone());
        self.commit(draft).await?;
        Ok(Arc::new(order))
    }

    /// Replaces the command of a task's order, unless that has ended.
    pub async fn set_command(&self, key: &OrderKey, command: &str) -> Result<(), ApiError> {
        let (vault, id) = (&self.parts.vault, key.id());
        let mut draft = self.draft().await;
        let is_live = |order: &Arc<Order>| order.view.kind == OrderKind::Task && !order.view.state.has_ended();
        let Some(order) = self.get(key).filter(is_live) else { return Ok(()) };
        let stored = order.secret.as_ref().and_then(|secret| secrets::decrypt(vault, &id, secret).ok());
        if stored.as_deref() != Some(command) {
            let mut order = Order::clone(&order);
            order.secret = Some(secrets::encrypt(vault, &id, command)?);
            draft.orders.push(order);
        }
        self.commit(draft).await
    }

    /// Records that an order's task runs. Like the next two, it does nothing if the order has ended or does not exist.
    pub async fn started(&self, key: &OrderKey) -> Result<(), ApiError> {
        self.update(key, |order| order.start(now())).await
    }

    /// Records that an order's task has ended, and why if it failed.
    pub async fn finished(&self, key: &OrderKey, failure: Option<String>) -> Result<(), ApiError> {
        self.update(key, |order| order.finish(now(), failure)).await
    }

    /// Cancels an order whose work is no longer wanted.
    pub async fn withdraw(&self, key: &OrderKey, reason: impl Into<String>) -> Result<(), ApiError> {
        let reason = reason.into();
        self.update(key, |order| order.withdraw(now(), reason)).await
    }

    /// Ends a machine's order and erases its access details. Returns the tear-down order, if work had begun. Idempotent.
    pub async fn release(&self, tag: ResourceTag) -> Result<Option<Arc<Order>>, ApiError> {
        self.update(&OrderKey::Machine(tag), |order| order.release(now())).await?;
        Ok(self.get(&OrderKey::TearDown(tag)))
    }

    /// The tear-down order that must be stored together with the end of `ended`.
    fn tear_down(&self, ended: &Order) -> Option<Order> {
        let is_new_end = |_: &OrderKey| self.get(&ended.key()).is_some_and(|old| !old.view.state.has_ended());
        let (key, view) = (ended.tear_down().filter(is_new_end).filter(|key| self.get(key).is_none())?, &ended.view);
        let mut order = self.fill_in(NewOrder::new(key, &view.pool, &view.class, Quantity::default()));
        order.view = OrderView {
            need: view.need,
            servers: view.servers,
            address: view.address.clone(),
            partner: view.partner.clone(),
            requester: view.requester.clone(),
            project: view.project.clone(),
            details: BTreeMap::from([("follows_order".to_owned(), view.id.clone())]),
            ..order.view
        };
        Some(order)
    }

    /// Builds an order from the pool's template.
    fn fill_in(&self, new: NewOrder) -> Order {
        let (template, now) = (self.template(new.key.kind(), &new.pool), now());
        let hours = templates::working_hours(&template);
        let after = |seconds: u64| {
            let unix_ms = hours.add(now.as_millisecond().cast_unsigned(), seconds.saturating_mul(1_000));
            i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
        };
        let partner = (self.parts.stored_pools)().partners.get(&new.pool).cloned();
        let mut order = Order::open(new, template, now, after);
        order.view.partner = partner;
        order
    }

    /// The stored owner of a task or machine, if it was requested at this node.
    fn principal(&self, key: OrderKey) -> Result<Option<String>, ApiError> {
        let records = self.parts.records.clone();
        let failed = |error: String| ApiError::new(Code::Unavailable, format!("failed to find the requester: {error}"));
        let mut principal = None;
        match key {
            OrderKey::Task(run) | OrderKey::TaskTearDown(run) => {
                // A custodian also has the tasks of other regions, whose users are not this region's.
                let tasks = TaskRecords::new(records);
                if !tasks.is_kept(run.task).map_err(|error| failed(error.to_string()))? {
                    let task = tasks.task(run.task).map_err(|error| failed(error.to_string()))?;
                    principal = task.map(|task| task.principal);
                }
            }
            OrderKey::Machine(tag) | OrderKey::TearDown(tag) => {
                let found = OperationRows::new(records).each(|operation| {
                    if operation.resource == tag.0 && matches!(operation.verb, Verb::Provision) {
                        principal = Some(operation.principal);
                    }
                });
                found.map_err(|error| failed(error.to_string()))?;
            }
        }
        Ok(principal)
    }

    async fn update(&self, key: &OrderKey, change: impl FnOnce(&mut Order)) -> Result<(), ApiError> {
        let mut draft = self.draft().await;
        draft.orders.extend(self.get(key).map(|order| Order::clone(&order)));
        if let Some(order) = draft.orders.first_mut() {
            change(order);
        }
        self.commit(draft).await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn by_id(&self, id: &str) -> Option<Arc<Order>> {
        self.state().orders.get(id).cloned()
    }

    pub(crate) fn templates(&self) -> Arc<Templates> {
        Arc::clone(&self.state().templates)
    }

    pub(crate) async fn draft(&self) -> Draft {
        let _writing = Arc::clone(&self.writing).lock_owned().await;
        Draft { orders: Vec::new(), removed: Vec::new(), templates: None, batch: RecordBatch::default(), _writing }
    }

    /// Stores and publishes a draft, even if the caller stops waiting. A failure changes nothing.
    pub(crate) async fn commit(&self, draft: Draft) -> Result<(), ApiError> {
        let committed = spawn_task(self.clone().apply(draft)).await;
        committed.map_err(|error| ApiError::new(Code::Internal, format!("the change failed: {error}")))?
    }

    async fn apply(self, draft: Draft) -> Result<(), ApiError> {
        let Draft { mut orders, removed, templates, mut batch, _writing } = draft;
        orders.retain(|order| self.by_id(&order.view.id).as_deref() != Some(order));
        let tear_downs: Vec<_> = orders.iter().filter_map(|order| self.tear_down(order)).collect();
        // First, so that whoever sees an order end also finds its tear-down.
        orders.splice(..0, tear_downs);
        for order in &orders {
            ORDER_ROWS.put(&mut batch, &order.view.id, order);
            self.put_notices(&mut batch, order);
        }
        for view in removed.iter().map(|order| &order.view) {
            ORDER_ROWS.delete(&mut batch, &view.id);
            view.attachments.iter().for_each(|one| ATTACHMENTS.delete(&mut batch, &attachment_key(&view.id, one.id)));
        }
        if batch.is_empty() {
            return Ok(());
        }
        let failed = |error| ApiError::new(Code::DiskFull, format!("failed to store the change: {error}"));
        self.parts.records.commit(batch).await.map_err(failed)?;
        let mut state = self.state();
        for order in removed {
            state.orders.remove(&order.view.id);
        }
        if let Some(templates) = templates {
            state.templates = Arc::new(templates);
            self.templates_changed.notify_one();
        }
        for order in orders.into_iter().map(Arc::new) {
            state.orders.insert(order.view.id.clone(), Arc::clone(&order));
            let _ = self.changes.send(order);
        }
        Ok(())
    }

    /// Queues a notification for each event that is not stored yet.
    fn put_notices(&self, batch: &mut RecordBatch, order: &Order) {
        let stored = self.by_id(&order.view.id).map_or(0, |old| old.view.revision);
        for event in order.view.history.iter().filter(|event| event.revision > stored) {
            let view = OrderView { requester: None, project: None, details: BTreeMap::new(), ..order.summary() };
            let name = format!("{:015}/{}/{:010}", event.at.as_millisecond(), view.id, event.revision);
            let notice = OrderNotice { region: self.parts.region.clone(), event: event.clone(), order: view };
            NOTICE_ROWS.put(batch, &name, &notice);
        }
    }
}
