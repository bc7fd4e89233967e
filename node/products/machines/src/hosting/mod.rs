//! The machines that this region provides, to its own projects and to other regions.
//!
//! This file answers owners' orders. `offers` admits and prices them, `driver` carries them out and polls the platforms,
//! `lease` stops the machines that may not go on, and `access` connects streams.

mod access;
mod driver;
mod lease;
mod offers;
mod record;

pub(crate) use record::{Hosted, Step};

use crate::protocol::{
    Action, Change, Creation, INVENTORY, MANAGE, OFFERS, Order, QUOTE, Report, Status, new_id, ordered_at,
};
use crate::store::Store;
use crate::{MachineParts, boot, busy, failed, words};
use adapter_contract::resources::ResourceTag;
use consensus_base::shared::Shared;
use consensus_base::time::Timestamp;
use consensus_billing::rental::Rental;
use consensus_core::negotiation::MachineUse;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::machines::{MachineState, RENT_USER};
use node_api::time::now;
use node_guests::MachineTrace;
use node_storage::{Table, restore, tables};
use node_supply::operations::sight;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const HOSTED_MACHINES: Table<TaskId, Hosted> = Table::versioned::<1>(tables::HOSTED_MACHINES);
/// The most unfinished changes of one machine. A deletion is always accepted.
const STEPS_MAX: usize = 8;
const PAGE_MACHINES: usize = 100;

/// Why an order was not applied.
enum OrderError {
    /// The owner drops its change.
    Refused(Reason),
    /// The owner repeats it.
    Transient(Reason),
}

pub(crate) struct Hosting {
    pub parts: Shared<MachineParts>,
    pub machines: Store<Hosted>,
    /// Held from the check of a name, a quota or free capacity until the machine that passed it is counted.
    pub admitting: Mutex<()>,
    /// What the negotiator was last sent.
    counted: Mutex<Vec<MachineUse>>,
}

impl Hosting {
    pub fn open(parts: Shared<MachineParts>) -> Result<Self, Reason> {
        let machines = Store::open(HOSTED_MACHINES, parts.records.clone())?;
        Ok(Self { parts, machines, admitting: Mutex::default(), counted: Mutex::default() })
    }

    /// Serves other regions, and follows the platforms until `stop`.
    pub async fn start(self: &Arc<Self>, stop: &CancellationToken) -> Result<(), Reason> {
        for mut hosted in self.machines.select(|hosted| Some(hosted.clone())) {
            // A provider gets the ends of its sales to other regions back from their buyers.
            hosted.rent.repeat(if hosted.owner == self.me() { usize::MAX } else { 1 });
            self.machines.save(hosted.id, &hosted).await?;
            if hosted.state().exists() {
                self.trace(&hosted);
            }
        }
        self.count().await?;

        let mesh = &self.parts.mesh;
        mesh.serve(OFFERS, Arc::clone(self), |this, from, query| async move {
            this.offers(from, query).await.map_err(|reason| words(&reason))
        });
        mesh.serve(QUOTE, Arc::clone(self), |this, from, (id, size): (TaskId, Quantity)| async move {
            let hosted = this.machines.get(id).filter(|hosted| hosted.owner == from);
            Ok(this.admit_resize(&hosted.ok_or("the region has no record of the machine")?, size).await)
        });
        mesh.serve(MANAGE, Arc::clone(self), |this, from, order| async move {
            match this.manage(from, order).await {
                Ok(report) => Ok(Ok(report)),
                Err(OrderError::Refused(reason)) => Ok(Err(reason)),
                Err(OrderError::Transient(reason)) => Err(words(&reason)),
            }
        });
        mesh.serve(INVENTORY, Arc::clone(self), |this, from, after| async move { Ok(this.inventory(from, after)) });

        self.spawn_drivers(stop);
        self.watch_leases(stop);
        Ok(())
    }

    pub fn me(&self) -> MemberId {
        self.parts.mesh.me()
    }

    pub fn owner_region(&self, hosted: &Hosted) -> String {
        hosted.former_owner().map_or_else(|| self.parts.members.region(hosted.owner), str::to_owned)
    }

