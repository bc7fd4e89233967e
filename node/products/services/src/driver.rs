//! Drives the controllers: reports tasks, load and the gateway's verdicts to them, and performs their actions.

use crate::controller::{Action, Phase};
use crate::service::{Entry, Key, Services};
use crate::task;
use consensus_core::admission::TaskKind;
use consensus_store::StoreError;
use cpi::ids::TaskId;
use node_api::access::Owner;
use node_api::problem::Code;
use node_api::services::{ReplicaState, ServiceState};
use node_api::time::now_ms;
use node_gateway::table::{ReplicaRoute, ServiceRoute};
use node_tasks::service::NewTask;
use node_tasks::service::TaskError;
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::time::Duration;

/// A round waits this long for a submission or a cancellation. The next round repeats it.
const ACTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Who cancels replicas, in their tasks' histories.
pub(crate) const USER: &str = "service-controller";
const SERVICE_STATES: [&str; 7] = ["starting", "scaling", "updating", "ready", "idle", "failed", "stopping"];
const REPLICA_STATES: [&str; 6] = ["waiting", "starting", "ready", "unready", "draining", "stopping"];

type ByState = Family<[(&'static str, &'static str); 1], Gauge>;

#[derive(Clone, Default)]
pub(crate) struct Gauges {
    services: ByState,
    replicas: ByState,
    submitted: Counter,
}

impl Gauges {
    pub fn register(metrics: &Metrics) -> Self {
        let this = Self::default();
        metrics.with_registry(|all| {
            all.register("services", "Services, by state", this.services.clone());
            all.register("service_replicas", "Replicas of services, by state", this.replicas.clone());
            all.register("service_replicas_submitted", "Tasks submitted as replicas", this.submitted.clone());
        });
        this
    }
}

