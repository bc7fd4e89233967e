//! The stored services, and the changes that users make to them.

use crate::controller::{Controller, Replica, State};
use crate::driver::Gauges;
use consensus_store::{Records, StoreError};
use cpi::ids::{ContentDigest, TaskId};
use cpi::task::TaskDocument;
use node_api::problem::{ApiError, Code};
use node_api::services::ServiceView;
use node_api::time::now_ms;
use node_gateway::Gateway;
use node_gateway::table::{ReplicaAddress, ReplicaNetwork};
use node_storage::{Table, restore, tables};
use node_tasks::service::TaskService;
use node_telemetry::background;
use node_telemetry::metrics::Metrics;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const SERVICES: Table<Key, Row> = Table::versioned::<1>(tables::SERVICES);
const ROUND_EVERY: Duration = Duration::from_millis(500);
const PROBE_ROUND_EVERY: Duration = Duration::from_secs(1);
const INPUT_ROUND_EVERY: Duration = Duration::from_secs(5);
const DEPARTURE_ROUND_EVERY: Duration = Duration::from_secs(2);
/// Begins the idempotency keys of replicas.
pub(crate) const KEY_PREFIX: &str = node_tasks::table::SERVICE_KEY_PREFIX;

/// Project and name.
pub(crate) type Key = (String, String);

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    incarnation: u64,
    created_at: String,
    templates: BTreeMap<u32, Template>,
    state: State,
}

/// The task of a version.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Template {
    /// The resolved document, as JSON.
    pub document: String,
    /// Keeps its uploaded inputs.
    pub pin: TaskId,
    /// The images of its first ready replicas, as `NAME@DIGEST` by their names in the document.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    /// The digests that their registries gave for those names at `service up`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The revision of its secrets when it was made.
    pub secrets: ContentDigest,
    /// The value of the variable that `service.engine_key` names.
    #[serde(default)]
    pub engine_key: Option<String>,
    /// Unset in the versions that release 0.3.0 has made, whose replicas keep their ports.
    #[serde(default)]
    pub has_low_ports: bool,
    pub is_spot: bool,
    /// Who created the version, and submits its replicas.
    pub principal: String,
    pub created_at: String,
    /// Whether `document` has lasting volumes, once that has been read.
    #[serde(skip)]
    pub has_volumes: std::sync::OnceLock<bool>,
}

pub(crate) struct Entry {
    /// Random. It tells this service from an earlier one of the same name.
    pub incarnation: u64,
    pub created_at: String,
    /// Has every version that the controller has.
    pub templates: BTreeMap<u32, Template>,
    pub controller: Controller,
    /// The versions whose inputs a restore has lost, each with the error.
    pub without_inputs: BTreeMap<u32, String>,
    /// The replicas whose probe is in flight.
    pub probing: BTreeSet<TaskId>,
    /// The networks that replicas have reported, by their numbers.
    pub networks: BTreeMap<u32, ReplicaNetwork>,
    /// The state that is on disk.
    pub stored: Option<State>,
}

impl Template {
    /// Parses the document only once, because every round needs this.
    pub fn has_lasting_volumes(&self) -> bool {
        *self.has_volumes.get_or_init(|| self.pinned_document().is_ok_and(|task| !task.job.lasting_volumes.is_empty()))
    }

    /// The document of a new replica.
    pub fn pinned_document(&self) -> serde_json::Result<TaskDocument> {
        let mut task: TaskDocument = serde_json::from_str(&self.document)?;
        let pin = |image: &mut Option<String>| {
            if let Some(pinned) = image.as_ref().and_then(|name| self.images.get(name)) {
                *image = Some(pinned.clone());
            }
        };

        pin(&mut task.image);
        task.variants.iter_mut().for_each(|variant| pin(&mut variant.image));
        Ok(task)
    }
}

impl Entry {
    pub fn new(incarnation: u64, created_at: String, controller: Controller) -> Self {
        Self {
            incarnation,
            created_at,
            templates: BTreeMap::new(),
            controller,
            without_inputs: BTreeMap::new(),
            probing: BTreeSet::new(),
            networks: BTreeMap::new(),
            stored: None,
        }
    }

