//! Cache of cluster objects, kept current by watches so that most calls need no request to the API server.

use crate::causes;
use crate::dra::{AllocationFacts, SliceFacts};
use crate::facts::{ClaimFacts, JobFacts, NodeFacts, PodFacts, QuotaFacts, source};
use crate::state_rules::StateRuleCache;
use adapter_contract::contract::{RunEnd, RunEvent, RunKey, RunState, RunStatus, Usage, without_program};
use adapter_rules::{ConvertError, Rules};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::{broadcast, watch};

/// Number of events by which a slow subscriber may lag.
const EVENTS_CAPACITY: usize = 65_536;
/// Number of failed starts whose nodes are remembered.
const REFUSALS_MAX: usize = 256;

/// Cached objects of one kind, with the progress of a relist.
#[derive(Debug)]
pub(super) struct Kind<T> {
    pub all: BTreeMap<String, T>,
    /// Names returned so far by the list in progress; `None` if there is none.
    listed: Option<BTreeSet<String>>,
}

impl<T> Default for Kind<T> {
    fn default() -> Self {
        Self { all: BTreeMap::new(), listed: None }
    }
}

/// A watch event. `Begin` and `Complete` enclose a full list.
pub(super) enum Change<T> {
    Begin,
    Is(String, Option<T>),
    Gone(String),
    Complete,
}

impl<T: PartialEq> Kind<T> {
    /// Applies `change` and returns the names of the objects that changed.
    fn apply(&mut self, change: Change<T>) -> Vec<String> {
        match change {
            Change::Begin => {
                self.listed = Some(BTreeSet::new());
                Vec::new()
            }
            Change::Is(name, Some(now)) => {
                if let Some(listed) = &mut self.listed {
                    listed.insert(name.clone());
                }
                if self.all.get(&name) == Some(&now) {
                    return Vec::new();
                }
                self.all.insert(name.clone(), now);
                vec![name]
            }
            Change::Is(name, None) | Change::Gone(name) => {
                if self.all.remove(&name).is_some() {
                    vec![name]
                } else {
                    Vec::new()
                }
            }
            Change::Complete => {
                let listed = self.listed.take().unwrap_or_default();
                let gone: Vec<String> = self.all.keys().filter(|name| !listed.contains(*name)).cloned().collect();
                self.all.retain(|name, _| listed.contains(name));
                gone
            }
        }
    }
}

/// A run's status, derived from its Job and pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub status: RunStatus,
    /// Why the run has not started.
    pub pending: Option<Reason>,
}

/// The cached cluster state. Lock it briefly, and never across an await.
pub(super) struct ClusterCache {
    /// This Causeway node's owner ID. If `None`, every run counts as its own.
    pub owner: Option<String>,
    pub jobs: Kind<JobFacts>,
    /// Causeway's pods in the namespace.
    pub pods: Kind<PodFacts>,
    /// All other unfinished pods.
    pub other_pods: Kind<PodFacts>,
    pub slices: Kind<SliceFacts>,
    pub allocations: Kind<AllocationFacts>,
    pub nodes: Kind<NodeFacts>,
    pub claims: Kind<ClaimFacts>,
    pub quotas: Kind<QuotaFacts>,
    /// Pod names by the UID of the owning Job.
    pods_of: BTreeMap<String, BTreeSet<String>>,
    /// Job names by run key.
    named: BTreeMap<RunKey, String>,
    /// UIDs of Jobs that were deleted, until the watch confirms the deletion.
    removed: BTreeSet<String>,
    /// Reported results by Job UID. A result never changes once reported.
    ended: BTreeMap<String, RunEnd>,
    /// Why a Job's pods cannot be created, by Job UID.
    created: BTreeMap<String, (String, String)>,
    /// UIDs of Jobs without an owner annotation whose status this node has queried.
    claimed: BTreeSet<String>,
    /// UIDs of Jobs that have had a pod while they were not suspended.
    admitted: BTreeSet<String>,
    /// Tasks, and the nodes that could not start one of their pods; the newest first.
    refusals: VecDeque<(TaskId, String)>,
    reported: BTreeMap<RunKey, RunState>,
    pub rules: Arc<Rules>,
    state_rules: RefCell<StateRuleCache>,
    events: broadcast::Sender<RunEvent>,
    /// Incremented when nodes, pods or claims change.
    pub changes: watch::Sender<u64>,
    /// Incremented only when nodes or their devices change.
    pub nodes_revision: u64,
}

