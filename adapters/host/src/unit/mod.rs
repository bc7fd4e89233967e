//! One plugin: its versions and processes, load balancing of calls, and quarantine.

mod status;
mod swap;

pub use adapter_contract::SwapError;

use crate::config::{Launch, PluginSpec, Timing, Versions};
use crate::copies::CopyGuard;
use crate::instance::{Hello, Instance};
use crate::jobs::JobSupport;
use crate::life::StartFailed;
use crate::link::{Link, Links};
use crate::setting::{GatewayLink, Setting};
use crate::supervisor;
use crate::transfers::Fetched;
use crate::version::Version;
use adapter_contract::contract::{AdapterDescription, AdapterError, RunEvent};
use adapter_contract::resources::Capabilities;
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, RwLock, broadcast, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

/// Lines of history kept.
const HISTORY_MAX: usize = 64;

/// The plugins of a node, by name.
pub(super) type Units = Arc<Mutex<BTreeMap<String, Arc<Unit>>>>;

#[derive(Default)]
struct State {
    current: Option<Launch>,
    previous: Option<Launch>,
    probation_until: Option<Instant>,
    failures: VecDeque<Instant>,
    failed: u64,
    quarantine: Option<String>,
    reason: Option<String>,
    history: VecDeque<String>,
    about: Option<(AdapterDescription, Capabilities)>,
    jobs: Option<JobSupport>,
    schema: Option<serde_json::Value>,
}

pub(super) struct Unit {
    pub(super) setting: Setting,
    pub(super) timing: Timing,
    pub(super) stop: CancellationToken,
    pub(super) reset: Notify,
    pub(super) events: broadcast::Sender<RunEvent>,
    pub(super) fetched: Fetched,
    /// Its run events are dropped, because it is being removed.
    pub(super) is_muted: AtomicBool,
    /// Used for workers only. The replicas of a remote plugin share a certificate.
    pub(super) copies: CopyGuard,
    /// The serving process of each replica, if any.
    live: watch::Sender<Vec<Option<Arc<Instance>>>>,
    /// Calls take the read lock; a swap of an exclusive backend takes the write lock.
    gate: RwLock<()>,
    swapping: tokio::sync::Mutex<()>,
    handovers: Mutex<Vec<mpsc::Sender<Arc<Instance>>>>,
    wanted: AtomicBool,
    turn: AtomicUsize,
    numbers: AtomicU64,
    state: Mutex<State>,
    /// Connections of a plugin that dials in.
    links: Links,
    /// Held by the remote instance that has an exclusive backend open.
    alone: Arc<tokio::sync::Mutex<()>>,
    /// The supervisor tasks.
    tasks: TaskTracker,
}

impl Unit {
    pub(super) fn new(setting: Setting, events: broadcast::Sender<RunEvent>, stop: CancellationToken) -> Arc<Self> {
        let dialled = setting.spec.launch == Launch::Dialled;
        // A remote plugin gets a spare slot, so that a new version can connect before the old one leaves.
        let replicas = usize::from(setting.spec.replicas.clamp(1, 8)) + usize::from(dialled);
        let reason = dialled.then(|| format!("no plugin {} has dialled in yet", setting.spec.name));
        let state = State { current: Some(setting.spec.launch.clone()), reason, ..State::default() };
        Arc::new(Self {
            timing: setting.timing,
            fetched: Fetched::new(setting.files_dir.clone()),
            setting,
            stop,
            reset: Notify::new(),
            events,
            live: watch::channel(vec![None; replicas]).0,
            gate: RwLock::new(()),
            swapping: tokio::sync::Mutex::new(()),
            handovers: Mutex::default(),
            is_muted: AtomicBool::new(false),
            copies: CopyGuard::default(),
            wanted: AtomicBool::new(false),
            turn: AtomicUsize::new(0),
            numbers: AtomicU64::new(0),
            state: Mutex::new(state),
            links: Links::new(),
            alone: Arc::default(),
            tasks: TaskTracker::new(),
        })
    }

    /// Starts the replicas, unless they are already started.
    pub(super) fn want(self: &Arc<Self>) {
        if self.wanted.swap(true, Ordering::AcqRel) {
            return;
        }
        let replicas = self.live.borrow().len();
        let mut handovers = lock(&self.handovers);
        for slot in 0..replicas {
            let (sender, receiver) = mpsc::channel(1);
            handovers.push(sender);
            self.tasks.spawn(supervisor::keep(Arc::clone(self), slot, receiver));
        }
    }

    /// Ends its processes and waits until they are gone.
    pub(super) async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn current(&self) -> Launch {
        lock(&self.state).current.clone().unwrap_or_else(|| self.setting.spec.launch.clone())
    }

