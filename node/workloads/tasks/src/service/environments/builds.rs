//! The stored builds of environments: what each has produced, and when it expires.

use super::bases::Base;
use super::recipe::{FACTS_FILE, key_in};
use crate::records::{TaskRecords, TaskRecordsError};
use crate::service::retention::recipes::tasks_in_recipes;
use crate::service::{TaskError, TaskService, now_ms, time_of_id};
use consensus_core::negotiation::{TaskState, read_document};
use consensus_store::Records;
use cpi::ids::{ContentDigest, RegionName, TaskId};
use cpi::task::job::{ARRAY_INDEX_VARIABLE, DATASET_SCHEME, DatasetInput, DatasetRef, Environment};
use cpi::task::{TaskDocument, is_variable_name};
use node_api::access::Owner;
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;

/// By project, and the name of the dataset, which begins with the build's key.
const BUILDS: Table<(String, String), Build> = Table::versioned::<1>(tables::ENVIRONMENTS).skipping_damaged();

pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
const DAY_MS: u64 = 86_400_000;
/// An environment that no task has used for this long is deleted, unless a recipe has it.
const UNUSED_MS_MAX: u64 = 30 * DAY_MS;
/// Maximum size of [`FACTS_FILE`]. Its variables go into the document of each task.
const FACTS_BYTES_MAX: u64 = 16 << 10;

/// One build of an environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Build {
    /// The name of the dataset that it writes.
    pub dataset: String,
    pub task: TaskId,
    /// The task or array whose submission started it, and whose budget it shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starter: Option<TaskId>,
    /// Builds with the same lineage differ only in their lists of packages, so each passes its installer's cache on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// For a build without an image, the regions in which it may run. Its result may work only there.
    pub regions: Vec<RegionName>,
    /// Set once the task has succeeded, so that the task may be forgotten.
    pub result: Option<BuildResult>,
    /// When a task last used it, to within a day, in Unix ms.
    pub used_ms: u64,
}

/// What tasks need to know about a finished build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BuildResult {
    /// The image by its digest, if the backend found that.
    pub image: Option<String>,
    /// The only region in which it works.
    pub region: Option<RegionName>,
    /// The major version of CUDA that its packages need.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cuda: Option<u8>,
    /// Whether it has packages for AMD's chips.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rocm: bool,
    pub variables: BTreeMap<String, String>,
    /// Where it differs from what its files suggest, as with a stale lock. Each submission that uses it shows them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The state of a build that has not failed.
pub(super) enum BuildState {
    Running,
    Ready(BuildResult, Box<DatasetInput>),
}

/// The contents of [`FACTS_FILE`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct Facts {
    /// Whether the environment depends on the Python of the machine that built it.
    uses_machine: bool,
    cuda: Option<u8>,
    has_rocm: bool,
    variables: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl BuildResult {
    /// Whether it works in one of the task's regions. A shared build may have moved since the task began to wait.
    pub fn suits(&self, task: &TaskDocument) -> bool {
        let allowed = &task.placement.regions;
        allowed.is_empty() || self.region.iter().all(|region| allowed.contains(region))
    }
}

impl Build {
    /// Whether its result works, or will work, where `base` is. `place` is the region of its run, if it has one.
    pub fn suits(&self, base: &Base, place: Option<&RegionName>) -> bool {
        match &self.result {
            Some(result) => result.region.iter().all(|region| base.regions.contains(region)),
            None if place.is_some_and(|region| base.regions.contains(region)) => true,
            None => self.regions.iter().all(|region| base.regions.contains(region)),
        }
    }

    /// Whether its cost counts towards the budget of `task`. An element's id has the time of its array's.
    pub fn is_paid_by(&self, task: TaskId, is_element: bool) -> bool {
        self.starter.is_some_and(|starter| starter == task || (is_element && time_of_id(starter) == time_of_id(task)))
    }

