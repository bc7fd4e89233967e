//! Declares the volumes of this region's projects, and those that it keeps for other regions.

use crate::Volumes;
use async_trait::async_trait;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use node_api::access::Owner;
use node_api::problem::{ApiError, Code};
use node_api::volumes::VolumeState;
use node_dependencies::{Dependant, Effect, Id, Kind, Object, Source, unreadable};
use node_tasks::service::dependants::files_of;
use std::collections::BTreeMap;

fn moves_if(can_move: bool) -> Effect {
    if can_move { Effect::Relocates } else { Effect::Ends }
}

#[async_trait]
impl Source for Volumes {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let me = self.parts.mesh.me();
        let members = &self.parts.members;
        let this_region = Kind::Member.named(members.region(me));
        let all_pools = self.hosting.pools_with_volumes();
        let mut objects = BTreeMap::new();

        for ((project, name), owned) in self.all()? {
            let mut object = Object::owned(Kind::Volume, Owner { user: &owned.created_by, project: &project }, name);
            object.alias = Some(owned.id.to_string());
            if owned.member != me {
                let is_ready = owned.status.state == VolumeState::Ready && !owned.is_deleting;
                object.uses(Kind::Member.named(members.region(owned.member)), Effect::Ends);
                object.uses(this_region.clone(), moves_if(is_ready && !all_pools.is_empty()));
            }
            objects.insert(owned.id, object);
        }

        for (id, hosted) in self.hosting.all()?.into_iter().filter(|(_, hosted)| hosted.status.is_kept()) {
            let guest = || Object::guest(Kind::Volume, members.region(hosted.owner), id);
            let object = objects.entry(id).or_insert_with(guest);
            let is_ready = hosted.status.state == VolumeState::Ready;
            object.is_lost = hosted.status.state == VolumeState::Lost;
            if hosted.owner != me {
                object.uses(this_region.clone(), moves_if(is_ready));
            }

            let pools = self.hosting.pools_of(&hosted);
            let effect = moves_if(is_ready && all_pools.iter().any(|it| !pools.contains(it)));
            object.uses_any(pools.iter().map(|pool| Kind::Pool.named(pool)).collect(), effect);

            // Its pool remains, so another worker can take it, if only one that has yet to join.
            if let (Some(host), Some(class)) = (&hosted.status.host, &hosted.status.class) {
                object.uses(Kind::Worker.named(host), moves_if(is_ready));
                object.uses(Id::class(&hosted.status.pool, class), moves_if(is_ready));
            }
        }

        for object in objects.values_mut() {
            object.parts.push(files_of(&object.id));
        }
        Ok(objects.into_values().collect())
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let Id { project, name, .. } = &dependant.object.id;
        match project {
            _ if dependant.effect == Effect::Relocates => {
                let id: TaskId = dependant.object.alias.as_ref().unwrap_or(name).parse().map_err(unreadable)?;
                self.request_evacuation(id, &dependant.causes).await?;
            }
            Some(project) => self.delete(project, name).await?,
            None => {
                let id: TaskId = name.parse().map_err(unreadable)?;
                self.hosting.delete(None, id).await.map_err(|reason| match reason.code {
                    ReasonCode::Contended => ApiError::new(Code::Conflict, reason.detail),
                    _ => reason.into(),
                })?;
            }
        }
        Ok(())
    }

    /// Deletes the files while their worker or backend is still there.
    async fn finish_cascade(&self) -> Result<(), ApiError> {
        Ok(self.hosting.maintain(false).await?)
    }

    async fn forget_members(&self, gone: &[MemberId]) -> Result<(), ApiError> {
        for (id, hosted) in self.hosting.all()? {
            if gone.contains(&hosted.owner) {
                self.hosting.abandon(id).await?;
            }
        }

        for ((project, name), owned) in self.all()? {
            let is_unnoticed = owned.status.state == VolumeState::Ready && owned.status.problem.is_none();
            if gone.contains(&owned.member) && is_unnoticed {
                self.get(&project, &name).await?;
            }
        }
        Ok(())
    }
}
