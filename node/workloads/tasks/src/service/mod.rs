//! The task service: submit, plan, read, explain and cancel. Lists, results and retention are in submodules.
//!
//! A task belongs to the node that accepted it. Repeating a submission with the same principal and idempotency key
//! returns the same task; the key's row is written atomically with the task. Keys are not replicated, so a key that
//! names an origin is refused by all other nodes.

pub mod arrivals;
pub mod audit;
mod carbon;
mod classification;
pub mod data;
pub mod datasets;
pub(crate) mod deferred;
#[doc(hidden)]
pub mod dependants;
pub(crate) mod environments;
mod error;
mod estimate;
pub(crate) mod explain;
#[doc(hidden)]
pub mod holdings;
pub(crate) mod inputs;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod names;
mod notify;
mod outage;
pub(crate) mod outputs;
pub mod places;
mod plan_owners;
mod planning;
pub mod plans;
mod purchase;
pub(crate) mod render;
mod repeats;
mod reports;
pub mod resolve;
mod restored_inputs;
mod restrictions;
mod results;
mod resume;
pub mod retention;
mod retry;
mod stall;
pub mod storage;
mod templates;
pub(crate) mod usage;
#[doc(hidden)]
pub mod volume_moves;

use crate::admission::Slot;
use crate::checkpoints::{ResumeSource, TaskCheckpoints};
use crate::negotiation::{BatchSize, HandleError, NegotiationHandle, SubmitError, TaskEntry, TaskReadModel};
use crate::records::idempotency_row;
use arrivals::Arrivals;
use bytes::Bytes;
use consensus_core::envelope::Federation;
use consensus_core::extension::tags;
use consensus_core::internal::Shared;
use consensus_core::negotiation::{
    DOCUMENT_BYTES_MAX, Need, Pin, Preferences, Scores, Submission, TaskEvent, long_contents, read_document,
};
use consensus_core::time::Timestamp;
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::ids::{ContentDigest, MemberId, PlanId, RegionName, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{PathVariables, TaskDocument};
use cpi::task::{Objective, TaskSpec, validate_task};
use deferred::expanded;
use ed25519_dalek::SigningKey;
use error::KEY_BYTES_MAX;
pub use error::TaskError;
use explain::explain_view;
use node_api::access::{Owner, Permission, Rights};
use node_api::tasks::{EventView, ExplainView, Submitted, TaskView};
pub(crate) use node_api::time::now_ms;
use node_artifacts::ArtifactStore;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_runs::logs::LogService;
use node_telemetry::trace::TraceId;
pub use notify::TaskNotifier;
use plan_owners::PlanOwners;
use plans::weights_view;
use render::{event_view, history, task_view};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, broadcast};

/// Number of striped locks that serialize submissions with the same idempotency key or plan. Far more than are
/// admitted at once, because a submission holds its lock until it is durable.
const STRIPES: usize = 4_096;
/// Attempts shown by `explain`.
const ATTEMPTS_SHOWN: usize = 10;
/// How long a cancellation waits for the custodian that decides for the task.
const CANCEL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Dependencies and settings of the task service.
pub struct TaskParts {
    /// Handle to the negotiation driver.
    pub negotiation: NegotiationHandle,
    /// The current member list.
    pub members: KnownMembers,
    /// Handle to the peer-to-peer mesh.
    pub mesh: MeshHandle,
    /// The federation that residency records are signed for.
    pub federation: Federation,
    /// This member's key for signing residency records.
    pub signing_key: Arc<SigningKey>,
    /// Reads the logs of active runs.
    pub logs: LogService,
    /// Stores inputs and results.
    pub store: ArtifactStore,
    /// Fetches the results of tasks that another custodian closed.
    pub arrivals: Arrivals,
    /// How long results are kept after their task's end, in ms.
    pub results_ms: u64,
    /// Returns the current dictionary.
    pub dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
    /// How long an idempotency key is remembered, in ms.
    pub idempotency_ttl_ms: u64,
    /// The regions that are cleared for each classification.
    pub classifications: BTreeMap<String, Vec<RegionName>>,
    /// Maximum submissions in flight, including those whose caller has disconnected.
    pub submits_max: usize,
}

