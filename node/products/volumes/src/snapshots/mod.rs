//! Snapshots of volumes, on request, on a schedule or else [automatically](automatic), and moves by means of them.
//!
//! A snapshot is a version of the dataset `volume.NAME`, so it is pinned, copied, repaired and charged like any other.
//! The volume's region streams it from the backend (`export`). If the backend cannot do that, a task writes it.
//!
//! ```text
//! move: create a second volume -> snapshot -> restore into the second -> exchange the names -> delete the first
//! ```
//!
//! Each step is stored before it is taken. Nothing changes the first volume before the exchange, which is one write.

mod automatic;
mod documents;
mod driver;
pub(crate) mod evacuation;
mod export;
pub(crate) mod interruption;
mod protection;
mod quote;
mod rotation;
mod routes;

pub use protection::MoveProgress;
pub use routes::router;

use crate::owned::Owned;
use crate::{Turns, Volumes, failed};
use adapter_contract::sync::lock;
use async_trait::async_trait;
use consensus_base::time::Timestamp;
use consensus_core::admission::TaskKind;
use consensus_store::Records;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use cpi::residency::admits;
use cpi::task::job::TaskDocument;
use node_alerts::NewAlert;
use node_api::access::Owner;
use node_api::datasets::DatasetView;
use node_api::places::Restrictions;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::spending::CostEstimate;
use node_api::time::{now_ms, rfc3339};
use node_api::volume_snapshots::{
    SnapshotOrder, SnapshotPrice, VolumeActivity, VolumeMove, VolumeSnapshotSettings, VolumeSnapshotsView,
};
use node_api::volumes::{NewVolume, VolumeState, VolumeView};
use node_storage::{Table, tables};
use node_tasks::places::volume_restrictions;
use serde::{Deserialize, Serialize};
use std::io::Read;
use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;

/// A project and the name of a volume.
type Key = (String, String);

const VOLUME_SNAPSHOTS: Table<Key, Row> = Table::versioned::<1>(tables::VOLUME_SNAPSHOTS);
const INTERVALS_S: RangeInclusive<u64> = 60..=366 * 86_400;
const KEPT: RangeInclusive<u32> = 1..=1000;
const KEPT_DEFAULT: u32 = 7;

/// How a task of a snapshot or a move stands.
pub enum TaskOutcome {
    /// It has not ended, or its dataset has not been listed yet.
    Open,
    /// It has succeeded.
    Succeeded,
    /// It has not, for this reason.
    Failed(String),
}

/// What snapshots need of the node's other features.
#[async_trait]
pub trait SnapshotPorts: Send + Sync {
    /// Submits a task once for each `key`. After the outer error it is unknown whether that happened.
    async fn submit(
        &self,
        principal: &str,
        key: String,
        kind: TaskKind,
        task: TaskDocument,
    ) -> Result<Result<TaskId, ApiError>, ApiError>;

    /// How a submitted task stands.
    async fn outcome(&self, task: TaskId) -> Result<TaskOutcome, ApiError>;

    /// Whether a task that is stored, or is just being submitted, has yet to end.
    async fn is_open(&self, task: TaskId) -> Result<bool, ApiError>;

    /// Checks that this region may store a project's snapshots with these restrictions.
    fn check_origin(&self, project: &str, restrictions: Restrictions) -> Result<(), ApiError>;

