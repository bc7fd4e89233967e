//! The custody state machine's entry points and shared state. `hold`, `follow` and `claim` implement its three roles.

use super::absent::Absent;
use super::action::{Action, Found, Input};
use super::allowed::AllowList;
use super::config::CustodyConfig;
use super::kept::{Following, Kept, Peer, Role};
use super::message::Message;
use super::ring;
use super::ring::Seat;
use crate::admission::Release;
use crate::negotiation::timers::Timers;
use crate::negotiation::{Attempt, Canceller, PersistId, Record, RestoredTask};
use consensus_base::table::Table;
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{Epoch, MemberId, TaskId};
use cpi::task::Durability;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of tasks being loaded at once. Messages for further tasks are dropped, and their senders retransmit.
const PARKED_MAX: usize = 4_096;
/// Maximum number of messages queued per task being loaded.
const PARKED_EACH_MAX: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Due {
    /// Send heartbeats and detect silent members.
    Scan,
    /// Answer a submission without waiting longer for a second disk.
    Answer(TaskId),
    /// Retransmit a task's write or claim.
    Task(TaskId),
    /// Poll for a task of this origin that only other members store.
    Absent(TaskId),
}

/// The action to take when a persist completes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Effect {
    /// An adopted state is on the local disk.
    Own(TaskId, u64),
    /// The claimant's promise to itself.
    Promised(TaskId, Epoch),
    /// The task is closed or has left this custodian; drop it from memory.
    Closed(TaskId),
}

/// The custodian's counters, for status output and metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CustodyStats {
    /// Tasks in memory that this node holds.
    pub held: usize,
    /// Tasks in memory that another member holds.
    pub followed: usize,
    /// Claims in flight or queued.
    pub claiming: usize,
    /// Total tasks adopted or reclaimed.
    pub adopted: u64,
    /// Total tasks returned or lost to another holder.
    pub superseded: u64,
    /// Copies refused because of `kept_per_member_max`, or because their task needs a later release.
    pub turned_away: u64,
    /// Custodians replaced.
    pub reseated: u64,
}

/// One node's side of the custody protocol. Sans-IO: it has no clock, socket, disk or global randomness.
///
/// Call `handle` or `handle_timeout`, drain `poll_action`, then re-arm the timer from `poll_timeout`. The driver must
/// guarantee that:
///
/// - the records of an [`Action::Persist`] or a step are on disk before it reports [`Input::Persisted`] or
///   [`Input::Stored`];
/// - an [`Action::Send`] waits for its persist;
/// - an [`Action::Load`] returns the latest write, whether or not it is synced.
pub struct Custodian {
    pub(super) me: MemberId,
    pub(super) boot: u64,
    pub(super) config: CustodyConfig,
    pub(super) tasks: Table<TaskId, Kept>,
    pub(super) members: BTreeMap<MemberId, Seat>,
    pub(super) peers: BTreeMap<MemberId, Peer>,
    /// The custodians that each origin allows, if it restricts them.
    pub(super) allowed: BTreeMap<MemberId, AllowList>,
    /// The release of each member, if it is known.
    pub(super) releases: BTreeMap<MemberId, Release>,
    /// Tasks waiting to be claimed.
    pub(super) queue: BTreeSet<TaskId>,
    pub(super) claiming: usize,
    /// Tasks held here for another origin.
    pub(super) adopted: BTreeSet<TaskId>,
    /// Open tasks of this origin for which this node is not a custodian.
    pub(super) absent: BTreeMap<TaskId, Absent>,
    parked: BTreeMap<TaskId, Vec<(MemberId, Message)>>,
    /// First writes of unknown tasks from members other than their origin, until another custodian vouches for them.
    pub(super) unvouched: BTreeMap<TaskId, (MemberId, super::message::Write)>,
    effects: VecDeque<(PersistId, Effect)>,
    pub(super) timers: Timers<Due>,
    pub(super) out: VecDeque<Action>,
    last: PersistId,
    pub(super) stats: CustodyStats,
}

impl Custodian {
    /// Creates a custodian without tasks. `seed` identifies the incarnation and must differ on every start.
    pub fn new(me: MemberId, config: CustodyConfig, seed: u64) -> Self {
        let own = (!config.regions.is_empty()).then(|| (me, AllowList { members: [me].into(), boot: None }));
        Self {
            allowed: own.into_iter().collect(),
            me,
            boot: seed,
            config,
            tasks: Table::default(),
            members: BTreeMap::new(),
            peers: BTreeMap::new(),
            releases: BTreeMap::new(),
            queue: BTreeSet::new(),
            claiming: 0,
            adopted: BTreeSet::new(),
            absent: BTreeMap::new(),
            parked: BTreeMap::new(),
            unvouched: BTreeMap::new(),
            effects: VecDeque::new(),
            timers: Timers::default(),
            out: VecDeque::new(),
            last: PersistId(0),
            stats: CustodyStats::default(),
        }
    }

