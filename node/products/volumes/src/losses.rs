//! Notices lost volumes within seconds. The region that keeps a volume tells its owner when the volume, its worker or its
//! pools change. The owner then checks it, and alerts its project.

use crate::Volumes;
use crate::hosting::Hosted;
use crate::owned::Owned;
use consensus_core::negotiation::HostInput;
use cpi::ids::{MemberId, TaskId};
use node_alerts::{Alerts, Fault};
use node_api::alerts::AffectedTask;
use node_api::problem::ApiError;
use node_api::volumes::VolumeState;
use node_dependencies::{Dependencies, Kind};
use node_mesh::Endpoint;
use node_telemetry::background::{self, Ticks};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Asks a volume's owner to check it.
const CHANGED: Endpoint<TaskId, ()> = Endpoint::new("volumes.changed");
const PERIOD: Duration = Duration::from_secs(2);
/// A volume that cannot be reached for longer than a reboot takes is reported.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(900);
/// A deletion is reported once it has failed twice.
const UNDELETED_AFTER: Duration = Duration::from_secs(45);

/// What the region that keeps a volume knows without asking the backend.
#[derive(PartialEq)]
struct Condition {
    state: VolumeState,
    pools: Vec<String>,
    is_worker_open: Option<bool>,
}

struct LossWatch {
    volumes: Volumes,
    record: Arc<Dependencies>,
    alerts: Alerts,
    /// What each hosted volume's owner was last notified of.
    announced: BTreeMap<TaskId, Condition>,
    /// The tasks that needed each volume when it got its present fault.
    affected: BTreeMap<(TaskId, &'static str), Vec<AffectedTask>>,
}

impl Volumes {
    /// Reports lost volumes to their owners, and the places of volumes to the negotiator, until `stop` is cancelled.
    pub fn watch_losses(&self, record: Arc<Dependencies>, alerts: Alerts, stop: &CancellationToken) {
        self.parts.mesh.serve(CHANGED, self.clone(), |volumes, from, id| async move {
            volumes.check_changed(from, id).await.map_err(|error| error.detail)
        });

        let mut watch =
            LossWatch { volumes: self.clone(), record, alerts, announced: BTreeMap::new(), affected: BTreeMap::new() };
        let mut ticks = Ticks::new(PERIOD, stop);
        let rounds = async move {
            while ticks.next().await {
                if let Err(error) = watch.announce().await.and(watch.report().await) {
                    tracing::warn!(error = error.detail, "failed to check for lost volumes; will retry");
                }
            }
        };
        background::spawn("volume_losses", stop.clone().run_until_cancelled_owned(rounds));
    }

    async fn check_changed(&self, from: MemberId, id: TaskId) -> Result<(), ApiError> {
        let found = self.all()?.into_iter().find(|(_, owned)| owned.id == id && owned.member == from);
        let Some(((project, name), _)) = found else { return Ok(()) };
        self.get(&project, &name).await.map(drop)
    }
}

/// The volumes whose files the backend fails to delete. Workers have alerts of their own.
fn undeleted(hosted: &BTreeMap<TaskId, Hosted>) -> Vec<Fault> {
    let is_deleting = |volume: &Hosted| volume.status.state == VolumeState::Deleting && volume.status.host.is_none();
    let faults = hosted.iter().filter(|(_, volume)| is_deleting(volume)).filter_map(|(id, volume)| {
        let summary = format!("the files of volume {id} cannot be deleted: {:.300}", volume.status.problem.as_ref()?);
        let next_step = "Remove the cause on the platform. The node keeps trying; see `causeway volume list --hosted`.";
        Some(Fault::new(&id.to_string(), summary, next_step, Vec::new()))
    });
    faults.collect()
}

impl LossWatch {
    /// The provider's part.
    async fn announce(&mut self) -> Result<(), ApiError> {
        let parts = &self.volumes.parts;
        let hosted: BTreeMap<_, _> = self.volumes.hosting.all()?.into_iter().collect();
        self.announced.retain(|id, _| hosted.contains_key(id));
        self.alerts.observe("volume_not_deleted", (UNDELETED_AFTER, Duration::ZERO), PERIOD, undeleted(&hosted));
        if hosted.is_empty() {
            return Ok(());
        }

        let mut owners = BTreeMap::<String, BTreeSet<MemberId>>::new();
        for volume in hosted.values().filter(|volume| volume.status.is_kept()) {
            if let Some(host) = &volume.status.host {
                owners.entry(host.clone()).or_default().insert(volume.owner);
            }
        }
        let exchange = parts.negotiation.update(move |machine, now| {
            let states = owners.keys().map(|host| (host.clone(), machine.provider().is_worker_open(host)));
            let states: BTreeMap<String, Option<bool>> = states.collect();
            machine.handle_host(now, HostInput::Volumes(owners));
            states
        });
        let workers = exchange.await?;

        // An owner that does not respond is called once in a round.
        let mut silent = BTreeSet::new();
        for (id, volume) in hosted {
            let is_connected = volume.owner == parts.mesh.me() || parts.mesh.is_connected(volume.owner);
            let condition = Condition {
                state: volume.status.state,
                pools: self.volumes.hosting.pools_of(&volume),
                is_worker_open: volume.status.host.as_ref().and_then(|host| *workers.get(host)?),
            };
            if self.announced.get(&id) == Some(&condition) || !is_connected || silent.contains(&volume.owner) {
                continue;
            }

            if parts.mesh.call(CHANGED, volume.owner, &id).await.is_ok() {
                self.announced.insert(id, condition);
            } else {
                silent.insert(volume.owner);
            }
        }
        Ok(())
    }

