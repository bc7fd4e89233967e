//! The follower role (Paxos acceptor): stores the holder's writes, promises epochs and detects silent holders.

use super::action::Action;
use super::custodian::{Custodian, Due, Effect};
use super::kept::{Following, Kept, Role};
use super::message::{Claim, Message, Write};
use super::record::CustodyRecord;
use crate::admission::Release;
use crate::negotiation::{Attempt, Record};
use consensus_base::time::{Monotonic, Now};
use cpi::ids::{Epoch, MemberId, TaskId};
use std::sync::Arc;

/// A follower asks about a task after this many multiples of `orphan_after_ms` without a write.
const ENQUIRE_AFTER_TIMEOUTS: u64 = 20;
/// The same if nothing was written under the promised epoch yet. Longer than any custodian's failover timeout.
const ENQUIRE_UNWRITTEN_AFTER_TIMEOUTS: u64 = 4;
/// Maximum number of first writes awaiting a witness. Evicted writes are retransmitted.
const UNVOUCHED_MAX: usize = 256;
/// Maximum number of enquiries per scan.
const ENQUIRIES_PER_SCAN: usize = 256;

impl Custodian {
    /// Records contact with a member, and its incarnation if the message has one.
    pub(super) fn record_contact(&mut self, now: Now, from: MemberId, boot: Option<u64>) {
        let gap_ms = self.config.orphan_after_ms;
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if peer.alive_since.is_none() || now.mono.since_ms(peer.contact_at) > gap_ms {
            peer.alive_since = Some(now.mono);
        }
        peer.contact_at = now.mono;
        peer.spoke_at = Some(now.mono);
        if boot.is_some() && peer.boot != boot {
            peer.boot = boot;
            (peer.boot_at, peer.back_by) = (now.mono, now.mono);
            peer.alive_since = Some(now.mono);
        }
    }

    /// Acts until `until` as if `member` were sending heartbeats, so that it keeps its tasks and its place.
    pub(crate) fn presume_alive(&mut self, member: MemberId, until: Monotonic) {
        if let Some(peer) = self.peers.get_mut(&member) {
            peer.contact_at = peer.contact_at.max(until);
        }
    }

    /// Handles a write to a task in memory.
    pub(super) fn write(&mut self, now: Now, from: MemberId, write: Write) {
        let id = write.record.task;
        let me = self.me;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if !kept.is_custodian(from) && kept.record.promised.member != from {
            // The sender was replaced, or was added in a state not seen here yet. In that case a known custodian will
            // send it.
            let (record, after) = (Box::new((*kept.record).clone()), kept.persist);
            self.send(from, Message::Told { record }, after);
            return;
        }
        if write.record.written < kept.record.promised {
            let (promised, after) = (kept.record.promised, kept.persist);
            self.send(from, Message::Refused { task: id, promised }, after);
            return;
        }
        if write.record.version() <= kept.record.version() {
            let (written, revision, events) = (kept.record.written, kept.record.revision, kept.record.events);
            let after = kept.persist;
            if let Role::Following(following) = &mut kept.role {
                following.boot = Some(write.boot);
                following.since = now.mono;
            }
            if kept.record.written == write.record.written {
                self.send(from, Message::Written { task: id, written, revision, events }, after);
            }
            return;
        }
        let mut record = write.record;
        record.promised = record.written;
        let before = std::mem::replace(&mut kept.record, Arc::new(record));
        if kept.task.is_none() {
            kept.task = write.task.map(Arc::new);
        }
        let record = kept.record.clone();
        self.turn(id, Role::Following(Following { holder: from, boot: Some(write.boot), since: now.mono }));
        if before.custodians != record.custodians || before.former != record.former {
            self.share(now, &before, false);
            self.share(now, &record, true);
        }
        self.queue.remove(&id);
        let done = record.closed || !record.is_seated(me);
        let (written, revision, events) = (record.written, record.revision, record.events);
        let mut records: Vec<Record> = write.events.into_iter().map(Box::new).map(Record::Event).collect();
        records.push(Record::Custody(record));
        let persist = self.persist(records, done.then_some(Effect::Closed(id)));
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
        self.send(from, Message::Written { task: id, written, revision, events }, Some(persist));
    }

