//! Meters the streams into runs.

use crate::Accounts;
use consensus_billing::charging::Fact;
use cpi::run::RunId;

impl Accounts {
    /// Counts bytes that a run of this region has sent to its origin through a stream.
    pub fn note_streamed(&self, run: RunId, bytes: u64) {
        self.inbox.note([Fact::Streamed(run, bytes)].into_iter());
    }

    /// Agrees to pay for up to `bytes` that a run in another region sends through a stream, but that never arrive.
    pub fn note_requested(&self, run: RunId, bytes: u64) {
        self.inbox.note([Fact::Requested(run, bytes)].into_iter());
    }

    /// Counts bytes that a stream has received from a run in another region.
    pub fn note_received(&self, run: RunId, bytes: u64) {
        self.inbox.note([Fact::Received(run, bytes)].into_iter());
    }
}
