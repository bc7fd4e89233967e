//! Tells the failure of a run's only machine from one of the node's network, by the adapter's other runners.
//!
//! A gang needs no such evidence: unless all of its ranks are cut off, it has its own.

use crate::inner::Inner;
use adapter_contract::steady_ms;
use adapter_contract::sync::lock;
use std::collections::BTreeSet;
use std::time::Instant;

impl Inner {
    /// Notes that a runner of this adapter has connected, or has delivered its result.
    pub fn note_contact(&self, adapter: &str) {
        lock(&self.last_contacts).insert(adapter.to_owned(), Instant::now());
    }

    /// Reports to each coordinator whether any runner of its adapter is connected, or has been in contact since its own.
    pub fn report_contacts(&self) {
        let mut runs = lock(&self.runs);
        let last_contacts = lock(&self.last_contacts);
        let connected: BTreeSet<String> =
            runs.values().filter(|run| run.is_attended()).map(|run| run.adapter.clone()).collect();

        for run in runs.values_mut().filter(|run| run.gang.is_one() && !run.has_ended()) {
            // The other elements of an array may all have ended by the time that this one is given up.
            let had_contact = last_contacts.get(&run.adapter).is_some_and(|at| *at > run.seen);
            run.gang.coordinator.set_reaches_others(steady_ms(), had_contact || connected.contains(&run.adapter));
        }
    }
}
