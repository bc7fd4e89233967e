//! This node's backends by name, and the backend of each pool. Both can change at runtime.

use crate::images::ImagePins;
use crate::review::{Reviewer, RoomCheck, RunEnding, VerdictSink};
use crate::shared::FolderSource;
use adapter_contract::contract::{Adapter, RunKey};
use consensus_base::shared::Shared;
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{HostInput, RunProgress};
use consensus_gang::Verdict;
use cpi::resource::PoolSpec;
use cpi::task::job::{JobFeatures, TaskDocument};
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::{mpsc, watch};

/// Returns the kind that is stored with a run's lease, if one is.
type KindLookup = Arc<dyn Fn(RunKey) -> Option<RunKind> + Send + Sync>;

/// Returns the progress that is stored with a run's lease, if it has one.
type ProgressLookup = Arc<dyn Fn(RunKey) -> Option<RunProgress> + Send + Sync>;

/// Table of backends and pools. Clones share the table.
#[derive(Clone)]
pub struct Backends {
    inner: Shared<RwLock<Inner>>,
    changed: Arc<watch::Sender<u64>>,
}

#[derive(Default)]
struct Inner {
    adapters: BTreeMap<String, Arc<dyn Adapter>>,
    /// The declared pools; each names its backend.
    pools: Vec<PoolSpec>,
    reviewer: Option<Reviewer>,
    verdict_sink: Option<VerdictSink>,
    room_check: Option<RoomCheck>,
    image_pins: Option<Arc<dyn ImagePins>>,
    kind_lookup: Option<KindLookup>,
    progress_lookup: Option<ProgressLookup>,
    node_features: JobFeatures,
    /// By pool.
    default_images: BTreeMap<String, String>,
    /// The variables that name the region's package mirrors.
    mirrors: BTreeMap<String, String>,
    /// The variables that name the proxy of builds.
    build_proxy: BTreeMap<String, String>,
    fetch_reports: Option<mpsc::UnboundedSender<HostInput>>,
    folder_sources: Vec<Arc<dyn FolderSource>>,
}

impl Backends {
    /// Creates a table with `pools` and no backends.
    pub fn new(pools: Vec<PoolSpec>) -> Self {
        let inner = Inner { pools, ..Inner::default() };
        Self { inner: Shared::new(RwLock::new(inner)), changed: Arc::new(watch::channel(0).0) }
    }

    /// Adds a backend, replacing any with the same name.
    pub fn insert(&self, name: &str, adapter: Arc<dyn Adapter>) {
        self.write(|inner| drop(inner.adapters.insert(name.to_owned(), adapter)));
    }

    /// Removes a backend.
    pub fn remove(&self, name: &str) {
        self.write(|inner| drop(inner.adapters.remove(name)));
    }

    /// Replaces the declared pools.
    pub fn set_pools(&self, pools: Vec<PoolSpec>) {
        self.write(|inner| inner.pools = pools);
    }

    /// Offers `features` on every backend that takes folders, because a folder source provides them.
    pub fn offer(&self, features: JobFeatures) {
        self.write(|inner| inner.node_features = inner.node_features.with(features));
    }

    /// The features that were offered.
    pub fn node_features(&self) -> JobFeatures {
        self.read(|inner| inner.node_features)
    }

    /// Replaces the images, by pool, of the tasks that name none.
    pub fn set_default_images(&self, images: BTreeMap<String, String>) {
        self.write(|inner| inner.default_images = images);
    }

    /// Gives all runs the variables that name the region's package mirrors.
    pub fn set_mirrors(&self, variables: BTreeMap<String, String>) {
        self.write(|inner| inner.mirrors = variables);
    }

    /// Gives the builds of environments the variables that name the region's proxy.
    pub fn set_build_proxy(&self, variables: BTreeMap<String, String>) {
        self.write(|inner| inner.build_proxy = variables);
    }

    /// Gives a run in `pool` the default image, the mirrors and a build's proxy, unless its task has its own.
    pub(crate) fn add_defaults(&self, pool: &str, spec: &mut TaskDocument) {
        let (image, mirrors) = self.read(|inner| (inner.default_images.get(pool).cloned(), inner.mirrors.clone()));
        crate::environment::add_defaults(spec, image, mirrors);
        crate::environment::add_build_proxy(spec, self.read(|inner| inner.build_proxy.clone()));
    }

    /// Makes the executor read the kind of each run with `lookup`.
    pub fn read_kinds_with(&self, lookup: impl Fn(RunKey) -> Option<RunKind> + Send + Sync + 'static) {
        self.write(|inner| inner.kind_lookup = Some(Arc::new(lookup)));
    }

    /// The kind of the run of `spec`.
    pub(crate) fn kind_of(&self, run: RunKey, spec: &TaskDocument) -> RunKind {
        let lookup = self.read(|inner| inner.kind_lookup.clone());
        lookup.and_then(|lookup| lookup(run)).unwrap_or_else(|| RunKind::implied_by(spec))
    }