/// Operations on this node's tasks. Share it in an `Arc`.
pub struct TaskService {
    pub(crate) parts: Shared<TaskParts>,
    log_copies: Shared<logs::LogCopies>,
    usage: Shared<usage::LiveUsage>,
    key_locks: Vec<Arc<Mutex<()>>>,
    plan_locks: Vec<Arc<Mutex<()>>>,
    plan_owners: PlanOwners,
    places: Arc<Semaphore>,
    checkpoints: Option<Shared<TaskCheckpoints>>,
    datasets: std::sync::OnceLock<Arc<dyn datasets::DatasetCatalogue>>,
    retry_lock: Mutex<()>,
    /// Read while a task with volumes is submitted, and written while a volume's restrictions change.
    volume_lock: Arc<tokio::sync::RwLock<()>>,
    /// Held while the build of an environment is started.
    environment_lock: Mutex<()>,
    /// Read while a task with an environment is submitted, and written while builds without waiters are cancelled.
    build_waiters_lock: tokio::sync::RwLock<()>,
    build_started: tokio::sync::Notify,
    resolvers: std::sync::RwLock<Vec<Arc<dyn resolve::Resolver>>>,
    /// Tasks that the notifier has yet to follow.
    subscribed: std::sync::Mutex<std::collections::BTreeSet<TaskId>>,
}

/// A task that is on disk.
struct AcceptedTask {
    task: TaskId,
    /// False if an earlier submission created the task.
    created: bool,
    /// Key and plan locks, held until the caller has its response or has disconnected.
    _guards: Vec<OwnedMutexGuard<()>>,
}

/// Generates a task id: 6 bytes of time, 4 bytes of the origin's member id, and 6 random bytes.
fn new_id(me: MemberId) -> [u8; 16] {
    let mut id: [u8; 16] = rand::random();
    id[..6].copy_from_slice(&now_ms().to_be_bytes()[2..]);
    id[6..10].copy_from_slice(&(me.0 as u32).to_be_bytes());
    // The first bit stays 0, as in the id's text form.
    id
}

/// When [`new_id`] generated an id.
fn time_of_id(id: TaskId) -> Timestamp {
    Timestamp((u128::from_be_bytes(id.0) >> 80) as u64)
}

/// Extracts the origin from a task id. Only a hint: ids from earlier releases have random bytes there.
pub fn origin_of_id(id: TaskId) -> MemberId {
    let [.., a, b, c, d, _, _, _, _, _, _] = id.0;
    MemberId(u64::from(u32::from_be_bytes([a, b, c, d])))
}

/// Locks the stripe that two random bytes select.
async fn lock_stripe(stripes: &[Arc<Mutex<()>>], bytes: [u8; 2]) -> OwnedMutexGuard<()> {
    Arc::clone(&stripes[usize::from(u16::from_be_bytes(bytes)) % STRIPES]).lock_owned().await
}

fn origin_of_key(key: &str) -> Option<&str> {
    Some(key.strip_prefix("origin:")?.split_once(':')?.0)
}

impl TaskService {
    /// Creates the service.
    pub fn new(parts: TaskParts) -> Self {
        let striped_locks = || (0..STRIPES).map(|_| Arc::default()).collect();
        let places = Arc::new(Semaphore::new(parts.submits_max));
        Self {
            parts: Shared::new(parts),
            log_copies: Shared::default(),
            usage: Shared::default(),
            key_locks: striped_locks(),
            plan_locks: striped_locks(),
            plan_owners: PlanOwners::default(),
            places,
            checkpoints: None,
            datasets: Default::default(),
            retry_lock: Mutex::default(),
            volume_lock: Arc::default(),
            environment_lock: Mutex::default(),
            build_waiters_lock: tokio::sync::RwLock::default(),
            build_started: tokio::sync::Notify::new(),
            resolvers: Default::default(),
            subscribed: Default::default(),
        }
    }

    pub(crate) fn read_model(&self) -> &TaskReadModel {
        self.parts.negotiation.read_model()
    }

    /// Submits a task and returns once it is on disk. With a plan, the task is placed exactly as planned, or the call
    /// fails with `plan_changed` and the difference.
    pub async fn submit(
        self: &Arc<Self>,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskSpec,
        plan: Option<PlanId>,
    ) -> Result<Submitted, TaskError> {
        self.submit_document(principal, idempotency_key, spec.into(), plan).await
    }

    /// Like [`Self::submit`], for a document that may have job options.
    pub async fn submit_document(
        self: &Arc<Self>,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskDocument,
        plan: Option<PlanId>,
    ) -> Result<Submitted, TaskError> {
        self.submit_admitted(principal, idempotency_key, spec, plan, None).await
    }