    /// The most that a task costs.
    async fn price_task(&self, owner: &Owner<'_>, task: &TaskDocument) -> Result<Vec<CostEstimate>, ApiError>;

    /// Checks that the restrictions and limits of a project allow a snapshot of about `bytes`.
    async fn admit(&self, order: &SnapshotOrder, settings: &VolumeSnapshotSettings, bytes: u64)
    -> Result<(), ApiError>;

    /// What the snapshots of a volume of `size_bytes` in `pool` of `host` cost at most.
    async fn price(
        &self,
        host: MemberId,
        pool: &str,
        size_bytes: u64,
        settings: &VolumeSnapshotSettings,
    ) -> SnapshotPrice;

    /// At the host: stores `content`, of about `bytes` from `pool`, until its owner claims it.
    async fn keep(
        &self,
        order: &SnapshotOrder,
        pool: &str,
        bytes: u64,
        content: Box<dyn Read + Send>,
    ) -> Result<(), Reason>;

    /// Makes a stored snapshot the next version of its dataset, once. Returns false while its host does not respond.
    async fn claim(
        &self,
        order: &SnapshotOrder,
        settings: &VolumeSnapshotSettings,
        user: &str,
    ) -> Result<bool, ApiError>;

    /// At the host: deletes a stored snapshot, unless its owner has claimed it.
    async fn discard(&self, order: &SnapshotOrder) -> Result<(), Reason>;

    /// Has the repair loop keep a second copy of a version, if `quote` covers that.
    async fn replicate(&self, project: &str, reference: &str, quote: &SnapshotPrice) -> Result<(), ApiError>;

    /// The versions of a dataset, oldest first.
    fn versions(&self, project: &str, dataset: &str) -> Result<Vec<DatasetView>, ApiError>;

    /// Deletes a version if it exists, unless a task reads it.
    async fn delete_version(&self, project: &str, reference: &str) -> Result<(), ApiError>;

    /// The open tasks that name a volume.
    async fn users(&self, project: &str, volume: &str) -> Result<Vec<TaskId>, ApiError>;

    /// Whether one of them is to be retried if a move cancels it now.
    fn follows(&self, task: TaskId) -> Result<bool, ApiError>;

    /// Cancels a task for a move, or that of an automatic snapshot.
    async fn cancel(&self, task: TaskId) -> Result<(), ApiError>;

    /// Retries that task, once.
    async fn retry(&self, task: TaskId) -> Result<(), ApiError>;
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    /// A later volume of the same name inherits nothing.
    volume: TaskId,
    /// What its owner has written.
    settings: VolumeSnapshotSettings,
    /// Who has last changed `settings`, and whom scheduled tasks are submitted for. Empty if nobody has.
    user: String,
    /// When the last scheduled snapshot began, and the earliest time for another after a failure.
    scheduled_ms: u64,
    retry_ms: u64,
    /// The versions that the schedule made and may delete, oldest first.
    rotating: Vec<u32>,
    operation: Option<Operation>,
    problem: Option<String>,
    /// Whether a removal asked for the last move, and has not learned of a failure.
    #[serde(default)]
    is_evacuating: bool,
    /// The tasks to retry after that move.
    #[serde(default)]
    interrupted: Vec<interruption::Interruption>,
    #[serde(default)]
    automatic: automatic::Automatic,
}

impl Row {
    fn new(volume: TaskId) -> Self {
        Self {
            volume,
            settings: VolumeSnapshotSettings::default(),
            user: String::new(),
            scheduled_ms: 0,
            retry_ms: 0,
            rotating: Vec::new(),
            operation: None,
            problem: None,
            is_evacuating: false,
            interrupted: Vec::new(),
            automatic: automatic::Automatic::default(),
        }
    }

    /// Whether its owner has neither set a schedule nor turned snapshots off, which is an interval of 0.
    fn is_automatic(&self) -> bool {
        self.settings.every_s.is_none()
    }

    /// The operation in progress, if a user or a user's schedule has asked for it.
    fn requested(&self) -> Option<&Operation> {
        self.operation.as_ref().filter(|operation| operation.automatic.is_none())
    }

    fn every_ms(&self) -> Option<u64> {
        self.settings.every_s.filter(|seconds| *seconds > 0).map(|seconds| seconds.saturating_mul(1000))
    }

    fn due_ms(&self) -> Option<u64> {
        self.every_ms().map(|every_ms| self.scheduled_ms.saturating_add(every_ms).max(self.retry_ms))
    }

