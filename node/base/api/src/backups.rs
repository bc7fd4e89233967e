//! The responses of `/v1/backups` and `/v1/restore/holds`, and the header that says whether a change is in escrow.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The project of whatever was recovered after a restore without its owner. Only region-wide roles reach it.
pub const RESTORED_PROJECT: &str = "_restored";

/// Has an [`EscrowState`], on the response to a request that has changed what the escrow keeps.
pub const ESCROW_HEADER: &str = "causeway-escrow";

/// Whether a change would survive a restore from an earlier backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EscrowState {
    /// Another member has it.
    Stored,
    /// No member has confirmed it. A restore could take an earlier deposit for the present.
    Pending,
    /// The region has no escrow. A restore would lose the change, and hold all projects.
    Absent,
}

impl EscrowState {
    /// The value of [`ESCROW_HEADER`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stored => "stored",
            Self::Pending => "pending",
            Self::Absent => "absent",
        }
    }
}

/// What waits since a restore, because it may have been cancelled or restricted after the backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreHolds {
    /// The projects that have a hold, by name.
    pub projects: Vec<ProjectHoldView>,
}

/// What waits in one project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectHoldView {
    /// The project's name.
    pub project: String,
    /// Whether its policy may be out of date, so that no new work or data of it goes to another region.
    pub is_confined: bool,
    /// The ids of its tasks and arrays that start no new run.
    pub tasks: Vec<String>,
    /// Those of them that were charged for a run since the backup, and wait for another. The release cancels them.
    pub already_run: Vec<String>,
    /// The names of its services that start no new replica.
    pub services: Vec<String>,
    /// The command that releases all of it.
    pub command: String,
}

/// What a restore of this region could draw on today.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupStatus {
    /// The newest backup, scheduled or not.
    pub last: Option<BackupView>,
    /// Whether that is older than `backup.alert_after_s`.
    pub is_old: bool,
    /// Whether keys or members have changed so that it cannot be restored as it is.
    pub is_outdated: bool,
    /// Whether it is no longer where it was written.
    #[serde(default)]
    pub is_missing: bool,
    /// The stored files of datasets and tasks that it lacks, although no other region is known to have them.
    #[serde(default)]
    pub unsaved_files: u64,
    /// Their size.
    #[serde(default)]
    pub unsaved_bytes: u64,
    /// The ids of the volumes whose files are in the data folder.
    #[serde(default)]
    pub local_volumes: Vec<String>,
    /// The seconds between scheduled backups. Absent without a schedule.
    pub every_s: Option<u64>,
    /// Whether the schedule runs without `backup.recipient`, so that its backups are readable.
    #[serde(default)]
    pub is_unencrypted: bool,
    /// Why the last scheduled backup failed or is incomplete, until one succeeds.
    pub error: Option<String>,
    /// The regions that have the current encrypted copy of this region's objects.
    pub escrow_regions: Vec<String>,
    /// Why no such copy can be made.
    pub escrow_error: Option<String>,
}

/// A backup that was written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupView {
    /// When it began.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: jiff::Timestamp,
    /// Where it was written. Absent for standard output.
    pub file: Option<String>,
    /// The size of the files in it.
    pub size_bytes: u64,
    /// Whether it includes tasks' files and the contents of datasets.
    pub artifacts: bool,
    /// The ids of the volumes that it has.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Why it lacks files that another attempt could take.
    #[serde(default)]
    pub gaps: Vec<String>,
    /// What else it lacks, such as files that are damaged.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether it was written to the file system of the data folder.
    pub is_on_data_disk: bool,
}

/// The result of a release of a project's holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleasedHolds {
    /// The tasks that were cancelled, because they have run since the backup.
    pub cancelled: Vec<String>,
    /// Whether only the caller's own tasks were released, and other holds remain.
    pub is_partial: bool,
}
