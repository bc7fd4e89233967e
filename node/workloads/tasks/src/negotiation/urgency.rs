//! Decides how long a write may wait to share the sync of a later one. Whatever depends on it still waits for the sync.

use consensus_core::negotiation::{EventKind, Record};
use cpi::ids::MemberId;
use std::time::Duration;

/// For what users see, but no other step waits for.
const SOON: Duration = Duration::from_millis(5);
/// For cleaning up.
pub(super) const LATER: Duration = Duration::from_millis(50);

/// The delay that the records of one persist at member `me` allow.
pub(super) fn sync_delay(me: MemberId, records: &[Record]) -> Duration {
    match records {
        [Record::LeaseSettled(_)] => LATER,
        [Record::Event(event), Record::Custody(custody)]
            if custody.written.member == me && matches!(event.kind, EventKind::Started | EventKind::Ended) =>
        {
            SOON
        }
        // A majority has stored the end before the task is closed.
        [Record::Event(_), .., Record::Custody(custody)] if custody.closed && custody.origin != me => LATER,
        _ => Duration::ZERO,
    }
}
