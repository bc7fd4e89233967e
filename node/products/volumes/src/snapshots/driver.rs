//! Takes the next step of each snapshot and move, begins the scheduled ones, and deletes the oldest of those.

use super::export::{EXPORT, ExportStatus};
use super::{KEPT_DEFAULT, Key, Operation, Row, Snapshots, TaskOutcome, VOLUME_SNAPSHOTS, dataset_of, documents};
use crate::failed;
use consensus_core::admission::TaskKind;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;
use futures::StreamExt as _;
use node_alerts::{Alerts, Fault};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_api::volume_snapshots::SnapshotOrder;
use node_api::volumes::VolumeState;
use node_storage::gate::{self, Action};
use node_storage::restore;
use node_tasks::service::volume_moves::{RESTORE_KEY_PREFIX, SNAPSHOT_KEY_PREFIX};
use node_telemetry::background;
use std::time::Duration;

const ROUND_EVERY: Duration = Duration::from_secs(2);
const STEPS_AT_ONCE: usize = 8;
/// A failed scheduled snapshot is repeated after its interval, or after this if that is sooner.
const RETRY_MS: u64 = 3_600_000;
/// A snapshot is overdue once it has taken its interval, and at least this long.
const OVERDUE_MS_MIN: u64 = 3_600_000;
/// A snapshot fails if its region does not respond within this time. Once it has, it is waited for.
const FIRST_RESPONSE_MS: u64 = 120_000;

enum StepError {
    /// The step is repeated in the next round.
    Passing(ApiError),
    /// The operation ends with this problem.
    Final(String),
}

impl From<ApiError> for StepError {
    fn from(error: ApiError) -> Self {
        Self::Passing(error)
    }
}

fn refusal(error: ApiError) -> StepError {
    if error.code == Code::Internal { StepError::Passing(error) } else { StepError::Final(error.detail) }
}

impl Snapshots {
    /// Works in the background, and alerts the owners of schedules that make no snapshots.
    pub fn start(&self, alerts: Alerts) {
        self.serve_evacuations(alerts.clone());

        let stop = &self.stop;
        background::every("volume_snapshots", ROUND_EVERY, stop, (self.clone(), alerts), |(this, alerts)| async move {
            this.round().await;
            for (project, alert) in this.retry_interrupted().await {
                alerts.raise_for(&project, alert);
            }
            alerts.observe("snapshot_overdue", (Duration::ZERO, Duration::ZERO), ROUND_EVERY, this.faults());
        });
    }

    pub(crate) async fn round(&self) {
        let keys: Vec<Key> = VOLUME_SNAPSHOTS.rows(self.records()).flatten().map(|(key, _)| key).collect();
        let advance = |key: Key| async move {
            if let Err(error) = self.advance(&key).await {
                tracing::warn!(
                    volume = key.1,
                    error = error.detail,
                    "failed to advance a volume's snapshot; will retry"
                );
            }
        };
        futures::stream::iter(keys).for_each_concurrent(STEPS_AT_ONCE, advance).await;
    }

    pub(crate) fn faults(&self) -> Vec<Fault> {
        let fault = |((project, name), row): (Key, Row)| {
            let overdue_ms = row.every_ms()?.max(OVERDUE_MS_MIN);
            let is_slow = row.operation.is_some_and(|it| now_ms().saturating_sub(it.began_ms) > overdue_ms);
            let why = match row.problem.filter(|_| row.retry_ms > 0) {
                Some(problem) => problem,
                None => is_slow.then(|| "it is still in progress".to_owned())?,
            };

            let summary = format!("the scheduled snapshot of volume {name} is overdue: {why:.300}");
            let next_step = format!("See `causeway volume snapshots {name}`.");
            let fault = Fault::new(&format!("{project}/{name}"), summary, &next_step, Vec::new());
            Some(fault.owned_by(&project, Some(&row.user)))
        };
        VOLUME_SNAPSHOTS.rows(self.records()).flatten().filter_map(fault).collect()
    }