impl ClusterCache {
    pub fn new(rules: Arc<Rules>) -> Self {
        Self {
            owner: None,
            jobs: Kind::default(),
            pods: Kind::default(),
            other_pods: Kind::default(),
            slices: Kind::default(),
            allocations: Kind::default(),
            admitted: BTreeSet::new(),
            nodes: Kind::default(),
            claims: Kind::default(),
            quotas: Kind::default(),
            pods_of: BTreeMap::new(),
            named: BTreeMap::new(),
            removed: BTreeSet::new(),
            ended: BTreeMap::new(),
            created: BTreeMap::new(),
            claimed: BTreeSet::new(),
            refusals: VecDeque::new(),
            reported: BTreeMap::new(),
            rules,
            state_rules: RefCell::default(),
            events: broadcast::channel(EVENTS_CAPACITY).0,
            changes: watch::channel(0).0,
            nodes_revision: 0,
        }
    }

    pub fn subscribe(&self) -> broadcast::Receiver<RunEvent> {
        self.events.subscribe()
    }

    fn notify_changed(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    pub fn node(&mut self, change: Change<NodeFacts>) {
        if self.nodes.apply(change).is_empty() {
            return;
        }
        self.nodes_revision += 1;
        self.notify_changed();

        let stranded = self.jobs.all.iter().filter(|(_, job)| self.stranded_pod(job).is_some());
        let stranded: Vec<_> = stranded.map(|(name, job)| (job.uid.clone(), name.clone())).collect();
        for (uid, name) in stranded {
            self.broadcast_if_changed(&uid, &name);
        }
    }

    pub fn slice(&mut self, change: Change<SliceFacts>) {
        if !self.slices.apply(change).is_empty() {
            self.nodes_revision += 1;
            self.notify_changed();
        }
    }

    pub fn allocation(&mut self, change: Change<AllocationFacts>) {
        if !self.allocations.apply(change).is_empty() {
            self.notify_changed();
        }
    }

    pub fn other_pod(&mut self, change: Change<PodFacts>) {
        if !self.other_pods.apply(change).is_empty() {
            self.notify_changed();
        }
    }

    pub fn claim(&mut self, change: Change<ClaimFacts>) {
        if !self.claims.apply(change).is_empty() {
            self.notify_changed();
        }
    }

    pub fn quota(&mut self, change: Change<QuotaFacts>) {
        self.quotas.apply(change);
    }

    /// Whether another Causeway node created the Job.
    pub fn is_others(&self, job: &JobFacts) -> bool {
        self.owner.is_some() && job.owner.is_some() && self.owner != job.owner
    }

    /// Records a status query. A node queries only its own runs, so this claims a Job that has no owner.
    pub fn claim_unowned(&mut self, key: &RunKey) {
        let job = self.named.get(key).and_then(|name| self.jobs.all.get(name));
        if let Some(job) = job.filter(|job| job.owner.is_none()) {
            self.claimed.insert(job.uid.clone());
        }
    }

    /// Whether this node owns the Job, either by annotation or by having queried a Job that has no owner.
    pub fn is_own(&self, job: &JobFacts) -> bool {
        self.owner.is_none() || self.owner == job.owner || self.claimed.contains(&job.uid)
    }

    pub fn job(&mut self, change: Change<JobFacts>) {
        let change = match change {
            Change::Is(name, Some(job)) if self.is_others(&job) => Change::Is(name, None),
            other => other,
        };
        if let Change::Is(_, Some(job)) = &change
            && self.removed.contains(&job.uid)
        {
            return;
        }
        let complete = matches!(change, Change::Complete);
        for name in self.jobs.apply(change) {
            self.index(&name);
        }
        if complete {
            self.removed.clear();
        }
    }

    /// Handles a Job's deletion. A newer Job with the same name is kept.
    pub fn job_gone(&mut self, name: &str, uid: &str) {
        self.removed.remove(uid);
        if self.jobs.all.get(name).is_some_and(|job| job.uid == uid) {
            self.jobs.apply(Change::Gone(name.to_owned()));
            self.index(name);
        }
    }

    /// Applies a Job from an API response, unless the watch has already delivered the same or a newer state.
    pub fn apply_response(&mut self, name: &str, job: JobFacts) {
        if self
            .jobs
            .all
            .get(name)
            .is_none_or(|known| known.uid != job.uid || (known.stop.is_none() && job.stop.is_some()))
        {
            self.job(Change::Is(name.to_owned(), Some(job)));
        }
    }

    /// Drops a deleted Job and ignores late watch events for it.
    pub fn forget(&mut self, name: &str) {
        if let Some(job) = self.jobs.all.remove(name) {
            self.removed.insert(job.uid);
            self.index(name);
        }
    }

    fn index(&mut self, name: &str) {
        match self.jobs.all.get(name) {
            Some(job) => {
                let (key, uid) = (job.key, job.uid.clone());
                self.named.insert(key, name.to_owned());
                self.broadcast_if_changed(&uid, name);
            }
            None => {
                if let Some(key) = self.named.iter().find(|(_, named)| *named == name).map(|(key, _)| *key) {
                    self.named.remove(&key);
                    self.reported.remove(&key);
                }
                let known: BTreeSet<&String> = self.jobs.all.values().map(|job| &job.uid).collect();
                self.ended.retain(|uid, _| known.contains(uid));
                self.created.retain(|uid, _| known.contains(uid));
                self.claimed.retain(|uid| known.contains(uid));
                self.admitted.retain(|uid| known.contains(uid));
            }
        }
    }

    pub fn pod(&mut self, mut change: Change<PodFacts>) {
        if let Change::Is(name, Some(pod)) = &mut change
            && let Some(before) = self.pods.all.get(name)
        {
            pod.container.keep_pull_error(&before.container);
        }

        // Note the Job of a deleted pod first, so that its state is recomputed too.
        let before = match &change {
            Change::Gone(name) | Change::Is(name, None) => self.pods.all.get(name).and_then(|pod| pod.job.clone()),
            _ => None,
        };
        let complete = matches!(change, Change::Complete);
        let changed = self.pods.apply(change);
        if changed.is_empty() {
            return;
        }
        let mut jobs: BTreeSet<String> = before.into_iter().collect();
        for name in &changed {
            match self.pods.all.get(name) {
                Some(pod) => {
                    if let Some(job) = &pod.job {
                        self.pods_of.entry(job.clone()).or_default().insert(name.clone());
                        jobs.insert(job.clone());
                    }
                }
                None => self.pods_of.retain(|job, names| {
                    if names.remove(name) {
                        jobs.insert(job.clone());
                    }
                    !names.is_empty()
                }),
            }
        }
        if complete {
            jobs.extend(self.jobs.all.values().map(|job| job.uid.clone()));
        }
        for uid in jobs {
            let name = self.jobs.all.iter().find(|(_, job)| job.uid == uid).map(|(name, _)| name.clone());
            if let Some(name) = name {
                self.broadcast_if_changed(&uid, &name);
            }
        }
        self.notify_changed();
    }

    /// Records why a Job's pods cannot be created.
    pub fn not_created(&mut self, name: &str, uid: &str, why: (String, String)) {
        self.created.insert(uid.to_owned(), why);
        self.broadcast_if_changed(uid, name);
    }

    /// Broadcasts the run's state if it has changed.
    fn broadcast_if_changed(&mut self, uid: &str, name: &str) {
        let Some(job) = self.jobs.all.get(name) else { return };
        if !job.suspended && self.pods_of.contains_key(uid) {
            self.admitted.insert(uid.to_owned());
        }
        // The controller retries after a refusal, so that refusal is history once the pods exist.
        if self.has_all_pods(job) {
            self.created.remove(uid);
        }
        let Some(run) = self.run_named(name) else { return };
        let RunStatus { key, state } = run.status;

        // No runner has reported from such a node, so the Causeway node cannot ask to avoid it.
        let reason = if let RunState::Ended(end) = &state { &end.reason } else { &run.pending };
        if reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::HoldLost)
            && job.stop.is_none()
            && !self.ended.contains_key(uid)
            && let Some(node) = self.pod_of(job).and_then(|pod| pod.node.clone())
        {
            let refusal = (key.task, node);
            self.refusals.retain(|known| *known != refusal);
            self.refusals.push_front(refusal);
            self.refusals.truncate(REFUSALS_MAX);
        }

        if let RunState::Ended(end) = &state {
            self.ended.entry(uid.to_owned()).or_insert_with(|| end.clone());
        }
        if self.reported.get(&key) != Some(&state) {
            self.reported.insert(key, state.clone());
            let _ = self.events.send(RunEvent { key, state });
        }
    }

