//! The claimant role (Paxos phase 1): collects promises for a higher epoch from a majority and rewrites their newest
//! state under that epoch. The claimant holds the task once a majority has stored that write.

use super::custodian::{Custodian, Effect};
use super::kept::{Claiming, Following, Kept, Role};
use super::message::{Claim, Message};
use super::record::CustodyRecord;
use crate::negotiation::Record;
use consensus_base::time::Now;
use cpi::ids::{Epoch, MemberId, TaskId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum backoff, as a multiple of the initial retransmission interval.
const PAUSE_GROWTH_MAX: u64 = 4;

impl Custodian {
    /// Starts queued claims, up to `claims_max` at a time.
    pub(super) fn begin_claims(&mut self, now: Now) {
        while self.claiming < self.config.claims_max.max(1) {
            let Some(id) = self.queue.pop_first() else { return };
            let follows = matches!(self.tasks.get(&id), Some(Kept { role: Role::Following(_), .. }));
            if follows {
                self.claim(now, id);
            }
        }
    }

    fn claim(&mut self, now: Now, id: TaskId) {
        let (me, boot, pause_ms) = (self.me, self.boot, self.config.resend_every_ms.max(1));
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        if kept.record.closed {
            return;
        }
        // Incoming epochs are bounded, but never wrap around.
        let Some(counter) = kept.record.promised.counter.checked_add(1) else { return };
        let epoch = Epoch { counter, member: me };
        let (newest, others, after) = (kept.record.clone(), kept.others(me), kept.persist);
        let claiming =
            Claiming { epoch, promises: BTreeSet::new(), newest: (*newest).clone(), live_holder: None, pause_ms };
        self.turn(id, Role::Claiming(Box::new(claiming)));
        if others.is_empty() {
            // Sole custodian: the promise and the new state are persisted together.
            if let Some(Kept { role: Role::Claiming(claiming), .. }) = self.tasks.get_mut(&id) {
                claiming.promises.insert(me);
            }
            self.complete(now, id);
            return;
        }
        for member in others {
            let claim = Claim { boot, epoch, record: (*newest).clone(), task: None };
            self.send(member, Message::Claim(Box::new(claim)), after);
        }
        self.arm(id, now.mono.plus_ms(pause_ms));
    }

    /// Counts the claimant's own promise once it is on disk.
    pub(super) fn promised_to_self(&mut self, now: Now, id: TaskId, epoch: Epoch) {
        let me = self.me;
        let Some(Kept { role: Role::Claiming(claiming), .. }) = self.tasks.get_mut(&id) else { return };
        if claiming.epoch == epoch {
            claiming.promises.insert(me);
            self.complete(now, id);
            self.begin_claims(now);
        }
    }

    /// Handles a promise. The claimant promises the epoch to itself only after the first other custodian does;
    /// otherwise it would refuse the steps of a live holder that only it cannot reach.
    pub(super) fn promised(&mut self, now: Now, from: MemberId, id: TaskId, epoch: Epoch, record: CustodyRecord) {
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        let is_custodian = kept.is_custodian(from);
        let Role::Claiming(claiming) = &mut kept.role else { return };
        if !is_custodian || claiming.epoch != epoch {
            return;
        }
        if record.version() > claiming.newest.version() {
            claiming.newest = CustodyRecord { promised: epoch, ..record };
        }
        claiming.promises.insert(from);
        if kept.record.promised < epoch {
            Arc::make_mut(&mut kept.record).promised = epoch;
            let record = kept.record.clone();
            let persist = self.persist(vec![Record::Custody(record)], Some(Effect::Promised(id, epoch)));
            if let Some(kept) = self.tasks.get_mut(&id) {
                kept.persist = Some(persist);
            }
        }
        self.complete(now, id);
        self.begin_claims(now);
    }

    /// If a majority has promised, writes their newest state under the new epoch.
    fn complete(&mut self, now: Now, id: TaskId) {
        let me = self.me;
        let Some(kept) = self.tasks.get_mut(&id) else { return };
        let Role::Claiming(claiming) = &kept.role else { return };
        let mut quorum = claiming.newest.quorum();
        for member in &claiming.promises {
            quorum.synced_by(*member);
        }
        if !quorum.is_reached() {
            return;
        }
        let epoch = claiming.epoch;
        let writer = claiming.newest.written.member;
        let mut record = claiming.newest.clone();
        record.promised = epoch;
        let before = kept.record.clone();
        let (effect, holds) = if record.closed || !record.is_seated(me) {
            (Effect::Closed(id), false)
        } else {
            record.written = epoch;
            record.revision = record.revision.saturating_add(1);
            (Effect::Own(id, record.revision), true)
        };
        let record = Arc::new(record);
        kept.record = Arc::clone(&record);
        if holds {
            self.begin_holding(id, Some(writer).filter(|writer| *writer != me));
        } else {
            let holder = record.holder();
            self.turn(id, Role::Following(Following { holder, boot: None, since: now.mono }));
        }
        self.share(now, &before, false);
        self.share(now, &record, true);
        let persist = self.persist(record.with_last_line(), Some(effect));
        if let Some(kept) = self.tasks.get_mut(&id) {
            kept.persist = Some(persist);
        }
    }

    /// Abandons a claim that received no promise because `holder` is alive.
    pub(super) fn withdraw(&mut self, now: Now, id: TaskId, holder: MemberId) {
        self.turn(id, Role::Following(Following { holder, boot: None, since: now.mono }));
        self.begin_claims(now);
    }

    /// Retransmits a claim to the custodians that have not promised, including those named by the newest state.
    pub(super) fn repeat_claim(&mut self, now: Now, id: TaskId) {
        let (me, boot, first_ms) = (self.me, self.boot, self.config.resend_every_ms.max(1));
        let Some(Kept { record, role: Role::Claiming(claiming), persist, .. }) = self.tasks.get_mut(&id) else {
            return;
        };
        if let Some(holder) = claiming.live_holder.filter(|_| claiming.promises.is_empty()) {
            self.withdraw(now, id, holder);
            return;
        }
        let mut asked: BTreeSet<MemberId> = record.seats().collect();
        asked.extend(claiming.newest.seats());
        asked.remove(&me);
        asked.retain(|member| !claiming.promises.contains(member));
        claiming.pause_ms = (claiming.pause_ms * 2).min(first_ms * PAUSE_GROWTH_MAX);
        let (pause_ms, epoch, after) = (claiming.pause_ms, claiming.epoch, *persist);
        let record = record.clone();
        for member in asked {
            let claim = Claim { boot, epoch, record: (*record).clone(), task: None };
            self.send(member, Message::Claim(Box::new(claim)), after);
        }
        self.arm(id, now.mono.plus_ms(pause_ms));
    }
}