    /// The owner's part.
    async fn report(&mut self) -> Result<(), ApiError> {
        let mut lost = Vec::new();
        let mut unreachable = Vec::new();
        let mut affected = BTreeMap::new();

        for ((project, name), owned) in self.volumes.all()? {
            let problem = owned.status.problem.as_deref();
            let (faults, what) = match (owned.status.state, problem) {
                _ if owned.is_deleting => continue,
                (VolumeState::Deleting | VolumeState::Deleted, _) => (&mut lost, "is lost: its provider deleted it"),
                (VolumeState::Lost, _) => (&mut lost, "is lost"),
                (VolumeState::Ready, Some(_)) => (&mut unreachable, "cannot be reached"),
                _ => continue,
            };
            let tasks = match self.affected.remove(&(owned.id, what)) {
                Some(tasks) => tasks,
                None => self.settle_tasks(&project, &name, &owned).await?,
            };
            affected.insert((owned.id, what), tasks.clone());

            let cause = problem.map(|problem| format!(": {problem:.300}")).unwrap_or_default();
            let summary = format!("volume {name} of project {project} {what}{cause}");
            let next_step = "Ask its region's operator whether it can return. If not, `causeway volume move --snapshot` \
                restores it elsewhere. A workspace's next start restores a lost home.";
            let fault = Fault::new(&format!("{project}/{name}"), summary, next_step, tasks);
            faults.push(fault.owned_by(&project, Some(&owned.created_by)));
        }

        self.affected = affected;
        self.alerts.observe("volume_lost", (Duration::ZERO, Duration::ZERO), PERIOD, lost);
        self.alerts.observe("volume_unreachable", (UNREACHABLE_AFTER, Duration::ZERO), PERIOD, unreachable);
        Ok(())
    }

    /// Returns the tasks that need a volume. They wait for one that may return, and are cancelled if it was deleted.
    async fn settle_tasks(&self, project: &str, name: &str, owned: &Owned) -> Result<Vec<AffectedTask>, ApiError> {
        let mut tasks = Vec::new();
        for dependant in self.record.dependants(&[Kind::Volume.in_project(project, name)]).await? {
            let object = &dependant.object;
            let (Kind::Task, Ok(id)) = (object.id.kind, object.id.name.parse::<TaskId>()) else { continue };
            tasks.push(AffectedTask::new(id, object.alias.clone()));

            if !owned.status.is_kept()
                && let Err(error) = self.record.release(&dependant, "volume-deletion").await
            {
                tracing::warn!(task_id = %id, error = error.detail, "failed to cancel a task whose volume was deleted");
            }
        }
        Ok(tasks)
    }
}

#[cfg(test)]
golden::calls!(CHANGED);
