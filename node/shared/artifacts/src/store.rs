//! The on-disk store of artifacts, which are named by their `ContentDigest`.
//!
//! An `ArtifactStore` is a handle. Clones share one `Inner`, but each has its own floor of free space: `for_results`
//! lowers it, because storing a run's results is what allows its folder to be deleted.
//!
//! An artifact is either one encrypted file, or a layout that lists chunks. `Objects` keeps each chunk once, on the
//! disk or in an engine, and the `Catalog` summarises the layouts. Either file is encrypted into a temporary file,
//! synced, and then renamed, so a file at its final path is always complete. A corrupt artifact is marked, and the next
//! upload or fetch replaces it.
//!
//! A `Pin` names the artifacts that its `PinOwner` needs, and the members that may fetch them. `pin` is durable on
//! return. After `unpin`, the collector later deletes what has no other pin. `touch` restarts an artifact's grace
//! period under the lock that the collector holds to delete, so an artifact that is being reused cannot vanish before
//! its pin.
//!
//! `open` loads the pins and layouts, removes drafts, and keeps the transfers that can be resumed.

use crate::chunked::partial::{JOURNAL, Journals};
use crate::eviction::Evictor;
use crate::layout::Catalog;
use crate::objects::{ObjectStore, Objects, SavedDamage, if_found, is_chunk_lost};
use crate::pins::{Pin, PinOwner, Pins, now_ms, read_pins};
use crate::release::Disposal;
use crate::room::Refusals;
use crate::usage::ProjectBytes;
use adapter_contract::contract::RunKey;
use adapter_files::space::Ledger;
use consensus_base::shared::Shared;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_storage::encrypted::cipher::content_length;
use node_storage::encrypted::content::{Content, Source};
use node_storage::encrypted::keys::{NodeKeys, OpenStoreError};
use node_telemetry::spawn::spawn_blocking;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// Extension of encrypted files. Files without it are plaintext, written by a release without encryption.
pub(super) const SEALED: &str = "sealed";
/// Extension of the layouts of artifacts that are stored in chunks.
pub(super) const LAYOUT: &str = "chunks";
/// The free disk space that the small results of finished runs must leave. It keeps the node's records writable.
const RESULTS_FREE_BYTES_MIN: u64 = 32 << 20;

/// Size of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StoreStats {
    /// Number of artifacts.
    pub count: u64,
    /// Their total plaintext size.
    pub bytes: u64,
    /// Number of pins.
    pub pins: u64,
}

/// A node's artifact store. Clones share the store.
#[derive(Clone, Debug)]
pub struct ArtifactStore {
    pub(super) inner: Shared<Inner>,
    /// Writes through this handle are refused below this much free disk space.
    pub(super) free_bytes_min: u64,
    /// What becomes of the chunks of the artifacts that are removed through this handle.
    pub(super) disposal: Disposal,
}

#[derive(Debug)]
pub(super) struct Inner {
    root: PathBuf,
    keys: NodeKeys,
    pins: Mutex<Pins>,
    /// Artifacts found to be corrupt. The next upload or fetch replaces them.
    altered: Mutex<BTreeSet<ContentDigest>>,
    pub(super) saved_damage: Mutex<SavedDamage>,
    drafts: AtomicU64,
    /// Number and total size of artifacts, counted at startup and updated incrementally.
    pub(super) count: AtomicU64,
    pub(super) bytes: AtomicU64,
    /// Size limits for one result file and for the whole store. Unlimited until `bounded` is called.
    pub(super) object_bytes_max: AtomicU64,
    pub(super) total_bytes_max: AtomicU64,
    /// How long results are kept, in ms.
    results_ms: AtomicU64,
    pub(super) project_bytes: ProjectBytes,
    pub(super) refusals: Refusals,
    pub(super) new_receipts: crate::downloads::NewReceipts,
    /// Has the configured floor, whatever a handle's is.
    pub(super) ledger: Ledger,
    evictors: OnceLock<[Arc<Evictor>; 3]>,
    objects: Arc<Objects>,
    catalog: Catalog,
    pub(super) journals: Journals,
    pub(super) shared_inputs: crate::plain::SharedCopies,
    pub(super) parts: crate::parts::Parts,
    pub(super) runs: crate::runs::Sessions,
    pub(super) limits: OnceLock<Arc<crate::limits::Limits>>,
    pub(super) progress: crate::progress::Registry,
    pub(super) sent: crate::metering::Counters,
    pub(super) outages: crate::outages::Outages,
    pub(super) offers: crate::sealed::Offers,
    pub(super) task_keys: crate::bundles::KeySource,
    pub(super) task_projects: crate::chunked::lists::TaskProjects,
}