    /// Handles a message about a task that this node does not store.
    pub(super) fn about_new(&mut self, now: Now, from: MemberId, message: Message) {
        match message {
            Message::Write(write) if !self.knows_all(from, &write.record) => {}
            // Only the origin may introduce a task. An adopter that adds this node as a custodian needs a witness.
            Message::Write(write) if write.record.origin != from => self.ask_to_vouch(from, *write),
            Message::Write(write) => self.take_written(now, from, *write),
            Message::Claim(claim) if !self.knows_all(from, &claim.record) || !claim.record.is_seated(from) => {}
            Message::Claim(claim) => {
                let id = claim.record.task;
                let before = self.tasks.len();
                // The claimant's state was written by a holder, so store it like a delayed write.
                let holder = claim.record.holder();
                let state = claim.record.clone();
                self.take_over(now, holder, claim.boot, state, claim.task.clone().map(Arc::new), None);
                if self.tasks.len() > before {
                    self.claimed(now, from, *claim);
                } else if claim.task.is_none() {
                    self.send(from, Message::Lacks { task: id }, None);
                }
            }
            Message::Enquire { task } => self.send(from, Message::Unknown { task }, None),
            _ => {}
        }
    }

    /// Whether the sender is an active member and all custodians are known members.
    fn knows_all(&self, from: MemberId, record: &CustodyRecord) -> bool {
        let known = |m: &MemberId| *m == self.me || self.members.contains_key(m);
        self.members.get(&from).is_some_and(|info| info.active) && record.custodians.iter().all(known)
    }

    /// Whether a write makes this node a custodian again after it was replaced.
    pub(super) fn is_custodian_again(&self, message: &Message, kept: &CustodyRecord) -> bool {
        let Message::Write(write) = message else { return false };
        let newer = write.record.version() > kept.version() && write.record.written >= kept.promised;
        !kept.closed && !kept.is_seated(self.me) && write.record.is_seated(self.me) && newer
    }

    fn take_written(&mut self, now: Now, from: MemberId, write: Write) {
        let Write { boot, record, task, events } = write;
        self.take_over(now, from, boot, record, task.map(Arc::new), Some(events));
    }

    /// Defers a first write until another custodian confirms that it promised the write's epoch.
    fn ask_to_vouch(&mut self, from: MemberId, write: Write) {
        let id = write.record.task;
        if write.task.is_none() {
            self.send(from, Message::Lacks { task: id }, None);
            return;
        }
        let epoch = write.record.written;
        let witnesses: Vec<MemberId> = write.record.seats().filter(|m| *m != from && *m != self.me).collect();
        if self.unvouched.len() >= UNVOUCHED_MAX && !self.unvouched.contains_key(&id) {
            self.unvouched.pop_first();
        }
        self.unvouched.insert(id, (from, write));
        for witness in witnesses {
            self.send(witness, Message::Vouch { task: id, epoch }, None);
        }
    }

    /// Confirms to another custodian that this one promised `epoch`, if it did.
    pub(super) fn vouch(&mut self, from: MemberId, id: TaskId, epoch: Epoch) {
        let Some(kept) = self.tasks.get(&id) else { return };
        let after = kept.persist;
        if kept.record.promised == epoch {
            self.send(from, Message::Vouched { task: id, epoch }, after);
        }
    }

    /// Accepts a deferred write once a witness confirms its epoch.
    pub(super) fn vouched(&mut self, now: Now, from: MemberId, id: TaskId, epoch: Epoch) {
        let fits = |(writer, write): &(MemberId, Write)| {
            write.record.written == epoch && *writer != from && write.record.is_seated(from)
        };
        if self.unvouched.get(&id).is_some_and(fits)
            && let Some((writer, write)) = self.unvouched.remove(&id)
        {
            self.take_written(now, writer, write);
        }
    }