    fn activity(&self) -> VolumeActivity {
        match self.requested() {
            None => VolumeActivity::Idle,
            Some(Operation { successor: None, .. }) => VolumeActivity::Snapshot,
            Some(_) => VolumeActivity::Move,
        }
    }

    fn check_idle(&self, name: &str) -> Result<(), ApiError> {
        let Some(operation) = self.requested() else { return Ok(()) };
        let hint = match operation.task {
            Some(task) => format!("Wait for it, or end it with `causeway cancel {task}`."),
            None => format!("`causeway volume snapshots {name}` shows its progress."),
        };
        Err(ApiError::new(Code::Conflict, format!("a snapshot or a move of volume {name} is in progress")).hint(hint))
    }
}

/// A snapshot or a move in progress.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Operation {
    user: String,
    began_ms: u64,
    is_scheduled: bool,
    /// Set for an automatic snapshot.
    #[serde(default)]
    automatic: Option<automatic::Coverage>,
    /// For a move that a removal asked for: whether the volume's tasks are still being stopped.
    #[serde(default)]
    is_vacating: bool,
    /// The id of the order to the volume's region, until that is done or a task must take the snapshot.
    export: Option<TaskId>,
    /// Whether that region has responded to it.
    is_exporting: bool,
    /// Whether it has responded that its runner streams the output of such a task.
    #[serde(default)]
    is_streamed: bool,
    /// For a move: the name of the second volume.
    successor: Option<String>,
    /// For a move: the version to restore, once it exists.
    snapshot: Option<u32>,
    /// The current step's task as JSON, stored before its submission so that a repetition is identical.
    document: Option<String>,
    task: Option<TaskId>,
}

impl Operation {
    fn begin(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            began_ms: now_ms(),
            export: Some(TaskId((rand::random::<u128>() >> 8).to_be_bytes())),
            ..Self::default()
        }
    }
}

/// The service. Clones share it.
#[derive(Clone)]
pub struct Snapshots {
    pub(crate) volumes: Volumes,
    ports: Arc<dyn SnapshotPorts>,
    turns: Arc<Turns>,
    exports: Arc<Mutex<export::Exports>>,
    /// The alerts that the driver has yet to raise, with their projects.
    notices: Arc<Mutex<Vec<(String, NewAlert)>>>,
    /// When the driver last compared the rows with the catalogue of datasets.
    audited_ms: Arc<AtomicU64>,
    stop: CancellationToken,
}

fn dataset_of(volume: &str) -> String {
    format!("volume.{volume}")
}

fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

/// Refuses a task whose writes a move would lose.
pub(crate) fn check_not_moving(records: &Records, project: &str, name: &str) -> Result<(), ApiError> {
    match VOLUME_SNAPSHOTS.get(records, &(project.to_owned(), name.to_owned())).map_err(failed)? {
        Some(row) if row.activity() == VolumeActivity::Move => row.check_idle(name),
        _ => Ok(()),
    }
}

impl Snapshots {
    /// Serves the owners of this region's volumes until `stop`. Its own snapshots wait for [`Self::start`].
    pub fn new(volumes: Volumes, ports: Arc<dyn SnapshotPorts>, stop: &CancellationToken) -> Self {
        let this = Self {
            volumes,
            ports,
            turns: Arc::new(Turns::new()),
            exports: Arc::default(),
            notices: Arc::default(),
            audited_ms: Arc::default(),
            stop: stop.clone(),
        };
        let mesh = &this.volumes.parts.mesh;
        mesh.serve(export::EXPORT, this.clone(), |this, from, order| async move { Ok(this.respond(from, order)) });
        this
    }

    fn records(&self) -> &Records {
        &self.volumes.parts.records
    }

