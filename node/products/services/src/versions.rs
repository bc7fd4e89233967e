//! `service up` and `service restart`: decides whether the replicas must change, and makes a version if so.

use crate::controller::Controller;
use crate::service::{Entry, Key, Services, Template, absent, check_up, failed, name_of};
use consensus_store::RecordBatch;
use cpi::ids::{ContentDigest, TaskId};
use cpi::task::TaskDocument;
use cpi::task::job::CapacityKind;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::services::{ReplicaState, ServiceSpec, ServiceView};
use node_api::time::{now_ms, timestamp};
use node_http::precondition::Precondition;
use node_secrets::Secrets;
use node_storage::restore;
use node_tasks::image_tags::look_up_tags;
use std::collections::BTreeMap;

const SERVICES_PER_PROJECT_MAX: usize = 200;

/// A checked document, with the current state of what it refers to.
pub(crate) struct Candidate {
    task: TaskDocument,
    spec: ServiceSpec,
    /// The digest for each tag of an image, if its registry gives it.
    tags: BTreeMap<String, Option<String>>,
    secrets: ContentDigest,
    /// The version that it replaces although nothing has changed.
    restarts: Option<u32>,
}

impl Candidate {
    fn known_tags(&self) -> impl Iterator<Item = (String, String)> {
        self.tags.iter().filter_map(|(name, digest)| Some((name.clone(), digest.clone()?)))
    }

    fn template(&self, owner: &Owner<'_>, pin: TaskId, created_at: String) -> Result<Template, ApiError> {
        let generated = || ContentDigest(rand::random()).hex();
        let engine_key = self
            .spec
            .engine_key
            .as_ref()
            .map(|name| self.task.env.get(name).filter(|key| !key.is_empty()).cloned().unwrap_or_else(generated));

        Ok(Template {
            document: serde_json::to_string(&self.task).map_err(failed)?,
            pin,
            images: BTreeMap::new(),
            tags: self.known_tags().collect(),
            secrets: self.secrets,
            engine_key,
            has_low_ports: true,
            has_volumes: Default::default(),
            is_spot: self.task.job.capacity.is_some_and(|kind| kind != CapacityKind::Guaranteed),
            principal: owner.to_string(),
            created_at,
        })
    }

    fn unchecked_images(&self) -> Vec<String> {
        let unknown = self.tags.iter().filter(|(_, digest)| digest.is_none());
        let warning = |name| {
            format!(
                "its registry did not tell this node whether {name} has changed; `causeway service restart` pulls it again"
            )
        };
        unknown.map(|(name, _)| warning(name)).collect()
    }
}

/// Whether replicas that were started under `old` are reached and probed in the same way under `new`.
fn is_reached_alike(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let is_same_probe = old.probe.method == new.probe.method
        && old.probe.headers == new.probe.headers
        && old.probe.body == new.probe.body
        && old.probe.port == new.probe.port;
    let is_same_address =
        old.port == new.port && old.engine_key == new.engine_key && old.host_network == new.host_network;
    is_same_probe && is_same_address && old.ready == new.ready
}

fn check_count(all: &BTreeMap<Key, Entry>, project: &str) -> Result<(), ApiError> {
    if all.keys().filter(|key| key.0 == project).count() < SERVICES_PER_PROJECT_MAX {
        return Ok(());
    }

    let detail = format!("project {project} has {SERVICES_PER_PROJECT_MAX} services, which is the limit");
    Err(ApiError::new(Code::Conflict, detail).hint("Remove one with `causeway service down`."))
}

impl Services {
    pub(crate) async fn candidate(
        &self,
        secrets: &Secrets,
        owner: Owner<'_>,
        mut task: TaskDocument,
        spec: ServiceSpec,
    ) -> Result<Candidate, ApiError> {
        let project = owner.project;
        self.tasks.resolve_names(project, &mut task).await?;
        self.tasks.check_template(owner, &mut task).await?;
        self.tasks.check_template_origin(project, &task)?;

        let tags = look_up_tags(secrets, project, &task).await;
        let secrets = self.tasks.revision_of_secrets(project, &task)?;
        Ok(Candidate { task, spec, tags, secrets, restarts: None })
    }

    async fn needs_version(&self, entry: &Entry, candidate: &Candidate) -> bool {
        let template = entry.template();
        let has_moved = |(name, digest): (String, String)| template.tags.get(&name).is_some_and(|old| *old != digest);
        let has_changed = candidate.restarts.is_some()
            || template.secrets != candidate.secrets
            || candidate.known_tags().any(has_moved)
            || !is_reached_alike(entry.controller.spec(), &candidate.spec);
        if has_changed {
            return true;
        }

        let Ok(current) = serde_json::from_str(&template.document) else { return true };
        !self.tasks.have_same_content([current, candidate.task.clone()]).await
    }