    fn inventory(&self, owner: MemberId, after: Option<TaskId>) -> Vec<(TaskId, Status)> {
        let is_listed = |hosted: &Hosted| hosted.owner == owner && Some(hosted.id) > after && hosted.state().exists();
        let mut page = self.machines.select(|hosted| is_listed(hosted).then(|| (hosted.id, hosted.status())));
        page.truncate(PAGE_MACHINES);
        page
    }

    /// Reports the machines to the negotiator, which counts them against capacity and partners' quotas.
    pub async fn count(&self) -> Result<(), Reason> {
        let mut counted = self.counted.lock().await;
        let machines = self.machines.select(|hosted| {
            let pool = hosted.place.pool.clone();
            let class = hosted.place.class.clone();
            hosted.state().exists().then(|| MachineUse { buyer: hosted.owner, pool, class, size: hosted.claim() })
        });

        if *counted != machines {
            let sent = machines.clone();
            self.parts.negotiation.update(move |machine, _| machine.set_hosted_machines(sent)).await.map_err(busy)?;
            *counted = machines;
        }
        Ok(())
    }

    /// Records a machine of another region's user.
    fn trace(&self, hosted: &Hosted) {
        if hosted.owner == self.me() {
            return;
        }

        self.parts.guests.trace.note_machine(MachineTrace {
            id: hosted.id,
            guest: hosted.guest(),
            pool: hosted.place.pool.clone(),
            hosts: std::iter::once(&hosted.handle).chain(&hosted.addresses).cloned().collect(),
            created_at: hosted.created_at,
            ended_at: hosted.ended_at,
        });
    }

    /// Stores a machine, and then passes its periods to billing.
    pub async fn save(&self, hosted: &mut Hosted) -> Result<(), Reason> {
        self.machines.save(hosted.id, hosted).await?;
        self.trace(hosted);
        self.count().await?;

        let rental = Rental::To(hosted.owner);
        hosted.rent.meter(self.parts.accounts.as_ref(), hosted.id, &hosted.place, rental).await;
        self.machines.save(hosted.id, hosted).await
    }

    async fn manage(&self, from: MemberId, order: Order) -> Result<Report, OrderError> {
        let _turn = self.machines.turn(order.id).await;
        let mut hosted = match (self.machines.get(order.id), &order.change) {
            (Some(hosted), _) if hosted.owner == from => hosted,
            (Some(_), _) => return Err(OrderError::Refused(foreign())),
            (None, Some(Change { id, action: Action::Create(creation), .. })) => {
                self.create(from, &order, *id, creation).await?
            }
            (None, _) => match self.recover(from, &order).await? {
                Some(hosted) => hosted,
                None if self.is_deletion_in_lost_pool(&order) => Hosted {
                    condition: MachineState::Lost,
                    created_at: ordered_at(order.id),
                    ..self.rented(from, &order, String::new())?
                },
                None => return self.unknown(from, order).await,
            },
        };

        if self.may_have_missed_resize(&hosted) {
            hosted.price = order.price;
        }
        hosted.renewed.set(now());
        if let Some(known) = &order.period {
            hosted.rent.acknowledge(known, now());
        }
        if let Some(change) = order.change {
            let requested_at = hosted.rent.date(change.age_ms, order.period.as_ref(), now());
            self.apply(&mut hosted, change, requested_at).await?;
        }

        self.advance(&mut hosted).await.map_err(OrderError::Transient)?;
        Ok(hosted.report(now()))
    }

    fn restored_at(&self) -> Option<Timestamp> {
        let last = restore::last(&self.parts.records).ok().flatten();
        last.map(|last| Timestamp(last.restored_at_ms))
    }

    /// The name of a pool's adapter, if both exist.
    fn backend_of(&self, pool: &str) -> Option<String> {
        let backends = self.parts.operations.plugins.backends();
        let spec = backends.pools().into_iter().find(|spec| spec.name == pool)?;
        backends.get(&spec.backend).map(|_| spec.backend)
    }

