//! Machines on work orders, and the capacity that they take.

use super::{Manual, lead_times, runs::unfulfilled, unstored};
use crate::{NewOrder, OrderKey};
use adapter_contract::contract::AdapterError;
use adapter_contract::resources::{ProvisionRequest, Resource, ResourceState, ResourceTag};
use cpi::reason::ReasonCode;
use cpi::resource::{Quantity, ServerClass};
use node_api::orders::{OrderKind, OrderState, OrderView};
use node_api::pools::QuantityView;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The sizes of open orders, by pool and class.
pub(super) type Sizes = BTreeMap<(String, String), Vec<Quantity>>;

impl Manual {
    /// Opens a machine's order, unless it has one.
    pub(super) async fn order_machine(&self, request: ProvisionRequest) -> Result<Resource, AdapterError> {
        let _stepping = self.stepping.lock().await;
        if let Some(machine) = self.machine(request.tag) {
            return Ok(machine);
        }
        self.admit(&request)?;
        let ProvisionRequest { tag, pool, class, need, image, user_data, volumes, .. } = request;
        let volumes = volumes.iter().map(|one| format!("{}: {} bytes {}", one.name, one.size_bytes, one.class));
        let volumes = volumes.map(|text| text.trim_end().to_owned()).collect::<Vec<_>>().join("; ");
        let details = [("image", image.unwrap_or_default()), ("user_data", user_data), ("volumes", volumes)];
        let details = details.into_iter().filter(|(_, value)| !value.is_empty());
        let order = NewOrder {
            details: details.map(|(name, value)| (name.to_owned(), value)).collect(),
            promised_at: lead_times::promise(&self.orders, OrderKind::Machine, &pool),
            ..NewOrder::new(OrderKey::Machine(tag), pool, class, need)
        };
        Ok(resource(tag, &self.orders.open_order(order).await.map_err(unstored)?.view))
    }

    pub(super) fn machine(&self, tag: ResourceTag) -> Option<Resource> {
        self.orders.get(&OrderKey::Machine(tag)).map(|order| resource(tag, &order.view))
    }

    /// Refuses a machine for which its class is closed, too small or full.
    fn admit(&self, request: &ProvisionRequest) -> Result<(), AdapterError> {
        let ProvisionRequest { pool, class, need, .. } = request;
        let refuse = |code, why: &str| Err(AdapterError::fatal(code, format!("class {class:?} of pool {pool} {why}")));
        let plugins = self.plugins.upgrade().ok_or_else(|| AdapterError::passing(ReasonCode::Busy, "shutting down"))?;
        let Some((_, servers)) = plugins.server_class(pool, class) else {
            return refuse(ReasonCode::ChipUnavailable, "does not exist");
        };
        let closed = &plugins.stored().restrictions;
        if closed.closed_pools.contains(pool) || closed.closes_class(pool, class) {
            return refuse(ReasonCode::PoolCordoned, "accepts no new work");
        }
        if !servers.per_server.fits(need) {
            return refuse(ReasonCode::ShapeTooLarge, "has smaller servers");
        }
        let mut sizes = self.sizes(&[OrderKind::Task, OrderKind::Machine]);
        let mut sizes = sizes.remove(&(pool.clone(), class.clone())).unwrap_or_default();
        sizes.push(*need);
        if pack(&servers, sizes).len() > servers.servers as usize {
            return refuse(ReasonCode::NoCapacityNow, "has no server with enough free capacity");
        }
        Ok(())
    }

    pub(super) fn sizes(&self, kinds: &[OrderKind]) -> Sizes {
        let mut sizes = Sizes::new();
        for order in self.orders.all() {
            let view = &order.view;
            if kinds.contains(&view.kind) && !view.state.has_ended() {
                sizes.entry((view.pool.clone(), view.class.clone())).or_default().push(need_of(view));
            }
        }
        sizes
    }
}

/// The use of each server that `sizes` need, by first-fit decreasing. There may be more than the class has.
pub(super) fn pack(class: &ServerClass, mut sizes: Vec<Quantity>) -> Vec<Quantity> {
    sizes.sort_by_key(|size| Reverse((size.chip_milli, size.cpu_milli, size.memory_bytes, size.storage_bytes)));
    let mut servers: Vec<Quantity> = Vec::new();
    for size in sizes {
        match servers.iter_mut().find(|used| class.per_server.fits(&used.saturating_add(&size))) {
            Some(used) => *used = used.saturating_add(&size),
            None => servers.push(size),
        }
    }
    servers
}

fn need_of(order: &OrderView) -> Quantity {
    let QuantityView { cpu_milli, memory_bytes, storage_bytes, chip_milli } = order.need;
    Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli }
}

pub(super) fn released(tag: ResourceTag) -> Resource {
    let state = ResourceState::Released;
    Resource { tag, state, handle: String::new(), has: Quantity::default(), addresses: Vec::new() }
}

fn resource(tag: ResourceTag, order: &OrderView) -> Resource {
    let state = match order.state {
        OrderState::Ready => ResourceState::Ready,
        OrderState::Done => return released(tag),
        state if state.has_ended() => ResourceState::Failed(unfulfilled(order)),
        _ => ResourceState::Pending,
    };
    let addresses = order.address.iter().cloned().collect();
    Resource { tag, state, handle: order.id.clone(), has: need_of(order), addresses }
}
