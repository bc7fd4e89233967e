//! Request and response types of `/v1/datasets` and `/v1/dataset-cache`. Build them from `default()`.

use crate::dataset_shares::{DatasetOfferView, ShareView};
use crate::spending::CostEstimate;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One version of a dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatasetView {
    /// `NAME@VERSION`.
    pub reference: String,
    /// Its name in the project.
    pub name: String,
    /// Counts from 1. A number is never used again.
    pub version: u32,
    /// The project that owns it.
    pub project: String,
    /// The artifact that lists its parts. Absent for a folder of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The same manifest with the list names of its large parts, if it was uploaded so. A download by those names need
    /// not wait for the node to hash them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_digest: Option<String>,
    /// After a fetch with `path`: the positions of the manifest's `archives` that have entries at or below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archives_of_path: Option<Vec<u32>>,
    /// The size of `digest` and of its parts. Absent for a folder of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The number of files, if its uploader stated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// The areas that it and the tasks that read it must stay in, such as `CN`. Empty: anywhere.
    pub residency: Vec<String>,
    /// The classifications that a region must be cleared for, such as `internal`.
    pub classifications: Vec<String>,
    /// The folder on the site's shared file system that it stands for, such as `/shared/imagenet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_folder: Option<String>,
    /// The pools that see that folder, such as `h800`.
    pub pools: Vec<String>,
    /// The regions that store it until it is deleted, such as `beijing`.
    pub stored_in: Vec<String>,
    /// Those among them that have only an encrypted copy, which they cannot read and runs do not use.
    #[serde(default)]
    pub encrypted_in: Vec<String>,
    /// `stored`; `one_copy` if a second copy is lost or not made yet; `lost` if no region has a whole one; or
    /// `unshared` if another region's project has stopped sharing it.
    #[serde(default)]
    pub state: String,
    /// Why its state is `one_copy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_copy: Option<OneCopyView>,
    /// The most that each automatic copy may cost. Empty: only free ones are made. Absent: any price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to: Option<Vec<CostEstimate>>,
    /// The regions whose copy was found damaged or gone, such as `dalian`. They charge nothing for it.
    #[serde(default)]
    pub lost_in: Vec<String>,
    /// Copies are made automatically until this many regions store it.
    #[serde(default)]
    pub copies: u8,
    /// The size of the copies and repairs that were made automatically.
    #[serde(default)]
    pub copied_bytes: u64,
    /// The connected regions that have it in their caches, such as `dalian`. Empty in lists.
    pub cached_in: Vec<String>,
    /// The copies that are in progress or have failed.
    pub copying: Vec<DatasetCopyView>,
    /// What other regions charge for their copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub charges: Vec<DatasetChargeView>,
    /// The projects of other regions that it is or was shared with.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<ShareView>,
    /// Set if it belongs to another region's project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_from: Option<DatasetOfferView>,
    /// The task whose output it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// When it was created, RFC 3339 UTC.
    pub created_at: String,
    /// The user who created it.
    pub created_by: String,
}

/// Why a version has no second copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OneCopyView {
    pub cause: OneCopyCause,
    /// The cause in words.
    pub detail: String,
}

/// What a second copy waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OneCopyCause {
    /// It is being made.
    Copying,
    /// There is no other region that may store it.
    NoRegion,
    /// Those that may do not respond, or name no price.
    Unreachable,
    /// They have refused it, for example for lack of space.
    Refused,
    /// A hard budget or a prepaid balance does not cover it.
    Budget,
    /// Its owner has not confirmed its price.
    Unconfirmed,
    /// It exists, but is encrypted, and neither a third region nor a backup has its key.
    NoKey,
}

/// What the automatic copies of a version cost. Chunks that a region stores for another version of the project are not
/// charged again, so the rent can be lower.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyQuote {
    /// The number of regions that are to store it.
    pub copies: u8,
    /// The regions that the quote covers, in the order in which they are asked.
    pub regions: Vec<String>,
    /// The most that each further copy costs in any of them. It is paid in one currency. Empty if it is free.
    pub costs: Vec<CostEstimate>,
    /// What it costs in the first of them.
    pub expected: Vec<CostEstimate>,
    /// False if none of the regions that may store it names a price now.
    pub priced: bool,
    /// Why no copy would be made now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub one_copy: Option<OneCopyView>,
}

/// Accepts the quote for the automatic copies of a version.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyConfirmation {
    /// The quote's `costs`.
    pub up_to: Vec<CostEstimate>,
}

