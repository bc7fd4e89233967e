//! Counts the content that this node sends under a pin, for a caller that charges for it.

use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use cpi::ids::TaskId;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// The counters that somebody holds, by the id of their pin.
#[derive(Debug, Default)]
pub(crate) struct Counters(Mutex<BTreeMap<TaskId, Weak<AtomicU64>>>);

impl ArtifactStore {
    /// Adds the bytes that are sent for `task` to `counter`, until that is dropped. Several tasks may share one.
    pub fn count_sent(&self, task: TaskId, counter: &Arc<AtomicU64>) {
        let mut counters = lock(&self.inner.sent.0);
        counters.retain(|_, counter| counter.strong_count() > 0);
        counters.insert(task, Arc::downgrade(counter));
    }

    pub(crate) fn note_sent(&self, task: TaskId, bytes: u64) {
        let counter = lock(&self.inner.sent.0).get(&task).and_then(Weak::upgrade);
        if let Some(counter) = counter {
            counter.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}