    fn reference(&self) -> Result<DatasetRef, TaskError> {
        self.dataset.parse().map_err(|why: String| io::Error::other(why).into())
    }
}

fn unreadable(error: consensus_store::StoreError) -> TaskError {
    TaskRecordsError::from(error).into()
}

/// The build whose cost counts towards the budget of a stored task. Blocking.
pub fn build_paid_by(records: &TaskRecords, task: TaskId, principal: &str, document: &[u8]) -> Option<TaskId> {
    let spec = read_document(document).ok()?;
    let key = (Owner::parse(principal).project.to_owned(), super::resolved(&spec)?.dataset.clone());
    let build = BUILDS.get(records.records(), &key).ok()??;

    build.is_paid_by(task, spec.env.contains_key(ARRAY_INDEX_VARIABLE)).then_some(build.task)
}

impl TaskService {
    fn build_records(&self) -> &Records {
        self.read_model().records().records()
    }

    /// The builds with this key.
    pub(super) fn builds_of(&self, project: &str, key: &str) -> Result<Vec<Build>, TaskError> {
        let rows = BUILDS.rows(self.build_records()).within(project).values();
        let mut builds: Vec<Build> = rows.collect::<Result<_, _>>().map_err(unreadable)?;
        builds.retain(|build| key_in(&build.dataset) == Some(key));
        Ok(builds)
    }

    /// The newest finished environment of this lineage that works where `base` is.
    pub(super) async fn previous_environment(
        &self,
        project: &str,
        lineage: &str,
        base: &Base,
    ) -> Result<Option<DatasetInput>, TaskError> {
        let rows = BUILDS.rows(self.build_records()).within(project).values();
        let mut builds: Vec<Build> = rows.collect::<Result<_, _>>().map_err(unreadable)?;
        builds.retain(|build| build.lineage.as_deref() == Some(lineage));
        builds.retain(|build| build.result.is_some() && build.suits(base, None));

        let Some(newest) = builds.into_iter().max_by_key(|build| time_of_id(build.task)) else { return Ok(None) };
        match self.state_of(project, newest).await? {
            Some((_, BuildState::Ready(_, dataset))) => Ok(Some(*dataset)),
            _ => Ok(None),
        }
    }

    /// The tasks of the builds that have not ended.
    pub(super) fn open_builds(&self) -> Result<BTreeSet<TaskId>, TaskError> {
        let mut open = BTreeSet::new();
        for row in BUILDS.rows(self.build_records()) {
            let (_, build) = row.map_err(unreadable)?;
            if build.result.is_none() && self.read_model().state(build.task)?.is_some_and(|state| !state.is_ended()) {
                open.insert(build.task);
            }
        }
        Ok(open)
    }

    /// The region in which a build has been placed.
    pub(super) fn place_of_build(&self, build: &Build) -> Option<RegionName> {
        let provider = self.find(build.task).ok()?.custody.binding.as_ref()?.provider;
        self.parts.members.region(provider).parse().ok()
    }

    /// The build that writes the dataset `name`, unless it has failed or its result is gone.
    pub(super) async fn named_build(
        &self,
        project: &str,
        name: &str,
    ) -> Result<Option<(Build, BuildState)>, TaskError> {
        match BUILDS.get(self.build_records(), &(project.to_owned(), name.to_owned())).map_err(unreadable)? {
            Some(build) => self.state_of(project, build).await,
            None => Ok(None),
        }
    }

    /// The warnings of the finished build that a new task uses. The task is accepted, so a failure is not an error.
    pub(crate) fn environment_warnings(&self, principal: &str, task: TaskId) -> Vec<String> {
        let result = || {
            let spec = read_document(&self.document(task).ok()?).ok()?;
            let key = (Owner::parse(principal).project.to_owned(), super::resolved(&spec)?.dataset.clone());
            BUILDS.get(self.build_records(), &key).ok()??.result
        };

        let warnings = result().map(|result| result.warnings).unwrap_or_default();
        warnings.iter().map(|warning| format!("environment: {warning}")).collect()
    }

