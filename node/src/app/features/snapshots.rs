//! Connects the snapshots of volumes to the tasks, the datasets and the record of dependencies.

use super::App;
use async_trait::async_trait;
use consensus_core::admission::TaskKind;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use cpi::task::job::TaskDocument;
use node_api::access::Owner;
use node_api::datasets::DatasetView;
use node_api::places::Restrictions;
use node_api::problem::{ApiError, Code};
use node_api::spending::{CostEstimate, SpendKind};
use node_api::volume_snapshots::{SnapshotOrder, SnapshotPrice, VolumeSnapshotSettings};
use node_datasets::Datasets;
use node_dependencies::{Dependencies, Kind};
use node_tasks::service::NewTask;
use node_tasks::service::{TaskError, TaskService};
use node_volumes::snapshots::{SnapshotPorts, Snapshots, TaskOutcome};
use std::io::Read;
use std::sync::Arc;

pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
    let ports = Ports { tasks: app.placement()?.tasks.clone(), datasets: app.get()?, dependencies: app.get()? };
    let snapshots = Snapshots::new(app.get()?, Arc::new(ports), &app.stop);

    snapshots.start(app.get()?);
    app.provide(snapshots);
    Ok(())
}

struct Ports {
    tasks: Arc<TaskService>,
    datasets: Arc<Datasets>,
    dependencies: Arc<Dependencies>,
}

#[async_trait]
impl SnapshotPorts for Ports {
    async fn submit(
        &self,
        principal: &str,
        key: String,
        kind: TaskKind,
        task: TaskDocument,
    ) -> Result<Result<TaskId, ApiError>, ApiError> {
        match self.tasks.submit_task(NewTask::new(principal, kind, task).with_key(key)).await {
            Err(error @ TaskError::Driver(_)) => Err(error.into()),
            Err(refusal) => Ok(Err(refusal.into())),
            Ok(submitted) => Ok(submitted
                .task
                .id
                .parse::<TaskId>()
                .map_err(|error| ApiError::new(Code::Internal, error.to_string()))),
        }
    }

    async fn outcome(&self, id: TaskId) -> Result<TaskOutcome, ApiError> {
        let task = match self.tasks.get(id) {
            Err(error @ TaskError::NotFound { .. }) => return Ok(TaskOutcome::Failed(error.to_string())),
            found => found?,
        };

        if matches!(task.state.as_str(), "failed" | "cancelled") {
            return Ok(TaskOutcome::Failed(task.reason.map_or(task.state, |reason| reason.sentence)));
        }
        let is_done = task.state == "succeeded" && self.datasets.has_outputs_of(id).await?;
        Ok(if is_done { TaskOutcome::Succeeded } else { TaskOutcome::Open })
    }

    async fn is_open(&self, task: TaskId) -> Result<bool, ApiError> {
        Ok(self.tasks.is_volume_user_open(task).await?)
    }

    fn check_origin(&self, project: &str, restrictions: Restrictions) -> Result<(), ApiError> {
        Ok(self.tasks.check_origin_under(project, "the snapshot", &[restrictions])?)
    }

    async fn price_task(&self, owner: &Owner<'_>, task: &TaskDocument) -> Result<Vec<CostEstimate>, ApiError> {
        Ok(self.tasks.price(owner, SpendKind::Task, task, 1).await?.costs)
    }

    async fn admit(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
        bytes: u64,
    ) -> Result<(), ApiError> {
        self.datasets.admit_snapshot(order, settings, bytes).await
    }

    async fn price(
        &self,
        host: MemberId,
        pool: &str,
        size_bytes: u64,
        settings: &VolumeSnapshotSettings,
    ) -> SnapshotPrice {
        self.datasets.price_snapshots(host, pool, size_bytes, settings).await
    }

    async fn keep(
        &self,
        order: &SnapshotOrder,
        pool: &str,
        bytes: u64,
        content: Box<dyn Read + Send>,
    ) -> Result<(), Reason> {
        self.datasets.keep_snapshot(order, pool, bytes, content).await
    }

    async fn claim(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
        user: &str,
    ) -> Result<bool, ApiError> {
        self.datasets.claim_snapshot(order, settings, user).await
    }

    async fn discard(&self, order: &SnapshotOrder) -> Result<(), Reason> {
        self.datasets.discard_snapshot(order).await
    }

    async fn replicate(&self, project: &str, reference: &str, quote: &SnapshotPrice) -> Result<(), ApiError> {
        self.datasets.replicate_snapshot(project, reference, quote).await
    }

    fn versions(&self, project: &str, dataset: &str) -> Result<Vec<DatasetView>, ApiError> {
        self.datasets.version_views(project, dataset)
    }

    async fn delete_version(&self, project: &str, reference: &str) -> Result<(), ApiError> {
        let version = Kind::Dataset.in_project(project, reference);
        self.dependencies.check_unused(&version, std::slice::from_ref(&version)).await?;
        self.datasets.delete_unread(project, reference).await
    }

    async fn users(&self, project: &str, volume: &str) -> Result<Vec<TaskId>, ApiError> {
        let dependants = self.dependencies.dependants(&[Kind::Volume.in_project(project, volume)]).await?;

        // Workspaces and services find their volumes by name whenever they start a task.
        let ids = dependants.into_iter().map(|dependant| dependant.object.id);
        Ok(ids.filter(|id| id.kind == Kind::Task).filter_map(|id| id.name.parse().ok()).collect())
    }

    fn follows(&self, task: TaskId) -> Result<bool, ApiError> {
        Ok(self.tasks.follows_its_volumes(task)?)
    }

    async fn cancel(&self, task: TaskId) -> Result<(), ApiError> {
        Ok(self.tasks.cancel("volume-move", task).await.map(drop)?)
    }

    async fn retry(&self, task: TaskId) -> Result<(), ApiError> {
        Arc::clone(&self.tasks).retry_after_move(task).await
    }
}
