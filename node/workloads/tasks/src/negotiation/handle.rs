//! The handle through which services send requests to the driver and await its responses.

use super::batches::BatchSize;
use super::control::{Control, SubmitRequest, Switch};
use super::error::{HandleError, SubmitError};
use super::read_model::TaskReadModel;
use super::scorer::Scorer;
use super::views::{NegotiationGauges, PoolSnapshot, PoolState, ProviderRun, QueueState};
use crate::admission::{Admission, Slot};
use crate::pseudonyms::Pseudonyms;
use arc_swap::ArcSwap;
use consensus_base::shared::Shared;
use consensus_base::time::Now;
use consensus_core::admission::Guest;
use consensus_core::custody::Durability;
use consensus_core::negotiation::{
    Experience, Input, Negotiator, OriginStats, PlanRequest, PlanResult, ProviderStats, Submission,
};
use cpi::ids::{MemberId, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::access::DEFAULT_PROJECT;
use node_artifacts::Transfer;
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot};

/// How long a caller waits for space in the driver's queue.
const ENQUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends requests to the negotiation driver. Cheap to clone.
#[derive(Clone)]
pub struct NegotiationHandle {
    pub(super) gauges: Shared<Arc<ArcSwap<NegotiationGauges>>>,
    pub(super) control: Shared<mpsc::Sender<Control>>,
    pub(super) work: Shared<mpsc::Sender<Control>>,
    pub(super) read_model: Shared<Arc<TaskReadModel>>,
    pub(super) admission: Shared<Admission>,
    pub(super) pseudonyms: Shared<Pseudonyms>,
    pub(super) scorer: Option<Shared<Scorer>>,
    pub(super) refusal: Arc<OnceLock<&'static str>>,
    pub(super) funds: Arc<ArcSwap<BTreeMap<String, BTreeMap<String, u64>>>>,
    pub(crate) gate: Shared<crate::spending::GateSlot>,
}

impl NegotiationHandle {
    /// Returns a handle that consults `scorer` for each submission and plan.
    #[must_use]
    pub fn scored_by(self, scorer: Option<Scorer>) -> Self {
        Self { scorer: scorer.map(Shared::new), ..self }
    }

    /// The external scorer, if one is configured.
    pub fn scorer(&self) -> Option<&Scorer> {
        self.scorer.as_deref()
    }

    /// Replaces what is left of the hard budgets, in millionths by project and currency. It limits default amounts.
    pub fn set_funds(&self, funds: BTreeMap<String, BTreeMap<String, u64>>) {
        self.funds.store(Arc::new(funds));
    }

    /// What a project may still spend, by currency. Empty if nothing limits it.
    pub fn funds_of(&self, project: &str) -> BTreeMap<String, u64> {
        self.funds.load().get(project).cloned().unwrap_or_default()
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.admission
    }

    /// The names by which providers know this region's users.
    pub fn pseudonyms(&self) -> &Pseudonyms {
        &self.pseudonyms
    }

    /// The latest snapshot of the gauges for metrics.
    pub fn gauges(&self) -> Arc<NegotiationGauges> {
        self.gauges.load_full()
    }

    /// The read model of tasks.
    pub fn read_model(&self) -> &Arc<TaskReadModel> {
        &self.read_model
    }

    /// Submits a task. Returns once it is on disk, with the durability that it reached.
    pub async fn submit(&self, submission: Submission) -> Result<Durability, SubmitError> {
        self.submit_admitted(submission, None, BatchSize::ONE).await
    }

    /// Like [`Self::submit`]. The task holds `slot` until its first decision.
    pub(crate) async fn submit_admitted(
        &self,
        mut submission: Submission,
        slot: Option<Slot>,
        batch: BatchSize,
    ) -> Result<Durability, SubmitError> {
        self.check_open().map_err(SubmitError::Refused)?;
        // A task with a plan was already scored when the plan was made.
        if let Some(scorer) =
            self.scorer.as_ref().filter(|_| submission.plan.is_none() && submission.scores.pin().is_none())
        {
            submission.scores = scorer.ask(&submission.need, &submission.wishes, self.pools()).await;
        }

        let (response, waiting) = oneshot::channel();
        let request = SubmitRequest {
            submission,
            trace: TraceId::current(),
            slot: slot.map(|slot| (slot, Instant::now())),
            response,
        };
        self.send(&self.work, Control::Submit(Box::new(request), batch)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)?.map_err(SubmitError::Refused)
    }

    /// Collects offers and refusals for a task without submitting it.
    pub async fn plan(&self, request: PlanRequest) -> Result<PlanResult, HandleError> {
        self.plan_in(DEFAULT_PROJECT, None, request).await
    }

