//! For features that keep a document, a *template*, and make tasks from it later.

use super::admit::{Candidate, Purpose};
use super::plans::plan_view;
use super::restrictions::invalid;
use super::{TaskError, TaskService};
use consensus_core::negotiation::{TaskRecord, read_document};
use cpi::ids::{ContentDigest, TaskId};
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::tasks::ReasonView;
use node_artifacts::ArtifactStore;
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl TaskService {
    /// Makes the checks of a submission, and gives the template's datasets their current versions.
    pub async fn check_template(&self, owner: Owner<'_>, spec: &mut TaskDocument) -> Result<(), TaskError> {
        let project = owner.project;
        self.parts.store.project_bytes().check(project).map_err(TaskError::Refused)?;
        self.promote_task_inputs(owner, spec).await?;
        self.pin_datasets(project, spec).await?;
        self.take_parts(owner, spec).await?;
        let need = self.admit(Candidate::of_project(project, spec, Purpose::Keep)).await?.need;

        let restrictions = self.template_restrictions(spec)?;
        if let Some(regions) = self.excluded_choice(spec, &need.residency).filter(|_| !restrictions.is_empty()) {
            let why = format!("its data {restrictions}, so it cannot run in {regions}");
            return Err(invalid("placement.regions", why));
        }

        self.check_environment(spec)
    }

    /// Whether two checked templates differ at most in the modification times of their files.
    pub async fn have_same_content(&self, mut templates: [TaskDocument; 2]) -> bool {
        let store = self.parts.store.clone();
        let compare = move || {
            for template in &mut templates {
                template.job.folders.retain(|folder| !store.is_file_index(folder));
            }
            templates[0] == templates[1]
        };
        spawn_blocking(compare).await.unwrap_or(false)
    }

    /// A digest that changes with the values of a template's secrets.
    pub fn revision_of_secrets(&self, project: &str, spec: &TaskDocument) -> Result<ContentDigest, TaskError> {
        node_secrets::revision_of_secrets(self.read_model().records().records(), project, spec)
            .map_err(TaskError::Refused)
    }

    /// Why a task of a checked template could not start now, if it could not. No capacity is held.
    pub async fn obstacle_to(&self, owner: Owner<'_>, spec: &TaskDocument) -> Result<Option<String>, TaskError> {
        let cause = |reason: ReasonView| if reason.detail.is_empty() { reason.sentence } else { reason.detail };
        let admitted = self.admit(Candidate::of_user(owner, spec, Purpose::Preview { hidden: &[] })).await?;
        let name = owner.project.to_owned();
        let need = admitted.least_need.clone();
        if let Some(quota) = self.parts.negotiation.inspect(move |machine| machine.quota_obstacle(&name, &need)).await?
        {
            return Ok(Some(cause((&quota).into())));
        }

        let (result, _) = self.collect_offers(spec, &admitted, false).await?;
        let plan = plan_view(&result, &self.parts.members, None, spec.max_runtime.ms);
        Ok((!plan.feasible).then(|| plan.reason.map_or_else(|| "no region has room".to_owned(), cause)))
    }

    /// Like [`Self::check_origin`] for a checked template, whose uploaded inputs count too.
    pub fn check_template_origin(&self, project: &str, spec: &TaskDocument) -> Result<(), TaskError> {
        self.check_origin_under(project, "the task", &[self.template_restrictions(spec)?])
    }

    /// The names of this region and of the active ones that it is connected to.
    pub fn connected_regions(&self) -> BTreeSet<String> {
        let (mesh, members) = (&self.parts.mesh, self.parts.members.load());
        let connected = members.iter().filter(|(id, it)| it.active && (**id == mesh.me() || mesh.is_connected(**id)));
        connected.map(|(id, _)| self.parts.members.region(*id)).collect()
    }

    /// Keeps the template's uploaded inputs until [`Self::retain_templates`] leaves out the returned pin. `pin` is the
    /// one that an earlier call returned for it.
    pub async fn pin_template(&self, pin: Option<TaskId>, spec: &TaskDocument) -> Result<TaskId, TaskError> {
        let (pin, digests) = (pin.unwrap_or_else(ArtifactStore::new_template_pin), self.find_inputs(spec)?);
        if !digests.is_empty() {
            let store = self.parts.store.clone();
            let pinned = spawn_blocking(move || store.pin_lasting(pin, digests));
            pinned.await.map_err(std::io::Error::other)??;
        }
        Ok(pin)
    }

    /// Removes the pins of all other templates.
    pub async fn retain_templates(&self, pins: &BTreeSet<TaskId>) -> Result<(), TaskError> {
        let (store, mut unused) = (self.parts.store.clone(), self.parts.store.template_pins());
        unused.retain(|pin| !pins.contains(pin));
        let unpinned = spawn_blocking(move || unused.into_iter().try_for_each(|pin| store.unpin_lasting(pin)));
        Ok(unpinned.await.map_err(std::io::Error::other)??)
    }

    /// The open tasks whose idempotency keys begin with `prefix`, by principal and key. It finds expired keys too.
    pub fn open_tasks_by_key(&self, prefix: &str) -> Result<BTreeMap<(String, String), TaskId>, TaskError> {
        let (mut found, mut before) = (BTreeMap::new(), None);
        loop {
            let page = self.read_model().tasks_before(|state| !state.is_ended(), before, 1_000)?;
            let Some(last) = page.last() else { return Ok(found) };
            before = Some(last.record.task);
            for task in &page {
                if let Some(key) = task.record.idempotency_key.as_ref().filter(|key| key.starts_with(prefix)) {
                    found.insert((task.record.principal.clone(), key.clone()), task.record.task);
                }
            }
        }
    }

    /// The tasks of this origin that `is_wanted` selects among those that are open, or ended at `since_ms` or later.
    /// Controllers compare them with their own rows.
    pub async fn own_tasks(
        self: &Arc<Self>,
        since_ms: Option<u64>,
        is_wanted: fn(&TaskRecord) -> bool,
    ) -> Result<Vec<(Arc<TaskRecord>, TaskDocument)>, TaskError> {
        let this = self.clone();
        let scan = move || -> Result<Vec<(Arc<TaskRecord>, TaskDocument)>, TaskError> {
            let mut found = Vec::new();
            for id in this.read_model().ids_before(|state| since_ms.is_some() || !state.is_ended(), None, usize::MAX) {
                let Some(task) = this.read_model().task(id)? else { continue };
                let is_recent = task.custody.end.as_ref().is_none_or(|end| since_ms.is_some_and(|at| end.at.0 >= at));
                if is_recent && task.custody.origin == this.parts.mesh.me() && is_wanted(&task.record) {
                    found.extend(read_document(&task.record.document).ok().map(|document| (task.record, document)));
                }
            }
            Ok(found)
        };
        spawn_blocking(scan).await.map_err(std::io::Error::other)?
    }

    /// Agrees to pay for the current run of a task without checkpoints up to now, even if it is interrupted later.
    pub async fn acknowledge_work(&self, id: TaskId) {
        self.try_acknowledge_work(id).await;
    }

    /// Like [`Self::acknowledge_work`], and returns whether that succeeded.
    pub async fn try_acknowledge_work(&self, id: TaskId) -> bool {
        let Ok(checkpoints) = self.checkpoints() else { return false };
        if let Err(error) = checkpoints.acknowledge_work(id).await {
            tracing::debug!(task_id = %id, error, "failed to acknowledge a run's work");
            return false;
        }
        true
    }

    /// Each image that a run of the task has pinned, as `NAME@DIGEST` by its name in the document.
    pub fn pinned_images(&self, id: TaskId) -> BTreeMap<String, String> {
        let mut pins = self.read_model().records().task_facts(id).unwrap_or_default().image_pins.clone();
        pins.remove(node_runs::DOWNLOADS_PIN);

        for (name, pin) in &mut pins {
            *pin = adapter_contract::pinned_image(name, pin);
        }
        pins
    }

    /// Whether the task's latest event is the notice of a preemption.
    pub fn is_preempted(&self, id: TaskId) -> bool {
        self.latest_progress(id).is_some_and(|event| event.facts.is_preempted)
    }
}
