//! Request and response types of `/v1/tasks`.

pub mod array;
pub mod checkpoint;
mod document;
mod explain;
pub mod extension;
pub mod places;
mod plan;
pub mod purchase;
pub mod quote;
pub mod regions;
pub mod report;
pub mod sweep;
pub mod table;
pub mod ticket;
pub mod usage;

use consensus_core::negotiation::Cause;
use cpi::reason::{Fault, Reason};
pub use document::{DocumentError, DocumentText, DocumentView, Validation};
pub use explain::{
    AttemptView, CandidateView, ClauseCount, ExplainView, FilterClauseCount, LearnedView, ProposalView, QueueView,
    RefusalView, TermsView,
};
pub use plan::{OfferView, PlanView};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The id of a task's OpenTelemetry trace: the first half of the SHA-256 of the task's id, as [`TaskView::id`] has it.
pub fn trace_id(task: &str) -> [u8; 16] {
    let digest = cpi::ids::ContentDigest::of(task.as_bytes());
    std::array::from_fn(|at| digest.0[at])
}

/// A reason code with its explanation and suggested next step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReasonView {
    /// The stable code, for example `no_capacity_now`.
    pub code: String,
    /// Details of this occurrence; may be empty.
    pub detail: String,
    /// One-sentence explanation of the code.
    pub sentence: String,
    /// What to do next.
    pub next_step: String,
    /// Who has to act: `submitter`, `provider`, `federation`, `network`, `none`.
    pub fault: String,
    /// Whether a later retry can succeed without any change.
    pub retryable: bool,
}

impl From<&Reason> for ReasonView {
    fn from(reason: &Reason) -> Self {
        let fault = match reason.code.fault() {
            Fault::Submitter => "submitter",
            Fault::Provider => "provider",
            Fault::Federation => "federation",
            Fault::Network => "network",
            Fault::None => "none",
        };
        let (sentence, next_step) = match Cause::marked_by(reason) {
            Cause::OrderWait => {
                ("The pool's staff are preparing a machine.", "No action needed: this wait is free of charge.")
            }
            Cause::OrderFailure => (
                "The task's work order was not fulfilled.",
                "The task goes to another pool as soon as one can take it.",
            ),
            Cause::PoolLimit => (
                "The task exceeds a limit of the pool's platform.",
                "Change the task to fit the limit, or use another pool.",
            ),
            Cause::StartFailure if reason.code.is_retryable() => (
                "The pool's platform did not start the task.",
                "No action needed: the task is placed again, free of charge.",
            ),
            Cause::StartFailure => (
                "The pool's platform refused the task.",
                "Use another pool, or send the details to the region's operator.",
            ),
            _ => (reason.code.sentence(), reason.code.next_step()),
        };
        Self {
            code: reason.code.code().to_owned(),
            detail: reason.detail.clone(),
            sentence: sentence.to_owned(),
            next_step: next_step.to_owned(),
            fault: fault.to_owned(),
            retryable: reason.code.is_retryable(),
        }
    }
}

/// The placement of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlaceView {
    /// The region's name.
    pub region: String,
    /// The member's id, as in `m7`.
    pub member: String,
    /// The pool.
    pub pool: String,
    /// The server class.
    pub class: String,
    /// The variant that runs: 0 for the main specification, n for `variants[n - 1]`.
    pub variant: u16,
    /// The agreed price per hour, in millionths of the currency.
    pub price_hour_micro: u64,
    /// ISO 4217 currency code.
    pub currency: String,
}

/// Resource usage of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UsageView {
    /// Wall-clock time.
    pub wall_ms: u64,
    /// Processor time.
    pub cpu_ms: u64,
    /// Peak memory usage.
    pub memory_peak_bytes: u64,
}

/// Estimated emissions of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CarbonView {
    /// Thousandths of a gram of CO2e.
    pub co2e_mg: u64,
    /// Thousandths of a watt-hour.
    pub energy_mwh: u64,
    /// Carbon intensity used for the estimate, in grams of CO2 per kWh.
    pub site_g_per_kwh: u32,
    /// True if the site published that intensity in its signed capacity digest; false if it is assumed.
    pub site_states_it: bool,
    /// Description of the calculation, for example `measured time x power x grams of CO2 per kWh`.
    pub method: String,
}

