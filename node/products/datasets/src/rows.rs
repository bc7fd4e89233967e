//! The tables of datasets. An id has the type of a task's, because pins and transfers are named by one.

use crate::shares::{Loan, Share};
use consensus_base::time::Timestamp;
use consensus_billing::rental::RentalPeriod;
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::task::job::FolderInput;
use node_api::datasets::DatasetCacheSettings;
use node_api::spending::CostEstimate;
use node_artifacts::SealKey;
use node_storage::{Table, tables};
use node_tasks::service::datasets::ResultFolder;
use node_tasks::service::pipelines::OutputsByFile;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Project, name and version.
pub(crate) type VersionKey = (String, (String, u32));

pub(crate) const VERSIONS: Table<VersionKey, Version> = Table::versioned::<1>(tables::DATASETS);
/// By project and name.
pub(crate) const NUMBERS: Table<(String, String), u32> = Table::plain(tables::DATASET_NUMBERS);
/// By home and version id.
pub(crate) const COPIES: Table<(MemberId, TaskId), StoredCopy> = Table::versioned::<1>(tables::DATASET_COPIES);
/// The copies that this home has ordered, by version id and region.
pub(crate) const ORDERS: Table<(TaskId, MemberId), Order> = Table::versioned::<1>(tables::DATASET_STATE).under(b"c");
/// The deletions that a region has yet to confirm, by region and version id.
pub(crate) const DROPS: Table<(MemberId, TaskId), Content> = Table::versioned::<1>(tables::DATASET_STATE).under(b"d");
/// What `reuse` needs to know of the versions that an array with `each` wrote, by version id.
pub(crate) const OUTPUTS_BY_FILE: Table<TaskId, OutputsByFile> =
    Table::versioned::<1>(tables::DATASET_STATE).under(b"f");
/// The tasks of this origin whose outputs become datasets.
pub(crate) const WRITERS: Table<TaskId, Writer> = Table::versioned::<1>(tables::DATASET_STATE).under(b"o");
/// The copies in other regions that this home pays for, by version id and region.
pub(crate) const PURCHASES: Table<(TaskId, MemberId), Purchase> =
    Table::versioned::<1>(tables::DATASET_STATE).under(b"p");
/// The copies that this region charges for, by home and rental id.
pub(crate) const SALES: Table<(MemberId, TaskId), Sale> = Table::versioned::<1>(tables::DATASET_STATE).under(b"r");
/// The deleted folders that a cache of this region may still have, by their keys there, with the time of the deletion.
pub(crate) const PURGES: Table<ContentDigest, u64> = Table::plain(tables::PLACE_NOTES).under(b"c");
/// The purges that a region has yet to confirm, by region and version id.
pub(crate) const REMOVALS: Table<(MemberId, TaskId), Removal> = Table::versioned::<1>(tables::DATASET_REMOVALS);
pub(crate) const SETTINGS: Table<(), DatasetCacheSettings> = Table::versioned::<1>(tables::DATASET_STATE).under(b"s");

pub(crate) const DEFAULT_COPIES: u8 = 2;

pub(crate) fn version_key(project: &str, name: &str, version: u32) -> VersionKey {
    (project.to_owned(), (name.to_owned(), version))
}

/// The manifest of a folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub digest: ContentDigest,
    /// With its parts.
    pub size_bytes: u64,
}

impl Content {
    pub fn as_folder(self, label: &str) -> FolderInput {
        FolderInput { path: label.to_owned(), digest: self.digest, size_bytes: self.size_bytes }
    }
}

/// A version in its home's catalogue.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Version {
    pub id: TaskId,
    /// `None` for a folder of the site.
    pub content: Option<Content>,
    pub files: Option<u64>,
    pub site_folder: Option<String>,
    pub pools: Vec<String>,
    pub residency: Vec<String>,
    pub classifications: Vec<String>,
    /// The regions with a complete copy.
    pub stored_in: Vec<MemberId>,
    /// The regions that are to have only ciphertext of it, whether or not their copy is complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keepers: Vec<Keeper>,
    /// The regions whose copy was found damaged or gone.
    #[serde(default)]
    pub lost_in: Vec<MemberId>,
    /// Copies are made until this many regions store it. It is 0 if its owner has neither chosen a number nor seen a quote.
    #[serde(default)]
    pub copies: u8,
    /// What `copies` was before its owner deleted a copy. The next version inherits this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_copies: Option<u8>,
    /// The most that each automatic copy may cost, if it was quoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to: Option<Vec<CostEstimate>>,
    /// The size of the copies and repairs that were made automatically.
    #[serde(default)]
    pub copied_bytes: u64,
    /// The regions that were allowed to fetch it, and so may have cached it.
    pub readers: Vec<MemberId>,
    /// The readers that have since confirmed that they have nothing of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub purged_in: Vec<MemberId>,
    /// The projects of other regions that may read it, or were allowed to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shares: Vec<Share>,
    /// Set if it belongs to a project of another region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loan: Option<Loan>,
    pub task: Option<TaskId>,
    pub created_ms: u64,
    pub created_by: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Keeper {
    pub member: MemberId,
    /// `None` until it has completed one. If it stores the version all the same, its copy is readable and is replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<EncryptedCopy>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncryptedCopy {
    /// The folder of its parts.
    pub content: Content,
    pub key: SealKey,
}

