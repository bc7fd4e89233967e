//! The holder role (Paxos phase 2): replicates each state until a majority has stored it, returns adopted tasks to
//! their origins and replaces lost custodians.

use super::action::Action;
use super::custodian::{Custodian, Due};
use super::kept::{Holding, Kept, ReplicaProgress, Role};
use super::message::{Message, Write};
use super::quorum::durability_of;
use super::record::CustodyRecord;
use super::releases::older_than;
use super::ring;
use super::ring::CUSTODIANS;
use crate::negotiation::{RestoredTask, TaskEvent, TaskRecord};
use consensus_base::time::Now;
use cpi::ids::{Epoch, MemberId, TaskId};
use cpi::task::Durability;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Maximum backoff, as a multiple of the initial retransmission interval.
const PAUSE_GROWTH_MAX: u64 = 16;
/// How long a closed task stays in memory for an unresponsive custodian, in multiples of the maximum backoff.
const CLOSING_PAUSES: u64 = 8;
/// Maximum number of custodian set changes started per scan.
const REPLACEMENTS_PER_SCAN: usize = 64;

impl Custodian {
    /// Handles a step made by the local origin.
    pub(crate) fn step(
        &mut self,
        now: Now,
        record: Arc<CustodyRecord>,
        task: Option<Arc<TaskRecord>>,
        events: Vec<TaskEvent>,
    ) {
        let id = record.task;
        let (me, history_ms) = (self.me, self.config.history_every_ms);
        let Some(kept) = self.tasks.get_mut(&id) else {
            if task.is_some() {
                self.hold_submitted(now, record, task, events);
            }
            return;
        };
        let Role::Holding(holding) = &mut kept.role else { return };
        if record.written != kept.record.written || record.revision <= kept.record.revision {
            return;
        }
        let before = std::mem::replace(&mut kept.record, record);
        if holding.others.is_empty() && kept.record.seats().eq([me]) {
            // Sole custodian: nothing to replicate.
            return;
        }
        let urgent = kept.record.differs(&before);
        let mut left = Vec::new();
        if kept.record.custodians != before.custodians || kept.record.former != before.former {
            holding.reseating = false;
            if before.former.is_none() && kept.record.former.is_some() {
                holding.joint = Some(kept.record.revision);
            }
            for custodian in kept.record.seats().filter(|m| *m != me) {
                holding.others.entry(custodian).or_default();
            }
            left.extend(before.seats().filter(|m| !kept.record.is_seated(*m)));
            holding.others.retain(|m, _| !left.contains(m));
        }
        if urgent {
            holding.pause_ms = 0;
        }
        kept.remember(events);
        if !left.is_empty() || kept.record.custodians != before.custodians {
            let after = kept.record.clone();
            self.share(now, &before, false);
            self.share(now, &after, true);
            for member in left {
                self.stats.reseated += 1;
                self.send(member, Message::Told { record: Box::new((*after).clone()) }, None);
            }
        }
        if !urgent {
            self.arm(id, now.mono.plus_ms(history_ms));
        }
    }

    /// Starts holding a newly submitted task.
    fn hold_submitted(
        &mut self,
        now: Now,
        record: Arc<CustodyRecord>,
        task: Option<Arc<TaskRecord>>,
        events: Vec<TaskEvent>,
    ) {
        let id = record.task;
        let mut holding = Holding { base: record.revision, working: true, fresh: true, ..Holding::default() };
        let me = self.me;
        for custodian in record.seats().filter(|m| *m != me) {
            holding.others.insert(custodian, ReplicaProgress::default());
            self.send_allowed(me, custodian);
        }
        let alone = holding.others.is_empty();
        let role = Role::Holding(holding);
        // The document is needed only for other custodians.
        let task = task.filter(|_| !alone);
        let mut kept = Kept::new(task, record, role);
        if !alone {
            kept.remember(events);
            self.timers.arm(Due::Answer(id), now.mono.plus_ms(self.config.answer_after_ms));
        }
        self.share(now, &kept.record, true);
        self.tasks.insert(id, kept);
    }

