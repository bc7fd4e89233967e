//! Request and response types of a volume's snapshots and moves.

use crate::datasets::DatasetView;
use crate::spending::CostEstimate;
use cpi::ids::{MemberId, TaskId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The one file of a snapshot. A dataset's own files have no modes, and no links that leave it.
pub const ARCHIVE: &str = "causeway-volume.tar";

/// A snapshot that a volume's region takes without a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SnapshotOrder {
    /// Stands in for the task that would have written it.
    pub id: TaskId,
    /// The volume.
    pub volume: TaskId,
    /// The region that owns it.
    pub home: MemberId,
    /// The region that keeps it.
    pub host: MemberId,
    /// The project that owns it.
    pub project: String,
    /// The dataset that gets the version.
    pub dataset: String,
    /// Whether nobody has asked for it.
    #[serde(default)]
    pub is_automatic: bool,
}

/// How a volume's snapshots are taken. In a request, an absent field keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeSnapshotSettings {
    /// In a request: removes `every_s`, and confirms today's price of automatic snapshots.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub automatic: bool,
    /// The seconds between scheduled snapshots, from 60, or 0 for none. Without it, snapshots are automatic: one a day
    /// while the volume changes, and one when its workspace stops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every_s: Option<u64>,
    /// How many scheduled snapshots are kept, 1 to 1000. Default: 7, or 2 automatic ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// The regions that store each snapshot, 1 or 2. Default: 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// The areas that snapshots must stay in, such as `CN`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residency: Option<Vec<String>>,
    /// What a region must be cleared for to have a snapshot, such as `internal`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub classification: Option<String>,
    /// A container image with a shell and tar, such as `debian:12`, if the volume's pool needs one. Empty: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
}

impl VolumeSnapshotSettings {
    /// Whether it has a field that the price of automatic snapshots depends on.
    pub fn is_priced(&self) -> bool {
        self.keep.is_some() || self.copies.is_some()
    }
}

/// Where a volume's files are apart from the volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeCopies {
    /// No task has used it yet.
    Empty,
    /// It has no snapshot, or only on its own machine.
    #[default]
    OneCopy,
    /// Another machine of its region has a snapshot.
    OtherMachine,
    /// Another region has a snapshot.
    OtherRegion,
}

/// What would be left of a volume after the loss of its disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeProtection {
    /// The safest place that has a snapshot.
    pub copies: VolumeCopies,
    /// When the newest snapshot there was taken, RFC 3339 UTC.
    pub snapshot_at: Option<String>,
    /// Whether that snapshot is known to have the volume's present files.
    pub current: bool,
    /// False if its owner has set a schedule, or turned snapshots off.
    pub automatic: bool,
    /// Whether its automatic snapshots have a quote. Without one they are taken and copied only where that is free.
    pub quoted: bool,
    /// The most that they cost each day.
    pub costs: Vec<CostEstimate>,
    /// Why the last automatic snapshot failed, or was not copied.
    pub problem: Option<String>,
}

/// Where a volume goes, and with which files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct VolumeMove {
    /// The region that is to keep it. Default: its present one.
    pub region: Option<String>,
    /// A pool of that region.
    pub pool: Option<String>,
    /// A worker of that pool.
    pub host: Option<String>,
    /// The version of the snapshot that replaces its files. Default: a new one, so that nothing is lost.
    pub snapshot: Option<u32>,
}

/// What is being done with a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeActivity {
    /// Nothing.
    Idle,
    /// A snapshot is being taken.
    Snapshot,
    /// It is being moved or rolled back, and no task can use it.
    Move,
}

/// A volume's snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeSnapshotsView {
    /// Oldest first. Each is a version of the dataset whose name is "volume." and the volume's.
    pub snapshots: Vec<DatasetView>,
    /// How they are taken.
    pub settings: VolumeSnapshotSettings,
    /// Where they are, and the state of the automatic ones.
    #[serde(default)]
    pub protection: VolumeProtection,
    /// When the next scheduled one is due, RFC 3339 UTC.
    pub next_at: Option<String>,
    /// What is in progress, other than an automatic snapshot.
    pub activity: VolumeActivity,
    /// The task that does it, if any. Cancelling that ends the activity, and leaves the volume as it was.
    pub task: Option<String>,
    /// Why the last snapshot or move failed.
    pub problem: Option<String>,
    /// In the response to a change of the settings: what the schedule costs, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub price: Option<SnapshotPrice>,
}

/// The most that the snapshots of a full volume cost at today's prices.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotPrice {
    /// The volume's size. A snapshot has only its files.
    pub size_bytes: u64,
    /// The number of snapshots that are kept; 1 without a schedule.
    pub kept: u32,
    /// The egress of the first snapshot, in `total_micro`. Empty if that is free.
    pub first_egress: Vec<CostEstimate>,
    /// The egress of the later ones if every byte changes each time, in `day_micro`. Unchanged data costs none.
    pub later_egress: Vec<CostEstimate>,
    /// The rent of all that are kept, in `day_micro`. If several regions may store them, the highest in each currency.
    pub rent: Vec<CostEstimate>,
    /// The task that takes each snapshot, in `total_micro`, if the volume's backend needs one.
    #[serde(default)]
    pub task: Vec<CostEstimate>,
    /// False if a region named no price.
    pub priced: bool,
}

/// The price of a volume's snapshots, with its sum for a day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotEstimate {
    #[serde(flatten)]
    pub price: SnapshotPrice,
    /// All charges of a day with one snapshot, in `day_micro`.
    pub day_costs: Vec<CostEstimate>,
}

impl SnapshotPrice {
    /// All charges of a day with one snapshot.
    pub fn day_costs(&self) -> Vec<CostEstimate> {
        let daily = |cost: &CostEstimate| CostEstimate { total_micro: 0, day_micro: cost.total_micro, ..cost.clone() };
        CostEstimate::sum(self.rent.iter().chain(&self.later_egress).cloned().chain(self.task.iter().map(daily)))
    }

    /// The same at these prices per byte, for a volume of `size_bytes`.
    pub fn day_costs_at(&self, size_bytes: u64) -> Vec<CostEstimate> {
        self.day_costs().iter().map(|cost| cost.scaled(size_bytes, self.size_bytes)).collect()
    }
}
