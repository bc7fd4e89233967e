//! Test harness: negotiators with simulated disks, runs and messages. The test drives every step, so it can choose any
//! interleaving. Invariants are checked after each step.

use super::{place, pool};
use crate::custody::CustodyRecord;
use crate::negotiation::*;
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Default)]
pub struct Disk {
    pub tasks: BTreeMap<TaskId, TaskRecord>,
    pub custody: BTreeMap<TaskId, CustodyRecord>,
    events: BTreeMap<TaskId, (u32, TaskState)>,
    pub leases: BTreeMap<Attempt, LeaseRecord>,
    pub ended_runs: Vec<EndedRun>,
    pub decisions: Vec<Decision>,
    pub stays: Vec<Stay>,
    pub gangs: BTreeMap<TaskId, WaitingGang>,
    unsynced: Vec<(PersistId, Vec<Record>)>,
    synced: PersistId,
}

pub struct Node {
    pub member: MemberId,
    pub machine: Option<Negotiator>,
    pub disk: Disk,
    /// Runs, and whether each was started.
    pub runs: BTreeMap<Attempt, bool>,
    pub pools: Vec<OwnPool>,
    /// Set for a manual pool, whose runs wait for [`Net::fulfil`].
    pub ready_in_ms: Option<u64>,
    incarnation: u64,
    held: Vec<(PersistId, MemberId, Message)>,
    orders: Vec<(PersistId, RunOrder)>,
}

pub struct Net {
    pub nodes: Vec<Node>,
    pub mail: Vec<(usize, usize, Message)>,
    /// Whether notices reach other regions, at once. Otherwise they are lost.
    pub delivers_notices: bool,
    pub now_ms: u64,
    pub config: NegotiationConfig,
    pub admitted: BTreeSet<TaskId>,
    pub plans: Vec<PlanResult>,
    pub fetch_result: Result<(), cpi::reason::Reason>,
    /// If set, cancelled runs are collected here and continue.
    pub stopping: Option<BTreeSet<Attempt>>,
    bound: BTreeMap<(TaskId, Fence), MemberId>,
    ends: BTreeMap<TaskId, (Option<Fence>, ContentDigest)>,
    digests: u64,
}

fn manual_pool(ready_in_ms: u64) -> Input {
    Input::Restrict(Restrictions { ready_in_ms: [("p".to_owned(), ready_in_ms)].into(), ..Restrictions::default() })
}

impl Net {
    /// Connected regions with one pool each, given as (servers, chips per server).
    pub fn of(pools: &[(u32, u64)], mut config: NegotiationConfig) -> Self {
        config.custody.durability = crate::custody::Durability::Local;
        let nodes = pools.iter().enumerate().map(|(index, (servers, chips))| Node {
            member: MemberId(index as u64 + 1),
            machine: None,
            disk: Disk::default(),
            runs: BTreeMap::new(),
            pools: vec![pool(*servers, *chips)],
            ready_in_ms: None,
            incarnation: 0,
            held: Vec::new(),
            orders: Vec::new(),
        });
        let mut net = Self {
            nodes: nodes.collect(),
            mail: Vec::new(),
            delivers_notices: true,
            now_ms: 0,
            config,
            admitted: BTreeSet::new(),
            plans: Vec::new(),
            fetch_result: Ok(()),
            stopping: None,
            bound: BTreeMap::new(),
            ends: BTreeMap::new(),
            digests: 0,
        };
        for index in 0..pools.len() {
            net.start(index);
        }
        net.gossip();
        net
    }

    pub fn now(&self) -> Now {
        Now { mono: Monotonic(self.now_ms), wall: Timestamp(self.now_ms) }
    }

