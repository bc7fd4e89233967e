//! Simulation metrics, collected outside the state machines from messages, disk writes and runs.

use crate::trace::{name_of, number};
use consensus_core::negotiation::{
    AskMode, Attempt, CHIP_W, CORE_W, EventKind, LeasePhase, Message, Record, Submission, Target, TaskState,
};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use std::collections::BTreeMap;

/// Task numbers from this value up are not tracked.
const TASKS_MAX: u64 = 16_000_000;

/// The timeline and outcome of one task.
#[derive(Debug, Clone, Default)]
pub struct TaskFacts {
    /// Index of the region at which it was submitted.
    pub origin: u32,
    /// Submission time, in microseconds.
    pub submitted_us: u64,
    /// Whether the oracle found free capacity at submission; `None` if the oracle is off.
    pub feasible: Option<bool>,
    /// Time of the first acceptance; 0 if there was none.
    pub accepted_us: u64,
    /// When that binding became durable on the custodians; 0 if it never did.
    pub bound_us: u64,
    /// Index of the first region that accepted.
    pub winner: u32,
    /// Round trip to the first winner, in microseconds.
    pub winner_rtt_us: u64,
    /// Longest round trip to a region that responded in time for the comparison, in microseconds; 0 if none did.
    pub answered_rtt_us: u64,
    /// Longest round trip to any region that responded before the run started, even if too late for the comparison.
    pub asked_rtt_us: u64,
    /// Whether an award was sent since the last ask. Later responses are too late to be compared.
    pub awarded: bool,
    /// Number of regions asked before the first acceptance.
    pub asked: u32,
    /// Whether offers were compared before the first acceptance.
    pub compared: bool,
    /// When the first offer was requested for comparison; 0 if none was.
    pub compared_us: u64,
    /// Negotiation messages so far: ask, offer, decline, award, accepted, release, bound.
    pub messages: u32,
    /// Negotiation messages for the first placement.
    pub messages_placing: u32,
    /// Start time of the first run; 0 if none started.
    pub started_us: u64,
    /// Start time of the latest run.
    pub restarted_us: u64,
    /// Number of times the task was bound to a provider.
    pub bindings: u32,
    /// Index of the variant that the latest lease serves.
    pub variant: u16,
    /// Number of variants, including the main one.
    pub variants: u16,
    /// For a task with variants: the pool and class of its latest lease. `None` if that lease has no chips.
    pub chips_of: Option<Box<Target>>,
    /// End time; 0 while the task is open.
    pub ended_us: u64,
    /// The origin's prediction of the time from first binding to start, in ms: (static rule, learned estimate).
    pub expected_start: Option<(f64, f64)>,
    /// The first start estimate shown while the task was queued: (earliest, latest), in microseconds.
    pub told_start_us: Option<(u64, u64)>,
    /// Why it failed or was refused.
    pub failed: Option<ReasonCode>,
    /// The reason currently shown first to users.
    pub shown: Option<ReasonCode>,
    /// Index of the region of the latest run.
    pub placed_at: u32,
}

#[derive(Debug, Clone)]
struct Granted {
    quantity: Quantity,
    price_hour_micro: u64,
}

/// A point of the time series, for plots.
#[derive(Debug, Clone, Copy, PartialEq, Default, serde::Serialize, serde::Deserialize)]
pub struct Sample {
    /// Virtual seconds.
    pub at_s: f64,
    /// Number of active leases.
    pub leases: u64,
    /// Submitted tasks that have neither ended nor been leased capacity.
    pub waiting: i64,
    /// Share of all chips that is leased.
    pub chips: f64,
    /// Share of all cores that is leased.
    pub cores: f64,
    /// Messages between regions so far.
    pub messages: u64,
}

/// The metrics collected so far.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    /// Indexed by task number; index 0 is unused.
    pub tasks: Vec<TaskFacts>,
    /// The time series.
    pub samples: Vec<Sample>,
    /// Messages by kind.
    pub by_kind: BTreeMap<&'static str, u64>,
    /// Currently leased resources, per region.
    pub leased: Vec<Quantity>,
    /// Thousandths of chips x milliseconds that were leased, per region.
    pub chip_ms: Vec<u128>,
    /// Thousandths of cores x milliseconds that were leased, per region.
    pub core_ms: Vec<u128>,
    /// The largest digest, in bytes.
    pub digest_bytes: u64,
    /// Total cost of all runs, in millionths of the currency.
    pub cost_micro: u128,
    /// Carbon of all runs, in grams.
    pub carbon_g: f64,
    /// Bytes moved between regions before runs.
    pub moved_bytes: u128,
    /// Total egress cost, in millionths of the currency.
    pub egress_micro: u128,
    /// Price of moving a GB from site to site, in millionths.
    pub egress_price: BTreeMap<(usize, usize), u64>,
    /// Grams of carbon per kWh, per region.
    pub carbon: Vec<u32>,
    /// Number of runs that were lost or abandoned.
    pub attempts_lost: u64,
    granted: BTreeMap<(u32, Attempt), Granted>,
    changed_us: Vec<u64>,
    running: BTreeMap<(u32, TaskId), u64>,
}

