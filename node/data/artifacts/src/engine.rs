//! The region's storage engine: the store that `[storage]` names, and earlier stores that still hold objects.
//!
//! Each store has a marker object with a random id, and `artifacts/engines.json` lists the stores in use. The id
//! distinguishes a store that has a new address from a new store, and an unmounted or emptied one from lost objects.

#[cfg(test)]
mod tests;
mod upkeep;

use crate::internal::ObjectStore;
use adapter_contract::sync::lock;
use adapter_contract::vault::{Vault, replace_file};
use adapter_files::engine::{Backend, BucketSettings, MARKER, S3Bucket, SharedFolder};
use node_config::internal::StorageSection;
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::{fmt, io};
use upkeep::Health;

/// A store that holds objects of this region.
#[derive(Clone, Serialize, Deserialize)]
struct Store {
    id: String,
    settings: StorageSection,
}

impl Store {
    fn is_at(&self, settings: &StorageSection) -> bool {
        let ours = &self.settings;
        Path::new(&ours.url) == Path::new(&settings.url)
            && (ours.url.starts_with('/') || ours.endpoint == settings.endpoint)
    }
}

/// See the module's description. All methods but [`Self::status`] block.
pub struct Engine {
    settings: StorageSection,
    /// The region's own folder in every store.
    prefix: String,
    vault: Arc<Vault>,
    file: PathBuf,
    stores: Mutex<Vec<Store>>,
    /// Held while `stores` and `file` change.
    saving: Mutex<()>,
    health: Mutex<Health>,
    /// The bytes of objects that this node itself has read or written.
    pub(crate) transferred_bytes: Counter,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("url", &self.settings.url).finish_non_exhaustive()
    }
}

/// Names the store in an error, which then says nothing about the object.
fn unavailable(settings: &StorageSection, error: &io::Error) -> io::Error {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let kind = if is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
    io::Error::new(kind, format!("{}: {error}", settings.url))
}

