//! Takes the next step of each snapshot and move, begins those that are due, and deletes the oldest scheduled ones.

use super::export::{EXPORT, ExportStatus};
use super::rotation::{KEPT_AFTER_LOSS_MS, Taken};
use super::{KEPT_DEFAULT, Key, Operation, Row, Snapshots, TaskOutcome, VOLUME_SNAPSHOTS, dataset_of, documents};
use crate::failed;
use adapter_contract::sync::lock;
use consensus_core::admission::TaskKind;
use consensus_store::RecordBatch;
use cpi::ids::TaskId;
use cpi::task::job::TaskDocument;
use futures::StreamExt as _;
use node_alerts::{Alerts, Fault};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_api::volume_snapshots::{SnapshotOrder, VolumeSnapshotSettings};
use node_api::volumes::VolumeState;
use node_storage::gate::{self, Action};
use node_storage::restore;
use node_tasks::places::volume_use;
use node_tasks::service::volume_moves::{AUTOMATIC_SNAPSHOT_USER, RESTORE_KEY_PREFIX, SNAPSHOT_KEY_PREFIX};
use node_telemetry::background;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const ROUND_EVERY: Duration = Duration::from_secs(2);
const STEPS_AT_ONCE: usize = 8;
/// The interval between comparisons of the rows with the catalogue of datasets.
const AUDIT_EVERY_MS: u64 = 60_000;
/// No daily automatic snapshot begins while this many volumes are being read, as after an upgrade.
const EXPORTS_AT_ONCE: usize = 4;
/// A failed scheduled snapshot is repeated after its interval, or after this if that is sooner.
const RETRY_MS: u64 = 3_600_000;
/// A snapshot is overdue once it has taken its interval, and at least this long.
const OVERDUE_MS_MIN: u64 = 3_600_000;
/// A snapshot fails if its region does not respond within this time. Once it has, it is waited for.
const FIRST_RESPONSE_MS: u64 = 120_000;