impl ArtifactStore {
    /// Opens the store in `root` (created with mode 0700) and loads its pins. Artifacts are encrypted with the key in
    /// the file `key`, which is created on first start. Writes are refused if free disk space is below
    /// `free_bytes_min`.
    ///
    /// # Errors
    /// [`OpenStoreError`] if the folder is not writable, or the key file is missing, malformed or accessible to other
    /// users.
    pub fn open(root: impl Into<PathBuf>, key: &Path, free_bytes_min: u64) -> Result<Self, OpenStoreError> {
        let root = root.into();
        let opened = || -> io::Result<Pins> {
            for folder in ["sha256", "objects", "pins", "holders", "chunks", "partial", "inputs"] {
                std::fs::create_dir_all(root.join(folder))?;
            }
            std::fs::set_permissions(&root, std::fs::Permissions::from_mode(0o700))?;
            // Detect an unwritable folder at startup instead of at the first upload.
            let trial = root.join("partial/.trial");
            File::create(&trial)?;
            std::fs::remove_file(&trial)?;
            read_pins(&root.join("pins"))
        };
        let unusable = |source| OpenStoreError::Folder { path: root.clone(), source };
        let pins = opened().map_err(unusable)?;
        let files = stored_files(&root).map_err(unusable)?;
        let keys = NodeKeys::open(key, files.iter().any(|it| has_extension(it, SEALED) || has_extension(it, LAYOUT)))?;

        let inner = Inner {
            ledger: Ledger::of(&root).keeping(free_bytes_min),
            evictors: OnceLock::new(),
            objects: Arc::new(Objects::open(&root, &keys).map_err(unusable)?),
            catalog: Catalog::default(),
            journals: Journals::default(),
            shared_inputs: Default::default(),
            parts: Default::default(),
            runs: Default::default(),
            root: root.clone(),
            keys,
            pins: Mutex::new(pins),
            altered: Mutex::default(),
            saved_damage: Mutex::default(),
            drafts: 0.into(),
            count: 0.into(),
            bytes: 0.into(),
            results_ms: (crate::Retention::default().results.as_secs() * 1000).into(),
            object_bytes_max: u64::MAX.into(),
            total_bytes_max: u64::MAX.into(),
            project_bytes: ProjectBytes::default(),
            refusals: Refusals::default(),
            new_receipts: Default::default(),
            limits: Default::default(),
            progress: Default::default(),
            sent: Default::default(),
            outages: Default::default(),
            offers: Default::default(),
            task_keys: Default::default(),
            task_projects: Default::default(),
        };

        let store = Self { inner: Shared::new(inner), free_bytes_min, disposal: Disposal::Wait };
        store.load(&files).and_then(|()| store.load_damage()).and_then(|()| store.load_partials()).map_err(unusable)?;
        store.inner.evictors.get_or_init(|| Evictor::register(&store));
        Ok(store)
    }

