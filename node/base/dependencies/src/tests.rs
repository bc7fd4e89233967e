//! Removals in a region whose objects are a list in memory.

use crate::*;
use async_trait::async_trait;
use node_api::access::{Owner, Rights};
use node_api::problem::{ApiError, Code};
use node_http::caller::{Caller, Credential};
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Default)]
struct State {
    objects: Vec<Object>,
    released: Vec<String>,
    alerts: Vec<String>,
    is_saving: bool,
}

#[derive(Clone)]
struct Region(Arc<Mutex<State>>);

#[async_trait]
impl Source for Region {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        Ok(self.0.lock().unwrap().objects.clone())
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let mut state = self.0.lock().unwrap();
        let id = &dependant.object.id;
        if !(state.is_saving && id.kind == Kind::Task) {
            state.objects.retain(|object| object.id != *id);
            state.released.push(id.to_string());
        }
        Ok(())
    }
}

impl Region {
    /// A volume that two pools see with a task on it, and a booking in the first pool with a task that waits for it.
    fn new() -> Self {
        let owner = Owner { user: "ana", project: "p" };
        let pools = vec![Kind::Pool.named("a"), Kind::Pool.named("b")];

        let mut volume = Object::owned(Kind::Volume, owner, "home");
        volume.uses_any(pools.clone(), Effect::Ends);
        let mut writer = Object::owned(Kind::Task, owner, "writer");
        writer.uses(volume.id.clone(), Effect::Ends);

        let mut booking = Object::owned(Kind::Booking, owner, "big");
        booking.uses(pools[0].clone(), Effect::Ends);
        let mut gang = Object::owned(Kind::Task, owner, "gang");
        gang.uses(booking.id.clone(), Effect::Waits);

        let mut objects = vec![writer, gang, volume, booking, Object::new(Kind::Project.named("p"))];
        objects.extend(pools.into_iter().map(Object::new));
        Self(Arc::new(Mutex::new(State { objects, ..State::default() })))
    }

    fn record(&self) -> Arc<Dependencies> {
        let state = self.0.clone();
        Arc::new(Dependencies::new(
            vec![Arc::new(self.clone())],
            Box::new(move |project, alert| state.lock().unwrap().alerts.push(format!("{project}: {}", alert.summary))),
        ))
    }

    async fn remove_as(&self, caller: Caller, target: Id, mode: Mode) -> Result<(), ApiError> {
        let removal = Removal { record: Some(self.record()), caller, wait: Duration::from_secs(15) };
        removal.prepare(target.clone(), mode).await?;
        self.0.lock().unwrap().objects.retain(|object| object.id != target);
        Ok(())
    }

    async fn remove(&self, target: Id, mode: Mode) -> Result<(), ApiError> {
        self.remove_as(Caller::operator(), target, mode).await
    }

