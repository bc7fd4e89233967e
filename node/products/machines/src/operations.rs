//! Makes `/v1/operations` work on the records of machines: admits its operations, and adopts the machines that they made.
//!
//! Such a machine is in its project's own region, and is named by its id.

use crate::hosting::{Hosted, Step};
use crate::owned::Owned;
use crate::protocol::{Action, Charging, Creation, Place, Price, growth};
use crate::{Machines, failed, of_growth, refused};
use adapter_contract::resources::{ProvisionRequest, ReserveRequest};
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_core::operation::{OperationPhase, OperationRecord, Verb};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::elastic::ELASTIC_PRINCIPAL;
use node_api::machines::{MachineState, RENT_USER};
use node_api::problem::{ApiError, Code};
use node_api::time::now;
use node_supply::operations::service::MachineGate;
use node_tasks::spending::Reservation;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;

/// The order of a machine, from its operation or from billing.
struct Provisioning {
    id: TaskId,
    backend: String,
    principal: String,
    place: Place,
    size: Quantity,
    image: Option<String>,
    ordered_at: Timestamp,
}

impl Provisioning {
    fn of(operation: &OperationRecord) -> Option<Self> {
        let request: ProvisionRequest = serde_json::from_slice(&operation.request).ok()?;
        Some(Self {
            id: operation.resource,
            backend: operation.adapter.clone(),
            principal: operation.principal.clone(),
            place: Place { pool: request.pool, class: request.class, chip_model: None },
            size: request.need,
            image: request.image,
            ordered_at: operation.begun,
        })
    }
}

/// The step that an operation is. `price` is the machine's after it.
fn step_of(operation: &OperationRecord, price: &Price) -> Option<Step> {
    let action = match operation.verb {
        Verb::Provision => Action::Create(Creation::default()),
        Verb::Modify(size) => Action::Resize(Price { size, ..price.clone() }),
        Verb::Start => Action::Start,
        Verb::Stop => Action::Stop,
        Verb::Restart => Action::Restart,
        Verb::Release => Action::Delete,
        Verb::Reserve | Verb::Unreserve => return None,
    };
    Some(Step { operation: operation.id, action })
}

fn unreadable() -> ApiError {
    ApiError::new(Code::Internal, "failed to read the operation's request")
}

#[async_trait]
impl MachineGate for Machines {
    async fn begin(&self, operation: OperationRecord) -> Result<OperationRecord, ApiError> {
        match operation.verb {
            Verb::Provision => self.begin_provision(operation).await,
            Verb::Reserve => {
                let request: ReserveRequest = serde_json::from_slice(&operation.request).map_err(|_| unreadable())?;
                let place = Place { pool: request.pool, class: request.class, chip_model: None };
                self.hosting.check_open(self.hosting.me(), &place, Quantity::default()).await.map_err(refused)?;
                Ok(self.parts.operations.handle.begin(operation).await?)
            }
            _ => self.begin_change(operation).await,
        }
    }
}

impl Machines {
    async fn begin_provision(&self, operation: OperationRecord) -> Result<OperationRecord, ApiError> {
        let order = Provisioning::of(&operation).ok_or_else(unreadable)?;
        let project = Owner::parse(&operation.principal).project;
        self.policy(project)?.check_provider(self.hosting.me())?;

        let _turn = self.hosting.machines.turn(order.id).await;
        let _admitting = self.hosting.admitting.lock().await;
        self.hosting.check_open(self.hosting.me(), &order.place, order.size).await.map_err(refused)?;
        self.check_quota(project, order.size).await?;

        let begun = self.parts.operations.handle.begin(operation).await?;
        self.adopt(Provisioning { ordered_at: begun.begun, ..order }, std::slice::from_ref(&begun)).await?;
        Ok(begun)
    }

    async fn begin_change(&self, operation: OperationRecord) -> Result<OperationRecord, ApiError> {
        let _turn = self.hosting.machines.turn(operation.resource).await;
        let hosted = self.hosting.machines.get(operation.resource);
        let is_meant =
            |hosted: &Hosted| hosted.backend == operation.adapter && hosted.condition != MachineState::Deleted;
        let Some(mut hosted) = hosted.filter(is_meant) else {
            return Ok(self.parts.operations.handle.begin(operation).await?);
        };

        let _admitting = self.hosting.admitting.lock().await;
        let (price, mut reservation) = self.admit_change(&hosted, &operation).await?;
        let begun = self.parts.operations.handle.begin(operation).await?;
        reservation.confirm();

        if let Some(step) = step_of(&begun, &price) {
            let is_imposed = step.action == Action::Delete && hosted.owner != self.hosting.me();
            hosted.begin(step, now());
            if is_imposed {
                hosted.reason = Some(Reason::new(ReasonCode::Cancelled, "its provider's operator deleted it"));
            }
            self.hosting.save(&mut hosted).await?;
        }
        Ok(begun)
    }

