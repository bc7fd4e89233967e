//! Keeps a task's `Summary` up to date with its events and its custody record.

use crate::records::Summary;
use consensus_core::custody::CustodyRecord;
use consensus_core::negotiation::{EventKind, TaskEvent};

/// Applies one event to a summary.
pub(super) fn advance(summary: &mut Summary, event: &TaskEvent) {
    summary.state = event.state;
    summary.events = summary.events.max(event.seq);
    summary.reason = event.shows(summary.reason.take());
    match event.kind {
        EventKind::Started => {
            summary.started.get_or_insert(event.at);
        }
        EventKind::Accepted => {
            summary.decided_ms.get_or_insert(event.at.0.saturating_sub(summary.submitted.0));
        }
        EventKind::Ended => summary.ended = Some(event.at),
        _ => {}
    }
}

/// Updates a summary from the custody record, because the `Ended` event may never have reached this node.
pub(super) fn follow(summary: &mut Summary, custody: &CustodyRecord) {
    (summary.events, summary.state) = (custody.events, custody.state);
    if let Some(end) = custody.end.as_ref().filter(|_| custody.closed) {
        summary.ended.get_or_insert(end.at);
        summary.reason.clone_from(&end.reason);
    } else if !custody.state.is_ended() {
        summary.ended = None;
    }
}