fn count(gauges: &ByState, names: &[&'static str], states: &[impl serde::Serialize]) {
    let states: Vec<serde_json::Value> = states.iter().map(|state| serde_json::json!(state)).collect();
    for name in names {
        let count = states.iter().filter(|state| state.as_str() == Some(*name)).count();
        gauges.get_or_create(&[("state", *name)]).set(count as i64);
    }
}

impl Services {
    pub(crate) async fn round(self) -> Result<(), StoreError> {
        let keys: Vec<Key> = self.all.lock().await.keys().cloned().collect();
        let (mut services, mut replicas) = (Vec::new(), Vec::new());
        for key in keys {
            let mut all = self.all.lock().await;
            let Some(entry) = all.get_mut(&key) else { continue };
            self.reconcile(&key, entry).await?;
            let (controller, now) = (&entry.controller, now_ms());
            if !controller.state().is_down || !controller.state().replicas.is_empty() {
                services.push(controller.service_state(now));
                replicas.extend(controller.state().replicas.keys().map(|number| controller.shown_state(now, *number)));
            } else if let Err(error) = self.remove(&key).await {
                tracing::warn!(project = %key.0, service = %key.1, error = %error.detail, "failed to remove a service");
            } else {
                all.remove(&key);
                self.release_pins(&all).await;
            }
        }
        count(&self.gauges.services, &SERVICE_STATES, &services);
        count(&self.gauges.replicas, &REPLICA_STATES, &replicas);
        Ok(())
    }

    pub(crate) async fn reconcile(&self, key: &Key, entry: &mut Entry) -> Result<(), StoreError> {
        let (now, load) = (now_ms(), self.gateway.take_load(&key.0, &key.1));
        let (version, replicas) = (entry.controller.state().current, entry.controller.state().replicas.clone());
        let mut verdicts = self.gateway.verdicts(&key.0, &key.1);
        for (number, replica) in replicas {
            let Some(id) = replica.task else { continue };
            if matches!(entry.controller.replica_state(now, number), ReplicaState::Ready) {
                entry.pin_images(replica.version, self.tasks.pinned_images(id));
            }
            if let Some(phase) = self.phase(id, entry.templates[&replica.version].is_spot) {
                if let Phase::Ended { failure: Some(cause) } = &phase
                    && self.tasks.failed_build(id).is_some_and(|build| task::has_exited_with_error(&build))
                {
                    entry.controller.build_failed(number, cause);
                }
                entry.controller.observe(now, number, phase, load.replicas.get(&id).copied().unwrap_or(0));
            }
            if let Some(verdict) = verdicts.remove(&id) {
                entry.controller.judged(now, number, verdict);
            }
        }
        entry.controller.note_regions(now, &self.tasks.connected_regions());
        entry.controller.awaits_volume = self.has_moving_volume(&key.0, entry);
        entry.controller.is_held = self.is_held(&key.0, entry)?;
        entry.controller.tick(now, load.peak);
        if entry.controller.state().current != version {
            tracing::warn!(project = %key.0, service = %key.1, version, "gave up a broken version of a service");
        }
        self.publish(key, entry, now);
        self.store(key, entry).await?;
        for action in entry.controller.actions() {
            if tokio::time::timeout(ACTION_TIMEOUT, self.perform(entry, action)).await.is_err() {
                break;
            }
        }
        self.store(key, entry).await
    }

    /// Whether the service may have been taken down since the backup from which the region was restored.
    fn is_held(&self, project: &str, entry: &Entry) -> Result<bool, StoreError> {
        let Some(hold) = node_tasks::holds::of_project(&self.records, project)? else { return Ok(false) };

        let created_at = entry.template().created_at.parse::<jiff::Timestamp>();
        Ok(!created_at.is_ok_and(|at| at.as_millisecond().unsigned_abs() > hold.since_ms))
    }

    fn has_moving_volume(&self, project: &str, entry: &Entry) -> bool {
        let template = entry.template();
        if !template.has_lasting_volumes() {
            return false;
        }

        let Ok(mut task) = template.pinned_document() else { return false };
        self.tasks.locate_volumes(project, &mut task).is_err_and(|error| error.code == Code::Conflict)
    }

    /// `None` if the task cannot be read now.
    fn phase(&self, id: TaskId, is_spot: bool) -> Option<Phase> {
        match self.tasks.get(id) {
            Ok(view) => Some(task::phase(&view, is_spot && self.tasks.is_preempted(id))),
            Err(TaskError::NotFound { .. }) => Some(Phase::Ended { failure: None }),
            Err(error) => {
                tracing::warn!(task_id = %id, %error, "failed to read the task of a replica");
                None
            }
        }
    }

    async fn perform(&self, entry: &mut Entry, action: Action) {
        match action {
            Action::Submit(number) => {
                if let Some(outcome) = self.submit(entry, number).await {
                    entry.controller.submitted(now_ms(), number, outcome);
                }
            }
            Action::Cancel(id) => {
                if let Err(error) = self.tasks.cancel(USER, id).await {
                    tracing::warn!(task_id = %id, %error, "failed to cancel a replica; will retry");
                }
            }
        }
    }

    /// `None` if it is not known whether the task exists.
    async fn submit(&self, entry: &Entry, number: u32) -> Option<Result<TaskId, String>> {
        let replica = entry.controller.state().replicas.get(&number)?;
        let (template, key) = (&entry.templates[&replica.version], entry.idempotency_key(number));
        let spec = &entry.controller.state().versions[&replica.version].spec;
        let document = match template.pinned_document() {
            Ok(document) => document,
            Err(error) => return Some(Err(format!("this release cannot read its document: {error}"))),
        };

        let service = document.name.clone();
        let kind = TaskKind::Replica { service, version: replica.version.into(), has_own_network: !spec.host_network };
        let mut document = task::document(document, spec, number, entry.port(number, replica), replica);
        document.env.extend(spec.engine_key.clone().zip(template.engine_key.clone()));

        // A failure must not prevent the submission, which may be the repetition that finds the replica's task.
        if let Err(error) = self.tasks.locate_volumes(Owner::parse(&template.principal).project, &mut document) {
            tracing::info!(replica = %document.name, error = error.detail, "failed to locate a replica's volumes");
        }

        match self.tasks.submit_task(NewTask::new(&template.principal, kind, document).with_key(key)).await {
            Ok(submitted) => {
                self.gauges.submitted.inc_by(u64::from(submitted.created));
                submitted.task.id.parse().ok().map(Ok)
            }
            Err(TaskError::KeyReused { task } | TaskError::KeyOutlives { task }) => Some(Ok(task)),
            Err(TaskError::Driver(_) | TaskError::Records(_)) => None,
            Err(error) => Some(Err(format!("its task was refused: {error}"))),
        }
    }

    /// Gives the gateway the replicas that may get requests.
    pub(crate) fn publish(&self, key: &Key, entry: &Entry, now: u64) {
        let controller = &entry.controller;
        let state = controller.state();

        let mut replicas = Vec::new();
        for number in controller.numbers(now, &[ReplicaState::Ready, ReplicaState::Unready]) {
            let Some(address) = entry.address(number) else { continue };
            let version = state.replicas[&number].version;
            let spec = &state.versions[&version].spec;
            let is_unready = controller.replica_state(now, number) == ReplicaState::Unready;

            replicas.push(ReplicaRoute {
                address,
                models: spec.model.iter().chain(&spec.other_models).cloned().collect(),
                is_draining: is_unready || controller.is_near_deadline(now, number),
                is_on_trial: controller.is_on_trial(version),
            });
        }

        let has_ended = matches!(controller.service_state(now), ServiceState::Failed | ServiceState::Stopping);
        self.gateway.set_route(ServiceRoute {
            project: key.0.clone(),
            name: key.1.clone(),
            spec: controller.spec().clone(),
            wanted: state.wanted,
            is_starting: !controller.numbers(now, &[ReplicaState::Starting]).is_empty(),
            is_stopped: state.max_replicas == 0 || state.is_expired || has_ended,
            replicas,
        });
    }
}