    pub fn template(&self) -> &Template {
        &self.templates[&self.controller.state().current]
    }

    /// Keeps those of a ready replica's images that its version has not pinned yet.
    pub fn pin_images(&mut self, version: u32, mut images: BTreeMap<String, String>) {
        let Some(template) = self.templates.get_mut(&version) else { return };
        images.retain(|name, _| !template.images.contains_key(name));

        if !images.is_empty() {
            template.images.extend(images);
            self.stored = None;
        }
    }

    pub fn idempotency_key(&self, number: u32) -> String {
        format!("{KEY_PREFIX}{:016x}:{number}", self.incarnation)
    }

    pub fn port(&self, number: u32, replica: &Replica) -> u16 {
        let chosen = self.controller.state().versions[&replica.version].spec.port;
        chosen.unwrap_or_else(|| {
            crate::task::port(self.incarnation, number, self.templates[&replica.version].has_low_ports)
        })
    }

    /// `None` until the replica has a task. An engine that wants a key with its probes also wants it with its requests.
    pub fn address(&self, number: u32) -> Option<ReplicaAddress> {
        let state = self.controller.state();
        let replica = state.replicas.get(&number)?;

        let bearer = self.templates[&replica.version].engine_key.as_ref().map(|key| format!("Bearer {key}"));
        let of_probe = || state.versions[&replica.version].spec.probe.headers.get("authorization").cloned();
        Some(ReplicaAddress {
            task: replica.task?,
            port: self.port(number, replica),
            authorization: bearer.or_else(of_probe),
        })
    }
}

/// The services of this region's projects. Clones share them.
#[derive(Clone)]
pub struct Services {
    pub(crate) records: Records,
    pub(crate) tasks: Arc<TaskService>,
    pub(crate) gateway: Gateway,
    pub(crate) gauges: Gauges,
    pub(crate) all: Arc<Mutex<BTreeMap<Key, Entry>>>,
}

pub(crate) fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the stored services: {error}"))
}

pub(crate) fn name_of(key: &Key) -> String {
    format!("service {:?} in project {}", key.1, key.0)
}

pub(crate) fn absent(key: &Key) -> ApiError {
    ApiError::not_found(name_of(key))
}

pub(crate) fn check_up(key: &Key, controller: &Controller) -> Result<(), ApiError> {
    if !controller.state().is_down {
        return Ok(());
    }
    let error = ApiError::new(Code::Conflict, format!("service {} is being taken down", key.1));
    Err(error.hint("Start it again once `causeway service list` no longer shows it."))
}

impl Services {
    /// Reads the services, gives the gateway their replicas, and keeps them running until `stop` is cancelled.
    pub async fn open(
        records: Records,
        tasks: Arc<TaskService>,
        gateway: Gateway,
        metrics: &Metrics,
        stop: &CancellationToken,
    ) -> Result<Self, StoreError> {
        let rows = SERVICES.rows(&records).collect::<Result<Vec<(Key, Row)>, StoreError>>()?;
        let this = Self { records, tasks, gateway, gauges: Gauges::register(metrics), all: Arc::default() };
        let mut all = this.all.lock().await;
        for (key, Row { incarnation, created_at, templates, state }) in rows {
            let controller = Controller::restore(now_ms(), state.clone());
            let mut entry = Entry { templates, stored: Some(state), ..Entry::new(incarnation, created_at, controller) };
            if let Err(error) = this.recover(&mut entry).await {
                tracing::warn!(project = %key.0, service = %key.1, error = %error.detail, "failed to recover a service");
            }
            this.publish(&key, &entry, now_ms());
            all.insert(key, entry);
        }
        this.release_pins(&all).await;
        drop(all);
        background::every("services", ROUND_EVERY, stop, this.clone(), Self::round);
        background::every("service_probes", PROBE_ROUND_EVERY, stop, this.clone(), Self::probe_round);
        background::every("service_departures", DEPARTURE_ROUND_EVERY, stop, this.clone(), Self::departure_round);
        background::every("service_inputs", INPUT_ROUND_EVERY, stop, this.clone(), Self::check_inputs);

        let services = this.clone();
        let orphans = restore::reconcile(this.records.clone(), move || services.clone().end_orphans());
        background::spawn_finite("service_orphans", stop.clone().run_until_cancelled_owned(orphans));
        Ok(this)
    }

