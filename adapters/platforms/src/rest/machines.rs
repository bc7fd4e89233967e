//! Servers, volumes, reservations and machines, for APIs that have them.

use super::api::Api;
use super::chips::{Chips, ReportedChip};
use super::classes::{Classes, planned};
use super::client::Answer;
use super::model::{ReportedReason, need};
use super::runs::Runs;
use crate::southbound::tag_of;
use adapter_contract::contract::{AdapterError, RunKey};
use adapter_contract::resources::{
    InventoryEvent, Partition, PowerAction, ProvisionRequest, Reservation, ReserveRequest, Resource, ResourceState,
    ResourceTag, Server, Volume,
};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{Firmness, PoolSpec, Quantity, ServerClass};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Capacity of the inventory channel. Polling pauses while it is full.
const QUEUE: usize = 64;

#[derive(Debug, Default, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ReportedQuantity {
    cpu_milli: u64,
    memory_bytes: u64,
    storage_bytes: u64,
    chip_milli: u64,
}

impl From<ReportedQuantity> for Quantity {
    fn from(reported: ReportedQuantity) -> Self {
        Self {
            cpu_milli: reported.cpu_milli,
            memory_bytes: reported.memory_bytes,
            storage_bytes: reported.storage_bytes,
            chip_milli: reported.chip_milli,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportedServer {
    id: String,
    pool: String,
    class: String,
    total: ReportedQuantity,
    free: ReportedQuantity,
    #[serde(default)]
    chip: Option<ReportedChip>,
    #[serde(default)]
    partitions: Vec<Partition>,
    #[serde(default)]
    topology: Vec<String>,
    #[serde(default = "yes")]
    schedulable: bool,
    #[serde(default)]
    note: String,
}

fn yes() -> bool {
    true
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportedClass {
    pool: String,
    name: String,
    cpu_model: String,
    per_server: ReportedQuantity,
    servers: u32,
    #[serde(default)]
    chip: Option<ReportedChip>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportedReservation {
    ttl_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MachineState {
    Pending,
    Ready,
    Stopped,
    Released,
    Failed,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReportedMachine {
    tag: String,
    handle: String,
    state: MachineState,
    #[serde(default)]
    reason: Option<ReportedReason>,
    #[serde(default)]
    has: ReportedQuantity,
    #[serde(default)]
    addresses: Vec<String>,
}

impl ReportedMachine {
    fn resource(self, tag: ResourceTag) -> Resource {
        let state = match self.state {
            MachineState::Pending => ResourceState::Pending,
            MachineState::Ready => ResourceState::Ready,
            MachineState::Stopped => ResourceState::Stopped,
            MachineState::Released => ResourceState::Released,
            MachineState::Failed => {
                let no_reason = || Reason::new(ReasonCode::Internal, "the platform reported no reason");
                ResourceState::Failed(self.reason.map_or_else(no_reason, Reason::from))
            }
        };
        Resource { tag, state, handle: self.handle, has: self.has.into(), addresses: self.addresses }
    }
}

fn machine_tag(tag: ResourceTag) -> String {
    format!("causeway-{tag}")
}

/// The configured pools, with the platform's classes if the rules define the `classes` verb.
pub(super) async fn pools(runs: &Runs, chips: &Chips, configured: &[PoolSpec]) -> Result<Vec<PoolSpec>, AdapterError> {
    let api = runs.api();
    let mut pools = configured.to_vec();
    if !api.has("classes") {
        return Ok(pools);
    }
    let mut by_pool: BTreeMap<String, Vec<ServerClass>> = BTreeMap::new();
    runs.pages(&api, api.verb("classes")?, &json!({}), Runs::deadline(&api), |item| {
        let reported: ReportedClass = api.read_answer("class", item)?;
        let chip = reported.chip.map(|chip| chips.model(&reported.pool, chip));
        by_pool.entry(reported.pool).or_default().push(ServerClass {
            name: reported.name,
            cpu_model: reported.cpu_model,
            chip,
            per_server: reported.per_server.into(),
            servers: reported.servers,
        });
        Ok(())
    })
    .await?;
    for pool in &mut pools {
        pool.classes = by_pool.remove(&pool.name).unwrap_or_default();
    }
    Ok(pools)
}

/// Streams all servers and volumes. With `follow`, keeps streaming changes until the receiver is dropped.
pub(super) async fn stream_inventory(
    runs: Arc<Runs>,
    chips: Arc<Chips>,
    classes: Arc<Classes>,
    follow: bool,
) -> Result<mpsc::Receiver<InventoryEvent>, AdapterError> {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let mut sent = BTreeMap::new();
    // Poll once before spawning, so that the caller sees any error.
    let first = poll_inventory(&runs, &chips, &classes).await?;
    tokio::spawn(async move {
        let mut now = first;
        let mut synced = false;
        loop {
            let gone: Vec<String> = sent.keys().filter(|id| !now.contains_key(*id)).cloned().collect();
            for id in gone {
                sent.remove(&id);
                if sender.send(InventoryEvent::Gone(id)).await.is_err() {
                    return;
                }
            }
            for (id, event) in now {
                if sent.get(&id) != Some(&event) {
                    if sender.send(event.clone()).await.is_err() {
                        return;
                    }
                    sent.insert(id, event);
                }
            }
            if !synced && sender.send(InventoryEvent::Synced).await.is_err() {
                return;
            }
            synced = true;
            if !follow {
                return;
            }
            now = loop {
                let wait = Duration::from_millis(runs.api().limits.servers_poll_ms);
                tokio::select! {
                    () = tokio::time::sleep(wait) => {}
                    () = sender.closed() => return,
                }
                match poll_inventory(&runs, &chips, &classes).await {
                    Ok(now) => break now,
                    Err(error) => tracing::warn!(%error, "failed to list servers; will retry"),
                }
            };
        }
    });
    Ok(receiver)
}

/// Lists the servers, including those that the platform can still create, and records their classes.
pub(super) async fn servers(runs: &Runs, chips: &Chips, classes: &Classes) -> Result<Vec<Server>, AdapterError> {
    let api = runs.api();
    let mut by_id = BTreeMap::new();
    runs.pages(&api, api.verb("servers")?, &json!({}), Runs::deadline(&api), |item| {
        let reported: ReportedServer = api.read_answer("server", item)?;
        let chip = reported.chip.map(|chip| chips.model(&reported.pool, chip));
        let server = Server {
            id: reported.id.clone(),
            pool: reported.pool,
            class: reported.class,
            total: reported.total.into(),
            free: reported.free.into(),
            chip,
            partitions: reported.partitions,
            topology: reported.topology,
            schedulable: reported.schedulable,
            note: reported.note,
        };
        if !server.total.fits(&server.free) {
            let why = format!("servers: {} reports more free than total capacity", server.id);
            return Err(AdapterError::passing(ReasonCode::AdapterDown, why));
        }
        by_id.insert(reported.id, server);
        Ok(())
    })
    .await?;

    let mut servers: Vec<Server> = by_id.into_values().collect();
    if classes.autoscale || api.has("classes") {
        let pools = pools(runs, chips, &classes.declared).await?;
        let planned = planned(&pools, &servers);
        servers.extend(planned);
    }
    classes.record(&servers);
    Ok(servers)
}

async fn poll_inventory(
    runs: &Runs,
    chips: &Chips,
    classes: &Classes,
) -> Result<BTreeMap<String, InventoryEvent>, AdapterError> {
    let api = runs.api();
    let mut now = BTreeMap::new();
    for server in servers(runs, chips, classes).await? {
        now.insert(server.id.clone(), InventoryEvent::Server(server));
    }

    if api.has("volumes") {
        runs.pages(&api, api.verb("volumes")?, &json!({}), Runs::deadline(&api), |item| {
            let volume: Volume = api.read_answer("volume", item)?;
            now.insert(volume.id.clone(), InventoryEvent::Volume(volume));
            Ok(())
        })
        .await?;
    }
    Ok(now)
}

pub(super) async fn reserve(
    runs: &Runs,
    classes: &Classes,
    request: ReserveRequest,
) -> Result<Reservation, AdapterError> {
    let api = runs.api();
    let (need, chip) = need(&request.need, classes.chip(&request.pool, &request.class).as_ref());
    let what = json!({ "tag": tag_of(request.key), "pool": request.pool, "class": request.class, "need": need,
        "chip": chip, "ttl_ms": request.ttl_ms });
    let key = request.key;
    let ttl_ms = match runs.ask(&api, "reserve", &what, Runs::deadline(&api)).await? {
        Answer::Json(body) => api.read_answer::<ReportedReservation>("reservation", &body)?.ttl_ms,
        _ => return Err(AdapterError::passing(ReasonCode::AdapterDown, "reserve: no reservation was created")),
    };
    Ok(Reservation { key, firmness: Firmness::Reserved, ttl_ms: ttl_ms.min(request.ttl_ms) })
}

pub(super) async fn unreserve(runs: &Runs, key: RunKey) -> Result<(), AdapterError> {
    let api = runs.api();
    runs.ask(&api, "unreserve", &json!({ "tag": tag_of(key) }), Runs::deadline(&api)).await?;
    Ok(())
}

async fn find(runs: &Runs, api: &Api, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
    let text = machine_tag(tag);
    let mut same: Vec<ReportedMachine> = Vec::new();
    runs.pages(api, api.verb("machines")?, &json!({ "tag": text }), Runs::deadline(api), |item| {
        let reported: ReportedMachine = api.read_answer("machine", item)?;
        if reported.tag == text {
            same.push(reported);
        }
        Ok(())
    })
    .await?;
    // Prefer machines that are not released, then the lowest handle.
    same.sort_by(|a, b| {
        let gone = |reported: &ReportedMachine| reported.state == MachineState::Released;
        (gone(a), &a.handle).cmp(&(gone(b), &b.handle))
    });
    Ok(same.into_iter().next().map(|reported| reported.resource(tag)))
}

pub(super) async fn resource(runs: &Runs, tag: ResourceTag) -> Result<Option<Resource>, AdapterError> {
    find(runs, &runs.api(), tag).await
}

async fn existing_machine(runs: &Runs, api: &Api, tag: ResourceTag) -> Result<Resource, AdapterError> {
    let found = find(runs, api, tag).await?;
    found.ok_or_else(|| AdapterError::fatal(ReasonCode::RunLost, format!("machine {tag} not found on the platform")))
}

pub(super) async fn provision(
    runs: &Runs,
    classes: &Classes,
    request: ProvisionRequest,
) -> Result<Resource, AdapterError> {
    let api = runs.api();
    let tag = request.tag;
    let alive = |found: Option<Resource>| found.filter(|found| found.state != ResourceState::Released);
    if let Some(found) = alive(find(runs, &api, tag).await?) {
        return Ok(found);
    }
    let (need, chip) = need(&request.need, classes.chip(&request.pool, &request.class).as_ref());
    let volumes: Vec<_> = request
        .volumes
        .iter()
        .map(|volume| json!({ "name": volume.name, "class": volume.class, "size_bytes": volume.size_bytes }))
        .collect();
    let what = json!({ "tag": machine_tag(tag), "pool": request.pool, "class": request.class, "need": need,
        "chip": chip, "image": request.image, "user_data": request.user_data, "volumes": volumes });
    let deadline = Runs::deadline(&api);
    let mut tries = 0;
    loop {
        let asked = runs.ask(&api, "provision", &what, deadline).await;
        // Whatever the response was, check whether the machine exists before retrying.
        if let Some(found) = alive(find(runs, &api, tag).await?) {
            return Ok(found);
        }
        let error = match asked {
            Ok(_) => AdapterError::passing(
                ReasonCode::AdapterDown,
                "provision: the platform accepted the machine but does not list it",
            ),
            Err(failure) => AdapterError::from(failure),
        };
        tries += 1;
        if tries > api.limits.retries_max.min(2) || !error.retryable || error.reason.code != ReasonCode::AdapterDown {
            return Err(error);
        }
    }
}

pub(super) async fn modify(runs: &Runs, tag: ResourceTag, wanted: Quantity) -> Result<Resource, AdapterError> {
    let api = runs.api();
    let found = existing_machine(runs, &api, tag).await?;
    let (need, _) = need(&wanted, None);
    let what = json!({ "tag": machine_tag(tag), "handle": found.handle, "need": need });
    runs.ask(&api, "modify", &what, Runs::deadline(&api)).await?;
    existing_machine(runs, &api, tag).await
}

pub(super) async fn power(runs: &Runs, tag: ResourceTag, action: PowerAction) -> Result<Resource, AdapterError> {
    let api = runs.api();
    let found = existing_machine(runs, &api, tag).await?;
    let action = match action {
        PowerAction::Start => "start",
        PowerAction::Stop => "stop",
        PowerAction::Restart => "restart",
    };
    let what = json!({ "tag": machine_tag(tag), "handle": found.handle, "action": action });
    runs.ask(&api, "power", &what, Runs::deadline(&api)).await?;
    existing_machine(runs, &api, tag).await
}

pub(super) async fn release(runs: &Runs, tag: ResourceTag) -> Result<Resource, AdapterError> {
    let api = runs.api();
    let gone = |handle: String| Resource {
        tag,
        state: ResourceState::Released,
        handle,
        has: Quantity::default(),
        addresses: Vec::new(),
    };
    let Some(found) = find(runs, &api, tag).await? else { return Ok(gone(String::new())) };
    if found.state == ResourceState::Released {
        return Ok(found);
    }
    let what = json!({ "tag": machine_tag(tag), "handle": found.handle });
    runs.ask(&api, "release", &what, Runs::deadline(&api)).await?;
    Ok(find(runs, &api, tag).await?.unwrap_or_else(|| gone(found.handle)))
}
