//! Tracks tasks that originated here but for which this node was replaced as a custodian. It receives no more writes,
//! yet its users wait for the result, so it polls until it learns the end. It neither promises nor claims.

use super::custodian::{Custodian, Due};
use super::message::Message;
use super::record::CustodyRecord;
use crate::negotiation::Canceller;
use consensus_base::time::Now;
use cpi::ids::{Epoch, MemberId, TaskId};
use std::sync::Arc;

/// An open task of this origin that only other members store.
#[derive(Debug)]
pub(super) struct Absent {
    /// Its custodians, according to the newest state seen.
    custodians: Vec<MemberId>,
    /// The version of that state.
    version: (Epoch, u64),
    /// The principal that requested cancellation; the request is resent with every poll.
    pub cancel_by: Option<Canceller>,
}

impl Custodian {
    /// Starts polling for a task.
    pub(super) fn miss(&mut self, now: Now, record: &CustodyRecord) {
        let absent = Absent { custodians: record.seats().collect(), version: record.version(), cancel_by: None };
        self.absent.insert(record.task, absent);
        self.ask_after(now, record.task);
    }

    /// Polls all of the task's custodians and schedules the next poll.
    pub(super) fn ask_after(&mut self, now: Now, task: TaskId) {
        let Some(absent) = self.absent.get(&task) else { return };
        let (me, custodians, cancel_by) = (self.me, absent.custodians.clone(), absent.cancel_by.clone());
        for member in custodians.into_iter().filter(|member| *member != me) {
            if let Some(by) = &cancel_by {
                self.send_cancel(member, task, by);
            }
            self.send(member, Message::Enquire { task }, None);
        }
        // Poll faster while a user is waiting for a cancellation.
        let pause_ms = if cancel_by.is_some() { self.config.resend_every_ms } else { self.config.orphan_after_ms };
        self.timers.arm(Due::Absent(task), now.mono.plus_ms(pause_ms.max(1)));
    }

    /// Handles a custodian's reply. Only a closed state is persisted, since any other may never commit.
    pub(super) fn on_absent_reply(&mut self, from: MemberId, record: CustodyRecord) {
        let Some(absent) = self.absent.get_mut(&record.task) else { return };
        if !absent.custodians.contains(&from) || record.origin != self.me {
            return;
        }
        if record.closed {
            self.absent.remove(&record.task);
            self.persist(Arc::new(record).with_last_line(), None);
        } else if record.version() > absent.version {
            (absent.custodians, absent.version) = (record.seats().collect(), record.version());
        }
    }
}
