//! Carries out the changes of hosted machines through durable operations, and polls their platforms.

use super::{Hosted, Hosting, Step};
use crate::due::Job;
use crate::protocol::{Action, Charging, Creation, Price, new_id};
use crate::{REMEMBERED_MS, boot, failed};
use adapter_contract::resources::ResourceTag;
use consensus_base::time::Timestamp;
use consensus_core::operation::{Observation, ObservedState, OperationPhase, OperationRecord};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use futures::FutureExt as _;
use node_api::machines::{DEFAULT_LOGIN, MachineState};
use node_api::operations::BeginOperation;
use node_api::time::now;
use node_storage::gate;
use node_supply::operations::sight;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The interval between polls of a machine, and the timeout of one.
const POLL_EVERY: Duration = Duration::from_secs(8);
/// The interval for a machine that is lost or has failed.
const POLL_ABSENT_EVERY: Duration = Duration::from_secs(30);
/// Concurrent polls, and the least time that each takes: at most 20 polls a second.
const POLLS_AT_ONCE: usize = 4;
const POLL_TIME_MIN: Duration = Duration::from_millis(200);
const CHANGES_AT_ONCE: usize = 8;

impl Hosted {
    fn is_expired(&self) -> bool {
        let is_old = self.ended_at.is_some_and(|at| now().0.saturating_sub(at.0) >= REMEMBERED_MS);
        self.steps.is_empty() && is_old && gate::allows(gate::Action::ExpireRecords)
    }

    fn is_poll_due(&self) -> bool {
        let interval = match self.condition {
            MachineState::Deleted => return false,
            // Its operation polls.
            MachineState::Creating if !self.steps.is_empty() => return false,
            MachineState::Lost | MachineState::Failed => POLL_ABSENT_EVERY,
            _ => POLL_EVERY,
        };
        self.progress.polled_at.is_none_or(|at| at.elapsed() >= interval)
    }

    fn request_for(&self, action: &Action) -> BeginOperation {
        let mut request = BeginOperation { adapter: self.backend.clone(), ..BeginOperation::default() };
        request.resource = Some(self.id.to_string());

        let verb = match action {
            Action::Create(Creation { ssh_keys, .. }) => {
                request.resource = None;
                request.pool = Some(self.place.pool.clone());
                request.class = Some(self.place.class.clone());
                request.need = Some(self.price.size);
                request.image.clone_from(&self.platform_image);
                request.user_data = boot::user_data(self.login.as_deref().unwrap_or(DEFAULT_LOGIN), ssh_keys);
                "provision"
            }
            Action::Resize(price) => {
                // The order may have left the disk to the platform, which must not take that for a size.
                let storage_bytes = price.size.storage_bytes.max(self.has.map_or(0, |has| has.storage_bytes));
                request.need = Some(Quantity { storage_bytes, ..price.size });
                "modify"
            }
            Action::Start => "start",
            Action::Stop => "stop",
            Action::Restart => "restart",
            Action::Delete => "release",
        };
        BeginOperation { verb: verb.to_owned(), ..request }
    }
}

fn lost_pool(hosted: &Hosted) -> Reason {
    let Hosted { id, place, .. } = hosted;
    let detail = format!(
        "its region was restored without pool {:.64}, so it may still run, at no charge. That region's operator must \
        add the pool again, or delete the machine on its platform and run `causeway machine delete {id} --hosted`",
        place.pool
    );
    Reason::new(ReasonCode::AdapterDown, detail)
}

impl Hosting {
    pub(super) fn spawn_drivers(self: &Arc<Self>, stop: &CancellationToken) {
        let changes = Job::<Arc<Self>> {
            name: "machine_changes",
            concurrency: CHANGES_AT_ONCE,
            due: |this| {
                let is_due = |hosted: &Hosted| !hosted.steps.is_empty() || hosted.rent.is_due() || hosted.is_expired();
                this.machines.select(|hosted| is_due(hosted).then_some(hosted.id))
            },
            work: |this, id| this.maintain(id).boxed(),
        };
        changes.spawn(Arc::clone(self), stop);

        let polls = Job::<Arc<Self>> {
            name: "machine_polls",
            concurrency: POLLS_AT_ONCE,
            due: |this| this.machines.select(|hosted| hosted.is_poll_due().then_some(hosted.id)),
            work: |this, id| async move { tokio::join!(this.poll(id), tokio::time::sleep(POLL_TIME_MIN)).0 }.boxed(),
        };
        polls.spawn(Arc::clone(self), stop);
    }

    async fn maintain(&self, id: TaskId) -> Result<(), Reason> {
        let _turn = self.machines.turn(id).await;
        let Some(mut hosted) = self.machines.get(id) else { return Ok(()) };

        self.advance(&mut hosted).await?;
        if hosted.is_expired() && !hosted.rent.is_due() {
            self.machines.remove(id).await?;
        }
        Ok(())
    }

