//! Schedules and moves, with real volumes and simulated tasks.

use super::*;
use crate::snapshots::evacuation::Destination;
use crate::snapshots::interruption::REFUSALS_MAX;
use crate::snapshots::{SnapshotPorts, Snapshots, TaskOutcome, check_not_moving};
use async_trait::async_trait;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::task::job::TaskDocument;
use node_api::datasets::DatasetView;
use node_api::problem::{ApiError, Code};
use node_api::spending::CostEstimate;
use node_api::time::{now, rfc3339};
use node_api::volume_snapshots::{SnapshotOrder, SnapshotPrice, VolumeActivity, VolumeMove, VolumeSnapshotSettings};
use std::io::Read;
use std::sync::{Arc, Mutex};

const TRAINING: TaskId = TaskId([101; 16]);
const REPLICA: TaskId = TaskId([102; 16]);
/// Its retry is refused.
const UNFUNDED: TaskId = TaskId([103; 16]);

#[derive(Default)]
pub(super) struct State {
    /// The idempotency key of each task, and whether it has failed.
    pub tasks: Vec<(String, bool)>,
    pub versions: Vec<DatasetView>,
    /// Tasks whose keys begin with this fail.
    pub failing: Option<&'static str>,
    /// The tasks that have not ended.
    pub users: Vec<TaskId>,
    /// Stands for the volume's files.
    pub content: u8,
    /// What the host charges for a snapshot, per hour.
    pub rent_micro: u64,
    /// The versions that were to get a second copy.
    pub replicated: Vec<String>,
    retried: Vec<TaskId>,
}

/// Each task ends at once, and the first response to its submission is lost.
#[derive(Default)]
pub(super) struct Tasks(pub Mutex<State>);

#[async_trait]
impl SnapshotPorts for Tasks {
    async fn submit(
        &self,
        _: &str,
        key: String,
        _: consensus_core::admission::TaskKind,
        task: TaskDocument,
    ) -> Result<Result<TaskId, ApiError>, ApiError> {
        let mut state = self.0.lock().unwrap();
        if let Some(number) = state.tasks.iter().position(|(known, _)| *known == key) {
            return Ok(Ok(TaskId([number as u8; 16])));
        }
        assert!(task.job.lasting_volumes[0].site.is_some());

        let fails = state.failing.is_some_and(|prefix| key.starts_with(prefix));
        if !fails && !task.job.dataset_outputs.is_empty() {
            let mut written = DatasetView::default();
            written.version = state.versions.last().map_or(1, |last| last.version + 1);
            written.reference = format!("volume.{NAME}@{}", written.version);
            written.task = Some(TaskId([state.tasks.len() as u8; 16]).to_string());
            written.digest = Some(state.content.to_string());
            written.stored_in = vec!["host".to_owned()];
            written.created_at = rfc3339(now());
            state.versions.push(written);
        }
        state.tasks.push((key, fails));
        Err(ApiError::new(Code::Internal, "no response"))
    }

    async fn outcome(&self, task: TaskId) -> Result<TaskOutcome, ApiError> {
        if self.is_open(task).await? {
            return Ok(TaskOutcome::Open);
        }
        let has_failed = self.0.lock().unwrap().tasks[usize::from(task.0[0])].1;
        Ok(if has_failed { TaskOutcome::Failed("exit 2".to_owned()) } else { TaskOutcome::Succeeded })
    }

    async fn is_open(&self, task: TaskId) -> Result<bool, ApiError> {
        Ok(self.0.lock().unwrap().users.contains(&task))
    }

    fn check_origin(&self, _: &str, _: node_api::places::Restrictions) -> Result<(), ApiError> {
        Ok(())
    }

    async fn price_task(&self, _: &Owner<'_>, _: &TaskDocument) -> Result<Vec<CostEstimate>, ApiError> {
        Ok(Vec::new())
    }

    async fn discard(&self, _: &SnapshotOrder) -> Result<(), Reason> {
        Ok(())
    }

    async fn replicate(&self, _: &str, reference: &str, _: &SnapshotPrice) -> Result<(), ApiError> {
        self.0.lock().unwrap().replicated.push(reference.to_owned());
        Ok(())
    }

    async fn admit(&self, _: &SnapshotOrder, _: &VolumeSnapshotSettings, _: u64) -> Result<(), ApiError> {
        Ok(())
    }

    async fn price(
        &self,
        _: cpi::ids::MemberId,
        _: &str,
        size_bytes: u64,
        _: &VolumeSnapshotSettings,
    ) -> SnapshotPrice {
        let rent = CostEstimate::sum([CostEstimate::hourly("CNY", self.0.lock().unwrap().rent_micro)]);
        SnapshotPrice { size_bytes, rent, priced: true, ..SnapshotPrice::default() }
    }

    async fn keep(&self, _: &SnapshotOrder, _: &str, _: u64, _: Box<dyn Read + Send>) -> Result<(), Reason> {
        panic!("this backend exports nothing");
    }

