//! Read-only access to a region's storage engine, from the files of a node or of a backup.

use adapter_contract::vault::Vault;
use node_artifacts::{Engine, ObjectStore};
use node_config::StorageSection;
use node_membership::join::Membership;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tempfile::TempDir;

/// The list of the engine's stores, below the data folder.
const ENGINES: &str = "artifacts/engines.json";

/// Whether a storage engine may hold chunks of the node in `data_dir`.
pub fn has_engine(data_dir: &Path, storage: &StorageSection) -> bool {
    let is_listed = std::fs::read(data_dir.join(ENGINES)).is_ok_and(|stores| {
        !serde_json::from_slice::<Vec<serde_json::Value>>(&stores).is_ok_and(|stores| stores.is_empty())
    });
    is_listed || !storage.url.is_empty()
}

pub(crate) struct EngineReader {
    engine: Arc<Engine>,
    /// Has a copy of the list of stores, because opening an engine may change that.
    _folder: TempDir,
}

impl EngineReader {
    /// Returns `None` if the region has no engine. Blocking.
    pub fn open(data_dir: &Path, storage: &StorageSection, vault: &Path, vault_key: &Path) -> io::Result<Option<Self>> {
        if !has_engine(data_dir, storage) {
            return Ok(None);
        }

        let folder = tempfile::tempdir()?;
        if let Ok(stores) = std::fs::read(data_dir.join(ENGINES)) {
            std::fs::write(folder.path().join("engines.json"), stores)?;
        }

        // A vault creates its key if that is missing.
        let vault_key = if vault_key.exists() { vault_key.to_owned() } else { folder.path().join("vault.key") };
        let vault = Arc::new(Vault::open(vault, &vault_key).map_err(io::Error::other)?);
        let membership = Membership::load(data_dir).map_err(io::Error::other)?;
        let owner = node_artifacts::engine_owner(&membership.federation.id, membership.member);

        let engine = Engine::open_read_only(folder.path(), storage, &owner, vault)?;
        Ok(engine.map(|engine| Self { engine, _folder: folder }))
    }

    pub fn store(&self) -> &dyn ObjectStore {
        &*self.engine
    }
}