    /// Whether `order` deletes a machine whose platform cannot be asked, because a restore may have lost its pool.
    fn is_deletion_in_lost_pool(&self, order: &Order) -> bool {
        let is_deletion = order.change.as_ref().is_some_and(|change| change.action == Action::Delete);
        let predates_restore = self.restored_at().is_some_and(|at| ordered_at(order.id) <= at);
        is_deletion && predates_restore && self.backend_of(&order.place.pool).is_none()
    }

    /// Whether the record is from a backup, and its owner has not called since.
    fn may_have_missed_resize(&self, hosted: &Hosted) -> bool {
        let is_guest = hosted.owner != self.me();
        is_guest && hosted.steps.is_empty() && self.restored_at().is_some_and(|at| hosted.renewed.get() <= at)
    }

    /// Responds about a machine that neither this node nor its platform knows.
    async fn unknown(&self, owner: MemberId, order: Order) -> Result<Report, OrderError> {
        let mut hosted = self.rented(owner, &order, String::new())?;
        if !order.change.is_some_and(|change| change.action == Action::Delete) {
            let detail = match self.backend_of(&order.place.pool) {
                Some(_) => "neither its region nor its platform knows it",
                None => "its region has neither its record nor its pool; ask that region's operator",
            };
            hosted.condition = MachineState::Lost;
            hosted.reason = Some(Reason::new(ReasonCode::RunLost, detail));
            return Ok(hosted.report(now()));
        }

        // Its creation may still be on the way.
        hosted.condition = MachineState::Deleted;
        hosted.ended_at = Some(now());
        self.save(&mut hosted).await.map_err(OrderError::Transient)?;
        Ok(hosted.report(now()))
    }

    /// The record of a machine that `owner` rents, before anything is known about it.
    fn rented(&self, owner: MemberId, order: &Order, backend: String) -> Result<Hosted, OrderError> {
        // Only those who may act on guests' work can use such a project's name in `/v1/operations`.
        let project = format!("{}{}", record::GUEST_PROJECT_PREFIX, self.parts.members.region(owner));
        let known = self.parts.operations.handle.project_of(order.id);
        if known.map_err(|error| OrderError::Transient(failed(error)))?.is_some_and(|known| known != project) {
            return Err(OrderError::Refused(foreign()));
        }

        Ok(Hosted {
            backend,
            pseudonym: order.pseudonym,
            principal: Owner { user: RENT_USER, project: &project }.to_string(),
            place: order.place.clone(),
            price: order.price.clone(),
            ..Hosted::new(order.id, owner, now())
        })
    }

    async fn create(
        &self,
        owner: MemberId,
        order: &Order,
        operation: TaskId,
        creation: &Creation,
    ) -> Result<Hosted, OrderError> {
        let invalid = |error: node_api::problem::FieldError| Reason::new(ReasonCode::InvalidTask, error.message);
        let ssh_keys = boot::public_keys(&creation.ssh_keys).map_err(|error| OrderError::Refused(invalid(error)))?;

        let _admitting = self.admitting.lock().await;
        let admitted = self.admit_order(owner, order, creation.image.as_deref()).await.map_err(OrderError::Refused)?;
        let mut hosted = Hosted {
            place: admitted.offer.place,
            price: admitted.offer.price,
            image: admitted.image.name,
            platform_image: admitted.image.on_platform,
            login: Some(admitted.login),
            ..self.rented(owner, order, admitted.backend)?
        };

        let action = Action::Create(Creation { ssh_keys, ..creation.clone() });
        hosted.begin(Step { operation, action }, now());
        self.save(&mut hosted).await.map_err(OrderError::Transient)?;
        tracing::info!(machine = %hosted.id, %owner, pool = hosted.place.pool, "accepted the order of a machine");
        Ok(hosted)
    }