    pub(super) fn versions(&self) -> Versions {
        Versions { current: self.current(), previous: lock(&self.state).previous.clone() }
    }

    /// Restores the versions from before a node restart. Call this before the plugin starts.
    pub(super) fn restore(&self, versions: Versions) {
        let mut state = lock(&self.state);
        note(&mut state, format!("restored {} from an earlier swap", versions.current));
        state.current = Some(versions.current);
        state.previous = versions.previous;
    }

    /// Queues a remote plugin's connection. Returns `false` if the queue is full.
    pub(super) fn give(&self, link: Link) -> bool {
        self.links.give(link)
    }

    /// Waits for the next unused connection.
    pub(super) async fn next_link(&self) -> Link {
        match self.links.next().await {
            Some(link) => link,
            // Unreachable: `Links` also owns the sender.
            None => std::future::pending().await,
        }
    }

    /// Waits until no other process has the backend open.
    pub(super) async fn alone(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.alone).lock_owned().await
    }

    /// Records a lost or unusable remote connection. This does not count towards quarantine, because networks fail.
    pub(super) fn note_lost(&self, failure: &StartFailed) {
        let mut state = lock(&self.state);
        state.failed += 1;
        state.reason = Some(failure.why.clone());
        note(&mut state, format!("lost: {}", failure.why));
        tracing::warn!(adapter = %self.setting.spec.name, why = %failure.why, "lost a remote plugin");
    }

    /// The last known description and capabilities. Among several remote instances, the newest version's.
    pub(super) fn about(&self) -> Option<(AdapterDescription, Capabilities)> {
        let newest = self.newest_remote().and_then(|instance| instance.about().cloned());
        newest.or_else(|| lock(&self.state).about.clone())
    }

    /// What the `Jobs` service offers, chosen as in [`Self::about`]. `None` if the plugin lacks the service.
    pub(super) fn jobs(&self) -> Option<JobSupport> {
        self.newest_remote().map_or_else(|| lock(&self.state).jobs, |instance| instance.jobs())
    }

    pub(super) fn transfers_files(&self) -> bool {
        self.jobs().is_some_and(|jobs| jobs.transfers_files)
    }

    fn newest_remote(&self) -> Option<Arc<Instance>> {
        if self.setting.spec.launch != Launch::Dialled {
            return None;
        }
        let up = self.live().into_iter().filter(|instance| !instance.is_gone());
        up.max_by_key(|instance| Version::of(&instance.hello.version))
    }

    /// Routes the calls of replica `slot` to `instance`.
    pub(super) fn publish(&self, slot: usize, instance: Option<&Arc<Instance>>) {
        if let Some(instance) = instance {
            let mut state = lock(&self.state);
            state.about = instance.about().cloned();
            state.jobs = instance.jobs();
            state.schema = Some(instance.hello.config_schema.clone());
            state.quarantine = None;
            let Hello { backend, version, .. } = &instance.hello;
            let up = format!("#{} is up: {backend} {version}, {}", instance.number, instance.place);
            // After a swap, the supervisor publishes the same instance again.
            if !state.history.contains(&up) {
                note(&mut state, up);
            }
        }
        self.live.send_modify(|live| live[slot] = instance.cloned());
    }

    /// Records a failure, rolling back during probation. Returns whether the plugin is now quarantined.
    pub(super) fn note_failure(&self, failure: &StartFailed) -> bool {
        let name = &self.setting.spec.name;
        let mut state = lock(&self.state);
        let now = Instant::now();
        let window = Duration::from_millis(self.timing.flap_window_ms);
        state.failed += 1;
        if !failure.is_outage {
            state.failures.push_back(now);
        }
        while state.failures.front().is_some_and(|first| now.duration_since(*first) > window) {
            state.failures.pop_front();
        }
        state.reason = Some(failure.why.clone());
        note(&mut state, format!("failed: {}", failure.why));
        tracing::warn!(adapter = %name, why = %failure.why, "plugin process failed");
        let on_probation = state.probation_until.take().is_some_and(|until| now < until);
        if on_probation && let Some(previous) = state.previous.take() {
            note(&mut state, format!("rolled back to {previous}"));
            tracing::warn!(adapter = %name, version = %previous, "rolled back the plugin");
            state.current = Some(previous);
            state.failures.clear();
            return false;
        }
        let flaps = state.failures.len() > usize::try_from(self.timing.flaps_max).unwrap_or(usize::MAX);
        if !failure.for_good && !flaps {
            return false;
        }
        let why = if failure.for_good {
            failure.why.clone()
        } else {
            let (count, seconds) = (state.failures.len(), window.as_secs());
            format!("it failed {count} times within {seconds} s, most recently because {}", failure.why)
        };
        tracing::error!(adapter = %name, %why, "the plugin is quarantined");
        note(&mut state, format!("quarantined: {why}"));
        state.quarantine = Some(why);
        drop(state);
        // Wake waiting callers.
        self.live.send_modify(|_| ());
        true
    }

    pub(super) fn end_quarantine(&self, why: &str) {
        let mut state = lock(&self.state);
        if state.quarantine.take().is_some() {
            state.failures.clear();
            note(&mut state, format!("the quarantine ended: {why}"));
        }
    }

    /// Ends the quarantine and the wait before a restart.
    pub(super) fn reset(&self) {
        self.end_quarantine("by its operator");
        self.reset.notify_waiters();
        // Leave a permit for a supervisor that is about to wait.
        self.reset.notify_one();
    }

    pub(super) fn on_probation(&self) -> bool {
        lock(&self.state).probation_until.is_some_and(|until| Instant::now() < until)
    }

    /// Picks the process for the next call, with a token that marks the call as in flight. `not` names a process to
    /// avoid because it just failed.
    ///
    /// # Errors
    /// `adapter_down`, with the reason why the plugin is not running.
    pub(super) async fn take(
        self: &Arc<Self>,
        not: Option<u64>,
    ) -> Result<(Arc<Instance>, TaskTrackerToken), AdapterError> {
        if self.stop.is_cancelled() {
            return Err(self.down("it was stopped"));
        }
        self.want();
        let deadline = tokio::time::Instant::now() + Duration::from_millis(self.timing.wait_ms);
        let mut live = self.live.subscribe();
        loop {
            {
                let _open = tokio::time::timeout_at(deadline, self.gate.read())
                    .await
                    .map_err(|_| self.down("it is being replaced"))?;
                let picked = self.pick(&live.borrow_and_update(), not);
                if let Some(instance) = picked {
                    let token = instance.calls.token();
                    return Ok((instance, token));
                }
            }
            if let Some(why) = lock(&self.state).quarantine.clone() {
                return Err(self.down(&format!("it is quarantined: {why}")));
            }
            if !matches!(tokio::time::timeout_at(deadline, live.changed()).await, Ok(Ok(()))) {
                let why = lock(&self.state).reason.clone().unwrap_or_else(|| "it is being started".to_owned());
                return Err(self.down(&why));
            }
        }
    }

    fn pick(&self, live: &[Option<Arc<Instance>>], not: Option<u64>) -> Option<Arc<Instance>> {
        let up: Vec<&Arc<Instance>> = live.iter().flatten().filter(|instance| !instance.is_gone()).collect();
        let better: Vec<&Arc<Instance>> =
            up.iter().copied().filter(|instance| instance.is_steady() && Some(instance.number) != not).collect();
        let mut from = if better.is_empty() { up } else { better };
        if self.setting.spec.launch == Launch::Dialled {
            // The newest healthy version of a remote plugin gets the calls; the others stand by.
            let ready = |instance: &&Arc<Instance>| instance.health().ready;
            if from.iter().any(&ready) {
                from.retain(|instance| ready(instance));
            }
            let newest = from.iter().map(|instance| Version::of(&instance.hello.version)).max();
            from.retain(|instance| {
                newest.as_ref().is_none_or(|newest| Version::of(&instance.hello.version) == *newest)
            });
            // A process keeps the inputs that it receives until the run is submitted, so such calls cannot take turns.
            if from.iter().any(|instance| instance.jobs().is_some_and(|jobs| jobs.transfers_files)) {
                return from.into_iter().min_by_key(|instance| instance.number).cloned();
            }
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        from.get(turn % from.len().max(1)).map(|instance| Arc::clone(instance))
    }

    /// The error for a plugin that does not respond.
    pub(super) fn down(&self, why: &str) -> AdapterError {
        AdapterError::passing(ReasonCode::AdapterDown, format!("plugin {}: {why}", self.setting.spec.name))
    }

    pub(super) fn live(&self) -> Vec<Arc<Instance>> {
        self.live.borrow().iter().flatten().cloned().collect()
    }

    /// The runner gateway, for a `by_runner` plugin.
    pub(super) fn runners(&self) -> Option<&GatewayLink> {
        self.setting.gateway.as_ref().filter(|_| self.about().is_some_and(|(_, can)| can.by_runner))
    }

    pub(super) fn is_worker(&self) -> bool {
        self.setting.workers.is_some()
    }

    pub(super) fn spec(&self) -> &PluginSpec {
        &self.setting.spec
    }
}

fn note(state: &mut State, line: String) {
    if state.history.len() == HISTORY_MAX {
        state.history.pop_front();
    }
    state.history.push_back(line);
}
