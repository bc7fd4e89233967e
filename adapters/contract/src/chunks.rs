//! How a backend moves a run's checkpoints and outputs as chunks. `adapter_files::delivery` describes the whole.

use crate::contract::{AdapterError, RunKey};
use async_trait::async_trait;
use cpi::ids::ContentDigest;
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// The variable of a run's `env` that is set, to the run's name, if its node and all its ranks move chunks.
pub const CHUNKS_VARIABLE: &str = "CAUSEWAY_CHUNKS";
/// The job feature by which a plugin or a runner announces that it moves chunks. No task needs it.
pub const CHUNKS_FEATURE: JobFeatures = JobFeatures(1 << 22);
/// The largest encoded [`StoreMessage`].
pub const STORE_MESSAGE_BYTES_MAX: usize = 5 << 20;

/// A request to the region's store, or its response. Transports do not look inside.
#[derive(Default)]
pub struct StoreMessage {
    /// JSON.
    pub head: Vec<u8>,
    /// A chunk, a list of chunks, or a piece of a manifest.
    pub body: Vec<u8>,
}

/// A connection to the region's store, for one run.
pub trait StoreLink: Send + Sync {
    /// Blocks. Fails only if no response arrives.
    fn call(&self, request: StoreMessage) -> io::Result<StoreMessage>;
}

/// What one rank contributes to a checkpoint or to an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Part {
    /// 0 in a run on one server.
    pub rank: u32,
    /// Which of the rank's parts it is.
    pub name: PartName,
}

/// Identifies a part among those of its rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartName {
    /// The rank's checkpoint with this number. 0 is the one that it was given.
    Checkpoint(u64),
    /// The output with this index.
    Output(usize),
    /// The files that no output covers.
    LeftBehind,
}

/// The checkpoint that a run starts from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// A folder in the store.
    pub digest: ContentDigest,
    /// The run's number of ranks.
    pub ranks: u32,
    /// Whether ranks do without each other's shards.
    pub own_shards: bool,
    /// The checkpoint is in a shared folder, so the ranks other than the first get only their outputs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_shared: bool,
}

/// A movement of chunks between one rank and the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transfer {
    /// Brings a checkpoint to the server of this rank, before the run is submitted.
    Restore(u32, Restore),
    /// Sends the chunks of a part that the store lacks.
    Deliver(Part),
}

/// A backend whose ranks exchange chunks with the region's store.
#[async_trait]
pub trait ChunkBackend: Send + Sync {
    /// Whether a run that is not submitted yet may get [`CHUNKS_VARIABLE`].
    async fn moves_chunks(&self, _key: RunKey) -> bool {
        true
    }

    /// Lets ranks call the store on their own, for as long as the caller keeps `store`.
    fn attach_store(&self, _key: RunKey, _store: &Arc<dyn StoreLink>) {}

    /// Carries out a transfer, unless the ranks do so on their own. Repeating an interrupted one resumes it.
    async fn transfer(&self, key: RunKey, transfer: Transfer, store: Arc<dyn StoreLink>) -> Result<(), AdapterError>;
}
