//! Automatic snapshots over days, with real volumes and simulated tasks.

use super::snapshots::{Tasks, homewards, key, regions, service, settle, turn_off};
use super::{NAME, Region};
use crate::snapshots::{MoveProgress, Snapshots};
use consensus_core::admission::TaskKind;
use cpi::ids::TaskId;
use cpi::resource::GIB;
use cpi::task::{Format, parse_task};
use node_api::access::Owner;
use node_api::volume_snapshots::{VolumeActivity, VolumeCopies, VolumeSnapshotSettings};
use node_api::volumes::{NewVolume, VolumeState};
use node_tasks::holds::{self, ProjectHold};
use node_tasks::places::note_volume_use;
use node_testkit::{DAY, HOME, HOUR, Network, PROJECT, SECOND, run_for, skip};
use serde_json::json;
use std::sync::Arc;

const ADA: Owner<'static> = Owner { user: "ada", project: PROJECT };

struct Fixture {
    _network: Network,
    home: Region,
    host: Region,
    tasks: Arc<Tasks>,
    snapshots: Snapshots,
}

impl Fixture {
    /// The host charges rent for snapshots.
    async fn without_volume() -> Self {
        let (network, home, host) = regions().await;
        let tasks = Arc::new(Tasks::default());
        tasks.0.lock().unwrap().rent_micro = 100;

        let snapshots = service(&home, &tasks);
        Self { _network: network, home, host, tasks, snapshots }
    }

    async fn new() -> Self {
        let this = Self::without_volume().await;
        let new = NewVolume { region: Some("host".to_owned()), ..NewVolume::new(NAME, GIB) };
        this.snapshots.create_volume(&ADA, &new).await.unwrap();
        this
    }

    /// Starts a task that leaves `content` in the volume.
    async fn start(&self, kind: TaskKind, content: u8) {
        let fields = json!({ "name": "a", "run": "true", "volumes": [{ "name": NAME, "path": "home", "home": true }] });
        let mut spec = parse_task(fields.to_string().as_bytes(), Format::Json).unwrap();
        spec.job.lasting_volumes[0].site = Some(self.home.volumes.site(PROJECT, NAME, &spec).unwrap());

        let task = TaskId(rand::random());
        note_volume_use(&self.home.node.records, task, &kind, &spec).await.unwrap();

        let mut state = self.tasks.0.lock().unwrap();
        state.users.push(task);
        state.content = content;
    }

    fn end_tasks(&self) {
        self.tasks.0.lock().unwrap().users.clear();
    }

    /// Runs a task to its end, and returns the versions after that.
    async fn run(&self, kind: TaskKind, content: u8) -> Vec<u32> {
        self.start(kind, content).await;
        self.end_tasks();
        settle(&self.snapshots).await
    }

    async fn after_a_day(&self) -> Vec<u32> {
        skip(DAY).await;
        settle(&self.snapshots).await
    }

    fn versions(&self) -> usize {
        self.tasks.0.lock().unwrap().versions.len()
    }
}

