//! Commands and reports exchanged between the negotiation driver and this region's run executor.
//!
//! Commands may be repeated and are idempotent by [`RunKey`]; reports may be late or repeated. The executor contacts
//! peers only to fetch inputs. Its reports reach the origin through the negotiation.

use adapter_contract::contract::RunKey;
use bytes::Bytes;
use cpi::ids::{LeaseId, MemberId};
use cpi::resource::Quantity;
use cpi::task::job::JobId;
use node_telemetry::trace::TraceId;
use tokio::time::Instant;

/// Everything the executor needs to know about a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunLease {
    /// The task and fence that identify the run.
    pub key: RunKey,
    /// Trace id of the originating request, for logs. Empty after a restart.
    pub trace: TraceId,
    /// The lease it runs under.
    pub lease: LeaseId,
    /// The task's origin, from which inputs are fetched. May be this node.
    pub origin: MemberId,
    /// The task's custodians. They hold copies of small inputs and may read logs and results.
    pub custodians: Vec<MemberId>,
    /// Pool by name.
    pub pool: String,
    /// Server class by name.
    pub class: String,
    /// Task variant: 0 for the document's main resources and command, n for `variants[n - 1]`.
    pub variant: u16,
    /// Resources that the run may use.
    pub need: Quantity,
    /// The task document (`cpi::task::job::TaskDocument`) as JSON text.
    pub document: Bytes,
    /// Whether that is only an outline, until the executor has fetched the whole document.
    pub is_outline: bool,
    /// The job that the task continues.
    pub job: Option<JobId>,
    /// The user whose task it is, by a pseudonym.
    pub guest: Option<consensus_core::admission::Guest>,
    /// Time to live of the lease from now.
    pub lease_ttl_ms: u64,
    /// Whether the run is frozen when its lease expires (`on_partition = stop`).
    pub freeze_on_lapse: bool,
}

impl RunLease {
    /// Members that may read the run's logs and results: the origin first, then the custodians that could adopt the
    /// task.
    pub fn readers(&self) -> Vec<MemberId> {
        let others = self.custodians.iter().filter(|m| **m != self.origin);
        std::iter::once(&self.origin).chain(others).copied().collect()
    }
}

/// A command to the executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunCommand {
    /// Fetch and verify the inputs; report `Staged`. Nothing is started.
    Prepare(Box<RunLease>),
    /// Start the run once it is staged; report `Started`, and `Ended` at the end. Follows its `Prepare`.
    Start {
        /// The run to start.
        key: RunKey,
        /// When its lease expires.
        until: Instant,
    },
    /// After a node restart, find the run in its backend and report its state. A run that is not found is `Lost`, never
    /// restarted.
    Reattach(Box<RunLease>),
    /// Extend these leases and resume frozen runs. The expiry is absolute, so queueing delay cannot lengthen a lease.
    Renew {
        /// The runs to renew.
        keys: Vec<RunKey>,
        /// The new expiry of their leases.
        until: Instant,
    },
    /// Stop the run and everything it started. Report `Ended` with [`cpi::reason::ReasonCode::Cancelled`], even if it
    /// never started.
    Cancel(RunKey),
    /// Remove the run's folder and staged inputs, and unpin its files in the artifact store.
    Release(RunKey),
}

/// A state change reported by the executor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    /// The run that changed.
    pub key: RunKey,
    /// Its new state.
    pub state: RunReportState,
}

pub use consensus_core::negotiation::RunNotice as RunReportState;
