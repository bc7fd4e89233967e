//! The origin role: accepts tasks, ranks and asks regions, binds one provider per fence, monitors its lease and records
//! the end.
//!
//! `Origin` has a `Task` for each unfinished task, whose `Phase` holds the data of its current step:
//!
//! ```text
//! Waiting -> Ready -> Placing (a Round) -> Binding -> Bound -> Collecting -> Ending
//! ```
//!
//! `Binding` and `Ending` wait for the custodians, so that a custodian which adopts the task finds the same run or end.
//! Ready and waiting tasks are in two `FairQueue`s, ordered by their project's load. `pump` starts rounds for ready
//! tasks, at most `placing_max` at a time. A round ranks regions by the `Directory`, whose capacity is only a hint: the
//! provider decides. If a region gains capacity, `wake` rechecks only the head of the waiting queue.
//!
//! This file has the queues and timers. The submodules are:
//!
//! - Lifecycle: `intake`, `placing`, `offers`, `binding`, `running` and `ending`. `planning` makes plans.
//! - Limits: `projects` counts use, `limiting` enforces quotas, `spending` hard budgets, and `ceiling` tasks' quotes.
//!   `granting` divides the hard limits among tasks, and `granted` enforces a task's share at any holder.
//! - Waiting: `enlisting` lists tasks at providers, `prediction` predicts run times, `deferral` delays starts, and
//!   `pausing` keeps single tasks from being placed.
//!   `rechecking` has the digests confirmed before a task fails by them.
//! - Choices: `sizing` of default amounts, `flexibility` between spot and guaranteed capacity, `starts` between times.
//! - Failures: `outage` waits for unreachable runs, and `overdue` keeps them until they are replaced. `retrying`
//!   decides whether a task runs again, `fallback` from which checkpoint, and `returning` brings it back to its
//!   servers.

mod alternatives;
mod binding;
mod booked;
mod booked_quota;
mod ceiling;
mod charging;
mod deferral;
mod ending;
mod enlisting;
pub(super) mod extending;
mod fair_queue;
pub(crate) mod fallback;
pub(super) mod flexibility;
mod funding;
mod granted;
mod granting;
mod hindsight;
mod holds;
mod image_pin;
mod intake;
mod limiting;
mod machine_quota;
pub(crate) mod notes;
mod offers;
mod ordering;
mod outage;
mod overdue;
mod pausing;
mod placing;
mod plan;
mod planning;
mod prediction;
mod projects;
pub(crate) mod queueing;
mod rechecking;
mod retrying;
mod returning;
mod round;
mod running;
mod seeking;
pub(super) mod sizing;
pub(crate) mod spending;
mod spread;
pub(super) mod starts;
pub(crate) mod task;

use super::config::NegotiationConfig;
use super::directory::Directory;
use super::event::{Actor, EventKind, TaskState};
use super::message::Message;
use super::outbox::Outbox;
use super::ranking::judge::{VariantShapes, judge};
use super::ranking::request::RankingRequest;
use super::record::Record;
use super::stay::Stay;
use super::timers::Timers;
use consensus_base::table::Table;
use consensus_base::time::{Monotonic, Now};
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use enlisting::{LISTED_BACKOFF, Waitlists};
use fair_queue::{FairQueue, Rank};
use hindsight::WaitCalibrator;
use plan::Plan;
use prediction::Predictor;
use projects::Projects;
use queueing::is_full;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use spread::Spreader;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use task::{Phase, Task};

/// Maximum rounds started per call. An immediate timer starts the rest, so that messages are not delayed.
const ROUNDS_PER_CALL: usize = 64;
/// Maximum number of waiting tasks rechecked when a region gains capacity.
const WOKEN_BY_DIGEST: usize = 64;
/// Maximum number of projects whose tasks are rechecked when a run ends.
const PROJECTS_WOKEN: usize = 4;

/// The origin's timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Due {
    /// Start rounds for ready tasks.
    Pump,
    /// A task's next deadline.
    Task(TaskId),
    /// The run of an adopted task may have spent its grant.
    Grant(TaskId),
    /// A plan's next deadline.
    Plan(PlanId),
    /// Announce the work that waits for its best start.
    Backlog,
}

