//! The task service, which reads, explains and cancels tasks. Its other operations are in submodules.
//!
//! A document becomes a task in two steps. `admit` decides whether it may, and returns the typed record with its quote.
//! `submit` stores the result. Plans, estimates and templates stop after the first step.

mod admit;
pub mod arrivals;
pub mod audit;
mod carbon;
mod classification;
mod continuation;
pub mod data;
pub mod datasets;
pub(crate) mod deferred;
pub mod dependants;
pub(crate) mod environments;
mod error;
mod estimate;
pub(crate) mod explain;
pub mod extension;
pub mod holdings;
mod ids;
pub(crate) mod inputs;
mod lineage;
pub(crate) mod list;
pub(crate) mod logs;
mod lookup;
pub(crate) mod names;
mod notify;
mod outage;
pub(crate) mod outputs;
pub mod pipelines;
pub mod places;
mod planning;
pub mod plans;
mod problems;
mod purchase;
mod quotes;
mod raise;
mod recent_plans;
pub(crate) mod render;
mod reports;
pub mod resolve;
mod restored_inputs;
mod restrictions;
mod results;
mod resume;
pub mod retention;
mod retry;
mod stall;
mod start;
pub mod storage;
mod submit;
mod templates;
pub(crate) mod usage;
pub mod volume_moves;

use crate::checkpoints::TaskCheckpoints;
use crate::negotiation::{HandleError, NegotiationHandle, TaskEntry, TaskReadModel};
pub(crate) use admit::ShownTotals;
use arrivals::Arrivals;
use bytes::Bytes;
use consensus_base::envelope::Federation;
use consensus_base::shared::Shared;
use consensus_core::negotiation::{DOCUMENT_BYTES_MAX, TaskEvent, read_document};
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::ids::{RegionName, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::Objective;
use cpi::task::job::TaskDocument;
use ed25519_dalek::SigningKey;
pub use error::TaskError;
use explain::explain_view;
pub use ids::origin_of_id;
pub(crate) use ids::{new_id, time_of_id};
use node_api::access::{Owner, Permission, Rights};
use node_api::tasks::{EventView, ExplainView, TaskView};
pub(crate) use node_api::time::now_ms;
use node_artifacts::ArtifactStore;
use node_membership::known::KnownMembers;
use node_mesh::MeshHandle;
use node_runs::logs::LogService;
pub use notify::TaskNotifier;
use plans::weights_view;
use recent_plans::RecentPlans;
use render::{event_view, history, task_view};
use std::collections::BTreeMap;
use std::sync::Arc;
pub use submit::NewTask;
use submit::SubmissionLocks;
use tokio::sync::{Mutex, broadcast};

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
    /// How long results are kept after their task's end and their download, in ms.
    pub results_ms: u64,
    /// Without it, `results_ms` counts from the end alone.
    pub keeps_unfetched: bool,
    /// Returns the current dictionary.
    pub dictionary: Arc<dyn Fn() -> Arc<Dictionary> + Send + Sync>,
    /// How long an idempotency key is remembered, in ms.
    pub idempotency_ttl_ms: u64,
    /// The regions that are cleared for each classification.
    pub classifications: BTreeMap<String, Vec<RegionName>>,
    /// Maximum submissions in flight, including those whose caller has disconnected.
    pub submits_max: usize,
    /// Whether billing runs. Without it nothing is charged, and nothing counts an array's cost.
    pub is_billed: bool,
}

