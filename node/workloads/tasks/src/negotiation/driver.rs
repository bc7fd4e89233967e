//! The driver's event loop: feeds the negotiator a batch of inputs, and ends each tick with one write (group commit).
//!
//! `Driver` owns the `Negotiator`, and `Inputs` has the queues that feed it. Each item becomes a `LoopEvent`. Completed
//! writes and events of existing work come before new asks, submissions and plans, so that overload does not end runs.
//! Now and then the first queues are skipped, so that none starves. Due timers fire even if the queues are never empty.
//!
//! 1. After each input, `perform` drains the negotiator's actions. It collects records in `writing`, and delays the
//!    messages and run orders that depend on an unsynced write.
//! 2. `flush` ends the tick. It sends what is ready, and starts one write without waiting for it.
//! 3. Once that is synced, `on_disk` publishes its records to the `TaskReadModel`, releases the delayed messages, and
//!    reports `Input::Persisted` to the negotiator.
//!
//! With `UNSYNCED_MAX` writes in flight, new work stays in its queues. A failed write stops the node, because any
//! further promise could be lost.

use super::batches::{Batch, BatchSize};
use super::control::{Control, SubmitRequest, Switch};
use super::copies::Copies;
use super::custody_frames::CustodyFrames;
use super::inbox::{Incoming, Queues};
use super::orders::{DeferredMessages, ExecutorQueue};
use super::outgoing::{FrameSigner, Outgoing, PeerSender};
use super::read_model::TaskReadModel;
use super::replicas::Replicas;
use super::results::{Fetched, ResultFetcher};
use super::statements::Statements;
use super::traces::Traces;
use super::undecided::Undecided;
use super::views::NegotiationGauges;
use crate::records::TaskRecords;
use arc_swap::ArcSwap;
use consensus_base::time::{Monotonic, Now};
use consensus_core::custody;
use consensus_core::custody::Durability;
use consensus_core::negotiation::Notice;
use consensus_core::negotiation::recovery::submission_proof;
use consensus_core::negotiation::{Attempt, Digest, Input, Message, Negotiator, PersistId, PlanResult, Record};
use consensus_store::StoreError;
use cpi::ids::{MemberId, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use nix::time::{ClockId, clock_gettime};
use node_membership::known::KnownMembers;
use node_runs::channel::{RunCommand, RunReport};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

/// Maximum inputs per tick: enough to amortize one fsync and signature, few enough to keep latency low.
const INPUTS_PER_TICK: usize = 256;
/// One input in this many is taken out of priority order, so that a flood in one queue cannot starve the others.
const OUT_OF_ORDER_EVERY: usize = 8;
/// Maximum writes in flight. At this limit, new submissions, plans and asks wait (backpressure).
pub(super) const UNSYNCED_MAX: usize = 64;
/// Host suspensions shorter than this are ignored.
const ASLEEP_MIN: Duration = Duration::from_millis(500);
/// Delay before a capacity change is published, so that further changes share one capacity digest.
const DIGEST_AFTER: Duration = Duration::from_millis(200);

/// Receiving ends of the driver's queues.
pub(super) struct Inputs {
    pub(super) queues: Queues,
    pub(super) control: mpsc::Receiver<Control>,
    pub(super) work: mpsc::Receiver<Control>,
    pub(super) synced: mpsc::UnboundedReceiver<Result<PersistId, StoreError>>,
    pub(super) fetched: mpsc::UnboundedReceiver<Fetched>,
    pub(super) reports: mpsc::Receiver<RunReport>,
    /// Counts the calls of `try_next`.
    pub(super) taken: usize,
    pub(super) is_turn_of_asks: bool,
}

impl Inputs {
    /// The queues about existing work, by priority. New work follows them.
    const SOURCES: [fn(&mut Self) -> Option<LoopEvent>; 7] = [
        |inputs| inputs.synced.try_recv().ok().map(LoopEvent::Synced),
        |inputs| inputs.queues.contracts.try_recv().map(LoopEvent::Message),
        |inputs| inputs.queues.notices.try_recv().map(LoopEvent::Notice),
        |inputs| inputs.queues.custody.try_recv().map(|(from, message)| LoopEvent::Custody(from, Box::new(message))),
        |inputs| inputs.reports.try_recv().ok().map(LoopEvent::Report),
        |inputs| inputs.fetched.try_recv().ok().map(LoopEvent::Fetched),
        |inputs| inputs.control.try_recv().ok().map(LoopEvent::Control),
    ];

    /// Takes the most urgent queued input; new work only if there is `room`. Now and then the first queues are passed
    /// over, but never `control`: a setting must apply to the submissions that follow it.
    fn try_next(&mut self, room: bool) -> Option<LoopEvent> {
        self.taken = self.taken.wrapping_add(1);
        let is_out_of_order = self.taken.is_multiple_of(OUT_OF_ORDER_EVERY);
        let first = if is_out_of_order { self.taken / OUT_OF_ORDER_EVERY % Self::SOURCES.len() } else { 0 };
        let from = |inputs: &mut Self, mut sources: Range<usize>| sources.find_map(|at| Self::SOURCES[at](inputs));
        from(self, first..Self::SOURCES.len())
            .or_else(|| if room { self.try_new_work() } else { None })
            .or_else(|| from(self, 0..first))
    }

    /// Takes a peer's ask or a local submission or plan. The two take turns.
    fn try_new_work(&mut self) -> Option<LoopEvent> {
        let ask = || self.queues.asks.try_recv().map(LoopEvent::Message);
        let mut local = || self.work.try_recv().ok().map(LoopEvent::Control);
        let event = if self.is_turn_of_asks { ask().or_else(local) } else { local().or_else(ask) }?;
        self.is_turn_of_asks = matches!(event, LoopEvent::Control(_));
        Some(event)
    }
}

pub(super) struct Driver {
    pub(super) me: MemberId,
    pub(super) machine: Negotiator,
    pub(super) clock: Instant,
    /// Total time the host has been suspended since boot, as of the last check. `clock` does not advance during
    /// suspension.
    pub(super) asleep: Duration,
    pub(super) peers: Arc<dyn PeerSender>,
    pub(super) seal: FrameSigner,
    pub(super) read_model: Arc<TaskReadModel>,
    pub(super) records: TaskRecords,
    pub(super) members: KnownMembers,
    pub(super) outgoing: Outgoing,
    pub(super) custody: CustodyFrames,
    pub(super) replicas: Replicas,
    pub(super) copies: Copies,
    pub(super) stop: CancellationToken,
    pub(super) traces: Traces,
    pub(super) loopback: VecDeque<Message>,
    pub(super) held: DeferredMessages,
    pub(super) writing: Vec<Record>,
    /// How long `writing` may wait for its sync.
    pub(super) sync_delay: Duration,
    pub(super) statements: Statements,
    pub(super) written: PersistId,
    pub(super) synced: PersistId,
    pub(super) unsynced: VecDeque<(PersistId, Vec<Record>)>,
    pub(super) submits: BTreeMap<TaskId, oneshot::Sender<Result<Durability, Reason>>>,
    pub(super) batch: Batch<SubmitRequest>,
    pub(super) undecided: Undecided,
    pub(super) plans: BTreeMap<PlanId, oneshot::Sender<PlanResult>>,
    pub(super) runs: mpsc::Sender<RunCommand>,
    pub(super) orders: ExecutorQueue,
    pub(super) switched: Vec<(Switch, oneshot::Sender<()>)>,
    /// The configured `cordoned` value of each local pool.
    pub(super) configured: BTreeMap<String, bool>,
    pub(super) results: Arc<dyn ResultFetcher>,
    pub(super) fetched: mpsc::UnboundedSender<Fetched>,
    /// The runs whose results are being fetched.
    pub(super) fetching: BTreeSet<Attempt>,
    pub(super) synced_out: mpsc::UnboundedSender<Result<PersistId, StoreError>>,
    pub(super) digest: watch::Sender<Option<Digest>>,
    pub(super) gauges: Arc<ArcSwap<NegotiationGauges>>,
    pub(super) digest_ttl_ms: u64,
    pub(super) digests: u64,
    pub(super) digest_of: u64,
}

enum LoopEvent {
    Stop,
    Synced(Result<PersistId, StoreError>),
    Message(Incoming),
    Custody(MemberId, Box<custody::Message>),
    Notice((MemberId, Notice)),
    Report(RunReport),
    Fetched(Fetched),
    Control(Control),
    Timer,
    Digest,
}

impl Driver {
    pub(super) async fn run(mut self, mut inputs: Inputs, stop: CancellationToken) {
        let mut digest_at = Some(Instant::now());
        self.flush();
        loop {
            let due = self.machine.poll_timeout().map(|at| self.clock + Duration::from_millis(at.0));
            let due = [due, self.outgoing.due(), self.replicas.due(), self.batch.due()].into_iter().flatten().min();
            let room = self.unsynced.len() < UNSYNCED_MAX;
            let woken = tokio::select! {
                biased;
                () = stop.cancelled() => LoopEvent::Stop,
                Some(result) = inputs.synced.recv() => LoopEvent::Synced(result),
                incoming = inputs.queues.contracts.recv() => LoopEvent::Message(incoming),
                notice = inputs.queues.notices.recv() => LoopEvent::Notice(notice),
                (from, message) = inputs.queues.custody.recv() => LoopEvent::Custody(from, Box::new(message)),
                Some(report) = inputs.reports.recv() => LoopEvent::Report(report),
                Some(fetched) = inputs.fetched.recv() => LoopEvent::Fetched(fetched),
                Some(control) = inputs.control.recv() => LoopEvent::Control(control),
                () = sleep_until(due) => LoopEvent::Timer,
                permit = self.runs.clone().reserve_owned(), if self.orders.is_ready(self.synced) => {
                    match permit {
                        Ok(permit) => {
                            if let Some(order) = self.orders.pop(self.synced) {
                                permit.send(self.command(order));
                            }
                            continue;
                        }
                        Err(_) => LoopEvent::Stop,
                    }
                }
                () = sleep_until(digest_at) => LoopEvent::Digest,
                incoming = inputs.queues.asks.recv(), if room => LoopEvent::Message(incoming),
                Some(control) = inputs.work.recv(), if room => LoopEvent::Control(control),
            };
            if matches!(woken, LoopEvent::Digest) {
                digest_at = None;
            }
            if !self.handle(woken) {
                break;
            }
            if !self.drain(&mut inputs) {
                break;
            }
            for request in self.batch.take_due(Instant::now()) {
                self.submit(request);
            }
            if self.machine.poll_timeout().is_some_and(|at| at <= self.now().mono) {
                // Fire due timers even if the queues are never empty: late lease renewals would end runs.
                self.handle(LoopEvent::Timer);
            }
            self.flush();
            if digest_at.is_none() && self.has_new_digest() {
                digest_at = Some(Instant::now() + DIGEST_AFTER);
            }
        }
        self.replicas.hurry(Instant::now());
        self.flush_custody();
        // A disk failure stops the whole node, because any further promise could be lost.
        stop.cancel();
        tracing::info!("negotiation stopped");
    }

    /// Handles queued inputs in priority order until the tick is full. Returns false if the driver must stop.
    fn drain(&mut self, inputs: &mut Inputs) -> bool {
        for _ in 0..INPUTS_PER_TICK {
            let Some(woken) = inputs.try_next(self.unsynced.len() < UNSYNCED_MAX) else { return true };
            if !self.handle(woken) {
                return false;
            }
        }
        true
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: Monotonic(self.clock.elapsed().as_millis() as u64), wall: node_api::time::now() }
    }

    pub(super) fn input(&mut self, input: Input) {
        self.update(|machine, now| machine.handle(now, input));
    }

    fn update(&mut self, change: impl FnOnce(&mut Negotiator, Now)) {
        let now = self.now();
        change(&mut self.machine, now);
        self.perform();
    }

    /// Handles one event. Returns false if the driver must stop.
    fn handle(&mut self, woken: LoopEvent) -> bool {
        let slept = asleep();
        if slept > self.asleep + ASLEEP_MIN {
            self.asleep = slept;
            tracing::info!("host resumed from suspension; renewing leases");
            self.input(Input::Woke);
        }
        match woken {
            LoopEvent::Stop => return false,
            LoopEvent::Synced(Ok(up_to)) => self.on_disk(up_to),
            LoopEvent::Synced(Err(error)) => {
                // No promise depends on the lost write. The node stops and reloads its records at the next start.
                tracing::error!(%error, "failed to write task records; stopping negotiation");
                return false;
            }
            LoopEvent::Message(incoming) => self.message(incoming),
            LoopEvent::Custody(from, mut message) => {
                self.read_model.decrypt_custody(&mut message);
                self.replicas.received(Instant::now(), from, &message);
                self.input(Input::Custody { from, message });
            }
            LoopEvent::Notice((from, notice)) => self.update(|machine, now| machine.handle_notice(now, from, notice)),
            LoopEvent::Report(report) => {
                if let Some(observer) = &self.records.observer {
                    observer.reported(report.key, &report.state);
                }
                self.input(Input::Run(report.key, report.state));
            }
            LoopEvent::Fetched(Fetched { attempt, result, moved }) => {
                self.fetching.remove(&attempt);
                if let Some((member, bytes, ms)) = moved.filter(|(member, ..)| *member != self.me) {
                    self.input(Input::Moved { member, bytes, ms });
                }
                self.input(Input::Fetched { attempt, result });
            }
            LoopEvent::Control(control) => self.control(control),
            LoopEvent::Timer => self.update(Negotiator::handle_timeout),
            LoopEvent::Digest => self.publish_digest(),
        }
        true
    }

    fn control(&mut self, control: Control) {
        match control {
            Control::Submit(request, BatchSize::ONE) => self.submit(*request),
            Control::Submit(request, size) => self.batch.push(Instant::now(), *request, size),
            Control::Plan(project, guest, request, answer) => {
                self.plans.retain(|_, waiting| !waiting.is_closed());
                self.plans.insert(request.plan, answer);

                self.input(Input::ProjectPlan(project, guest, request));
            }
            Control::Cancel(task, principal, answer) => {
                self.input(Input::Cancel { task, principal });
                let _ = answer.send(());
            }
            Control::Feed(input) => {
                let changes_pools = matches!(
                    *input,
                    Input::Pools(_) | Input::PoolDown { .. } | Input::PriceSchedule(..) | Input::Signal { .. }
                );
                if let Input::Pools(pools) = &*input {
                    for pool in pools {
                        self.configured.entry(pool.spec.name.clone()).or_insert(pool.spec.cordoned);
                    }
                }
                self.input(*input);
                // At once, or a task that fits only a pool that was just added would fail as too large, and a pool
                // that has just come up would be passed over. A quote would miss a price that was just set.
                if changes_pools {
                    self.publish_digest();
                }
            }
            Control::Switch(switch, answer) => {
                self.input(switch.clone().input());
                self.switched.push((switch, answer));
            }
            Control::ReadPools(answer) => {
                let _ = answer.send(self.pools());
            }
            Control::ReadRuns(answer) => {
                let _ = answer.send(self.provider_runs());
            }
            Control::ReadQueue(task, answer) => {
                let _ = answer.send(self.queue_state(task));
            }
            Control::ReadLearned(members, answer) => {
                let _ = answer.send(self.learned(&members));
            }
            Control::Update(change) => self.update(change),
            Control::ReadStats(answer) => {
                let provider = self.machine.provider();
                let _ = answer.send((self.machine.origin_stats(), provider.stats().clone(), provider.holds()));
            }
        }
    }

    fn submit(&mut self, request: SubmitRequest) {
        let SubmitRequest { mut submission, trace, slot, response } = request;
        let task = submission.task;
        if self.submits.contains_key(&task) {
            // The first submission is not durable yet. Its response belongs to its own caller, even if that
            // caller has disconnected.
            let reason = Reason::new(ReasonCode::InvalidTask, "a submission of this task is already in progress");
            let _ = response.send(Err(reason));
            return;
        }

        self.traces.note(task, trace);
        tracing::debug!(%trace, task_id = %task, "task submitted");
        self.submits.insert(task, response);
        if let Some((slot, since)) = slot {
            self.undecided.insert(task, slot, since);
        }

        submission.proof = Some(submission_proof(&self.seal.key, task, &submission.principal, &submission.document));
        self.input(Input::Submit(Box::new(submission)));
    }

    fn message(&mut self, incoming: Incoming) {
        if let Message::Ask(ask) = &incoming.message
            && incoming.at.elapsed() > Duration::from_millis(ask.ttl_ms)
        {
            // The sender has already timed out.
            return;
        }
        if let Some(attempt) = incoming.message.attempt() {
            self.traces.note(attempt.task, incoming.trace);
            let (trace, class) = (self.traces.of(attempt.task), incoming.message.class());
            tracing::debug!(%trace, task_id = %attempt.task, fence = %attempt.fence, member = %incoming.from, ?class, "received task message from peer");
        }
        let Incoming { from, message, signed, .. } = incoming;
        if let Message::Renewed(renewed) = &message {
            tracing::debug!(target: "lease_renewal", member = %from, round = renewed.round, "leases renewed");
        }
        let statement =
            signed.inspect(|signed| self.statements.received(from, &message, signed)).zip(message.attempt());
        let before = self.writing.len();
        self.input(Input::Message { from, message });
        if let Some((signed, run)) = statement {
            self.statements.handled(from, run, signed, &self.writing[before..]);
        }
    }
}

/// Returns a lower bound on the total time the host has been suspended since boot.
pub(super) fn asleep() -> Duration {
    let read = |clock| clock_gettime(clock).map_or(Duration::ZERO, Duration::from);
    let boot = read(ClockId::CLOCK_BOOTTIME);
    boot.saturating_sub(read(ClockId::CLOCK_MONOTONIC))
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}