    fn released(&self) -> Vec<String> {
        self.0.lock().unwrap().released.clone()
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_version_takes_its_name_with_it() {
    let region = Region::new();
    let owner = Owner { user: "ana", project: "p" };
    let dataset = |name| Kind::Dataset.in_project("p", name);
    for name in ["corpus@1", "corpus@2"] {
        let mut version = Object::owned(Kind::Dataset, owner, name);
        version.alias = Some("corpus".to_owned());
        version.uses(Kind::Pool.named("c"), Effect::Ends);
        region.0.lock().unwrap().objects.push(version);
    }
    let mut reader = Object::owned(Kind::Workspace, owner, "dev");
    reader.uses(dataset("corpus"), Effect::Stalls);
    region.0.lock().unwrap().objects.push(reader);

    let with_pool = region.record().describe_losses(&[Kind::Pool.named("c")]).await.unwrap();
    assert_eq!(with_pool.unwrap(), "workspace dev, dataset corpus@1, dataset corpus@2");

    region.remove(dataset("corpus@2"), Mode::Refuse).await.unwrap();
    let refusal = region.remove(dataset("corpus@1"), Mode::Refuse).await.unwrap_err();
    assert_eq!(refusal.detail, "dataset corpus@1 has dependants: workspace dev (waits)");
}

#[tokio::test(start_paused = true)]
async fn what_is_lost_already_is_no_further_loss() {
    let region = Region::new();
    region.0.lock().unwrap().objects.retain(|object| object.id.kind != Kind::Booking);
    let pools = [Kind::Pool.named("a"), Kind::Pool.named("b")];
    assert_eq!(region.record().describe_losses(&pools).await.unwrap().unwrap(), "task writer, volume home");

    region.0.lock().unwrap().objects[2].is_lost = true;
    assert_eq!(region.record().describe_losses(&pools).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_last_of_several_pools_is_refused_with_its_indirect_dependants() {
    let region = Region::new();
    region.remove(Kind::Pool.named("b"), Mode::Refuse).await.unwrap();

    let refusal = region.remove(Kind::Pool.named("a"), Mode::Refuse).await.unwrap_err();
    assert_eq!(refusal.detail, "pool a has dependants: task writer (ends), booking big (ends), volume home (ends)");
    assert!(region.released().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_dependants_of_a_dependants_parts_are_listed() {
    let adapter = Kind::Adapter.named("cloud");
    let worker = Kind::Worker.named("w1");
    let mut machine = Object::new(Kind::Machine.named("w1"));
    machine.uses(adapter.clone(), Effect::Ends);
    machine.parts.push(worker.clone());
    let mut run = Object::new(Kind::Task.named("train"));
    run.uses(worker.clone(), Effect::Evacuates);

    let region = Region::new();
    region.0.lock().unwrap().objects = vec![Object::new(adapter.clone()), Object::new(worker), machine, run];

    let refusal = region.remove(adapter, Mode::Refuse).await.unwrap_err();
    assert_eq!(refusal.detail, "adapter cloud has dependants: task train (moves), machine w1 (ends)");
}

#[tokio::test(start_paused = true)]
async fn a_cascade_spares_what_can_wait_and_notifies_the_owner() {
    let region = Region::new();
    region.remove(Kind::Pool.named("a"), Mode::Cascade).await.unwrap();

    assert_eq!(region.released(), ["booking big"]);
    let alert = "p: operator is removing pool a, which affects task gang (waits), booking big (ends)";
    assert_eq!(region.0.lock().unwrap().alerts, [alert]);
}

#[tokio::test(start_paused = true)]
async fn nothing_ends_under_a_run_that_is_saving_and_a_repeated_cascade_finishes() {
    let region = Region::new();
    region.0.lock().unwrap().is_saving = true;
    assert_eq!(region.remove(Kind::Project.named("p"), Mode::Cascade).await.unwrap_err().code, Code::Busy);
    assert!(region.released().is_empty());

    region.0.lock().unwrap().is_saving = false;
    region.remove(Kind::Project.named("p"), Mode::Cascade).await.unwrap();
    assert_eq!(region.released(), ["task gang", "task writer", "booking big", "volume home"]);
    assert!(region.record().orphans().await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_rights_in_the_project_neither_sees_nor_ends_its_objects() {
    let region = Region::new();
    let credential = Credential { id: "token".to_owned(), expires: Default::default() };
    let caller = Caller::new("sam".to_owned(), Rights::default(), credential);

    let refusal = region.remove_as(caller.clone(), Kind::Pool.named("a"), Mode::Refuse).await.unwrap_err();
    assert_eq!(refusal.detail, "pool a has dependants: a booking (ends)");

    let denial = region.remove_as(caller, Kind::Pool.named("a"), Mode::Cascade).await.unwrap_err();
    assert_eq!(denial.code, Code::Denied);
    assert!(region.released().is_empty());
}

#[tokio::test(start_paused = true)]
async fn objects_that_outlast_their_project_are_orphans() {
    let region = Region::new();
    region.remove(Kind::Project.named("p"), Mode::Force).await.unwrap();
    assert_eq!(region.record().orphans().await.unwrap().len(), 4);
}

#[tokio::test]
async fn a_volume_that_is_relocated_ends_its_tasks_and_keeps_its_workspace() {
    let region = Region::new();
    let mut workspace = Object::new(Kind::Workspace.in_project("p", "lab"));
    workspace.uses(Kind::Volume.in_project("p", "home"), Effect::Ends);
    region.0.lock().unwrap().objects.push(workspace);
    region.0.lock().unwrap().objects[2].uses(Kind::Pool.named("b"), Effect::Relocates);

    let dependants = region.record().dependants(&[Kind::Pool.named("b")]).await.unwrap();
    assert_eq!(crate::graph::describe(&dependants, &|_| true), "task writer (ends), volume home (moves)");
}

#[tokio::test(start_paused = true)]
async fn relocations_can_precede_the_rest_of_a_cascade() {
    let region = Region::new();
    region.0.lock().unwrap().objects[2].uses(Kind::Pool.named("a"), Effect::Relocates);
    let removal = Removal { record: Some(region.record()), caller: Caller::operator(), wait: Duration::from_secs(15) };
    let plan = removal.plan(Kind::Pool.named("a"), Mode::Cascade).await.unwrap();

    plan.relocate().await.unwrap();
    assert_eq!(region.released(), ["task writer", "volume home"]);

    plan.carry_out().await.unwrap();
    assert_eq!(region.released(), ["task writer", "volume home", "booking big"]);
}
