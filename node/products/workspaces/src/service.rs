//! The stored workspaces, and their starts and stops.

use crate::idle::Monitor;
use crate::limit::{self, Renewal, Warned};
use crate::names::Names;
use crate::recovery::AwaitedStart;
use crate::spec::{self, Document};
use crate::task::volume_of;
use adapter_contract::sync::lock;
use consensus_core::admission::TaskKind;
use consensus_store::Records;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::spending::SpendKind;
use node_api::tasks::TaskView;
use node_api::time::timestamp;
use node_api::volumes::NewVolume;
use node_api::workspaces::{WorkspaceSpec, WorkspaceState, WorkspaceView};
use node_storage::{Table, restore, tables};
use node_streams::Streams;
use node_tasks::service::NewTask;
use node_tasks::service::{TaskError, TaskService};
use node_telemetry::background;
use node_telemetry::trace::TraceId;
use node_volumes::Volumes;
use node_volumes::snapshots::Snapshots;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// By project and name.
pub(crate) const WORKSPACES: Table<Key, Row> = Table::versioned::<1>(tables::WORKSPACES);
/// Begins the idempotency keys of their tasks.
pub(crate) const KEY_PREFIX: &str = node_tasks::table::WORKSPACE_KEY_PREFIX;
const ROUND_EVERY: Duration = Duration::from_secs(2);

pub(crate) type Key = (String, String);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Row {
    /// The idle time, and a view of `document`.
    pub spec: WorkspaceSpec,
    pub document: Document,
    /// Keeps the uploaded inputs of `document`.
    #[serde(default)]
    pub pin: Option<TaskId>,
    region: String,
    pub created_by: String,
    created_at: String,
    /// The current or last task.
    pub task: Option<TaskId>,
    pub without_chips: bool,
    pub was_idle: bool,
    /// Stored before its submission, and repeated after a crash, so that no task runs without an idle stop.
    pub submission: Option<Submission>,
    #[serde(default)]
    pub renewal: Option<Renewal>,
    #[serde(default)]
    pub awaited_start: Option<AwaitedStart>,
    /// Why that start was not made.
    #[serde(default)]
    pub start_problem: Option<String>,
}

impl Row {
    pub fn has_chips(&self) -> bool {
        let resources = self.document.get("resources");
        self.spec.gpus.is_some() || resources.is_some_and(|resources| !resources["compute"].is_null())
    }
}

/// What a workspace is to run on.
pub(crate) struct Definition {
    pub document: Document,
    /// The validated task of `document`, with its chips.
    pub task: TaskDocument,
    pub idle_after_s: Option<u64>,
}

