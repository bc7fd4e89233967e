//! A cache of read-only folders, such as datasets, with least-recently-used eviction. A folder that a run holds is never
//! evicted; the others give way to any claim on the disk. All calls block.
//!
//! ```text
//! <random name>/           a complete folder. Others may enter the root but not list it, so the name grants access.
//! index/<key>.json         its name and size; written last, and modified at each use
//! index/<key>.<run>.hold   a run holds it
//! index/<key>.draft/       a folder that is being filled; it survives a restart
//! index/<key>.parts/       listings or archives of its small files, for backends that need a copy
//! index/<name>.trash/      being deleted
//! ```
//!
//! Folders of one *lineage*, such as the environments of a project or the versions of a dataset, share files as hard
//! links. The newest counts those files, because it is usually evicted last.

mod digests;
mod filling;
mod linking;
mod listing;
#[cfg(test)]
mod tests;
mod tree;
#[cfg(test)]
mod version_tests;
mod versions;

pub use filling::{Filling, StreamedParts};
pub use listing::InputReader;
pub use tree::{assemble, mount_point};
pub use versions::{Base, BuildError, PartSource, build};

use crate::space::{Claim, Ledger, NoSpace, Occupant};
use adapter_contract::contract::RunKey;
use adapter_contract::job::FolderParts;
use adapter_contract::run_key::{key_of, name_of};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};
use tree::Form;

const INDEX: &str = "index";
/// The file that names the parts of a folder. It is written after them.
const PARTS_LIST: &str = "list";
/// A folder that no run has used for this long is evicted.
const IDLE_MAX: Duration = Duration::from_secs(30 * 86_400);
/// The same for a draft that no run holds.
const DRAFT_IDLE_MAX: Duration = Duration::from_secs(86_400);
/// Eviction keeps a tenth of the disk free for other writers, up to this.
const RESERVE_BYTES_MAX: u64 = 100 << 30;
/// A folder that was used this recently is not evicted merely to keep that reserve.
const RECENT: Duration = Duration::from_secs(3600);

/// Why a folder cannot be cached.
#[derive(Debug, thiserror::Error)]
pub enum CacheError {
    /// It does not fit, even after eviction.
    #[error("it needs {needed} in the cache, and the disk has {available} available")]
    Full {
        /// The space that it takes.
        needed: ByteSize,
        /// The free space beyond what must stay free.
        available: ByteSize,
    },
    /// The disk failed.
    #[error("the cache cannot be used: {0}")]
    Io(#[from] io::Error),
}

impl CacheError {
    /// The reason for a run that needs the folder `label`.
    pub fn reason(&self, label: &str) -> Reason {
        let code = if matches!(self, Self::Full { .. }) { ReasonCode::StagingFull } else { ReasonCode::DiskFull };
        Reason::new(code, format!("{label}: {self}"))
    }
}

/// A complete folder.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CachedFolder {
    /// What it is, for operators.
    pub label: String,
    /// The disk space that it takes.
    pub size_bytes: u64,
    /// When a run last began or ceased to hold it.
    #[serde(skip, default = "SystemTime::now")]
    pub used: SystemTime,
    /// The number of runs that hold it.
    #[serde(skip)]
    pub runs: usize,
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lineage: Option<Lineage>,
}

/// A folder's place among those that share files.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Lineage {
    id: ContentDigest,
    /// The part of the folder's size that others of the lineage may have links to.
    linked_bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    folders: BTreeMap<ContentDigest, CachedFolder>,
    holds: BTreeSet<(ContentDigest, RunKey)>,
    /// Folders to evict as soon as no run holds them.
    unwanted: BTreeSet<ContentDigest>,
    /// What fills in progress will add to the cache's size.
    reserved_bytes: u64,
    bytes_max: Option<u64>,
}

impl State {
    /// The most recently used folder of a lineage.
    fn latest_of(&self, lineage: ContentDigest) -> Option<(ContentDigest, CachedFolder)> {
        let members = self.folders.iter().filter(|(_, folder)| folder.lineage.is_some_and(|it| it.id == lineage));
        members.max_by_key(|(_, folder)| folder.used).map(|(key, folder)| (*key, folder.clone()))
    }