    async fn advance(&self, key: &Key) -> Result<(), ApiError> {
        let _turn = self.turn(key).await;
        let Some(mut row) = VOLUME_SNAPSHOTS.get(self.records(), key).map_err(failed)? else { return Ok(()) };

        // A move may have been completed after the backup, so either volume may have the current files.
        let restored_at_ms = restore::last(self.records()).map_err(failed)?.map_or(0, |last| last.restored_at_ms);
        if let Some(operation) = row.operation.take_if(|operation| operation.began_ms < restored_at_ms) {
            let problem = |other: String| format!("the region was restored meanwhile; compare the volume with {other}");
            row.problem = operation.successor.map(problem);
            self.store(key, &row).await?;
        }

        if self.id_of(key)? != Some(row.volume) {
            self.abandon(key, &mut row).await?;
            return Ok(VOLUME_SNAPSHOTS.remove(self.records(), key).await.map_err(failed)?);
        }
        if row.operation.is_none() && row.due_ms().is_some_and(|due_ms| due_ms <= now_ms()) {
            row.operation = Some(Operation { is_scheduled: true, ..Operation::begin(&row.user) });
            self.store(key, &row).await?;
        }
        let Some(operation) = row.operation.clone() else { return Ok(()) };

        match self.step(key, row.clone(), operation.clone()).await {
            Ok(()) => Ok(()),
            Err(StepError::Passing(error)) => Err(error),
            Err(StepError::Final(problem)) => {
                if operation.is_scheduled {
                    row.retry_ms = now_ms() + row.every_ms().unwrap_or(0).min(RETRY_MS);
                }
                row.problem = Some(problem);
                self.abandon(key, &mut row).await?;
                self.store(key, &row).await
            }
        }
    }

    /// Ends the row's operation, and discards the second volume of a move. The caller stores the row.
    pub(super) async fn abandon(&self, key: &Key, row: &mut Row) -> Result<(), ApiError> {
        let Some(successor) = row.operation.take().and_then(|operation| operation.successor) else { return Ok(()) };
        match self.volumes.discard(&(key.0.clone(), successor)).await {
            Err(error) if error.code == Code::NotFound => Ok(()),
            discarded => discarded,
        }
    }

    async fn step(&self, key: &Key, row: Row, operation: Operation) -> Result<(), StepError> {
        if operation.is_vacating {
            return Ok(self.vacate(key, row, operation).await?);
        }
        if let Some(id) = operation.export.filter(|_| operation.snapshot.is_none()) {
            return self.follow_export(key, row, operation, id).await;
        }
        let Some(task) = operation.task else { return self.submit(key, row, operation).await };

        match (self.ports.outcome(task).await?, operation.restoring()) {
            (TaskOutcome::Open, _) => Ok(()),
            (TaskOutcome::Failed(why), _) => Err(StepError::Final(format!("task {task}: {why}"))),
            (TaskOutcome::Succeeded, Some(successor)) => self.finish_move(key, row, successor).await,
            (TaskOutcome::Succeeded, None) => self.finish_snapshot(key, row, operation, task).await,
        }
    }

    async fn follow_export(
        &self,
        key: &Key,
        mut row: Row,
        mut operation: Operation,
        id: TaskId,
    ) -> Result<(), StepError> {
        let Some(owned) = self.volumes.find(&key.0, &key.1).map_err(ApiError::from)? else { return Ok(()) };
        match owned.status.state {
            VolumeState::Ready => {}
            VolumeState::Creating => return Ok(()),
            state => return Err(StepError::Final(format!("the volume has the state {}", state.name()))),
        }

        let mesh = &self.volumes.parts.mesh;
        let order = SnapshotOrder {
            id,
            volume: owned.id,
            home: mesh.me(),
            host: owned.member,
            project: key.0.clone(),
            dataset: dataset_of(&key.1),
        };
        if operation.successor.is_some() {
            self.check_unused(key).await.map_err(refusal)?;
        }
        if !operation.is_exporting && (order.host == order.home || mesh.is_connected(order.host)) {
            self.ports.admit(&order, &row.settings, owned.status.used_bytes.unwrap_or(0)).await.map_err(refusal)?;
        }

        let may_wait = operation.is_exporting || now_ms() < operation.began_ms + FIRST_RESPONSE_MS;
        // Another region learns no project's name.
        let project = if order.host == order.home { order.project.clone() } else { String::new() };
        match mesh.call(EXPORT, order.host, &SnapshotOrder { project, ..order.clone() }).await {
            Ok(ExportStatus::Running) if operation.is_exporting => return Ok(()),
            Ok(ExportStatus::Running) => operation.is_exporting = true,
            Ok(ExportStatus::Unsupported | ExportStatus::ByRunner)
                if row.is_evacuating && operation.successor.is_some() =>
            {
                let why = "its snapshot needs a task, which only `volume move` runs, and only in an open pool";
                return Err(StepError::Final(why.to_owned()));
            }
            Ok(ExportStatus::Unsupported) => operation.export = None,
            Ok(ExportStatus::ByRunner) => {
                operation.export = None;
                operation.is_streamed = true;
            }
            Ok(ExportStatus::Stored) => {
                let is_listed = self.ports.claim(&order, &row.settings, &operation.user).await?;
                return if is_listed { self.finish_snapshot(key, row, operation, id).await } else { Ok(()) };
            }
            Ok(ExportStatus::Failed(why)) => return Err(StepError::Final(format!("{why:.500}"))),
            Err(_) if may_wait => return Ok(()),
            Err(error) => return Err(StepError::Final(format!("the volume's region does not respond ({error})"))),
        }

        row.operation = Some(operation);
        Ok(self.store(key, &row).await?)
    }