    /// A revision is on the local disk, so it may be replicated.
    pub(super) fn stored(&mut self, now: Now, id: TaskId, revision: u64) {
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        let Role::Holding(holding) = &mut kept.role else { return };
        if revision < holding.base || revision > kept.record.revision {
            return;
        }
        holding.own = holding.own.max(Some(revision));
        let urgent = holding.pause_ms == 0 && !holding.others.is_empty();
        self.count(now, id);
        if urgent {
            self.spread(now, id, false);
        }
    }

    /// Sends the newest state to the custodians that lack it. With `again`, also to those it was already sent to.
    fn spread(&mut self, now: Now, id: TaskId, again: bool) {
        let (boot, first_ms) = (self.boot, self.config.resend_every_ms.max(1));
        let Some(Kept { task, record, events, role: Role::Holding(holding), .. }) = self.tasks.get_mut(&id) else {
            return;
        };
        if holding.own != Some(record.revision) {
            // The newest state is not on the local disk yet. Arm the timer, since `stored` sends only urgent steps.
            self.arm(id, now.mono.plus_ms(first_ms));
            return;
        }
        let mut writes = Vec::new();
        for (member, copy) in &mut holding.others {
            let lacks = copy.revision < Some(record.revision);
            if lacks && (again || copy.sent < Some(record.revision)) {
                copy.sent = Some(record.revision);
                writes.push((*member, write_for(boot, task.as_deref(), record, events, copy)));
            }
        }
        let behind = holding.others.values().any(|c| c.revision < Some(record.revision));
        holding.pause_ms = (holding.pause_ms * 2).clamp(first_ms, first_ms * PAUSE_GROWTH_MAX);
        let pause_ms = holding.pause_ms;
        for (member, write) in writes {
            self.send(member, write, None);
        }
        if behind {
            self.arm(id, now.mono.plus_ms(pause_ms));
        }
    }

    /// Retransmits unacknowledged writes, or drops a closed task whose time is up.
    pub(super) fn repeat_writes(&mut self, now: Now, id: TaskId) {
        let Some(Kept { role: Role::Holding(holding), .. }) = self.tasks.get(&id) else { return };
        if holding.closes_at.is_some_and(|at| at <= now.mono) {
            self.forget(now, id);
            return;
        }
        self.spread(now, id, true);
    }

    /// Handles a custodian's acknowledgement of a write.
    pub(super) fn written(&mut self, now: Now, from: MemberId, id: TaskId, version: (Epoch, u64), events: u32) {
        let Some(Kept { record, role: Role::Holding(holding), .. }) = self.tasks.get_mut(&id) else { return };
        let Some(copy) = holding.others.get_mut(&from) else { return };
        if version.0 != record.written || version.1 > record.revision {
            return;
        }
        copy.has_task = true;
        copy.revision = copy.revision.max(Some(version.1));
        copy.events = copy.events.max(events.min(record.events));
        self.count(now, id);
    }

    /// Resends a write or claim with the task's document, which the custodian lacks.
    pub(super) fn lacks(&mut self, from: MemberId, id: TaskId) {
        let boot = self.boot;
        let Some(Kept { task, record, events, role, .. }) = self.tasks.get_mut(&id) else { return };
        let reply = match role {
            Role::Holding(holding) if holding.own == Some(record.revision) => {
                let Some(copy) = holding.others.get_mut(&from) else { return };
                copy.has_task = false;
                copy.sent = Some(record.revision);
                write_for(boot, task.as_deref(), record, events, copy)
            }
            Role::Claiming(claiming) => {
                let epoch = claiming.epoch;
                let task = task.as_deref().cloned();
                Message::Claim(Box::new(super::message::Claim { boot, epoch, record: (**record).clone(), task }))
            }
            _ => return,
        };
        self.send(from, reply, None);
    }

    /// Answers an enquiry about a task's status.
    pub(super) fn on_enquiry(&mut self, from: MemberId, id: TaskId) {
        let boot = self.boot;
        let Some(Kept { task, record, events, role, .. }) = self.tasks.get_mut(&id) else { return };
        let reply = match role {
            _ if from == record.origin && !record.is_seated(from) => {
                Message::Told { record: Box::new((**record).clone()) }
            }
            Role::Holding(holding) => match holding.others.get_mut(&from) {
                Some(copy) if holding.own == Some(record.revision) => {
                    write_for(boot, task.as_deref(), record, events, copy)
                }
                _ => return,
            },
            Role::Claiming(claiming) => Message::Refused { task: id, promised: claiming.epoch.max(record.promised) },
            Role::Following(_) => Message::Refused { task: id, promised: record.promised },
        };
        self.send(from, reply, None);
    }

