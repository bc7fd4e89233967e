//! The executor's state for one run.

use crate::channel::{RunLease, RunReportState};
use crate::custodians::{BoundInputs, Saver};
use adapter_contract::chunks::StoreLink;
use adapter_contract::contract::{Adapter, AdapterError, RunEnd, RunKey, RunState, RunStatus};
use adapter_files::limits::SAVING_GRACE_MS;
use adapter_files::outputs::gang::{VARIANTS_OUTPUT, variant_of};
use adapter_files::outputs::is_result_of;
use adapter_files::outputs::report::{LEFT_BEHIND_OUTPUT, REPORT_OUTPUT};
use consensus_core::admission::RunKind;
use consensus_core::negotiation::{Cause, RunOutcome, is_platform_refusal, start_failure};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{JobFeatures, TaskDocument};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Lifecycle phase of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Phase {
    /// Inputs are being fetched.
    Staging,
    /// Inputs are ready; the run has not been submitted.
    Staged,
    /// Submitted to the backend, or being reattached.
    Starting,
    /// The program is running.
    Running,
    /// Suspended because its lease expired.
    Frozen,
    /// Ended; outputs and logs are being stored.
    Ending,
    /// Ended and reported. The report is resent if a command is repeated.
    Over(RunReportState),
}

/// A run tracked by the executor.
pub(super) struct Job {
    pub lease: RunLease,
    pub spec: Arc<TaskDocument>,
    pub kind: RunKind,
    pub adapter: Arc<dyn Adapter>,
    /// Its runners can call the store while this exists.
    pub _link: Arc<dyn StoreLink>,
    pub phase: Phase,
    pub admitted: std::time::Instant,
    /// When the lease expires.
    pub lease_until: Instant,
    /// A start was requested; submit once the inputs are staged.
    pub start: bool,
    /// It has given up its order to start, so that its chips can be lent while its files are fetched.
    pub is_waiting: bool,
    /// Its staging was resumed after a restart, and the next renewal requests the start.
    pub is_restaged: bool,
    /// Cancellation was requested.
    pub cancel: bool,
    /// Release the run once it has ended.
    pub release: bool,
    /// Cancels this job's background work.
    pub stop: CancellationToken,
    /// Set once the secrets and the checkpoint are staged, if the task has any.
    pub bound: Option<Box<BoundInputs>>,
    /// The staged folders that outlive it.
    pub folders: Vec<crate::shared::Delivery>,
    /// The manifests of its folder inputs, once they are staged.
    pub manifests: Vec<adapter_files::folder::Manifest>,
    pub store_wait: Option<crate::store_wait::StoreWait>,
    /// Copies its checkpoints while it runs.
    pub saver: Option<Saver>,
    pub pinning: Vec<crate::images::Pinning>,
    pub activity: crate::activity::Activity,
    pub freezes: crate::judging::Freezes,
    pub stall: crate::stall::StallWatch,
}

impl Job {
    /// Classifies the failure of a submitted run whose command has certainly not started. The cause is `Other` unless the
    /// pool is at fault.
    pub fn failure_before_start(&self, reason: Reason) -> (Reason, Cause) {
        match reason.code {
            ReasonCode::PolicyRefused if self.adapter.uses_work_orders() => (reason, Cause::OrderFailure),
            code if is_platform_refusal(code) => (start_failure(&self.lease.pool, reason), Cause::StartFailure),
            _ => (reason, Cause::Other),
        }
    }

    pub fn new(
        lease: RunLease,
        spec: TaskDocument,
        kind: RunKind,
        adapter: Arc<dyn Adapter>,
        link: Arc<dyn StoreLink>,
        phase: Phase,
    ) -> Self {
        Self {
            _link: link,
            adapter,
            spec: Arc::new(spec),
            kind,
            lease_until: Instant::now() + Duration::from_millis(lease.lease_ttl_ms),
            lease,
            phase,
            admitted: std::time::Instant::now(),
            start: false,
            is_waiting: false,
            is_restaged: false,
            cancel: false,
            release: false,
            stop: CancellationToken::new(),
            bound: None,
            folders: Vec::new(),
            manifests: Vec::new(),
            store_wait: None,
            saver: None,
            pinning: Vec::new(),
            activity: Default::default(),
            freezes: Default::default(),
            stall: Default::default(),
        }
    }