    fn all_pods<'a>(&'a self, job: &JobFacts) -> impl Iterator<Item = &'a PodFacts> + use<'a> {
        self.pods_of.get(&job.uid).into_iter().flatten().filter_map(|name| self.pods.all.get(name))
    }

    /// The pod that represents a Job: the newest, preferring pods that have not finished. For a gang, it is one that
    /// the cluster ended, or else the one that the others wait for, or else the first that failed.
    pub fn pod_of(&self, job: &JobFacts) -> Option<&PodFacts> {
        if job.ranks <= 1 {
            return self.all_pods(job).max_by_key(|pod| (!pod.finished(), pod.created_ms));
        }

        let ended_by_cluster = self.all_pods(job).filter(|pod| pod.was_ended_by_cluster());
        if let Some(first) = ended_by_cluster.min_by_key(|pod| pod.container.finished_ms) {
            return Some(first);
        }

        // An exit code may be a symptom, whose cause shows only when the last pod has ended.
        let first_failed = self.first_failed_pod(job).filter(|_| !self.all_pods(job).any(PodFacts::live));

        // One rank's success says nothing about the others, whose pods may be gone.
        let have_all_succeeded = self.all_pods(job).filter(|pod| pod.phase == "Succeeded").count() >= job.ranks;
        let others = self.all_pods(job).filter(|pod| have_all_succeeded || pod.phase != "Succeeded");
        first_failed.or(others.max_by_key(|pod| {
            let has_error = pod.container.waiting.as_ref().is_some_and(|(_, message)| !message.is_empty());
            (pod.live(), has_error, pod.node.is_none(), pod.phase == "Pending", pod.container.running)
        }))
    }

    fn first_failed_pod(&self, job: &JobFacts) -> Option<&PodFacts> {
        let failed = self.all_pods(job).filter(|pod| pod.phase == "Failed" && !pod.deleting);
        failed.min_by_key(|pod| pod.container.finished_ms)
    }

    /// A pod that is being deleted before it has succeeded, preferably one that the cluster has evicted.
    pub fn deleted_pod(&self, job: &JobFacts) -> Option<&PodFacts> {
        let deleted = self.all_pods(job).filter(|pod| pod.deleting && pod.phase != "Succeeded");
        let pod = deleted.max_by_key(|pod| pod.disruption.is_some())?;

        // After one pod has failed, the Job controller deletes the others.
        (pod.disruption.is_some() || self.first_failed_pod(job).is_none()).then_some(pod)
    }

    /// A pod that waits for a dead kubelet to start or to end it. A running pod may outlive its kubelet, so it counts
    /// only once it is being deleted.
    fn stranded_pod(&self, job: &JobFacts) -> Option<&PodFacts> {
        self.all_pods(job).find(|pod| {
            let needs_kubelet = pod.phase == "Pending" || (pod.deleting && !pod.finished());
            let node = pod.node.as_ref().and_then(|name| self.nodes.all.get(name));
            needs_kubelet && node.is_some_and(|node| !node.ready)
        })
    }

    fn job_of(&self, key: &RunKey) -> Option<&JobFacts> {
        self.jobs.all.get(self.named.get(key)?)
    }

    /// Whether the run has ended, and so have all its pods.
    pub fn is_over(&self, key: &RunKey) -> bool {
        self.job_of(key).is_some_and(|job| self.ended.contains_key(&job.uid) && !self.all_pods(job).any(PodFacts::live))
    }

    /// The digests of the images that a run's pods have pulled, by rank.
    pub fn image_digests(&self, key: &RunKey) -> Vec<String> {
        let pods = self.job_of(key).into_iter().flat_map(|job| self.all_pods(job));
        let by_rank: BTreeMap<_, _> = pods.filter_map(|pod| Some((pod.rank, pod.image_digest.clone()?))).collect();
        by_rank.into_values().collect()
    }

    /// The nodes that could not start a pod of this task, the latest first.
    pub fn refusing_nodes(&self, task: TaskId) -> Vec<String> {
        self.refusals.iter().filter(|(of, _)| *of == task).map(|(_, node)| node.clone()).collect()
    }

    pub fn has_all_pods(&self, job: &JobFacts) -> bool {
        self.pods_of.get(&job.uid).is_some_and(|pods| pods.len() >= job.ranks)
    }

    /// Whether the Job was suspended after it had started, which is how Kueue evicts.
    pub fn is_evicted(&self, job: &JobFacts) -> bool {
        job.suspended && self.admitted.contains(&job.uid)
    }

    pub fn name_of(&self, key: &RunKey) -> Option<&String> {
        self.named.get(key)
    }

    pub fn run(&self, key: &RunKey) -> Option<Run> {
        self.run_named(self.named.get(key)?)
    }

    /// The runs known to belong to this node. Runs without an owner are left out; each node looks those up by key.
    pub fn own_runs(&self) -> Vec<RunStatus> {
        let own = self.jobs.all.iter().filter(|(_, job)| self.owner.is_none() || job.owner == self.owner);
        own.filter_map(|(name, _)| self.run_named(name)).map(|run| run.status).collect()
    }

    pub fn run_named(&self, name: &str) -> Option<Run> {
        let job = self.jobs.all.get(name)?;
        let pod = self.pod_of(job);
        if let Some(end) = self.ended.get(&job.uid).cloned().or_else(|| self.end_without_exit_status(job, pod)) {
            let status = RunStatus { key: job.key, state: RunState::Ended(end) };
            return Some(Run { status, pending: None });
        }
        let converted = self.state_rules.borrow_mut().state(&self.rules, &source(job, pod, self.created.get(&job.uid)));
        Some(run_of(job, pod, converted))
    }

    /// The end of a run that has exceeded its storage, or whose node is dead.
    fn end_without_exit_status(&self, job: &JobFacts, pod: Option<&PodFacts>) -> Option<RunEnd> {
        if let Some(reason) = self.all_pods(job).find_map(causes::exceeded_storage) {
            return Some(RunEnd { usage: usage(pod), ..without_program(reason) });
        }

        let detail = format!("{} is lost: the node is not ready", self.stranded_pod(job)?.place());
        let is_cancelled = job.stop.as_ref().is_some_and(|(code, _)| code == ReasonCode::Cancelled.code());
        let code = if is_cancelled { ReasonCode::Cancelled } else { ReasonCode::RunLost };
        Some(without_program(Reason::new(code, detail)))
    }
}