fn workspace() -> TaskKind {
    TaskKind::Workspace { name: "lab".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn only_a_changed_volume_gets_a_snapshot_and_two_are_kept() {
    let it = Fixture::new().await;
    assert!(it.after_a_day().await.is_empty());
    assert_eq!(it.snapshots.view(&key()).unwrap().protection.copies, VolumeCopies::Empty);

    assert_eq!(it.run(TaskKind::Batch, 1).await, [1]);
    it.run(TaskKind::Batch, 2).await;
    assert_eq!(settle(&it.snapshots).await, [1, 2]);

    assert_eq!(it.after_a_day().await, [1, 2]);
    assert_eq!(it.tasks.0.lock().unwrap().tasks.len(), 2, "an unused volume is not read");
    assert_eq!(it.run(TaskKind::Batch, 2).await, [1, 2], "the same files make no new version");

    // A long task is not waited for, and what it writes after the snapshot gets another.
    skip(DAY).await;
    it.start(TaskKind::Batch, 3).await;
    assert_eq!(settle(&it.snapshots).await, [1, 2]);
    assert_eq!(it.after_a_day().await, [2, 3]);

    it.tasks.0.lock().unwrap().content = 4;
    it.end_tasks();
    assert_eq!(it.after_a_day().await, [3, 4]);
    assert_eq!(it.tasks.0.lock().unwrap().replicated.last().unwrap(), "volume.scratch@4");

    it.tasks.0.lock().unwrap().versions.clear();
    assert_eq!(it.after_a_day().await.len(), 1, "a deleted snapshot is replaced");
}

#[tokio::test(start_paused = true)]
async fn a_task_gets_its_snapshot_although_others_were_refused_or_follow_it() {
    let it = Fixture::new().await;
    let is_current = || it.snapshots.view(&key()).unwrap().protection.current;
    let refuse = async |content| {
        it.start(TaskKind::Batch, content).await;
        it.tasks.0.lock().unwrap().users.pop();
    };
    refuse(0).await;
    assert_eq!(settle(&it.snapshots).await, [1]);

    it.start(TaskKind::Batch, 1).await;
    settle(&it.snapshots).await;
    assert!(!is_current());

    // A refusal during a long task causes one snapshot, and no more.
    refuse(1).await;
    for _ in 0..3 {
        skip(HOUR).await;
        assert_eq!(settle(&it.snapshots).await, [1, 2]);
    }
    assert_eq!(it.tasks.0.lock().unwrap().tasks.len(), 2);

    // The next task has begun before the first ends.
    it.start(TaskKind::Batch, 2).await;
    assert_eq!(settle(&it.snapshots).await, [1, 2]);
    it.tasks.0.lock().unwrap().users.remove(0);
    assert_eq!(settle(&it.snapshots).await, [2, 3]);
    assert!(!is_current());

    it.tasks.0.lock().unwrap().content = 3;
    it.end_tasks();
    settle(&it.snapshots).await;
    assert_eq!(settle(&it.snapshots).await, [3, 4]);
    assert!(is_current());
}

#[tokio::test(start_paused = true)]
async fn a_held_project_gets_no_snapshot_in_another_region() {
    let it = Fixture::new().await;
    let records = &it.home.node.records;
    holds::hold_projects(records, &[PROJECT.to_owned()], ProjectHold { home: HOME, since_ms: 1 }).unwrap();

    assert!(it.run(TaskKind::Batch, 1).await.is_empty());
    assert!(it.after_a_day().await.is_empty());

    holds::lift(records, 1).unwrap();
    assert_eq!(settle(&it.snapshots).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn each_stop_of_a_workspace_is_saved_and_a_deletion_takes_only_automatic_snapshots() {
    let it = Fixture::new().await;
    it.snapshots.take(&key(), "ada").await.unwrap();
    settle(&it.snapshots).await;
    assert_eq!(it.run(workspace(), 1).await, [1, 2]);

    // It has started again before the driver noticed the stop.
    it.start(workspace(), 2).await;
    it.end_tasks();
    it.start(workspace(), 2).await;
    assert_eq!(settle(&it.snapshots).await, [1, 2, 3]);

    it.end_tasks();
    it.snapshots.delete_volume(PROJECT, NAME).await.unwrap();
    assert_eq!(it.versions(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_volume_without_a_quote_gets_only_free_snapshots_until_its_owner_confirms_one() {
    let it = Fixture::without_volume().await;
    it.home.create().await;
    for _ in 0..4 {
        assert!(it.after_a_day().await.is_empty());
    }
    assert!(it.snapshots.view(&key()).unwrap().protection.problem.unwrap().contains("--every auto"));
    assert_eq!(it.snapshots.faults().len(), 1);

    it.tasks.0.lock().unwrap().rent_micro = 0;
    assert_eq!(it.after_a_day().await, [1]);

    it.tasks.0.lock().unwrap().rent_micro = 100;
    assert_eq!(it.run(workspace(), 1).await, [1]);
    let confirmed = VolumeSnapshotSettings { automatic: true, ..VolumeSnapshotSettings::default() };
    it.snapshots.configure(&key(), "ada", confirmed).await.unwrap();
    assert_eq!(settle(&it.snapshots).await, [1, 2]);
    assert!(it.snapshots.faults().is_empty());

    it.tasks.0.lock().unwrap().rent_micro = 200;
    assert_eq!(it.run(workspace(), 2).await, [1, 2], "the quote does not cover a higher price");
}

#[tokio::test(start_paused = true)]
async fn snapshots_that_are_turned_off_stay_off() {
    let it = Fixture::new().await;
    turn_off(&it.snapshots).await;

    assert!(it.run(workspace(), 1).await.is_empty());
    assert!(it.after_a_day().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_automatic_snapshot_gives_way_to_a_move() {
    let it = Fixture::new().await;
    it.start(workspace(), 1).await;
    it.end_tasks();

    // Its task is the first, and does not end.
    it.tasks.0.lock().unwrap().users.push(TaskId([0; 16]));
    settle(&it.snapshots).await;
    assert_eq!(it.tasks.0.lock().unwrap().tasks.len(), 1);
    assert_eq!(it.snapshots.view(&key()).unwrap().activity, VolumeActivity::Idle);

    it.snapshots.relocate(&key(), "ada", homewards(None)).await.unwrap();
    settle(&it.snapshots).await;
    assert_eq!(it.home.stored().region, "home");
}

#[tokio::test(start_paused = true)]
async fn a_lost_volume_returns_from_its_newest_snapshot() {
    let it = Fixture::new().await;
    it.run(workspace(), 1).await;
    it.run(workspace(), 2).await;
    assert_eq!(it.snapshots.recover(&ADA, NAME).await.unwrap(), None);

    it.host.node.backend.volumes.lock().unwrap().clear();
    assert!(it.snapshots.recover(&ADA, NAME).await.unwrap().unwrap().contains("snapshot 2"));
    assert_eq!(it.home.volumes.move_progress(PROJECT, NAME).unwrap(), MoveProgress::Running);

    settle(&it.snapshots).await;
    assert_eq!(it.home.volumes.move_progress(PROJECT, NAME).unwrap(), MoveProgress::Ended { problem: None });
    assert_eq!(it.home.stored().state, VolumeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn the_snapshots_of_a_lost_volume_outlast_its_deletion_by_thirty_days_and_serve_no_successor() {
    let it = Fixture::new().await;
    it.run(workspace(), 1).await;
    it.host.node.backend.volumes.lock().unwrap().clear();
    skip(HOUR).await;

    it.snapshots.delete_volume(PROJECT, NAME).await.unwrap();
    run_for(60 * SECOND).await;
    it.snapshots.create_volume(&ADA, &NewVolume::new(NAME, GIB)).await.unwrap();
    it.home.node.backend.volumes.lock().unwrap().clear();
    assert!(it.snapshots.recover(&ADA, NAME).await.unwrap_err().detail.contains("has no snapshot"));

    skip(28 * DAY).await;
    assert_eq!(it.after_a_day().await, [1]);
    assert!(it.after_a_day().await.is_empty());
}
