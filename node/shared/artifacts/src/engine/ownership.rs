//! Drives the [`Tenure`] of each store: reads and writes its record, and keeps `artifacts/ownership.json`.

use super::tenure::{Record, Stored, Tenure, Writer};
use super::{Engine, Store, get_if_present};
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use node_api::storage::OtherOwner;
use node_storage::layout::RESTORED_MARKER;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The object with the owner's record.
pub(super) const RECORD_NAME: &str = "probe-owner";
/// The node deletes from a store only this long after it has found itself the owner.
const CONFIRMED_FOR: Duration = Duration::from_secs(30);
/// A starting node counts as no owner until it has watched its stores, or for this long if one is down.
const SETTLING_MAX: Duration = Duration::from_secs(30);
/// An operator's claim lapses after this long, so that it cannot take effect at some later outage of the owner.
const CLAIM_VALID_FOR: Duration = Duration::from_secs(30);

struct Watched {
    tenure: Tenure,
    read_at: Option<Instant>,
    confirmed_at: Option<Instant>,
    is_unreadable: bool,
    is_marker_missing: bool,
}

/// What the node knows about the owners of its stores.
pub(super) struct Ownership {
    file: PathBuf,
    restored_marker: PathBuf,
    me: Writer,
    started: Instant,
    /// By the store's id.
    stores: Mutex<BTreeMap<String, Watched>>,
    /// Held while `file` is written.
    saving: Mutex<()>,
    claimed_at: Mutex<Option<Instant>>,
    /// Counts the times that a store may have lost objects.
    doubts: AtomicU64,
    /// The stores that were rolled back, until they are reported.
    rolled_back: Mutex<Vec<String>>,
}

impl Ownership {
    pub fn load(artifacts_dir: &Path, stores: &[Store]) -> io::Result<Self> {
        let file = artifacts_dir.join("ownership.json");
        let mut stored: BTreeMap<String, Stored> = match std::fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            // Without this file the node takes an owner's record for another's, which is safe.
            other => serde_json::from_slice(&other?).unwrap_or_default(),
        };

        let host = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let ownership = Self {
            file,
            restored_marker: artifacts_dir.join(Path::new(RESTORED_MARKER).file_name().unwrap_or_default()),
            me: Writer { token: format!("{:016x}", rand::random::<u64>()), host },
            started: Instant::now(),
            stores: Mutex::default(),
            saving: Mutex::default(),
            claimed_at: Mutex::default(),
            doubts: AtomicU64::new(0),
            rolled_back: Mutex::default(),
        };

        for store in stores {
            let known = stored.remove(&store.id).unwrap_or_else(|| ownership.first_sight(false));
            ownership.doubts.fetch_add(u64::from(known.needs_check), Ordering::SeqCst);
            ownership.insert(&store.id, known);
        }
        Ok(ownership)
    }

    /// A node of an earlier release writes no record, so a restored node cannot rely on finding one.
    fn first_sight(&self, is_new_store: bool) -> Stored {
        Stored { is_owner: is_new_store || !self.restored_marker.exists(), ..Stored::default() }
    }

    fn insert(&self, id: &str, stored: Stored) {
        let tenure = Tenure::new(stored, self.me.clone());
        let watched =
            Watched { tenure, read_at: None, confirmed_at: None, is_unreadable: false, is_marker_missing: false };
        lock(&self.stores).entry(id.to_owned()).or_insert(watched);
    }

    /// Begins to watch a store, unless it is known. It `is_new` if this node has just written its marker.
    pub fn add(&self, id: &str, is_new: bool) -> io::Result<()> {
        self.insert(id, self.first_sight(is_new));
        self.save()
    }

    pub fn remove(&self, id: &str) {
        lock(&self.stores).remove(id);
    }

    pub fn token(&self) -> &str {
        &self.me.token
    }

    fn save(&self) -> io::Result<()> {
        let _saving = lock(&self.saving);
        let stored: BTreeMap<String, Stored> =
            lock(&self.stores).iter().map(|(id, watched)| (id.clone(), watched.tenure.stored.clone())).collect();
        replace_file(&self.file, &serde_json::to_vec_pretty(&stored)?)
    }

    fn change<T: Default>(&self, id: &str, change: impl FnOnce(&mut Watched) -> T) -> T {
        lock(&self.stores).get_mut(id).map(change).unwrap_or_default()
    }

    pub fn may_delete_in(&self, id: &str) -> bool {
        self.change(id, |watched| watched.confirmed_at.is_some_and(|at| at.elapsed() < CONFIRMED_FOR))
    }

    /// Whether the last attempt to read the store failed.
    pub fn is_unreadable(&self, id: &str) -> bool {
        self.change(id, |watched| watched.is_unreadable)
    }

    /// The owner of a store that this node does not own.
    pub fn other_owner(&self) -> Option<OtherOwner> {
        let stores = lock(&self.stores);
        let stored = &stores.values().find(|watched| !watched.tenure.stored.is_owner)?.tenure.stored;

        Some(OtherOwner {
            host: stored.seen.as_ref().map(|record| record.writer.host.clone()),
            silent_s: stored.silent_ms / 1000,
            replaced_after_s: super::tenure::SILENCE_MAX.as_secs(),
        })
    }

    pub fn doubts(&self) -> u64 {
        self.doubts.load(Ordering::SeqCst)
    }

    pub fn needs_check(&self) -> bool {
        lock(&self.stores).values().any(|watched| watched.tenure.stored.needs_check)
    }

    /// All objects were listed after doubt number `doubts`. The next probe stores that.
    pub fn checked(&self, doubts: u64) {
        let mut stores = lock(&self.stores);
        if doubts == self.doubts() {
            stores.values_mut().for_each(|watched| watched.tenure.stored.needs_check = false);
        }
    }

    fn doubt(&self, id: &str) {
        self.change(id, |watched| {
            watched.tenure.stored.needs_check = true;
            self.doubts.fetch_add(1, Ordering::SeqCst);
        });
    }
}

