//! Notices: unsigned hints between nodes, outside the exchange that places a task. Any may be lost, so each is repeated
//! or can be done without. A node ignores a notice that it does not know.

use super::ceiling::CeilingChange;
use super::continuation::KeptServers;
use super::message::Attempt;
use super::negotiator::Negotiator;
use super::origin::extending::TimeExtension;
use super::outage::PlannedStop;
use super::planned_stop::StopNoted;
use super::queueing::Called;
use crate::catalogue::Fingerprint;
use consensus_base::time::Now;
use cpi::ids::{MemberId, TaskId};
use serde::{Deserialize, Serialize};

/// A notice to another node, or to this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// The sender's node stops and will return.
    Stopping(PlannedStop),
    /// The response to `Stopping`.
    StopNoted(StopNoted),
    /// Provider to origin: a listed task can start, and capacity is kept for it.
    Called(Called),
    /// Origin to provider: a listed task no longer waits.
    Withdrawn(TaskId),
    /// Origin to provider: the task still waits for these servers.
    KeepServers(KeptServers),
    /// Origin to provider: the servers of this run are no longer wanted.
    ReleaseServers(Attempt),
    /// The work that waits for its best start at the sender, without and with chips.
    DeferredWork([u64; 2]),
    /// Provider to holder: a run has stopped logging and saving or, without a warning, has continued. `timeout_ms` is the
    /// timeout that has been learned from it, or 0.
    Stall {
        run: Attempt,
        warning: Option<String>,
        #[serde(default)]
        timeout_ms: u64,
    },
    /// Provider to holder: the buyer's money for a run is running out or, without a warning, no longer is.
    Funds { run: Attempt, warning: Option<String> },
    /// Holder to provider: the run may work for this much longer. Each renewal repeats or withdraws it.
    Funded { run: Attempt, funded_ms: u64 },
    /// A task's origin to the custodian that holds it.
    Ceiling { task: TaskId, change: CeilingChange },
    /// A task's origin to the custodian that holds it.
    Extend { task: TaskId, extension: TimeExtension },
    /// Origin to provider: a task is about to fail by the provider's digest.
    CheckPools { request: u64 },
    /// The response to `CheckPools`.
    PoolsChecked { request: u64, fingerprint: Fingerprint },
}

impl Negotiator {
    /// Applies a notice that a member returned from [`Self::poll_notice`].
    pub fn handle_notice(&mut self, now: Now, from: MemberId, notice: Notice) {
        let (origin, provider, out) = (&mut self.origin, &mut self.provider, &mut self.out);
        match notice {
            Notice::Stopping(stop) => self.handle_stopping(now, from, stop),
            Notice::StopNoted(noted) => provider.stop_noted(now, from, noted, out),
            Notice::Called(called) => origin.called(now, from, called, out),
            Notice::Withdrawn(task) => provider.unlist(from, task),
            Notice::KeepServers(kept) => provider.renew_kept(now, from, kept),
            Notice::ReleaseServers(run) => provider.release_kept(from, run),
            Notice::DeferredWork(backlog) => origin.note_backlog(now, from, backlog),
            Notice::Stall { run, warning, timeout_ms } => {
                origin.warn_of_stall(now, from, run, warning, timeout_ms, out)
            }
            Notice::Funds { run, warning } => origin.warn_of_funds(now, Some(from), run, warning, out),
            Notice::Funded { run, funded_ms } => provider.fund(now, from, run, Some(funded_ms), out),
            Notice::Ceiling { task, change } => origin.change_ceiling(now, from, task, change, out),
            Notice::Extend { task, extension } => origin.extend(now, from, task, extension, out),
            Notice::CheckPools { request } => {
                let fingerprint = self.fingerprint_for(from);
                self.out.notify(from, Notice::PoolsChecked { request, fingerprint });
            }
            Notice::PoolsChecked { request, fingerprint } => origin.pools_checked(now, from, request, &fingerprint),
        }
        self.settle(now);
    }
}