    /// Searches the platform for a machine whose record a restore has lost.
    async fn recover(&self, owner: MemberId, order: &Order) -> Result<Option<Hosted>, OrderError> {
        let backends = self.parts.operations.plugins.backends();
        let backend = self.backend_of(&order.place.pool);
        let Some((adapter, backend)) = backend.and_then(|name| backends.get(&name).zip(Some(name))) else {
            return Ok(None);
        };

        let mut hosted = self.rented(owner, order, backend)?;
        let found =
            adapter.resource(ResourceTag(order.id)).await.map_err(|error| OrderError::Transient(error.reason))?;
        let Some(found) = found else { return Ok(None) };
        tracing::warn!(machine = %order.id, %owner, "adopted a machine that the backup lacks");

        // Its periods are numbered by its age, and its owner's open one goes on.
        hosted.created_at = ordered_at(order.id);
        if let Some(known) = &order.period {
            hosted.rent.acknowledge(known, now());
        }
        hosted.observe(Some(&sight(found)), now());
        Ok(Some(hosted))
    }

    async fn apply(&self, hosted: &mut Hosted, change: Change, requested_at: Timestamp) -> Result<(), OrderError> {
        let operation = self.parts.operations.handle.get(change.id);
        let is_repetition = operation.map_err(|error| OrderError::Transient(failed(error)))?.is_some()
            || hosted.steps.iter().any(|step| step.operation == change.id);
        if is_repetition || hosted.is_deleting() || hosted.condition == MachineState::Deleted {
            return Ok(());
        }

        let _admitting = self.admitting.lock().await;
        let action = match change.action {
            Action::Create(_) => return Ok(()),
            Action::Delete => Action::Delete,
            action => self.admit_change(hosted, action).await.map_err(OrderError::Refused)?,
        };

        hosted.begin(Step { operation: change.id, action }, requested_at);
        self.save(hosted).await.map_err(OrderError::Transient)
    }

    /// Returns the action with the price that applies.
    async fn admit_change(&self, hosted: &Hosted, action: Action) -> Result<Action, Reason> {
        if hosted.steps.len() >= STEPS_MAX || !hosted.state().exists() {
            return Err(Reason::new(ReasonCode::Contended, format!("the machine is {}", hosted.state().name())));
        }

        // A banned guest may still stop its machine, and so stop paying.
        if action != Action::Stop {
            self.parts.guests.check(hosted.guest())?;
        }

        match action {
            Action::Start | Action::Restart if hosted.condition != MachineState::Ready => {
                self.admit_start(hosted).await?;
                Ok(action)
            }
            Action::Resize(agreed) => {
                let price = self.admit_resize(hosted, agreed.size).await?;
                offers::check_agreed(&price, &agreed)?;
                Ok(Action::Resize(price))
            }
            action => Ok(action),
        }
    }

    /// Stops or deletes a machine in the name of this region. `why` is shown to its owner.
    pub async fn impose(&self, id: TaskId, action: Action, why: &str) -> Result<Option<Hosted>, Reason> {
        let _turn = self.machines.turn(id).await;
        let Some(mut hosted) = self.machines.get(id) else { return Ok(None) };

        let is_stopping = hosted.steps.last().is_some_and(|step| step.action == Action::Stop);
        let has_adapter = self.parts.operations.plugins.backends().get(&hosted.backend).is_some();
        let is_needed = match action {
            Action::Delete if !has_adapter && hosted.must_await_platform(self.restored_at()) => true,
            _ if hosted.is_deleting() || hosted.condition == MachineState::Deleted => false,
            Action::Stop => hosted.state().exists() && hosted.state() != MachineState::Stopped && !is_stopping,
            _ => true,
        };
        if !is_needed {
            return Ok(Some(hosted));
        }

        tracing::info!(machine = %id, owner = %hosted.owner, ?action, why, "acting on a machine as its provider");
        hosted.begin(Step { operation: new_id(), action: action.clone() }, now());
        if action == Action::Stop {
            hosted.stopped_because = Some(format!("its provider stopped it: {why}"));
            hosted.progress.stopped_at = Some(Instant::now());
        } else {
            hosted.reason = Some(Reason::new(ReasonCode::Cancelled, format!("its provider deleted it: {why}")));
        }

        self.save(&mut hosted).await?;
        self.advance(&mut hosted).await?;
        Ok(Some(hosted))
    }
}

fn foreign() -> Reason {
    Reason::new(ReasonCode::NotPermitted, "the machine belongs to another region")
}

node_storage::stored_tables!(json: HOSTED_MACHINES);