    async fn claim(&self, _: &SnapshotOrder, _: &VolumeSnapshotSettings, _: &str) -> Result<bool, ApiError> {
        panic!("this backend exports nothing");
    }

    fn versions(&self, _: &str, _: &str) -> Result<Vec<DatasetView>, ApiError> {
        Ok(self.0.lock().unwrap().versions.clone())
    }

    async fn delete_version(&self, _: &str, reference: &str) -> Result<(), ApiError> {
        self.0.lock().unwrap().versions.retain(|version| version.reference != reference);
        Ok(())
    }

    async fn users(&self, _: &str, _: &str) -> Result<Vec<TaskId>, ApiError> {
        Ok(self.0.lock().unwrap().users.clone())
    }

    fn follows(&self, task: TaskId) -> Result<bool, ApiError> {
        Ok(task != REPLICA)
    }

    async fn cancel(&self, task: TaskId) -> Result<(), ApiError> {
        self.0.lock().unwrap().users.retain(|user| *user != task);
        Ok(())
    }

    async fn retry(&self, task: TaskId) -> Result<(), ApiError> {
        if task == UNFUNDED {
            return Err(ApiError::new(Code::Refused, "no budget"));
        }
        self.0.lock().unwrap().retried.push(task);
        Ok(())
    }
}

pub(super) fn key() -> (String, String) {
    (PROJECT.to_owned(), NAME.to_owned())
}

pub(super) fn service(home: &Region, tasks: &Arc<Tasks>) -> Snapshots {
    Snapshots::new(home.volumes.clone(), tasks.clone(), &home.node.stop)
}

pub(super) async fn regions() -> (Network, Region, Region) {
    let (network, home, host) = super::regions().await;
    service(&host, &Arc::default());
    (network, home, host)
}

/// Runs enough rounds for a move and its deletions, and returns the versions.
pub(super) async fn settle(snapshots: &Snapshots) -> Vec<u32> {
    for _ in 0..12 {
        snapshots.round().await;
        run_for(5 * SECOND).await;
    }
    snapshots.view(&key()).unwrap().snapshots.iter().map(|snapshot| snapshot.version).collect()
}

/// Leaves only the snapshots that the test asks for.
pub(super) async fn turn_off(snapshots: &Snapshots) {
    let off = VolumeSnapshotSettings { every_s: Some(0), ..VolumeSnapshotSettings::default() };
    snapshots.configure(&key(), "ada", off).await.unwrap();
}

