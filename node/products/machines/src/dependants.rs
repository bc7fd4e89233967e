//! Declares the machines of this region's projects, and those that it provides to other regions.

use crate::Machines;
use crate::protocol::Action;
use async_trait::async_trait;
use cpi::ids::{MemberId, TaskId};
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Id, Kind, Object, Source, unreadable};
use std::collections::BTreeMap;

#[async_trait]
impl Source for Machines {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let me = self.parts.mesh.me();
        let members = &self.parts.members;
        let this_region = Kind::Member.named(members.region(me));
        let mut objects = BTreeMap::new();

        for owned in self.owned.select(|owned| Some(owned.clone())) {
            // A name is deleted with its project, even if its machine is gone.
            let has_name = owned.is_rented() && !owned.is_finished();
            if !has_name && !owned.state().exists() {
                continue;
            }

            let owner = Owner { user: &owned.created_by, project: &owned.project };
            let mut object = Object::owned(Kind::Machine, owner, &owned.name);
            object.alias = has_name.then(|| owned.id.to_string());
            if owned.member != me && owned.state().exists() {
                object.uses(Kind::Member.named(members.region(owned.member)), Effect::Ends);
                object.uses(this_region.clone(), Effect::Ends);
            }
            objects.insert(owned.id, object);
        }

        for hosted in self.hosting.machines.select(|hosted| hosted.state().exists().then(|| hosted.clone())) {
            let guest = || Object::guest(Kind::Machine, members.region(hosted.owner), hosted.id);
            let object = objects.entry(hosted.id).or_insert_with(guest);
            if hosted.owner != me {
                object.uses(this_region.clone(), Effect::Ends);
            }

            object.uses(Kind::Adapter.named(&hosted.backend), Effect::Ends);
            object.uses_class(&hosted.place.pool, &hosted.place.class, Effect::Ends);
        }
        Ok(objects.into_values().collect())
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let Id { project, name, .. } = &dependant.object.id;
        match project {
            // It may be gone since it was listed.
            Some(project) if self.find(project, name).is_err() => {}
            Some(project) => drop(self.delete(project, name).await?),
            None => {
                let id: TaskId = name.parse().map_err(unreadable)?;
                self.hosting.impose(id, Action::Delete, "its operator removed what the machine depends on").await?;
            }
        }
        Ok(())
    }

    async fn forget_members(&self, gone: &[MemberId]) -> Result<(), ApiError> {
        self.hosting.abandon(gone).await?;
        Ok(self.forget_providers(gone).await?)
    }
}
