//! The use of the artifact store, and the deletion of results.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What to do about a full store.
pub const FULL_STORE_ADVICE: &str = "Delete results that are no longer needed (`causeway result list`, `causeway result \
    delete TASK`), or have the operator free disk space or raise `artifacts.total_bytes_max`.";

/// What to do about a failing storage engine.
pub const ENGINE_ADVICE: &str = "Bring the store back, give it more space, or correct `[storage]` or its credentials. \
    New data waits on the node's disk meanwhile. If a store is gone for good, add its id to `storage.lost`.";

/// What to do if another node owns the storage engine.
pub const NOT_OWNER_ADVICE: &str = "If this node replaces the region's earlier node, make sure that the earlier one cannot \
    run again, and run `causeway storage claim`. If it is only a copy, stop it: `causeway restore --drill` tests a backup.";

/// The S3 bucket or shared file system that holds the region's chunks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EngineView {
    /// `storage.url`. Empty if the chunks return to the node's disk.
    #[schema(example = "s3://causeway/chunks")]
    pub url: String,
    /// Earlier stores whose chunks are still being copied.
    #[schema(example = json!(["/mnt/lustre/causeway"]))]
    pub moving_from: Vec<String>,
    /// Why it takes no chunks, or why an earlier store cannot be emptied. Null if it works.
    #[schema(example = "the storage engine does not respond")]
    pub problem: Option<String>,
    /// Present while this node is not the owner. It then deletes nothing in the engine, and nothing expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_owner: Option<OtherOwner>,
    /// Whether the store may have lost chunks. None is reused until all have been listed.
    #[serde(default)]
    pub needs_check: bool,
    /// The chunks of deleted data that stay for `keep_deleted_s`.
    #[serde(default)]
    pub waiting_chunks: u64,
    /// `storage.keep_deleted_s`.
    #[serde(default)]
    pub keep_deleted_s: u64,
    /// Where the chunks were before `[storage]` changed, until that is emptied.
    #[serde(default)]
    pub earlier: Vec<EarlierStore>,
}

/// The node that a storage engine records as its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OtherOwner {
    /// Its machine's name. Null before the store has been read, or if its release is older than 0.5.0.
    #[schema(example = "node-1")]
    pub host: Option<String>,
    /// For how long this node has watched it stay silent.
    pub silent_s: u64,
    /// The silence after which this node becomes the owner by itself.
    pub replaced_after_s: u64,
}

impl std::fmt::Display for OtherOwner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.host {
            Some(host) => write!(f, "the storage engine belongs to another node, on {host:?}")?,
            None => f.write_str("this node was restored, and does not own the storage engine")?,
        }
        f.write_str("; this node reads and writes, but deletes nothing there, lets nothing expire and closes no month")
    }
}

/// A place that held the chunks before `[storage]` changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EarlierStore {
    /// Null for the node's disk.
    #[schema(example = "/mnt/lustre/causeway")]
    pub url: Option<String>,
    /// How far the change has got.
    pub state: EarlierStoreState,
}

/// How far a change of `[storage]` has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EarlierStoreState {
    /// It has chunks that the new place lacks.
    Copying,
    /// It is no longer needed, and keeps its chunks.
    Copied,
    /// Its chunks are being deleted.
    Emptying,
}

/// What emptying the earlier stores deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmptyingPlan {
    /// Empty if there is nothing to do.
    pub stores: Vec<EmptiedStore>,
}

/// One part of an [`EmptyingPlan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EmptiedStore {
    /// Null for the node's disk.
    #[schema(example = "/mnt/lustre/causeway")]
    pub url: Option<String>,
    /// The number of this region's chunks there.
    pub chunks: u64,
}