pub(super) fn homewards(snapshot: Option<u32>) -> VolumeMove {
    VolumeMove { region: Some("home".to_owned()), snapshot, ..VolumeMove::default() }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_rotates_only_its_own_snapshots_and_only_after_a_success() {
    let (_network, home, _host) = regions().await;
    home.create().await;
    let tasks = Arc::new(Tasks::default());
    let snapshots = service(&home, &tasks);

    snapshots.take(&key(), "ada").await.unwrap();
    let daily = VolumeSnapshotSettings { every_s: Some(86_400), keep: Some(2), ..VolumeSnapshotSettings::default() };
    snapshots.configure(&key(), "ada", daily).await.unwrap();
    for expected in [vec![1, 2], vec![1, 2, 3], vec![1, 3, 4]] {
        assert_eq!(settle(&snapshots).await, expected);
        skip(DAY).await;
    }

    tasks.0.lock().unwrap().failing = Some("snapshot");
    assert_eq!(settle(&snapshots).await, [1, 3, 4]);
    assert_eq!(snapshots.faults().len(), 1);

    tasks.0.lock().unwrap().failing = None;
    skip(HOUR).await;
    assert_eq!(settle(&snapshots).await, [1, 4, 5]);
    assert!(snapshots.faults().is_empty());

    home.delete().await;
    home.create().await;
    settle(&snapshots).await;
    skip(DAY).await;
    assert_eq!(settle(&snapshots).await, [1, 4, 5, 6], "a new volume of the same name has no schedule");
    assert_eq!(snapshots.view(&key()).unwrap().next_at, None);
}

#[tokio::test(start_paused = true)]
async fn a_move_keeps_tasks_out_and_survives_a_restart_after_every_step() {
    let (_network, mut home, host) = regions().await;
    home.create().await;
    let tasks = Arc::new(Tasks::default());
    let mut snapshots = service(&home, &tasks);
    turn_off(&snapshots).await;
    snapshots.relocate(&key(), "ada", homewards(None)).await.unwrap();

    for _ in 0..8 {
        assert!(check_not_moving(&home.node.records, PROJECT, NAME).is_err());
        assert_eq!(host.node.backend.sizes(), [GIB]);
        snapshots.round().await;

        drop(snapshots);
        home = home.restart_after(MINUTE).await;
        snapshots = service(&home, &tasks);
    }

    assert_eq!(settle(&snapshots).await, [1]);
    assert_eq!(tasks.0.lock().unwrap().tasks.len(), 2);
    check_not_moving(&home.node.records, PROJECT, NAME).unwrap();
    assert_eq!([home.stored().name, home.stored().region], [NAME, "home"]);
    assert_eq!(home.volumes.sizes_of(PROJECT).unwrap(), [GIB]);
    assert!(host.node.backend.sizes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_move_that_fails_or_meets_a_user_leaves_the_volume_as_it_was() {
    let (_network, home, _host) = regions().await;
    let id = home.create().await.id;
    let tasks = Arc::new(Tasks::default());
    let snapshots = service(&home, &tasks);
    turn_off(&snapshots).await;

    for failing in [Some("snapshot"), Some("restore"), None] {
        tasks.0.lock().unwrap().failing = failing;
        snapshots.relocate(&key(), "ada", homewards(None)).await.unwrap();
        if failing.is_none() {
            tasks.0.lock().unwrap().users.push(TRAINING);
        }
        settle(&snapshots).await;

        let view = snapshots.view(&key()).unwrap();
        assert_eq!(view.activity, VolumeActivity::Idle);
        assert!(view.problem.unwrap().contains(if failing.is_some() { "exit 2" } else { "uses volume" }));
        assert_eq!(home.stored().id, id);
        assert!(home.node.backend.sizes().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_volume_returns_only_from_a_snapshot_that_its_owner_names() {
    let (network, home, _host) = regions().await;
    home.create().await;
    let tasks = Arc::new(Tasks::default());
    let snapshots = service(&home, &tasks);
    turn_off(&snapshots).await;
    snapshots.take(&key(), "ada").await.unwrap();
    settle(&snapshots).await;

    network.expel(HOST);
    for (snapshot, code) in [(None, Code::Conflict), (Some(2), Code::NotFound)] {
        assert_eq!(snapshots.relocate(&key(), "ada", homewards(snapshot)).await.unwrap_err().code, code);
    }

    tasks.0.lock().unwrap().versions[0].state = "lost".to_owned();
    assert_eq!(snapshots.relocate(&key(), "ada", homewards(Some(1))).await.unwrap_err().code, Code::Conflict);

    tasks.0.lock().unwrap().versions[0].state = "stored".to_owned();
    snapshots.relocate(&key(), "ada", homewards(Some(1))).await.unwrap();
    assert_eq!(settle(&snapshots).await, [1]);
    assert_eq!(home.stored().state, VolumeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn an_evacuation_accepts_no_higher_price_and_keeps_the_volume_if_it_fails() {
    let (_network, home, host) = regions().await;
    let id = home.create().await.id;
    let tasks = Arc::new(Tasks::default());
    tasks.0.lock().unwrap().users.push(TRAINING);
    let snapshots = service(&home, &tasks);
    turn_off(&snapshots).await;
    let pools = Destination::Pools(vec![node_testkit::POOL.to_owned()]);
    let owned = home.volumes.find(PROJECT, NAME).unwrap().unwrap();

    let mut cheaper = owned.clone();
    cheaper.status.price_hour_micro -= 1;
    assert!(snapshots.evacuate(&key(), &cheaper, &pools).await.unwrap_err().detail.contains("costs more"));

    // It begins the move, and waits for that.
    for has_begun in [true, false] {
        assert_eq!(snapshots.evacuate(&key(), &owned, &pools).await.unwrap().is_some(), has_begun);
    }

    settle(&snapshots).await;
    assert!(snapshots.evacuate(&key(), &owned, &pools).await.unwrap_err().detail.contains("needs a task"));
    assert_eq!(home.stored().id, id);
    assert_eq!(host.node.backend.sizes(), [GIB]);
}

#[tokio::test(start_paused = true)]
async fn the_tasks_that_an_evacuation_stops_are_retried_once_or_reported() {
    let (_network, home, _host) = regions().await;
    home.create().await;
    let tasks = Arc::new(Tasks::default());
    tasks.0.lock().unwrap().users.extend([TRAINING, REPLICA, UNFUNDED]);
    let snapshots = service(&home, &tasks);
    turn_off(&snapshots).await;
    let pools = Destination::Pools(vec![node_testkit::POOL.to_owned()]);
    let owned = home.volumes.find(PROJECT, NAME).unwrap().unwrap();

    snapshots.evacuate(&key(), &owned, &pools).await.unwrap();
    snapshots.round().await;
    snapshots.retry_interrupted().await;
    assert!(tasks.0.lock().unwrap().users.is_empty());
    assert!(tasks.0.lock().unwrap().retried.is_empty());

    drop(snapshots);
    let home = home.restart_after(MINUTE).await;
    let snapshots = service(&home, &tasks);
    settle(&snapshots).await;

    let mut alerts = Vec::new();
    for _ in 0..=REFUSALS_MAX {
        alerts.extend(snapshots.retry_interrupted().await);
    }
    assert_eq!(tasks.0.lock().unwrap().retried, [TRAINING]);
    assert_eq!(alerts.len(), 1);
    assert!(alerts[0].1.summary.contains("no budget"));
}
