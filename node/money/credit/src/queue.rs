//! Derives evidence from the negotiator's records, and queues it in the write that stores them.

use crate::now;
use consensus_credit::Observer;
use cpi::ids::MemberId;
use node_billing::evidence::enqueue;
use node_supply::plugins::Plugins;
use node_tasks::records::{ExtendedWriteHook, WriteHook};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The part of credit that runs inside placement. It exists before placement starts, so that it misses no run.
pub struct EvidenceQueue {
    observer: Mutex<Observer>,
    plugins: Arc<Plugins>,
}

impl EvidenceQueue {
    /// The queue of member `me`. `plugins` knows which partner supplies each pool.
    pub fn new(me: MemberId, plugins: Arc<Plugins>) -> Arc<Self> {
        Arc::new(Self { observer: Mutex::new(Observer::new(me, now())), plugins })
    }

    /// Adds the evidence in each of the negotiator's writes to that write.
    pub fn hook(self: &Arc<Self>) -> WriteHook {
        let hook = self.extended_hook();
        Arc::new(move |records, batch| hook(records, &Default::default(), batch))
    }

    /// Like [`Self::hook`], and reads the records' extensions.
    pub fn extended_hook(self: &Arc<Self>) -> ExtendedWriteHook {
        let this = Arc::clone(self);
        Arc::new(move |records, rows, batch| {
            let partner_of = |pool: &str| this.plugins.stored().partners.get(pool).map(Into::into);
            enqueue(batch, &this.observer().observe_extended(now(), records, rows, partner_of));
        })
    }

    pub(crate) fn observer(&self) -> MutexGuard<'_, Observer> {
        self.observer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