    /// Starts storing a task. `events` is set if the state came in a write, which is then acknowledged.
    fn take_over(
        &mut self,
        now: Now,
        holder: MemberId,
        boot: u64,
        mut record: CustodyRecord,
        task: Option<Arc<crate::negotiation::TaskRecord>>,
        events: Option<Vec<crate::negotiation::TaskEvent>>,
    ) {
        let id = record.task;
        if !record.is_seated(self.me) {
            return;
        }
        let Some(task) = task else {
            if events.is_some() {
                self.send(holder, Message::Lacks { task: id }, None);
            }
            return;
        };
        if task.admission.min_release > Release::CURRENT {
            // This release would drop the fields that it does not know.
            self.stats.turned_away += 1;
            return;
        }
        let kept_of_it = self.peers.get(&holder).map_or(0, |peer| peer.followed.len());
        if kept_of_it >= self.config.kept_per_member_max {
            self.stats.turned_away += 1;
            return;
        }
        record.promised = record.written;
        let mut records = vec![Record::Kept(task.clone())];
        let has_events = events.is_some();
        records.extend(events.unwrap_or_default().into_iter().map(Box::new).map(Record::Event));
        records.push(Record::Custody(Arc::new(record.clone())));
        let closed = record.closed;
        let (written, revision, events) = (record.written, record.revision, record.events);
        self.insert(now, Some(task), record, holder, has_events.then_some(boot));
        if has_events {
            // Only a write shows that the holder is alive; a claim does not.
            self.record_contact(now, holder, Some(boot));
        }
        let persist = self.persist(records, closed.then_some(Effect::Closed(id)));
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
        if has_events {
            self.send(holder, Message::Written { task: id, written, revision, events }, Some(persist));
        }
    }

    /// Handles a message about a task that is closed or for which this node was replaced.
    pub(super) fn about_closed(&mut self, from: MemberId, message: &Message, record: &CustodyRecord) {
        let reply = match message {
            Message::Unsettled { task, fence } => {
                if record.closed {
                    let attempt = Attempt { task: *task, fence: *fence };
                    self.act(Action::Settle { to: from, attempt, after: None });
                }
                return;
            }
            // Acknowledge only the same version. A holder of an earlier epoch needs the closed state instead.
            Message::Write(write) if write.record.version() == record.version() && record.closed => Message::Written {
                task: record.task,
                written: record.written,
                revision: record.revision,
                events: record.events,
            },
            _ => Message::Told { record: Box::new(record.clone()) },
        };
        self.send(from, reply, None);
    }

    /// Acknowledges a provider's ended run if the task is closed. Open tasks are left to their holder.
    pub(super) fn unsettled(&mut self, from: MemberId, attempt: Attempt) {
        if let Some(kept) = self.tasks.get(&attempt.task).filter(|kept| kept.record.closed) {
            let after = kept.persist;
            self.act(Action::Settle { to: from, attempt, after });
        }
    }

    /// Handles a claim (Paxos prepare).
    pub(super) fn claimed(&mut self, now: Now, from: MemberId, claim: Claim) {
        let id = claim.record.task;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if kept.record.closed || !kept.record.is_seated(from) {
            let (record, after) = (Box::new((*kept.record).clone()), kept.persist);
            self.send(from, Message::Told { record }, after);
            return;
        }
        let again = kept.record.promised == claim.epoch;
        if again {
            let (record, after) = (Box::new((*kept.record).clone()), kept.persist);
            self.send(from, Message::Promise { task: id, epoch: claim.epoch, record }, after);
            return;
        }
        let floor = match &kept.role {
            // Of two concurrent claimants, the one with the higher epoch continues.
            Role::Claiming(own) => own.epoch.max(kept.record.promised),
            _ => kept.record.promised,
        };
        let lives = self.is_holder_alive(now, from, &claim.record);
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if lives || claim.epoch < floor || Arc::make_mut(&mut kept.record).promise(claim.epoch).is_err() {
            let after = kept.persist;
            self.send(from, Message::Refused { task: id, promised: floor }, after);
            return;
        }
        let record = kept.record.clone();
        self.turn(id, Role::Following(Following { holder: from, boot: Some(claim.boot), since: now.mono }));
        self.queue.remove(&id);
        let persist = self.persist(vec![Record::Custody(Arc::clone(&record))], None);
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
        self.send(
            from,
            Message::Promise { task: id, epoch: claim.epoch, record: Box::new((*record).clone()) },
            Some(persist),
        );
    }

