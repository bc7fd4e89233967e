//! Derives evidence from the negotiator's records, and queues it in the write that stores them.

use crate::now;
use consensus_credit::Observer;
use cpi::ids::MemberId;
use node_billing::evidence::enqueue;
use node_supply::plugins::Plugins;
use node_tasks::records::WriteHook;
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
        let this = Arc::clone(self);
        Arc::new(move |records, batch| {
            let partner_of = |pool: &str| this.plugins.stored().partners.get(pool).map(Into::into);
            enqueue(batch, &this.observer().observe(now(), records, partner_of));
        })
    }

    pub(crate) fn observer(&self) -> MutexGuard<'_, Observer> {
        self.observer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
