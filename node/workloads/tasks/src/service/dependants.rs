//! Declares the open tasks of this region's projects, and the runs and waiting tasks of guests.

use super::TaskService;
use super::volume_moves::OnMove;
use crate::negotiation::{TaskEntry, TaskReadModel};
use async_trait::async_trait;
use consensus_core::negotiation::{HostInput, LeasePhase, LeaseRecord, Negotiator, Target, read_document};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DATASET_SCHEME, TaskDocument};
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Holding, Id, Kind, Object, Source, unreadable};
use node_membership::known::KnownMembers;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The part of a volume that its deletion removes, and its move keeps.
pub fn files_of(volume: &Id) -> Id {
    Id { name: format!("{}/files", volume.name), ..volume.clone() }
}

/// The dataset or version that an input reads, given its `from`.
pub fn dataset_of(project: &str, from: &str) -> Id {
    Kind::Dataset.in_project(project, from.trim_start_matches(DATASET_SCHEME).trim_end_matches("@latest"))
}

fn declare_volume(object: &mut Object, volume: Id, on_move: OnMove) {
    object.uses(files_of(&volume), Effect::Ends);
    match on_move {
        OnMove::Follows => object.uses(volume, Effect::Stalls),
        OnMove::Ends => object.uses(volume, Effect::Ends),
        // The move must not wait for its end, because a successor would start at once.
        OnMove::IsReplaced => {}
    }
}

/// Declares what a task, or the template of one, needs for each of its runs. `here` is the member that owns it.
pub fn declare_uses(object: &mut Object, here: &Id, project: &str, task: &TaskDocument, on_move: OnMove) {
    let job = &task.job;

    for name in node_secrets::names_used_by(task) {
        object.uses(Kind::Secret.in_project(project, name), Effect::Ends);
    }
    for input in &job.datasets {
        object.uses(dataset_of(project, &input.from), Effect::Ends);
    }
    for dataset in job.awaited_datasets() {
        object.uses(Kind::Dataset.in_project(project, &dataset), Effect::Ends);
    }
    for volume in &job.lasting_volumes {
        declare_volume(object, Kind::Volume.in_project(project, &volume.name), on_move);
    }
    if let Some(name) = &job.booking {
        object.uses(Kind::Booking.in_project(project, name), Effect::Waits);
    }

    // A region that has left runs its own tasks, and reaches no other provider.
    let regions: Vec<Id> = task.placement.regions.iter().map(|region| Kind::Member.named(region)).collect();
    if !regions.is_empty() && !regions.contains(here) {
        object.uses(here.clone(), Effect::Ends);
        object.uses_any(regions, Effect::Ends);
    }
}

fn own_task(id: TaskId, here: &Id, principal: &str, document: &[u8], on_move: OnMove) -> Object {
    let owner = Owner::parse(principal);
    let mut object = Object::owned(Kind::Task, owner, id);

    // A task with an unreadable document cannot run, so it needs nothing.
    if let Ok(task) = read_document(document) {
        declare_uses(&mut object, here, owner.project, &task, on_move);
        object.alias = Some(task.spec.name);
    }
    object
}

/// A run in this region that has not ended.
struct Run {
    lease: Arc<LeaseRecord>,
    booking: Option<TaskId>,
    workers: Vec<String>,
}

fn runs_of(machine: &Negotiator) -> Vec<Run> {
    let provider = machine.provider();
    let mut runs = Vec::new();

    for lease in provider.leases().filter(|lease| lease.record.phase != LeasePhase::Ended) {
        let target = &lease.record.target;
        let workers = lease.record.servers().filter_map(|it| provider.worker_name(&target.pool, &target.class, it));
        runs.push(Run { lease: Arc::clone(&lease.record), booking: lease.span.booking, workers: workers.collect() });
    }
    runs
}

/// Merges what this region knows about tasks as their origin and as their provider.
struct TaskObjects {
    me: MemberId,
    members: KnownMembers,
    all: BTreeMap<TaskId, Object>,
}

impl TaskObjects {
    fn member(&self, member: MemberId) -> Id {
        Kind::Member.named(self.members.region(member))
    }

    /// Blocking.
    fn add_own(&mut self, tasks: &TaskReadModel) -> Result<(), ApiError> {
        let mut deferred = Vec::new();
        tasks.deferred().each_open(|task| {
            let row = &task.row;
            deferred.push((row.id, row.principal.clone(), row.prepared.as_ref().unwrap_or(&row.document).clone()));
        });

        let here = self.member(self.me);
        for (id, principal, document) in deferred {
            self.all.insert(id, own_task(id, &here, &principal, &document, OnMove::Ends));
        }

        for task in tasks.tasks_before(|state| !state.is_ended(), None, usize::MAX).map_err(unreadable)? {
            let is_withdrawn = task.custody.cancel.is_some() && task.custody.binding.is_none();
            if task.custody.origin == self.me && !is_withdrawn {
                self.add_submitted(&task, OnMove::of(&task.record.admission.kind));
            }
        }
        Ok(())
    }