/// What a keeper knows about the origin of its ciphertext.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Encryption {
    /// Only the home can read it.
    pub note: String,
    /// The size of the version.
    pub plain_bytes: u64,
}

impl Version {
    /// Outputs that a task has returned, with its restrictions.
    pub fn of_result(folder: ResultFolder) -> Self {
        let content = Content { digest: folder.digest, size_bytes: folder.size_bytes };
        Self {
            residency: folder.residency,
            classifications: folder.classifications,
            copies: folder.copies,
            task: Some(folder.task),
            ..Self::new(crate::random_id(), Some(content), &folder.user)
        }
    }

    /// The regions that store it, or may have cached it.
    pub fn regions(&self) -> BTreeSet<MemberId> {
        let caching = self.readers.iter().filter(|member| !self.purged_in.contains(member));
        let keepers = self.keepers.iter().map(|keeper| &keeper.member);
        self.stored_in.iter().chain(caching).chain(keepers).copied().collect()
    }

    /// The number of regions that are to store it. `home` has its catalogue.
    pub fn wanted_copies(&self, home: MemberId) -> u8 {
        // An upload has left its home only because its owner deleted it there.
        let was_moved = self.task.is_none() && !self.stored_in.contains(&home) && !self.lost_in.contains(&home);
        match self.copies {
            _ if self.content.is_none() || self.loan.is_some() => 1,
            0 if was_moved => 1,
            0 => DEFAULT_COPIES,
            copies => copies,
        }
    }

    /// The `copies` of a later version that states none.
    pub fn inherited_copies(&self) -> u8 {
        match self.next_copies.unwrap_or(self.copies) {
            0 => DEFAULT_COPIES,
            copies => copies,
        }
    }

    /// The most that each automatic copy may cost. `None` allows any price, and an empty list only free copies.
    pub fn cost_limit(&self) -> Option<&[CostEstimate]> {
        if self.copies == 0 { Some(&[]) } else { self.up_to.as_deref() }
    }

    /// Undoes the effect on `copies` of a deletion that its owner has not asked for.
    pub fn keep_wanting(&mut self, before: &Self) {
        self.copies = before.copies;
        self.next_copies = before.next_copies;
    }

    /// Records that `member` may fetch it.
    pub fn note_reader(&mut self, member: MemberId) {
        if !self.readers.contains(&member) {
            self.readers.push(member);
        }
        self.purged_in.retain(|purged| *purged != member);
    }

    /// Records a whole copy.
    pub fn note_stored(&mut self, member: MemberId) {
        if !self.stored_in.contains(&member) {
            self.stored_in.push(member);
        }
        self.lost_in.retain(|lost| *lost != member);
    }

    /// A version without restrictions that is stored nowhere.
    pub fn new(id: TaskId, content: Option<Content>, user: &str) -> Self {
        Self {
            id,
            content,
            files: None,
            site_folder: None,
            pools: Vec::new(),
            residency: Vec::new(),
            classifications: Vec::new(),
            stored_in: Vec::new(),
            keepers: Vec::new(),
            lost_in: Vec::new(),
            copies: 0,
            next_copies: None,
            up_to: None,
            copied_bytes: 0,
            readers: Vec::new(),
            purged_in: Vec::new(),
            shares: Vec::new(),
            loan: None,
            task: None,
            created_ms: node_api::time::now_ms(),
            created_by: user.to_owned(),
        }
    }
}