/// The origin's counters, for status output and metrics.
#[derive(Debug, Clone, Default)]
pub struct OriginStats {
    /// Tasks accepted.
    pub submitted: u64,
    /// Bindings made.
    pub placed: u64,
    /// Of those, in other regions.
    pub placed_elsewhere: u64,
    /// Tasks that succeeded.
    pub succeeded: u64,
    /// Tasks that failed or were cancelled, by reason.
    pub failed: BTreeMap<ReasonCode, u64>,
    /// Asks sent.
    pub asks: u64,
    /// Runs that were lost.
    pub lost: u64,
    /// Tasks currently queued.
    pub waiting: usize,
    /// Tasks currently negotiating.
    pub placing: usize,
    /// Unfinished tasks.
    pub open: usize,
}

/// The origin's side of one node.
pub struct Origin {
    pub(super) me: MemberId,
    pub(super) config: NegotiationConfig,
    pub(super) directory: Directory,
    pub(super) tasks: Table<TaskId, Box<Task>>,
    pub(super) ready: FairQueue,
    pub(super) waiting: FairQueue,
    projects: Projects,
    grants: granting::Grants,
    waitlists: Waitlists,
    bought: booked::Bought,
    deferrals: deferral::Deferrals,
    rechecks: rechecking::Rechecks,
    /// The tasks that get no new run, each with the explanation.
    paused: BTreeMap<TaskId, String>,
    pub(super) predictor: Predictor,
    egress_prices: charging::EgressPrices,
    pub(super) placing: usize,
    pub(super) plans: BTreeMap<PlanId, Plan>,
    pub(super) by_provider: BTreeMap<MemberId, BTreeSet<TaskId>>,
    pub(super) timers: Timers<Due>,
    pub(super) rng: ChaCha8Rng,
    pub(super) spreader: Spreader,
    pub(super) hindsight: WaitCalibrator,
    pub(super) hedges: u32,
    pub(super) stats: OriginStats,
}

impl Origin {
    /// An origin without tasks.
    pub fn new(me: MemberId, config: NegotiationConfig, dictionary: Arc<Dictionary>, rng: ChaCha8Rng) -> Self {
        Self {
            me,
            config,
            directory: Directory::new(me, dictionary),
            tasks: Table::default(),
            ready: FairQueue::default(),
            waiting: FairQueue::default(),
            projects: Projects::default(),
            grants: Default::default(),
            waitlists: Waitlists::default(),
            bought: Default::default(),
            deferrals: Default::default(),
            rechecks: Default::default(),
            paused: BTreeMap::new(),
            predictor: Predictor::default(),
            egress_prices: Default::default(),
            placing: 0,
            plans: BTreeMap::new(),
            by_provider: BTreeMap::new(),
            timers: Timers::default(),
            rng,
            spreader: Spreader::default(),
            hindsight: WaitCalibrator::default(),
            hedges: 200,
            stats: OriginStats::default(),
        }
    }