    /// Finds the tasks of interrupted submissions, whose idempotency keys may have expired, and renews the pins.
    async fn recover(&self, entry: &mut Entry) -> Result<(), ApiError> {
        let mut unknown = entry.controller.state().replicas.clone();
        unknown.retain(|_, replica| replica.task.is_none());
        let open = if unknown.is_empty() { BTreeMap::new() } else { self.tasks.open_tasks_by_key(KEY_PREFIX)? };
        for (number, replica) in unknown {
            let key = (entry.templates[&replica.version].principal.clone(), entry.idempotency_key(number));
            if let Some(task) = open.get(&key) {
                entry.controller.submitted(now_ms(), number, Ok(*task));
            }
        }
        self.renew_pins(entry).await;
        Ok(())
    }

    /// Gives up the inputs of versions that are gone. Call it after that is stored.
    pub(crate) async fn release_pins(&self, all: &BTreeMap<Key, Entry>) {
        let used: BTreeSet<TaskId> = all.values().flat_map(|entry| entry.templates.values()).map(|it| it.pin).collect();
        if let Err(error) = self.tasks.retain_templates(&used).await {
            tracing::warn!(%error, "failed to release the inputs of old service versions");
        }
    }

    /// Writes the service if it has changed.
    pub(crate) async fn store(&self, key: &Key, entry: &mut Entry) -> Result<(), StoreError> {
        let state = entry.controller.state();
        if entry.stored.as_ref() == Some(state) {
            return Ok(());
        }
        entry.templates.retain(|number, _| state.versions.contains_key(number));
        let (created_at, templates) = (entry.created_at.clone(), entry.templates.clone());
        let row = Row { incarnation: entry.incarnation, created_at, templates, state: state.clone() };
        // If this future is dropped, the write may or may not happen.
        entry.stored = None;
        SERVICES.store(&self.records, key, &row).await?;
        entry.stored = Some(row.state);
        Ok(())
    }

    /// Forgets a service that has no replicas. Its keys go first, so that a successor cannot inherit them.
    pub(crate) async fn remove(&self, key: &Key) -> Result<(), ApiError> {
        self.gateway.remove(&key.0, &key.1).await?;
        SERVICES.remove(&self.records, key).await.map_err(failed)
    }

    pub(crate) async fn get(&self, key: &Key) -> Result<ServiceView, ApiError> {
        let all = self.all.lock().await;
        Ok(self.view(key, all.get(key).ok_or_else(|| absent(key))?))
    }

    pub(crate) async fn list(&self, project: &str) -> Vec<ServiceView> {
        let all = self.all.lock().await;
        all.iter().filter(|(key, _)| key.0 == project).map(|(key, entry)| self.view(key, entry)).collect()
    }

    /// Changes the controller of an existing service.
    pub(crate) async fn change(
        &self,
        key: &Key,
        change: impl FnOnce(&mut Controller) -> Result<(), ApiError>,
    ) -> Result<ServiceView, ApiError> {
        let mut all = self.all.lock().await;
        let entry = all.get_mut(key).ok_or_else(|| absent(key))?;
        change(&mut entry.controller)?;
        self.apply(key, entry).await
    }

    /// Runs a round at once, so that the response shows the effect of a change.
    pub(crate) async fn apply(&self, key: &Key, entry: &mut Entry) -> Result<ServiceView, ApiError> {
        self.reconcile(key, entry).await.map_err(failed)?;
        Ok(self.view(key, entry))
    }
}

node_storage::stored_tables!(json: SERVICES);