    /// Like [`Self::plan`], among the pools that the budgets of `project` allow, and that have not banned `guest`.
    pub(crate) async fn plan_in(
        &self,
        project: &str,
        guest: Option<Guest>,
        mut request: PlanRequest,
    ) -> Result<PlanResult, HandleError> {
        if let Some(scorer) = &self.scorer {
            request.scores = scorer.ask(&request.need, &request.wishes, self.pools()).await;
        }
        let (answer, waiting) = oneshot::channel();
        self.send(&self.work, Control::Plan(project.to_owned(), guest, Box::new(request), answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Ends the holds of a user's plans, apart from `kept`. Call it before any request of that user which needs capacity.
    /// If it fails, the holds expire within a minute.
    pub async fn release_holds(&self, user: &str, kept: Option<PlanId>) {
        let Ok(user) = self.pseudonyms.name_of(user) else { return };

        if let Err(error) = self.update(move |machine, _| machine.release_holds(user, kept)).await {
            tracing::debug!(%error, "failed to release the holds of a user's plans");
        }
    }

    /// Requests cancellation of a task. Returns before the request is durable.
    pub async fn cancel(&self, task: TaskId, principal: String) -> Result<(), HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::Cancel(task, principal, answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Returns this region's pools and those in other regions' capacity digests.
    pub async fn pools(&self) -> Result<Vec<PoolState>, HandleError> {
        Ok(self.pool_snapshot().await?.into_pools())
    }

    /// Returns this region's pools.
    pub async fn own_pools(&self) -> Result<Vec<PoolState>, HandleError> {
        Ok(self.pool_snapshot().await?.own)
    }

    async fn pool_snapshot(&self) -> Result<PoolSnapshot, HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::ReadPools(answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Returns the runs for which this region is the provider.
    pub async fn runs(&self) -> Result<Vec<ProviderRun>, HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::ReadRuns(answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Returns a local task's queue position, or `None` if the task is not queued.
    pub async fn queue(&self, task: TaskId) -> Result<Option<QueueState>, HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::ReadQueue(task, answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Returns the statistics observed for `members`, omitting members without any.
    pub async fn learned(&self, members: Vec<MemberId>) -> Result<Vec<(MemberId, Experience)>, HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::ReadLearned(members, answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Returns the origin's counters, the provider's counters and the number of holds.
    pub async fn stats(&self) -> Result<(OriginStats, ProviderStats, usize), HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::ReadStats(answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Reads the negotiator's state. `read` runs in the driver, so it must be quick.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Negotiator) -> T + Send + 'static,
    ) -> Result<T, HandleError> {
        self.update(move |machine, now| {
            machine.set_pricing_time(now.wall);
            read(machine)
        })
        .await
    }

    /// Calls the negotiator and performs the resulting actions. Returns before their records are durable.
    pub async fn update<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Negotiator, Now) -> T + Send + 'static,
    ) -> Result<T, HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(
            &self.control,
            Control::Update(Box::new(move |machine, now| drop(answer.send(change(machine, now))))),
        )
        .await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Cordons or uncordons a local pool. The setting is on disk when this returns, so it survives restarts.
    pub async fn cordon(&self, pool: &str, on: bool) -> Result<(), HandleError> {
        self.switch(Switch::Cordon { pool: pool.to_owned(), on }).await
    }

    /// Starts or stops draining this region. The setting is on disk when this returns, so it survives restarts.
    pub async fn drain(&self, on: bool) -> Result<(), HandleError> {
        self.switch(Switch::Draining { on }).await?;
        if self.check_open().is_err() { self.feed(Input::Draining(true)).await } else { Ok(()) }
    }

    /// Refuses submissions and other regions' tasks until the node restarts. Accepted tasks continue.
    pub async fn refuse_new_work(&self, why: &'static str) {
        let _ = self.refusal.set(why);
        // Sending fails only if the driver has stopped.
        let _ = self.control.send(Control::Feed(Box::new(Input::Draining(true)))).await;
    }

    /// Fails after [`Self::refuse_new_work`].
    pub fn check_open(&self) -> Result<(), Reason> {
        self.refusal.get().map_or(Ok(()), |why| Err(Reason::new(ReasonCode::RegionDraining, *why)))
    }

    async fn switch(&self, switch: Switch) -> Result<(), HandleError> {
        let (answer, waiting) = oneshot::channel();
        self.send(&self.control, Control::Switch(switch, answer)).await?;
        waiting.await.map_err(|_| HandleError::Stopped)
    }

    /// Passes an input from the registry, the mesh or an adapter to the negotiator.
    pub async fn feed(&self, input: Input) -> Result<(), HandleError> {
        self.send(&self.control, Control::Feed(Box::new(input))).await
    }

    /// Records the measured speed of a transfer to `member`. The sample is dropped if the driver's queue is full.
    pub fn note_transfer(&self, member: MemberId, transfer: Transfer) {
        let moved = Input::Moved { member, bytes: transfer.bytes, ms: transfer.took.as_millis() as u64 };
        let _ = self.control.try_send(Control::Feed(Box::new(moved)));
    }

    async fn send(&self, queue: &mpsc::Sender<Control>, control: Control) -> Result<(), HandleError> {
        match tokio::time::timeout(ENQUEUE_TIMEOUT, queue.send(control)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(HandleError::Stopped),
            Err(_) => Err(HandleError::Busy),
        }
    }
}
