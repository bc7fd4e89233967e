//! The one gate for everything that cannot be undone. [`Action`] is the list of those actions.
//!
//! The gate asks two things. Is this node the owner of the region's storage engine? A restored backup or a copied data
//! folder may not be. Is its clock credible? The engine (`node-artifacts`) and the clock's guard (`node-clock`) report
//! their verdicts here, and whoever is about to act calls [`check`] or [`allows`] first. An action that must wait is
//! tried again in its next round, or after [`wait`]: nothing is queued. docs/internals/gate.md lists every caller.
//!
//! A process runs one node, so there is one gate. It is open in programs that are no node.

use node_api::problem::{ApiError, Code};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

static IS_OWNER: AtomicBool = AtomicBool::new(true);
static IS_CLOCK_CREDIBLE: AtomicBool = AtomicBool::new(true);

/// Something that cannot be undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Deleting ended tasks, their results, logs and checkpoints, or unused uploads, because of their age.
    ExpireFiles,
    /// Deleting snapshots, versions, volumes or copies, because of their age, a schedule or their owner's silence.
    ExpireData,
    /// Deleting old records: of the audit log, statistics, histories, accounts, tokens, or backups.
    ExpireRecords,
    /// Closing a month, or countersigning its statement.
    CloseMonth,
    /// Ending or deleting what this node's records do not know, here or in another region.
    RemoveOrphans,
    /// Deleting the chunks in an engine whose waiting time has passed.
    ExpireChunks,
    /// Deleting chunks from an engine at once: superseded checkpoints, purged data, or to make room.
    DeleteChunks,
    /// Deleting chunks from where they were before they moved.
    MoveChunks,
}

impl Action {
    fn is_time_driven(self) -> bool {
        match self {
            Self::ExpireFiles | Self::ExpireData | Self::ExpireRecords | Self::CloseMonth | Self::ExpireChunks => true,
            Self::RemoveOrphans | Self::DeleteChunks | Self::MoveChunks => false,
        }
    }
}

/// Why an action must wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    /// Another copy of the region may be the real one.
    #[error("this node does not own the region's storage engine")]
    NotOwner,
    /// The time may be wrong.
    #[error("this node's clock is not credible")]
    Clock,
}

impl From<Closed> for ApiError {
    fn from(closed: Closed) -> Self {
        let hint = match closed {
            Closed::NotOwner => "See `causeway storage status`.",
            Closed::Clock => "See `causeway clock status`.",
        };
        Self::new(Code::Conflict, closed.to_string()).hint(hint)
    }
}

/// Fails if `action` must wait.
pub fn check(action: Action) -> Result<(), Closed> {
    decide(action, IS_OWNER.load(Ordering::SeqCst), IS_CLOCK_CREDIBLE.load(Ordering::SeqCst))
}

/// Whether `action` may be taken now.
pub fn allows(action: Action) -> bool {
    check(action).is_ok()
}

/// Returns once `action` may be taken. A loop with a long period calls it first, so that it loses no round.
pub async fn wait(action: Action) {
    while !allows(action) {
        node_telemetry::background::pause(POLL_INTERVAL).await;
    }
}

/// Reports whether this node owns every store that it uses. A node without an engine does.
pub fn set_owner(is_owner: bool) {
    IS_OWNER.store(is_owner, Ordering::SeqCst);
}

/// Reports the verdict of the clock's guard.
pub fn set_clock_credible(is_credible: bool) {
    IS_CLOCK_CREDIBLE.store(is_credible, Ordering::SeqCst);
}

fn decide(action: Action, is_owner: bool, is_clock_credible: bool) -> Result<(), Closed> {
    if !is_owner {
        return Err(Closed::NotOwner);
    }
    if action.is_time_driven() && !is_clock_credible {
        return Err(Closed::Clock);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_clock_holds_up_only_what_depends_on_time() {
        assert_eq!(decide(Action::CloseMonth, true, false), Err(Closed::Clock));
        assert_eq!(decide(Action::DeleteChunks, true, false), Ok(()));
        assert_eq!(decide(Action::DeleteChunks, false, true), Err(Closed::NotOwner));
    }
}
