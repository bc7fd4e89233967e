//! The node's negotiator and judge, as the scheduler of one region whose messages and writes take no time.

use super::cluster::{JobKind, host_name};
use super::{Order, RunEnd, SERVERS, Scheduler};
use crate::goodput::{DAY_MS, HOUR_MS, MINUTE_MS};
use crate::testing::{gpu_task, place, pool, submission};
use crate::trace::number;
use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::catalogue::Update;
use consensus_core::negotiation::{
    Action, Attempt, HostInput, Input, NegotiationConfig, Negotiator, OwnPool, Record, Restrictions, RunNotice,
    RunOrder, RunOutcome, Submission, TaskState,
};
use consensus_gang::judge;
use cpi::dictionary::Dictionary;
use cpi::ids::MemberId;
use cpi::task::Durability;
use cpi::task::job::JobFeatures;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const ME: MemberId = MemberId(1);
const POOL: &str = "p";
const CLASS: &str = "s";

pub(super) struct Real {
    machine: Negotiator,
    now: Now,
    runs: BTreeMap<u64, Attempt>,
    orders: VecDeque<Order>,
    /// The provider's count of changes when its free capacity was last listed.
    listed_changes: u64,
}

impl Real {
    pub fn new(seed: u64) -> Self {
        // No message is lost, so renewals and repeated asks would only take processor time.
        let mut config = NegotiationConfig {
            lease_ttl_ms: 3 * HOUR_MS,
            renew_every_ms: HOUR_MS,
            backoff_ms_max: 3 * MINUTE_MS,
            ..NegotiationConfig::default()
        };
        config.custody.durability = Durability::Local;
        config.custody.beat_every_ms = HOUR_MS;

        let now = Now::default();
        let mut machine = Negotiator::new(ME, 1, config, Dictionary::first(), seed);
        machine.handle(now, Input::Member { member: ME, place: place(0), active: true });
        machine.handle(now, Input::Pools(vec![OwnPool { gangs: true, ..pool(POOL, SERVERS, 8) }]));

        let workers = (0..SERVERS).map(|server| (host_name(server), (POOL.to_owned(), CLASS.to_owned(), server)));
        machine.handle_host(now, HostInput::Workers(workers.collect()));

        let mut real = Self { machine, now, runs: BTreeMap::new(), orders: VecDeque::new(), listed_changes: 0 };
        real.close(BTreeSet::new());
        real
    }

    fn feed(&mut self, input: Input) {
        self.machine.handle(self.now, input);
        self.settle();
    }

    /// Carries out the negotiator's actions until it has none.
    fn settle(&mut self) {
        loop {
            if let Some(action) = self.machine.poll_action() {
                self.perform(action);
            } else if let Some((_, notice)) = self.machine.poll_notice() {
                self.machine.handle_notice(self.now, ME, notice);
            } else if self.listed_changes != self.machine.provider().changes() {
                self.listed_changes = self.machine.provider().changes();
                let listing = self.machine.listing(self.listed_changes, 30 * DAY_MS);
                self.machine.handle_catalogue(self.now, Update::Listed(listing));
            } else {
                return;
            }
        }
    }

    fn perform(&mut self, action: Action) {
        let (machine, now) = (&mut self.machine, self.now);
        match action {
            Action::Persist { id, records } => {
                for record in records {
                    if let Record::Event(event) = record
                        && event.state == TaskState::Failed
                    {
                        self.orders.push_back(Order::Fail { job: number(event.task) });
                    }
                }
                machine.handle(now, Input::Persisted { up_to: id });
            }
            Action::Send { message, .. } => {
                machine.handle(now, Input::Message { from: ME, message });
            }
            Action::Run { order: RunOrder::Start { attempt, .. }, .. } => {
                let job = number(attempt.task);
                let lease = machine.provider().lease_record(attempt).expect("a run starts under a lease");

                self.orders.push_back(Order::Start { job, servers: lease.servers().collect() });
                self.runs.insert(job, attempt);
                machine.handle(now, Input::Run(attempt, RunNotice::Started));
            }
            Action::Load { task } => machine.handle(now, Input::Loaded { task, found: None }),
            Action::Admitted { task, result: Err(_) } => self.orders.push_back(Order::Fail { job: number(task) }),
            _ => {}
        }
    }
}

impl Scheduler for Real {
    fn advance(&mut self, now_ms: u64) {
        self.now = Now { mono: Monotonic(now_ms), wall: Timestamp(now_ms) };
        self.machine.handle_timeout(self.now);
        self.settle();
    }

    fn next_timeout_ms(&self) -> Option<u64> {
        self.machine.poll_timeout().map(|at| at.0)
    }

    fn submit(&mut self, job: u64, kind: JobKind) {
        let mut spec = gpu_task(8);
        spec.ranks = kind.ranks;
        spec.max_runtime.ms = kind.work_ms + kind.work_ms / 10;
        // A new gang then follows its predecessor at once, and the pool keeps its mix of jobs.
        spec.priority += u8::from(kind.ranks > 1);

        let mut document = serde_json::json!(spec);
        if kind.ranks > 1 {
            document["checkpoint"] = serde_json::json!({ "path": "checkpoints", "every": "30m" });
        }
        let submission = Submission { document: document.to_string().into(), ..submission(job, &spec) };
        self.feed(Input::Submit(Box::new(submission)));
    }

    fn close(&mut self, servers: BTreeSet<u32>) {
        self.feed(Input::Restrict(Restrictions {
            closed_servers: [((POOL.to_owned(), CLASS.to_owned()), servers)].into(),
            job_features: [(POOL.to_owned(), JobFeatures::CHECKPOINTS)].into(),
            ..Restrictions::default()
        }));
    }

    fn end_run(&mut self, job: u64, end: RunEnd) {
        let attempt = self.runs.remove(&job).expect("only a started run ends");
        if end.has_saved {
            self.machine.note_own_checkpoint(self.now, attempt);
            self.machine.note_checkpoint(self.now, attempt);
        }

        let mut outcome = RunOutcome { exit_code: Some(0), wall_ms: end.wall_ms, ..RunOutcome::default() };
        if let Some(verdict) = judge(&end.findings, None) {
            outcome.exit_code = None;
            outcome.reason = Some(verdict.reason.clone());
            self.machine.handle_host(self.now, HostInput::Judged(attempt, verdict));
        }
        self.feed(Input::Run(attempt, RunNotice::Ended(Box::new(outcome))));
    }

    fn poll_order(&mut self) -> Option<Order> {
        self.orders.pop_front()
    }
}