    fn is_held(&self, key: &ContentDigest) -> bool {
        self.holds.iter().any(|(held, _)| held == key)
    }
}

/// Space that other writers leave alone, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    state: Arc<Mutex<State>>,
    bytes: u64,
    claim: Claim,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        lock(&self.state).reserved_bytes -= self.bytes;
    }
}

/// A cache in one folder, which only this process uses. Clones share it.
#[derive(Debug, Clone)]
pub struct FolderCache {
    root: PathBuf,
    ledger: Ledger,
    /// Keeps the cache registered with the ledger.
    _occupant: Option<Arc<UnheldFolders>>,
    state: Arc<Mutex<State>>,
    /// Held while the files of an entry are created or removed. `state` is never held during I/O.
    changing: Arc<Mutex<()>>,
}

impl FolderCache {
    /// Opens the cache in `root`, which is created if necessary. No fill leaves less than `free_bytes_min` on its disk.
    pub fn open(root: &Path, free_bytes_min: u64) -> io::Result<Self> {
        fs::create_dir_all(root.join(INDEX))?;
        fs::set_permissions(root, Permissions::from_mode(0o711))?;
        fs::set_permissions(root.join(INDEX), Permissions::from_mode(0o700))?;
        let cache = Self {
            root: root.canonicalize()?,
            ledger: Ledger::of(root).keeping(free_bytes_min),
            _occupant: None,
            state: Arc::default(),
            changing: Arc::default(),
        };
        let mut state = State::default();
        for (path, key, kind) in cache.index()? {
            if kind == "json" {
                match serde_json::from_slice::<CachedFolder>(&fs::read(&path)?) {
                    Ok(folder) if cache.root.join(&folder.name).is_dir() => {
                        state.folders.insert(key, CachedFolder { used: path.metadata()?.modified()?, ..folder });
                    }
                    _ => fs::remove_file(path)?,
                }
            } else if let Some(run) = kind.strip_suffix(".hold").and_then(key_of) {
                state.holds.insert((key, run));
            }
        }
        for entry in fs::read_dir(&cache.root)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if key_named(&name).is_some() && state.folders.values().all(|folder| folder.name != name) {
                cache.discard(&cache.root.join(name))?;
            }
        }
        *lock(&cache.state) = state;

