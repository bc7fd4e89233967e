//! Turns a [`NewTask`] into a stored task: resolves its datasets and environment, admits it, has it approved, and passes
//! it to the negotiator or, if it must wait, to the table of deferred tasks.
//!
//! A task belongs to the node that accepted it. Repeating a submission with the same principal and idempotency key
//! returns the same task; the key's row is written atomically with the task. Keys are not replicated, so a key that
//! names an origin is refused by all other nodes.

mod locks;
mod repeats;

use super::admit::{AdmittedTask, Candidate, Purpose, ShownTotals, expanded};
use super::deferred::is_deferred;
use super::estimate::count_of;
use super::ids::new_id;
use super::{TaskError, TaskService, document_of};
use crate::admission::Slot;
use crate::negotiation::{BatchSize, HandleError, SubmitError};
use crate::places::note_volume_use;
use crate::records::idempotency_row;
use crate::spending::Reservation;
use bytes::Bytes;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{Pin, Scores, Submission};
use cpi::ids::{ContentDigest, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::JobId;
pub(super) use locks::SubmissionLocks;
use node_api::access::Owner;
use node_api::quotes::QuoteTerms;
use node_api::tasks::Submitted;
use node_telemetry::trace::TraceId;
use std::sync::Arc;
use tokio::sync::{OwnedMutexGuard, broadcast};

/// A request to submit a task.
pub struct NewTask {
    pub(crate) principal: String,
    pub(crate) kind: TaskKind,
    /// The job that it continues, which is in the same project.
    pub(crate) job: Option<JobId>,
    pub(crate) spec: TaskDocument,
    pub(crate) idempotency_key: Option<String>,
    /// The task is placed exactly as planned, or its submission fails with `plan_changed`.
    pub(crate) plan: Option<PlanId>,
    /// The only place where it may run.
    pub(crate) pin: Option<Pin>,
    pub(crate) shown: Option<ShownTotals>,
    /// It takes the place of `plan` and `shown`.
    pub(crate) quote: Option<QuoteTerms>,
    /// Whether its project's rule for approvals applies. A controller's tasks are approved with their service or
    /// workspace.
    pub(crate) needs_approval: bool,
    /// The task holds it until its first decision.
    pub(crate) slot: Option<Slot>,
}

impl NewTask {
    pub fn new(principal: &str, kind: TaskKind, spec: TaskDocument) -> Self {
        Self {
            principal: principal.to_owned(),
            kind,
            job: None,
            spec,
            idempotency_key: None,
            plan: None,
            pin: None,
            shown: None,
            quote: None,
            needs_approval: false,
            slot: None,
        }
    }

    /// A user's own task.
    pub(crate) fn of_user(principal: &str, spec: TaskDocument, slot: Option<Slot>) -> Self {
        Self { needs_approval: true, slot, ..Self::new(principal, TaskKind::Batch, spec) }
    }

    #[must_use]
    pub fn with_key(self, idempotency_key: String) -> Self {
        Self { idempotency_key: Some(idempotency_key), ..self }
    }
}

/// A task that is on disk.
pub(crate) struct AcceptedTask {
    pub task: TaskId,
    /// False if an earlier submission created the task.
    created: bool,
    /// Whether it was just created from a plan.
    is_planned: bool,
    /// Key and plan locks, held until the caller has its response or has disconnected.
    _guards: Vec<OwnedMutexGuard<()>>,
}

/// An admitted task on its way to the negotiator.
pub(super) struct Placement {
    pub task: TaskId,
    pub new: NewTask,
    pub admitted: AdmittedTask,
    pub batch: BatchSize,
}

impl TaskService {
    /// Submits a task, and returns once it is on disk.
    pub async fn submit_task(self: &Arc<Self>, new: NewTask) -> Result<Submitted, TaskError> {
        if let Some(key) = &new.idempotency_key {
            self.check_key(key)?;
        }

        let permit = self.submissions.enter()?;
        let service = Arc::clone(self);
        let accepting = async move {
            let _permit = permit;
            service.accept(new).await
        };

        // Spawn, so that a disconnecting caller cannot cancel the submission: the key's lock must be held until the
        // task is on disk.
        let accepted = match tokio::spawn(TraceId::current().scope(accepting)).await {
            Ok(accepted) => accepted?,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(HandleError::Stopped.into()),
            },
        };

        if accepted.is_planned {
            self.await_plan(accepted.task).await?;
        }
        Ok(Submitted { task: self.get(accepted.task)?, created: accepted.created })
    }

    /// Submits a probe that may run only at `pin`. Custodians see idempotency keys, so it gets one like the CLI's.
    pub async fn submit_probe(&self, principal: &str, spec: TaskDocument, pin: Pin) -> Result<TaskId, TaskError> {
        let key = format!("origin:{}:{}", self.parts.mesh.me(), TraceId::random());
        let probe = NewTask { pin: Some(pin), ..NewTask::new(principal, TaskKind::Probe, spec) };
        Ok(self.accept(probe.with_key(key)).await?.task)
    }

    /// Returns the task of an earlier submission with the same key, or persists a new one.
    pub(super) async fn accept(&self, mut new: NewTask) -> Result<AcceptedTask, TaskError> {
        let principal = new.principal.clone();
        let owner = Owner::parse(&principal);
        let mut guards = Vec::new();

        if let Some(key) = &new.idempotency_key {
            let row = idempotency_row(&principal, key);
            guards.push(self.submissions.lock_key([row[0], row[1]]).await);

            if let Some(task) = self.earlier_submission(&row, &new.spec, new.job)? {
                return Ok(AcceptedTask { task, created: false, is_planned: false, _guards: guards });
            }
        }

        self.parts.negotiation.check_open().map_err(TaskError::Refused)?;
        self.check_storage(owner.project)?;
        self.apply_quote(owner, &mut new).await?;
        let is_planned = new.plan.is_some();

        // A deferred task is recognised again by its document as it was submitted.
        let has_environment = new.spec.job.environment.is_some();
        let may_wait = is_deferred(&new.spec) || has_environment;
        let as_submitted = if may_wait { document_of(&new.spec)? } else { Bytes::new() };

        // Which version a dataset's name means depends on the tasks that it waits for.
        self.pin_tasks(owner, &mut new.spec).await?;
        self.pin_datasets(owner.project, &mut new.spec).await?;
        if new.kind == TaskKind::Batch {
            self.plan_each(owner.project, &mut new.spec, Some(owner.user)).await?;
            self.check_origin_of_resolved(owner.project, &new.spec).await?;
        }
        self.confirm_shares(owner, &new.spec).await?;
        self.take_small_parts(owner, &mut new.spec).await?;

        let _waiter = if has_environment { Some(self.build_waiters_lock.read().await) } else { None };
        let key = new.idempotency_key.as_deref();
        let new_build = self.provide_environment(&principal, key, &mut new.spec, is_planned).await?;

        let task = if is_deferred(&new.spec) {
            let task = self.defer(new, ContentDigest::of(&as_submitted)).await?;
            if let Some(name) = new_build
                && let Err(error) = self.note_starter(owner.project, name, task).await
            {
                tracing::warn!(task_id = %task, %error, "failed to count a build towards its task's budget");
            }
            task
        } else {
            self.start(new, &mut guards).await?
        };
        Ok(AcceptedTask { task, created: true, is_planned, _guards: guards })
    }

    /// Refuses a task if the disk or its project's quota may have no space for its records or results.
    pub(super) fn check_storage(&self, project: &str) -> Result<(), TaskError> {
        self.parts.store.check_space()?;
        self.parts.store.project_bytes().check(project).map_err(TaskError::Refused)
    }

    /// Admits `new`, settles its quote, and claims the approval that this total needs.
    pub(super) async fn admit_and_approve(
        &self,
        new: &NewTask,
        purpose: Purpose<'_>,
    ) -> Result<(AdmittedTask, Reservation), TaskError> {
        let owner = Owner::parse(&new.principal);
        let mut admitted =
            self.admit(Candidate { owner, kind: new.kind.clone(), job: new.job, spec: &new.spec, purpose }).await?;

        // Only admission finds the restrictions of the uploaded bytes.
        if new.kind == TaskKind::Batch && !admitted.inherited.is_empty() {
            self.check_origin_under(owner.project, "the task", std::slice::from_ref(&admitted.inherited))?;
        }

        let Some(quote) = &mut admitted.record.quote else { return Ok((admitted, Reservation::default())) };
        let (spend_kind, count) = count_of(&new.spec);

        if let Some(shown) = &new.shown {
            *quote = match new.spec.budget.as_ref().filter(|_| new.spec.job.array.is_some()) {
                Some(budget) => shown.element_quote(count, budget, quote),
                None => shown.quote(count),
            };
        } else if let Some(offered) = new.plan.and_then(|plan| self.plans.offered_quote(plan)) {
            // The offer knows what a catalogue may not show.
            quote.raise_to(offered);
        }

        let reservation = match new.needs_approval {
            true => self.approve(&owner, spend_kind, &new.spec, quote, count).await?,
            false => Reservation::default(),
        };
        Ok((admitted, reservation))
    }

    /// Admits and stores a task that waits for nothing.
    async fn start(&self, new: NewTask, guards: &mut Vec<OwnedMutexGuard<()>>) -> Result<TaskId, TaskError> {
        let project = Owner::parse(&new.principal).project.to_owned();
        let task = match new.plan {
            Some(plan) => self.claim_plan(plan, &project, guards).await?,
            None => TaskId(new_id(self.parts.mesh.me())),
        };

        let (mut admitted, mut reservation) = self.admit_and_approve(&new, Purpose::Run).await?;
        admitted.document = expanded(&new.spec, task, new.job)?;

        let spec = new.spec.clone();
        let lineage = self.lineage_of(&project, &spec)?;
        self.subscribe(task, spec.job.notify.clone()).await?;
        let inputs = self.keep_inputs(task, &spec).await?;

        // Check again: an unpinned input may have been garbage-collected since the first check.
        let placed = match self.find_inputs(&spec) {
            Ok(_) => self.place(Placement { task, new, admitted, batch: BatchSize::ONE }).await,
            Err(error) => Err(error),
        };

        match placed {
            Ok(()) => {
                reservation.confirm();
                self.read_model().records().note_lineage(task, &lineage);
                inputs.into_iter().for_each(|digest| self.parts.store.count_for(&project, digest));
                Ok(task)
            }
            // The task may already be on disk and resume after a restart, so keep its inputs pinned.
            Err(error @ TaskError::Driver(HandleError::Stopped)) => Err(error),
            Err(error) => {
                self.forget_inputs(task, &spec).await;
                Err(error)
            }
        }
    }

    /// Returns the id of a plan's task. A second submission of the plan has the same id, so it is refused here, before
    /// it could unpin the first one's inputs.
    async fn claim_plan(
        &self,
        plan: PlanId,
        project: &str,
        guards: &mut Vec<OwnedMutexGuard<()>>,
    ) -> Result<TaskId, TaskError> {
        let expired = |why: String| TaskError::Refused(Reason::new(ReasonCode::OfferExpired, why));

        // This comes first, so that nothing reveals whether another project has such a task.
        if !self.plans.belongs_to(plan, project) {
            let why = "the plan is unknown in this project at this node, already used, or older than ten minutes";
            return Err(expired(why.to_owned()));
        }

        let task = TaskId(plan.0);
        guards.push(self.submissions.lock_plan([task.0[14], task.0[15]]).await);
        if self.read_model().task(task)?.is_some() {
            return Err(expired(format!("the plan was already used for task {task}")));
        }
        Ok(task)
    }

    /// Restricts the task's volumes, and passes it to the negotiator. Returns once it is on disk.
    pub(super) async fn place(&self, placement: Placement) -> Result<(), TaskError> {
        let Placement { task, new, admitted, batch } = placement;
        let AdmittedTask { record, document, need, wishes, confinement, .. } = admitted;

        let submission = Submission {
            task,
            principal: new.principal.chars().take(128).collect(),
            idempotency_key: new.idempotency_key,
            document,
            need,
            wishes,
            deadline_ms: new.spec.deadline.map(|deadline| deadline.ms),
            retry: new.spec.retry.clone(),
            plan: new.plan,
            scores: new.pin.map_or(Scores::NotAsked, |pin| Scores::Pinned(Box::new(pin))),
            admission: Some(Box::new(record)),
            proof: None,
        };

        let records = self.store_of_records();
        note_volume_use(records, task, &new.kind, &new.spec).await.map_err(TaskError::Refused)?;
        confinement.restrict_volumes(records).await.map_err(TaskError::Refused)?;

        match self.parts.negotiation.submit_admitted(submission, new.slot, batch).await {
            Ok(_) => Ok(()),
            Err(SubmitError::Handle(error)) => Err(error.into()),
            Err(SubmitError::Refused(reason)) => {
                confinement.restore_volumes(records).await.map_err(TaskError::Refused)?;
                Err(TaskError::Refused(reason))
            }
        }
    }

    /// Waits until a planned task is bound or has ended. Fails if it ended with `plan_changed`.
    async fn await_plan(&self, id: TaskId) -> Result<(), TaskError> {
        let mut watch = self.read_model().watch();
        loop {
            let task = self.find(id)?;
            if let Some(reason) = task.custody.end.as_ref().and_then(|end| end.reason.clone()) {
                return if reason.code == ReasonCode::PlanChanged { Err(TaskError::Refused(reason)) } else { Ok(()) };
            }
            if task.custody.binding.is_some() || task.summary.state.is_ended() {
                return Ok(());
            }

            match watch.recv().await {
                Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return Err(HandleError::Stopped.into()),
            }
        }
    }
}