    pub(super) async fn store_build(&self, project: &str, build: &Build) -> Result<(), TaskError> {
        let key = (project.to_owned(), build.dataset.clone());
        BUILDS.store(self.build_records(), &key, build).await.map_err(unreadable)
    }

    /// Records that the submission of `task` has started the build `name`.
    pub(crate) async fn note_starter(&self, project: &str, name: String, task: TaskId) -> Result<(), TaskError> {
        let build = BUILDS.get(self.build_records(), &(project.to_owned(), name)).map_err(unreadable)?;
        let Some(build) = build else { return Ok(()) };

        self.store_build(project, &Build { starter: Some(task), ..build }).await
    }

    pub(super) async fn note_use(&self, project: &str, build: Build) -> Result<(), TaskError> {
        let used_ms = now_ms();
        if used_ms.saturating_sub(build.used_ms) < DAY_MS {
            return Ok(());
        }
        self.store_build(project, &Build { used_ms, ..build }).await
    }

    /// Brings a build up to date. `None` if it has failed, or if its result was deleted or lost.
    pub(super) async fn state_of(
        &self,
        project: &str,
        mut build: Build,
    ) -> Result<Option<(Build, BuildState)>, TaskError> {
        if build.result.is_none() {
            let Some(task) = self.read_model().task(build.task)? else { return Ok(None) };
            match task.summary.state {
                TaskState::Succeeded => {}
                state if state.is_ended() || task.custody.cancel.is_some() => return Ok(None),
                _ => return Ok(Some((build, BuildState::Running))),
            }

            build.result = self.result_of(build.task).await?;
            self.store_build(project, &build).await?;
        }

        let Some(result) = build.result.clone() else { return Ok(None) };
        let (catalogue, reference) = (self.catalogue()?, build.reference()?);
        let Some((version, pinned)) = catalogue.resolve(project, &reference).await.map_err(TaskError::Refused)? else {
            return Ok(None);
        };
        if catalogue.is_lost(project, &reference).map_err(TaskError::Refused)? {
            return Ok(None);
        }

        let from = format!("{DATASET_SCHEME}{}@{version}", build.dataset);
        let input = serde_json::json!({ "path": Environment::FOLDER, "from": from, "dataset": pinned });
        let input = serde_json::from_value(input).map_err(io::Error::other)?;
        Ok(Some((build, BuildState::Ready(result, input))))
    }

    /// Reads what a successful build has reported. `None` if that is gone or unreadable.
    async fn result_of(&self, task: TaskId) -> Result<Option<BuildResult>, TaskError> {
        match self.await_results(task).await {
            Err(TaskError::Expired { .. }) => return Ok(None),
            arrived => arrived?,
        }

        let view = self.get(task)?;
        let output = view.artifacts.iter().find(|output| output.path == FACTS_FILE);
        let Some(digest) = output.and_then(|output| output.digest.parse::<ContentDigest>().ok()) else {
            return Ok(None);
        };

        let store = self.parts.store.clone();
        let read = move || -> io::Result<Facts> {
            let mut text = Vec::new();
            store.reader(&digest)?.take(FACTS_BYTES_MAX).read_to_end(&mut text)?;
            Ok(serde_json::from_slice(&text)?)
        };
        let mut facts = match spawn_blocking(read).await.map_err(io::Error::other)? {
            Ok(facts) => facts,
            Err(error) => {
                tracing::warn!(task_id = %task, %error, "failed to read the facts of a built environment");
                return Ok(None);
            }
        };

        // The build ran the project's code in another region.
        facts
            .variables
            .retain(|name, value| is_variable_name(name) && !name.starts_with("CAUSEWAY_") && !value.contains('\0'));
        let warnings = facts.warnings.iter().map(|text| text.replace(char::is_control, " ")).collect();
        let region = view.place.and_then(|place| place.region.parse().ok());
        Ok(Some(BuildResult {
            image: self.pinned_images(task).into_values().next(),
            region: region.filter(|_| facts.uses_machine),
            cuda: facts.cuda,
            has_rocm: facts.has_rocm,
            variables: facts.variables,
            warnings,
        }))
    }