    /// Begins the operations of a machine's steps, which are on disk, applies those that have ended, and saves it.
    pub async fn advance(&self, hosted: &mut Hosted) -> Result<(), Reason> {
        if hosted.backend.is_empty() {
            hosted.backend = self.backend_of(&hosted.place.pool).unwrap_or_default();
        }

        // All are begun, because a release may cancel the provisioning before it.
        let mut operations = Vec::new();
        for step in &hosted.steps {
            operations.push(self.operation_of(hosted, step).await?);
        }

        for operation in operations {
            if hosted.steps.is_empty() {
                break;
            }
            let is_deletion = hosted.steps[0].action == Action::Delete;

            match &operation {
                Err(_) if is_deletion && hosted.must_await_platform(self.restored_at()) => {
                    hosted.progress.refusal = Some(lost_pool(hosted));
                    break;
                }
                // The machine has gone with its adapter.
                Err(_) if is_deletion => hosted.finish(Ok(None), now()),
                Err(reason) => hosted.finish(Err(reason.clone()), now()),
                Ok(record) => match &record.phase {
                    OperationPhase::Done => {
                        hosted.finish(Ok(record.sight.as_ref()), now());
                        hosted.progress.polled_at = Some(Instant::now());
                        self.note_delivery(hosted);
                    }
                    // Only the records of an earlier release have a deletion that failed.
                    OperationPhase::Failed(_) if is_deletion => {
                        hosted.steps[0].operation = new_id();
                        break;
                    }
                    OperationPhase::Failed(reason) => match self.smaller_price(hosted, reason).await {
                        Some(price) => {
                            hosted.price = price;
                            hosted.steps[0].operation = new_id();
                        }
                        None => hosted.finish(Err(reason.clone()), now()),
                    },
                    OperationPhase::Waiting | OperationPhase::Working => {
                        hosted.progress.refusal = self.parts.operations.handle.refusal(record.id);
                        break;
                    }
                },
            }
        }
        self.save(hosted).await
    }

    /// Whoever hands a bare server over chooses the login. For an allocation, only the requester may read it.
    fn note_delivery(&self, hosted: &mut Hosted) {
        if hosted.charging == Charging::Rent
            && let Some((user, _)) = self.parts.orders.login_of(ResourceTag(hosted.id))
        {
            hosted.login = Some(user);
        }
    }

    /// The size and price with which a refused creation is tried again. Its owner has agreed to no higher one.
    async fn smaller_price(&self, hosted: &Hosted, refusal: &Reason) -> Option<Price> {
        let size = hosted.smaller_size(refusal)?;
        let price = self.price(hosted.owner, &hosted.place, size).await.ok()?;
        price.is_within(&hosted.price).then_some(price)
    }

    /// The inner error says why the operation can never begin.
    async fn operation_of(&self, hosted: &Hosted, step: &Step) -> Result<Result<OperationRecord, Reason>, Reason> {
        let operations = &self.parts.operations;
        if let Some(record) = operations.handle.get(step.operation).map_err(failed)? {
            return Ok(Ok(record));
        }

        let record = match operations.record(&hosted.principal, None, hosted.request_for(&step.action)) {
            Ok(record) => OperationRecord { id: step.operation, resource: hosted.id, ..record },
            Err(error) => return Ok(Err(Reason::new(ReasonCode::BackendUnsupported, error.detail))),
        };
        let begun = operations.handle.begin(record).await;
        begun.map(Ok).map_err(|error| Reason::new(ReasonCode::Busy, error.to_string()))
    }

    async fn ask_platform(&self, hosted: &Hosted) -> Result<Option<Observation>, Reason> {
        let down = |detail: &str| Reason::new(ReasonCode::AdapterDown, detail);
        let adapter = self.parts.operations.plugins.backends().get(&hosted.backend);
        let adapter = adapter.ok_or_else(|| down("its adapter was removed"))?;

        let response = tokio::time::timeout(POLL_EVERY, adapter.resource(ResourceTag(hosted.id))).await;
        let found = response.map_err(|_| down("the poll timed out"))?.map_err(|error| error.reason)?;
        Ok(found.map(sight))
    }

    /// Holds no turn while it waits for the platform, so that orders are answered meanwhile.
    async fn poll(&self, id: TaskId) -> Result<(), Reason> {
        let Some(before) = self.machines.get(id).filter(Hosted::is_poll_due) else { return Ok(()) };
        let began = Instant::now();
        let at = now();
        let result = self.ask_platform(&before).await;

        let _turn = self.machines.turn(id).await;
        let Some(mut hosted) = self.machines.get(id) else { return Ok(()) };
        let is_outdated = hosted.seen.get() != before.seen.get() || hosted.condition != before.condition;
        if is_outdated {
            return Ok(());
        }

        hosted.progress.polled_at = Some(began);
        match result {
            Ok(sight) => {
                hosted.observe(sight.as_ref(), at);
                if hosted.charging == Charging::Allocation {
                    self.note_allocation(&mut hosted, sight, at).await;
                }
            }
            Err(error) => hosted.miss_poll(&error, at),
        }
        self.save(&mut hosted).await
    }

    /// Passes a poll to billing, which charges such a machine for the size that it really has.
    async fn note_allocation(&self, hosted: &mut Hosted, sight: Option<Observation>, at: Timestamp) {
        if let Some(accounts) = &self.parts.accounts {
            let (state, has) = sight.map_or((ObservedState::Released, Quantity::default()), |it| (it.state, it.has));
            accounts.note_machine(at, hosted.id, state, has);
        }

        let size = hosted.has.unwrap_or(hosted.price.size);
        if size != hosted.price.size || hosted.price.currency.is_empty() {
            let current = self.price(hosted.owner, &hosted.place, size).await;
            hosted.price = current.unwrap_or_else(|_| Price { size, ..hosted.price.clone() });
        }
    }
}
