//! Decides which stored artifacts a backup can do without.
//!
//! Only the running node knows that, so it writes its [`Selection`] into each checkpoint. Whatever the selection does
//! not name is taken, and so is everything of a stopped node.

use crate::error::{BackupError, at};
use consensus_store::Records;
use cpi::ids::{ContentDigest, TaskId};
use node_artifacts::ArtifactStore;
use node_artifacts::projects::ProjectArtifacts;
use node_mesh::MeshHandle;
use node_tasks::records::TaskRecords;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FILE: &str = "selection.json";

/// What a backup can do without.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Selection {
    /// Caches, the checkpoints of running tasks, and the parts of `copied_datasets` that nothing else needs.
    pub(crate) left_out: BTreeSet<ContentDigest>,
    /// Those parts. The other copy may be deleted before the next backup, so they are taken if there is room.
    pub(crate) copied: BTreeSet<ContentDigest>,
    /// The pins of the versions of which a connected region has confirmed a copy.
    pub(crate) copied_datasets: BTreeSet<TaskId>,
}

impl Selection {
    /// Reads the selection of a checkpoint. Without one, nothing is left out.
    pub fn load(checkpoint: &Path) -> Self {
        let bytes = std::fs::read(checkpoint.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    pub(crate) fn store(&self, checkpoint: &Path) -> Result<(), BackupError> {
        let path = checkpoint.join(FILE);
        std::fs::write(&path, serde_json::to_vec(self).expect("plain fields")).map_err(at(&path))
    }
}

/// Makes selections from the state of a running node.
#[derive(Clone)]
pub(crate) struct Selector {
    pub records: Records,
    pub store: ArtifactStore,
    pub mesh: MeshHandle,
}

impl Selector {
    /// Also returns the sizes of the artifacts that a backup must take. Blocking.
    pub fn select(&self) -> (Selection, BTreeMap<ContentDigest, u64>) {
        let is_connected = |member| self.mesh.is_connected(member);
        let copied_datasets = node_datasets::pins_of_copied_versions(&self.records, self.mesh.me(), &is_connected);
        let checkpoints = TaskRecords::new(self.records.clone()).running_checkpoints();

        let is_checkpoint = |task: TaskId, digest: ContentDigest| {
            checkpoints
                .get(&task)
                .is_some_and(|saved| saved.contains(&digest) || self.store.is_checkpoint_page(&digest))
        };

        let can_spare = |pin, digest| copied_datasets.contains(&pin) || is_checkpoint(pin, digest);
        let artifacts = ProjectArtifacts::new(self.store.clone(), self.records.clone());
        let (needed, left_out) = artifacts.divide_for_backup(&can_spare);

        let mut copied = BTreeSet::new();
        if !copied_datasets.is_empty() {
            copied = &left_out - &artifacts.divide_for_backup(&is_checkpoint).1;
        }
        (Selection { left_out, copied, copied_datasets }, needed)
    }
}
