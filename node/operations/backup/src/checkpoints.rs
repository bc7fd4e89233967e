//! Consistent copies of a running node's databases, made of hard links in its data folder.

use crate::archive::{CONFIG, REGISTRY};
use crate::error::{BackupError, at};
use crate::selection::Selector;
use consensus_raft::RegistryHandle;
use consensus_store::Records;
use node_api::time::system_ms;
use node_artifacts::ArtifactStore;
use node_config::Config;
use node_mesh::MeshHandle;
use node_storage::gate::{self, Action};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

/// The folder of checkpoints in the data folder.
pub(crate) const FOLDER: &str = "checkpoints";
/// An older checkpoint was left by an interrupted backup.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// A newer snapshot can replace the one being linked.
const SNAPSHOT_ATTEMPTS: u32 = 5;

/// A checkpoint on the node's machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CheckpointView {
    /// Its folder, which holds `records/`, `registry/`, the effective configuration and a list of what the backup can
    /// leave out. The caller removes it.
    pub path: String,
}

/// Takes checkpoints. Cheap to clone.
#[derive(Clone)]
pub struct Checkpoints {
    pub(crate) config: Arc<Config>,
    pub(crate) selector: Selector,
    pub(crate) registry: RegistryHandle,
}

impl Checkpoints {
    /// Creates the service and removes the checkpoints of interrupted backups.
    pub fn new(
        config: Config,
        records: Records,
        registry: RegistryHandle,
        store: ArtifactStore,
        mesh: MeshHandle,
    ) -> Self {
        remove_old(&config.data.dir.join(FOLDER));
        Self { config: Arc::new(config), selector: Selector { records, store, mesh }, registry }
    }

    /// Takes a checkpoint. The node keeps serving meanwhile.
    pub async fn create(&self) -> Result<CheckpointView, BackupError> {
        let (this, runtime) = (self.clone(), tokio::runtime::Handle::current());
        let created = tokio::task::spawn_blocking(move || this.create_blocking(&runtime)).await;
        let path = created.map_err(|error| BackupError::Snapshot(error.to_string()))??;
        Ok(CheckpointView { path: path.display().to_string() })
    }

    fn create_blocking(&self, runtime: &tokio::runtime::Handle) -> Result<PathBuf, BackupError> {
        let parent = self.config.data.dir.join(FOLDER);
        remove_old(&parent);
        std::fs::create_dir_all(&parent).map_err(at(&parent))?;
        let folder = tempfile::Builder::new().prefix("backup-").tempdir_in(&parent).map_err(at(&parent))?;

        // The selection comes before the records, so that those list each copy on which it relies.
        self.selector.select().0.store(folder.path())?;

        // Records next: a pending registration that has left them is then in the registry's snapshot.
        self.selector.records.checkpoint(&folder.path().join("records"))?;
        for attempt in 1.. {
            let snapshot = runtime.block_on(self.registry.snapshot());
            let (snapshot, _) = snapshot.map_err(|error| BackupError::Snapshot(error.to_string()))?;
            match link_files(&snapshot, &folder.path().join(REGISTRY)) {
                Ok(()) => break,
                Err(error) if error.kind() == io::ErrorKind::NotFound && attempt < SNAPSHOT_ATTEMPTS => {}
                Err(error) => return Err(at(&snapshot)(error)),
            }
        }
        std::fs::write(folder.path().join(CONFIG), self.config.to_toml()).map_err(at(folder.path()))?;
        std::path::absolute(folder.keep()).map_err(at(&parent))
    }
}

/// Replaces `to` with hard links to the files in `from`, or with copies on another file system.
fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        std::fs::hard_link(entry.path(), &target).or_else(|_| std::fs::copy(entry.path(), &target).map(drop))?;
    }
    // A snapshot is renamed before its files are deleted, so the listing was complete if it is still there.
    std::fs::metadata(from).map(drop)
}

fn remove_old(parent: &Path) {
    if !gate::allows(Action::ExpireFiles) {
        return;
    }

    // The kernel dates the folders by the system's clock.
    let now = UNIX_EPOCH + Duration::from_millis(system_ms());
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|at| now.duration_since(at).is_ok_and(|age| age > AGE_MAX)) {
            // A failure is retried at the next backup.
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}