    /// Advances the committed revision and emits the resulting actions.
    fn count(&mut self, now: Now, id: TaskId) {
        let me = self.me;
        let Some(Kept { task, record, events, role: Role::Holding(holding), cancel_by, .. }) = self.tasks.get_mut(&id)
        else {
            return;
        };
        let Some(reached) = holding.reached(me, record) else { return };
        if holding.counted >= Some(reached) {
            self.close_if_done(now, id);
            return;
        }
        let first = holding.counted.is_none();
        holding.counted = Some(reached);
        let floor = holding.others.values().map(|c| c.events).min().unwrap_or(record.events);
        events.retain(|e| e.seq > floor);
        if !holding.working {
            // A majority has stored the adoption, so this node may act as the holder.
            let Some(submitted) = task.clone() else { return };
            holding.working = true;
            self.stats.adopted += 1;
            let (custody, events, state) = ((**record).clone(), record.events, record.state);
            if holding.others.is_empty() {
                *task = None;
            }
            let restored = Box::new(RestoredTask { record: Arc::unwrap_or_clone(submitted), custody, events, state });
            let adopted = Action::Adopted { task: restored, from: holding.from };
            self.out.push_back(adopted);
            if let Some(by) = cancel_by.take() {
                self.out.push_back(Action::Cancel { task: id, by });
            }
        } else {
            if first && holding.fresh {
                let durability = durability_of(record.custodians.len());
                self.out.push_back(Action::Durable { task: id, durability });
            }
            self.out.push_back(Action::Counted { task: id, revision: reached });
        }
        if holding.joint.is_some_and(|joint| joint <= reached) {
            holding.joint = None;
            self.out.push_back(Action::Reseat { task: id, custodians: record.custodians.clone(), former: None });
        }
        if first {
            self.timers.disarm(Due::Answer(id));
        }
        if record.closed {
            self.close_if_done(now, id);
        }
    }

    /// Drops a closed task from memory once all custodians have its end, or after a timeout.
    fn close_if_done(&mut self, now: Now, id: TaskId) {
        let longest = self.config.resend_every_ms.max(1) * PAUSE_GROWTH_MAX;
        let Some(Kept { record, role: Role::Holding(holding), .. }) = self.tasks.get_mut(&id) else { return };
        if !record.closed || holding.counted != Some(record.revision) {
            return;
        }
        // The origin dropped the task when it closed it, so do not report it as superseded.
        holding.working = false;
        if holding.others.values().all(|c| c.revision == Some(record.revision)) {
            self.forget(now, id);
        } else {
            holding.closes_at.get_or_insert(now.mono.plus_ms(longest * CLOSING_PAUSES));
        }
    }

    /// Answers a submission as `local` after waiting too long for a second disk, but never before it is on the local
    /// disk.
    pub(super) fn answer(&mut self, now: Now, id: TaskId) {
        let Some(Kept { role: Role::Holding(holding), .. }) = self.tasks.get(&id) else { return };
        if holding.counted.is_some() {
            return;
        }
        if holding.own.is_some() {
            self.act(Action::Durable { task: id, durability: Durability::Local });
        } else {
            self.timers.arm(Due::Answer(id), now.mono.plus_ms(self.config.answer_after_ms.max(1)));
        }
    }

