//! Moves a volume away from a worker, a server class, a pool or a member that is being removed. The removing region asks
//! until the volume is gone, and its owner makes an ordinary move. If that fails, so does the removal.

use super::{Key, Snapshots};
use crate::Volumes;
use crate::owned::Owned;
use crate::protocol::{Order, Request, Status};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_alerts::{Alerts, NewAlert};
use node_api::problem::{ApiError, Code};
use node_api::volume_snapshots::VolumeMove;
use node_dependencies::{Id, Kind};
use node_mesh::Endpoint;
use node_tasks::places::Policy;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Asks a volume's owner to move it. The inner error is why it cannot.
const EVACUATE: Endpoint<(TaskId, Destination), Result<(), String>> =
    Endpoint::new("volumes.evacuate").timeout(Duration::from_secs(25));
const POOLS_MAX: usize = 32;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Destination {
    /// One of these pools of its present region; the best is first.
    Pools(Vec<String>),
    /// Its owner's region.
    Home,
}

fn refused(why: impl Into<String>) -> ApiError {
    ApiError::new(Code::Refused, why.into())
}

impl Volumes {
    /// At the region that removes `causes`: has the volume's owner take the next step.
    pub(crate) async fn request_evacuation(&self, id: TaskId, causes: &[Id]) -> Result<(), ApiError> {
        let hosted = self.hosting.find(None, id)?;
        let owner = hosted.as_ref().map_or(self.parts.mesh.me(), |hosted| hosted.owner);
        let destination = match hosted {
            Some(hosted) if causes.iter().all(|cause| cause.kind != Kind::Member) => {
                let mut pools = self.hosting.pools_by_size().await?;
                pools.retain(|pool| !causes.contains(&Kind::Pool.named(pool)));
                pools.sort_by_key(|pool| *pool != hosted.status.pool);
                pools.truncate(POOLS_MAX);
                Destination::Pools(pools)
            }
            _ => Destination::Home,
        };

        let why = match self.parts.mesh.call(EVACUATE, owner, &(id, destination)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => why,
            Err(error) => error.to_string(),
        };

        // The move may have ended meanwhile.
        let own = self.all()?.into_iter().find(|(_, owned)| owned.id == id);
        let arguments = match (self.hosting.find(None, id)?, own) {
            (Some(hosted), _) if hosted.status.is_kept() => format!("--hosted {id}"),
            (None, Some(((project, name), _))) => format!("{name} --project {project}"),
            _ => return Ok(()),
        };

        let owner = self.parts.members.region(owner);
        Err(refused(format!("volume {id} of {owner} was not moved: {why:.500}")).hint(format!(
            "Make room for it, have its owner run `causeway volume move`, or give up its files with \
             `causeway volume delete {arguments}`. Then repeat the removal. If its machine is gone for good, add `--force` \
             instead: its owner can then restore it from a snapshot."
        )))
    }
}

impl Snapshots {
    pub(super) fn serve_evacuations(&self, alerts: Alerts) {
        let respond = |(this, alerts): (Self, Alerts), from: MemberId, (id, to): (TaskId, Destination)| async move {
            Ok(this.respond_to_evacuation(from, id, &to, &alerts).await)
        };
        self.volumes.parts.mesh.serve(EVACUATE, (self.clone(), alerts), respond);
    }

