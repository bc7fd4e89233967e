//! The controller of one service: a sans-IO reconciliation loop, like that of a Kubernetes Deployment.
//!
//! Report the tasks and probes, call [`Controller::tick`], store [`Controller::state`], and only then perform
//! [`Controller::actions`]. The actions follow from the stored state and are idempotent, so a crash at any point neither
//! duplicates nor leaks a replica. Times are Unix milliseconds.

mod notices;
mod reconcile;
mod scaling;
mod spreading;
mod state;
#[cfg(test)]
mod tests;
mod traffic;

pub(crate) use notices::PLACING_MS;
pub(crate) use state::{Notice, Replica, Stage, State, Version};

use cpi::ids::TaskId;
use node_api::services::{ReplicaState, ServiceSpec, ServiceState};
use node_gateway::table::Verdict;
use scaling::Scaler;
use state::Failure;
use std::collections::BTreeMap;

/// A replica takes another's place only once it has passed probes that are this far apart.
const SETTLE_MS: u64 = 3_000;
/// While the service has traffic, it must also have served a request, or have waited this long for one.
const UNTRIED_MAX_MS: u64 = 30_000;
/// After a restart, peers must reconnect and thaw their runs before a failed probe means anything.
const RESTART_GRACE_MS: u64 = 60_000;
/// An unready replica is stopped after this long even without a replacement, which may need its capacity.
const UNREADY_MAX_MS: u64 = 280_000;
/// An interrupted replica is charged up to the last time that its work was acknowledged.
const ACKNOWLEDGE_EVERY_MS: u64 = 30_000;
const PROVEN_AFTER_MS: u64 = 300_000;
/// Versions that are kept for a rollback.
const VERSIONS_KEPT: usize = 10;

/// The state of a replica's task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Waiting,
    Staging,
    Running {
        run: u32,
        started_ms: u64,
        region: String,
        is_preempted: bool,
    },
    /// Its program has exited, or it is being cancelled.
    Ending,
    /// It was refused or ended for a cause that any version would meet, such as a spent budget.
    Denied(String),
    /// `failure` is absent if it was cancelled or reached its time limit.
    Ended {
        failure: Option<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Submit the replica's task under a key that depends only on this number, and call [`Controller::submitted`].
    Submit(u32),
    Cancel(TaskId),
}

/// What has been observed of a replica since the controller was created.
#[derive(Debug, Default)]
struct Health {
    phase: Option<Phase>,
    in_flight: u32,
    running_since: Option<u64>,
    /// The first and the last of the current series of passed probes.
    passed: Option<(u64, u64)>,
    failing_since: Option<u64>,
    probe_error: Option<String>,
    acknowledged_at: Option<u64>,
    verdict: Verdict,
    /// Since when the verdict has a fault.
    faulty_since: Option<u64>,
    is_fault_counted: bool,
}

pub(crate) struct Controller {
    state: State,
    health: BTreeMap<u32, Health>,
    scaler: Scaler,
    /// Failed probes count from this time.
    strict_from: u64,
    /// Since when each region has been connected.
    connected: BTreeMap<String, u64>,
    /// How many numbers the next version skips.
    skipped: u32,
    /// Whether one of its volumes is moving. It has no replicas meanwhile.
    pub awaits_volume: bool,
    /// Whether a restore holds it. It keeps its replicas, and starts no more.
    pub is_held: bool,
}

impl Controller {
    /// A service without replicas. Call [`Self::update`] before anything else.
    pub fn new() -> Self {
        Self {
            state: State::default(),
            health: BTreeMap::new(),
            scaler: Scaler::default(),
            strict_from: 0,
            connected: BTreeMap::new(),
            skipped: 0,
            awaits_volume: false,
            is_held: false,
        }
    }

