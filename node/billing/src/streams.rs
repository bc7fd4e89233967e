//! Meters the streams into runs.

use crate::Accounts;
use consensus_billing::charging::{self, Fact};
use cpi::run::RunId;

impl Accounts {
    /// Counts bytes that a run of this region has sent to its origin through a stream.
    pub fn note_streamed(&self, run: RunId, bytes: u64) {
        self.inbox.note([Fact::Streamed(run, bytes)].into_iter());
    }

    /// Agrees to pay for up to `bytes` more from the streams of a run in another region.
    pub fn note_requested(&self, run: RunId, bytes: u64) {
        self.inbox.note([Fact::Requested(run, bytes)].into_iter());
    }

    /// The egress that the origin of a run in this region has agreed to pay for, if its streams have sent as much.
    pub fn spent_egress(&self, run: RunId) -> Option<u64> {
        charging::spent_egress(&self.store, run).ok().flatten()
    }
}