/// Builds a run from the output of the `state` rule.
fn run_of(job: &JobFacts, pod: Option<&PodFacts>, converted: Result<Value, ConvertError>) -> Run {
    let key = job.key;
    let converted = match converted {
        Ok(converted) => converted,
        Err(error) => {
            // Report the run as starting, with an error that names the missing rule.
            let pending = Some(Reason::new(ReasonCode::Internal, error.to_string()));
            return Run { status: RunStatus { key, state: RunState::Starting }, pending };
        }
    };
    let reason = |of: &Value| {
        let code: ReasonCode = serde_json::from_value(of.get("code")?.clone()).unwrap_or(ReasonCode::Internal);
        let reason = Reason::new(code, of["detail"].as_str().unwrap_or_default());

        // The reason of a stop was corrected before it was recorded.
        let is_recorded = job.stop.as_ref().is_some_and(|(stop, _)| stop == code.code());
        Some(match pod {
            Some(pod) if !is_recorded => causes::correct(reason, pod),
            _ => reason,
        })
    };
    let number = |of: &Value| of.as_i64().and_then(|number| i32::try_from(number).ok());
    let state = match converted["state"].as_str() {
        Some("running") => RunState::Running,
        Some("ended") => RunState::Ended(RunEnd {
            exit_code: number(&converted["exit_code"]),
            signal: number(&converted["signal"]),
            reason: reason(&converted["reason"]),
            usage: usage(pod),
            outputs: Vec::new(),
        }),
        _ => RunState::Starting,
    };
    Run { status: RunStatus { key, state }, pending: reason(&converted["pending"]) }
}

/// Kubernetes reports times in whole seconds, and reports neither CPU time nor peak memory.
fn usage(pod: Option<&PodFacts>) -> Usage {
    let times = pod.and_then(|pod| Some((pod.container.started_ms?, pod.container.finished_ms?)));
    let wall_ms = times.map_or(0, |(from, to)| u64::try_from(to - from).unwrap_or(0));
    Usage { wall_ms, cpu_ms: 0, memory_peak_bytes: 0 }
}
