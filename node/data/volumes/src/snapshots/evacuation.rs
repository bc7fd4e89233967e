//! Moves a volume out of a pool that is being removed. Its region asks until the volume is gone, and its owner makes an
//! ordinary move. If that fails, so does the removal.

use super::{Key, Snapshots};
use crate::Volumes;
use crate::owned::Owned;
use cpi::ids::{MemberId, TaskId};
use node_alerts::{Alerts, NewAlert};
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::volume_snapshots::VolumeMove;
use node_api::volumes::NewVolume;
use node_mesh::Endpoint;
use std::time::Duration;

/// Asks a volume's owner to move it into one of these pools of the caller. The inner error is why it cannot.
const EVACUATE: Endpoint<(TaskId, Vec<String>), Result<(), String>> =
    Endpoint::new("volumes.evacuate").timeout(Duration::from_secs(25));
const POOLS_MAX: usize = 32;

fn refused(why: impl Into<String>) -> ApiError {
    ApiError::new(Code::Refused, why.into())
}

impl Volumes {
    /// At the volume's region: has its owner take the next step.
    pub(crate) async fn request_evacuation(&self, id: TaskId) -> Result<(), ApiError> {
        let Some(hosted) = self.hosting.find(None, id)? else { return Ok(()) };
        let present = self.hosting.pools_of(&hosted);
        let others = self.hosting.pools_with_volumes().into_iter().filter(|pool| !present.contains(pool));
        let request = (id, others.take(POOLS_MAX).collect());

        let why = match self.parts.mesh.call(EVACUATE, hosted.owner, &request).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => why,
            Err(error) => error.to_string(),
        };
        if !self.hosting.find(None, id)?.is_some_and(|hosted| hosted.status.is_kept()) {
            return Ok(());
        }

        let owner = self.parts.members.region(hosted.owner);
        Err(refused(format!("volume {id} of {owner} was not moved: {why:.500}")).hint(format!(
            "Have its owner run `causeway volume move`, or give up its files with `causeway volume delete --hosted {id}`. \
             Then repeat the removal."
        )))
    }
}

impl Snapshots {
    pub(super) fn serve_evacuations(&self, alerts: Alerts) {
        let respond = |(this, alerts): (Self, Alerts), from: MemberId, (id, pools): (TaskId, Vec<String>)| async move {
            Ok(this.respond_to_evacuation(from, id, &pools, &alerts).await)
        };
        self.volumes.parts.mesh.serve(EVACUATE, (self.clone(), alerts), respond);
    }

    async fn respond_to_evacuation(
        &self,
        from: MemberId,
        id: TaskId,
        pools: &[String],
        alerts: &Alerts,
    ) -> Result<(), String> {
        let all = self.volumes.all().map_err(|reason| reason.detail)?;
        let found = all.into_iter().find(|(_, owned)| owned.id == id && owned.member == from);
        let Some((key, owned)) = found else { return Err("its owner does not know it".to_owned()) };

        let (project, name) = &key;
        let region = self.volumes.parts.members.region(from);
        let notify = |what: &str, detail: &str, next_step: &str| {
            let alert = NewAlert {
                kind: "dependency_removed",
                subject: format!("volume {name} {what}"),
                summary: format!("{region} is removing the pool of volume {name}, which {what}: {detail}"),
                next_step: next_step.to_owned(),
                ..NewAlert::default()
            };
            alerts.raise_for(project, alert);
        };

        match self.evacuate(&key, &owned, pools).await {
            Ok(None) => Ok(()),
            Ok(Some(pool)) => {
                let next_step = "Afterwards, start its tasks again, and delete its new snapshot if you do not need it.";
                notify("is being moved", &format!("its new pool is {pool}"), next_step);
                Ok(())
            }
            Err(error) => {
                notify("cannot be moved", &error.detail, "Move it with `causeway volume move`, before it is deleted.");
                // The reason may name the project, which another region must not learn.
                let is_own = from == self.volumes.parts.mesh.me();
                Err(if is_own { error.detail } else { "its project has an alert with the reason".to_owned() })
            }
        }
    }

    /// Takes the next step. Returns the new pool if that has begun the move.
    pub(crate) async fn evacuate(
        &self,
        key: &Key,
        owned: &Owned,
        pools: &[String],
    ) -> Result<Option<String>, ApiError> {
        let (project, name) = key;
        let _turn = self.turn(key).await;
        // After the move it is deleted in the background.
        if self.id_of(key)? != Some(owned.id) {
            return Ok(None);
        }

        let mut row = self.row(key)?;
        if row.operation.is_some() {
            return Ok(None);
        }
        if std::mem::take(&mut row.is_evacuating) {
            self.store(key, &row).await?;
            return Err(refused(row.problem.unwrap_or_else(|| "the move has failed".to_owned())));
        }

        let pool = self.choose_pool(project, owned, pools).await?;
        let users = self.ports.users(project, name).await?;
        if !users.is_empty() {
            self.ports.cancel_tasks(project, name).await?;
            return Ok(None);
        }

        row.is_evacuating = true;
        let request = VolumeMove { pool: Some(pool.clone()), ..VolumeMove::default() };
        self.begin_move(key, row, &owned.created_by, request).await?;
        Ok(Some(pool))
    }

    /// The first of `pools` that takes the volume at no higher price, to which its owner has not agreed.
    async fn choose_pool(&self, project: &str, owned: &Owned, pools: &[String]) -> Result<String, ApiError> {
        let owner = Owner { user: &owned.created_by, project };
        let present = &owned.status;
        let mut new = NewVolume::new(format!("move-{:08x}", rand::random::<u32>()), present.size_bytes);
        new.region = Some(self.volumes.parts.members.region(owned.member));

        let mut why = String::new();
        for pool in pools.iter().take(POOLS_MAX) {
            new.pool = Some(pool.clone());
            match self.volumes.quote(&owner, &new).await {
                Ok(Owned { status, .. }) => {
                    let price_max = if status.currency == present.currency { present.price_hour_micro } else { 0 };
                    if status.price_hour_micro <= price_max {
                        return Ok(pool.clone());
                    }
                    why = format!("pool {pool} costs more");
                }
                Err(error) => why = error.detail,
            }
        }
        Err(refused(format!("no other pool takes it ({why})")))
    }
}