    /// Restores the open tasks on disk; call it before handling any step or message. Tasks that this node held are
    /// claimed again under a higher epoch, and the others are followed.
    pub fn restore(&mut self, now: Now, tasks: Vec<RestoredTask>) {
        for RestoredTask { record, custody, .. } in tasks {
            let id = custody.task;
            if custody.closed || !custody.is_seated(self.me) {
                // This node was replaced, but stopped before it deleted the rows.
                self.clear_if_replaced(now, &custody);
                continue;
            }
            let holder = custody.holder();
            if holder == self.me || custody.custodians.len() < ring::CUSTODIANS {
                self.queue.insert(id);
            }
            self.insert(now, Some(Arc::new(record)), custody, holder, None);
        }
        self.begin_claims(now);
    }

    /// Selects the custodians of a new task: three members, or only this node if durability is `local` or no others are
    /// available.
    pub fn choose(&self, residency: &[String], requested: Option<Durability>) -> Vec<MemberId> {
        let others = || ring::complete(self.me, vec![self.me], &self.excluded_by(self.me), residency, &self.members);
        let quorum = requested.unwrap_or(self.config.durability) == Durability::Quorum;
        quorum.then(others).flatten().unwrap_or_else(|| vec![self.me])
    }

    /// Applies one input. Afterwards drain `poll_action` and re-arm `poll_timeout`.
    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::Step { record, task, events } => self.step(now, record, task, events),
            Input::Stored { task, revision } => self.stored(now, task, revision),
            Input::Persisted { up_to } => self.persisted(now, up_to),
            Input::Message { from, message } => self.message(now, from, message),
            Input::Loaded { task, found } => self.loaded(now, task, found),
            Input::Member { member, city, country, active } => {
                let info = self.members.entry(member).or_default();
                (info.city, info.country, info.active) = (city, country, active);
            }
            Input::Gone(member) => {
                self.members.remove(&member);
                self.releases.remove(&member);
            }
            Input::Reachable { member, reachable } => {
                if let Some(info) = self.members.get_mut(&member) {
                    info.reachable = reachable;
                }
            }
            Input::Cancel { task, by } => self.request_cancel(now, task, by),
        }
    }

    /// Runs the timers that are due; see [`Self::poll_timeout`]. A spurious call is harmless.
    pub fn handle_timeout(&mut self, now: Now) {
        while let Some(due) = self.timers.pop_due(now.mono) {
            match due {
                Due::Scan => self.scan(now),
                Due::Answer(task) => self.answer(now, task),
                Due::Absent(task) => self.ask_after(now, task),
                Due::Task(task) => self.task_due(now, task),
            }
        }
    }

    /// Returns the next action for the driver, or `None` if there is none.
    #[must_use]
    pub fn poll_action(&mut self) -> Option<Action> {
        self.out.pop_front()
    }

    /// Whether [`Self::poll_action`] would return an action.
    pub fn has_actions(&self) -> bool {
        !self.out.is_empty()
    }

    /// When to call [`Self::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Monotonic> {
        self.timers.next()
    }

    /// The current counters.
    pub fn stats(&self) -> CustodyStats {
        let held = self.tasks.values().filter(|k| matches!(k.role, Role::Holding(_))).count();
        let claiming = self.claiming + self.queue.len();
        CustodyStats { held, claiming, followed: self.tasks.len().saturating_sub(held + self.claiming), ..self.stats }
    }

    /// Whether this node is the task's active holder: it accepted the task, or a majority stored its adoption.
    pub fn is_holding(&self, task: TaskId) -> bool {
        matches!(self.tasks.get(&task), Some(Kept { role: Role::Holding(h), .. }) if h.working)
    }

    /// The holder of a task in memory, as far as this custodian knows.
    pub fn holder(&self, task: TaskId) -> Option<MemberId> {
        self.tasks.get(&task).map(|kept| kept.record.holder())
    }

    /// The newest state of a task in memory, perhaps ahead of the disk.
    pub fn record(&self, task: TaskId) -> Option<&super::CustodyRecord> {
        self.tasks.get(&task).map(|kept| &*kept.record)
    }

    /// Whether a majority of a task's custodians has stored `revision`, which is on the local disk. A follower's copy and
    /// its holder's make a majority, and a task that is no longer in memory has closed.
    pub fn is_committed(&self, task: TaskId, revision: u64) -> bool {
        match self.tasks.get(&task).map(|kept| &kept.role) {
            Some(Role::Holding(holding)) => holding.counted >= Some(revision),
            Some(Role::Claiming(_)) => false,
            Some(Role::Following(_)) | None => true,
        }
    }

    /// The newest states of all tasks in memory.
    pub(crate) fn records(&self) -> impl Iterator<Item = &super::CustodyRecord> {
        self.tasks.values().map(|kept| &*kept.record)
    }

    /// Whether all other custodians of a task have been silent for so long that a lease renewed now could outlast an
    /// adopter's first one.
    pub(crate) fn is_isolated(&self, now: Now, task: TaskId) -> bool {
        let is_recent = |peer: &Peer| now.mono.since_ms(peer.contact_at) < self.config.orphan_after_ms / 2;
        let others = self.tasks.get(&task).map(|kept| kept.others(self.me)).unwrap_or_default();
        !others.is_empty() && !others.iter().filter_map(|member| self.peers.get(member)).any(is_recent)
    }

    /// Keeps a member that announced a stop as a custodian until `by`.
    pub(crate) fn expect_back(&mut self, member: MemberId, by: Monotonic) {
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.back_by = by;
        }
    }

    // ---- helpers shared by the three roles

    pub(super) fn act(&mut self, action: Action) {
        self.out.push_back(action);
    }

    pub(super) fn persist(&mut self, records: Vec<Record>, effect: Option<Effect>) -> PersistId {
        self.last.0 += 1;
        self.out.push_back(Action::Persist { id: self.last, records });
        if let Some(effect) = effect {
            self.effects.push_back((self.last, effect));
        }
        self.last
    }

    pub(super) fn send(&mut self, to: MemberId, message: Message, after: Option<PersistId>) {
        self.act(Action::Send { to, message, after });
    }

    /// Arms a task's timer, unless it is due sooner.
    pub(super) fn arm(&mut self, id: TaskId, at: Monotonic) {
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if kept.due.is_none_or(|due| at < due) {
            kept.due = Some(at);
            self.timers.arm(Due::Task(id), at);
        }
    }

    /// Adds a task to memory as a follower.
    pub(super) fn insert(
        &mut self,
        now: Now,
        task: Option<Arc<crate::negotiation::TaskRecord>>,
        record: super::CustodyRecord,
        holder: MemberId,
        boot: Option<u64>,
    ) {
        let id = record.task;
        let role = Role::Following(Following { holder, boot, since: now.mono });
        let record = Arc::new(record);
        let kept = Kept::new(task, record, role);
        self.share(now, &kept.record, true);
        self.peers.entry(holder).or_default().followed.insert(id);
        self.absent.remove(&id);
        self.tasks.insert(id, kept);
    }

    /// Increments (`more`) or decrements the shared-task count of the task's other custodians.
    pub(super) fn share(&mut self, now: Now, record: &super::CustodyRecord, more: bool) {
        for member in record.seats().filter(|m| *m != self.me) {
            let peer = self.peers.entry(member).or_default();
            if more {
                if peer.shared == 0 {
                    self.timers.arm_once(Due::Scan, now.mono.plus_ms(self.config.beat_every_ms.max(1)));
                    peer.contact_at = peer.contact_at.max(now.mono);
                }
                peer.shared += 1;
            } else {
                peer.shared = peer.shared.saturating_sub(1);
            }
        }
    }

    /// Changes this node's role for a task, notifying the local origin if it loses the task.
    pub(super) fn turn(&mut self, id: TaskId, role: Role) {
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        let before = std::mem::replace(&mut kept.role, role);
        let by = match &kept.role {
            Role::Following(following) => following.holder,
            _ => kept.record.holder(),
        };
        let cancel_by = kept.cancel_by.take_if(|_| matches!(kept.role, Role::Following(_)) && by != self.me);
        kept.due = None;
        let record = Arc::clone(&kept.record);
        self.leave(&record, before, by, cancel_by);
        match &self.tasks[&id].role {
            Role::Following(_) => drop(self.peers.entry(by).or_default().followed.insert(id)),
            Role::Claiming(_) => self.claiming += 1,
            Role::Holding(_) if record.origin != self.me => drop(self.adopted.insert(id)),
            Role::Holding(_) => {}
        }
    }

    /// Cleans up after leaving a role. Forwards a pending cancellation (`cancel_by`) to the new holder `by`.
    fn leave(&mut self, record: &super::CustodyRecord, role: Role, by: MemberId, cancel_by: Option<Canceller>) {
        let id = record.task;
        self.timers.disarm(Due::Task(id));
        if let Some(principal) = cancel_by.filter(|_| by != self.me) {
            self.send_cancel(by, id, &principal);
        }
        match role {
            Role::Following(following) => {
                if let Some(peer) = self.peers.get_mut(&following.holder) {
                    peer.followed.remove(&id);
                }
            }
            Role::Claiming(_) => self.claiming = self.claiming.saturating_sub(1),
            Role::Holding(held) => {
                self.adopted.remove(&id);
                self.timers.disarm(Due::Answer(id));
                if held.working {
                    self.stats.superseded += 1;
                    self.act(Action::Superseded { task: id, by });
                    if let Some(cancel) = record.cancel.as_ref().filter(|_| by != self.me) {
                        // The cancellation may not have committed, so forward it to the new holder.
                        self.send_cancel(by, id, &cancel.by);
                    }
                }
            }
        }
    }

    /// Forgets a task; its rows stay on disk.
    pub(super) fn forget(&mut self, now: Now, id: TaskId) {
        let Some(Kept { record, role, cancel_by, .. }) = self.tasks.swap_remove(&id) else { return };
        self.leave(&record, role, record.holder(), cancel_by);
        self.share(now, &record, false);
        self.queue.remove(&id);
    }

    /// Deletes the local copy after this node was replaced as a custodian; an origin keeps its copy for its users. A
    /// tombstone remains. Without it this node could promise to a custodian that knows only the old set, and form a
    /// majority of that set with it.
    fn clear_if_replaced(&mut self, now: Now, record: &super::CustodyRecord) {
        if record.closed || record.is_seated(self.me) {
            return;
        }
        if record.origin == self.me {
            self.miss(now, record);
        } else {
            self.persist(vec![Record::Unseated(Box::new(record.tombstone()))], None);
        }
    }

    fn persisted(&mut self, now: Now, up_to: PersistId) {
        while self.effects.front().is_some_and(|(id, _)| *id <= up_to) {
            match self.effects.pop_front() {
                Some((_, Effect::Own(task, revision))) => self.stored(now, task, revision),
                Some((_, Effect::Promised(task, epoch))) => self.promised_to_self(now, task, epoch),
                Some((_, Effect::Closed(task))) => {
                    if let Some(record) = self.tasks.get(&task).map(|kept| kept.record.clone()) {
                        self.forget(now, task);
                        self.clear_if_replaced(now, &record);
                    }
                }
                None => return,
            }
        }
    }

    fn message(&mut self, now: Now, from: MemberId, message: Message) {
        let boot = match &message {
            Message::Beat { boot } => Some(*boot),
            Message::Write(write) => Some(write.boot),
            Message::Claim(claim) => Some(claim.boot),
            _ => None,
        };
        self.record_contact(now, from, boot);
        let message = match message {
            Message::Beat { boot } => return self.expire_allowed(from, boot),
            Message::Allowed { origin, boot, members } => return self.learn_allowed(from, origin, boot, members),
            other => other,
        };
        let Some(id) = message.task() else { return };
        if self.tasks.contains_key(&id) {
            self.about(now, from, message);
            return;
        }
        match message {
            Message::Write(_)
            | Message::Claim(_)
            | Message::Enquire { .. }
            | Message::Vouch { .. }
            | Message::Unsettled { .. } => {}
            // Not while its rows are being loaded, because the loaded state would overwrite the end.
            Message::Told { record } if !self.parked.contains_key(&id) => return self.on_absent_reply(from, *record),
            Message::Vouched { task, epoch } => return self.vouched(now, from, task, epoch),
            _ => return,
        }
        let known = self.parked.len();
        match self.parked.get_mut(&id) {
            Some(parked) if parked.len() < PARKED_EACH_MAX => parked.push((from, message)),
            Some(_) => {}
            None if known < PARKED_MAX => {
                self.parked.insert(id, vec![(from, message)]);
                self.act(Action::Load { task: id });
            }
            None => {}
        }
    }

    /// Processes the messages that were waiting for a task to load.
    fn loaded(&mut self, now: Now, id: TaskId, found: Option<Found>) {
        let parked = self.parked.remove(&id).unwrap_or_default();
        for (from, message) in parked {
            if self.tasks.contains_key(&id) {
                self.about(now, from, message);
                continue;
            }
            let found = match &found {
                Some(Found::Gone(custody)) if self.is_custodian_again(&message, custody) => {
                    self.about_new(now, from, message);
                    continue;
                }
                Some(Found::Gone(custody)) => {
                    self.about_closed(from, &message, custody);
                    continue;
                }
                Some(Found::Task(found)) => Some(found),
                None => None,
            };
            match found {
                Some(found) if self.is_custodian_again(&message, &found.custody) => {
                    self.about_new(now, from, message);
                }
                Some(found) if found.custody.closed || !found.custody.is_seated(self.me) => {
                    self.about_closed(from, &message, &found.custody);
                }
                Some(found) => {
                    let holder = found.custody.holder();
                    self.insert(now, Some(Arc::new(found.record.clone())), found.custody.clone(), holder, None);
                    self.about(now, from, message);
                }
                None => self.about_new(now, from, message),
            }
        }
    }

    /// Dispatches a message about a task in memory.
    fn about(&mut self, now: Now, from: MemberId, message: Message) {
        match message {
            Message::Beat { .. } | Message::Allowed { .. } => {}
            Message::Write(write) => self.write(now, from, *write),
            Message::Written { task, written, revision, events } => {
                self.written(now, from, task, (written, revision), events);
            }
            Message::Lacks { task } => self.lacks(from, task),
            Message::Refused { task, promised } => self.refused(now, from, task, promised),
            Message::Claim(claim) => self.claimed(now, from, *claim),
            Message::Promise { task, epoch, record } => self.promised(now, from, task, epoch, *record),
            Message::Told { record } => self.on_closed_or_replaced(now, from, *record),
            Message::Return { task, epoch } => self.returned(now, from, task, epoch),
            Message::Enquire { task } => self.on_enquiry(from, task),
            Message::Unknown { task } => self.unknown(now, from, task),
            Message::Vouch { task, epoch } => self.vouch(from, task, epoch),
            Message::Vouched { .. } => {}
            Message::Unsettled { task, fence } => self.unsettled(from, Attempt { task, fence }),
            Message::Cancel { task, by } => {
                if self.tasks.get(&task).is_some_and(|kept| may_cancel(kept, from)) {
                    self.cancel_locally(task, by);
                }
            }
        }
    }

    pub(super) fn send_cancel(&mut self, to: MemberId, task: TaskId, by: &Canceller) {
        self.send(to, Message::Cancel { task, by: by.clone() }, None);
    }

    pub(crate) fn request_cancel(&mut self, now: Now, task: TaskId, principal: Canceller) {
        if let Some(absent) = self.absent.get_mut(&task) {
            absent.cancel_by = Some(principal);
            return self.ask_after(now, task);
        }
        let Some(holder) = self.holder(task) else { return };
        let claims = matches!(self.tasks.get(&task), Some(Kept { role: Role::Claiming(_), .. }));
        if holder == self.me || claims || self.is_holding(task) {
            self.cancel_locally(task, principal);
        } else if self.record(task).is_some_and(|record| record.origin == self.me) {
            self.send_cancel(holder, task, &principal);
        }
    }

    /// Cancels a held task immediately, and a task being claimed as soon as it is held.
    fn cancel_locally(&mut self, task: TaskId, principal: Canceller) {
        if self.is_holding(task) {
            self.act(Action::Cancel { task, by: principal });
        } else if let Some(kept) = self.tasks.get_mut(&task)
            && (matches!(kept.role, Role::Claiming(_)) || kept.record.holder() == self.me)
        {
            kept.cancel_by = Some(principal);
        }
    }

    fn task_due(&mut self, now: Now, id: TaskId) {
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        kept.due = None;
        match &kept.role {
            Role::Holding(_) => self.repeat_writes(now, id),
            Role::Claiming(_) => self.repeat_claim(now, id),
            Role::Following(_) => {}
        }
    }
}

/// Whether `member` may request a cancellation: it is the origin, or the previous holder, which forwards one that it
/// accepted but could not commit. Being a custodian is not enough.
fn may_cancel(kept: &Kept, member: MemberId) -> bool {
    let handed_over = matches!(&kept.role, Role::Holding(holding) if holding.from == Some(member));
    member == kept.record.origin || member == kept.record.written.member || handed_over
}
