//! Errors of the task service.

use crate::negotiation::HandleError;
use crate::records::TaskRecordsError;
use consensus_core::negotiation::DOCUMENT_BYTES_MAX;
use cpi::filter::FilterError;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::task::FieldError;
use node_artifacts::PutError;
use node_runs::logs::ReadLogError;

/// The longest idempotency key, in bytes.
pub(crate) const KEY_BYTES_MAX: usize = 255;

/// Why a task operation failed.
#[derive(Debug, thiserror::Error)]
pub enum TaskError {
    /// There is no such task at this node.
    #[error("there is no task {id} at this node{}", .origin.as_ref().map_or_else(String::new, |o| format!("; it was submitted to {o}: ask there")))]
    NotFound {
        /// The id asked for.
        id: TaskId,
        /// The origin region, if the id identifies one.
        origin: Option<String>,
    },
    /// No task has this short id or name, or the task does not have what was asked for yet.
    #[error("{0}")]
    Unnamed(String),
    /// The text matches several tasks.
    #[error("{0}")]
    Ambiguous(String),
    /// The task has nothing to retry.
    #[error("{0}")]
    NoRetry(String),
    /// The document has invalid fields.
    #[error("the task document is not valid: {}", .0.first().map_or_else(String::new, ToString::to_string))]
    Invalid(Vec<FieldError>),
    /// The document is too long.
    #[error(
        "the task document has {bytes} bytes, at most {DOCUMENT_BYTES_MAX} are allowed: put large content into inputs"
    )]
    TooLong {
        /// Length of the document.
        bytes: usize,
    },
    /// The placement filter is invalid.
    #[error(transparent)]
    Filter(#[from] FilterError),
    /// An input is not in this node's artifact store.
    #[error("the content of input {path} is not here: upload {digest} first")]
    InputMissing {
        /// The input's path.
        path: String,
        /// The content digest given in the document.
        digest: String,
    },
    /// The idempotency key was used for another document.
    #[error("the idempotency key was used for task {task} with another document")]
    KeyReused {
        /// The earlier task.
        task: TaskId,
    },
    /// The task submitted under the idempotency key was removed before the key expired.
    #[error("the idempotency key was used for task {task}, which has ended and is no longer kept")]
    KeyOutlives {
        /// The earlier task.
        task: TaskId,
    },
    /// The idempotency key is too long or empty.
    #[error("an idempotency key must be 1 to {KEY_BYTES_MAX} bytes long")]
    Key,
    /// The request was refused with a reason code.
    #[error("{0}")]
    Refused(Reason),
    /// The restrictions of new work exclude this region. The text names those that they allow.
    #[error("{0}")]
    OriginExcluded(String),
    /// The state filter names no task state.
    #[error(
        "{state:?} is not a task state: expected pending, placing, staging, running, finishing, succeeded, failed, cancelled, open or ended"
    )]
    State {
        /// The requested state.
        state: String,
    },
    /// The page token does not belong to this list.
    #[error("the page token was not issued by this list")]
    PageToken,
    /// The task has had no such run.
    #[error("the task has had {runs} runs, numbered from 1: there is no run {run}")]
    Run {
        /// The requested run number.
        run: u32,
        /// Number of runs so far.
        runs: u32,
    },
    /// The log of an ended run is not available at this node.
    #[error("the log of run {run} {}", .lost_in.as_ref().map_or_else(
        || "is not at this node: try the region that managed the task at the time".to_owned(),
        |region| format!("was lost with the run in {region}")
    ))]
    NoLog {
        /// The run number.
        run: u32,
        /// The region in which the run and its log were lost, if they were.
        lost_in: Option<String>,
    },
    /// The task ended so long ago that its logs and outputs were deleted.
    #[error("the task's logs and outputs have expired: this node keeps them for {kept}")]
    Expired {
        /// After the download, or with `artifacts.result_ttl_s` after the end.
        kept: cpi::units::DurationText,
    },
    /// The events asked for are no longer kept.
    #[error("the requested events are no longer kept: list the tasks again, then start a new watch")]
    Gone,
    /// The driver is busy or has stopped.
    #[error(transparent)]
    Driver(#[from] HandleError),
    /// The task records cannot be read.
    #[error(transparent)]
    Records(#[from] TaskRecordsError),
    /// A log cannot be read.
    #[error("the log cannot be read now")]
    Log(#[from] ReadLogError),
    /// Too little space is free.
    #[error(transparent)]
    Space(#[from] PutError),
    /// The disk failed.
    #[error("failed to access the node's disk")]
    Disk(#[from] std::io::Error),
}
