//! The region's storage engine: the store that `[storage]` names, and earlier stores that still hold objects.
//!
//! Each store has a marker object with a random id, and `artifacts/engines.json` lists the stores in use. The id
//! distinguishes a store that has a new address from a new store, and an unmounted or emptied one from lost objects.
//!
//! Several nodes may use one store, such as the real one and a restored copy, but only its owner deletes (`tenure`).

mod moving;
mod ownership;
mod probe;
pub(crate) mod routes;
mod tenure;
#[cfg(test)]
mod tests;

use crate::ObjectStore;
use crate::upkeep::Proceed;
use adapter_contract::sync::lock;
use adapter_contract::vault::{Vault, replace_file};
use adapter_files::engine::{Backend, BucketSettings, MARKER, S3Bucket, SharedFolder};
use moving::KEPT_ON_DISK;
use node_config::StorageSection;
use node_storage::gate::Closed;
use ownership::Ownership;
use probe::Health;
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

const STORES_FILE: &str = "engines.json";

/// How to reach a store: the keys of `[storage]` that `engines.json` keeps.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Location {
    url: String,
    endpoint: String,
    region: String,
    addressing_style: String,
    credentials: String,
}

impl From<&StorageSection> for Location {
    fn from(section: &StorageSection) -> Self {
        let StorageSection { url, endpoint, region, addressing_style, credentials, .. } = section.clone();
        Self { url, endpoint, region, addressing_style, credentials }
    }
}

/// A store that holds objects of this region.
#[derive(Clone, Serialize, Deserialize)]
struct Store {
    id: String,
    settings: Location,
    /// Set once the objects of an earlier store have been copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    progress: Option<Progress>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Progress {
    to: Destination,
    stage: Stage,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Destination {
    Disk,
    /// With its id.
    Store(String),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Copied,
    Emptying,
}

impl Store {
    fn is_at(&self, settings: &Location) -> bool {
        let ours = &self.settings;
        Path::new(&ours.url) == Path::new(&settings.url)
            && (ours.url.starts_with('/') || ours.endpoint == settings.endpoint)
    }

    /// Whether the region no longer depends on it.
    fn is_copied(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.stage == Stage::Copied)
    }
}

/// See the module's description. All methods but [`Self::status`] block.
pub struct Engine {
    settings: Location,
    keep_deleted_s: u64,
    /// The region's own folder in every store.
    prefix: String,
    vault: Arc<Vault>,
    /// `artifacts`.
    folder: PathBuf,
    stores: Mutex<Vec<Store>>,
    /// Held while `stores` and their file change.
    saving: Mutex<()>,
    health: Mutex<Health>,
    ownership: Ownership,
    is_read_only: bool,
    /// Whether the current store has all the chunks that the disk keeps.
    is_disk_copied: AtomicBool,
    /// The bytes of objects that this node itself has read or written.
    pub(crate) transferred_bytes: Counter,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("url", &self.settings.url).finish_non_exhaustive()
    }
}