    /// The environments that the tasks in recipes have used, by project and dataset. Building one again could install
    /// other packages. Blocking.
    fn environments_in_recipes(&self) -> Result<BTreeSet<(String, String)>, TaskError> {
        let tasks = tasks_in_recipes(self.read_model()).map_err(|error| io::Error::other(error.to_string()))?;

        let mut environments = BTreeSet::new();
        for id in tasks {
            let stored = match self.read_model().task(id)? {
                Some(task) => Some((task.record.principal.clone(), task.record.document.clone())),
                None => self.deferred().read(id, |task| (task.row.principal.clone(), task.row.document.clone())),
            };
            let Some((principal, document)) = stored else { continue };

            let spec = read_document(&document).map_err(|error| io::Error::other(error.to_string()))?;
            let project = Owner::parse(&principal).project;
            environments.extend(super::resolved(&spec).map(|used| (project.to_owned(), used.dataset.clone())));
        }
        Ok(environments)
    }

    /// Records the results of builds that no task has taken, and deletes the builds that have failed or are unused.
    pub(crate) async fn sweep_environments(self: Arc<Self>) -> Result<(), TaskError> {
        let rows: Vec<_> = BUILDS.rows(self.build_records()).collect::<Result<_, _>>().map_err(unreadable)?;

        let mut in_recipes = BTreeSet::new();
        let started_ms = now_ms();
        if rows.iter().any(|(_, build)| started_ms.saturating_sub(build.used_ms) > UNUSED_MS_MAX - DAY_MS) {
            let service = Arc::clone(&self);
            in_recipes =
                spawn_blocking(move || service.environments_in_recipes()).await.map_err(io::Error::other)??;
        }

        let mut by_project: BTreeMap<String, Vec<Build>> = BTreeMap::new();
        for ((project, _), build) in rows {
            by_project.entry(project).or_default().push(build);
        }

        for (project, builds) in by_project {
            let (service, name) = (Arc::clone(&self), project.clone());
            let readers = spawn_blocking(move || service.dataset_readers(&name)).await.map_err(io::Error::other)??;

            for build in builds {
                let prefix = format!("{DATASET_SCHEME}{}@", build.dataset);
                let is_used = readers.iter().any(|(_, from)| from.starts_with(&prefix))
                    || in_recipes.contains(&(project.clone(), build.dataset.clone()));
                if let Err(error) = self.sweep_build(&project, build, is_used).await {
                    tracing::debug!(project, %error, "failed to check an environment; will retry");
                }
            }
        }
        Ok(())
    }

    async fn sweep_build(&self, project: &str, build: Build, is_used: bool) -> Result<(), TaskError> {
        if is_used {
            return self.note_use(project, build).await;
        }

        let idle_ms = now_ms().saturating_sub(build.used_ms);
        let (key, reference) = ((project.to_owned(), build.dataset.clone()), build.reference()?);
        let is_due = match self.state_of(project, build).await? {
            Some((_, BuildState::Running)) => false,
            Some((_, BuildState::Ready(..))) => idle_ms > UNUSED_MS_MAX,
            // After a restore, the task or the dataset may still return from another region.
            None => idle_ms > DAY_MS,
        };

        if is_due && gate::allows(Action::ExpireData) {
            self.catalogue()?.remove(project, &reference).await.map_err(TaskError::Refused)?;
            BUILDS.remove(self.build_records(), &key).await.map_err(unreadable)?;
            tracing::info!(project, environment = key.1, "deleted an unused environment");
        }
        Ok(())
    }
}

node_storage::stored_tables!(json: BUILDS);
