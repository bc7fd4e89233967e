//! Response types of `/v1/adapters/{adapter}/servers` and `/volumes`: a platform's inventory as reported by its
//! adapter.

use crate::pools::QuantityView;
use adapter_contract::resources::{Partition, Server, Volume};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A server of a platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerView {
    /// The platform's name for the server.
    pub id: String,
    /// The pool.
    pub pool: String,
    /// Its server class.
    pub class: String,
    /// Capacity when idle.
    pub total: QuantityView,
    /// Free capacity, counting use outside Causeway.
    pub free: QuantityView,
    /// Dictionary code of its accelerators.
    pub chip_model: Option<String>,
    /// Partitions of the accelerators, if any.
    pub partitions: Vec<PartitionView>,
    /// The server's location, from the widest level to the narrowest.
    pub topology: Vec<String>,
    /// Whether it takes new work.
    pub schedulable: bool,
    /// Why it is not schedulable, and other notes for operators.
    pub note: String,
}

/// Equal parts of a server's chips.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PartitionView {
    /// The platform's name for the profile, for example `1g.10gb`.
    pub profile: String,
    /// Size of one partition, in thousandths of a chip.
    pub chip_milli: u32,
    /// Total number of partitions.
    pub total: u32,
    /// Number of free partitions.
    pub free: u32,
}

/// Storage of a platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeView {
    /// The platform's name for the volume.
    pub id: String,
    /// The pool.
    pub pool: String,
    /// Storage class, volume type or kind of datastore.
    pub class: String,
    /// Size in bytes.
    pub size_bytes: u64,
    /// Free space in bytes.
    pub free_bytes: u64,
}

impl From<Server> for ServerView {
    fn from(server: Server) -> Self {
        Self {
            id: server.id,
            pool: server.pool,
            class: server.class,
            total: server.total.into(),
            free: server.free.into(),
            chip_model: server.chip.map(|chip| chip.model),
            partitions: server.partitions.into_iter().map(Into::into).collect(),
            topology: server.topology,
            schedulable: server.schedulable,
            note: server.note,
        }
    }
}

impl From<Partition> for PartitionView {
    fn from(part: Partition) -> Self {
        Self { profile: part.profile, chip_milli: part.chip_milli, total: part.total, free: part.free }
    }
}

impl From<Volume> for VolumeView {
    fn from(volume: Volume) -> Self {
        Self {
            id: volume.id,
            pool: volume.pool,
            class: volume.class,
            size_bytes: volume.size_bytes,
            free_bytes: volume.free_bytes,
        }
    }
}