    /// Returns the machine's price after the operation. The route has reserved the money for an allocation.
    async fn admit_change(
        &self,
        hosted: &Hosted,
        operation: &OperationRecord,
    ) -> Result<(Price, Reservation), ApiError> {
        let is_start = matches!(operation.verb, Verb::Start | Verb::Restart) && hosted.state() != MachineState::Ready;
        let size = if let Verb::Modify(size) = operation.verb { Some(size) } else { None };
        if !is_start && size.is_none() {
            return Ok((hosted.price.clone(), Reservation::default()));
        }

        let Some(owned) = self.owned.get(hosted.id) else {
            let region = self.parts.members.region(hosted.owner);
            let detail = format!("machine {} is rented to {region}, which alone may start or resize it", hosted.id);
            return Err(ApiError::new(Code::Refused, detail));
        };

        let Some(size) = size else {
            self.hosting.admit_start(hosted).await.map_err(refused)?;
            let reservation =
                if owned.is_rented() { self.reserve_start(&owned).await? } else { Reservation::default() };
            return Ok((hosted.price.clone(), reservation));
        };

        let added = growth(&hosted.claim(), &size);
        if added != Quantity::default() {
            self.hosting.check_open(hosted.owner, &hosted.place, added).await.map_err(of_growth).map_err(refused)?;
            self.check_growth(&owned.project, added).await?;
        }

        let price = self.hosting.price(hosted.owner, &hosted.place, size).await;
        if !owned.is_rented() {
            return Ok((price.unwrap_or_else(|_| hosted.price.clone()), Reservation::default()));
        }
        let price = price.map_err(refused)?;
        let reservation = self.reserve_resize(Owner::parse(&operation.principal).user, &owned, &price).await?;
        Ok((price, reservation))
    }

    /// Records a machine at both sides, with the operations on it that have not ended.
    async fn adopt(&self, mut order: Provisioning, operations: &[OperationRecord]) -> Result<(), Reason> {
        let me = self.hosting.me();
        let class = self.parts.operations.plugins.server_class(&order.place.pool, &order.place.class);
        order.place.chip_model = class.and_then(|(_, class)| class.chip).map(|chip| chip.model);

        // The first poll finds the price if the pool's plugin has not started yet.
        let price = self.hosting.price(me, &order.place, order.size).await;
        let mut hosted = Hosted {
            backend: order.backend,
            principal: order.principal,
            place: order.place,
            price: price.unwrap_or_else(|_| Price { size: order.size, ..Price::default() }),
            charging: Charging::Allocation,
            image: order.image,
            created_at: order.ordered_at,
            ..Hosted::new(order.id, me, now())
        };

        for operation in operations {
            match (operation.ended, &operation.sight) {
                (Some(at), Some(sight)) => hosted.observe(Some(sight), at),
                (Some(_), None) => {}
                (None, _) => hosted.steps.extend(step_of(operation, &hosted.price)),
            }
        }

        let owner = Owner::parse(&hosted.principal);
        let mut owned = Owned::new(hosted.id, &owner, &hosted.id.to_string(), me, hosted.status(), hosted.created_at);

        // The owner's record first: without the other one, the next start adopts the machine again.
        self.save(&mut owned).await?;
        self.hosting.save(&mut hosted).await
    }

    /// Adopts the machines that have no record: all of an earlier release unless this feature `is_introduced`, those
    /// that billing charges, and one whose order a crash interrupted.
    pub(crate) async fn adopt_earlier(&self, is_introduced: bool) -> Result<(), Reason> {
        let handle = self.parts.operations.handle.clone();
        let listed = spawn_blocking(move || handle.list(None, usize::MAX)).await.map_err(failed)?.map_err(failed)?;

        let mut histories = BTreeMap::<TaskId, Vec<OperationRecord>>::new();
        for operation in listed.into_iter().rev() {
            histories.entry(operation.resource).or_default().push(operation);
        }
        histories.retain(|id, _| self.hosting.machines.get(*id).is_none());

        for history in histories.values_mut() {
            history.sort_by_key(|operation| (operation.begun, operation.verb != Verb::Provision));
            let first = &history[0];
            let is_users = first.principal != ELASTIC_PRINCIPAL && Owner::parse(&first.principal).user != RENT_USER;
            let is_unrecorded = !is_introduced || first.ended.is_none();

            let order = Provisioning::of(first).filter(|_| first.verb == Verb::Provision && is_users && is_unrecorded);
            if let Some(order) = order.filter(|order| !has_ended(history, &order.backend)) {
                self.adopt(order, history).await?;
            }
        }

        // Only the newest operations are kept.
        let Some(accounts) = &self.parts.accounts else { return Ok(()) };
        for order in accounts.open_allocations().await.map_err(|error| failed(error.detail))? {
            let history = histories.get(&order.resource).map_or(&[][..], Vec::as_slice);
            let is_recorded = self.hosting.machines.get(order.resource).is_some();
            if order.ttl_ms.is_some() || is_recorded || has_ended(history, &order.adapter) {
                continue;
            }

            let provisioning = Provisioning {
                id: order.resource,
                backend: order.adapter,
                principal: Owner { user: "unknown", project: &order.project }.to_string(),
                place: Place { pool: order.pool.to_string(), class: order.class.to_string(), chip_model: None },
                size: order.need,
                image: None,
                ordered_at: order.requested_at,
            };
            self.adopt(provisioning, history).await?;
        }
        Ok(())
    }
}

/// Whether a machine was never created, or was released. A release through another adapter leaves it running.
fn has_ended(history: &[OperationRecord], backend: &str) -> bool {
    history.iter().any(|operation| match (operation.verb, &operation.phase) {
        (Verb::Provision, OperationPhase::Failed(_)) => true,
        (Verb::Release, OperationPhase::Done) => operation.adapter == backend,
        _ => false,
    })
}
