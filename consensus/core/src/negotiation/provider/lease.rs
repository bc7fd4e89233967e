//! A provider's lease: committed capacity for one attempt, from the acceptance until the origin has the end.
//!
//! `Accepted -> Bound/Started -> Ended -> settled`. The record is persisted before the acceptance is sent; the other
//! fields are rebuilt after a restart. The provider requests renewals and measures each from when it sent the request.
//!
//! Source: Gray & Cheriton, "Leases", SOSP 1989.

use crate::negotiation::action::PersistId;
use crate::negotiation::amount::total_of;
use crate::negotiation::capacity::Slot;
use crate::negotiation::facts::LeaseFacts;
use crate::negotiation::outbox::Outbox;
use crate::negotiation::record::{LeaseRecord, Record};
use consensus_base::time::Monotonic;
use cpi::resource::Quantity;
use std::sync::Arc;

/// One lease in memory.
#[derive(Debug, Clone)]
pub struct Lease {
    /// The persisted part.
    pub record: Arc<LeaseRecord>,
    /// Its allocation; `None` once released, or if the pool is gone after a restart.
    pub slot: Option<Slot>,
    /// The remaining allocations of a multi-server lease that lost some servers; `None` while it has all.
    pub left: Option<Vec<Slot>>,
    /// The persist that contains the latest version of `record`.
    pub persist: PersistId,
    /// How long the run occupies its servers.
    pub span: super::calendar::Span,
    /// When it was granted or restored.
    pub granted: Monotonic,
    /// When the start was ordered, or the inputs arrived if that was later; cleared once the program runs.
    pub starting: Option<Monotonic>,
    /// When it expires unless renewed.
    pub until: Monotonic,
    /// The end of a planned stop through which the run continues without renewals.
    pub extended_until: Monotonic,
    /// It was granted before this node started, so its age is unknown.
    pub is_restored: bool,
    /// The run may have inputs. The origin records the staging of no other.
    pub may_have_inputs: bool,
    /// The origin granted `until`. After a restart that takes a renewal.
    pub is_confirmed: bool,
    /// The origin no longer wants the run, so its end is not reported.
    pub superseded: bool,
    /// The executor has reported that the program started.
    pub running: bool,
    /// When the program was first seen running in this incarnation.
    pub began: Option<Monotonic>,
    /// The lease expired and the supervisor froze the run.
    pub frozen: bool,
    /// Pause before the end is sent again.
    pub resend_ms: u64,
    /// When its end was first sent.
    pub ended_at: Monotonic,
    /// The end has gone unacknowledged for a lease TTL, so the custodians are asked whether the task is over.
    pub asks_custodians: bool,
    /// Until when servers would have been kept for its task, had it not been granted.
    pub(super) kept_until: Option<Monotonic>,
}

impl Lease {
    /// Mutable access to the record. Copy-on-write, so a version being persisted is unaffected.
    pub(crate) fn record_mut(&mut self) -> &mut LeaseRecord {
        Arc::make_mut(&mut self.record)
    }

    /// The facts for a change, which the next [`Self::write`] persists.
    pub(crate) fn facts_mut(&mut self) -> &mut LeaseFacts {
        &mut self.record_mut().facts
    }

    /// Requests a persist of the current record.
    pub(crate) fn write(&mut self, out: &mut Outbox) {
        self.persist = out.keep(vec![Record::Lease(Arc::clone(&self.record))]);
    }

    /// The lease's slot and the total quantity that it occupies in that class.
    pub fn taken(&self) -> Option<(Slot, Quantity)> {
        let quantity = match &self.left {
            Some(left) => total_of(&self.record.each(), left.len() as u32),
            None => self.record.quantity,
        };
        self.slot.map(|slot| (slot, quantity))
    }
}
