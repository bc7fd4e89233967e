//! Validates requests for operations and builds the records for the driver.

use super::{BeginError, Notify, OperationHandle, OperationRowsError, reservation_key};
use crate::plugins::Plugins;
use adapter_contract::resources::{ProvisionRequest, ReserveRequest, ResourceTag, VolumeNeed};
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use consensus_core::operation::{OperationPhase, OperationRecord, Verb};
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use node_api::access::Owner;
use node_api::operations::{BeginOperation, OperationView};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use tokio::sync::broadcast;

const USER_DATA_BYTES_MAX: usize = 16 << 10;
const VOLUMES_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 1_024;
/// Maximum duration of a reservation, in seconds (one week).
pub(crate) const RESERVED_S_MAX: u64 = 604_800;

/// The API service for operations on machines and reservations.
pub struct OperationService {
    /// Handle to the operations driver.
    pub handle: OperationHandle,
    /// The backends and the vault.
    pub plugins: Arc<Plugins>,
}

/// Admits and records the operations on machines that users begin. `node-machines` depends on this crate, and
/// implements it.
#[async_trait]
pub trait MachineGate: Send + Sync {
    /// Begins a valid operation that is no repetition, unless the machine's pool, quota or owner forbids it.
    async fn begin(&self, operation: OperationRecord) -> Result<OperationRecord, ApiError>;
}

fn wrong(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message.into()))
}

fn short(field: &str, text: &str) -> Result<(), ApiError> {
    let fits = text.len() <= TEXT_BYTES_MAX;
    if fits { Ok(()) } else { Err(wrong(field, format!("expected at most {TEXT_BYTES_MAX} bytes"))) }
}

/// Derives an id from the caller's idempotency key, so a retry finds the existing record. Without a key, the id is
/// random.
fn id(of: &str, principal: &str, key: Option<&str>) -> TaskId {
    let Some(key) = key else { return TaskId(rand::random()) };
    let mut hash = Sha256::new();
    for part in [of, principal, key] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part.as_bytes());
    }
    TaskId(hash.finalize()[..16].try_into().expect("a digest is longer than 16 bytes"))
}

/// The id of the operation that `principal` begins with an idempotency key.
pub(crate) fn operation_id(principal: &str, key: &str) -> TaskId {
    id("operation", principal, Some(key))
}

impl OperationService {
    /// A page of the operations in the projects that `is_visible` accepts, newest first. Blocks on disk IO.
    pub(crate) fn page(
        &self,
        page: &PageRequest,
        is_visible: impl Fn(&str) -> bool,
    ) -> Result<Page<OperationView>, ApiError> {
        let mut before = page.after.as_deref().and_then(|place| {
            let (at, id) = place.split_first_chunk::<8>()?;
            Some((Timestamp(u64::from_be_bytes(*at)), TaskId(id.try_into().ok()?)))
        });
        let mut found = Vec::new();
        while found.len() <= page.limit {
            let records = self.handle.list(before, page.limit + 1)?;
            let Some(last) = records.last() else { break };
            before = Some((last.begun, last.id));
            found.extend(records.into_iter().filter(|record| is_visible(Owner::parse(&record.principal).project)));
        }
        let more = found.len() > page.limit;
        found.truncate(page.limit);
        let place = |record: &OperationRecord| [&record.begun.0.to_be_bytes()[..], &record.id.0].concat();
        let next_page_token = found.last().filter(|_| more).map(|last| page.token(&place(last)));
        Ok(Page { items: found.iter().map(|record| self.view(record)).collect(), next_page_token, total: None })
    }

    /// With the reason for which an open operation waits.
    pub(crate) fn view(&self, record: &OperationRecord) -> OperationView {
        let mut view = OperationView::from(record);
        if record.ended.is_none() {
            view.reason = self.handle.refusal(record.id).as_ref().map(Into::into);
        }
        view
    }