    /// The grace period of a cancellation. The default is longer if the run has work to save, unless its backend may
    /// wait that time out without delivering the signal.
    pub fn grace_ms(&self, default_ms: u64) -> u64 {
        let saves = self.lease.need.chip_milli > 0 || self.spec.job.checkpoint.is_some();
        match self.spec.job.grace_period {
            Some(grace) => grace.ms,
            None if self.stall.has_timed_out => crate::stall::GRACE_MS,
            None if saves && self.adapter.job_features().contains(JobFeatures::GRACE_PERIOD) => {
                default_ms.max(SAVING_GRACE_MS)
            }
            None => default_ms,
        }
    }
}

/// The result of a background operation.
pub(super) enum Done {
    /// The whole document has arrived for a lease with an outline.
    Opened(RunKey, Result<bytes::Bytes, Reason>, crate::opening::NextStep),
    /// Input staging finished.
    Staged(RunKey, Result<(), Reason>),
    /// The folders that outlive the run were staged. `Staged` follows.
    Folders(RunKey, Vec<crate::shared::Delivery>),
    /// A line for the task's history, about the staging of such a folder.
    Progress(RunKey, String),
    /// The folder inputs were staged. `Staged` follows.
    Manifests(RunKey, Vec<adapter_files::folder::Manifest>),
    /// Staging has found a store unavailable, for this cause, and will try again.
    StoreWait(RunKey, String),
    /// The secrets and the checkpoint were staged.
    StagedBound(RunKey, Result<Box<BoundInputs>, Reason>),
    /// `Adapter::submit`.
    Submitted(RunKey, Result<RunStatus, AdapterError>),
    /// `Adapter::status`, for a reattached or polled run.
    Found(RunKey, Result<Option<RunState>, AdapterError>),
    /// `Adapter::renew_all`, with the end of the leases.
    Renewed(Vec<RunKey>, tokio::time::Instant),
    /// `Adapter::progress` and `Adapter::waiting`.
    Activity(RunKey, crate::activity::Observation),
    /// What a run has written, if that could be found out.
    Written(RunKey, Option<crate::stall::Written>),
    /// The results wait for space in the store.
    NoSpace(RunKey, String),
    /// Outputs and logs were stored.
    Finished(RunKey, RunReportState),
}

/// An outcome with only a reason.
pub(super) fn outcome_of(reason: Reason) -> RunOutcome {
    RunOutcome { reason: Some(reason), ..RunOutcome::default() }
}

/// The outcome of a run that was cancelled before it started.
pub(super) fn never_ran() -> RunOutcome {
    outcome_of(Reason::new(ReasonCode::Cancelled, "before it started"))
}

/// Converts a run's exit status and usage to an outcome without files.
pub(super) fn figures_of(end: &RunEnd) -> RunOutcome {
    RunOutcome {
        exit_code: end.exit_code,
        signal: end.signal,
        reason: end.reason.clone(),
        wall_ms: end.usage.wall_ms,
        cpu_ms: end.usage.cpu_ms,
        memory_peak_bytes: end.usage.memory_peak_bytes,
        outputs: Vec::new(),
        logs: Vec::new(),
    }
}

/// Keeps only the task's outputs and uploads, the ranks' versions of them and the reserved outputs, once each. An
/// out-of-bounds path would make the origin reject the whole outcome on every resend. A gang fails here if none of its
/// ranks has a required output.
pub(super) fn keep_named(end: &mut RunEnd, spec: &TaskDocument) {
    let mut named = BTreeSet::from([REPORT_OUTPUT, LEFT_BEHIND_OUTPUT]);
    named.extend(spec.outputs.iter().map(|output| output.path.as_str()));
    named.extend(spec.job.uploads.iter().map(|upload| upload.path.as_str()));
    let paths = named.clone();
    let is_variant = |path: &str| path == VARIANTS_OUTPUT || variant_of(path).is_some_and(|of| paths.contains(of));
    let mut kept = BTreeSet::new();
    end.outputs.retain(|found| {
        if spec.ranks > 1 && is_variant(&found.path) {
            return kept.insert(found.path.clone());
        }

        let archived = || named.iter().copied().find(|declared| is_result_of(declared, &found.path));
        let declared = named.get(found.path.as_str()).copied().or_else(archived);
        declared.is_some_and(|declared| named.remove(declared)) && kept.insert(found.path.clone())
    });
    let is_returned = |declared: &str| end.outputs.iter().any(|found| is_result_of(declared, &found.path));
    let missing = spec.outputs.iter().find(|output| spec.ranks > 1 && !output.optional && !is_returned(&output.path));
    if let Some(output) = missing.filter(|_| end.reason.is_none()) {
        end.reason = Some(Reason::new(ReasonCode::OutputMissing, format!("{}: no rank has it", output.path)));
    }
}
