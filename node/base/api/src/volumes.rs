//! Request and response types of `/v1/volumes`, `/v1/hosted-volumes` and `/v1/volume-quotas`.

use crate::volume_snapshots::VolumeProtection;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The state of a lasting volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// Tasks can use it, and it is charged.
    Ready,
    /// Its region or backend has not confirmed it yet.
    #[default]
    Creating,
    /// Its backend does not have it. It is not charged, and becomes ready again if its files return.
    Lost,
    /// Its files are being deleted.
    Deleting,
    /// The operator of its region has deleted it.
    Deleted,
}

impl VolumeState {
    /// Its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Creating => "creating",
            Self::Lost => "lost",
            Self::Deleting => "deleting",
            Self::Deleted => "deleted",
        }
    }
}

/// A volume to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewVolume {
    /// 1 to 32 of a-z, 0-9 and `-`.
    pub name: String,
    /// Its size, which is charged whether or not it is used.
    pub size_bytes: u64,
    /// The region that keeps it. Default: this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A pool of that region. Default: that of the project's other volumes there, or the first that can keep it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// A worker of that pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl NewVolume {
    /// A volume in this region.
    pub fn new(name: impl Into<String>, size_bytes: u64) -> Self {
        Self { name: name.into(), size_bytes, region: None, pool: None, host: None }
    }
}

/// A new size for a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeSize {
    /// At least its current size.
    pub size_bytes: u64,
}

/// A lasting volume. Start from `default()`, because fields may be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LastingVolumeView)]
pub struct VolumeView {
    /// The id that its receipts and its backend use.
    pub id: String,
    /// Its name in its project. Empty in the list of hosted volumes.
    pub name: String,
    /// The project that owns it. Empty in the list of hosted volumes.
    pub project: String,
    /// The region of that project.
    pub origin: String,
    /// The region that keeps it.
    pub region: String,
    /// Its state.
    pub state: VolumeState,
    /// Its size.
    pub size_bytes: u64,
    /// What its files took when they were last counted. Absent if its backend cannot count them.
    pub used_bytes: Option<u64>,
    /// The pools whose runs can use it.
    pub pools: Vec<String>,
    /// The worker that has it.
    pub host: Option<String>,
    /// Whether runs on several servers can use it at once.
    pub shared: bool,
    /// The price of its size, in millionths per hour.
    pub price_hour_micro: u64,
    /// The currency of that price.
    pub currency: String,
    /// Why its state could not be confirmed or changed.
    pub problem: Option<String>,
    /// Where its snapshots are. Absent in the list of hosted volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protection: Option<VolumeProtection>,
    /// The user who created it. Empty in the list of hosted volumes.
    pub created_by: String,
    /// When it was created, RFC 3339 UTC.
    pub created_at: String,
}

/// The limit on the total size of a project's volumes, or of those that a partner region keeps here.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeQuotaView {
    /// `project` or `partner`.
    pub kind: String,
    /// The name of the project or region.
    pub name: String,
    /// The total size of its volumes.
    pub used_bytes: u64,
    /// Absent if there is no limit.
    pub limit_bytes: Option<u64>,
}

/// A new limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeQuotaChange {
    /// `null` for no limit. Volumes that exceed it are kept.
    pub limit_bytes: Option<u64>,
}