    /// Whether the holder that `claimant` considers silent is alive: it is this node, or was heard from recently. If so
    /// the claim is refused, since the claimant is partitioned from the holder or lying. Half of `orphan_after_ms`
    /// suffices, because a dead holder has been silent for longer by the first claim.
    ///
    /// The origin may always reclaim its task, and a holder may always reclaim after a restart.
    fn is_holder_alive(&self, now: Now, claimant: MemberId, known: &CustodyRecord) -> bool {
        let Some(Kept { record, role, .. }) = self.tasks.get(&known.task) else { return false };
        let holder = record.written.member;
        // There is no certain holder if nothing was written under the promised epoch. And if the claimant knows a later
        // holder, the liveness of the one known here is irrelevant.
        if record.promised != record.written || known.written > record.written {
            return false;
        }
        if claimant == holder || claimant == record.origin {
            return false;
        }
        match role {
            Role::Holding(_) => true,
            Role::Claiming(_) => false,
            // This node lost its rows and was sent the task again, so it is not holding it.
            Role::Following(_) if holder == self.me => false,
            Role::Following(following) => self.peers.get(&holder).is_some_and(|peer| {
                let same_life = following.boot.is_none() || following.boot == peer.boot;
                same_life && peer.spoke_at.is_some_and(|at| now.mono.since_ms(at) < self.config.orphan_after_ms / 2)
            }),
        }
    }

    /// Handles a refusal: the sender promised a higher epoch, or still supports the holder of a lower one.
    pub(super) fn refused(&mut self, now: Now, from: MemberId, id: TaskId, promised: Epoch) {
        let me = self.me;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if !kept.is_custodian(from) || kept.record.closed {
            return;
        }
        let by = promised.member;
        match &mut kept.role {
            Role::Claiming(claiming) if promised <= claiming.epoch => {
                // Ignore a holder named by a custodian whose state is older than this node's.
                if by != me && promised >= kept.record.written && promised < claiming.epoch {
                    claiming.live_holder = Some(by);
                    // Withdraw at once if the holder itself refused. Otherwise wait, since another custodian may
                    // promise.
                    if by == from && claiming.promises.is_empty() {
                        self.withdraw(now, id, by);
                    }
                }
                return;
            }
            // The claimant that this node promised to has withdrawn, so there is no holder.
            Role::Following(following) if following.holder == from && promised < kept.record.promised => {
                self.queue.insert(id);
                self.begin_claims(now);
                return;
            }
            Role::Holding(_) if promised <= kept.record.written => return,
            _ => {}
        }
        if Arc::make_mut(&mut kept.record).promise(promised).is_err() {
            return;
        }
        let held = matches!(kept.role, Role::Holding(_));
        let record = kept.record.clone();
        self.turn(id, Role::Following(Following { holder: by, boot: None, since: now.mono }));
        let persist = self.persist(vec![Record::Custody(record)], None);
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
        if by == me {
            // The epoch belongs to an earlier incarnation of this node; claim a higher one.
            self.queue.insert(id);
            self.begin_claims(now);
        } else if held && by != from {
            // That claim may have been withdrawn, in which case this node must reclaim the task.
            self.send(by, Message::Enquire { task: id }, None);
        }
    }