/// Names the store in an error, which then says nothing about the object.
fn unavailable(settings: &Location, error: &io::Error) -> io::Error {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let kind = if is_full { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
    io::Error::new(kind, format!("{}: {error}", settings.url))
}

fn absent(settings: &Location) -> io::Error {
    let cause = "the region's data is not there: it is not mounted, or was emptied or replaced";
    unavailable(settings, &io::Error::other(cause))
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
        let Some(engine) = Self::load(artifacts_dir, settings, owner, vault)? else { return Ok(None) };

        let is_on_disk = |store: &Store| store.progress.as_ref().is_some_and(|it| it.to == Destination::Disk);
        let stores = engine.all();
        let was_on_disk = stores.is_empty() || stores.iter().any(is_on_disk);
        if !engine.is_retiring() && was_on_disk && moving::count_on_disk(artifacts_dir)? > 0 {
            replace_file(&artifacts_dir.join(KEPT_ON_DISK), &[])?;
        }

        // A full disk must not keep the node from starting. The next start makes the same changes.
        if let Err(error) = engine.change_stores(|_| {}) {
            tracing::warn!(%error, "failed to store the list of storage engines");
        }
        Ok(Some(Arc::new(engine)))
    }

    /// Like [`Self::open`], for a copy of a node that must leave the stores as they are. Do not probe it.
    pub fn open_read_only(
        artifacts_dir: &Path,
        settings: &StorageSection,
        owner: &str,
        vault: Arc<Vault>,
    ) -> io::Result<Option<Arc<Self>>> {
        let Some(mut engine) = Self::load(artifacts_dir, settings, owner, vault)? else { return Ok(None) };
        engine.is_read_only = true;

        if engine.check_all_known().is_err() {
            match engine.with(&engine.settings, read_marker) {
                Ok(Some(id)) => engine.record(&id)?,
                // It has none of the region's objects.
                Ok(None) => engine.settings.url.clear(),
                // Reads report that it cannot be reached.
                Err(_) => {}
            }
        }
        Ok(Some(Arc::new(engine)))
    }

    fn load(
        artifacts_dir: &Path,
        section: &StorageSection,
        owner: &str,
        vault: Arc<Vault>,
    ) -> io::Result<Option<Self>> {
        let mut stores: Vec<Store> = match std::fs::read(artifacts_dir.join(STORES_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            other => {
                serde_json::from_slice(&other?).map_err(|error| io::Error::other(format!("{STORES_FILE}: {error}")))?
            }
        };
        if stores.is_empty() && section.url.is_empty() {
            return Ok(None);
        }

        let settings = Location::from(section);
        stores.retain(|store| !section.lost.contains(&store.id));
        for store in stores.iter_mut().filter(|store| store.is_at(&settings)) {
            store.settings = settings.clone();
        }

        Ok(Some(Self {
            settings,
            keep_deleted_s: section.keep_deleted_s,
            prefix: format!("causeway-{owner}"),
            vault,
            folder: artifacts_dir.to_owned(),
            ownership: Ownership::load(artifacts_dir, &stores)?,
            stores: Mutex::new(stores),
            saving: Mutex::default(),
            health: Mutex::default(),
            is_read_only: false,
            is_disk_copied: AtomicBool::new(false),
            transferred_bytes: Counter::default(),
        }))
    }

    /// Records the configured store: a new one, or a known one at its new address.
    fn record(&self, id: &str) -> io::Result<()> {
        self.change_stores(|stores| {
            stores.retain(|store| store.id != id);
            stores.push(Store { id: id.to_owned(), settings: self.settings.clone(), progress: None });
        })
    }

    /// The change takes effect once it is durable.
    fn change_stores(&self, change: impl FnOnce(&mut Vec<Store>)) -> io::Result<()> {
        let _saving = lock(&self.saving);
        let mut stores = self.all();
        change(&mut stores);

        // A copy counts only while its destination is the configured place.
        let current = stores.iter().find(|store| store.is_at(&self.settings));
        let current = current.map(|store| Destination::Store(store.id.clone()));
        let destination = if self.is_retiring() { Some(Destination::Disk) } else { current };
        for store in &mut stores {
            store.progress.take_if(|progress| Some(&progress.to) != destination.as_ref());
        }

        replace_file(&self.folder.join(STORES_FILE), &serde_json::to_vec_pretty(&stores)?)?;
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
    fn backend(&self, settings: &Location) -> io::Result<Box<dyn Backend>> {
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

    fn with<T>(&self, settings: &Location, call: impl FnOnce(&dyn Backend) -> io::Result<T>) -> io::Result<T> {
        self.backend(settings).and_then(|backend| call(&*backend)).map_err(|error| unavailable(settings, &error))
    }

    fn has_marker(&self, store: &Store) -> io::Result<bool> {
        Ok(self.with(&store.settings, read_marker)?.is_some_and(|id| id == store.id))
    }

    fn check_marker(&self, store: &Store) -> io::Result<()> {
        if self.has_marker(store)? { Ok(()) } else { Err(absent(&store.settings)) }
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
        if self.is_read_only {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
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
        stores.retain(|store| !(store.is_copied() && self.ownership.is_unreadable(&store.id)));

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
                Err(_) if store.is_copied() => {}
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
    }

    fn delete_all(&self, names: &[String]) -> io::Result<()> {
        for store in self.all().iter().rev() {
            let deleted = match self.ownership.may_delete_in(&store.id) {
                true => self.with(&store.settings, |backend| backend.delete_all(names)),
                false => Err(io::Error::other(Closed::NotOwner)),
            };

            // An unreachable earlier store must not keep the current one full. It is emptied as a whole.
            if store.is_at(&self.settings) {
                deleted?;
            }
        }
        Ok(())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        self.check_all_known()?;

        let mut names = Vec::new();
        for store in self.all().iter().filter(|store| !store.is_copied()) {
            names.extend(self.list_in(store, folder)?);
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

    fn is_needed(&self) -> bool {
        !self.all().iter().all(Store::is_copied)
    }

    fn retire(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let mut unfinished = self.all().into_iter().filter(|store| !store.is_copied());
        unfinished.try_for_each(|store| self.finish(&store, &|| proceed().is_err()))
    }

    fn keeps_disk(&self) -> bool {
        !self.is_retiring() && self.folder.join(KEPT_ON_DISK).exists()
    }

    fn note_disk_copied(&self) {
        self.is_disk_copied.store(true, Ordering::SeqCst);
    }

    fn is_foreign(&self) -> bool {
        self.ownership.other_owner().is_some()
    }

    fn may_delete(&self) -> bool {
        let is_confirmed = |store: &Store| self.ownership.may_delete_in(&store.id);
        self.all().last().is_some_and(is_confirmed) && self.check_all_known().is_ok()
    }

    fn is_readable(&self) -> bool {
        let responds = |store: &Store| store.is_copied() || !self.ownership.is_unreadable(&store.id);
        self.check_all_known().is_ok() && self.all().iter().all(responds)
    }

    fn take_shortage(&self) -> bool {
        lock(&self.health).take_shortage()
    }

    fn doubts(&self) -> u64 {
        self.ownership.doubts()
    }

    fn checked(&self, doubts: u64) {
        self.ownership.checked(doubts);
    }
}