    /// Why replacing the ready replicas will wait or interrupt the service, if it will.
    async fn warning(&self, owner: &Owner<'_>, key: &Key, candidate: &Candidate) -> Option<String> {
        let all = self.all.lock().await;
        let entry = all.get(key)?;
        let ready = entry.controller.numbers(now_ms(), &[ReplicaState::Ready]).len();
        if ready == 0 || !self.needs_version(entry, candidate).await {
            return None;
        }
        drop(all);

        if candidate.spec.surge == Some(0) {
            let down =
                "with `surge: 0` the only replica stops first, so the service is down until the new one is ready";
            return (ready == 1).then(|| down.to_owned());
        }

        if candidate.spec.port.is_some() && (candidate.spec.host_network || candidate.task.ranks > 1) {
            let taken = "its replicas share their machines' network, so a new one fails on a machine where an old one has \
                `service.port`; listen on `$PORT`, or set `surge: 0` to stop the old one first";
            return Some(taken.to_owned());
        }

        let obstacle = self.tasks.obstacle_to(*owner, &candidate.task).await.ok()??;
        Some(format!(
            "there is no room for a new replica beside the old ones, so the update waits while they serve: {obstacle}. \
            With `surge: 0`, an old replica stops first"
        ))
    }

    /// Creates or updates a service. There is a new version only if the replicas must change.
    pub(crate) async fn put(
        &self,
        owner: &Owner<'_>,
        key: &Key,
        candidate: Candidate,
        precondition: Precondition,
    ) -> Result<ServiceView, ApiError> {
        let mut approval = self.reserve(owner, key, &candidate.task, candidate.spec.max_replicas).await?;
        self.tasks.spending().release_holds(owner.user, None).await;
        let mut warnings: Vec<String> = self.warning(owner, key, &candidate).await.into_iter().collect();

        let mut all = self.all.lock().await;
        precondition.check(all.contains_key(key), || name_of(key))?;
        let is_new = match (all.get(key), candidate.restarts) {
            (None, Some(_)) => return Err(absent(key)),
            (None, None) => check_count(&all, &key.0).map(|()| true)?,
            (Some(entry), Some(version)) if version != entry.controller.state().current => {
                return Ok(self.view(key, entry));
            }
            (Some(entry), _) => {
                check_up(key, &entry.controller)?;
                self.needs_version(entry, &candidate).await
            }
        };

        let created_at = format!("{:.3}", timestamp());
        let mut passed = RecordBatch::default();
        let mut template = None;
        if is_new {
            let pin = self.tasks.pin_template(None, &candidate.task).await?;
            template = Some(candidate.template(owner, pin, created_at.clone())?);

            let counter = format!("service {} {}", key.0, key.1);
            let skipped = restore::take_skipped(&self.records, &mut passed, &counter).map_err(failed)?;
            if let Some(entry) = all.get_mut(key) {
                entry.controller.skip_versions(skipped);
            }
        }

        let entry = all.entry(key.clone()).or_insert_with(|| Entry::new(rand::random(), created_at, Controller::new()));
        entry.controller.update(now_ms(), candidate.spec.clone(), candidate.task.max_runtime.ms, is_new);

        let current = entry.controller.state().current;
        if let Some(template) = template {
            entry.templates.insert(current, template);
        } else if let Some(template) = entry.templates.get_mut(&current) {
            template.tags.extend(candidate.known_tags());
            entry.stored = None;
            warnings.extend(candidate.unchecked_images());
        }

        let mut view = self.apply(key, entry).await?;
        approval.confirm();
        self.records.commit(passed).await.map_err(failed)?;
        self.release_pins(&all).await;

        view.warnings = warnings;
        Ok(view)
    }

    /// Makes a new version from the current one, unless that is another than `version`.
    pub(crate) async fn restart(
        &self,
        secrets: &Secrets,
        owner: &Owner<'_>,
        key: &Key,
        version: Option<u32>,
    ) -> Result<ServiceView, ApiError> {
        let all = self.all.lock().await;
        let entry = all.get(key).ok_or_else(|| absent(key))?;
        let state = entry.controller.state();
        let version = version.unwrap_or(state.current);
        let task = serde_json::from_str(&entry.template().document).map_err(failed)?;

        let mut spec = entry.controller.spec().clone();
        spec.min_replicas = state.min_replicas;
        spec.max_replicas = state.max_replicas;
        drop(all);

        let mut candidate = self.candidate(secrets, *owner, task, spec).await?;
        candidate.restarts = Some(version);
        self.put(owner, key, candidate, Precondition::default()).await
    }
}
