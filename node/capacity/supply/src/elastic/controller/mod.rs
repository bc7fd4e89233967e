//! The sans-IO controller of one elastic pool: a level-triggered reconciler.
//!
//! Each step compares the stored [`Pool`] with an observation, changes the pool, and returns actions. The driver must
//! store the pool before it performs them. Every action follows from the stored state and is idempotent, so a crash
//! between any two points only repeats work. The timers are in memory: after a restart they begin again.
//!
//! ```text
//! Booting --takes work--> Joined <--is used again--> Draining --closed and unused--> Releasing --deleted--> (no row)
//!    +------------------ fails, or does not join in time -------------------------------^
//! ```

use super::state::{Failure, Machine, Phase, Pool};
use cpi::ids::TaskId;
use rand::{Rng, RngExt as _};
use std::collections::BTreeMap;

/// A pool that has not existed for this long was retired, and is turned off.
const GONE_MS: u64 = 5_000;

/// The state of an operation on a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    NotBegun,
    Working,
    Done,
    Failed(String),
}

/// A machine's worker. `is_open` and `is_used` are of one moment, which is later than that of `is_drained`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WorkerFacts {
    pub is_connected: bool,
    pub is_drained: bool,
    /// Whether the negotiator gives it work.
    pub is_open: bool,
    pub is_used: bool,
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MachineFacts {
    /// The provisioning of a booting machine, or the release of one that is being released.
    pub operation: Progress,
    pub worker: Option<WorkerFacts>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    pub now_ms: u64,
    /// The machines that waiting tasks need besides those that boot.
    pub new_machines: u32,
    pub waiting_tasks: u32,
    /// The unused machines to keep for runs whose machine is offline.
    pub spare_machines: u32,
    /// The pool of workers no longer exists.
    pub is_gone: bool,
    pub machines: BTreeMap<String, MachineFacts>,
}

/// What the driver does to a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Provision,
    Drain,
    Uncordon,
    RemoveWorker,
    Release,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Requested,
    Joined,
    NotProvisioned,
    NotJoined,
    Released,
}

/// The result of a step. Each entry names its machine.
#[derive(Debug, Default)]
pub(super) struct Step {
    pub actions: Vec<(String, Action)>,
    /// Each with its cause, if it is a failure.
    pub events: Vec<(String, Event, String)>,
}

/// Since when a machine has been in its phase, unused, and closed to work.
#[derive(Debug, Clone, Copy)]
struct Timers {
    phase: u64,
    unused: u64,
    closed: u64,
    /// Whether this controller requested it, so that its time to join includes no outage of the node.
    is_timed: bool,
}

impl Timers {
    fn new(now_ms: u64, is_timed: bool) -> Self {
        Self { phase: now_ms, unused: now_ms, closed: now_ms, is_timed }
    }
}

#[derive(Debug, Default)]
pub(super) struct Controller {
    timers: BTreeMap<String, Timers>,
    gone_since: Option<u64>,
    /// When the lead time was last updated.
    learned_ms: u64,
}