    async fn respond_to_evacuation(
        &self,
        from: MemberId,
        id: TaskId,
        destination: &Destination,
        alerts: &Alerts,
    ) -> Result<(), String> {
        let is_own = from == self.volumes.parts.mesh.me();
        let all = self.volumes.all().map_err(|reason| reason.detail)?;
        let found = all.into_iter().find(|(_, owned)| owned.id == id && (is_own || owned.member == from));
        let Some((key, owned)) = found else { return Err("its owner does not know it".to_owned()) };

        let cause = match destination {
            Destination::Pools(_) => "is removing its servers",
            Destination::Home => "is leaving the federation",
        };
        let (project, name) = &key;
        let region = self.volumes.parts.members.region(from);
        let notify = |what: &str, detail: &str, next_step: &str| {
            let alert = NewAlert {
                kind: "dependency_removed",
                subject: format!("volume {name} {what}"),
                summary: format!("volume {name} must move, because {region} {cause}. It {what}: {detail}"),
                next_step: next_step.to_owned(),
                ..NewAlert::default()
            };
            alerts.raise_for(project, alert);
        };

        match self.evacuate(&key, &owned, destination).await {
            Ok(None) => Ok(()),
            Ok(Some(place)) => {
                let next_step = "Afterwards, start its workspaces and arrays again, and delete its new snapshot.";
                notify("is being moved", &format!("its new place is {place}"), next_step);
                Ok(())
            }
            Err(error) => {
                notify("cannot be moved", &error.detail, "Move it with `causeway volume move`, before it is deleted.");
                // The reason may name the project, which another region must not learn.
                Err(if is_own { error.detail } else { "its project has an alert with the reason".to_owned() })
            }
        }
    }

    /// Takes the next step. Returns the new place if that has begun the move.
    pub(crate) async fn evacuate(
        &self,
        key: &Key,
        owned: &Owned,
        destination: &Destination,
    ) -> Result<Option<String>, ApiError> {
        let _turn = self.turn(key).await;
        // After the move it is deleted in the background.
        if self.id_of(key)? != Some(owned.id) {
            return Ok(None);
        }

        let mut row = self.row(key)?;
        if row.requested().is_some() {
            return Ok(None);
        }
        if std::mem::take(&mut row.is_evacuating) {
            self.store(key, &row).await?;
            return Err(refused(row.problem.unwrap_or_else(|| "the move has failed".to_owned())));
        }

        let parts = &self.volumes.parts;
        let (member, pools) = match destination {
            Destination::Pools(pools) => (owned.member, pools.clone()),
            Destination::Home => (parts.mesh.me(), self.volumes.hosting.pools_by_size().await?),
        };
        Policy::of(&parts.records, &parts.members, &key.0)?.check_provider(member)?;
        let Status { pool, host, .. } = self.choose_place(&owned.status, member, pools).await?;

        let region = parts.members.region(member);
        let place = format!("{region}/{}", host.as_ref().unwrap_or(&pool));
        let request = VolumeMove { region: Some(region), pool: Some(pool), host, snapshot: None };

        row.is_evacuating = true;
        self.begin_move(key, row, &owned.created_by, request).await?;
        Ok(Some(place))
    }

    /// A place in the first of `pools` that takes the volume at no higher price, to which its owner has not agreed.
    async fn choose_place(&self, present: &Status, member: MemberId, pools: Vec<String>) -> Result<Status, ApiError> {
        // The id chooses among equal workers. Neighbours ask with the same one, because a task may need them together.
        let digest = ContentDigest::of(present.host.as_ref().unwrap_or(&present.pool).as_bytes());
        let id = TaskId(std::array::from_fn(|index| digest.0[index]));

        let mut obstacle = None;
        for pool in pools.into_iter().take(POOLS_MAX) {
            let order = Order { id, size_bytes: present.size_bytes, pool: Some(pool), host: None, periods: 0 };
            let why = match self.volumes.call(member, &Request::Check(order)).await? {
                Ok(status) => {
                    let price_max = if status.currency == present.currency { present.price_hour_micro } else { 0 };
                    if status.price_hour_micro <= price_max {
                        return Ok(status);
                    }
                    format!("pool {} costs more", status.pool)
                }
                Err(reason) => reason.to_string(),
            };
            obstacle.get_or_insert(why);
        }

        let why = obstacle.as_deref().unwrap_or("no pool keeps lasting volumes");
        Err(refused(format!("there is no other place for it ({why})")))
    }
}

#[cfg(test)]
golden::calls!(EVACUATE);