fn get_if_present(backend: &dyn Backend, name: &str) -> io::Result<Option<Vec<u8>>> {
    match backend.get(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn read_marker(backend: &dyn Backend) -> io::Result<Option<String>> {
    Ok(get_if_present(backend, MARKER)?.map(|id| String::from_utf8_lossy(&id).trim().to_owned()))
}

impl Engine {
    /// Returns `None` if the region uses only its disk. Contacts no store, so the node starts while one is down.
    /// `owner` identifies the region among all that may share a store.
    pub fn open(
        artifacts_dir: &Path,
        settings: &StorageSection,
        owner: &str,
        vault: Arc<Vault>,
    ) -> io::Result<Option<Arc<Self>>> {
        let file = artifacts_dir.join("engines.json");
        let stores: Vec<Store> = match std::fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => {
                serde_json::from_slice(&other?).map_err(|error| io::Error::other(format!("engines.json: {error}")))?
            }
        };
        if stores.is_empty() && settings.url.is_empty() {
            return Ok(None);
        }

        let engine = Self {
            settings: settings.clone(),
            prefix: format!("causeway-{owner}"),
            vault,
            file,
            stores: Mutex::new(stores),
            saving: Mutex::default(),
            health: Mutex::default(),
            transferred_bytes: Counter::default(),
        };

        let is_outdated =
            |store: &Store| settings.lost.contains(&store.id) || (store.is_at(settings) && store.settings != *settings);
        if engine.all().iter().any(is_outdated) {
            engine.change_stores(|stores| {
                stores.retain(|store| !settings.lost.contains(&store.id));
                for store in stores.iter_mut().filter(|store| store.is_at(settings)) {
                    store.settings = settings.clone();
                }
            })?;
        }
        Ok(Some(Arc::new(engine)))
    }

    /// The change takes effect once it is durable.
    fn change_stores(&self, change: impl FnOnce(&mut Vec<Store>)) -> io::Result<()> {
        let _saving = lock(&self.saving);
        let mut stores = self.all();
        change(&mut stores);

        replace_file(&self.file, &serde_json::to_vec_pretty(&stores)?)?;
        *lock(&self.stores) = stores;
        Ok(())
    }

    /// The earlier stores and then the current one. Objects move in that direction, so a pass misses none.
    fn all(&self) -> Vec<Store> {
        let mut stores = lock(&self.stores).clone();
        stores.sort_by_key(|store| store.is_at(&self.settings));
        stores
    }

    fn earlier(&self) -> Vec<Store> {
        lock(&self.stores).iter().filter(|store| !store.is_at(&self.settings)).cloned().collect()
    }

    /// The configured store, once its marker has been read or written.
    fn current(&self) -> io::Result<Store> {
        let found = lock(&self.stores).iter().find(|store| store.is_at(&self.settings)).cloned();
        found.ok_or_else(|| io::Error::other(format!("{} has not been reached yet", self.settings.url)))
    }

    /// Fails if a configured store is unknown so far. After a restore, it may hold objects all the same.
    fn check_all_known(&self) -> io::Result<()> {
        if self.is_retiring() { Ok(()) } else { self.current().map(drop) }
    }

    /// Reads the credentials each time, so that they can be replaced without a restart.
    fn backend(&self, settings: &StorageSection) -> io::Result<Box<dyn Backend>> {
        let url = format!("{}/{}", settings.url.trim_end_matches('/'), self.prefix);
        if url.starts_with('/') {
            return Ok(Box::new(SharedFolder { root: url.into() }));
        }

        let name = &settings.credentials;
        let missing = || io::Error::other(format!("no credentials: store them with `causeway vault put {name}`"));
        let secret = self.vault.get(name).ok_or_else(missing)?;
        let bucket = S3Bucket::new(&BucketSettings {
            url: &url,
            endpoint: &settings.endpoint,
            region: &settings.region,
            addressing_style: &settings.addressing_style,
            credentials: &String::from_utf8_lossy(secret.expose()),
        })?;
        Ok(Box::new(bucket))
    }

    fn with<T>(&self, settings: &StorageSection, call: impl FnOnce(&dyn Backend) -> io::Result<T>) -> io::Result<T> {
        self.backend(settings).and_then(|backend| call(&*backend)).map_err(|error| unavailable(settings, &error))
    }

    fn check_marker(&self, store: &Store) -> io::Result<()> {
        self.with(&store.settings, |backend| match read_marker(backend)? {
            Some(id) if id == store.id => Ok(()),
            _ => Err(io::Error::other("the region's data is not there: it is not mounted, or was emptied or replaced")),
        })
    }

    /// `None` if the object is surely not in this store.
    fn get_from(&self, store: &Store, name: &str) -> io::Result<Option<Vec<u8>>> {
        let read = || self.with(&store.settings, |backend| get_if_present(backend, name));
        let mut object = read()?;
        if object.is_none() {
            // The store may have been mounted since the first attempt.
            self.check_marker(store)?;
            object = read()?;
        }

        self.transferred_bytes.inc_by(object.as_ref().map_or(0, Vec::len) as u64);
        Ok(object)
    }

    fn list_in(&self, store: &Store, folder: &str) -> io::Result<Vec<String>> {
        self.check_marker(store)?;
        let names = self.with(&store.settings, |backend| backend.list(folder))?;
        if names.is_empty() {
            self.check_marker(store)?;
        }
        Ok(names)
    }

    /// Fails at once between a failed write and the next successful probe.
    fn writable(&self) -> io::Result<Store> {
        lock(&self.health).check_writable()?;
        self.current()
    }
}

impl ObjectStore for Engine {
    fn put(&self, name: &str, object: Vec<u8>) -> io::Result<()> {
        let store = self.writable()?;
        let bytes = object.len() as u64;

        let written = self.with(&store.settings, |backend| backend.put(name, object));
        written.inspect_err(|error| lock(&self.health).note_write_failure(error))?;
        self.transferred_bytes.inc_by(bytes);
        Ok(())
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut failure = self.check_all_known().err();
        let mut stores = self.all();

        // The current store also comes first: it has the repaired copy of an object that is damaged in an earlier one.
        if stores.len() > 1
            && let Ok(current) = self.current()
        {
            stores.insert(0, current);
        }

        for store in &stores {
            match self.get_from(store, name) {
                Ok(Some(object)) => return Ok(object),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        // An unreachable earlier store must not keep the current one full. If it returns, a survey finds what it has left.
        let is_stuck = !self.is_retiring() && lock(&self.health).has_failed_to_move();
        let stores = if is_stuck { vec![self.current()?] } else { self.all() };

        stores.iter().rev().try_for_each(|store| self.with(&store.settings, |backend| backend.delete(name)))
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.check_all_known()?;

        let mut names = Vec::new();
        for store in self.all() {
            names.extend(self.list_in(&store, folder)?);
        }

        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn upload_address(&self, name: &str, object_bytes: u64) -> Option<String> {
        self.backend(&self.writable().ok()?.settings).ok()?.upload_address(name, object_bytes)
    }

    fn download_address(&self, name: &str) -> Option<String> {
        self.backend(&self.all().last()?.settings).ok()?.download_address(name)
    }

    fn is_retiring(&self) -> bool {
        self.settings.url.is_empty()
    }

    fn retire(&self) -> io::Result<()> {
        if self.all().is_empty() { Ok(()) } else { self.change_stores(Vec::clear) }
    }
}