    pub fn restore(now: u64, state: State) -> Self {
        let mut scaler = Scaler::default();
        scaler.want(now, state.wanted);
        Self { state, scaler, strict_from: now + RESTART_GRACE_MS, ..Self::new() }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    fn version(&self) -> &Version {
        &self.state.versions[&self.state.current]
    }

    pub fn spec(&self) -> &ServiceSpec {
        &self.version().spec
    }

    /// Makes the next version skip `count` numbers, which a restore has forgotten.
    pub fn skip_versions(&mut self, count: u32) {
        self.skipped = count;
    }

    /// Changes the settings. With `is_new` they are those of a new version; otherwise the replicas stay.
    pub fn update(&mut self, now: u64, spec: ServiceSpec, max_runtime_ms: u64, is_new: bool) {
        self.scale(spec.min_replicas, spec.max_replicas);
        if std::mem::take(&mut self.state.is_expired) || spec.max_duration_s.is_none() {
            self.state.began_ms = None;
        }

        let last = self.state.versions.keys().next_back().copied().unwrap_or(0);
        let number = if is_new { last + 1 + std::mem::take(&mut self.skipped) } else { self.state.current };
        let version = self.state.versions.entry(number).or_default();
        (version.spec, version.max_runtime_ms) = (spec, max_runtime_ms);
        self.select(now, number);
    }

    /// Makes a kept version the current one, and gives it a new chance if it was broken.
    pub fn select(&mut self, now: u64, number: u32) {
        let Some(version) = self.state.versions.get_mut(&number) else { return };
        version.broken = None;
        // Try it even without load, so that a broken version is noticed now.
        if !version.has_served {
            self.scaler.want(now, 1);
        }
        self.switch_to(number);
        self.state.last_failure = None;
        let fallback = self.previous();
        let State { versions, replicas, .. } = &mut self.state;
        let mut excess = versions.len().saturating_sub(VERSIONS_KEPT);
        versions.retain(|old, _| {
            let is_used = *old == number || Some(*old) == fallback || replicas.values().any(|it| it.version == *old);
            let is_dropped = excess > 0 && !is_used;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
    }

    fn switch_to(&mut self, number: u32) {
        let turn = self.state.versions.values().map(|version| version.turn).max().unwrap_or(0) + 1;
        if let Some(version) = self.state.versions.get_mut(&number) {
            version.turn = turn;
        }
        (self.state.current, self.state.failures, self.state.denials) = (number, 0, 0);
    }

    /// The version that served before the current one, unless it is broken.
    pub fn previous(&self) -> Option<u32> {
        let others = self.state.versions.iter().filter(|(number, _)| **number != self.state.current);
        let sound = others.filter(|(_, version)| version.has_served && version.broken.is_none());
        sound.max_by_key(|(_, version)| version.turn).map(|(number, _)| *number)
    }

    pub fn scale(&mut self, min_replicas: u32, max_replicas: u32) {
        (self.state.min_replicas, self.state.max_replicas) = (min_replicas, max_replicas);
    }

    /// When it reaches its `max_duration`.
    pub fn stops_at_ms(&self) -> Option<u64> {
        Some(self.state.began_ms? + self.spec().max_duration_s? * 1000)
    }

    /// Drains and stops all replicas. Remove the service once it has none.
    pub fn down(&mut self) {
        self.state.is_down = true;
    }

    /// Records the outcome of [`Action::Submit`]. Do not call it if the outcome is unknown.
    pub fn submitted(&mut self, now: u64, number: u32, outcome: Result<TaskId, String>) {
        match (outcome, self.state.replicas.get_mut(&number)) {
            (Ok(task), Some(replica)) => replica.task = Some(task),
            (Ok(_), None) => {}
            (Err(cause), _) => self.observe(now, number, Phase::Denied(cause), 0),
        }
    }

    /// Reports a replica's task, and how many requests it is serving.
    pub fn observe(&mut self, now: u64, number: u32, phase: Phase, in_flight: u32) {
        if matches!(phase, Phase::Denied(_)) && self.fail_move(number) {
            return self.observe(now, number, Phase::Ended { failure: None }, 0);
        }
        let Some(replica) = self.state.replicas.get_mut(&number) else { return };
        let health = self.health.entry(number).or_default();
        match &phase {
            Phase::Denied(cause) => {
                self.state.denials = self.state.denials.saturating_add(1);
                self.state.last_failure = Some(Failure { at_ms: now, task: replica.task, cause: cause.clone() });
                return self.observe(now, number, Phase::Ended { failure: None }, 0);
            }
            Phase::Ended { failure } => {
                if let Some(cause) = failure {
                    self.fail(now, number, cause.clone());
                }
                self.state.replicas.remove(&number);
                self.health.remove(&number);
                return;
            }
            Phase::Running { run, is_preempted, .. } if replica.run.is_none_or(|own| own == *run) => {
                replica.run = Some(*run);
                replica.is_preempted |= *is_preempted;
                health.running_since.get_or_insert(now);
            }
            Phase::Ending => {}
            // Its run was interrupted. Another replica is started in its place, or has been already.
            _ if replica.run.is_some() => replica.stage = Stage::Stopping,
            _ => {}
        }
        (health.phase, health.in_flight) = (Some(phase), in_flight);
    }

    /// The replicas that are to be probed now.
    pub fn due_probes(&self, now: u64) -> Vec<u32> {
        let interval_ms = self.spec().probe.interval_s * 1000;
        let is_due = |number: &u32| {
            let Some(health) = self.health.get(number) else { return false };
            let is_fresh = |(first, last): (u64, u64)| last >= first + SETTLE_MS && now < last + interval_ms;
            matches!(health.phase, Some(Phase::Running { .. })) && !health.passed.is_some_and(is_fresh)
        };
        let active = self.state.replicas.iter().filter(|(_, replica)| replica.stage == Stage::Active);
        active.map(|(number, _)| *number).filter(is_due).collect()
    }

    pub fn probed(&mut self, now: u64, number: u32, outcome: Result<(), String>) {
        let (Some(replica), Some(health)) = (self.state.replicas.get_mut(&number), self.health.get_mut(&number)) else {
            return;
        };
        health.probe_error = outcome.err();
        if health.probe_error.is_some() {
            health.passed = None;
            health.failing_since.get_or_insert(now);
            return;
        }
        let first = health.passed.map_or(now, |(first, _)| first);
        (health.passed, health.failing_since) = (Some((first, now)), None);
        replica.was_ready = true;
        if let Some(version) = self.state.versions.get_mut(&replica.version) {
            version.has_served = true;
            if let Some(Phase::Running { region, .. }) = &health.phase {
                version.regions.insert(region.clone());
            }
            version.is_proven |= now >= first + PROVEN_AFTER_MS && health.faulty_since.is_none();
        }
    }

    /// Whether the work of a replica that was just probed is to be acknowledged now. The call counts from its start, so
    /// that probes do not repeat a slow one. If it fails, call [`Self::acknowledgement_failed`].
    pub fn acknowledges(&mut self, now: u64, number: u32) -> bool {
        let Some(health) = self.health.get_mut(&number) else { return false };
        let is_due =
            health.passed.is_some() && health.acknowledged_at.is_none_or(|at| now >= at + ACKNOWLEDGE_EVERY_MS);
        if is_due {
            health.acknowledged_at = Some(now);
        }
        is_due
    }

    /// Makes the acknowledgement due again at the next probe that passes.
    pub fn acknowledgement_failed(&mut self, number: u32) {
        if let Some(health) = self.health.get_mut(&number) {
            health.acknowledged_at = None;
        }
    }

    /// Counts a failure against the current version, unless the replica was being removed anyway.
    fn fail(&mut self, now: u64, number: u32, cause: String) {
        if self.fail_move(number) {
            return;
        }
        let Some(replica) = self.state.replicas.get(&number) else { return };
        if replica.version == self.state.current && replica.stage == Stage::Active && !replica.is_preempted {
            self.state.failures = self.state.failures.saturating_add(1);
            self.state.last_failure = Some(Failure { at_ms: now, task: replica.task, cause });
        }
    }

    fn phase(&self, number: u32) -> Option<&Phase> {
        self.health.get(&number)?.phase.as_ref()
    }

    fn unready_after_ms(&self) -> u64 {
        self.spec().probe.unready_after_s * 1000
    }

    /// For how long all probes of a replica have failed, or the gateway has kept it out.
    fn failing_ms(&self, now: u64, number: u32) -> u64 {
        let Some(health) = self.health.get(&number) else { return 0 };
        let probes_since = health.failing_since.map(|since| since.max(self.strict_from));
        probes_since.into_iter().chain(health.faulty_since).min().map_or(0, |since| now.saturating_sub(since))
    }

    /// Why its last probe failed, or why the gateway keeps it out.
    pub fn problem(&self, number: u32) -> Option<&str> {
        let health = self.health.get(&number)?;
        health.probe_error.as_deref().or(health.verdict.fault.as_deref())
    }

    pub fn replica_state(&self, now: u64, number: u32) -> ReplicaState {
        let Some(replica) = self.state.replicas.get(&number) else { return ReplicaState::Stopping };
        let is_lost = replica.is_preempted || self.failing_ms(now, number) >= self.unready_after_ms();
        match (replica.stage, self.phase(number)) {
            (Stage::Stopping, _) | (_, Some(Phase::Ending)) => ReplicaState::Stopping,
            (Stage::Draining { .. }, _) => ReplicaState::Draining,
            _ if replica.was_ready && is_lost => ReplicaState::Unready,
            _ if replica.was_ready => ReplicaState::Ready,
            (_, None | Some(Phase::Waiting)) => ReplicaState::Waiting,
            _ => ReplicaState::Starting,
        }
    }

    /// Its state for users. A replica whose last probe failed, as a frozen one's does, is not ready, although it is not
    /// replaced yet.
    pub fn shown_state(&self, now: u64, number: u32) -> ReplicaState {
        match self.replica_state(now, number) {
            ReplicaState::Ready if self.problem(number).is_some() => ReplicaState::Unready,
            state => state,
        }
    }

    /// The replicas that are in one of `states`.
    pub fn numbers(&self, now: u64, states: &[ReplicaState]) -> Vec<u32> {
        self.state
            .replicas
            .keys()
            .copied()
            .filter(|number| states.contains(&self.replica_state(now, *number)))
            .collect()
    }

    pub fn service_state(&self, now: u64) -> ServiceState {
        let State { replicas, current, wanted, .. } = &self.state;
        let mut ready = self.numbers(now, &[ReplicaState::Ready]);
        ready.retain(|number| self.problem(*number).is_none());
        if self.state.is_down {
            ServiceState::Stopping
        } else if self.version().broken.is_some() {
            ServiceState::Failed
        } else if self.awaits_volume && self.state.min_replicas > 0 && !self.state.is_expired {
            ServiceState::Starting
        } else if *wanted == 0 {
            ServiceState::Idle
        } else if ready.is_empty() {
            ServiceState::Starting
        } else if ready.iter().any(|number| replicas[number].version != *current) {
            ServiceState::Updating
        } else if ready.len() < *wanted as usize {
            ServiceState::Scaling
        } else {
            ServiceState::Ready
        }
    }

    /// What is to be done once the state is stored. Each is returned until its effect has been reported.
    pub fn actions(&self) -> Vec<Action> {
        let action = |(number, replica): (&u32, &Replica)| match replica.task {
            // Also if it is stopping: an earlier submission may have succeeded, and only a repetition finds its task.
            None => Some(Action::Submit(*number)),
            Some(task) => (replica.stage == Stage::Stopping).then_some(Action::Cancel(task)),
        };
        self.state.replicas.iter().filter_map(action).collect()
    }
}
