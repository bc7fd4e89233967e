//! How the plugin reaches Slurm as one Unix user: through slurmrestd, or through Slurm's commands.

use super::answers::{Handle, Job, Node, Partition, Reservation};
use super::limits::Accounting;
use super::listing::Listing;
use adapter_contract::contract::AdapterError;
use async_trait::async_trait;
use cpi::reason::ReasonCode;
use std::time::Duration;

/// A response's content, or the error that Slurm returned. The outer error means that there was no usable response.
pub(super) type Reply<T> = Result<Result<T, AdapterError>, AdapterError>;

/// The outcome of a submission: a job, or Slurm's rejection. The outer error means that the outcome is unknown.
pub(super) type SubmitOutcome = Reply<Handle>;

/// The memory for each core of a job in a partition, as far as it is known.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CoreMemory {
    /// What a job gets that asks for none.
    pub default_mib: Option<u64>,
    pub max_mib: Option<u64>,
}

/// Makes Slurm's refusal of a job final, unless the rules list it as transient. A site's `job_submit` plugin usually
/// refuses without an error number.
pub(super) fn final_unless_transient(refusal: AdapterError) -> AdapterError {
    match refusal.reason.code {
        ReasonCode::Internal => AdapterError::fatal(ReasonCode::NotPermitted, refusal.reason.detail),
        _ => refusal,
    }
}

/// A list is complete or an error, because a job that is missing from it counts as gone.
#[async_trait]
pub(super) trait Transport: Send + Sync {
    /// What the adapter's version says about the transport, once that is known.
    fn label(&self) -> Option<String>;

    /// The user that jobs run as. Empty until it is known.
    fn user(&self) -> String;

    /// Why this user cannot start jobs, whatever the last poll has found.
    fn outage(&self) -> Option<AdapterError> {
        None
    }

    /// Logs in again if necessary, without a request to Slurm. A failure becomes the [`Self::outage`].
    async fn renew_login(&self) {}

    /// Notes for the health.
    fn notes(&self) -> Vec<String>;

    /// Stores the credentials that came with the current call, for requests outside any call.
    fn keep_credentials(&self) {}

    /// Whether a list carries the whole cluster's jobs, so that a large cluster is better polled by ID.
    fn lists_all_users(&self) -> bool;

    /// The shortest interval between routine polls.
    fn poll_interval_min(&self) -> Duration {
        Duration::ZERO
    }

    /// The version of slurmrestd's API whose format [`Self::submit`] takes, such as `38` for v0.0.38.
    async fn version(&self) -> Result<u32, AdapterError>;

    /// Whether Slurm is known to hide other users' jobs.
    async fn hides_jobs(&self) -> Result<bool, AdapterError> {
        Ok(false)
    }

    /// Causeway's jobs, including those that ended recently. `timeout` applies if the list has all users' jobs.
    async fn jobs(&self, timeout: Duration) -> Result<Listing, AdapterError>;

    /// The records of one job or array; none if it does not exist or is not Causeway's.
    async fn job(&self, number: i64) -> Result<Vec<Job>, AdapterError>;

    /// Checks that the controller responds to this user.
    async fn probe(&self) -> Result<(), AdapterError>;

    async fn nodes(&self) -> Reply<Vec<Node>>;

    async fn partitions(&self) -> Reply<Vec<Partition>>;

    async fn reservations(&self) -> Result<Vec<Reservation>, AdapterError>;

    /// All QOS and this user's associations. Empty if the cluster does not offer them.
    async fn accounting(&self) -> Result<Accounting, AdapterError>;

    /// Submits a job or a job array.
    async fn submit(&self, document: &serde_json::Value) -> SubmitOutcome;

    /// Finds out whether Slurm would accept a job, without starting it.
    async fn try_job(&self, document: &serde_json::Value) -> Reply<()>;

    /// Whether [`Self::try_job`] leaves no trace in Slurm's queue and accounting.
    fn has_dry_run(&self) -> bool {
        false
    }

    /// Replaces the nodes that a pending job excludes.
    async fn set_excluded(&self, _job: Handle, _nodes: &[String]) -> Reply<()> {
        Ok(Err(AdapterError::unsupported("change a job")))
    }

    async fn core_memory(&self, _partition: &str) -> Result<CoreMemory, AdapterError> {
        Ok(CoreMemory::default())
    }

    /// The path of `srun`, if it is known.
    fn srun(&self) -> Option<String> {
        None
    }

    /// Cancels a job. Succeeds if the job does not exist or has already ended.
    async fn delete(&self, job: Handle) -> Result<(), AdapterError>;
}