/// The price of a stored copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatasetChargeView {
    /// The region that stores it.
    pub region: String,
    /// In millionths per hour.
    pub price_hour_micro: u64,
    /// The price's currency, such as `CNY`.
    pub currency: String,
    /// The bytes that it pays for: those that it does not share with an earlier copy of the project in that region.
    #[serde(default)]
    pub size_bytes: u64,
}

/// A copy of a dataset that is not complete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DatasetCopyView {
    /// The region that receives it.
    pub region: String,
    /// The bytes that it has.
    pub done_bytes: u64,
    /// Whether the copy was given up.
    pub failed: bool,
    /// Why it failed or waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The next version of a dataset: `digest` and `size_bytes`, or `from`, or `site_folder`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewDataset {
    /// The uploaded manifest of a folder, as for a folder input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The size of the manifest and of its parts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// Outputs of a successful task of the project, as `task:TASK/OUTPUT` or `task:TASK`. They keep the task's restrictions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// With `from`, also accept a task that failed or was cancelled, and take whichever of those outputs it returned.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Makes the content this folder of the latest version, such as `feb`, and keeps that version's other files and its
    /// restrictions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// With `path`: the content has one file, which gets that path itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub as_file: bool,
    /// The number of regions that are to store it, 1 to 3. Default: as the task, or else as the latest version, or 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// The `costs` of the quote that was shown. No automatic copy costs more. Default: the quote of this moment, or no
    /// limit if `copies` is stated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_to: Option<Vec<CostEstimate>>,
    /// The number of files, for display.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// The absolute path of a folder that stays where it is. Needs the permission `adapters`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_folder: Option<String>,
    /// The pools that see `site_folder`. Default: those of the `local` backend.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<String>,
    /// Countries or provinces. Default: those of the latest version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residency: Option<Vec<String>>,
    /// Names from `negotiation.classifications`. Default: those of the latest version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub classifications: Option<Vec<String>>,
}

/// The operator's settings for datasets in this region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DatasetCacheSettings {
    /// The size of the cache on the node's disk. Default: half of the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The folder of a second cache, on a file system that the node and `shared_pools` see at the same path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_dir: Option<String>,
    /// The pools whose runs read that cache in place.
    pub shared_pools: Vec<String>,
    /// The size of that cache. Default: half of its file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_size_bytes: Option<u64>,
    /// The most that the stored datasets of other regions may take together. Default: a quarter of the disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest_bytes_max: Option<u64>,
}

/// What this region caches and stores for others.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DatasetCacheView {
    /// The settings, as they were set.
    pub settings: DatasetCacheSettings,
    /// The space that the cache on the node's disk takes.
    pub used_bytes: u64,
    /// The size above which it evicts.
    pub limit_bytes: u64,
    /// The size of the stored datasets of other regions.
    pub guest_bytes: u64,
    /// Their limit.
    pub guest_limit_bytes: u64,
    /// The 1,000 largest folders and copies.
    pub items: Vec<HeldDatasetView>,
}

/// A cached folder, or a dataset that is stored for another region.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HeldDatasetView {
    /// What it is, such as `data:corpus@3 of beijing`.
    pub label: String,
    /// `cache`, `shared` or `stored`.
    pub place: String,
    /// The space that it takes.
    pub size_bytes: u64,
    /// The number of runs that use it.
    pub runs: u64,
    /// When it was last used or, if it is stored, when it arrived. RFC 3339 UTC.
    pub used_at: String,
}

/// Names the member whose datasets a region has succeeded to.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HandOver {
    /// The id of the expelled member, such as `m3`.
    pub former_member: String,
}

/// What a region has handed over.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct HandOverView {
    /// The number of stored versions.
    pub copies: u64,
    /// Their size.
    pub size_bytes: u64,
    /// The regions whose encrypted copies its keys open.
    pub keys_for: Vec<String>,
}

/// What the other regions store for this one, beyond its catalogue.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct DatasetRecoveryView {
    /// The versions that this request has added to the project `_restored`.
    pub items: Vec<RecoveredDataset>,
    /// The encrypted copies whose key no region has handed over.
    pub without_key: Vec<KeylessCopies>,
    /// The regions that have not listed their copies.
    pub unreachable: Vec<String>,
}

/// A version in the project `_restored`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct RecoveredDataset {
    /// `NAME@VERSION`.
    pub reference: String,
    /// The project that it was in, if its copy is encrypted.
    pub former_project: Option<String>,
    /// Its `NAME@VERSION` there, if it had one.
    pub former_reference: Option<String>,
}

/// Encrypted copies that cannot be opened yet.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct KeylessCopies {
    /// The region that stores them.
    pub region: String,
    /// Their number.
    pub copies: u64,
}