    /// The turn goes by the name, because a move changes the id.
    async fn turn(&self, (project, name): &Key) -> MutexGuard<'_, ()> {
        let hash = ContentDigest::of(format!("{project}/{name}").as_bytes());
        self.turns.take(TaskId([hash.0[0]; 16])).await
    }

    fn id_of(&self, (project, name): &Key) -> Result<Option<TaskId>, ApiError> {
        Ok(self.volumes.find(project, name)?.filter(|owned| !owned.is_deleting).map(|owned| owned.id))
    }

    fn owned(&self, (project, name): &Key) -> Result<Owned, ApiError> {
        let owned = self.volumes.find(project, name)?.filter(|owned| !owned.is_deleting);
        owned.ok_or_else(|| ApiError::not_found(format!("volume {name:?} in project {project}")))
    }

    /// The row of a volume that exists.
    fn row(&self, key: &Key) -> Result<Row, ApiError> {
        let volume = self.owned(key)?.id;
        let Some(mut stored) = VOLUME_SNAPSHOTS.get(self.records(), key).map_err(failed)? else {
            return Ok(Row::new(volume));
        };

        if stored.volume != volume {
            let mut row = Row::new(volume);
            stored.automatic.expire_after(rotation::KEPT_AFTER_LOSS_MS);
            row.automatic.taken = stored.automatic.taken;
            return Ok(row);
        }

        // The rows of 0.5.0 have a number here although nobody wrote one.
        if stored.user.is_empty() {
            stored.settings.keep = None;
        }
        Ok(stored)
    }

    /// The row that a deleted volume has left.
    fn stale_row(&self, key: &Key) -> Result<Option<Row>, ApiError> {
        let volume = self.id_of(key)?;
        let stored = VOLUME_SNAPSHOTS.get(self.records(), key).map_err(failed)?;
        Ok(stored.filter(|row| Some(row.volume) != volume))
    }

    fn notify(&self, project: &str, alert: NewAlert) {
        lock(&self.notices).push((project.to_owned(), alert));
    }

    async fn store(&self, key: &Key, row: &Row) -> Result<(), ApiError> {
        Ok(VOLUME_SNAPSHOTS.store(self.records(), key, row).await.map_err(failed)?)
    }

    pub(crate) fn view(&self, key: &Key) -> Result<VolumeSnapshotsView, ApiError> {
        let row = self.row(key)?;
        Ok(VolumeSnapshotsView {
            snapshots: self.ports.versions(&key.0, &dataset_of(&key.1))?,
            next_at: row.due_ms().map(|due_ms| rfc3339(Timestamp(due_ms.max(now_ms())))),
            activity: row.activity(),
            task: row.requested().and_then(|operation| operation.task).map(|task| task.to_string()),
            protection: self.protection(key, &row)?,
            settings: VolumeSnapshotSettings { every_s: row.settings.every_s, ..effective(&row.settings) },
            problem: row.problem,
            price: None,
        })
    }

    /// The settings after `change`. Restrictions that it states must admit this region, through which snapshots are read.
    fn checked_change(
        &self,
        key: &Key,
        old: VolumeSnapshotSettings,
        change: VolumeSnapshotSettings,
    ) -> Result<VolumeSnapshotSettings, ApiError> {
        let classifications = change.classification.iter().filter(|name| !name.is_empty()).cloned().collect();
        let stated = Restrictions::new(change.residency.clone().unwrap_or_default(), classifications);
        let settings = changed(&key.1, old, change)?;

        if !stated.is_empty() {
            self.ports.check_origin(&key.0, stated)?;
        }
        Ok(settings)
    }

    /// Applies the fields that `change` has.
    pub(crate) async fn configure(
        &self,
        key: &Key,
        user: &str,
        change: VolumeSnapshotSettings,
    ) -> Result<(), ApiError> {
        let _turn = self.turn(key).await;
        let mut row = self.row(key)?;

        let is_quoted = change.automatic || (change.is_priced() && row.automatic.quote.is_some());
        row.settings = self.checked_change(key, row.settings, change)?;
        row.user = user.to_owned();
        row.retry_ms = 0;

        // An automatic snapshot in progress may not have the new restrictions.
        self.preempt(key, &mut row).await?;
        row.automatic.retry_ms = 0;

        if is_quoted && row.is_automatic() {
            let owned = self.owned(key)?;
            row.automatic.quote = Some(self.price_of(key, &row, &owned, owned.status.size_bytes).await);
            row.automatic.make_due();
        }
        self.store(key, &row).await
    }

    /// Begins a snapshot that no schedule deletes.
    pub(crate) async fn take(&self, key: &Key, user: &str) -> Result<(), ApiError> {
        let _turn = self.turn(key).await;
        let mut row = self.row(key)?;
        row.check_idle(&key.1)?;
        self.preempt(key, &mut row).await?;

        row.operation = Some(Operation::begin(user));
        self.store(key, &row).await
    }

    /// Begins a move, or a return to a snapshot.
    pub(crate) async fn relocate(&self, key: &Key, user: &str, request: VolumeMove) -> Result<(), ApiError> {
        let _turn = self.turn(key).await;
        let row = Row { is_evacuating: false, ..self.row(key)? };
        self.begin_move(key, row, user, request).await
    }

    /// The caller holds the volume's turn.
    async fn begin_move(&self, key: &Key, mut row: Row, user: &str, request: VolumeMove) -> Result<(), ApiError> {
        let preempted = self.preempt(key, &mut row).await?;
        self.await_end(preempted).await?;

        // An export may wait for a region that never returns, and has no task to cancel.
        let is_exporting = row.operation.as_ref().is_some_and(|it| it.export.is_some() && it.snapshot.is_none());
        if !(is_exporting && request.snapshot.is_some()) {
            row.check_idle(&key.1)?;
        }
        let is_vacating = row.is_evacuating;
        if !is_vacating {
            self.check_unused(key).await?;
        }

        let volume = self.volumes.get(&key.0, &key.1).await?;
        match request.snapshot {
            Some(version) if self.snapshot(key, version)?.state == "lost" => {
                let error = ApiError::new(Code::Conflict, format!("snapshot {version} of volume {} is lost", key.1));
                return Err(error.hint(format!("`causeway volume snapshots {}` lists the others.", key.1)));
            }
            None if request == VolumeMove::default() => {
                return Err(invalid("region", "name a region, a pool, a worker or a snapshot"));
            }
            None if !is_usable(&volume) => {
                let why = volume.problem.as_deref().unwrap_or(volume.state.name());
                let error = ApiError::new(Code::Conflict, format!("volume {} cannot be read: {why}", key.1));
                return Err(error.hint("Name one of its snapshots with --snapshot. Later changes are then lost."));
            }
            _ => {}
        }

        if let Some(member) = request.region.as_deref().and_then(|region| self.volumes.member_named(region)) {
            let restrictions = match request.snapshot {
                Some(version) => {
                    let snapshot = self.snapshot(key, version)?;
                    Restrictions::new(snapshot.residency, snapshot.classifications)
                }
                None => volume_restrictions(self.records(), row.volume)?,
            };
            self.check_residency(&key.1, &restrictions, member)?;
        }

        self.abandon(key, &mut row).await?;

        let owner = Owner { user, project: &key.0 };
        let pool = self.volumes.find(&key.0, &key.1)?.map(|owned| owned.status.pool);
        let successor = successor_of(&volume, pool, &request);
        let name = Some(successor.name.clone());
        row.operation =
            Some(Operation { successor: name, snapshot: request.snapshot, is_vacating, ..Operation::begin(user) });
        self.store(key, &row).await?;

        if let Err(error) = self.volumes.create_as(&owner, successor, &key.1).await {
            row.is_evacuating = false;
            self.abandon(key, &mut row).await?;
            self.store(key, &row).await?;
            return Err(error);
        }
        Ok(())
    }

    /// Refuses a move before anything is rented. The restoring task checks the classifications too.
    fn check_residency(&self, name: &str, restrictions: &Restrictions, member: MemberId) -> Result<(), ApiError> {
        let members = self.volumes.parts.members.load();
        let Some(place) = members.get(&member).map(|known| &known.place) else { return Ok(()) };
        if admits(&restrictions.residency, member, &place.country, &place.city) {
            return Ok(());
        }
        Err(ApiError::new(Code::Refused, format!("volume {name} {restrictions}, so it cannot be in {}", place.region)))
    }

    fn snapshot(&self, (project, name): &Key, version: u32) -> Result<DatasetView, ApiError> {
        let found = self.ports.versions(project, &dataset_of(name))?.into_iter().find(|it| it.version == version);
        found.ok_or_else(|| {
            let error = ApiError::not_found(format!("snapshot {version} of volume {name}"));
            error.hint(format!("`causeway volume snapshots {name}` lists them."))
        })
    }

    async fn check_unused(&self, (project, name): &Key) -> Result<(), ApiError> {
        let users = self.ports.users(project, name).await?;
        let Some(first) = users.first() else { return Ok(()) };

        let error = ApiError::new(Code::Conflict, format!("task {first} uses volume {name}"));
        Err(error.hint("Wait for it or stop it. After the move, `causeway task retry` runs a task in the new place."))
    }
}