    async fn submit(&self, key: &Key, mut row: Row, mut operation: Operation) -> Result<(), StepError> {
        if operation.document.is_none() {
            let Some(task) = self.next_task(key, &row, &operation).await.map_err(refusal)? else { return Ok(()) };
            operation.document = Some(serde_json::to_string(&task).map_err(|error| ApiError::from(failed(error)))?);
            row.operation = Some(operation.clone());
            self.store(key, &row).await?;
        }

        let document = operation.document.take().unwrap_or_default();
        let task = serde_json::from_str(&document).map_err(|error| StepError::Final(error.to_string()))?;
        let principal = Owner { user: &operation.user, project: &key.0 }.to_string();
        let (prefix, kind) = match operation.snapshot {
            Some(_) => (RESTORE_KEY_PREFIX, TaskKind::Restore),
            None => (SNAPSHOT_KEY_PREFIX, TaskKind::Snapshot),
        };
        let idempotency_key = format!("{prefix}{}:{}", row.volume, operation.began_ms);

        let submitted = self.ports.submit(&principal, idempotency_key, kind, task).await?;
        operation.task = Some(submitted.map_err(|error| StepError::Final(error.detail))?);
        row.operation = Some(operation);
        Ok(self.store(key, &row).await?)
    }

    /// `None` while the task's volume is being created.
    async fn next_task(&self, key: &Key, row: &Row, operation: &Operation) -> Result<Option<TaskDocument>, ApiError> {
        let is_move = operation.successor.is_some();
        if is_move {
            // A submission may have resolved the volume's name just before the move began.
            self.check_unused(key).await?;
        }

        let restoring = operation.restoring();
        let name = restoring.as_ref().unwrap_or(&key.1);
        let volume = self.volumes.get(&key.0, name).await?;
        if volume.state == VolumeState::Creating {
            return Ok(None);
        }

        let mut task = match operation.snapshot {
            Some(version) => documents::restore(&volume, &self.snapshot(key, version)?, &row.settings)?,
            None => {
                let bytes = volume.used_bytes.unwrap_or(volume.size_bytes);
                documents::snapshot(name, bytes, &row.settings, !is_move, operation.is_streamed)?
            }
        };
        let site = self.volumes.site(&key.0, name, &task)?;
        task.job.lasting_volumes[0].site = Some(site);
        Ok(Some(task))
    }

    async fn finish_snapshot(
        &self,
        key: &Key,
        mut row: Row,
        operation: Operation,
        task: TaskId,
    ) -> Result<(), StepError> {
        let versions = self.ports.versions(&key.0, &dataset_of(&key.1))?;
        let written = versions.iter().find(|version| version.task == Some(task.to_string()));
        let written = written.ok_or_else(|| StepError::Final("the new snapshot is gone".to_owned()))?;

        if operation.is_scheduled {
            row.scheduled_ms = operation.began_ms;
            row.retry_ms = 0;
            row.rotating.retain(|number| versions.iter().any(|version| version.version == *number));
            row.rotating.push(written.version);
            self.rotate(key, &row).await;
        }

        let is_move = operation.successor.is_some();
        row.operation = is_move.then_some(Operation { snapshot: Some(written.version), task: None, ..operation });
        row.problem = None;
        Ok(self.store(key, &row).await?)
    }

    /// Deletes the oldest scheduled snapshots. One that a task reads stays until the next rotation.
    async fn rotate(&self, (project, name): &Key, row: &Row) {
        if !gate::allows(Action::ExpireData) {
            return;
        }

        let excess = row.rotating.len().saturating_sub(row.settings.keep.unwrap_or(KEPT_DEFAULT) as usize);
        for version in &row.rotating[..excess] {
            let reference = format!("{}@{version}", dataset_of(name));
            if let Err(error) = self.ports.delete_version(project, &reference).await {
                tracing::info!(reference, error = error.detail, "kept an old snapshot for now");
            }
        }
    }

    async fn finish_move(&self, key: &Key, mut row: Row, successor: String) -> Result<(), StepError> {
        self.check_unused(key).await.map_err(refusal)?;
        let successor = (key.0.clone(), successor);

        row.volume = self.id_of(&successor)?.ok_or_else(|| StepError::Final("its new copy was deleted".to_owned()))?;
        row.operation = None;
        row.is_evacuating = false;
        row.problem = None;

        let mut batch = RecordBatch::default();
        VOLUME_SNAPSHOTS.put(&mut batch, key, &row);
        self.volumes.replace(key, &successor, batch).await.map_err(refusal)
    }
}

impl Operation {
    /// The second volume of a move, once there is a snapshot to restore into it.
    fn restoring(&self) -> Option<String> {
        self.snapshot.and(self.successor.clone())
    }
}