    /// Validates `request`, and returns the operation that it would begin.
    pub fn record(
        &self,
        principal: &str,
        key: Option<&str>,
        request: BeginOperation,
    ) -> Result<OperationRecord, ApiError> {
        let BeginOperation { adapter, verb, resource, pool, class, need, ttl_s, image, user_data, volumes, webhook } =
            request;
        short("adapter", &adapter)?;
        let backend = self.plugins.backends().get(&adapter);
        let backend = backend.ok_or_else(|| wrong("adapter", format!("there is no adapter {adapter:?}")))?;
        // A plugin that has never started has not reported its capabilities. Accept the operation; it waits for the
        // plugin.
        let known = backend.describe().version != adapter_host::NOT_STARTED;
        let can = backend.capabilities();
        let (can, what) = match verb.as_str() {
            "reserve" | "unreserve" => (can.reserves, "does not support reservations"),
            _ => (can.provisions, "does not support provisioning machines"),
        };
        if known && !can {
            let detail = format!("adapter {adapter} {what}");
            return Err(ApiError::new(Code::Refused, detail).reason(ReasonCode::BackendUnsupported));
        }
        let makes = matches!(verb.as_str(), "provision" | "reserve");
        let named = |resource: Option<String>| -> Result<TaskId, ApiError> {
            let text =
                resource.ok_or_else(|| wrong("resource", "is missing: give the id of the machine or reservation"))?;
            text.parse().map_err(|_| wrong("resource", "expected 26 characters of Crockford base32"))
        };
        let wants = |need: Option<Quantity>| -> Result<Quantity, ApiError> {
            let need = need.ok_or_else(|| wrong("need", "is missing: give the required resources"))?;
            let some = need.cpu_milli > 0 && need.memory_bytes > 0;
            if some { Ok(need) } else { Err(wrong("need", "expected CPU and memory above 0")) }
        };
        let place = |pool: Option<String>, class: Option<String>| -> Result<(String, String), ApiError> {
            let pool = pool.ok_or_else(|| wrong("pool", "is missing: give a pool name"))?;
            let class = class.ok_or_else(|| wrong("class", "is missing: give a server class"))?;
            if !self.plugins.backends().pools_of(&adapter).contains(&pool) {
                return Err(wrong("pool", format!("adapter {adapter} does not drive pool {pool:?}")));
            }
            short("class", &class)?;
            Ok((pool, class))
        };
        if !makes && (pool.is_some() || class.is_some()) {
            return Err(wrong("verb", "only `provision` and `reserve` take pool and class"));
        }
        if verb != "provision" && (image.is_some() || !user_data.is_empty() || !volumes.is_empty()) {
            return Err(wrong("verb", "only `provision` takes image, user_data and volumes"));
        }
        if verb != "reserve" && ttl_s.is_some() {
            return Err(wrong("verb", "only `reserve` takes ttl_s"));
        }
        let resource = if makes {
            if resource.is_some() {
                return Err(wrong(
                    "resource",
                    "must be omitted: the node assigns the id of a new machine or reservation",
                ));
            }
            id("resource", principal, key)
        } else {
            named(resource)?
        };
        let mut body = Bytes::new();
        let verb = match verb.as_str() {
            "provision" => {
                if user_data.len() > USER_DATA_BYTES_MAX {
                    return Err(wrong("user_data", format!("expected at most {USER_DATA_BYTES_MAX} bytes")));
                }
                if volumes.len() > VOLUMES_MAX {
                    return Err(wrong("volumes", format!("expected at most {VOLUMES_MAX}")));
                }
                let (pool, class) = place(pool, class)?;
                image.as_ref().map_or(Ok(()), |image| short("image", image))?;
                for volume in &volumes {
                    short("volumes", &volume.name)?;
                    short("volumes", &volume.class)?;
                }
                let volumes = volumes.into_iter().map(|volume| VolumeNeed {
                    name: volume.name,
                    class: volume.class,
                    size_bytes: volume.size_bytes,
                });
                let request = ProvisionRequest {
                    tag: ResourceTag(resource),
                    pool,
                    class,
                    need: wants(need)?,
                    image,
                    user_data,
                    volumes: volumes.collect(),
                    is_worker: false,
                };
                // The node assigns the tag; it plays no part in matching a repeated request.
                body = serde_json::to_vec(&request).expect("a request has only plain fields").into();
                Verb::Provision
            }
            "modify" => Verb::Modify(wants(need)?),
            "start" => Verb::Start,
            "stop" => Verb::Stop,
            "restart" => Verb::Restart,
            "release" => Verb::Release,
            "reserve" => {
                let (pool, class) = place(pool, class)?;
                let seconds = ttl_s.filter(|seconds| (1..=RESERVED_S_MAX).contains(seconds));
                let seconds = seconds.ok_or_else(|| wrong("ttl_s", format!("expected 1 to {RESERVED_S_MAX}")))?;
                let (key, need, ttl_ms) = (reservation_key(resource), wants(need)?, seconds * 1_000);
                let request = ReserveRequest { key, pool, class, need, ttl_ms };
                body = serde_json::to_vec(&request).expect("a request has only plain fields").into();
                Verb::Reserve
            }
            "unreserve" => Verb::Unreserve,
            other => {
                let expected = "expected provision, modify, start, stop, restart, release, reserve or unreserve";
                return Err(wrong("verb", format!("{other:?}: {expected}")));
            }
        };
        let notify = match webhook {
            Some(hook) => {
                short("webhook.url", &hook.url)?;
                let notify = Notify { url: hook.url, secret: hook.secret };
                notify.check(self.plugins.vault()).map_err(|error| wrong("webhook", error.to_string()))?;
                Some(serde_json::to_string(&notify).expect("a webhook has only plain fields"))
            }
            None => None,
        };
        Ok(OperationRecord {
            id: id("operation", principal, key),
            resource,
            adapter,
            verb,
            request: body,
            principal: principal.to_owned(),
            notify,
            phase: OperationPhase::Waiting,
            calls: 0,
            sight: None,
            begun: Timestamp(0),
            ended: None,
            revision: 0,
        })
    }
}

