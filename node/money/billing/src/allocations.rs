//! Reports machines and reservations to billing: follows their operations, and confirms the reservations that last.
//! `node-machines` polls the platforms, and passes on what they report.

use crate::driver::Error;
use crate::inbox::{Inbox, Input, now};
use crate::store::NodeStore;
use adapter_contract::resources::{ProvisionRequest, ReserveRequest};
use consensus_base::time::Timestamp;
use consensus_billing::Observation;
use consensus_billing::allocation::{self, Event, Order, Stage};
use consensus_core::operation::{ObservedState, OperationRecord, Verb};
use cpi::resource::{PriceList, Quantity};
use node_api::access::Owner;
use node_api::machines::RENT_USER;
use node_supply::operations::service::OperationService;
use node_tasks::negotiation::NegotiationHandle;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;

/// Interval between confirmations of a reservation.
const CONFIRM_EVERY: Duration = Duration::from_secs(8);
/// Delay before operations or prices are read again after a failure.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) struct AllocationWatch {
    pub inbox: Arc<Inbox>,
    pub store: NodeStore,
    pub operations: Arc<OperationService>,
    pub negotiation: NegotiationHandle,
}

impl AllocationWatch {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        self.report(now(), Event::Started);
        let follow = async {
            while let Err(error) = self.follow().await {
                tracing::warn!(%error, "failed to follow the operations on machines; will read them again");
                tokio::time::sleep(RETRY).await;
            }
        };
        tokio::join!(follow, self.confirm_reservations());
    }

    fn report(&self, at: Timestamp, event: Event) {
        self.inbox.append(|push| push(Input::Observed(at, Observation::Allocation(event))));
    }

    /// Reports the stored operations, in case a crash lost their events, and then each change.
    async fn follow(&self) -> Result<(), Error> {
        let handle = self.operations.handle.clone();
        let mut changes = handle.subscribe();
        let stored = spawn_blocking(move || handle.list(None, usize::MAX)).await??;
        let mut batch: Vec<_> = stored.into_iter().map(Arc::new).collect();
        // Within one millisecond, the list's order is not that of the operations.
        batch.sort_by_key(|operation| (operation.begun, !creates(operation), operation.ended));
        loop {
            // The runs on an elastic pool's machines are charged, not the machines.
            batch.retain(|operation| operation.principal != node_api::elastic::ELASTIC_PRINCIPAL);
            batch.retain(|operation| Owner::parse(&operation.principal).user != RENT_USER);
            let orders = self.priced(batch.iter().map(|operation| order(operation)).collect()).await?;
            for (operation, order) in batch.into_iter().zip(orders) {
                if let Some(order) = order {
                    crate::labels::note_order(&self.store.records, &operation).await?;
                    self.report(now(), Event::Ordered(Box::new(order)));
                }
                self.report(now(), Event::Operation(operation));
            }
            batch = match changes.recv().await {
                Err(RecvError::Closed) => return Ok(()),
                change => vec![change?],
            };
        }
    }

    /// Gives orders the prices of their server classes. A pool whose plugin has not started has its configured prices.
    async fn priced(&self, mut orders: Vec<Option<Order>>) -> Result<Vec<Option<Order>>, Error> {
        if orders.iter().all(Option::is_none) {
            return Ok(orders);
        }
        let configured = self.operations.plugins.backends().pools();
        let priced = self.negotiation.inspect(move |machine| {
            let (provider, mut known) = (machine.provider(), BTreeMap::new());
            let pools: BTreeMap<_, _> =
                configured.iter().chain(provider.capacity().specs()).map(|pool| (pool.name.as_str(), pool)).collect();
            for order in orders.iter_mut().flatten() {
                let Some(pool) = pools.get(order.pool.as_str()) else { continue };
                let Quantity { cpu_milli, memory_bytes, chip_milli, .. } = order.need;
                let prices =
                    known.entry((order.pool.clone(), order.class.clone(), cpu_milli, memory_bytes, chip_milli));
                order.prices = prices
                    .or_insert_with(|| provider.open_ended_class_price(pool, &order.class, &order.need, now()))
                    .clone();
            }
            orders
        });
        Ok(priced.await?)
    }

    /// A reservation cannot be queried. It lasts until it expires.
    async fn confirm_reservations(&self) {
        loop {
            let store = self.store.clone();
            let open = match spawn_blocking(move || allocation::open(&store)).await {
                Ok(Ok(open)) => open,
                failure => {
                    tracing::error!(?failure, "failed to read the metered reservations");
                    Vec::new()
                }
            };

            for allocation in open.iter().filter(|it| it.stage == Stage::Active && it.order.ttl_ms.is_some()) {
                let order = &allocation.order;
                self.report(now(), Event::Polled(order.resource, ObservedState::Ready, order.need));
            }
            tokio::time::sleep(CONFIRM_EVERY).await;
        }
    }
}

fn creates(operation: &OperationRecord) -> bool {
    matches!(operation.verb, Verb::Provision | Verb::Reserve)
}

/// The order, without prices, in an operation that creates a machine or reservation. An operation whose request is damaged fails.
fn order(operation: &OperationRecord) -> Option<Order> {
    let (pool, class, need, volume_bytes, ttl_ms) = match operation.verb {
        Verb::Provision => {
            let ProvisionRequest { pool, class, need, volumes, .. } =
                serde_json::from_slice(&operation.request).ok()?;
            let volume_bytes = volumes.iter().fold(0, |sum: u64, volume| sum.saturating_add(volume.size_bytes));
            (pool, class, need, volume_bytes, None)
        }
        Verb::Reserve => {
            let ReserveRequest { pool, class, need, ttl_ms, .. } = serde_json::from_slice(&operation.request).ok()?;
            (pool, class, need, 0, Some(ttl_ms))
        }
        _ => return None,
    };
    Some(Order {
        resource: operation.resource,
        adapter: operation.adapter.clone(),
        project: Owner::parse(&operation.principal).project.into(),
        prices: PriceList::default(),
        pool: pool.into(),
        class: class.into(),
        need,
        volume_bytes,
        ttl_ms,
        requested_at: operation.begun,
    })
}