    /// When the next timer is due.
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        self.timers.next()
    }

    /// The origin's view of the regions.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Mutable access to the directory.
    pub fn directory_mut(&mut self) -> &mut Directory {
        &mut self.directory
    }

    /// Its counters.
    pub fn stats(&self) -> OriginStats {
        OriginStats {
            waiting: self.waiting.len() + self.ready.len() + self.projects.held(),
            placing: self.placing,
            open: self.tasks.len(),
            ..self.stats.clone()
        }
    }

    /// Whether a task is unfinished here.
    pub fn has(&self, task: TaskId) -> bool {
        self.tasks.contains_key(&task)
    }

    /// Runs the timers that are due, then starts rounds for ready tasks.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        while let Some(due) = self.timers.pop_due(now.mono) {
            match due {
                Due::Pump => {}
                Due::Task(id) => self.task_due(now, id, out),
                Due::Grant(id) => self.enforce_grant(now, id, out),
                Due::Plan(id) => self.plan_due(now, id, out),
                Due::Backlog => self.announce_backlog(now, out),
            }
        }
        self.pump(now, out);
    }

    fn task_due(&mut self, now: Now, id: TaskId, out: &mut Outbox) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if !task.expired && !task.run_is_over() && task.deadline_at.is_some_and(|at| at <= now.mono) {
            task.expired = true;
            self.stop(now, id, out);
            return;
        }
        match &task.phase {
            Phase::Ready | Phase::Ending(..) | Phase::Binding(..) => self.rearm(id),
            Phase::Waiting => {
                let rank = task.rank();
                task.phase = Phase::Ready;
                self.waiting.remove(&rank);
                self.ready.insert(rank);
                self.rearm(id);
            }
            Phase::Placing(_) => self.round_due(now, id, out),
            Phase::Bound(_) | Phase::Collecting(..) => self.bound_due(now, id, out),
        }
    }

    /// Starts rounds for ready tasks, up to the concurrency limit.
    pub(super) fn pump(&mut self, now: Now, out: &mut Outbox) {
        for _ in 0..ROUNDS_PER_CALL {
            if self.ready.is_empty() || self.placing >= self.config.placing_max {
                return;
            }
            let Some((_, id, project)) = self.ready.pop_first() else { return };
            self.rechecks.waiting.remove(&id);
            if !self.hold_back(now, id, out) {
                self.begin_round(now, id, out);
            }
            self.release_held(project);
        }
        if !self.ready.is_empty() {
            self.timers.arm(Due::Pump, now.mono);
        }
    }

    /// Called when a region gains capacity or becomes reachable. Wakes those tasks at the head of the queue that it
    /// could take, up to its free capacity; the others would hit the same obstacles again.
    pub fn wake(&mut self, now: Now, member: MemberId, out: &mut Outbox) {
        let Some(region) = self.directory.get(member) else { return };
        let mut woken: Vec<Rank> = Vec::new();
        let mut headroom = u32::MAX;
        for rank in &self.waiting.front(WOKEN_BY_DIGEST) {
            let Some(task) = self.tasks.get(&rank.1) else { continue };
            let request = ranking_request(&self.directory, &self.config, self.me, task, now, false);
            let Ok(fit) = judge(&request, task.features, &VariantShapes::default(), member, region) else { continue };
            headroom = headroom.min(fit.slots.max(1));
            woken.push(*rank);
            // Each project gets enough tasks woken to fill the room; the order of `ready` then divides it.
            if woken.len() / self.waiting.projects() >= headroom as usize {
                break;
            }
        }
        woken.into_iter().for_each(|rank| self.wake_task(rank));
        self.pump(now, out);
    }

    /// Makes a task ready if it waits for capacity.
    fn wake_task(&mut self, rank: Rank) {
        if self.waiting.remove(&rank) {
            self.make_ready(rank);
        }
    }

    fn make_ready(&mut self, rank: Rank) {
        if let Some(task) = self.tasks.get_mut(&rank.1) {
            task.phase = Phase::Ready;
            self.ready.insert(rank);
            self.rearm(rank.1);
        }
    }

    /// Wakes about `count` tasks of each of the first projects.
    pub(super) fn wake_some(&mut self, count: usize) {
        for rank in self.waiting.front(count * self.waiting.projects().min(PROJECTS_WOKEN)) {
            self.wake_task(rank);
        }
    }

    /// Handles a member leaving the federation: its runs are lost.
    pub fn member_gone(&mut self, now: Now, member: MemberId, out: &mut Outbox) {
        let region = self.directory.name(member);
        self.directory.remove(member);
        self.spreader.forget(member);
        let tasks = self.by_provider.get(&member).cloned().unwrap_or_default();
        for id in tasks {
            let why = Reason::new(ReasonCode::RunLost, format!("{region} left the federation"));
            self.lose(now, id, why, out);
        }
    }

    /// A quorum of custodians has stored this revision, so a binding or end that it contains takes effect.
    pub fn counted(&mut self, now: Now, id: TaskId, revision: u64, out: &mut Outbox) {
        self.grants.counted(id, revision);
        match self.tasks.get(&id).map(|task| &task.phase) {
            Some(Phase::Binding(_, wanted)) if *wanted <= revision => {
                self.take_effect(id, out);
                self.send_grant(now, id, out);
            }
            Some(Phase::Ending(wanted, _)) if *wanted <= revision => self.close(now, id, out),
            _ => {}
        }
    }

    /// Changes the custodians of a held task.
    pub fn set_custodians(
        &mut self,
        now: Now,
        id: TaskId,
        custodians: Vec<MemberId>,
        former: Option<Vec<MemberId>>,
        out: &mut Outbox,
    ) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        for member in task.custody.custodians.iter().filter(|member| !custodians.contains(member)) {
            let stay = Stay::of_custodian(id, *member, self.directory.get(*member), now.wall);
            task.unwritten.push(Record::Stay(Box::new(stay)));
        }
        task.custody.reseat(custodians, former);
        task.custodians_changed = true;
        out.persist(task.take_records());
        if let Phase::Bound(bound) = &task.phase {
            out.send(bound.provider, Message::Adopt(task.adoption(bound.fence)));
        }
    }

    /// Queues a task with `reason` until its next round, using jittered exponential backoff. `again_in_ms` is the delay
    /// that providers suggested.
    pub(super) fn wait(&mut self, now: Now, id: TaskId, reason: Reason, again_in_ms: Option<u64>, out: &mut Outbox) {
        let (least, mut most) = (self.config.backoff_ms_min, self.config.backoff_ms_max);
        let Some(task) = self.tasks.get_mut(&id) else { return };
        if !is_full(reason.code) {
            task.stopped_by = None;
        } else if task.queue.will_be_called() {
            most = most.saturating_mul(LISTED_BACKOFF);
        }
        let rank = task.rank();
        task.phase = Phase::Waiting;
        task.reset_size();
        self.waiting.insert(rank);
        let pause = task.backoff_ms.max(again_in_ms.unwrap_or(0)).clamp(least, most);
        task.backoff_ms = (task.backoff_ms * 2).min(most);
        let jitter = self.rng.random_range(0..=pause / 2);
        let mut at = now.mono.plus_ms(pause / 2 + jitter + 1);
        if let Some(deadline) = task.spot_until().filter(|until| *until > now.mono).or(task.deadline_at) {
            at = at.min(deadline);
        }
        let lacks_money = reason.code == ReasonCode::BudgetExceeded;
        if reason.code == ReasonCode::QuotaExceeded {
            task.stopped_by = Some(reason.clone());
        }
        if task.shown == Some(reason.code) {
            // Same obstacle as before: it is already on disk with its decision, so write nothing.
            task.drop_unwritten();
            task.state = TaskState::Pending;
        } else {
            task.shown = Some(reason.code);
            let me = self.me;
            task.record_event(
                now,
                Actor::Origin(me),
                EventKind::Waiting,
                TaskState::Pending,
                Some(reason),
                None,
                None,
                String::new(),
            );
            out.persist(task.take_records());
        }
        self.timers.arm(Due::Task(id), at);

        if lacks_money {
            self.end_unpaid_fallback(now, id, out);
        }
    }

    /// Arms a task's timer for the earliest deadline of its phase.
    pub(super) fn rearm(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id) else { return };
        let mut at = if task.expired || task.run_is_over() { None } else { task.deadline_at };
        let mut sooner = |t: Monotonic| at = Some(at.map_or(t, |a| a.min(t)));
        match &task.phase {
            Phase::Bound(bound) => {
                sooner(bound.lease_until);
                if !bound.acknowledged || task.custody.cancel.is_some() || task.expired {
                    sooner(bound.repeat_at);
                }
            }
            Phase::Collecting(bound, _) => sooner(bound.repeat_at),
            _ => {}
        }
        match at {
            Some(at) => self.timers.arm(Due::Task(id), at),
            None => self.timers.disarm(Due::Task(id)),
        }
    }
}

/// Builds the ranking request for a task.
pub(super) fn ranking_request<'a>(
    directory: &'a Directory,
    config: &'a NegotiationConfig,
    me: MemberId,
    task: &'a Task,
    now: Now,
    verbose: bool,
) -> RankingRequest<'a> {
    RankingRequest {
        need: &task.need,
        wishes: &task.wishes,
        weights: &config.weights,
        scores: &task.scores,
        is_booked: task.booking().is_some(),
        dictionary: directory.dictionary(),
        me,
        now: now.mono,
        digest_age_ms_max: config.digest_age_ms_max,
        egress_gib_micro: config.egress_gib_micro,
        verbose,
    }
}