impl Definition {
    fn spec(&self, name: &str) -> Result<WorkspaceSpec, ApiError> {
        Ok(spec::of(&self.document, &crate::task::parse(name, &self.document)?, self.idle_after_s))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Submission {
    principal: String,
    idempotency_key: String,
    /// The resolved task document, as JSON.
    document: String,
}

/// The workspaces of this region's projects. Clones share them.
#[derive(Clone)]
pub struct Workspaces {
    pub(crate) records: Records,
    pub(crate) tasks: Arc<TaskService>,
    pub(crate) streams: Streams,
    pub(crate) volumes: Volumes,
    /// Of the running workspaces that stop when they are idle.
    pub(crate) monitors: Arc<Mutex<BTreeMap<TaskId, Monitor>>>,
    pub(crate) warned: Arc<Mutex<BTreeMap<TaskId, Warned>>>,
    /// Serialises extensions.
    pub(crate) extending: Arc<tokio::sync::Mutex<()>>,
    /// Serialises the changes of rows.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

pub(crate) fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the stored workspaces: {error}"))
}

pub(crate) fn state_of(task: Option<&TaskView>) -> WorkspaceState {
    let Some(task) = task else { return WorkspaceState::Stopped };
    match task.state.as_str() {
        "succeeded" | "failed" | "cancelled" => WorkspaceState::Stopped,
        "finishing" => WorkspaceState::Stopping,
        _ if task.cancel_requested => WorkspaceState::Stopping,
        "running" => WorkspaceState::Running,
        _ => WorkspaceState::Starting,
    }
}

/// Why a task waits or has ended, unless it was cancelled.
fn detail_of(task: &TaskView) -> Option<String> {
    if limit::is_at_limit(task) {
        return Some("it reached its time limit".to_owned());
    }

    let reason = task.reason.as_ref().filter(|_| !task.cancel_requested)?;
    Some(match reason.detail.as_str() {
        "" => reason.sentence.clone(),
        detail => format!("{} ({detail})", reason.sentence),
    })
}

impl Workspaces {
    /// Opens the service, and watches for idle workspaces until `stop` is cancelled.
    pub fn open(
        records: Records,
        tasks: Arc<TaskService>,
        volumes: Volumes,
        streams: Streams,
        stop: &CancellationToken,
    ) -> Self {
        tasks.resolve_with(Arc::new(Names(records.clone())));
        let this = Self {
            records,
            tasks,
            streams,
            volumes,
            monitors: Arc::default(),
            warned: Arc::default(),
            extending: Arc::default(),
            changing: Arc::default(),
        };
        background::every("workspaces", ROUND_EVERY, stop, this.clone(), Self::round);

        let workspaces = this.clone();
        let orphans = restore::reconcile(this.records.clone(), move || workspaces.clone().adopt_orphans());
        background::spawn_finite("workspace_orphans", stop.clone().run_until_cancelled_owned(orphans));
        this
    }

    pub(crate) fn row(&self, key: &Key) -> Result<Row, ApiError> {
        let row = WORKSPACES.get(&self.records, key).map_err(failed)?;
        row.ok_or_else(|| ApiError::not_found(format!("workspace {:?} in project {}", key.1, key.0)))
    }

    pub(crate) async fn store(&self, key: &Key, row: &Row) -> Result<(), ApiError> {
        WORKSPACES.store(&self.records, key, row).await.map_err(failed)
    }

    /// `None` also if the task ended so long ago that it was removed.
    pub(crate) fn task_of(&self, row: &Row) -> Result<Option<TaskView>, ApiError> {
        match row.task.map(|id| self.tasks.get(id)) {
            Some(Ok(task)) => Ok(Some(task)),
            None | Some(Err(TaskError::NotFound { .. })) => Ok(None),
            Some(Err(error)) => Err(error.into()),
        }
    }

    pub(crate) fn view(&self, key: &Key, row: Row) -> Result<WorkspaceView, ApiError> {
        let task = self.task_of(&row)?;
        let mut view = WorkspaceView {
            state: state_of(task.as_ref()),
            detail: if row.was_idle { Some("it was idle".to_owned()) } else { task.as_ref().and_then(detail_of) },
            restarts_for_s: row.renewal.as_ref().map(|renewal| renewal.for_ms / 1000),
            ..Default::default()
        };

        if row.submission.is_some() || (row.renewal.is_some() && task.as_ref().is_some_and(limit::is_at_limit)) {
            view.state = WorkspaceState::Starting;
        }
        if let Some((id, task)) = row.task.zip(task).filter(|_| view.state == WorkspaceState::Running) {
            self.show_limits(&key.1, &row, id, &task, &mut view);
        }

        view.document = row.document;
        (view.project, view.name, view.volume) = (key.0.clone(), key.1.clone(), volume_of(&key.1));
        (view.task, view.region, view.spec) = (row.task.map(|id| id.to_string()), row.region, row.spec);
        if let Some(awaited) = row.awaited_start {
            view.state = WorkspaceState::Starting;
            view.detail = Some(awaited.detail);
            view.task = None;
        } else if row.start_problem.is_some() {
            view.detail = row.start_problem;
        }

        view.id = node_tasks::table::object_id(&key.0, &key.1, &row.created_at).to_string();

        // Its volume may have moved.
        view.volume_id = self.volumes.id_by_name(&key.0, &view.volume).map(|id| id.to_string());
        if let Some(region) = self.volumes.region_of(&key.0, &view.volume) {
            view.region = region;
        }
        (view.without_chips, view.created_by, view.created_at) = (row.without_chips, row.created_by, row.created_at);
        Ok(view)
    }

    fn show_limits(&self, name: &str, row: &Row, id: TaskId, task: &TaskView, view: &mut WorkspaceView) {
        let clock = self.streams.run_clock(id);
        let idle_left = lock(&self.monitors).get(&id).and_then(|monitor| monitor.warned_for(Instant::now()));
        view.time_left_s = clock.map(|clock| clock.left_ms / 1000);
        view.stops_in_s =
            idle_left.map(|left| left.as_secs()).into_iter().chain(clock.and_then(limit::stops_in_s)).min();

        view.warning = limit::reported_warning(name, task)
            .or_else(|| idle_left.map(|left| crate::idle::warning(name, left)))
            .or_else(|| limit::time_warning(name, row, clock?));
    }

    pub(crate) fn get(&self, key: &Key) -> Result<WorkspaceView, ApiError> {
        self.view(key, self.row(key)?)
    }

    pub(crate) fn list(&self, project: &str) -> Result<Vec<WorkspaceView>, ApiError> {
        let rows = WORKSPACES.rows(&self.records).within(project);
        rows.map(|row| row.map_err(failed).and_then(|(key, row)| self.view(&key, row))).collect()
    }

    /// Creates the volume, whose name makes the workspace's unique, and a stopped workspace.
    pub(crate) async fn create(
        &self,
        snapshots: &Snapshots,
        owner: &Owner<'_>,
        key: &Key,
        volume: NewVolume,
        definition: Definition,
    ) -> Result<(), ApiError> {
        let spec = definition.spec(&key.1)?;
        let region = snapshots.create_volume(owner, &volume).await?.region;
        let row = Row {
            spec,
            document: definition.document,
            pin: None,
            region,
            created_by: owner.user.to_owned(),
            created_at: format!("{:.3}", timestamp()),
            task: None,
            without_chips: false,
            was_idle: false,
            submission: None,
            renewal: None,
            awaited_start: None,
            start_problem: None,
        };
        self.store(key, &row).await
    }

    /// Refuses a change that a workspace cannot take unless it has stopped. Returns whether it raises the time limit.
    pub(crate) fn check_update(&self, key: &Key, definition: &Definition) -> Result<bool, ApiError> {
        let row = self.row(key)?;
        let state = self.get(key)?.state;
        if state == WorkspaceState::Stopped {
            return Ok(false);
        }

        let old = crate::task::parse(&key.1, &row.document)?;
        let mut new = crate::task::parse(&key.1, &definition.document)?;
        let limit = std::mem::replace(&mut new.max_runtime, old.max_runtime);
        let is_raised = limit.ms > old.max_runtime.ms && state == WorkspaceState::Running;
        if new == old && (is_raised || limit.ms == old.max_runtime.ms) {
            return Ok(is_raised);
        }

        let detail =
            format!("workspace {} has not stopped, so only its idle time can change, or its time limit rise", key.1);
        let hint = format!("Run `causeway workspace stop {}` first, or add --restart to `workspace update`.", key.1);
        Err(ApiError::new(Code::Conflict, detail).hint(hint))
    }

    /// Replaces the definition, and begins the idle time again.
    pub(crate) async fn update(&self, key: &Key, definition: Definition) -> Result<(), ApiError> {
        let _changing = self.changing.lock().await;
        self.check_update(key, &definition)?;

        let mut row = self.row(key)?;
        row.spec = definition.spec(&key.1)?;
        row.pin = Some(self.tasks.pin_workspace(None, &definition.task).await?);
        row.document = definition.document;
        self.store(key, &row).await?;

        lock(&self.monitors).retain(|id, _| Some(*id) != row.task);
        self.release_pins().await
    }

    /// Gives up the inputs that no workspace has any more. The caller holds `changing`.
    pub(crate) async fn release_pins(&self) -> Result<(), ApiError> {
        let mut used = BTreeSet::new();
        for row in WORKSPACES.rows(&self.records) {
            used.extend(row.map_err(failed)?.1.pin);
        }
        Ok(self.tasks.retain_workspace_pins(&used).await?)
    }

    /// Resolves the names in a task as they stand now.
    pub(crate) async fn submission(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        mut task: TaskDocument,
    ) -> Result<Submission, ApiError> {
        self.tasks.resolve_names(&key.0, &mut task).await?;
        if !task.job.task_inputs.is_empty() {
            // Results become datasets, which outlive their tasks.
            self.tasks.check_template(*owner, &mut task).await?;
        }

        Ok(Submission {
            principal: owner.to_string(),
            idempotency_key: format!("{KEY_PREFIX}{}", TraceId::random()),
            document: serde_json::to_string(&task).map_err(failed)?,
        })
    }

    /// Submits `document` unless the workspace has a task already, whose idle time then begins again.
    pub(crate) async fn start(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        document: TaskDocument,
        without_chips: bool,
    ) -> Result<(), ApiError> {
        let submission = self.submission(owner, key, document.clone()).await?;
        let _changing = self.changing.lock().await;
        self.start_resolved(owner, key, &document, submission, without_chips).await
    }

    /// The caller holds `changing`.
    pub(crate) async fn start_resolved(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        document: &TaskDocument,
        submission: Submission,
        without_chips: bool,
    ) -> Result<(), ApiError> {
        let mut row = self.row(key)?;
        self.submit(key, &mut row).await?;
        let conflict = |detail: &str, hint: &str| Err(ApiError::new(Code::Conflict, detail).hint(hint));
        match state_of(self.task_of(&row)?.as_ref()) {
            WorkspaceState::Stopped => {}
            WorkspaceState::Stopping => return conflict("the workspace is still stopping", "Try again in a moment."),
            _ if row.without_chips != without_chips => {
                return conflict("the workspace has been started with other resources", "Stop it first.");
            }
            _ => {
                lock(&self.monitors).retain(|id, _| Some(*id) != row.task);
                return Ok(());
            }
        }

        let mut approval = self.tasks.reserve_runs(owner, SpendKind::Workspace, document, 1).await?;
        row.pin = Some(self.tasks.pin_workspace(row.pin, document).await?);
        row.submission = Some(submission);
        row.renewal = None;
        row.awaited_start = None;
        row.start_problem = None;
        (row.without_chips, row.was_idle) = (without_chips, false);
        self.store(key, &row).await?;
        self.submit(key, &mut row).await?;
        approval.confirm();
        Ok(())
    }

    /// Makes the stored submission, if there is one. It is kept only if its outcome is unknown.
    pub(crate) async fn submit(&self, key: &Key, row: &mut Row) -> Result<(), ApiError> {
        let Some(Submission { principal, idempotency_key, document }) = row.submission.take() else { return Ok(()) };
        let submitted = match serde_json::from_str::<TaskDocument>(&document) {
            Ok(document) => {
                let new = NewTask::new(&principal, TaskKind::Workspace { name: key.1.clone() }, document);
                match self.tasks.submit_task(new.with_key(idempotency_key)).await {
                    Err(error @ TaskError::Driver(_)) => return Err(error.into()),
                    submitted => submitted.map_err(ApiError::from),
                }
            }
            Err(error) => Err(failed(error)),
        };
        if let Ok(submitted) = &submitted {
            row.task = Some(submitted.task.id.parse::<TaskId>().map_err(failed)?);
        }
        self.store(key, row).await?;
        submitted.map(drop)
    }

    /// Repeats a submission that a crash or a disconnect has interrupted.
    pub(crate) async fn resume(&self, key: &Key) -> Result<(), ApiError> {
        let _changing = self.changing.lock().await;
        let mut row = self.row(key)?;
        self.submit(key, &mut row).await
    }

    /// Cancels the workspace's task. `idle` is the task that was found idle, if that is the reason.
    pub(crate) async fn stop(&self, user: &str, key: &Key, idle: Option<TaskId>) -> Result<(), ApiError> {
        let changing = self.changing.lock().await;
        let mut row = self.row(key)?;
        self.submit(key, &mut row).await?;
        if idle.is_none() && row.awaited_start.take().is_some() {
            self.store(key, &row).await?;
        }

        let is_open = state_of(self.task_of(&row)?.as_ref()) != WorkspaceState::Stopped;
        if idle.is_none_or(|idle| Some(idle) == row.task) && row.renewal.take().is_some() {
            self.store(key, &row).await?;
        }
        let Some(task) = row.task.filter(|task| is_open && idle.is_none_or(|idle| idle == *task)) else {
            return Ok(());
        };
        row.was_idle = idle.is_some();
        self.store(key, &row).await?;
        drop(changing);
        self.tasks.cancel(user, task).await?;
        Ok(())
    }

    /// Deletes a stopped workspace and its volume, with that volume's automatic snapshots.
    pub(crate) async fn delete(&self, snapshots: &Snapshots, key: &Key) -> Result<(), ApiError> {
        let _changing = self.changing.lock().await;
        if self.get(key)?.state != WorkspaceState::Stopped {
            let error = ApiError::new(Code::Conflict, format!("workspace {} has not stopped", key.1));
            return Err(error.hint(format!("Run `causeway workspace stop {}` first.", key.1)));
        }
        match snapshots.delete_volume(&key.0, &volume_of(&key.1)).await {
            Err(error) if error.code != Code::NotFound => return Err(error),
            _ => WORKSPACES.remove(&self.records, key).await.map_err(failed)?,
        }
        self.release_pins().await
    }
}

node_storage::stored_tables!(json: WORKSPACES);