/// An output file. Its content is in the origin's artifact store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArtifactView {
    /// Path as declared in `outputs`. For a folder or a pattern, the name of its tar archive.
    pub path: String,
    /// `sha256:` and 64 hexadecimal digits.
    pub digest: String,
    /// Size in bytes.
    pub size_bytes: u64,
    /// If this is a tar archive, the folder or pattern in `outputs` that it holds, such as `checkpoints/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive_of: Option<String>,
    /// If this is a tar archive, the folder to unpack it in, such as `checkpoints`; `.` for the top.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpack_into: Option<String>,
    /// Whether the file is executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
    /// Whether the content was deleted or has expired. Set only in the list of a task's artifacts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expired: bool,
}

/// An optional output that a successful task did not return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingOutputView {
    /// Path as declared in `outputs`.
    pub path: String,
    /// The possible causes, and what to do instead.
    pub detail: String,
}

/// How a run of a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunView {
    /// Run number, from 1, as used in `/logs?run=`.
    pub run: u32,
    /// Its fence, as `epoch.member.attempt`.
    pub fence: String,
    /// The region where it ran.
    pub region: String,
    /// The program's exit code.
    pub exit_code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Why the run failed or was abandoned. Null on success.
    pub reason: Option<ReasonView>,
    /// End time, RFC 3339 UTC.
    pub ended_at: String,
    /// The non-empty logs, named `stdout` and `stderr`. Null if they were lost with the run.
    pub logs: Option<Vec<ArtifactView>>,
}

/// A task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskView {
    /// Its id: 26 characters.
    pub id: String,
    /// The last 8 characters of the id. Routes accept it, and the name, in place of the id.
    #[serde(default)]
    pub short_id: String,
    /// The name from the task document.
    pub name: String,
    /// `pending`, `placing`, `staging`, `running`, `finishing`, `succeeded`, `failed`, `cancelled`.
    pub state: String,
    /// Why the task is pending, or why it ended. Null on success.
    pub reason: Option<ReasonView>,
    /// The principal that submitted it.
    pub principal: String,
    /// The project that owns it. For another region's task, this and `principal` end in `@region`.
    #[serde(default = "crate::access::default_project")]
    pub project: String,
    /// The region that accepted it.
    pub origin: String,
    /// The current or last placement.
    pub place: Option<PlaceView>,
    /// Fence of the current attempt, as `epoch.member.attempt`.
    pub fence: Option<String>,
    /// Number of runs so far.
    pub runs: u32,
    /// Ended runs known to this node, in order.
    #[serde(default)]
    pub ended_runs: Vec<RunView>,
    /// Durability of the submission: `local` (only on the origin's disk, with no failover) or `quorum` (on the disks of
    /// at least two custodians, so another custodian can take over).
    pub durability: String,
    /// The regions that store the task, origin first. A replacement appears once it has taken a lost custodian's slot;
    /// it may start managing the task shortly before that.
    pub custodians: Vec<String>,
    /// The custodian that currently manages the task.
    pub holder: String,
    /// Replication of the inputs: `none`; `copied` once all custodians have confirmed their copies (a custodian other
    /// than the origin reports only its own copy), or one has if they exceed 64 MiB, or another region keeps them
    /// encrypted; `unconfirmed` before that; `origin_only` if no custodian makes a copy, and there is no encrypted one.
    /// In the last two cases the task may end as `input_lost` if its origin is lost.
    pub inputs_kept: String,
    /// Whether cancellation was requested.
    pub cancel_requested: bool,
    /// Submission time, RFC 3339 UTC.
    pub submitted_at: String,
    /// Start time, RFC 3339 UTC.
    pub started_at: Option<String>,
    /// End time, RFC 3339 UTC.
    pub ended_at: Option<String>,
    /// Milliseconds from submission to acceptance, measured by the origin.
    pub decided_ms: Option<u64>,
    /// The program's exit code.
    pub exit_code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Resource usage of the run.
    pub usage: Option<UsageView>,
    /// Emissions of the ended run. Reported by the region that bound the run.
    #[serde(default)]
    pub carbon: Option<CarbonView>,
    /// Output files that were retrieved.
    pub artifacts: Vec<ArtifactView>,
    /// Optional outputs that were not returned. Empty unless the task succeeded.
    #[serde(default)]
    pub missing_outputs: Vec<MissingOutputView>,
    /// The progress of its elements, if the task is an array.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub array: Option<Box<array::ArrayView>>,
    /// Its array and index, if the task is an element of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element: Option<array::ArrayElementView>,
    /// The latest checkpoint that this node knows of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Box<checkpoint::TaskCheckpointView>>,
    /// Only in the response to a submission with `X-Ticket: true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Box<ticket::TicketView>>,
}