/// This node's artifact store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StorageView {
    /// The size of all artifacts.
    pub used_bytes: u64,
    /// `artifacts.total_bytes_max`.
    pub limit_bytes: u64,
    /// Free space on the store's disk.
    pub free_bytes: u64,
    /// Why the store takes no new work, or why results wait for space. Null if it has room.
    #[schema(example = "results wait for space")]
    pub full: Option<String>,
    /// When the last verification of all stored files ended; RFC 3339 UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<String>,
    /// The number of damaged rows that the node has found in each table of its records since it started, up to 100.
    #[serde(default)]
    pub damaged_rows: std::collections::BTreeMap<String, u64>,
    /// The storage engine. Absent if the region uses only the node's disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<EngineView>,
}

/// A task or array that has files at this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StoredTaskView {
    /// Its id.
    pub id: String,
    /// The end of its id, such as `000000AB`.
    pub short_id: String,
    /// Its name, such as `train`.
    pub name: String,
    /// Its project, such as `default`.
    pub project: String,
    /// Its state, such as `succeeded`.
    pub state: String,
    /// Its inputs, outputs, logs and checkpoints. Content that tasks share counts for each.
    pub stored_bytes: u64,
    /// When the last of them expires; RFC 3339 UTC. Null before its end, and while some wait for their download.
    #[serde(default)]
    pub expires_at: Option<String>,
    /// The results that do not expire before its owner has downloaded them. For an array, those of one element.
    #[serde(default)]
    pub unfetched: Vec<ResultKind>,
}

/// The results of a task that expire together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ResultKind {
    /// All its outputs.
    Outputs,
    /// Its last checkpoint.
    Checkpoint,
    /// The files that its runs left behind.
    LeftBehind,
}

impl ResultKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Outputs, Self::Checkpoint, Self::LeftBehind];

    /// Its name in a sentence.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::Outputs => "outputs",
            Self::Checkpoint => "checkpoint",
            Self::LeftBehind => "files left behind",
        }
    }
}

/// The expiry of one kind of a task's results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResultPartView {
    /// Which results.
    pub kind: ResultKind,
    /// Whether the task's owner has downloaded all of them.
    pub fetched: bool,
    /// Whether some of them have no whole copy in any region.
    pub lost: bool,
    /// When they are deleted; RFC 3339 UTC. Null before the task's end, and while they wait for their download.
    pub expires_at: Option<String>,
}

/// Where a task's results are, and how long they stay. Only regions that respond are listed and counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ResultsView {
    /// The task's id.
    pub task: String,
    /// The regions that store all of its outputs, such as `beijing`. Empty for an array: see its elements.
    pub outputs_in: Vec<String>,
    /// The regions that store its latest saved checkpoint, such as `dalian`.
    pub checkpoint_in: Vec<String>,
    /// The bytes that automatic copies of its checkpoints and large outputs have moved between regions.
    pub copied_bytes: u64,
    /// Whether a provider's signed terms count the copies of checkpoints as egress.
    pub copies_charged: bool,
    /// Whether its owner has downloaded its outputs, or they became a dataset. Without outputs, its checkpoint counts.
    pub fetched: bool,
    /// When the last of its files is deleted; RFC 3339 UTC. Null before its end, and while some wait for their download.
    pub expires_at: Option<String>,
    /// The results that it still has. Each kind expires on its own.
    #[serde(default)]
    pub parts: Vec<ResultPartView>,
}

/// The effect of deleting a task's results.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedResults {
    /// The task's id.
    pub task: String,
    /// What its project no longer stores.
    pub freed_bytes: u64,
    /// What stays because other tasks of the project have the same content.
    pub shared_bytes: u64,
    /// Uploads that stay because `inputs` was not set.
    pub input_bytes: u64,
    /// With `purge`: the regions that have not purged their copies yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purge: Option<PurgeView>,
}

/// The regions with a copy that a purge cannot reach at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PurgeView {
    /// The regions that are asked again until they respond, such as `dalian`.
    pub unreachable: Vec<String>,
    /// The regions whose release only deletes, and cannot confirm a purge, such as `dalian`.
    pub too_old: Vec<String>,
}