/// What the steps of one round share.
struct Round {
    is_audit: bool,
    free_slots: AtomicUsize,
}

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
            let given_up = this.retry_interrupted().await;
            let notices = std::mem::take(&mut *lock(&this.notices));
            for (project, alert) in given_up.into_iter().chain(notices) {
                alerts.raise_for(&project, alert);
            }
            alerts.observe("snapshot_overdue", (Duration::ZERO, Duration::ZERO), ROUND_EVERY, this.faults());
        });
    }

    pub(crate) async fn round(&self) {
        self.discard_exports_of_deleted().await;

        // A move's second volume is stored after the row that names it, so the volumes are read first.
        let mut keys: BTreeSet<Key> = self.volumes.all().into_iter().flatten().map(|(key, _)| key).collect();
        let mut exports = 0;
        for (key, row) in VOLUME_SNAPSHOTS.rows(self.records()).flatten() {
            if let Some(operation) = row.operation {
                exports += usize::from(operation.export.is_some() && self.is_connected(&key));
                if let Some(successor) = operation.successor {
                    keys.remove(&(key.0.clone(), successor));
                }
            }
            keys.insert(key);
        }

        let is_audit = now_ms().abs_diff(self.audited_ms.load(Ordering::Relaxed)) >= AUDIT_EVERY_MS;
        if is_audit {
            self.audited_ms.store(now_ms(), Ordering::Relaxed);
        }

        let round = &Round { is_audit, free_slots: AtomicUsize::new(EXPORTS_AT_ONCE.saturating_sub(exports)) };
        let advance = |key: Key| async move {
            if let Err(error) = self.advance(&key, round).await {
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
        let fault = |(key, row): (Key, Row)| {
            if row.is_automatic() {
                return self.automatic_fault(&key, &row);
            }

            let (project, name) = key;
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

    /// Whether a restore holds the project of a volume in another region, where a new snapshot would be charged.
    fn is_held(&self, key: &Key) -> Result<bool, ApiError> {
        let hold = node_tasks::holds::of_project(self.records(), &key.0).map_err(failed)?;
        Ok(hold.is_some_and(|hold| self.owned(key).is_ok_and(|owned| owned.member != hold.home)))
    }

    async fn advance(&self, key: &Key, round: &Round) -> Result<(), ApiError> {
        let _turn = self.turn(key).await;
        let restored_at_ms = restore::last(self.records()).map_err(failed)?.map_or(0, |last| last.restored_at_ms);

        if let Some(mut row) = self.stale_row(key)? {
            // After a restore, the second volume of a move may have the only files.
            row.operation.take_if(|operation| operation.began_ms < restored_at_ms);
            if self.id_of(key)?.is_some() || Self::needs_retiring(&row, round.is_audit) {
                self.retire(key, row, KEPT_AFTER_LOSS_MS).await?;
            }
        }
        if self.id_of(key)?.is_none() {
            return Ok(());
        }
        let mut row = self.row(key)?;

        // A move may have been completed after the backup, so either volume may have the current files.
        if let Some(operation) = row.operation.take_if(|operation| operation.began_ms < restored_at_ms) {
            let problem = |other: String| format!("the region was restored meanwhile; compare the volume with {other}");
            row.problem = operation.successor.map(problem);
            self.store(key, &row).await?;
        }

        if round.is_audit && row.operation.is_none() {
            self.audit(key, &mut row, restored_at_ms).await?;
        }

        let may_begin = row.operation.is_none() && !self.is_held(key)?;
        if may_begin && row.is_automatic() {
            self.begin_if_due(key, &mut row, &round.free_slots).await?;
        }
        if may_begin && row.operation.is_none() && row.due_ms().is_some_and(|due_ms| due_ms <= now_ms()) {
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
                match operation.automatic {
                    Some(_) => row.automatic.note_failure(problem),
                    None => row.problem = Some(problem),
                }
                self.abandon(key, &mut row).await?;
                self.store(key, &row).await
            }
        }
    }

    /// Notices that a volume's last automatic snapshot is gone, and deletes those that had to stay until now.
    async fn audit(&self, key: &Key, row: &mut Row, restored_at_ms: u64) -> Result<(), ApiError> {
        let state = |row: &Row| (row.automatic.saved.is_some(), row.automatic.taken.len());
        let before = state(row);

        self.verify_saved(key, row, restored_at_ms)?;
        self.prune(key, row).await?;
        if state(row) != before {
            self.store(key, row).await?;
        }
        Ok(())
    }

    /// The settings for the next step. An automatic snapshot gets its second copy once it is known to be new.
    fn settings_for(&self, key: &Key, row: &Row, operation: &Operation) -> Result<VolumeSnapshotSettings, ApiError> {
        let mut settings = row.settings.clone();
        if operation.automatic.is_some() {
            settings.copies = Some(1);
        }

        // Its pool may need an image, and nobody was asked for one.
        let is_unattended = operation.automatic.is_some() || self.volumes.is_lost(&key.0, &key.1)?;
        if is_unattended && settings.image.is_none() && self.owned(key)?.status.is_read_by_task {
            settings.image = volume_use(self.records(), row.volume)?.image;
        }
        Ok(settings)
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
            is_automatic: operation.automatic.is_some(),
        };
        let settings = self.settings_for(key, &row, &operation)?;
        if operation.successor.is_some() {
            self.check_unused(key).await.map_err(refusal)?;
        }
        if !operation.is_exporting && (order.host == order.home || mesh.is_connected(order.host)) {
            self.ports.admit(&order, &settings, owned.status.used_bytes.unwrap_or(0)).await.map_err(refusal)?;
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
            // It begins again, with the price of a task.
            Ok(ExportStatus::Unsupported | ExportStatus::ByRunner)
                if order.is_automatic && !owned.status.is_read_by_task && !row.automatic.needs_task =>
            {
                row.automatic.needs_task = true;
                row.operation = None;
                return Ok(self.store(key, &row).await?);
            }
            Ok(ExportStatus::Unsupported) => operation.export = None,
            Ok(ExportStatus::ByRunner) => {
                operation.export = None;
                operation.is_streamed = true;
            }
            Ok(ExportStatus::Stored) => {
                let is_listed = self.ports.claim(&order, &settings, &operation.user).await?;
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
        let user = if operation.automatic.is_some() { AUTOMATIC_SNAPSHOT_USER } else { &operation.user };
        let principal = Owner { user, project: &key.0 }.to_string();
        let (prefix, kind) = match operation.snapshot {
            Some(_) => (RESTORE_KEY_PREFIX, TaskKind::Restore),
            None => (SNAPSHOT_KEY_PREFIX, TaskKind::Snapshot),
        };
        let idempotency_key = format!("{prefix}{}:{}", row.volume, operation.began_ms);

        let submitted = self.ports.submit(&principal, idempotency_key, kind, task).await?;
        operation.task = Some(submitted.map_err(|error| StepError::Final(error.detail))?);
        if operation.automatic.is_some() {
            row.automatic.taken.extend(operation.task.map(Taken::new));
        }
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

        let settings = self.settings_for(key, row, operation)?;
        let mut task = match operation.snapshot {
            Some(version) => documents::restore(&volume, &self.snapshot(key, version)?, &settings)?,
            None => {
                let bytes = volume.used_bytes.unwrap_or(volume.size_bytes);
                documents::snapshot(name, bytes, &settings, !is_move, operation.is_streamed)?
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

        if let Some(coverage) = &operation.automatic {
            row.operation = None;
            self.finish_automatic(key, &mut row, &operation, coverage, written).await?;
            return Ok(self.store(key, &row).await?);
        }

        if operation.is_scheduled {
            // The owner's schedule replaces the automatic snapshots.
            row.automatic.expire_after(0);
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
        // Whoever moves a volume to another region is shown the prices there.
        let arrived = self.owned(&successor)?;
        if !row.is_evacuating && row.automatic.quote.is_some() && arrived.member != self.owned(key)?.member {
            row.automatic.quote = Some(self.price_of(key, &row, &arrived, arrived.status.size_bytes).await);
        }

        // After a rollback, the newest snapshot does not have the volume's files.
        row.automatic.make_due();
        row.automatic.needs_task = false;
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
