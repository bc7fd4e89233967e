//! Environments that are built once.
//!
//! The origin chooses a *base* for a task's `environment`: an image, an architecture and a maker of chips. If
//! the project has no build for that base and those files, the origin submits one, and the task waits for it as for any
//! dependency. The build is an ordinary task whose output becomes a dataset, so copies, caches, mounts and restrictions
//! are those of datasets.
//!
//! | module | job |
//! |---|---|
//! | `bases` | chooses the base |
//! | `recipe` | the key of a build, and its task; `build.sh` and the program in `build/` run in that task |
//! | `builds` | the stored builds: their results and their expiry |
//! | `spending` | the budget of a build, and its cancellation |
//! | `attachment` | what a build changes in the document of a task that uses it |

pub(crate) mod attachment;
mod bases;
pub(crate) mod builds;
pub(crate) mod recipe;
pub(crate) mod spending;
#[cfg(test)]
mod tests;

use super::admit::{Candidate, Purpose};
use super::inputs::named_inputs;
use super::submit::AcceptedTask;
use super::{NewTask, TaskError, TaskService, now_ms, time_of_id};
use bases::Base;
use builds::{Build, BuildState};
use consensus_base::time::Timestamp;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{SuitableClass, TaskState};
use cpi::ids::{ContentDigest, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{ARRAY_INDEX_VARIABLE, EnvironmentStage, ResolvedEnvironment};
use cpi::task::{FieldError, TaskDocument};
use futures::future::BoxFuture;
use node_api::access::Owner;
use node_api::tasks::{ReasonView, TaskView};
use recipe::Recipe;

fn invalid(field: &str, message: impl Into<String>) -> TaskError {
    TaskError::Invalid(vec![FieldError { field: field.to_owned(), message: message.into(), nearest: None }])
}

fn resolved(spec: &TaskDocument) -> Option<&ResolvedEnvironment> {
    spec.job.environment.as_ref()?.resolved.as_ref()
}

fn is_unresolved(spec: &TaskDocument) -> bool {
    spec.job.environment.is_some() && resolved(spec).is_none()
}

/// Workspaces and services recognise their tasks by idempotency keys, which a deferred task does not pass on. So the
/// document carries the key while it waits for its build.
pub(super) fn replace_key(spec: &mut TaskDocument, key: Option<String>) -> Option<String> {
    let resolved = spec.job.environment.as_mut()?.resolved.as_mut()?;
    std::mem::replace(&mut resolved.idempotency_key, key)
}

/// The build that a stored document waits for.
pub(crate) fn awaited_build(job: &cpi::task::job::JobOptions) -> Option<TaskId> {
    let resolved = job.environment.as_ref()?.resolved.as_ref()?;
    resolved.build.filter(|_| resolved.stage == EnvironmentStage::Awaited)
}

/// When a task with an environment was submitted, which its id records. Its record dates only from the end of the build.
/// An element has none, because its id has its array's time.
pub(super) fn submission_time(task: TaskId, spec: &TaskDocument) -> Option<Timestamp> {
    let has_build = resolved(spec)?.build.is_some();
    let is_element = spec.env.contains_key(ARRAY_INDEX_VARIABLE);

    (has_build && !is_element).then(|| time_of_id(task))
}

impl TaskService {
    /// Gives a new task its environment, or makes it wait for the build, which this starts if necessary. If it
    /// does, it returns the name for [`Self::note_starter`].
    pub(super) async fn provide_environment(
        &self,
        principal: &str,
        idempotency_key: Option<&str>,
        spec: &mut TaskDocument,
        has_plan: bool,
    ) -> Result<Option<String>, TaskError> {
        if !is_unresolved(spec) {
            return Ok(None);
        }

        // Start no build for a task that is refused anyway.
        let project = Owner::parse(principal).project;
        self.admit(Candidate::of_project(project, spec, Purpose::Keep)).await?;

        let recipe = Recipe::of(spec)?;
        let bases = bases::of(spec, self.suitable_classes(project, spec, &[]).await?)?;
        let mut found = self.find_build(project, &recipe, &bases).await?;

        if has_plan && found.as_ref().is_none_or(|(_, _, state)| matches!(state, BuildState::Running)) {
            let why = "a plan holds capacity for a task that starts now, and this environment is not built yet; \
                       submit the task without the plan";
            return Err(invalid("environment", why));
        }

        let mut started = None;
        if found.is_none() {
            // Submissions that arrive together share one build.
            let _one = self.environment_lock.lock().await;
            found = self.find_build(project, &recipe, &bases).await?;
            if found.is_none() {
                let (base, build, state) = self.start_build(principal, &recipe, &bases).await?;
                started = Some(build.dataset.clone());
                found = Some((base, build, state));
            }
        }

        if let Some((base, build, state)) = found {
            attachment::await_build(spec, base, &build);
            if let BuildState::Ready(result, dataset) = state {
                attachment::attach(spec, &result, *dataset)?;
                self.note_use(project, build).await?;
            } else if spec.job.array.is_none() {
                replace_key(spec, idempotency_key.map(str::to_owned));
            }
        }
        Ok(started)
    }

    /// Narrows a task that is only planned as its submission would. It starts no build.
    pub(super) async fn plan_environment(
        &self,
        project: &str,
        spec: &mut TaskDocument,
        hidden: &[ContentDigest],
    ) -> Result<(), TaskError> {
        if !is_unresolved(spec) {
            return Ok(());
        }

        self.check(spec)?;
        let recipe = Recipe::of(spec)?;
        // The plan itself shows why no class suits the task.
        let Ok(classes) = self.suitable_classes(project, spec, hidden).await else { return Ok(()) };
        let bases = bases::of(spec, classes)?;

        match self.find_build(project, &recipe, &bases).await? {
            Some((base, build, BuildState::Ready(result, dataset))) => {
                attachment::await_build(spec, base, &build);
                attachment::attach(spec, &result, *dataset)
            }
            Some((base, ..)) => {
                attachment::narrow(spec, base);
                Ok(())
            }
            None => {
                let (base, _) = self.choose_builder(project, &recipe, &bases).await?;
                attachment::narrow(spec, base);
                Ok(())
            }
        }
    }

    /// The build that the submission of `spec` would start, if any. What is wrong with it, the submission reports.
    pub(super) async fn planned_build(&self, project: &str, spec: &TaskDocument) -> Option<TaskDocument> {
        if !is_unresolved(spec) {
            return None;
        }

        let mut spec = spec.clone();
        let hidden: Vec<ContentDigest> = named_inputs(&spec).iter().map(|input| input.digest).collect();
        let _ = self.pin_datasets(project, &mut spec).await;

        let recipe = Recipe::of(&spec).ok()?;
        let classes = self.suitable_classes(project, &spec, &hidden).await.ok()?;
        let bases = bases::of(&spec, classes).ok()?;
        if self.find_build(project, &recipe, &bases).await.ok()?.is_some() {
            return None;
        }

        let (_, mut build) = self.choose_builder(project, &recipe, &bases).await.ok()?;
        self.share_budget(project, &spec, &mut build).await.ok()?;
        Some(build)
    }

    /// Checks that a template has the files of its environment.
    pub(super) fn check_environment(&self, spec: &TaskDocument) -> Result<(), TaskError> {
        if is_unresolved(spec) { Recipe::of(spec).map(drop) } else { Ok(()) }
    }

    /// Gives a task whose dependencies have succeeded the result of its build. Returns whether it had waited for one.
    pub(super) async fn take_environment(&self, project: &str, spec: &mut TaskDocument) -> Result<bool, TaskError> {
        let Some(awaited) = resolved(spec).filter(|it| it.stage == EnvironmentStage::Awaited) else { return Ok(false) };
        let name = awaited.dataset.clone();

        let Some((build, BuildState::Ready(result, dataset))) = self.named_build(project, &name).await? else {
            let why = format!("the environment {name} was deleted or lost; `causeway task retry` builds it again");
            return Err(TaskError::Refused(Reason::new(ReasonCode::InputLost, why)));
        };
        if !result.suits(spec) {
            let why = format!("the environment {name} works only in another region; `causeway task retry` builds one");
            return Err(TaskError::Refused(Reason::new(ReasonCode::InputLost, why)));
        }

        attachment::attach(spec, &result, *dataset)?;
        self.note_use(project, build).await?;
        Ok(true)
    }

    /// Prepares an ended task's document for a retry. It keeps its build if that has succeeded and still exists, and
    /// otherwise gets a new one at its submission. Returns whether it does.
    pub(super) async fn renew_environment(&self, project: &str, spec: &mut TaskDocument) -> Result<bool, TaskError> {
        replace_key(spec, None);
        let Some(earlier) = resolved(spec).cloned() else { return Ok(false) };
        if earlier.stage == EnvironmentStage::Building {
            let why = "this task builds an environment: retry a task that uses it, or submit that again";
            return Err(TaskError::NoRetry(why.to_owned()));
        }

        match self.named_build(project, &earlier.dataset).await? {
            Some((_, BuildState::Running)) => Ok(false),
            Some((_, BuildState::Ready(result, dataset))) if result.suits(spec) => {
                // The task of the build may have been forgotten since.
                if earlier.stage == EnvironmentStage::Awaited {
                    attachment::attach(spec, &result, *dataset)?;
                }
                Ok(false)
            }
            _ => {
                attachment::detach(spec);
                Ok(true)
            }
        }
    }

    /// Rewords the reason of a task that waits for `build`, has failed with it, or was cancelled before its end.
    /// A build `is_awaited` until its result has reached this region.
    pub(super) fn explain_build(&self, reason: &mut ReasonView, build: TaskId, is_awaited: bool) {
        if reason.code == ReasonCode::WaitingForTasks.code() && is_awaited {
            reason.sentence = "The task waits for its environment to be built.".to_owned();
            reason.next_step = format!("No action needed; `causeway task logs -f {build}` follows the build.");
        }

        let Ok(Some(state)) = self.read_model().state(build) else { return };
        let has_failed = state.is_ended() && state != TaskState::Succeeded;
        if reason.code == ReasonCode::DependencyFailed.code() && has_failed {
            reason.sentence = "The task's environment could not be built.".to_owned();
            reason.next_step =
                format!("`causeway task logs {build}` shows why. Correct it, and submit the task again.");
            if let Some(cause) = self.find(build).ok().and_then(|task| task.summary.reason) {
                reason.detail = format!("its environment's build, task {build}, has ended: {cause}");
            }
        } else if reason.code == ReasonCode::Cancelled.code() && !state.is_ended() {
            reason.next_step =
                format!("No action needed: its build, task {build}, stops too unless others wait for it.");
        }
    }

    /// The build that a task has waited for, if that has failed.
    pub fn failed_build(&self, task: TaskId) -> Option<TaskView> {
        let build = self.deferred().read(task, |task| task.build)??;
        let state = self.read_model().state(build).ok()??;

        if state == TaskState::Failed { self.get(build).ok() } else { None }
    }

    /// The build that a task waits for, unless that has ended.
    pub(crate) fn running_build(&self, task: TaskId) -> Option<TaskId> {
        self.deferred().read(task, |task| task.build.filter(|build| task.schedule.snapshot().after.contains(build)))?
    }

    /// Nothing that is known about the `hidden` inputs affects the result.
    async fn suitable_classes(
        &self,
        project: &str,
        spec: &TaskDocument,
        hidden: &[ContentDigest],
    ) -> Result<Vec<SuitableClass>, TaskError> {
        let admitted = self.admit(Candidate::of_project(project, spec, Purpose::Preview { hidden })).await?;
        let need = admitted.least_need;
        let wishes = admitted.wishes;

        let project = project.to_owned();
        let spec = spec.clone();
        let classes = self.parts.negotiation.inspect(move |it| it.suitable_classes(&project, &spec, &need, &wishes));
        classes.await?.map_err(TaskError::Refused)
    }

    /// A build that the task can use, a finished one if possible. One for a base without free capacity counts only if
    /// no base has any.
    async fn find_build<'a>(
        &self,
        project: &str,
        recipe: &Recipe,
        bases: &'a [Base],
    ) -> Result<Option<(&'a Base, Build, BuildState)>, TaskError> {
        let has_room = bases.iter().any(|base| base.has_room);
        let mut running = None;

        for base in bases {
            if has_room && !base.has_room && self.choose_builder(project, recipe, &bases[..1]).await.is_ok() {
                break;
            }
            for build in self.builds_of(project, &recipe.key(base))? {
                if let Some((build, state)) = self.state_of(project, build).await?
                    && build.suits(base, self.place_of_build(&build).as_ref())
                {
                    if matches!(state, BuildState::Ready(..)) {
                        return Ok(Some((base, build, state)));
                    }
                    running.get_or_insert((base, build, state));
                }
            }
        }
        Ok(running)
    }

    /// The first of `bases` for which some pool can build, with the task that does so.
    async fn choose_builder<'a>(
        &self,
        project: &str,
        recipe: &Recipe,
        bases: &'a [Base],
    ) -> Result<(&'a Base, TaskDocument), TaskError> {
        let mut refusal = Reason::from(ReasonCode::NoCandidates);

        for base in bases {
            let mut task = recipe.smallest_task(base)?;
            // For a plan, the files may not be here, or not be the caller's.
            let files: Vec<ContentDigest> = named_inputs(&task).iter().map(|input| input.digest).collect();
            match self.suitable_classes(project, &task, &files).await {
                Ok(builders) => {
                    recipe.fit_to(&mut task, base, builders);
                    return Ok((base, task));
                }
                Err(TaskError::Refused(reason)) => refusal = reason,
                Err(error) => return Err(error),
            }
        }

        let advice = match refusal.code {
            ReasonCode::PolicyRefused => "; `environment.gpus` gives the build chips",
            ReasonCode::BackendUnsupported if bases.iter().all(|base| base.image.is_none()) => {
                "; name an `image` that has Python"
            }
            _ => "",
        };
        let why = format!("no pool can build the task's environment: {}{advice}", refusal.detail);
        Err(TaskError::Refused(Reason::new(refusal.code, why)))
    }

    async fn start_build<'a>(
        &self,
        principal: &str,
        recipe: &Recipe,
        bases: &'a [Base],
    ) -> Result<(&'a Base, Build, BuildState), TaskError> {
        let project = Owner::parse(principal).project;
        let (base, mut task) = self.choose_builder(project, recipe, bases).await?;
        self.share_budget(project, recipe.task(), &mut task).await?;

        let lineage = recipe.lineage(project, base);
        if let Some(resolved) = task.job.environment.as_mut().and_then(|environment| environment.resolved.as_mut()) {
            resolved.lineage = Some(lineage.clone());
        }
        if let Some(mut previous) = self.previous_environment(project, &lineage, base).await? {
            recipe::PREVIOUS_FOLDER.clone_into(&mut previous.path);
            task.job.datasets.push(previous);
        }

        let dataset = resolved(&task).map(|resolved| resolved.dataset.clone()).unwrap_or_default();
        let regions = if base.image.is_none() { task.placement.regions.clone() } else { Vec::new() };
        let accepted = self.submit_build(principal, task).await?;

        let lineage = Some(lineage);
        let build =
            Build { dataset, task: accepted.task, starter: None, lineage, regions, result: None, used_ms: now_ms() };
        self.store_build(project, &build).await?;
        self.build_started.notify_one();
        tracing::info!(task_id = %build.task, project, environment = build.dataset, "building an environment");
        Ok((base, build, BuildState::Running))
    }

    /// Boxed, because a submission calls it.
    fn submit_build<'a>(
        &'a self,
        principal: &'a str,
        task: TaskDocument,
    ) -> BoxFuture<'a, Result<AcceptedTask, TaskError>> {
        // A build may be as expensive as any task, so it needs the same approval.
        Box::pin(self.accept(NewTask { needs_approval: true, ..NewTask::new(principal, TaskKind::Build, task) }))
    }
}