    /// Makes the executor read the stored progress of each run with `lookup`.
    pub fn read_progress_with(&self, lookup: impl Fn(RunKey) -> Option<RunProgress> + Send + Sync + 'static) {
        self.write(|inner| inner.progress_lookup = Some(Arc::new(lookup)));
    }

    pub(crate) fn progress_of(&self, run: RunKey) -> RunProgress {
        let lookup = self.read(|inner| inner.progress_lookup.clone());
        lookup.and_then(|lookup| lookup(run)).unwrap_or_default()
    }

    /// Shows the end of each run to `reviewer` before it is reported.
    pub fn review_with(&self, reviewer: Reviewer) {
        self.write(|inner| inner.reviewer = Some(reviewer));
    }

    /// Gives `sink` the verdict on each run that fails, before its end is reported.
    pub fn send_verdicts_to(&self, sink: VerdictSink) {
        self.write(|inner| inner.verdict_sink = Some(sink));
    }

    /// Lets a pending run keep its place in its platform's queue while `check` finds no other pool for it.
    pub fn check_room_with(&self, check: RoomCheck) {
        self.write(|inner| inner.room_check = Some(check));
    }

    pub(crate) async fn has_room_elsewhere(&self, key: RunKey) -> bool {
        let Some(check) = self.read(|inner| inner.room_check.clone()) else { return true };
        check(key).await
    }

    /// Pins the images of tasks. Call it before the executor starts.
    pub fn pin_images_with(&self, pins: Arc<dyn ImagePins>) {
        self.write(|inner| inner.image_pins = Some(pins));
    }

    pub(crate) fn image_pins(&self) -> Option<Arc<dyn ImagePins>> {
        self.read(|inner| inner.image_pins.clone())
    }

    /// Lets runs have the folders of `source`. Call it before the executor starts.
    pub fn add_folder_source(&self, source: Arc<dyn FolderSource>) {
        self.write(|inner| inner.folder_sources.push(source));
    }

    /// How many lasting volumes exist only on the disk of this worker.
    pub fn volumes_on(&self, worker: &str) -> usize {
        self.folder_sources().iter().map(|source| source.kept_on(worker)).sum()
    }

    pub(crate) fn folder_sources(&self) -> Vec<Arc<dyn FolderSource>> {
        self.read(|inner| inner.folder_sources.clone())
    }

    /// The sources of a task's folders.
    pub(crate) fn folder_sources_of(&self, spec: &TaskDocument) -> Vec<Arc<dyn FolderSource>> {
        self.folder_sources().into_iter().filter(|source| source.is_used_by(spec)).collect()
    }

    /// Lets the negotiator lend the chips of runs whose files take long. It must be given all that this returns, in order.
    pub fn report_fetches(&self) -> mpsc::UnboundedReceiver<HostInput> {
        let (sender, reports) = mpsc::unbounded_channel();
        self.write(|inner| inner.fetch_reports = Some(sender));
        reports
    }

    pub(crate) fn fetch_reports(&self) -> Option<mpsc::UnboundedSender<HostInput>> {
        self.read(|inner| inner.fetch_reports.clone())
    }

    pub(crate) async fn review(&self, ending: RunEnding) {
        if let Some(reviewer) = self.read(|inner| inner.reviewer.clone()) {
            reviewer(ending).await;
        }
    }

    pub(crate) async fn publish_verdict(&self, key: RunKey, verdict: Verdict) -> Verdict {
        let Some(sink) = self.read(|inner| inner.verdict_sink.clone()) else { return verdict };
        sink(key, verdict).await
    }

    fn write(&self, change: impl FnOnce(&mut Inner)) {
        change(&mut self.inner.write().unwrap_or_else(PoisonError::into_inner));
        self.changed.send_modify(|count| *count += 1);
    }

    fn read<T>(&self, read: impl FnOnce(&Inner) -> T) -> T {
        read(&self.inner.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Looks up a backend by name.
    pub fn get(&self, name: &str) -> Option<Arc<dyn Adapter>> {
        self.read(|inner| inner.adapters.get(name).cloned())
    }

    /// The backend that drives `pool`.
    pub fn of_pool(&self, pool: &str) -> Option<Arc<dyn Adapter>> {
        self.read(|inner| {
            let spec = inner.pools.iter().find(|spec| spec.name == pool)?;
            inner.adapters.get(&spec.backend).cloned()
        })
    }

    /// All backends by name.
    pub fn all(&self) -> Vec<(String, Arc<dyn Adapter>)> {
        self.read(|inner| inner.adapters.iter().map(|(name, adapter)| (name.clone(), Arc::clone(adapter))).collect())
    }

    /// The pools as declared.
    pub fn pools(&self) -> Vec<PoolSpec> {
        self.read(|inner| inner.pools.clone())
    }

    /// The names of the pools that a backend drives.
    pub fn pools_of(&self, backend: &str) -> Vec<String> {
        let of = |inner: &Inner| {
            let pools = inner.pools.iter().filter(|pool| pool.backend == backend);
            pools.map(|pool| pool.name.clone()).collect()
        };
        self.read(of)
    }

    /// Subscribes to a counter that increments on every change to the table.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