        let occupant = Arc::new(UnheldFolders(cache.clone()));
        cache.ledger.register(Arc::<UnheldFolders>::downgrade(&occupant));
        Ok(Self { _occupant: Some(occupant), ..cache })
    }

    /// The folder that holds the cache.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn path(&self, key: &ContentDigest, kind: &str) -> PathBuf {
        self.root.join(INDEX).join(format!("{}.{kind}", key.hex()))
    }

    fn hold_path(&self, key: &ContentDigest, run: &RunKey) -> PathBuf {
        self.path(key, &format!("{}.hold", name_of(run)))
    }

    /// The entries of the index, each with its key and the rest of its name.
    fn index(&self) -> io::Result<Vec<(PathBuf, ContentDigest, String)>> {
        let parse = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let (key, kind) = name.split_once('.')?;
            Some((entry.path(), key_named(key)?, kind.to_owned()))
        };
        Ok(fs::read_dir(self.root.join(INDEX))?.flatten().filter_map(parse).collect())
    }

    /// Sets the size above which folders are evicted. The default is half of the disk.
    pub fn set_limit(&self, bytes_max: Option<u64>) {
        lock(&self.state).bytes_max = bytes_max;
    }

    /// The size above which folders are evicted.
    pub fn limit_bytes(&self) -> io::Result<u64> {
        let bytes_max = lock(&self.state).bytes_max;
        bytes_max.map_or_else(|| self.disk().map(|(_, total)| total / 2), Ok)
    }

    /// The free and the total bytes of the disk.
    pub fn disk(&self) -> io::Result<(u64, u64)> {
        self.ledger.sizes()
    }

    /// The path of a complete folder. It does not block.
    pub fn find(&self, key: &ContentDigest) -> Option<PathBuf> {
        lock(&self.state).folders.get(key).map(|folder| self.root.join(&folder.name))
    }

    /// The complete folders. It does not block.
    pub fn list(&self) -> Vec<(ContentDigest, CachedFolder)> {
        let state = lock(&self.state);
        let runs = |key: &ContentDigest| state.holds.iter().filter(|(held, _)| held == key).count();
        state.folders.iter().map(|(key, folder)| (*key, CachedFolder { runs: runs(key), ..folder.clone() })).collect()
    }

    /// Whether a run holds this folder or its draft. It does not block.
    pub fn is_held(&self, key: &ContentDigest) -> bool {
        lock(&self.state).is_held(key)
    }

    /// The runs that hold anything. It does not block.
    pub fn holders(&self) -> BTreeSet<RunKey> {
        lock(&self.state).holds.iter().map(|(_, run)| *run).collect()
    }

    /// Protects a folder, or its draft, until `run` is released, also across restarts. Returns its path if it is complete.
    pub fn hold(&self, key: ContentDigest, run: RunKey) -> io::Result<Option<PathBuf>> {
        let _changing = lock(&self.changing);
        File::create(self.hold_path(&key, &run))?;
        let mut state = lock(&self.state);
        state.holds.insert((key, run));
        state.unwanted.remove(&key);
        drop(state);
        self.touch(&key);
        match self.find(&key) {
            // Somebody has cleaned up the disk.
            Some(path) if !path.is_dir() => self.unlist(&key).map(|_| None),
            found => Ok(found),
        }
    }

    fn touch(&self, key: &ContentDigest) {
        let now = SystemTime::now();
        lock(&self.state).folders.entry(*key).and_modify(|folder| folder.used = now);
        let _ = File::open(self.path(key, "json")).and_then(|file| file.set_modified(now));
    }

    /// Ends the holds of a run.
    pub fn release(&self, run: RunKey) {
        let released: Vec<_> = lock(&self.state).holds.extract_if(.., |(_, holder)| *holder == run).collect();
        for (key, _) in released {
            let _ = fs::remove_file(self.hold_path(&key, &run));
            self.touch(&key);
        }
    }

    /// Ends the holds that are older than `age`, of runs that are not `known`.
    pub fn release_orphans(&self, age: Duration, is_known: impl Fn(RunKey) -> bool) {
        let holds = lock(&self.state).holds.clone();
        for (key, run) in holds {
            if !is_known(run) && is_older(&self.hold_path(&key, &run), age) {
                self.release(run);
            }
        }
    }

    /// Makes room for `bytes` more, and reserves it. The limit is exceeded if runs hold too much.
    pub fn reserve(&self, bytes: u64) -> Result<Reservation, CacheError> {
        let claim = self.ledger.reserve(bytes).map_err(|NoSpace { available_bytes, .. }| CacheError::Full {
            needed: ByteSize(bytes),
            available: ByteSize(available_bytes),
        })?;
        self.evict(bytes)?;

        lock(&self.state).reserved_bytes += bytes;
        Ok(Reservation { state: Arc::clone(&self.state), bytes, claim })
    }

    /// Returns the draft of a held folder, with space for `size_bytes` in all. Fill only one draft of a key at a time.
    pub fn begin(&self, key: &ContentDigest, size_bytes: u64) -> Result<(PathBuf, Reservation), CacheError> {
        let draft = self.path(key, "draft");
        fs::create_dir_all(&draft)?;
        let reservation = self.reserve(size_bytes.saturating_sub(tree::size_of(&draft)?))?;
        reservation.claim.follow(&draft);
        Ok((draft, reservation))
    }

    /// The folder from which the next of a `lineage` can be built.
    pub fn base_of(&self, lineage: ContentDigest) -> Option<Base> {
        let (key, folder) = lock(&self.state).latest_of(lineage)?;
        Base::open(self.root.join(folder.name), &self.path(&key, "parts"))
    }

    /// Makes a draft read-only and durable, and returns its final path.
    pub fn publish(&self, key: &ContentDigest, label: &str) -> io::Result<PathBuf> {
        self.publish_in_lineage(key, label, None)
    }

    /// Like [`Self::publish`], and links the files that the latest folder of `lineage` has too. A link shows that the
    /// other folder has that file, so one lineage must have one owner.
    pub fn publish_in_lineage(
        &self,
        key: &ContentDigest,
        label: &str,
        lineage: Option<ContentDigest>,
    ) -> io::Result<PathBuf> {
        let draft = self.path(key, "draft");
        let name = random_name()?;
        let path = self.root.join(&name);

        let earlier = lineage.and_then(|id| lock(&self.state).latest_of(id));
        let scratch = self.path(key, "link");
        unless_missing(fs::remove_file(&scratch))?;
        let is_linked = versions::is_linked(&self.path(key, "parts"));
        let compared = earlier.as_ref().filter(|_| !is_linked);
        let identical_bytes = compared
            .map_or(0, |(_, earlier)| linking::link_identical(&draft, &self.root.join(&earlier.name), &scratch));

        let tree::Sealed { size_bytes, shared_bytes } = tree::seal(&draft)?;
        let linked_bytes = if is_linked { shared_bytes } else { identical_bytes };

        let _changing = lock(&self.changing);
        fs::rename(draft, &path)?;
        if let Some((earlier, _)) = earlier {
            self.resize(&earlier, |folder| folder.size_bytes = folder.size_bytes.saturating_sub(linked_bytes));
        }

        let lineage = lineage.map(|id| Lineage { id, linked_bytes });
        let used = SystemTime::now();
        self.write(key, CachedFolder { label: label.to_owned(), size_bytes, used, runs: 0, name, lineage })?;
        Ok(path)
    }

    /// Changes what a folder counts, if it still exists. The caller holds `changing`.
    fn resize(&self, key: &ContentDigest, change: impl FnOnce(&mut CachedFolder)) {
        let mut state = lock(&self.state);
        let Some(folder) = state.folders.get_mut(key) else { return };
        change(folder);
        let folder = folder.clone();
        drop(state);

        // Eviction must work on a full disk. If this fails, the earlier size returns at the next start.
        let path = self.path(key, "json");
        let _ = serde_json::to_vec(&folder)
            .map_err(io::Error::from)
            .and_then(|json| write_durably(&path, &json))
            .and_then(|()| File::open(&path)?.set_modified(folder.used));
    }

    fn write(&self, key: &ContentDigest, folder: CachedFolder) -> io::Result<()> {
        write_durably(&self.path(key, "json"), &serde_json::to_vec(&folder)?)?;
        lock(&self.state).folders.insert(*key, folder);
        Ok(())
    }

    /// Returns a held, complete folder as parts. The first call reads all of it; make only one call for a key at a time.
    pub fn parts(&self, key: &ContentDigest) -> Result<FolderParts, CacheError> {
        self.split(key, Form::Tar)
    }

    /// Like [`Self::parts`], but stores no copy of the files. Only `InputReader` can read the archives.
    pub fn listed_parts(&self, key: &ContentDigest) -> Result<FolderParts, CacheError> {
        self.split(key, Form::Listing)
    }

    fn split(&self, key: &ContentDigest, form: Form) -> Result<FolderParts, CacheError> {
        let source = self.find(key).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let archives = self.path(key, "parts");
        let folder = match form {
            // A folder that is filled again has a new name, and needs new listings.
            Form::Listing => archives.join(source.file_name().unwrap_or_default()),
            Form::Tar => archives.clone(),
        };
        // Existing archives serve every backend.
        if let Some(parts) = stored_parts(&folder).or_else(|| stored_parts(&archives)) {
            return Ok(parts);
        }

        let reservation = self.reserve(tree::split_bytes(&source, form)?)?;
        reservation.claim.follow(&folder);
        fs::create_dir_all(&folder)?;
        let known = match form {
            Form::Listing => digests::FileDigests::load(&archives),
            // Another kind of backend might trust a digest without checking it.
            Form::Tar => digests::FileDigests::default(),
        };
        let parts = tree::split(&source, &folder, form, &known)?;
        write_durably(&folder.join(PARTS_LIST), &serde_json::to_vec(&parts).map_err(io::Error::from)?)?;

        let (added, _changing) = (tree::size_of(&folder)?, lock(&self.changing));
        let entry = lock(&self.state).folders.get(key).cloned();
        if let Some(entry) = entry {
            self.write(key, CachedFolder { size_bytes: entry.size_bytes + added, ..entry })?;
        }
        Ok(parts)
    }

    /// Evicts a folder now or, if a run holds it, at the first sweep after that run's release.
    pub fn remove(&self, key: &ContentDigest) -> io::Result<()> {
        lock(&self.state).unwanted.insert(*key);
        self.evict(0)
    }

    /// Evicts what is idle or exceeds the limit, and deletes abandoned drafts.
    pub fn sweep(&self) -> io::Result<()> {
        let changing = lock(&self.changing);
        let abandoned = self.unheld_drafts().into_iter().filter(|draft| is_older(draft, DRAFT_IDLE_MAX));
        for draft in abandoned {
            self.discard(&draft)?;
        }
        drop(changing);

        self.evict(0)
    }

    fn unheld_drafts(&self) -> Vec<PathBuf> {
        let mut index = self.index().unwrap_or_default();
        index.retain(|(_, key, kind)| kind == "draft" && !lock(&self.state).is_held(key));
        index.into_iter().map(|(path, ..)| path).collect()
    }

    /// Frees `bytes` for another writer: first drafts that no run holds, then the least recently used folders.
    fn give_way(&self, mut bytes: u64) -> io::Result<()> {
        let changing = lock(&self.changing);
        for draft in self.unheld_drafts() {
            if bytes > 0 {
                bytes = bytes.saturating_sub(tree::size_of(&draft).unwrap_or(0));
                self.discard(&draft)?;
            }
        }

        let mut folders = self.list();
        folders.sort_by_key(|(_, folder)| folder.used);
        for (key, folder) in folders {
            if bytes > 0 && folder.runs == 0 {
                bytes = bytes.saturating_sub(self.unlist(&key)?);
            }
        }
        drop(changing);

        self.empty_trash()
    }

    /// Like [`Self::give_way`], for what `must_go`. Each is deleted before the next is offered.
    fn give_way_if(&self, must_go: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        for draft in self.unheld_drafts().into_iter().filter(|draft| must_go(draft)) {
            let changing = lock(&self.changing);
            if self.unheld_drafts().contains(&draft) {
                self.discard(&draft)?;
            }
            drop(changing);
            self.empty_trash()?;
        }

        let mut folders = self.list();
        folders.retain(|(_, folder)| folder.runs == 0);
        folders.sort_by_key(|(_, folder)| folder.used);
        for (key, _) in folders.into_iter().filter(|(_, folder)| must_go(&self.root.join(&folder.name))) {
            let changing = lock(&self.changing);
            let is_held = lock(&self.state).is_held(&key);
            if !is_held {
                self.unlist(&key)?;
            }
            drop(changing);
            self.empty_trash()?;
        }
        Ok(())
    }

    /// Evicts folders, least recently used first, until `bytes` more are within the limit and the disk's reserve.
    fn evict(&self, bytes: u64) -> io::Result<()> {
        self.empty_trash()?;
        let ((free, total), limit) = (self.disk()?, self.limit_bytes()?);
        let changing = lock(&self.changing);
        let mut folders = self.list();
        let (unwanted, coming) = {
            let mut state = lock(&self.state);
            let held: BTreeSet<_> = state.holds.iter().map(|(key, _)| *key).collect();
            let unwanted: BTreeSet<_> = state.unwanted.extract_if(.., |key| !held.contains(key)).collect();
            (unwanted, state.reserved_bytes.saturating_add(bytes))
        };
        let used = folders.iter().map(|(_, folder)| folder.size_bytes).fold(coming, u64::saturating_add);
        let needed = self.ledger.floor().saturating_add(bytes);
        let mut excess = used.saturating_sub(limit).max(self.ledger.floor().saturating_sub(free));
        let mut lacking = needed.saturating_add((total / 10).min(RESERVE_BYTES_MAX)).saturating_sub(free);
        folders.sort_by_key(|(key, folder)| (!unwanted.contains(key), folder.used));
        for (key, folder) in folders.iter().filter(|(_, folder)| folder.runs == 0) {
            let idle_max = if lacking > 0 { RECENT } else { IDLE_MAX };
            if excess > 0 || unwanted.contains(key) || folder.used.elapsed().is_ok_and(|idle| idle > idle_max) {
                let freed_bytes = self.unlist(key)?;
                lacking = lacking.saturating_sub(freed_bytes);
                excess = excess.saturating_sub(freed_bytes);
            }
        }
        unwanted.iter().try_for_each(|key| self.discard(&self.path(key, "draft")))?;
        drop(changing);
        self.empty_trash()
    }

    /// Removes a folder from the index, and returns the space that its deletion frees. The caller holds `changing`.
    fn unlist(&self, key: &ContentDigest) -> io::Result<u64> {
        let Some(folder) = lock(&self.state).folders.remove(key) else { return Ok(0) };
        self.discard(&self.path(key, "parts"))?;
        self.discard(&self.root.join(&folder.name))?;
        unless_missing(fs::remove_file(self.path(key, "json")))?;

        // Linked files stay while the lineage has another folder, which counts them from now on.
        let Some(Lineage { id, linked_bytes }) = folder.lineage else { return Ok(folder.size_bytes) };
        let Some((heir, _)) = lock(&self.state).latest_of(id) else { return Ok(folder.size_bytes) };
        let kept_bytes = linked_bytes.min(folder.size_bytes);
        self.resize(&heir, |heir| {
            heir.size_bytes += kept_bytes;
            heir.lineage = heir.lineage.map(|it| Lineage { linked_bytes: it.linked_bytes + kept_bytes, ..it });
        });
        Ok(folder.size_bytes - kept_bytes)
    }

    fn discard(&self, path: &Path) -> io::Result<()> {
        // A draft's record names its files.
        if path.extension().is_some_and(|kind| kind == "draft") && path.exists() {
            self.discard(&path.with_extension("parts"))?;
        }
        unless_missing(fs::rename(path, self.root.join(INDEX).join(format!("{}.trash", random_name()?))))
    }

    fn empty_trash(&self) -> io::Result<()> {
        let mut trash = self.index()?.into_iter().filter(|(.., kind)| kind == "trash");
        trash.try_for_each(|(path, ..)| unless_missing(fs::remove_dir_all(path)))
    }
}

