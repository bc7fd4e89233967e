//! Request and response types of `/v1/operations`: operations on machines and reservations.

use crate::pools::QuantityView;
use crate::tasks::ReasonView;
use crate::time::rfc3339;
use consensus_core::operation::{Observation, ObservedState, OperationPhase, OperationRecord, Verb};
use cpi::resource::Quantity;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request to start an operation on a machine or a reservation.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginOperation {
    /// The adapter. `causeway adapter list -o wide` shows which ones can provision and reserve.
    pub adapter: String,
    /// For machines: `provision`, `modify`, `start`, `stop`, `restart` or `release`. For reservations: `reserve` or
    /// `unreserve`.
    #[schema(example = "provision")]
    pub verb: String,
    /// The machine or, for `unreserve`, the reservation. Required except for `provision` and `reserve`.
    #[serde(default)]
    pub resource: Option<String>,
    /// The pool to provision or reserve in.
    #[serde(default)]
    pub pool: Option<String>,
    /// The server class.
    #[serde(default)]
    pub class: Option<String>,
    /// The resources required, for `provision`, `modify` and `reserve`.
    #[schema(value_type = Option<Object>)]
    #[serde(default)]
    pub need: Option<Quantity>,
    /// For `reserve`: seconds until the reservation expires, 1 to 604,800.
    #[serde(default)]
    pub ttl_s: Option<u64>,
    /// The boot image, if the platform offers a choice.
    #[serde(default)]
    pub image: Option<String>,
    /// Data passed to the machine at first boot, at most 16 KiB. It is stored on disk, so it must not contain secrets.
    #[serde(default)]
    pub user_data: String,
    /// Volumes to create for the machine.
    #[serde(default)]
    pub volumes: Vec<VolumeRequest>,
    /// A webhook to notify when the operation changes.
    #[serde(default)]
    pub webhook: Option<Webhook>,
}

/// A volume to create.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VolumeRequest {
    /// Its name.
    pub name: String,
    /// Storage class; empty for the platform's default.
    #[serde(default)]
    pub class: String,
    /// Size in bytes.
    pub size_bytes: u64,
}

/// A webhook. Each change is posted to it as the operation's JSON.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Webhook {
    /// An `https` URL, or an `http` URL on the node's machine.
    pub url: String,
    /// Name of the vault secret that signs the requests. Must start with `webhook/`.
    pub secret: String,
}

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationView {
    /// Its id.
    pub id: String,
    /// The machine or reservation. Later operations pass this as `resource`.
    pub resource: String,
    /// The adapter.
    pub adapter: String,
    /// The requested action.
    pub verb: String,
    /// `waiting` (queued behind another operation on the machine), `working`, `done` or `failed`.
    pub state: String,
    /// Why it failed, or why its platform has not accepted it yet.
    pub reason: Option<ReasonView>,
    /// Number of calls made to the platform.
    pub calls: u32,
    /// The last observed state of the machine.
    pub machine: Option<MachineView>,
    /// URL of the webhook.
    pub webhook_url: Option<String>,
    /// Start time, RFC 3339 UTC.
    pub begun_at: String,
    /// End time, RFC 3339 UTC.
    pub ended_at: Option<String>,
    /// Incremented by each change.
    pub revision: u32,
    /// The user that requested it.
    #[serde(default)]
    pub principal: String,
    /// The project that owns it.
    #[serde(default = "crate::access::default_project")]
    pub project: String,
}

/// A machine as reported by its platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MachineView {
    /// `pending`, `ready`, `stopped`, `released` or `failed`.
    pub state: String,
    /// The platform's name for the machine.
    pub handle: String,
    /// The machine's resources.
    pub has: QuantityView,
    /// The machine's network addresses.
    pub addresses: Vec<String>,
}

impl From<&Observation> for MachineView {
    fn from(sight: &Observation) -> Self {
        let state = match sight.state {
            ObservedState::Pending => "pending",
            ObservedState::Ready => "ready",
            ObservedState::Stopped => "stopped",
            ObservedState::Released => "released",
            ObservedState::Failed(_) => "failed",
        };
        Self {
            state: state.to_owned(),
            handle: sight.handle.clone(),
            has: sight.has.into(),
            addresses: sight.addresses.clone(),
        }
    }
}

impl From<&OperationRecord> for OperationView {
    fn from(record: &OperationRecord) -> Self {
        let (state, reason) = match &record.phase {
            OperationPhase::Waiting => ("waiting", None),
            OperationPhase::Working => ("working", None),
            OperationPhase::Done => ("done", None),
            OperationPhase::Failed(reason) => ("failed", Some(reason.into())),
        };
        let verb = match record.verb {
            Verb::Provision => "provision",
            Verb::Modify(_) => "modify",
            Verb::Start => "start",
            Verb::Stop => "stop",
            Verb::Restart => "restart",
            Verb::Release => "release",
            Verb::Reserve => "reserve",
            Verb::Unreserve => "unreserve",
        };
        let owner = crate::access::Owner::parse(&record.principal);
        let notify = record.notify.as_deref().and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        Self {
            id: record.id.to_string(),
            resource: record.resource.to_string(),
            adapter: record.adapter.clone(),
            verb: verb.to_owned(),
            state: state.to_owned(),
            reason,
            calls: record.calls,
            machine: record.sight.as_ref().map(Into::into),
            webhook_url: notify.and_then(|notify| notify["url"].as_str().map(str::to_owned)),
            begun_at: rfc3339(record.begun),
            ended_at: record.ended.map(rfc3339),
            revision: record.revision,
            principal: owner.user.to_owned(),
            project: owner.project.to_owned(),
        }
    }
}
