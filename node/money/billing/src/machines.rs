//! Billing's side of the machines and reservations from `/v1/operations`: their polls, and the reservations as
//! dependants of their projects and pools. `node-machines` declares the machines.

use crate::Accounts;
use crate::inbox::{Input, now};
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_billing::Observation;
use consensus_billing::allocation::{self, Event, Order};
use consensus_core::operation::ObservedState;
use cpi::ids::TaskId;
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::operations::BeginOperation;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Kind, Object, Source, unreadable};
use node_supply::operations::service::OperationService;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;

/// A release that has not finished is requested again after this many ms.
const RELEASE_EVERY_MS: u64 = 300_000;

/// The source of these objects.
pub struct Reservations {
    /// Knows which exist.
    pub accounts: Accounts,
    /// Releases them.
    pub operations: Arc<OperationService>,
}

impl Accounts {
    /// The orders of the machines and reservations that have not ended.
    pub async fn open_allocations(&self) -> Result<Vec<Order>, ApiError> {
        let store = self.store.clone();
        let open = spawn_blocking(move || allocation::open(&store)).await.map_err(unreadable)?.map_err(unreadable)?;
        Ok(open.into_iter().map(|allocation| allocation.order).collect())
    }

    /// Passes on a poll that began at `at`. The machine's meter advances only as far as polls confirm it.
    pub fn note_machine(&self, at: Timestamp, machine: TaskId, state: ObservedState, has: Quantity) {
        let event = Event::Polled(machine, state, has);
        self.inbox.append(|push| push(Input::Observed(at, Observation::Allocation(event))));
    }
}

impl Reservations {
    async fn orders(&self) -> Result<Vec<Order>, ApiError> {
        let mut orders = self.accounts.open_allocations().await?;
        orders.retain(|order| order.ttl_ms.is_some());
        Ok(orders)
    }
}

#[async_trait]
impl Source for Reservations {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for order in self.orders().await? {
            let mut object = Object::new(Kind::Machine.in_project(&order.project, order.resource));
            object.uses(Kind::Project.named(&order.project), Effect::Ends);
            object.uses(Kind::Adapter.named(&order.adapter), Effect::Ends);
            object.uses_class(&order.pool, &order.class, Effect::Ends);
            objects.push(object);
        }
        Ok(objects)
    }

    async fn release(&self, dependant: &Dependant, user: &str) -> Result<(), ApiError> {
        let (project, resource) = dependant.object.id.key();
        let order = self.orders().await?.into_iter().find(|order| order.resource.to_string() == resource);
        let Some(order) = order else { return Ok(()) };

        let key = format!("cascade:{resource}:{}", now().0 / RELEASE_EVERY_MS);
        let request = BeginOperation {
            adapter: order.adapter,
            verb: "unreserve".to_owned(),
            resource: Some(resource),
            ..BeginOperation::default()
        };
        let principal = Owner { user, project: &project }.to_string();
        self.operations.begin(&principal, Some(key), request).await.map(drop)
    }
}