    /// Counts the artifacts, and holds their objects.
    fn load(&self, files: &[PathBuf]) -> io::Result<()> {
        for path in files {
            let Some(digest) = digest_at(path) else { continue };
            // A crash while one form replaced another leaves both. A whole file depends on nothing else.
            if !has_extension(path, SEALED) && self.find(&digest).as_ref() != Some(path) {
                if self.paths(&digest).contains(path) {
                    std::fs::remove_file(path)?;
                }
                continue;
            }

            if has_extension(path, LAYOUT) {
                self.load_layout(&digest);
            }
            self.inner.count.fetch_add(1, Ordering::Relaxed);
            self.inner.bytes.fetch_add(self.size(&digest).unwrap_or(0), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Keeps the journals of the transfers that can be resumed, and removes all other incomplete files.
    fn load_partials(&self) -> io::Result<()> {
        for entry in std::fs::read_dir(self.root().join("partial"))? {
            let path = entry?.path();
            if has_extension(&path, JOURNAL) {
                self.journal(path);
            } else {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Keeps chunks in `engine` instead of on the disk. Call it once, before the store is used.
    pub fn set_engine(&self, engine: Arc<dyn ObjectStore>) {
        self.objects().engine.get_or_init(|| engine);
    }

    /// Sets for how long the chunks of deleted artifacts stay in an engine.
    pub fn set_keep_deleted_ms(&self, ms: u64) {
        self.objects().waiting.set_kept_ms(ms);
    }

    /// The number of chunks that stay in the engine only for backups. Blocking.
    pub fn waiting_chunks(&self) -> u64 {
        self.objects().waiting_count()
    }

    /// Sets the size limits that [`Self::put_file`] enforces per file and for the whole store.
    #[must_use]
    pub fn bounded(self, object_bytes_max: u64, total_bytes_max: u64) -> Self {
        self.inner.object_bytes_max.store(object_bytes_max, Ordering::Relaxed);
        self.inner.total_bytes_max.store(total_bytes_max, Ordering::Relaxed);
        self
    }

    /// Returns a handle for storing the results of finished runs. Small ones may use most of the space that new work
    /// must leave free, because storing them is what allows a run's folder to be deleted.
    #[must_use]
    pub fn for_results(&self) -> Self {
        Self { free_bytes_min: self.free_bytes_min.min(RESULTS_FREE_BYTES_MIN), ..self.clone() }
    }

    /// Sets [`Self::results_ms`].
    pub fn set_results_ms(&self, ms: u64) {
        self.inner.results_ms.store(ms, Ordering::Relaxed);
    }

    /// How long this node keeps the pin of an ended task, for reports to other regions.
    pub fn results_ms(&self) -> u64 {
        self.inner.results_ms.load(Ordering::Relaxed)
    }

    pub(super) fn root(&self) -> &Path {
        &self.inner.root
    }

    pub(super) fn keys(&self) -> &NodeKeys {
        &self.inner.keys
    }

    pub(super) fn objects(&self) -> &Arc<Objects> {
        &self.inner.objects
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.inner.catalog
    }

    pub(super) fn pins(&self) -> MutexGuard<'_, Pins> {
        self.inner.pins.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    pub(super) fn altered(&self) -> MutexGuard<'_, BTreeSet<ContentDigest>> {
        self.inner.altered.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Path of an artifact's encrypted file.
    pub(super) fn path(&self, digest: &ContentDigest) -> PathBuf {
        self.plain_path(digest).with_extension(SEALED)
    }

    pub(super) fn layout_path(&self, digest: &ContentDigest) -> PathBuf {
        self.plain_path(digest).with_extension(LAYOUT)
    }

    /// A new path for a temporary file.
    pub(super) fn draft_path(&self, kind: &str) -> PathBuf {
        let number = self.inner.drafts.fetch_add(1, Ordering::Relaxed);
        self.root().join("partial").join(format!(".{kind}-{number}"))
    }

    /// Path of an artifact stored by a release without encryption. Such a file stays plaintext until it is
    /// garbage-collected or converted to chunks.
    pub(super) fn plain_path(&self, digest: &ContentDigest) -> PathBuf {
        let hex = digest.hex();
        self.inner.root.join("sha256").join(&hex[..2]).join(&hex)
    }

    /// The files that an artifact may have.
    pub(super) fn paths(&self, digest: &ContentDigest) -> [PathBuf; 3] {
        let plain = self.plain_path(digest);
        [plain.with_extension(SEALED), plain.clone(), plain.with_extension(LAYOUT)]
    }

    /// The one that counts.
    pub(super) fn find(&self, digest: &ContentDigest) -> Option<PathBuf> {
        let layout = self.catalog().get(digest).map(|_| self.layout_path(digest));
        layout.into_iter().chain(self.paths(digest)).find(|path| path.is_file())
    }

    /// Whether an artifact is stored and not known to be corrupt.
    pub fn has(&self, digest: &ContentDigest) -> bool {
        let has_chunks = self.catalog().get(digest).is_none_or(|summary| summary.hold.is_intact());
        has_chunks && self.find(digest).is_some() && !self.altered().contains(digest)
    }

    /// Whether an artifact is stored, can be opened and is not known to be corrupt. Blocking.
    pub(super) fn is_intact(&self, digest: &ContentDigest) -> bool {
        self.has(digest) && (self.open_layout(digest).is_ok() || matches!(self.whole_source(digest), Ok(Some(_))))
    }

    /// If a read failed because the artifact is corrupt, marks it so that the next upload or fetch replaces it.
    pub(super) fn note_failure(&self, digest: &ContentDigest, error: &io::Error) {
        if error.kind() != io::ErrorKind::InvalidData {
            return;
        }

        if !is_chunk_lost(error) {
            self.altered().insert(*digest);
        }
        self.note_damage();
    }

    /// Restarts an artifact's grace period and returns true if it is stored and can be opened. Returns false for one
    /// that is truncated or whose key is gone, so the caller replaces it. Blocking.
    ///
    /// Until it is next pinned, the artifact is protected from deletion and eviction.
    pub(super) fn touch(&self, digest: &ContentDigest) -> bool {
        let opens = self.is_intact(digest);
        // The collector checks the modification time and deletes under this same lock.
        let mut pins = self.pins();
        let found = self.find(digest).filter(|_| opens);
        if let Some(Ok(file)) = found.as_ref().map(File::open) {
            let _ = file.set_modified(node_api::time::system_time());
            pins.claimed.insert(*digest);
        }
        found.is_some()
    }

    /// Returns an artifact's plaintext size, if it is stored.
    pub fn size(&self, digest: &ContentDigest) -> Option<u64> {
        let path = self.find(digest)?;
        if has_extension(&path, LAYOUT) {
            return Some(self.catalog().get(digest).map_or(0, |summary| summary.size_bytes));
        }
        Some(length_of(&path, &std::fs::metadata(&path).ok()?))
    }

    /// Opens an artifact, or returns `None` if it is not stored. Blocking.
    pub(super) fn source(&self, digest: &ContentDigest) -> io::Result<Option<Source>> {
        // In this order, because a migration may replace the whole file at any moment.
        let whole = self.whole_source(digest);
        self.view(digest)?.map_or(whole, |view| Ok(Some(view.into_content())))
    }

    fn whole_source(&self, digest: &ContentDigest) -> io::Result<Option<Source>> {
        let open = |path: PathBuf| if_found(File::open(path));
        match open(self.path(digest))? {
            Some(file) => Source::sealed(file, &self.inner.keys, digest).map(Some),
            None => open(self.plain_path(digest))?.map(Source::plain).transpose(),
        }
    }

    /// Opens an artifact for reading, or returns `None` if it is not stored.
    ///
    /// # Errors
    /// Fails on an IO error or if the file is corrupt.
    pub async fn open_content(&self, digest: &ContentDigest) -> io::Result<Option<Content>> {
        let (store, digest) = (self.clone(), *digest);
        let opened = spawn_blocking(move || store.source(&digest)).await.map_err(io::Error::other)??;
        Ok(opened.map(Content::new))
    }

    /// Returns the current size of the store.
    pub fn stats(&self) -> StoreStats {
        let (count, bytes) = self.totals();
        StoreStats { count, bytes, pins: self.pins().len() as u64 }
    }

    /// The number and total size of the artifacts. Takes no lock.
    pub(super) fn totals(&self) -> (u64, u64) {
        (self.inner.count.load(Ordering::Relaxed), self.inner.bytes.load(Ordering::Relaxed))
    }

    /// Pins `digests` for `owner` and allows `readers` to fetch them, adding to the owner's existing pin. Durable on
    /// return. Blocking.
    ///
    /// # Errors
    /// On an IO error, the pin is unchanged.
    pub fn pin(
        &self,
        owner: PinOwner,
        digests: impl IntoIterator<Item = ContentDigest>,
        readers: impl IntoIterator<Item = MemberId>,
    ) -> io::Result<()> {
        let mut pins = self.pins();
        let before = pins.get(&owner).map(Cow::into_owned);
        let mut pin = before.clone().unwrap_or_else(|| Pin::empty(owner));
        if pin.is_deleted {
            return Ok(());
        }
        for digest in digests {
            pins.cached.remove(&digest);
            pins.claimed.remove(&digest);
            pin.expendable.remove(&digest);
            pin.last_resort.remove(&digest);
            pin.digests.insert(digest);
        }
        pin.readers.extend(readers);
        if before.as_ref() == Some(&pin) {
            return Ok(());
        }
        // Count result retention from now, not from when the run's inputs were pinned.
        pin.made_ms = now_ms();
        self.write_pin(owner, &pin)?;
        pins.insert(owner, pin);
        Ok(())
    }

    /// Replaces a pin's file durably. The caller holds the lock of the pins.
    pub(super) fn write_pin(&self, owner: PinOwner, pin: &Pin) -> io::Result<()> {
        let folder = self.root().join("pins");
        let name = owner.file_name();
        let draft = folder.join(format!(".{name}"));
        let bytes = serde_json::to_vec(pin).map_err(io::Error::other)?;
        let mut file = File::create(&draft)?;
        file.write_all(&bytes)?;
        file.sync_data()?;
        std::fs::rename(&draft, folder.join(name))?;
        File::open(&folder)?.sync_all()
    }

    /// Removes `owner`'s pin, and a run's decrypted inputs. The collector later deletes artifacts without other pins.
    /// Blocking.
    pub fn unpin(&self, owner: PinOwner) -> io::Result<()> {
        let mut pins = self.pins();
        let of_run = pins.get(&owner).filter(|pin| pin.run.is_some()).map(|pin| pin.digests.clone());
        if let PinOwner::Task(task) = owner {
            pins.fetched.remove(&task);
        }
        if pins.remove(&owner) {
            for digest in of_run.into_iter().flatten() {
                // A run pins its inputs before it reuses them, which leaves their claims behind.
                pins.claimed.remove(&digest);
                if !pins.is_pinned(&digest) {
                    pins.cached.insert(digest);
                }
            }
            match std::fs::remove_file(self.root().join("pins").join(owner.file_name())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        // Release the lock first: deleting large files is slow.
        drop(pins);
        match owner {
            PinOwner::Run(key) => {
                self.end_session(key);
                self.clear_inputs(key)
            }
            PinOwner::Task(_) => Ok(()),
        }
    }

    /// Runs that have inputs pinned, and no results.
    pub fn staged_runs(&self) -> Vec<RunKey> {
        self.pins().staged()
    }

    /// Returns the tasks whose pin last changed at or before Unix time `ms`.
    pub fn tasks_pinned_before(&self, ms: u64) -> Vec<TaskId> {
        self.pins().tasks_made(|made_ms| made_ms <= ms)
    }

    /// Whether a pin of `task` names `digest` and lets `member` read it.
    pub fn may_read(&self, member: MemberId, task: TaskId, digest: &ContentDigest) -> bool {
        self.pins().may_read(member, task, digest)
    }

    /// Whether a pin of `task` names `digest`, other than as an input of a run that has not ended.
    pub fn names(&self, task: TaskId, digest: &ContentDigest) -> bool {
        self.pins().names(task, digest)
    }
}

/// The files of all artifacts. A folder that cannot be read is an error, since its artifacts' chunks would look unused.
pub(super) fn stored_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for folder in std::fs::read_dir(root.join("sha256"))? {
        let folder = folder?.path();
        if folder.is_file() {
            continue;
        }
        for entry in std::fs::read_dir(folder)? {
            files.push(entry?.path());
        }
    }
    Ok(files)
}

/// The digest after which a file is named.
pub(super) fn digest_at(path: &Path) -> Option<ContentDigest> {
    format!("sha256:{}", path.file_stem()?.to_str()?).parse().ok()
}

fn has_extension(path: &Path, expected: &str) -> bool {
    path.extension().is_some_and(|extension| extension == expected)
}

/// Returns the plaintext size of `file`, whose final path is `path`.
pub(super) fn length_of(path: &Path, file: &std::fs::Metadata) -> u64 {
    if has_extension(path, SEALED) { content_length(file.len()).unwrap_or_default() } else { file.len() }
}
