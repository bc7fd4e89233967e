//! The stored services, and the changes that users make to them.

use crate::controller::{Controller, Replica, State};
use crate::driver::Gauges;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::TaskId;
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code, FieldError};
use node_api::services::{ServiceSpec, ServiceView};
use node_api::time::now_ms;
use node_gateway::Gateway;
use node_storage::internal::restore;
use node_storage::{Table, tables};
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
const SERVICES_PER_PROJECT_MAX: usize = 200;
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
    pub is_spot: bool,
    /// Who created the version, and submits its replicas.
    pub principal: String,
    pub created_at: String,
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
    /// The state that is on disk.
    stored: Option<State>,
}

impl Template {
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
        chosen.unwrap_or_else(|| crate::task::port(self.incarnation, number))
    }
}

/// The services of this region's projects. Clones share them.
#[derive(Clone)]
pub struct Services {
    records: Records,
    pub(crate) tasks: Arc<TaskService>,
    pub(crate) gateway: Gateway,
    pub(crate) gauges: Gauges,
    pub(crate) all: Arc<Mutex<BTreeMap<Key, Entry>>>,
}

pub(crate) fn failed(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("failed to access the stored services: {error}"))
}

fn absent(key: &Key) -> ApiError {
    ApiError::not_found(format!("service {:?} in project {}", key.1, key.0))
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
            let without_inputs = BTreeMap::new();
            let mut entry =
                Entry { incarnation, created_at, templates, controller, without_inputs, stored: Some(state) };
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

    /// Creates or updates a service. There is a new version only if the replicas must change.
    pub(crate) async fn put(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        mut task: TaskDocument,
        spec: ServiceSpec,
    ) -> Result<ServiceView, ApiError> {
        self.tasks.resolve_names(&key.0, &mut task).await?;
        self.tasks.check_template(&key.0, &mut task).await?;
        if !self.tasks.is_inside_residency(&task) {
            let message = "requests pass through this region, which lies outside the residency or classification; \
                start the service at a region inside it";
            return Err(ApiError::field(FieldError::new("placement.residency", message)));
        }
        let document = serde_json::to_string(&task).map_err(failed)?;
        let mut all = self.all.lock().await;
        let is_new = match all.get(key) {
            Some(Entry { controller, templates, .. }) => {
                check_up(key, controller)?;
                let old = controller.spec();
                templates[&controller.state().current].document != document
                    || (old.port, &old.ready) != (spec.port, &spec.ready)
            }
            None if all.keys().filter(|other| other.0 == key.0).count() >= SERVICES_PER_PROJECT_MAX => {
                let detail = format!("project {} has {SERVICES_PER_PROJECT_MAX} services, which is the limit", key.0);
                return Err(ApiError::new(Code::Conflict, detail).hint("Remove one with `causeway service down`."));
            }
            None => true,
        };
        let pin = if is_new { Some(self.tasks.pin_template(None, &task).await?) } else { None };
        let created_at = format!("{:.3}", jiff::Timestamp::now());

        let mut passed = RecordBatch::default();
        if is_new {
            let counter = format!("service {} {}", key.0, key.1);
            let skipped = restore::take_skipped(&self.records, &mut passed, &counter).map_err(failed)?;
            if let Some(entry) = all.get_mut(key) {
                entry.controller.skip_versions(skipped);
            }
        }

        let entry = all.entry(key.clone()).or_insert_with(|| Entry {
            incarnation: rand::random(),
            created_at: created_at.clone(),
            templates: BTreeMap::new(),
            controller: Controller::new(),
            without_inputs: BTreeMap::new(),
            stored: None,
        });
        entry.controller.update(now_ms(), spec, task.max_runtime.ms, is_new);
        if let Some(pin) = pin {
            let is_spot = task.job.capacity.is_some_and(|kind| kind != cpi::task::job::CapacityKind::Guaranteed);
            let template =
                Template { document, pin, images: BTreeMap::new(), is_spot, principal: owner.to_string(), created_at };
            entry.templates.insert(entry.controller.state().current, template);
        }
        let view = self.apply(key, entry).await?;
        self.records.commit(passed).await.map_err(failed)?;
        self.release_pins(&all).await;
        Ok(view)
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
    async fn apply(&self, key: &Key, entry: &mut Entry) -> Result<ServiceView, ApiError> {
        self.reconcile(key, entry).await.map_err(failed)?;
        Ok(self.view(key, entry))
    }
}

#[cfg(test)]
golden::tables!(json: SERVICES);