    pub fn start(&mut self, index: usize) {
        if self.nodes[index].machine.is_some() {
            return;
        }
        let (now, count) = (self.now(), self.nodes.len());
        let node = &mut self.nodes[index];
        node.incarnation += 1;
        let seed = node.member.0 * 1000 + node.incarnation;
        let mut machine =
            Negotiator::new(node.member, node.incarnation, self.config.clone(), Dictionary::first(), seed);
        for other in 0..count {
            let member = MemberId(other as u64 + 1);
            machine.handle(now, Input::Member { member, place: place(other), active: true });
            machine.handle(now, Input::Rtt { member, rtt_ms: Some(10) });
        }
        let open = node.disk.custody.values().filter(|c| !c.closed);
        let tasks = open.filter_map(|custody| {
            let record = node.disk.tasks.get(&custody.task)?.clone();
            let (events, state) = node.disk.events.get(&custody.task).copied().unwrap_or((0, TaskState::Pending));
            Some(RestoredTask { record, custody: custody.clone(), events, state })
        });
        let restored = Restored {
            tasks: tasks.collect(),
            leases: node.disk.leases.values().cloned().collect(),
            gangs: node.disk.gangs.values().cloned().collect(),
        };
        machine.restore(now, restored);
        if let Some(ms) = node.ready_in_ms {
            machine.handle(now, manual_pool(ms));
        }
        machine.handle(now, Input::Pools(node.pools.clone()));
        node.machine = Some(machine);
        self.perform(index);
    }