    /// Handles a custodian's report that a task is closed or that this node was replaced.
    pub(super) fn on_closed_or_replaced(&mut self, now: Now, from: MemberId, mut record: CustodyRecord) {
        let id = record.task;
        let me = self.me;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if kept.is_custodian(from)
            && kept.record.closed
            && record.closed
            && record.written > kept.record.written
            && let Role::Holding(holding) = &mut kept.role
        {
            // Another holder closed it under a later epoch, so this node's close cannot commit and does not need to.
            holding.working = false;
            return self.forget(now, id);
        }
        let newer = record.version() > kept.record.version();
        let over = record.closed || !record.is_seated(me);
        if !kept.is_custodian(from) || kept.record.closed || !newer || !over {
            return;
        }
        record.promised = record.written.max(kept.record.promised);
        // A tombstone has no facts, and billing still needs those that are known here.
        if *record.facts == Default::default() {
            record.facts = Arc::clone(&kept.record.facts);
        }
        let record = Arc::new(record);
        let before = std::mem::replace(&mut kept.record, Arc::clone(&record));
        let holder = record.promised.member;
        self.turn(id, Role::Following(Following { holder, boot: None, since: now.mono }));
        self.share(now, &before, false);
        self.share(now, &record, true);
        let persist = self.persist(record.with_last_line(), Some(Effect::Closed(id)));
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
    }

    /// Handles the holder's invitation to this origin to reclaim its task.
    pub(super) fn returned(&mut self, now: Now, from: MemberId, id: TaskId, epoch: Epoch) {
        let Some(kept) = self.tasks.get(&id) else { return };
        let following = matches!(&kept.role, Role::Following(f) if f.holder == from);
        if following && kept.record.origin == self.me && kept.record.promised == epoch && !kept.record.closed {
            self.queue.insert(id);
            self.begin_claims(now);
        }
    }

    /// Claims a task whose holder reports that it has lost it.
    pub(super) fn unknown(&mut self, now: Now, from: MemberId, id: TaskId) {
        let Some(kept) = self.tasks.get(&id) else { return };
        if matches!(&kept.role, Role::Following(f) if f.holder == from) && !kept.record.closed {
            self.queue.insert(id);
            self.begin_claims(now);
        }
    }

    /// The periodic scan: sends heartbeats, claims the tasks of silent holders, returns adopted tasks and replaces lost
    /// custodians.
    pub(super) fn scan(&mut self, now: Now) {
        let boot = self.boot;
        let together: Vec<MemberId> = self.peers.iter().filter(|(_, p)| p.shared > 0).map(|(m, _)| *m).collect();
        for member in together {
            self.send_allowed(self.me, member);
            self.send(member, Message::Beat { boot }, None);
        }
        self.peers.retain(|_, peer| peer.shared > 0 || !peer.followed.is_empty());
        if !self.peers.is_empty() {
            self.timers.arm(Due::Scan, now.mono.plus_ms(self.config.beat_every_ms.max(1)));
        }
        let (me, orphan_ms) = (self.me, self.config.orphan_after_ms);
        let mut enquiries = Vec::new();
        for (holder, peer) in &self.peers {
            if *holder == me {
                continue;
            }
            for id in &peer.followed {
                let Some(kept @ Kept { role: Role::Following(following), .. }) = self.tasks.get(id) else { continue };
                if kept.record.closed || self.queue.contains(id) {
                    continue;
                }
                // A holder that restarted since its last write may have lost the task, so its heartbeats do not count.
                let same = following.boot.is_none() || following.boot == peer.boot;
                let last_contact = following.since.max(if same { peer.contact_at } else { peer.boot_at });
                let is_written = kept.record.promised == kept.record.written;
                let patiences = if is_written { ENQUIRE_AFTER_TIMEOUTS } else { ENQUIRE_UNWRITTEN_AFTER_TIMEOUTS };
                if now.mono.since_ms(last_contact) >= kept.claim_delay_ms(me, *holder, orphan_ms) {
                    self.queue.insert(*id);
                } else if now.mono.since_ms(following.since) >= orphan_ms * patiences
                    && enquiries.len() < ENQUIRIES_PER_SCAN
                {
                    enquiries.push((*holder, *id));
                }
            }
        }
        for (holder, id) in enquiries {
            if let Some(Kept { role: Role::Following(following), .. }) = self.tasks.get_mut(&id) {
                // Ask once per period. A live holder replies with a write, which also resets this.
                following.since = now.mono;
            }
            self.send(holder, Message::Enquire { task: id }, None);
        }
        self.offer_back(now);
        self.replace_lost(now);
        self.begin_claims(now);
    }
}