/// Operations on this node's tasks. Share it in an `Arc`.
pub struct TaskService {
    pub(crate) parts: Shared<TaskParts>,
    log_copies: Shared<logs::LogCopies>,
    usage: Shared<usage::LiveUsage>,
    submissions: SubmissionLocks,
    plans: RecentPlans,
    assignments: pipelines::Assignments,
    checkpoints: Option<Shared<TaskCheckpoints>>,
    datasets: std::sync::OnceLock<Arc<dyn datasets::DatasetCatalogue>>,
    /// The region's users, which are read after the service has started.
    authority: std::sync::OnceLock<Arc<dyn node_http::authenticate::Authority>>,
    retry_lock: Mutex<()>,
    /// Read while a task with volumes is submitted, and written while a volume's restrictions change.
    volume_lock: Arc<tokio::sync::RwLock<()>>,
    /// Held while the build of an environment is started.
    environment_lock: Mutex<()>,
    /// Read while a task with an environment is submitted, and written while builds without waiters are cancelled.
    build_waiters_lock: tokio::sync::RwLock<()>,
    build_started: tokio::sync::Notify,
    resolvers: std::sync::RwLock<Vec<Arc<dyn resolve::Resolver>>>,
    /// Each event is rendered once for all subscribers.
    event_views: broadcast::Sender<EventView>,
    /// Tasks that the notifier has yet to follow.
    subscribed: std::sync::Mutex<std::collections::BTreeSet<TaskId>>,
}

impl TaskService {
    /// Creates the service.
    pub fn new(parts: TaskParts) -> Self {
        let submissions = SubmissionLocks::new(parts.submits_max);
        Self {
            parts: Shared::new(parts),
            log_copies: Shared::default(),
            usage: Shared::default(),
            submissions,
            plans: RecentPlans::default(),
            assignments: Default::default(),
            checkpoints: None,
            datasets: Default::default(),
            authority: std::sync::OnceLock::new(),
            retry_lock: Mutex::default(),
            volume_lock: Arc::default(),
            environment_lock: Mutex::default(),
            build_waiters_lock: tokio::sync::RwLock::default(),
            build_started: tokio::sync::Notify::new(),
            resolvers: Default::default(),
            event_views: broadcast::Sender::new(start::EVENTS_LAG_MAX),
            subscribed: Default::default(),
        }
    }

    pub(crate) fn read_model(&self) -> &TaskReadModel {
        self.parts.negotiation.read_model()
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
        self.latest_progress(id).filter(|event| !event.facts.is_about_stall).map(|event| event.detail)
    }

    fn latest_progress(&self, id: TaskId) -> Option<TaskEvent> {
        let events = self.find(id).ok()?.summary.events;
        self.read_model().events(id, events.saturating_sub(1), 1).ok()?.pop().filter(TaskEvent::is_progress)
    }

    /// Why a task's run waits on its platform, if its latest event reports that.
    fn platform_wait(&self, id: TaskId) -> Option<Reason> {
        let latest = self.latest_progress(id)?;
        Some(Reason::new(latest.facts.platform_wait?, latest.detail))
    }

    pub(crate) fn view(&self, task: &TaskEntry) -> TaskView {
        let (latest, _) = self.newest_checkpoint(task.record.task);
        let latest = latest.filter(|_| !self.parts.store.is_deleted(task.record.task));
        let checkpoint = latest.map(|latest| Box::new(crate::checkpoints::view(&latest, &self.parts.members)));
        let element = self.element_view(task.record.task);
        let mut view = task_view(task, self.parts.mesh.me(), &self.parts.members);
        if task.custody.custodians.len() == 1 && task.custody.end.is_none() && self.has_sealed_inputs(task.record.task)
        {
            "copied".clone_into(&mut view.inputs_kept);
        }

        let reason = view.reason.map(|reason| self.with_quote_advice(task.record.task, reason));
        let reason = reason.map(|reason| self.with_hold_advice(task.record.task, reason));
        TaskView {
            reason: self.outage_reason(task).or(reason).or_else(|| self.stall_reason(task)),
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
    fn show_event(&self, index: u64, event: &TaskEvent) -> EventView {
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

        // After a limit has stopped a task, a user's cancellation gives up the results that wait for their payment.
        let is_cancelled = task.custody.cancel.as_ref().is_some_and(|cancel| {
            !cancel.by.is_budget || task.summary.state != consensus_core::negotiation::TaskState::Finishing
        });
        if task.custody.end.is_some() || is_cancelled {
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
                self.read_model().records().refresh_escrowed(id)?;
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