impl Controller {
    pub fn step(&mut self, pool: &mut Pool, seen: &Observation, rng: &mut impl Rng) -> Step {
        let (mut step, now_ms) = (Step::default(), seen.now_ms);
        self.timers.retain(|name, _| pool.machines.contains_key(name));
        self.gone_since = seen.is_gone.then(|| self.gone_since.unwrap_or(now_ms));
        pool.is_ending |= self.gone_since.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= GONE_MS);
        for (name, facts) in &seen.machines {
            self.advance(pool, (name, facts), now_ms, &mut step);
        }
        let wanted = seen.new_machines.max(self.drain_idle(pool, seen, &mut step) as u32);
        let headroom = if seen.is_gone { 0 } else { pool.headroom(now_ms) };
        for _ in 0..wanted.min(headroom) {
            let id = TaskId(rng.random());
            let name = worker_name(id);
            let (adapter, phase) = (pool.template.adapter.clone(), Phase::Booting { secret: rng.random() });
            pool.machines
                .insert(name.clone(), Machine { id, adapter, revision: pool.revision, requested_ms: now_ms, phase });
            self.timers.insert(name.clone(), Timers::new(now_ms, true));
            step.events.push((name.clone(), Event::Requested, String::new()));
            step.actions.push((name, Action::Provision));
        }
        step
    }

    /// Moves one machine on.
    fn advance(&mut self, pool: &mut Pool, (name, facts): (&String, &MachineFacts), now_ms: u64, step: &mut Step) {
        let Some(machine) = pool.machines.get(name).cloned() else { return };
        let timers = self.timers.entry(name.clone()).or_insert_with(|| Timers::new(now_ms, false));
        let worker = facts.worker.as_ref();
        let (is_open, is_used) = worker.map_or((false, false), |worker| (worker.is_open, worker.is_used));
        if is_used {
            timers.unused = now_ms;
        }
        if is_open {
            timers.closed = now_ms;
        }
        let age_ms = now_ms.saturating_sub(timers.phase);
        let mut act = |action: Action| step.actions.push((name.clone(), action));
        let mut event = None;
        // The worker of a booting machine can open at any moment, so it too must be drained first.
        let give_up = if worker.is_some() { Phase::Draining } else { Phase::Releasing };
        let mut next = machine.phase;
        match (machine.phase, &facts.operation) {
            (Phase::Booting { .. }, _) if is_open || is_used => {
                (next, event, timers.unused) = (Phase::Joined, Some((Event::Joined, String::new())), now_ms);
            }
            (Phase::Booting { .. }, _) if machine.revision != pool.revision || pool.is_ending => next = give_up,
            (Phase::Booting { .. }, Progress::Failed(cause)) if worker.is_none() => {
                (next, event) = (Phase::Releasing, Some((Event::NotProvisioned, cause.clone())));
            }
            (Phase::Booting { .. }, _) if age_ms >= pool.join_timeout_ms => {
                (next, event) = (give_up, Some((Event::NotJoined, why_not_joined(facts))));
            }
            (Phase::Booting { .. }, Progress::NotBegun) if worker.is_none() => act(Action::Provision),
            (Phase::Booting { .. }, _) => {}
            (Phase::Joined | Phase::Draining, _) if worker.is_none() => next = Phase::Releasing,
            (Phase::Joined, _) => {}
            (Phase::Draining, _) => match (is_used, worker.is_some_and(|worker| worker.is_drained)) {
                (true, true) => act(Action::Uncordon),
                (true, false) => next = Phase::Joined,
                (false, true) if !is_open => next = Phase::Releasing,
                (false, _) => act(Action::Drain),
            },
            (Phase::Releasing, _) if worker.is_some() => act(Action::RemoveWorker),
            (Phase::Releasing, Progress::NotBegun) => act(Action::Release),
            (Phase::Releasing, Progress::Done) => {
                pool.machines.remove(name);
                step.events.push((name.clone(), Event::Released, String::new()));
                return;
            }
            // A release cannot fail: its operation repeats it.
            (Phase::Releasing, _) => {}
        }
        if next != machine.phase {
            timers.phase = now_ms;
            pool.machines.insert(name.clone(), Machine { phase: next, ..machine.clone() });
        }
        let Some((event, cause)) = event else { return };
        // Machines that were requested together are one attempt.
        let is_new_attempt = pool.failure.as_ref().is_none_or(|failure| machine.requested_ms > failure.at_ms);
        match event {
            Event::Joined => {
                // One sample for each attempt, and a bounded one, so that an outage of the platform has little effect.
                if timers.is_timed && machine.requested_ms >= self.learned_ms {
                    let average = |lead_ms: u64| (3 * lead_ms + age_ms.min(2 * lead_ms)) / 4;
                    (pool.lead_ms, self.learned_ms) = (Some(pool.lead_ms.map_or(age_ms, average)), now_ms);
                }
                if is_new_attempt && !pool.machines.values().any(Machine::is_booting) {
                    pool.failure = None;
                }
            }
            Event::NotProvisioned | Event::NotJoined if is_new_attempt => {
                let count = pool.failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
                pool.failure = Some(Failure { count, at_ms: now_ms, cause: cause.clone() });
            }
            _ => {}
        }
        step.events.push((name.clone(), event, cause));
    }

    /// Drains the machines that are no longer needed. Returns how many are missing from the minimum.
    fn drain_idle(&mut self, pool: &mut Pool, seen: &Observation, step: &mut Step) -> usize {
        let (now_ms, revision) = (seen.now_ms, pool.revision);
        // A machine that reboots or is out of service counts for as long as a new one may take to join.
        let counts = |machine: &Machine, timers: &Timers| match machine.phase {
            Phase::Booting { .. } => true,
            Phase::Joined => {
                machine.revision == revision && now_ms.saturating_sub(timers.closed) < pool.join_timeout_ms
            }
            Phase::Draining | Phase::Releasing => false,
        };
        let (mut counted, mut busy, mut unused) = (0_usize, 0_usize, Vec::new());
        for (name, machine) in &pool.machines {
            let Some(timers) = self.timers.get(name) else { continue };
            counted += usize::from(counts(machine, timers));
            let worker = seen.machines.get(name).and_then(|facts| facts.worker.as_ref());
            busy += usize::from(counts(machine, timers) && worker.is_some_and(|worker| worker.is_used));
            if let Some(worker) = worker.filter(|worker| machine.phase == Phase::Joined && !worker.is_used) {
                unused.push((counts(machine, timers), worker.is_open, timers.unused, name.clone()));
            }
        }
        let min = if pool.is_ending { 0 } else { (pool.min as usize).max(busy + seen.spare_machines as usize) };
        // First those that do not count or take no work, then those that have been idle longest.
        unused.sort();
        let mut staying = pool.machines.values().filter(|it| it.is_booting() || it.phase == Phase::Joined).count();
        // The first machines of a gang wait for its last.
        let is_gathering = seen.waiting_tasks > 0 && pool.machines.values().any(Machine::is_booting);
        for (is_counted, _, since_ms, name) in unused {
            let Some(machine) = pool.machines.get_mut(&name) else { continue };
            let is_unwanted = pool.is_ending || machine.revision != revision || staying > pool.max as usize;
            let is_expired = !is_gathering && now_ms.saturating_sub(since_ms) >= pool.idle_ms;
            if is_unwanted || (is_expired && (!is_counted || counted > min)) {
                machine.phase = Phase::Draining;
                (counted, staying) = (counted - usize::from(is_counted), staying - 1);
                step.actions.push((name, Action::Drain));
            }
        }
        min.saturating_sub(counted)
    }
}

/// `m-` and the last characters of the machine's id, which the platform shows too.
fn worker_name(id: TaskId) -> String {
    let text = id.to_string().to_lowercase();
    format!("m-{}", &text[text.len() - 10..])
}

fn why_not_joined(facts: &MachineFacts) -> String {
    match (&facts.worker, &facts.operation) {
        (Some(WorkerFacts { problem: Some(problem), .. }), _) => format!("its worker is not ready: {problem}"),
        (Some(worker), _) if worker.is_connected => "its worker is out of service".to_owned(),
        (Some(_), _) => "it used its token, but its worker is not connected".to_owned(),
        (None, Progress::Done) => "it was started, but never used its token".to_owned(),
        (None, _) => "the platform has not started it".to_owned(),
    }
}

#[cfg(test)]
mod tests;