impl Metrics {
    /// Creates empty metrics for `regions` regions.
    pub fn new(regions: usize) -> Self {
        Self {
            tasks: vec![TaskFacts::default()],
            leased: vec![Quantity::default(); regions],
            chip_ms: vec![0; regions],
            core_ms: vec![0; regions],
            carbon: vec![500; regions],
            changed_us: vec![0; regions],
            ..Self::default()
        }
    }

    fn task(&mut self, task: TaskId) -> Option<&mut TaskFacts> {
        self.tasks.get_mut(number(task) as usize)
    }

    /// Records a submission.
    pub fn submitted(&mut self, us: u64, node: usize, submission: &Submission, feasible: Option<bool>) {
        let number = number(submission.task);
        if number >= TASKS_MAX {
            return;
        }
        if self.tasks.len() <= number as usize {
            self.tasks.resize(number as usize + 1, TaskFacts::default());
        }
        let facts = &mut self.tasks[number as usize];
        if facts.submitted_us == 0 {
            *facts = TaskFacts {
                origin: node as u32,
                submitted_us: us.max(1),
                feasible,
                variants: submission.need.variants.len() as u16,
                ..TaskFacts::default()
            };
        }
    }

    /// Records that a submission was rejected.
    pub fn refused(&mut self, task: TaskId, code: ReasonCode) {
        if let Some(facts) = self.task(task) {
            facts.failed = Some(code);
        }
    }

    /// Records a message sent to another region.
    pub fn sent(&mut self, us: u64, message: &Message) {
        *self.by_kind.entry(name_of(message)).or_default() += 1;
        let Some(attempt) = message.attempt() else { return };
        let Some(facts) = self.task(attempt.task) else { return };
        let negotiates = match message {
            Message::Ask(ask) => {
                if facts.accepted_us == 0 {
                    facts.asked += 1;
                    facts.awarded = false;
                    if ask.mode != AskMode::CommitIf && !facts.compared {
                        facts.compared = true;
                        facts.compared_us = us;
                    }
                }
                true
            }
            Message::Award(_) => {
                facts.awarded = true;
                true
            }
            Message::Offer(_)
            | Message::Decline(_)
            | Message::Accepted(_)
            | Message::Release(_)
            | Message::Bound(_) => true,
            _ => false,
        };
        if negotiates {
            facts.messages += 1;
            if facts.bindings <= 1 && facts.started_us == 0 {
                facts.messages_placing += 1;
            }
        }
    }

    /// Records an offer or decline that reached the origin from a region with round-trip time `rtt_us`.
    pub fn answered(&mut self, message: &Message, rtt_us: u64) {
        let Some(attempt) = message.attempt() else { return };
        let Some(facts) = self.task(attempt.task) else { return };
        if facts.compared && facts.started_us == 0 {
            facts.asked_rtt_us = facts.asked_rtt_us.max(rtt_us);
        }
        if facts.compared && !facts.awarded && facts.accepted_us == 0 {
            facts.answered_rtt_us = facts.answered_rtt_us.max(rtt_us);
        }
    }

    fn change(&mut self, us: u64, node: usize, old: &Quantity, new: &Quantity) {
        let ms = u128::from((us - self.changed_us[node]) / 1000);
        let leased = self.leased[node];
        if ms > 0 {
            self.chip_ms[node] += u128::from(leased.chip_milli) * ms;
            self.core_ms[node] += u128::from(leased.cpu_milli) * ms;
            self.changed_us[node] += ms as u64 * 1000;
        }
        self.leased[node] = leased.checked_sub(old).unwrap_or_default().saturating_add(new);
    }

    /// Advances the utilisation integrals to time `us`.
    pub fn settle(&mut self, us: u64) {
        for node in 0..self.leased.len() {
            self.change(us, node, &Quantity::default(), &Quantity::default());
        }
    }