    /// Invites origins that are back to reclaim their adopted tasks.
    pub(super) fn offer_back(&mut self, now: Now) {
        let (return_ms, resend_ms) = (self.config.return_after_ms, self.config.orphan_after_ms);
        let mut invitations = Vec::new();
        for id in &self.adopted {
            let Some(Kept { record, role: Role::Holding(holding), .. }) = self.tasks.get_mut(id) else { continue };
            let origin = record.origin;
            let back = self.peers.get(&origin).is_some_and(|peer| {
                peer.alive_since.is_some_and(|since| now.mono.since_ms(since) >= return_ms)
                    && now.mono.since_ms(peer.contact_at) < return_ms
            });
            let has_all = holding.others.get(&origin).is_some_and(|c| c.revision == Some(record.revision));
            let invited = holding.returned_at.is_some_and(|at| now.mono.since_ms(at) < resend_ms);
            if back && has_all && holding.working && !invited && record.end.is_none() {
                holding.returned_at = Some(now.mono);
                invitations.push((origin, Message::Return { task: *id, epoch: record.written }));
            }
        }
        for (origin, message) in invitations {
            self.send(origin, message, None);
        }
    }

    /// Starts replacing custodians that have been silent for too long, using joint consensus.
    pub(super) fn replace_lost(&mut self, now: Now) {
        let replace_ms = self.config.replace_after_ms;
        let lost: Vec<MemberId> = self
            .peers
            .iter()
            .filter(|(member, peer)| {
                let left = self.members.get(member).is_none_or(|info| !info.active);
                peer.shared > 0
                    && (left || peer.back_by <= now.mono)
                    && now.mono.since_ms(peer.contact_at) >= if left { replace_ms / 10 } else { replace_ms }
            })
            .map(|(member, _)| *member)
            .collect();
        if lost.is_empty() {
            return;
        }
        let excluded: BTreeMap<MemberId, Vec<MemberId>> =
            self.allowed.keys().map(|origin| (*origin, [self.excluded_by(*origin), lost.clone()].concat())).collect();
        let mut changes = Vec::new();
        for (id, kept) in &mut self.tasks {
            let Kept { task: Some(task), record, role: Role::Holding(holding), .. } = kept else {
                continue;
            };
            let ready = holding.working && !holding.reseating && record.former.is_none() && record.end.is_none();
            if !ready || record.custodians.len() < CUSTODIANS || !record.custodians.iter().any(|m| lost.contains(m)) {
                continue;
            }
            let left: Vec<_> = record.custodians.iter().filter(|m| !lost.contains(m)).copied().collect();
            let mut avoid = excluded.get(&record.origin).unwrap_or(&lost).clone();
            avoid.extend(older_than(&self.releases, task.admission.min_release));
            let residency = task.admission.restrictions.custody_residency.as_ref().unwrap_or(&task.need.residency);

            // A member that cannot hold the vacant share of the key still keeps the record safe.
            let complete =
                |avoid: &[MemberId]| ring::complete(record.origin, left.clone(), avoid, residency, &self.members);
            let preferred = complete(&[record.with_taken_slots(&left), avoid.clone()].concat());
            let Some(set) = preferred.or_else(|| complete(&avoid)) else { continue };

            holding.reseating = true;
            let former = Some(record.custodians.clone());
            changes.push((*id, record.origin, set, former));
            if changes.len() >= REPLACEMENTS_PER_SCAN {
                break;
            }
        }
        for (task, origin, custodians, former) in changes {
            for member in &custodians {
                self.send_allowed(origin, *member);
            }
            self.act(Action::Reseat { task, custodians, former });
        }
    }

    /// Switches to the holder role with the state about to be written. `from` is the previous holder.
    pub(super) fn begin_holding(&mut self, id: TaskId, from: Option<MemberId>) {
        let me = self.me;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        let mut others = BTreeMap::new();
        for custodian in kept.record.seats().filter(|m| *m != me) {
            others.insert(custodian, ReplicaProgress { has_task: true, ..ReplicaProgress::default() });
        }
        let base = kept.record.revision;
        let joint = kept.record.former.as_ref().map(|_| base);
        self.turn(id, Role::Holding(Holding { base, others, joint, from, ..Holding::default() }));
    }
}

fn write_for(
    boot: u64,
    task: Option<&TaskRecord>,
    record: &CustodyRecord,
    events: &VecDeque<TaskEvent>,
    copy: &ReplicaProgress,
) -> Message {
    let task = task.filter(|_| !copy.has_task).cloned();
    let events = events.iter().filter(|e| e.seq > copy.events).cloned().collect();
    Message::Write(Box::new(Write { boot, record: record.clone(), task, events }))
}
