//! The region's cache of read-only folders, and the choice of how a run gets one:
//!
//! | the run's pool | delivery |
//! |---|---|
//! | sees the shared cache, or is `local` | a mount of the cached folder |
//! | has a cache of its own, as workers do | a mount of that, which the region's cache fills |
//! | any other | a copy |

use crate::shared::{Delivery, FolderSource, StagingRun};
use adapter_contract::contract::RunKey;
use adapter_contract::job::{FolderHold, FolderParts, RunMount};
use adapter_contract::sync::lock;
use adapter_files::cache::{Base, CacheError, FolderCache};
use async_trait::async_trait;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{JobFeatures, TaskDocument};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};

/// Interval between attempts to reach a backend that is down, and their number.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const RETRIES: u32 = 120;

/// A folder to cache.
#[derive(Debug, Clone)]
pub struct CacheEntry {
    key: ContentDigest,
    label: String,
    size_bytes: u64,
    lineage: Option<ContentDigest>,
}

impl CacheEntry {
    /// Whoever names `key` gets the folder, so check a run's right first. `label` is for messages and operators.
    pub fn new(key: ContentDigest, label: impl Into<String>, size_bytes: u64) -> Self {
        Self { key, label: label.into(), size_bytes, lineage: None }
    }

    /// Lets it share identical files with the other folders of `lineage`, which must all have one owner.
    pub fn in_lineage(self, lineage: Option<ContentDigest>) -> Self {
        Self { lineage, ..self }
    }

    /// Runs a step of the cache on a blocking thread.
    async fn blocking<T: Send + 'static, E: Into<CacheError> + Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, Reason> {
        match spawn_blocking(step).await {
            Ok(done) => done.map_err(|error| Into::<CacheError>::into(error).reason(&self.label)),
            Err(error) => Err(Reason::new(ReasonCode::Internal, error.to_string())),
        }
    }
}

/// A folder to fill.
#[derive(Debug, Clone)]
pub struct Draft {
    pub path: PathBuf,
    /// An earlier folder of its lineage, from which it may be built.
    pub base: Option<Arc<Base>>,
}

#[derive(Default)]
struct State {
    /// The cache on a shared file system, and the pools whose machines see it.
    shared: Option<(FolderCache, BTreeSet<String>)>,
    /// Earlier shared caches, whose folders runs may still hold.
    retired: Vec<FolderCache>,
    turns: BTreeMap<ContentDigest, Weak<Turn<()>>>,
}

/// The region's cache. Clones share it.
#[derive(Clone)]
pub struct RegionCache {
    own: FolderCache,
    state: Arc<Mutex<State>>,
    workers_backend: Option<&'static str>,
}

impl RegionCache {
    /// Opens the cache on the node's own disk. Blocking.
    pub fn open(root: &Path, free_bytes_min: u64) -> io::Result<Self> {
        Ok(Self { own: FolderCache::open(root, free_bytes_min)?, state: Arc::default(), workers_backend: None })
    }

    /// Names the built-in backend of workers, which needs no stored archives.
    pub fn with_workers_backend(self, workers_backend: Option<&'static str>) -> Self {
        Self { workers_backend, ..self }
    }

    /// The cache on the node's own disk.
    pub fn own(&self) -> &FolderCache {
        &self.own
    }

    /// The cache on a shared file system, if there is one.
    pub fn shared(&self) -> Option<FolderCache> {
        lock(&self.state).shared.as_ref().map(|(cache, _)| cache.clone())
    }

    /// Sets or removes the cache on a shared file system, with the pools that see it at the same path. Blocking.
    pub fn share(&self, setting: Option<(&Path, &[String])>) -> io::Result<()> {
        let open = |(root, pools): (&Path, &[String])| -> io::Result<_> {
            let real = root.canonicalize().ok();
            let known = self.all().into_iter().find(|cache| Some(cache.root()) == real.as_deref());
            Ok((known.map_or_else(|| FolderCache::open(root, 0), Ok)?, pools.iter().cloned().collect::<BTreeSet<_>>()))
        };
        let new = setting.map(open).transpose()?;
        let (root, state) = (new.as_ref().map(|(cache, _)| cache.root().to_owned()), &mut *lock(&self.state));
        state.retired.extend(std::mem::replace(&mut state.shared, new).map(|(cache, _)| cache));
        state.retired.retain(|cache| Some(cache.root()) != root.as_deref());
        state.retired.iter().for_each(|cache| cache.set_limit(Some(0)));
        Ok(())
    }

    fn all(&self) -> Vec<FolderCache> {
        let state = lock(&self.state);
        let shared = state.shared.iter().map(|(cache, _)| cache);
        [&self.own].into_iter().chain(shared).chain(&state.retired).cloned().collect()
    }

    /// Whether the region has a complete folder.
    pub fn contains(&self, key: &ContentDigest) -> bool {
        self.all().iter().any(|cache| cache.find(key).is_some())
    }

    /// Evicts a folder as soon as no run holds it. Blocking.
    pub fn remove(&self, key: &ContentDigest) -> io::Result<()> {
        self.all().iter().try_for_each(|cache| cache.remove(key))
    }

    /// Ends the holds of runs that have not been `known` for `age`, and evicts. Blocking.
    pub fn sweep(&self, age: Duration, is_known: impl Fn(RunKey) -> bool) -> io::Result<()> {
        self.all().iter().try_for_each(|cache| {
            cache.release_orphans(age, &is_known);
            cache.sweep()
        })
    }