impl OperationService {
    /// Starts an operation. A repeated idempotency key from the same principal returns the same operation.
    pub async fn begin(
        &self,
        principal: &str,
        idempotency_key: Option<String>,
        request: BeginOperation,
    ) -> Result<OperationView, ApiError> {
        let record = self.record(principal, idempotency_key.as_deref(), request)?;
        let begun = self.handle.begin(record).await?;
        Ok(self.view(&begun))
    }

    /// Returns one operation.
    pub fn get(&self, id: TaskId) -> Result<OperationView, ApiError> {
        let found = self.handle.get(id)?;
        found.map(|record| self.view(&record)).ok_or_else(|| ApiError::not_found(format!("operation {id}")))
    }

    /// A page, newest first.
    pub fn list(&self, page: &PageRequest) -> Result<Page<OperationView>, ApiError> {
        Ok(Page { total: Some(self.handle.count() as u64), ..self.page(page, |_| true)? })
    }

    /// Accepts a callback from an adapter's platform. Returns false if the token is not that adapter's.
    pub fn call_back(&self, adapter: &str, token: &[u8]) -> bool {
        self.handle.call_back(adapter, token)
    }

    /// Polls the platform for the operation's state immediately.
    pub async fn look(&self, id: TaskId) -> Result<OperationView, ApiError> {
        let found = self.handle.get(id)?.ok_or_else(|| ApiError::not_found(format!("operation {id}")))?;
        self.handle.hint(found.resource).await;
        Ok(self.view(&found))
    }

    /// Subscribes to changes. Each is sent after it is persisted.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<OperationRecord>> {
        self.handle.subscribe()
    }
}

impl From<BeginError> for ApiError {
    fn from(error: BeginError) -> Self {
        match error {
            BeginError::Refused(reason) => Self::new(Code::Busy, reason.to_string()).reason(reason.code),
            BeginError::Mismatch(there) => {
                Self::new(Code::IdempotencyMismatch, format!("the idempotency key was used for operation {}", there.id))
            }
            BeginError::Stopped => Self::new(Code::Unavailable, "the node is shutting down"),
        }
    }
}

impl From<OperationRowsError> for ApiError {
    fn from(error: OperationRowsError) -> Self {
        Self::new(Code::Internal, error.to_string())
    }
}