    /// Kills the process. Unsynced writes and the messages and orders waiting for them are lost; runs continue.
    pub fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.machine = None;
        node.disk.unsynced.clear();
        node.disk.synced = PersistId::default();
        node.held.clear();
        node.orders.clear();
    }

    pub fn gossip(&mut self) {
        self.digests += 1;
        let digests: Vec<Digest> =
            self.nodes.iter().filter_map(|n| Some(n.machine.as_ref()?.digest(self.digests, 60_000))).collect();
        for index in 0..self.nodes.len() {
            for digest in &digests {
                self.feed(index, Input::Digest(Arc::new(digest.clone())));
            }
        }
    }

    pub fn feed(&mut self, index: usize, input: Input) {
        let now = self.now();
        let Some(machine) = &mut self.nodes[index].machine else { return };
        machine.handle(now, input);
        self.perform(index);
    }

    pub fn feed_host(&mut self, index: usize, input: crate::negotiation::HostInput) {
        let now = self.now();
        self.nodes[index].machine.as_mut().expect("it is up").handle_host(now, input);
        self.perform(index);
    }

    pub fn update(&mut self, index: usize, change: impl FnOnce(&mut Negotiator, Now)) {
        let now = self.now();
        change(self.nodes[index].machine.as_mut().expect("it is up"), now);
        self.perform(index);
    }

    fn perform(&mut self, index: usize) {
        let mut local = Vec::new();
        while let Some(action) = self.nodes[index].machine.as_mut().and_then(Negotiator::poll_action) {
            match action {
                // All tasks here have local durability.
                Action::Custody { .. } | Action::Load { .. } | Action::Durable { .. } => {}
                Action::Persist { id, records } => {
                    self.nodes[index].disk.unsynced.push((id, records));
                }
                Action::Send { to, message, after } => {
                    self.assert_persisted(index, &message, after);
                    let node = &mut self.nodes[index];
                    match after.filter(|after| *after > node.disk.synced) {
                        Some(after) => node.held.push((after, to, message)),
                        None => self.mail.push((index, to.0 as usize - 1, message)),
                    }
                }
                Action::Run { order: RunOrder::Renew { mut runs, until }, .. } => {
                    // As in the node's driver, do not renew runs whose start order is still queued.
                    let waiting = &self.nodes[index].orders;
                    runs.retain(|run| !waiting.iter().any(|(_, order)| order.attempts().contains(run)));
                    local.extend(self.order(index, RunOrder::Renew { runs, until }));
                }
                Action::Run { order, after } => {
                    let node = &mut self.nodes[index];
                    let same = node.orders.iter().filter(|(_, o)| o.attempts() == order.attempts());
                    let after = same.map(|(after, _)| *after).fold(after.unwrap_or_default(), PersistId::max);
                    if after > node.disk.synced {
                        node.orders.push((after, order));
                    } else {
                        local.extend(self.order(index, order));
                    }
                }
                Action::Fetch { attempt, .. } => {
                    local.push(Input::Fetched { attempt, result: self.fetch_result.clone() })
                }
                Action::Planned(plan) => self.plans.push(*plan),
                Action::Admitted { .. } => {}
            }
        }
        for input in local {
            self.feed(index, input);
        }
        while let Some((to, notice)) = self.nodes[index].machine.as_mut().and_then(Negotiator::poll_notice) {
            let (from, to) = (self.nodes[index].member, to.0 as usize - 1);
            if to == index || self.delivers_notices && self.nodes[to].machine.is_some() {
                self.update(to, |machine, now| machine.handle_notice(now, from, notice));
            }
        }
        self.check(index);
    }

    /// Asserts that the record behind a message is on disk or in a persist that the message waits for.
    fn assert_persisted(&self, index: usize, message: &Message, after: Option<PersistId>) {
        let disk = &self.nodes[index].disk;
        let written = |found: &dyn Fn(&Record) -> bool| {
            let up_to = after.unwrap_or_default();
            disk.unsynced.iter().any(|(id, records)| *id <= up_to && records.iter().any(found))
        };
        match message {
            Message::Accepted(m) => {
                let attempt = Attempt { task: m.task, fence: m.fence };
                let is = |r: &Record| matches!(r, Record::Lease(l) if l.attempt == attempt);
                assert!(disk.leases.contains_key(&attempt) || written(&is), "accepted before its lease");
            }
            Message::Ended(m) => {
                let attempt = Attempt { task: m.task, fence: m.fence };
                let over = |l: &LeaseRecord| l.attempt == attempt && l.phase == LeasePhase::Ended;
                let is = |r: &Record| matches!(r, Record::Lease(l) if over(l));
                assert!(disk.leases.get(&attempt).is_some_and(over) || written(&is), "an end before its record");
            }
            Message::Bound(attempt) => {
                let bound = disk.custody.get(&attempt.task).and_then(|c| c.binding.as_ref());
                assert!(bound.is_some_and(|b| b.fence == attempt.fence), "bound before the binding was on disk");
            }
            _ => {}
        }
    }

    /// Simulates an executor that replies immediately.
    fn order(&mut self, index: usize, order: RunOrder) -> Vec<Input> {
        let ended = |attempt, reason: Option<ReasonCode>| {
            let outcome = RunOutcome { reason: reason.map(Into::into), wall_ms: 10, ..RunOutcome::default() };
            Input::Run(attempt, RunNotice::Ended(Box::new(outcome)))
        };
        let is_manual = self.nodes[index].ready_in_ms.is_some();
        let runs = &mut self.nodes[index].runs;
        match order {
            RunOrder::Start { .. } if is_manual => Vec::new(),
            RunOrder::Reattach(grant) if is_manual && runs.get(&grant.attempt) == Some(&false) => Vec::new(),
            RunOrder::Prepare(grant) => {
                runs.entry(grant.attempt).or_insert(false);
                Vec::new()
            }
            RunOrder::Start { attempt, .. } => {
                runs.insert(attempt, true);
                let bound = self.bound.get(&(attempt.task, attempt.fence));
                assert_eq!(
                    bound,
                    Some(&self.nodes[index].member),
                    "a run started without a durable binding to this region"
                );
                vec![Input::Run(attempt, RunNotice::Started)]
            }
            RunOrder::Reattach(grant) => match runs.get_mut(&grant.attempt) {
                // A run that was only staged starts here.
                Some(started) => {
                    *started = true;
                    vec![Input::Run(grant.attempt, RunNotice::Started)]
                }
                None => vec![Input::Run(grant.attempt, RunNotice::Lost(ReasonCode::RunLost.into()))],
            },
            RunOrder::Cancel(attempt) if self.stopping.is_some() => {
                self.stopping.get_or_insert_default().insert(attempt);
                Vec::new()
            }
            RunOrder::Cancel(attempt) => {
                runs.remove(&attempt);
                vec![ended(attempt, Some(ReasonCode::Cancelled))]
            }
            RunOrder::Release(attempt) => {
                runs.remove(&attempt);
                Vec::new()
            }
            RunOrder::Renew { until, .. } => {
                assert!(until.0 > self.now_ms, "a renewal had already expired");
                Vec::new()
            }
        }
    }

    /// Makes a region's pool `p` a manual one.
    pub fn make_manual(&mut self, index: usize, ready_in_ms: u64) {
        self.nodes[index].ready_in_ms = Some(ready_in_ms);
        self.feed(index, manual_pool(ready_in_ms));
        self.gossip();
    }

    /// Starts a run that waits for its work order.
    pub fn fulfil(&mut self, index: usize, attempt: Attempt) {
        assert_eq!(self.nodes[index].runs.insert(attempt, true), Some(false), "the run no longer waits");
        self.feed(index, Input::Run(attempt, RunNotice::Started));
    }

    /// Completes a run successfully.
    pub fn end_run(&mut self, index: usize, attempt: Attempt) {
        if self.nodes[index].machine.is_some() && self.nodes[index].runs.remove(&attempt).is_some() {
            let outcome = RunOutcome { exit_code: Some(0), wall_ms: 1_000, ..RunOutcome::default() };
            self.feed(index, Input::Run(attempt, RunNotice::Ended(Box::new(outcome))));
        }
    }

    /// Syncs the first `count` pending persists.
    pub fn sync(&mut self, index: usize, count: usize) {
        let count = count.min(self.nodes[index].disk.unsynced.len());
        if count == 0 || self.nodes[index].machine.is_none() {
            return;
        }
        let disk = &mut self.nodes[index].disk;
        let safe: Vec<(PersistId, Vec<Record>)> = disk.unsynced.drain(..count).collect();
        let up_to = safe[count - 1].0;
        disk.synced = up_to;
        for record in safe.into_iter().flat_map(|(_, records)| records) {
            self.keep(index, record);
        }
        let node = &mut self.nodes[index];
        let (released, held) = std::mem::take(&mut node.held).into_iter().partition(|(after, ..)| *after <= up_to);
        node.held = held;
        let released: Vec<(PersistId, MemberId, Message)> = released;
        self.mail.extend(released.into_iter().map(|(_, to, message)| (index, to.0 as usize - 1, message)));
        self.feed(index, Input::Persisted { up_to });
        let node = &mut self.nodes[index];
        let (ready, orders) = std::mem::take(&mut node.orders).into_iter().partition(|(after, _)| *after <= up_to);
        node.orders = orders;
        let ready: Vec<(PersistId, RunOrder)> = ready;
        for (_, order) in ready {
            for input in self.order(index, order) {
                self.feed(index, input);
            }
        }
    }

    fn keep(&mut self, index: usize, record: Record) {
        match &record {
            Record::Custody(custody) => {
                if let Some(binding) = &custody.binding {
                    let held = self.bound.entry((custody.task, binding.fence)).or_insert(binding.provider);
                    assert_eq!(*held, binding.provider, "two providers under fence {}", binding.fence);
                }
                if let Some(end) = &custody.end {
                    let first = self.ends.entry(custody.task).or_insert((end.fence, end.digest));
                    assert_eq!(*first, (end.fence, end.digest), "two results of {}", custody.task);
                }
            }
            Record::Task(task) => {
                self.admitted.insert(task.task);
            }
            _ => {}
        }
        let disk = &mut self.nodes[index].disk;
        match record {
            Record::Task(task) => drop(disk.tasks.insert(task.task, Arc::unwrap_or_clone(task))),
            Record::Custody(custody) => drop(disk.custody.insert(custody.task, Arc::unwrap_or_clone(custody))),
            Record::Event(event) => drop(disk.events.insert(event.task, (event.seq, event.state))),
            Record::Decision(decision) => disk.decisions.push(*decision),
            Record::Stay(stay) => disk.stays.push(*stay),
            Record::Lease(lease) => drop(disk.leases.insert(lease.attempt, Arc::unwrap_or_clone(lease))),
            Record::LeaseSettled(attempt) => drop(disk.leases.remove(&attempt)),
            Record::KeptServers(task, Some(gang)) => drop(disk.gangs.insert(task, *gang)),
            Record::KeptServers(task, None) => drop(disk.gangs.remove(&task)),
            Record::EndedRun(run) => disk.ended_runs.push(*run),
            _ => {}
        }
    }

    /// Delivers the message at index `which`. With `again` it stays queued as a duplicate.
    pub fn deliver(&mut self, which: usize, again: bool) {
        let (from, to, message) = if again { self.mail[which].clone() } else { self.mail.remove(which) };
        self.feed(to, Input::Message { from: self.nodes[from].member, message });
    }

    pub fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        for index in 0..self.nodes.len() {
            let now = self.now();
            if let Some(machine) = &mut self.nodes[index].machine {
                machine.handle_timeout(now);
                self.perform(index);
            }
        }
    }

    /// Delivers all messages in order and syncs all disks until nothing is pending.
    pub fn settle(&mut self) {
        while !self.mail.is_empty() || self.nodes.iter().any(|n| n.machine.is_some() && !n.disk.unsynced.is_empty()) {
            while !self.mail.is_empty() {
                self.deliver(0, false);
            }
            for index in 0..self.nodes.len() {
                self.sync(index, usize::MAX);
            }
        }
    }

    fn check(&self, index: usize) {
        let Some(machine) = &self.nodes[index].machine else { return };
        assert!(machine.provider().is_sound(), "region {index} is overcommitted");
    }

    pub fn provider(&self, index: usize) -> &Negotiator {
        self.nodes[index].machine.as_ref().unwrap()
    }

    /// The region bound to a task, according to the origin's disk.
    pub fn holder(&self, origin: usize, task: TaskId) -> Option<usize> {
        let binding = self.nodes[origin].disk.custody.get(&task)?.binding.as_ref()?;
        Some(binding.provider.0 as usize - 1)
    }

    /// How a task ended, according to the origin's disk: `Some(None)` for success.
    pub fn end(&self, origin: usize, task: TaskId) -> Option<Option<ReasonCode>> {
        let end = self.nodes[origin].disk.custody.get(&task)?.end.as_ref()?;
        Some(end.reason.as_ref().map(|reason| reason.code))
    }

    /// Lets runs end and time pass until every admitted task has ended and nothing is held.
    pub fn come_to_rest(&mut self) {
        for index in 0..self.nodes.len() {
            self.start(index);
        }
        for _ in 0..600 {
            self.settle();
            let over = |n: &Node| n.disk.custody.values().all(|c| c.closed) && n.disk.leases.is_empty();
            if self.nodes.iter().all(over) {
                break;
            }
            for index in 0..self.nodes.len() {
                let runs: Vec<Attempt> =
                    self.nodes[index].runs.iter().filter(|(_, started)| **started).map(|(a, _)| *a).collect();
                for attempt in runs {
                    self.end_run(index, attempt);
                }
            }
            self.gossip();
            self.wait(1_000);
        }
        self.wait(61_000);
        self.settle();
        for (index, node) in self.nodes.iter().enumerate() {
            assert_eq!(self.provider(index).provider().holds(), 0, "a hold of region {index} never ended");
            assert!(node.disk.leases.is_empty(), "a lease of region {index} was never settled");
            for custody in node.disk.custody.values() {
                assert!(custody.end.is_some(), "{} of region {index} never ended", custody.task);
            }
        }
        let known: BTreeSet<TaskId> = self.nodes.iter().flat_map(|n| n.disk.custody.keys().copied()).collect();
        assert!(self.admitted.is_subset(&known), "an acknowledged task is lost");
    }
}