    /// Like [`Self::submit_document`]. The task holds `slot` until its first decision.
    pub(crate) async fn submit_admitted(
        self: &Arc<Self>,
        principal: &str,
        idempotency_key: Option<String>,
        spec: TaskDocument,
        plan: Option<PlanId>,
        slot: Option<Slot>,
    ) -> Result<Submitted, TaskError> {
        if idempotency_key.as_ref().is_some_and(|key| key.is_empty() || key.len() > KEY_BYTES_MAX) {
            return Err(TaskError::Key);
        }
        if let Some(origin) = idempotency_key.as_deref().and_then(origin_of_key) {
            self.check_origin(origin)?;
        }
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| HandleError::Busy)?;
        let (service, principal) = (Arc::clone(self), principal.to_owned());
        let taking = async move {
            let _place = place;
            service.accept_submission(&principal, idempotency_key, spec, plan, Scores::NotAsked, slot).await
        };
        // Spawn, so that a disconnecting caller cannot cancel the submission: the key's lock must be held until the
        // task is on disk.
        let taken = match tokio::spawn(TraceId::current().scope(taking)).await {
            Ok(taken) => taken?,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return Err(HandleError::Stopped.into()),
            },
        };
        if taken.created && plan.is_some() {
            self.await_plan(taken.task).await?;
        }
        Ok(Submitted { task: self.get(taken.task)?, created: taken.created })
    }

    /// Submits a task that may run only at `pin`, and returns once it is on disk. The pin is lost at a restart or an
    /// adoption. Custodians see idempotency keys, so the task gets one like the CLI's.
    pub async fn submit_pinned(&self, principal: &str, spec: TaskSpec, pin: Pin) -> Result<TaskId, TaskError> {
        let key = format!("origin:{}:{}", self.parts.mesh.me(), TraceId::random());
        let scores = Scores::Pinned(Box::new(pin));
        Ok(self.accept_submission(principal, Some(key), spec.into(), None, scores, None).await?.task)
    }

    /// Refuses a key that names another origin, because only that origin knows whether the key was used.
    fn check_origin(&self, origin: &str) -> Result<(), TaskError> {
        let (me, members) = (self.parts.mesh.me(), &self.parts.members);
        let is_here = origin.parse::<MemberId>().map_or_else(|_| origin == members.region(me), |member| member == me);
        if is_here {
            return Ok(());
        }
        let region = origin.parse().map_or_else(|_| origin.to_owned(), |member| members.region(member));
        let why = format!("the idempotency key belongs to {region}, and submissions are not forwarded");
        Err(TaskError::Refused(Reason::new(ReasonCode::OriginUnreachable, why)))
    }

    /// Returns the task of an earlier submission with the same key, or persists a new one.
    async fn accept_submission(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        mut spec: TaskDocument,
        plan: Option<PlanId>,
        scores: Scores,
        slot: Option<Slot>,
    ) -> Result<AcceptedTask, TaskError> {
        // Always lock the key before the plan, to avoid deadlock.
        let mut guards = Vec::new();
        if let Some(key) = &idempotency_key {
            let row = idempotency_row(principal, key);
            guards.push(lock_stripe(&self.key_locks, [row[0], row[1]]).await);
            if let Some(before) = self.read_model().records().repeated(&row)?
                && now_ms().saturating_sub(before.at.0) < self.parts.idempotency_ttl_ms
            {
                let mut stored = spec.clone();
                stored.expand_paths(&PathVariables::of(&spec).with_task(before.task));
                let is_repeat = |form: &TaskDocument| {
                    is_same_document(form, before.document).map(|is_same| is_same || self.repeats(before.task, form))
                };
                if !is_repeat(&spec)? && !is_repeat(&stored)? {
                    return Err(TaskError::KeyReused { task: before.task });
                }
                if !self.deferred().contains(before.task) && self.read_model().task(before.task)?.is_none() {
                    return Err(TaskError::KeyOutlives { task: before.task });
                }
                return Ok(AcceptedTask { task: before.task, created: false, _guards: guards });
            }
        }
        self.parts.negotiation.check_open().map_err(TaskError::Refused)?;
        // Refuse the task if the disk may have no space for its records or results.
        self.parts.store.check_space()?;
        let project = Owner::parse(principal).project;
        self.parts.store.project_bytes().check(project).map_err(TaskError::Refused)?;
        let may_wait = deferred::is_deferred(&spec) || spec.job.environment.is_some();
        let unpinned = if may_wait { document_of(&spec)? } else { Bytes::new() };
        self.pin_datasets(project, &mut spec).await?;
        let _waiter = if spec.job.environment.is_some() { Some(self.build_waiters_lock.read().await) } else { None };
        let new_build =
            self.provide_environment(principal, idempotency_key.as_deref(), &mut spec, plan.is_some()).await?;
        let (document, mut need, mut wishes) = self.read(&spec, true, &[])?;
        self.check_secrets(project, &spec).map_err(TaskError::Refused)?;
        // Only users' own submissions have a slot. A controller's tasks are approved with their service or workspace.
        let mut reservation = match slot {
            Some(_) => self.reserve_submission(principal, &spec).await?,
            None => Default::default(),
        };
        if deferred::is_deferred(&spec) {
            let key = idempotency_key.as_deref().map(|key| (key, ContentDigest::of(&unpinned)));
            let task = self.defer(principal, key, spec, need, wishes, plan.is_some()).await?;
            reservation.confirm();
            if let Some(name) = new_build
                && let Err(error) = self.note_starter(project, name, task).await
            {
                tracing::warn!(task_id = %task, %error, "failed to count a build towards its task's budget");
            }
            return Ok(AcceptedTask { task, created: true, _guards: guards });
        }
        // A plan's id becomes the task's, so refuse it before anything reveals whether such a task exists.
        if plan.is_some_and(|plan| !self.plan_owners.belongs_to(plan, project)) {
            let why = "the plan is unknown in this project at this node, already used, or older than ten minutes";
            return Err(TaskError::Refused(Reason::new(ReasonCode::OfferExpired, why)));
        }
        let task = TaskId(plan.map_or_else(|| new_id(self.parts.mesh.me()), |plan| plan.0));
        if plan.is_some() {
            // A second submission of a plan has the same task id. Refuse it here, so it cannot unpin the first one's
            // inputs.
            guards.push(lock_stripe(&self.plan_locks, [task.0[14], task.0[15]]).await);
            if self.read_model().task(task)?.is_some() {
                let reason =
                    Reason::new(ReasonCode::OfferExpired, format!("the plan was already used for task {task}"));
                return Err(TaskError::Refused(reason));
            }
        }
        let inherited = self.inherited_by(project, &spec, &[]).await?;
        let confinement = self.confine(project, &spec, &inherited, &mut need, &mut wishes).await?;
        let need = self.with_shares(project, &spec, need, &wishes).await?;
        let document = expanded(document, task)?;
        self.subscribe(task, spec.job.notify.clone()).await?;
        let inputs = self.keep_inputs(task, &spec).await?;
        // Check again: an unpinned input may have been garbage-collected since the first check.
        if let Err(error) = self.find_inputs(&spec) {
            self.forget_inputs(task, &spec).await;
            return Err(error);
        }
        let submission = Submission {
            task,
            principal: principal.chars().take(128).collect(),
            idempotency_key,
            document,
            need,
            wishes,
            deadline_ms: spec.deadline.map(|d| d.ms),
            retry: spec.retry.clone(),
            plan,
            scores,
        };
        match self.submit_confined(submission, slot, confinement, BatchSize::ONE).await {
            Ok(()) => {
                reservation.confirm();
                inputs.into_iter().for_each(|digest| self.parts.store.count_for(project, digest));
                Ok(AcceptedTask { task, created: true, _guards: guards })
            }
            // The task may already be on disk and resume after a restart, so keep its inputs pinned.
            Err(SubmitError::Handle(HandleError::Stopped)) => Err(HandleError::Stopped.into()),
            Err(error) => {
                self.forget_inputs(task, &spec).await;
                Err(match error {
                    SubmitError::Handle(error) => error.into(),
                    SubmitError::Refused(reason) => TaskError::Refused(reason),
                })
            }
        }
    }

    /// Waits until a planned task is bound or has ended. Fails if it ended with `plan_changed`.
    async fn await_plan(&self, id: TaskId) -> Result<(), TaskError> {
        let mut watch = self.read_model().watch();
        loop {
            let Some(task) = self.read_model().task(id)? else { return Err(self.absent(id)) };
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

    /// Validates a document and derives the negotiator's input. If `to_run` is set, the inputs must be in the store; a
    /// plan can use their declared sizes. Nothing that is known about the `hidden` inputs affects the result.
    fn read(
        &self,
        spec: &TaskDocument,
        to_run: bool,
        hidden: &[ContentDigest],
    ) -> Result<(Bytes, Need, Preferences), TaskError> {
        let dictionary = (self.parts.dictionary)();
        validate_task(&ResumeSource::removed_from(spec), &dictionary).map_err(TaskError::Invalid)?;
        if to_run {
            self.find_inputs(spec)?;
        }
        let mut need = Need::of(spec, &dictionary);
        need.residency = self.task_residency(spec).map_err(|error| TaskError::Invalid(vec![error]))?;
        let sized = |input: &cpi::task::InputFile| {
            let digest = input.digest?;
            let stored = if hidden.contains(&digest) { None } else { self.parts.store.size(&digest) };
            Some((digest, stored.or(input.size_bytes)?))
        };
        let folders = spec.job.folders.iter().map(|folder| (folder.digest, folder.size_bytes));
        let folders = folders.chain(spec.job.pinned_models());
        let folders = folders.chain(spec.job.pinned_datasets().filter_map(|it| Some((it.digest?, it.size_bytes))));
        let inputs: Vec<(ContentDigest, u64)> = spec.inputs.iter().filter_map(sized).chain(folders).collect();
        need.input_bytes = inputs.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        if !need.is_bounded() {
            // Peers would reject the whole frame that carries this need, including its other messages.
            let why = "a task may have at most 256 areas in `placement.residency` and match at most 256 chip models";
            return Err(TaskError::Refused(Reason::new(ReasonCode::InvalidTask, why)));
        }
        let inputs = inputs.into_iter().filter(|(digest, _)| !hidden.contains(digest));
        let wishes = Preferences { inputs: long_contents(inputs), ..Preferences::of(spec)? };
        Ok((document_of(spec)?, need, wishes))
    }

    /// Checks that `project` has the secrets that a task names.
    pub(crate) fn check_secrets(&self, project: &str, spec: &TaskDocument) -> Result<(), Reason> {
        node_secrets::check_available(self.read_model().records().records(), project, spec)
    }

    /// Makes the checks of a submission that depend neither on the project nor on the stored inputs.
    pub(crate) fn check(&self, spec: &TaskDocument) -> Result<(), TaskError> {
        let inputs: Vec<ContentDigest> = spec.inputs.iter().filter_map(|input| input.digest).collect();
        self.read(spec, false, &inputs).map(drop)
    }

    async fn weights(&self, objective: Objective) -> Result<BTreeMap<String, u32>, TaskError> {
        let (weights, credit) = self.parts.negotiation.inspect(move |machine| machine.weights(objective)).await?;
        Ok(weights_view(weights, credit))
    }

    /// Replaces the stored reason of a task that a quota or a reservation holds back with one that has current figures,
    /// and gives a task that waits on its platform the platform's reason.
    pub(crate) async fn with_current_reason(&self, id: TaskId, mut task: TaskView) -> TaskView {
        let is_waiting = task.reason.as_ref().is_some_and(|reason| reason.code != ReasonCode::Queued.code());
        if task.state == "pending"
            && is_waiting
            && let Ok(Some(reason)) = self.parts.negotiation.inspect(move |machine| machine.held_by(id)).await
        {
            task.reason = Some((&reason).into());
        }
        self.clear_ended_wait(id, &mut task);
        if task.state == "staging" && task.reason.is_none() {
            task.reason = match self.platform_wait(id) {
                Some(reason) => Some(explain::platform_wait(reason)),
                None => self.store_wait(id).await.map(explain::store_wait),
            };
        }
        task
    }

    /// What a task's run is doing, if that is its latest event.
    fn latest_report(&self, id: TaskId) -> Option<String> {
        self.latest_progress(id).filter(|event| !self.is_about_stall(event)).map(|event| event.detail)
    }

    fn latest_progress(&self, id: TaskId) -> Option<TaskEvent> {
        let events = self.find(id).ok()?.summary.events;
        self.read_model().events(id, events.saturating_sub(1), 1).ok()?.pop().filter(TaskEvent::is_progress)
    }

    /// Why a task's run waits on its platform, if its latest event reports that.
    fn platform_wait(&self, id: TaskId) -> Option<Reason> {
        let latest = self.latest_progress(id)?;
        match self.read_model().records().event_extensions(&latest).ok()?.get(tags::PLATFORM_WAIT) {
            Some(code) => Some(Reason::new(code?, latest.detail)),
            None => consensus_core::legacy::waiting_reason(&latest.detail),
        }
    }

    pub(crate) fn view(&self, task: &TaskEntry) -> TaskView {
        let latest = self.read_model().records().checkpoints(task.record.task).ok().and_then(|record| record.latest);
        let latest = latest.filter(|_| !self.parts.store.is_deleted(task.record.task));
        let checkpoint = latest.map(|latest| Box::new(crate::checkpoints::view(&latest, &self.parts.members)));
        let element = self.element_view(task.record.task);
        let view = task_view(task, self.parts.mesh.me(), &self.parts.members);
        TaskView {
            reason: self.outage_reason(task).or(view.reason).or_else(|| self.stall_reason(task)),
            carbon: self.carbon(task),
            checkpoint,
            element,
            ..view
        }
    }

    /// Whether a caller with `rights` may view `task`.
    pub(crate) fn is_visible(&self, task: &TaskEntry, rights: &Rights) -> bool {
        match task.custody.origin == self.parts.mesh.me() {
            true => rights.in_project(Owner::parse(&task.record.principal).project).has(Permission::View),
            false => rights.everywhere(Permission::View),
        }
    }

    pub(crate) fn find(&self, id: TaskId) -> Result<TaskEntry, TaskError> {
        self.read_model().task(id)?.ok_or_else(|| self.absent(id))
    }

    /// Builds the not-found error, naming the task's origin if that is another known member.
    fn absent(&self, id: TaskId) -> TaskError {
        if let Some(is_array) = self.deferred().read(id, |task| task.array.is_some()) {
            let what = if is_array { "is an array: name one of its elements" } else { "has not been placed" };
            return TaskError::Unnamed(format!("task {id} {what}"));
        }
        let origin = origin_of_id(id);
        let known = origin != self.parts.mesh.me() && self.parts.members.load().contains_key(&origin);
        TaskError::NotFound { id, origin: known.then(|| self.parts.members.region(origin)) }
    }

    /// Returns a task.
    ///
    /// # Errors
    /// [`TaskError::NotFound`].
    pub fn get(&self, id: TaskId) -> Result<TaskView, TaskError> {
        self.deferred_view(id).map_or_else(|| Ok(self.view(&self.find(id)?)), Ok)
    }

    /// Returns a task's events after `after_seq`, oldest first, with a marker for each gap.
    ///
    /// # Errors
    /// [`TaskError::NotFound`].
    pub fn events(&self, id: TaskId, after_seq: u32, limit: usize) -> Result<Vec<EventView>, TaskError> {
        if let Some(events) = self.deferred_events(id, after_seq, limit.max(1)) {
            return Ok(events);
        }
        self.find(id)?;
        let events = self.read_model().events(id, after_seq, limit.clamp(1, 10_000))?;
        Ok(history(after_seq, &events, self.parts.mesh.me(), &self.parts.members))
    }

    /// Events of all tasks after `index`, oldest first.
    ///
    /// # Errors
    /// [`TaskError::Gone`] if some of them are no longer kept.
    pub fn events_from(&self, index: u64, limit: usize) -> Result<Vec<EventView>, TaskError> {
        let events = self.read_model().events_from(index, limit.clamp(1, 10_000)).ok_or(TaskError::Gone)?;
        Ok(events.iter().map(|(index, e)| event_view(Some(*index), e, &self.parts.members)).collect())
    }

    /// The index of the newest event of all tasks.
    pub fn last_index(&self) -> u64 {
        self.read_model().last_index()
    }

    /// Subscribes to new events of all tasks.
    pub fn watch(&self) -> broadcast::Receiver<(u64, Arc<TaskEvent>)> {
        self.read_model().watch()
    }

    /// Renders an event for the API.
    pub fn show_event(&self, index: u64, event: &TaskEvent) -> EventView {
        event_view(Some(index), event, &self.parts.members)
    }

    /// Explains a task's placement and current state.
    ///
    /// # Errors
    /// [`TaskError::NotFound`].
    pub async fn explain(&self, id: TaskId) -> Result<ExplainView, TaskError> {
        if let Some(view) = self.explain_deferred(id) {
            return Ok(view);
        }
        let task = self.find(id)?;
        let decisions = self.read_model().decisions(id, ATTEMPTS_SHOWN)?;
        let queue = if task.summary.state.is_ended() { None } else { self.parts.negotiation.queue(id).await? };
        let spec = read_document(&task.record.document).ok();
        let weights = Some(self.weights(spec.as_ref().map(|spec| spec.objective).unwrap_or_default()).await?);
        let filter = spec.and_then(|spec| Filter::parse(spec.placement.filter.as_deref()?).ok());
        let candidates = decisions.first().into_iter().flat_map(|newest| &newest.candidates);
        let learned = self.parts.negotiation.learned(candidates.map(|one| one.member).collect()).await?;
        let view = self.with_current_reason(id, self.view(&task)).await;
        let mut explained = explain_view(&view, &decisions, queue, filter.as_ref(), &learned, &self.parts.members);
        if let Some(report) = self.latest_report(id).filter(|report| !explained.summary.contains(report.as_str())) {
            explained.summary.push_str(&format!(" Its latest report: {report}"));
        }
        Ok(ExplainView { weights, ..explained })
    }

    /// Cancels a task and stops its run, if any. Cancelling an ended task changes nothing.
    ///
    /// # Errors
    /// [`TaskError::NotFound`], or `not_permitted` if this region is neither the task's origin nor has adopted it.
    pub async fn cancel(&self, principal: &str, id: TaskId) -> Result<TaskView, TaskError> {
        if let Some(view) = self.cancel_deferred(principal, id).await? {
            return Ok(view);
        }
        let mut watch = self.read_model().watch();
        let task = self.find(id)?;
        if task.custody.end.is_some() || task.custody.cancel.is_some() {
            return Ok(self.view(&task));
        }
        let (me, custody) = (self.parts.mesh.me(), &task.custody);
        if custody.origin != me && (custody.holder(), custody.written.member) != (me, me) {
            let (origin, holder) =
                (self.parts.members.region(custody.origin), self.parts.members.region(custody.holder()));
            let why = format!("this region only stores a copy of a task of {origin}, which {holder} manages");
            return Err(TaskError::Refused(Reason::new(ReasonCode::NotPermitted, format!("{why}: cancel it there"))));
        }
        self.parts.negotiation.cancel(id, principal.to_owned()).await?;
        // Respond only once the cancellation is durable; it may have to reach another custodian first.
        let until = tokio::time::Instant::now() + CANCEL_TIMEOUT;
        loop {
            let task = self.find(id)?;
            if task.custody.end.is_some() || task.custody.cancel.is_some() {
                return Ok(self.view(&task));
            }
            match tokio::time::timeout_at(until, watch.recv()).await {
                Ok(Ok(_) | Err(broadcast::error::RecvError::Lagged(_))) => {}
                Ok(Err(broadcast::error::RecvError::Closed)) => return Err(HandleError::Stopped.into()),
                // An end replicated from another custodian arrives without an event.
                Err(_) if self.find(id)?.custody.end.is_some() => {}
                Err(_) => {
                    let holder = self.parts.members.region(task.custody.holder());
                    let why = format!("{holder} manages the task and does not respond");
                    return Err(TaskError::Refused(cpi::reason::Reason::new(ReasonCode::PeerUnreachable, why)));
                }
            }
        }
    }
}

/// Whether `spec` is the document with this digest. Earlier releases stored it with its default amounts filled in.
fn is_same_document(spec: &TaskDocument, digest: ContentDigest) -> Result<bool, TaskError> {
    let mut filled = spec.clone();
    filled.fill_defaults();
    Ok(ContentDigest::of(&document_of(spec)?) == digest || ContentDigest::of(&document_of(&filled)?) == digest)
}

/// Serializes a document canonically. These bytes are sent to peers and compared for idempotency keys and plans.
fn document_of(spec: &TaskDocument) -> Result<Bytes, TaskError> {
    if spec.job.notify.is_some() {
        // The recipients stay at the origin.
        let mut shared = spec.clone();
        shared.job.notify = None;
        return document_of(&shared);
    }
    let document = serde_json::to_vec(spec).expect("a task document is plain data");
    if document.len() > DOCUMENT_BYTES_MAX {
        return Err(TaskError::TooLong { bytes: document.len() });
    }
    Ok(document.into())
}
