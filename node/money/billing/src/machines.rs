//! Declares the machines and reservations that projects pay for, as dependants of their projects and pools.

use crate::Accounts;
use crate::inbox::now;
use async_trait::async_trait;
use consensus_billing::allocation::{self, Order};
use node_api::access::Owner;
use node_api::operations::BeginOperation;
use node_api::problem::ApiError;
use node_dependencies::internal::{Dependant, Effect, Kind, Object, Source, unreadable};
use node_http::ports::OperationPort as _;
use node_supply::operations::service::OperationService;
use node_telemetry::internal::spawn_blocking;
use std::sync::Arc;

/// A release that has not finished is requested again after this many ms.
const RELEASE_EVERY_MS: u64 = 300_000;

/// The source of these objects.
pub struct Machines {
    /// Knows which exist.
    pub accounts: Accounts,
    /// Releases them.
    pub operations: Arc<OperationService>,
}

impl Machines {
    async fn orders(&self) -> Result<Vec<Order>, ApiError> {
        let store = self.accounts.store.clone();
        let open = spawn_blocking(move || allocation::open(&store)).await.map_err(unreadable)?.map_err(unreadable)?;
        Ok(open.into_iter().map(|allocation| allocation.order).collect())
    }
}

#[async_trait]
impl Source for Machines {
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
            verb: if order.ttl_ms.is_some() { "unreserve" } else { "release" }.to_owned(),
            resource: Some(resource),
            ..BeginOperation::default()
        };
        let principal = Owner { user, project: &project }.to_string();
        self.operations.begin(&principal, Some(key), request).await.map(drop)
    }
}