/// A page of tasks, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskPage {
    /// The tasks.
    pub tasks: Vec<TaskView>,
    /// Total number of tasks, if known.
    pub total: Option<u64>,
    /// Pass this as `page_token` to get the next page.
    pub next_page_token: Option<String>,
}

/// Filter and paging parameters of the task list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TaskQuery {
    /// Only tasks in one of these comma-separated states; also `open` and `ended`.
    pub state: Option<String>,
    /// Only tasks of this principal.
    pub principal: Option<String>,
    /// Only tasks of this project.
    pub project: Option<String>,
    /// Only tasks that a caller with these rights may view. Default: all.
    #[serde(skip)]
    pub viewer: Option<crate::access::Rights>,
    /// Only tasks whose name starts with this prefix.
    pub name: Option<String>,
    /// Only tasks placed in this region.
    pub region: Option<String>,
    /// Page size, 1 to 1,000. Default 50.
    pub limit: Option<u32>,
    /// `next_page_token` of the previous page.
    pub page_token: Option<String>,
}

/// The number of tasks that match a filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskCounts {
    /// In all states.
    pub total: u64,
    /// By the name of the state. Every state is listed.
    pub states: std::collections::BTreeMap<String, u64>,
}

/// One event in a task's history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// Position in this node's event stream, for resuming. Present only in `/v1/watch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The task.
    pub task: String,
    /// Position in the task's history, from 1.
    pub seq: u32,
    /// Time of the event, RFC 3339 UTC.
    pub at: String,
    /// Who caused it: `principal:NAME`, `origin:REGION`, `region:REGION`.
    pub actor: String,
    /// The region of the actor; for a principal, the region whose API it used. Null if an older release did not record
    /// it.
    #[serde(default)]
    pub actor_region: Option<String>,
    /// Event type, for example `declined`. `progress` describes a transfer, or an array's
    /// elements. `gap` means that events before the next one never reached this region.
    pub kind: String,
    /// The task's state after the event.
    pub state: String,
    /// The reason for the event.
    pub reason: Option<ReasonView>,
    /// Fence of the attempt.
    pub fence: Option<String>,
    /// The region concerned.
    pub region: Option<String>,
    /// The pool in that region.
    pub pool: Option<String>,
    /// Human-readable details.
    pub detail: String,
}

/// The result of a submission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Submitted {
    /// The task.
    pub task: TaskView,
    /// False if the idempotency key was used before; `task` is then the earlier task.
    pub created: bool,
}

/// A chunk of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogPiece {
    /// Offset of the first byte.
    pub offset: u64,
    /// The raw bytes.
    #[schema(value_type = Vec<u8>)]
    pub bytes: bytes::Bytes,
    /// Whether the log is complete and nothing follows.
    pub end: bool,
    /// The region it was read from.
    pub region: String,
    /// Fence of the run, as `epoch.member.attempt`. Null if no run has started. Offsets are relative to one run.
    pub fence: Option<String>,
}

/// Bytes that a run wrote to one stream at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogEntry {
    /// `stdout` or `stderr`.
    pub stream: String,
    /// When they were written, by the executing machine's clock. Null if the backend does not record it.
    pub at: Option<String>,
    /// How many bytes the run had written to the stream before.
    pub offset: u64,
    /// The bytes, Base64-encoded. They may begin or end within a line or a character.
    pub base64: String,
}

/// The run with which a followed log continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogRun {
    /// The run, as `epoch.member.attempt`.
    pub fence: Option<String>,
    /// Its region.
    pub region: String,
}

/// The sizes of a run's logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogSizes {
    /// Bytes of standard output.
    pub stdout_bytes: u64,
    /// Bytes of standard error.
    pub stderr_bytes: u64,
    /// Whether the run has ended, so that the logs no longer grow.
    pub complete: bool,
    /// Fence of the run, as `epoch.member.attempt`. Null if no run has started.
    pub fence: Option<String>,
}

/// Builds an idempotency key that only `origin` (a member id or region name) accepts.
pub fn key_for_origin(origin: &str, key: &str) -> String {
    format!("origin:{origin}:{key}")
}

/// A chunk of a streamed log.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LogEvent {
    /// Byte offset of the chunk in its run's log.
    pub offset: u64,
    /// The bytes, Base64-encoded.
    pub base64: String,
    /// The region that runs the task.
    pub region: String,
    /// The run, as `epoch.member.attempt`.
    #[serde(default)]
    pub fence: Option<String>,
}
