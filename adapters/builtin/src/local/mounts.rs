//! Decides which folders of the machine a run may mount, and keeps the cache of a backend that has its own.

use super::fills::{Fills, LABEL, disk_failure};
use super::known::{Runs, lock};
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_contract::job::{FolderHold, RunMount};
use adapter_files::cache::{FolderCache, assemble};
use adapter_files::space::Ledger;
use adapter_machine::LocalConfig;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The cache's folder, next to the run folders.
pub(super) const CACHE: &str = "cache";
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A hold ends after this time if its run was never submitted.
const UNSUBMITTED_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The backend's own cache.
pub(super) struct OwnCache {
    pub folders: FolderCache,
    pub fills: Fills,
    filling: Mutex<()>,
}

impl OwnCache {
    /// Returns `None` in the node's process, where runs mount the node's cache.
    pub fn open(config: &LocalConfig) -> io::Result<Option<Self>> {
        let Some(settings) = &config.plugin_mounts else { return Ok(None) };
        let root = config.runs_dir.join(CACHE);
        let folders = FolderCache::open(&root, Ledger::of(&root).floor())?;
        folders.set_limit(settings.cache_bytes);
        Ok(Some(Self { fills: Fills::new(folders.clone()), folders, filling: Mutex::default() }))
    }

    /// Blocking.
    pub fn hold(&self, run: RunKey, folder: &FolderHold) -> Result<bool, Reason> {
        let key = folder.key;
        if self.folders.hold(key, run).map_err(disk_failure)?.is_some() {
            return Ok(true);
        }
        let Some(parts) = &folder.parts else {
            return self.folders.reserve(folder.size_bytes).map(|_| false).map_err(|error| error.reason(LABEL));
        };
        let _filling = lock(&self.filling);
        if self.folders.find(&key).is_none() {
            // Parts that were sent here have no other use. Those on the node's own disk are read-only.
            let is_writable = |path: &Path| path.metadata().is_ok_and(|meta| !meta.permissions().readonly());
            let may_take = parts.files.iter().all(|part| is_writable(&part.source));
            let copied = parts.archives.iter().chain(parts.files.iter().filter(|_| !may_take));
            let bytes = copied.filter_map(|part| part.source.metadata().ok()).map(|meta| meta.len()).sum();
            let (draft, _reservation) = self.folders.begin(&key, bytes).map_err(|error| error.reason(LABEL))?;
            assemble(&draft, parts, may_take)?;
            self.folders.publish(&key, LABEL).map_err(disk_failure)?;
        }
        Ok(true)
    }

    /// Returns the folders that runs still hold. Blocking.
    pub fn purge(&self, mut folders: Vec<ContentDigest>) -> io::Result<Vec<ContentDigest>> {
        folders.iter().try_for_each(|key| self.folders.remove(key))?;
        folders.retain(|key| self.folders.find(key).is_some());
        Ok(folders)
    }
}

/// Evicts from the backend's own cache for ever.
pub(super) async fn keep_swept(runs: Arc<Runs>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        if let Some(cache) = &runs.cache {
            cache.fills.end_abandoned().await;
        }

        let runs = Arc::clone(&runs);
        let sweep = move || {
            let Some(cache) = &runs.cache else { return Ok(()) };
            cache
                .folders
                .release_orphans(UNSUBMITTED_MAX, |run| runs.state_of(&super::folder::name_of(&run)).is_some());
            cache.folders.sweep()
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(sweep).await {
            tracing::warn!(%error, "failed to evict cached folders");
        }
    }
}

/// Gives each mount a source without links, or refuses it.
pub(super) fn resolve(runs: &Runs, mounts: &mut [RunMount]) -> Result<(), AdapterError> {
    for mount in mounts {
        let path = mount.path.clone();
        let refused = |why: String| AdapterError::fatal(ReasonCode::StartFailed, format!("{path}: {why}"));
        if let Some(key) = &mount.cached {
            let found = runs.cache.as_ref().and_then(|cache| cache.folders.find(key));
            mount.source = found.ok_or_else(|| refused("it is not in this machine's cache".to_owned()))?;
            mount.writable = false;
            continue;
        }
        let shown = mount.source.display().to_string();
        let source = mount.source.canonicalize().ok().filter(|source| source.is_dir());
        let is_volume = source.as_ref().is_some_and(|it| super::volumes::is_volume(&runs.config.runs_dir, it));
        if let Some(settings) = runs.config.plugin_mounts.as_ref().filter(|_| !is_volume) {
            let readable = runs.config.read_paths.iter().filter(|_| !mount.writable);
            let mut allowed = settings.mountable.iter().chain(readable).filter_map(|folder| folder.canonicalize().ok());
            if !allowed.any(|folder| source.as_ref().is_some_and(|source| source.starts_with(folder))) {
                return Err(refused(format!("{shown} is not a folder below this machine's `mountable` folders")));
            }
        }
        mount.source = source.ok_or_else(|| refused(format!("{shown} is not a folder on this machine")))?;
    }
    Ok(())
}