    /// Updates the metrics from a record written to a disk.
    pub fn on_written(&mut self, us: u64, node: usize, record: &Record) {
        match record {
            Record::Event(event) => {
                let code = event.reason.as_ref().map(|reason| reason.code);
                let lost = event.kind == EventKind::AttemptEnded;
                self.attempts_lost += u64::from(lost);
                let Some(facts) = self.task(event.task) else { return };
                facts.shown = event.shows(facts.shown.map(Into::into)).map(|reason| reason.code);
                match event.kind {
                    EventKind::Accepted => {
                        facts.bindings += 1;
                        if facts.accepted_us == 0 {
                            facts.accepted_us = us;
                            facts.winner = event.member.map_or(node as u32, |member| member.0 as u32 - 1);
                        }
                    }
                    EventKind::Ended if facts.ended_us == 0 => {
                        facts.ended_us = us;
                        facts.failed = if event.state == TaskState::Succeeded { None } else { code };
                    }
                    _ => {}
                }
            }
            Record::Lease(lease) => {
                let key = (node as u32, lease.attempt);
                if let Some(facts) = self.task(lease.attempt.task) {
                    facts.variant = lease.target.variant;
                    facts.placed_at = node as u32;
                    if facts.variants > 1 {
                        // A variant without chips may run on a server that has some.
                        let has_chips = lease.quantity.chip_milli > 0;
                        facts.chips_of = has_chips.then(|| Box::new(lease.target.clone()));
                    }
                }
                if lease.phase == LeasePhase::Ended {
                    self.release_lease(us, key);
                } else if !self.granted.contains_key(&key) {
                    self.change(us, node, &Quantity::default(), &lease.quantity);
                    let granted = Granted { quantity: lease.quantity, price_hour_micro: lease.price_hour_micro };
                    self.granted.insert(key, granted);
                }
            }
            Record::LeaseSettled(attempt) => self.release_lease(us, (node as u32, *attempt)),
            _ => {}
        }
    }

    fn release_lease(&mut self, us: u64, key: (u32, Attempt)) {
        if let Some(granted) = self.granted.remove(&key) {
            self.change(us, key.0 as usize, &granted.quantity, &Quantity::default());
        }
    }

    /// Records that a binding is durable and is being sent to the provider. `expected` is the origin's prediction of
    /// the time until the start, in ms: (static rule, learned estimate).
    pub fn bound(&mut self, us: u64, task: TaskId, winner_rtt_us: u64, expected: Option<(f64, f64)>) {
        if let Some(facts) = self.task(task)
            && facts.bound_us == 0
        {
            facts.bound_us = us;
            facts.winner_rtt_us = winner_rtt_us;
            facts.expected_start = expected;
        }
    }

    /// Records a transfer of inputs and its egress cost.
    pub fn staged(&mut self, _: TaskId, from: usize, to: usize, bytes: u64) {
        if from != to && bytes > 0 {
            self.moved_bytes += u128::from(bytes);
            let price = self.egress_price.get(&(from, to)).copied().unwrap_or(0);
            self.egress_micro += u128::from(bytes) * u128::from(price) / 1_000_000_000;
        }
    }

    /// A region's mean egress price per GiB, in millionths, over the destinations with a known price.
    pub fn egress_gib_micro(&self, region: usize) -> Option<u64> {
        let (mut sum, mut count) = (0u128, 0u128);
        for ((_, to), micro_per_gb) in self.egress_price.range((region, 0)..(region + 1, 0)) {
            if *to != region {
                sum += u128::from(*micro_per_gb);
                count += 1;
            }
        }
        let gib = (sum << 30).checked_div(count * 1_000_000_000)?;
        u64::try_from(gib).ok()
    }

    /// Records the start of a run.
    pub fn run_started(&mut self, us: u64, node: usize, task: TaskId, _: &Quantity) {
        self.running.insert((node as u32, task), us);
        if let Some(facts) = self.task(task) {
            facts.restarted_us = us;
            if facts.started_us == 0 {
                facts.started_us = us;
            }
        }
    }

    /// Records the end of a run, and adds its cost and carbon emissions.
    pub fn run_stopped(&mut self, us: u64, node: usize, task: TaskId) {
        let Some(began) = self.running.remove(&(node as u32, task)) else { return };
        let low = Attempt { task, fence: cpi::ids::Fence { epoch: LOWEST, attempt: 0 } };
        // A task's leases are adjacent in the map. If the next entry belongs to another task, this task has none.
        let next = self.granted.range((node as u32, low)..).next();
        let Some((_, granted)) = next.filter(|((n, a), _)| *n == node as u32 && a.task == task) else { return };
        let ms = (us - began) / 1000;
        self.cost_micro += u128::from(granted.price_hour_micro) * u128::from(ms) / 3_600_000;
        let watts = granted.quantity.chip_milli as f64 / 1000.0 * f64::from(CHIP_W)
            + granted.quantity.cpu_milli as f64 / 1000.0 * f64::from(CORE_W);
        let kwh = watts * ms as f64 / 3.6e9;
        self.carbon_g += kwh * f64::from(self.carbon[node]);
    }

    /// Number of active leases.
    pub fn leases(&self) -> usize {
        self.granted.len()
    }

    /// Total resources currently leased.
    pub fn leased_sum(&self) -> Quantity {
        self.leased.iter().fold(Quantity::default(), |sum, one| sum.saturating_add(one))
    }
}

const LOWEST: cpi::ids::Epoch = cpi::ids::Epoch { counter: 0, member: cpi::ids::MemberId(0) };