    fn add_submitted(&mut self, task: &TaskEntry, on_move: OnMove) {
        let here = self.member(self.me);
        let mut object = own_task(task.record.task, &here, &task.record.principal, &task.record.document, on_move);
        let provider = task.custody.binding.as_ref().map(|binding| binding.provider).filter(|it| *it != self.me);

        if let Some(provider) = provider {
            object.uses(self.member(provider), Effect::Moves);
        }
        // Outside the federation, this region reaches neither providers nor custodians.
        if provider.is_some() || task.custody.seats().any(|member| member != self.me) {
            object.uses(here, Effect::Ends);
        }
        self.all.insert(task.record.task, object);
    }

    fn provided(&mut self, task: TaskId, origin: MemberId) -> &mut Object {
        self.all.entry(task).or_insert_with(|| Object::guest(Kind::Task, self.members.region(origin), task))
    }

    fn add_run(&mut self, run: Run) {
        let this_region = self.member(self.me);
        let object = self.provided(run.lease.attempt.task, run.lease.origin);

        object.uses_class(&run.lease.target.pool, &run.lease.target.class, Effect::Evacuates);
        for worker in run.workers {
            object.uses(Kind::Worker.named(worker), Effect::Evacuates);
        }
        if object.origin.is_none() {
            return;
        }

        object.uses(this_region, Effect::Evacuates);
        if let Some(booking) = run.booking {
            object.uses(Kind::Booking.named(booking), Effect::Waits);
        }
        let volumes = read_document(&run.lease.document).map(|task| task.job.lasting_volumes).unwrap_or_default();
        for site in volumes.into_iter().filter_map(|volume| volume.site) {
            declare_volume(object, Kind::Volume.named(site.id), OnMove::IsReplaced);
        }
    }

    fn add_waiting(&mut self, task: TaskId, origin: MemberId, targets: &[Target]) {
        // The listing of an own task may outlast it.
        if origin != self.me || self.all.contains_key(&task) {
            let object = self.provided(task, origin);
            object.uses_any(targets.iter().map(|it| Kind::Pool.named(&it.pool)).collect(), Effect::Waits);
            object.uses_any(targets.iter().map(|it| Id::class(&it.pool, &it.class)).collect(), Effect::Waits);
        }
    }
}

impl TaskService {
    /// This region, as the record of dependencies names it.
    pub fn this_member(&self) -> Id {
        Kind::Member.named(self.parts.members.region(self.parts.mesh.me()))
    }
}

#[async_trait]
impl Source for TaskService {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let negotiation = &self.parts.negotiation;
        let (runs, waiting) = negotiation.inspect(|it| (runs_of(it), it.provider().waiting_tasks())).await?;
        let tasks = Arc::clone(negotiation.read_model());
        let mut objects =
            TaskObjects { me: self.parts.mesh.me(), members: self.parts.members.clone(), all: BTreeMap::new() };

        let collect = move || -> Result<Vec<Object>, ApiError> {
            objects.add_own(&tasks)?;
            for run in runs {
                objects.add_run(run);
            }
            for (task, (origin, targets)) in waiting {
                objects.add_waiting(task, origin, &targets);
            }
            Ok(objects.all.into_values().collect())
        };
        spawn_blocking(collect).await.map_err(unreadable)?
    }

    async fn holdings(&self, project: &str) -> Result<Vec<Holding>, ApiError> {
        let tasks = Arc::clone(self.parts.negotiation.read_model());
        let me = self.parts.mesh.me();
        let project = project.to_owned();
        let read = move || super::holdings::read(&tasks, me, &project);
        spawn_blocking(read).await.map_err(unreadable)?.map_err(unreadable)
    }

    async fn withdraw(&self, holding: &Holding) -> Result<(), ApiError> {
        self.withdraw_task(holding).await
    }

    async fn release(&self, dependant: &Dependant, user: &str) -> Result<(), ApiError> {
        let id: TaskId = dependant.object.id.name.parse().map_err(unreadable)?;
        let reason = match (dependant.effect, &dependant.object.origin) {
            (Effect::Ends, None) => return Ok(self.cancel(user, id).await.map(drop)?),
            (Effect::Ends, Some(_)) => Reason::new(ReasonCode::InputLost, "the provider is deleting the task's volume"),
            _ => Reason::new(ReasonCode::RegionDraining, "the provider is removing the run's servers"),
        };

        let displace = self.parts.negotiation.update(move |machine, now| {
            let attempts = machine.provider().leases().map(|lease| lease.record.attempt);
            for attempt in attempts.filter(|attempt| attempt.task == id).collect::<Vec<_>>() {
                machine.handle_host(now, HostInput::Displace(attempt, reason.clone()));
            }
        });
        Ok(displace.await?)
    }
}