impl Engine {
    /// Whether the node owns all its stores, as far as it knows. This is the verdict for the gate.
    pub fn is_owner(&self) -> bool {
        let ownership = &self.ownership;
        let is_starting = ownership.started.elapsed() < SETTLING_MAX;

        lock(&ownership.stores)
            .values()
            .all(|watched| watched.tenure.stored.is_owner && (watched.tenure.is_settled || !is_starting))
    }

    /// Takes the stores from the node that this one replaces as its standby. Call it before the first probe.
    pub fn take_over(&self) {
        lock(&self.ownership.stores).values_mut().for_each(|watched| watched.tenure.is_taking_over = true);
    }

    /// Makes this node the owner within half a minute, unless the present one is alive.
    pub fn claim(&self) {
        *lock(&self.ownership.claimed_at) = Some(Instant::now());
    }

    /// The addresses of the stores that were found rolled back since the last call.
    pub fn take_rollbacks(&self) -> Vec<String> {
        std::mem::take(&mut *lock(&self.ownership.rolled_back))
    }

    /// Checks a store's marker and record, and advances the record if the store is this node's.
    pub(super) fn renew(&self, store: &Store) -> io::Result<()> {
        let ownership = &self.ownership;
        let found = self.read_record(store);
        ownership.change(&store.id, |watched| watched.is_unreadable = found.is_err());
        let found = found?;

        let is_claimed = lock(&ownership.claimed_at).is_some_and(|at| at.elapsed() < CLAIM_VALID_FOR);
        let (verdict, is_new_claim) = ownership.change(&store.id, |watched| {
            let now = Instant::now();
            let elapsed = watched.read_at.replace(now).map_or(Duration::ZERO, |at| now - at);
            let claim_before = watched.tenure.stored.claim.clone();

            watched.tenure.is_claimed = is_claimed;
            let verdict = watched.tenure.read(found, elapsed);
            watched.confirmed_at = verdict.is_confirmed.then_some(now);
            (verdict, watched.tenure.stored.claim != claim_before)
        });

        if verdict.was_rolled_back {
            tracing::warn!(url = store.settings.url.as_str(), "a storage engine was rolled back");
            ownership.doubt(&store.id);
            lock(&ownership.rolled_back).push(store.settings.url.clone());
            self.copy_again()?;
        }

        // After a crash the node must recognise its own claim. A full disk must not stop the probe, though.
        let save = || ownership.save().unwrap_or_else(|error| tracing::debug!(%error, "failed to store the ownership"));
        if is_new_claim {
            save();
        }
        let written = verdict.write.map_or(Ok(()), |record| self.write_record(store, record));
        save();

        if self.check_all_known().is_ok() && ownership.other_owner().is_none() {
            crate::objects::remove_file(&ownership.restored_marker)?;
        }
        written
    }

    fn read_record(&self, store: &Store) -> io::Result<Option<Record>> {
        let has_marker = self.has_marker(store)?;
        let was_missing =
            self.ownership.change(&store.id, |watched| std::mem::replace(&mut watched.is_marker_missing, !has_marker));
        if !has_marker && !was_missing && !store.is_copied() {
            self.ownership.doubt(&store.id);
        }
        if !has_marker {
            return Err(super::absent(&store.settings));
        }

        let object = self.with(&store.settings, |backend| get_if_present(backend, RECORD_NAME))?;
        if object.is_none() {
            // It may have been unmounted since.
            self.check_marker(store)?;
        }

        // A damaged record says nothing, like a missing one.
        Ok(object.and_then(|object| serde_json::from_slice(&object).ok()))
    }

    fn write_record(&self, store: &Store, record: Record) -> io::Result<()> {
        let object = serde_json::to_vec(&record)?;
        self.with(&store.settings, |backend| backend.put(RECORD_NAME, object))?;
        self.ownership.change(&store.id, |watched| watched.tenure.written(record));
        Ok(())
    }
}