/// The part of a cache that gives way.
#[derive(Debug)]
struct UnheldFolders(FolderCache);

impl Occupant for UnheldFolders {
    fn reclaimable_bytes(&self) -> u64 {
        let drafts = self.0.unheld_drafts().into_iter().filter_map(|draft| tree::size_of(&draft).ok());
        let folders = self.0.list().into_iter().filter(|(_, folder)| folder.runs == 0);
        folders.map(|(_, folder)| folder.size_bytes).chain(drafts).fold(0, u64::saturating_add)
    }

    fn reclaim(&self, bytes: u64) {
        // The ledger measures the result, and the next sweep reports a failing disk.
        let _ = self.0.give_way(bytes);
    }

    fn reclaim_folders(&self, must_go: &dyn Fn(&Path) -> bool) {
        let _ = self.0.give_way_if(must_go);
    }

    fn is_cache(&self) -> bool {
        true
    }
}

fn stored_parts(folder: &Path) -> Option<FolderParts> {
    let json = fs::read(folder.join(PARTS_LIST)).ok()?;
    let parts: FolderParts = serde_json::from_slice(&json).ok()?;

    // The paths are absolute, and the cache may have been moved.
    let is_complete = parts.files.iter().chain(&parts.archives).all(|part| part.source.exists());
    is_complete.then_some(parts)
}

fn key_named(hex: &str) -> Option<ContentDigest> {
    format!("sha256:{hex}").parse().ok()
}

fn random_name() -> io::Result<String> {
    let mut bytes = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(ContentDigest(bytes).hex())
}

fn is_older(path: &Path, age: Duration) -> bool {
    path.metadata().and_then(|meta| meta.modified()).is_ok_and(|at| at.elapsed().is_ok_and(|since| since >= age))
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut file = File::create(&draft)?;
    file.write_all(bytes)?;
    file.sync_data()?;
    fs::rename(draft, path)
}