/// The settings with their defaults. Automatic snapshots are priced like a daily schedule.
fn effective(settings: &VolumeSnapshotSettings) -> VolumeSnapshotSettings {
    let kept = if settings.every_s.is_some() { KEPT_DEFAULT } else { automatic::KEPT };
    VolumeSnapshotSettings {
        every_s: settings.every_s.or(Some(automatic::EVERY_MS / 1000)),
        keep: settings.keep.or(Some(kept)),
        ..settings.clone()
    }
}

/// The settings of the volume `name` with the fields that `change` has.
fn changed(
    name: &str,
    old: VolumeSnapshotSettings,
    change: VolumeSnapshotSettings,
) -> Result<VolumeSnapshotSettings, ApiError> {
    if change.every_s.is_some_and(|seconds| seconds != 0 && !INTERVALS_S.contains(&seconds)) {
        return Err(invalid("every_s", "expected a minute to a year, or 0 for no schedule"));
    }
    if change.automatic && change.every_s.is_some() {
        return Err(invalid("automatic", "automatic snapshots have no `every_s`"));
    }
    if change.keep.is_some_and(|keep| !KEPT.contains(&keep)) {
        return Err(invalid("keep", "expected 1 to 1000"));
    }
    if !matches!(change.copies, None | Some(1 | 2)) {
        return Err(invalid("copies", "expected 1 or 2"));
    }

    let settings = VolumeSnapshotSettings {
        automatic: false,
        every_s: change.every_s.or(old.every_s).filter(|_| !change.automatic),
        keep: change.keep.or(old.keep),
        copies: change.copies.or(old.copies),
        residency: change.residency.or(old.residency),
        classification: change.classification.or(old.classification).filter(|name| !name.is_empty()),
        image: change.image.or(old.image).filter(|image| !image.is_empty()),
    };
    // The other settings are valid if they make a valid task.
    documents::snapshot(name, 0, &settings, true, false)?;
    Ok(settings)
}

fn is_usable(volume: &VolumeView) -> bool {
    volume.state == VolumeState::Ready && volume.problem.is_none()
}

/// The second volume of a move. If the request names no place, it stays where it is while that works.
fn successor_of(volume: &VolumeView, pool: Option<String>, request: &VolumeMove) -> NewVolume {
    let mut new = NewVolume::new(format!("{:.20}-move-{:04x}", volume.name, rand::random::<u16>()), volume.size_bytes);
    new.region = Some(request.region.clone().unwrap_or_else(|| volume.region.clone()));
    new.pool.clone_from(&request.pool);
    new.host.clone_from(&request.host);

    if request.region.is_none() && request.pool.is_none() && request.host.is_none() && is_usable(volume) {
        new.pool = pool;
        new.host.clone_from(&volume.host);
    }
    new
}

node_storage::stored_tables!(json: VOLUME_SNAPSHOTS);