/// A version that this region stores.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredCopy {
    pub content: Content,
    pub label: String,
    /// Set if `content` is ciphertext.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// Its lasting pin. No other member learns this id.
    pub pin: TaskId,
    /// The project whose quota it counts towards, if this region is its home.
    pub project: Option<String>,
    pub is_complete: bool,
    /// For an output that its home has not claimed yet: the task.
    pub unclaimed: Option<TaskId>,
    /// The regions that have a ticket for it.
    pub readers: Vec<MemberId>,
    pub made_ms: u64,
    /// For an output that has not left this region: the quote for that. It has `sent_bytes` while it is being metered.
    #[serde(default)]
    pub egress: Option<RentalPeriod>,
    /// When its home was found to have left the federation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned_ms: Option<u64>,
    /// The rent for its whole size. It keeps this first price, and pays the part of it that `sharing` leaves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole_rent: Option<RentalPeriod>,
    /// Set once its home has asked to rent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sharing: Option<Sharing>,
    /// The bytes that it adds to the earlier ones among those, as of the last call about its rent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_bytes: Option<u64>,
    /// Whether its home last reported that another region stores it too.
    #[serde(default)]
    pub has_other_copy: bool,
    /// The version of this region that it is a share of. It then takes no space of its own, and has no rent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lent_from: Option<VersionKey>,
}

/// The place of a copy among those whose common chunks are charged once.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Sharing {
    /// The pseudonym of its project.
    pub project: String,
    /// The copy with the lowest position pays for a chunk.
    pub position: u64,
}

impl StoredCopy {
    /// An incomplete copy.
    pub fn new(content: Content, label: String, project: Option<String>) -> Self {
        let (pin, made_ms) = (crate::random_id(), node_api::time::now_ms());
        Self {
            content,
            label,
            encryption: None,
            pin,
            project,
            is_complete: false,
            unclaimed: None,
            readers: Vec::new(),
            made_ms,
            egress: None,
            abandoned_ms: None,
            whole_rent: None,
            sharing: None,
            added_bytes: None,
            has_other_copy: false,
            lent_from: None,
        }
    }

    /// The size that its price follows. The owner was quoted the version's, so the few bytes that encryption adds are free.
    pub fn priced_bytes(&self) -> u64 {
        let size_bytes = self.content.size_bytes;
        let free_bytes = size_bytes / 512 + 4096;
        self.encryption.as_ref().map_or(size_bytes, |it| it.plain_bytes.max(size_bytes.saturating_sub(free_bytes)))
    }
}

/// A copy that a user or the repair loop has asked for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub project: String,
    pub name: String,
    pub version: u32,
    /// Why it was given up.
    pub failure: Option<String>,
    /// When the repair loop ordered it, in Unix ms.
    #[serde(default)]
    pub automatic_ms: Option<u64>,
    /// The region must refuse it at a higher rent, in millionths per hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hour_micro_max: Option<u64>,
}

/// The purge of a version in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removal {
    pub dataset: VersionKey,
    pub content: Content,
    pub state: RemovalState,
    pub since_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RemovalState {
    /// The region has not received it yet.
    Ordered,
    /// The stored copy is gone, and a cache may still have the folder.
    Deleted,
}

/// The rental of a copy, at its home.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Purchase {
    /// Names its receipt.
    pub id: TaskId,
    pub dataset: VersionKey,
    /// Not later than the first call.
    pub asked_at: Timestamp,
    pub synced_at: Timestamp,
    /// `None` until the region has responded.
    pub period: Option<RentalPeriod>,
    /// When the copy was found to be deleted from the catalogue.
    #[serde(default)]
    pub stopped_at: Option<Timestamp>,
}

/// The rental of a copy, at the region that stores it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Sale {
    pub version: TaskId,
    pub period: RentalPeriod,
}

/// A task whose outputs become datasets.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub submitted_ms: u64,
    /// Set once it has succeeded, because its provider may stay away for longer than the task is kept.
    pub result: Option<Written>,
}

/// What a task that has succeeded left at its provider.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Written {
    pub provider: MemberId,
    pub fence: Fence,
    pub project: String,
    pub user: String,
    /// The position and dataset of each output that is not in the catalogue yet.
    pub outputs: Vec<(u32, String)>,
    #[serde(default)]
    pub copies: u8,
    pub residency: Vec<String>,
    pub classifications: Vec<String>,
}

node_storage::stored_tables!(
    json: VERSIONS, COPIES, ORDERS, DROPS, WRITERS, PURCHASES, SALES, SETTINGS, REMOVALS, OUTPUTS_BY_FILE;
    binary: NUMBERS, PURGES
);