    async fn turn(&self, key: ContentDigest) -> OwnedMutexGuard<()> {
        let turn = {
            let mut state = lock(&self.state);
            state.turns.retain(|_, turn| turn.strong_count() > 0);
            let turn: Arc<Turn<()>> = state.turns.get(&key).and_then(Weak::upgrade).unwrap_or_default();
            state.turns.insert(key, Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }

    /// Gives a folder to a run at `path`, and holds it until the run is released. On a miss, `fill` writes its files into
    /// a draft, which keeps what an interrupted call left. One run at a time fills a key.
    pub async fn deliver<F: Future<Output = Result<(), Reason>> + Send>(
        &self,
        run: &StagingRun,
        path: &str,
        entry: &CacheEntry,
        fill: impl FnOnce(Draft) -> F + Send,
    ) -> Result<Delivery, Reason> {
        let (features, key) = (run.adapter.job_features(), run.lease.key);
        let can_mount = features.contains(JobFeatures::MOUNTS);
        let shared = lock(&self.state).shared.clone().filter(|(_, pools)| can_mount && pools.contains(&run.lease.pool));
        let has_cache = shared.is_none() && features.contains(JobFeatures::CACHE);
        let cached = || Delivery::Mount(RunMount::cached(path, entry.key));
        if has_cache && hold_in_backend(run, entry, None).await? {
            return Ok(cached());
        }
        let sees_cache = shared.is_some() || (can_mount && !has_cache && !run.adapter.capabilities().by_runner);
        let cache = shared.map_or_else(|| self.own.clone(), |(cache, _)| cache);
        let source = self.obtain(&cache, key, entry, fill).await?;
        if sees_cache {
            return Ok(Delivery::Mount(RunMount::read_only(path, source)));
        }

        // The node sends the parts to runners and workers. Other backends may open them as files.
        let is_on_workers = self.workers_backend.is_some_and(|name| run.adapter.describe().backend == name);
        let is_sent = is_on_workers || run.adapter.capabilities().by_runner;
        let (turn, folder) = (self.turn(entry.key).await, entry.key);
        let split = move || {
            let _turn = turn;
            if is_sent { cache.listed_parts(&folder) } else { cache.parts(&folder) }
        };
        let parts = entry.blocking(split).await?;
        if !has_cache {
            return Ok(Delivery::Copy { path: path.to_owned(), parts });
        }
        // Runs that start together on one machine send it only one copy.
        let (pool, class) = (&run.lease.pool, &run.lease.class);
        let _turn = self.turn(ContentDigest::of(format!("{folder} {pool} {class}").as_bytes())).await;
        if !hold_in_backend(run, entry, None).await? {
            run.report(format!("sending {} to the run's machine", entry.label));
            hold_in_backend(run, entry, Some(parts)).await?;
        }
        Ok(cached())
    }

    /// Holds a folder for `holder`, fills it if necessary, and returns its path.
    pub async fn obtain<F: Future<Output = Result<(), Reason>> + Send>(
        &self,
        cache: &FolderCache,
        holder: RunKey,
        entry: &CacheEntry,
        fill: impl FnOnce(Draft) -> F + Send,
    ) -> Result<PathBuf, Reason> {
        let (key, size_bytes, here) = (entry.key, entry.size_bytes, cache.clone());
        if let Some(path) = entry.blocking(move || here.hold(key, holder)).await? {
            return Ok(path);
        }
        let turn = self.turn(key).await;
        if let Some(path) = cache.find(&key) {
            return Ok(path);
        }
        // The blocking steps own the turn, because they continue if this future is dropped.
        let here = cache.clone();
        let lineage = entry.lineage;
        let begin = move || {
            let (path, reservation) = here.begin(&key, size_bytes)?;
            let base = lineage.and_then(|lineage| here.base_of(lineage)).map(Arc::new);
            Ok::<_, CacheError>((Draft { path, base }, reservation, turn))
        };
        let (draft, _reservation, turn) = entry.blocking(begin).await?;
        fill(draft).await?;

        let (here, label) = (cache.clone(), entry.label.clone());
        let publish = move || {
            let _turn = turn;
            here.publish_in_lineage(&key, &label, lineage)
        };
        entry.blocking(publish).await
    }
}

async fn hold_in_backend(run: &StagingRun, entry: &CacheEntry, parts: Option<FolderParts>) -> Result<bool, Reason> {
    let (folder, mut retries) = (FolderHold::new(entry.key, entry.size_bytes, parts), 0);
    loop {
        match run.adapter.hold_folder(run.lease.key, folder.clone()).await {
            Err(error) if error.reason.code == ReasonCode::AdapterDown && retries < RETRIES => retries += 1,
            held => return held.map_err(|error| error.reason),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The cache stages nothing by itself, but ends each run's holds.
#[async_trait]
impl FolderSource for RegionCache {
    fn is_used_by(&self, _: &TaskDocument) -> bool {
        false
    }

    async fn stage(&self, _: &StagingRun) -> Result<Vec<Delivery>, Reason> {
        Ok(Vec::new())
    }

    async fn release(&self, key: RunKey) {
        for cache in self.all().into_iter().filter(|cache| cache.holders().contains(&key)) {
            let _ = spawn_blocking(move || cache.release(key)).await;
        }
    }
}
