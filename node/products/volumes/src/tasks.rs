//! Gives tasks their volumes: finds them by name at submission, and mounts them when a run is staged.

use crate::hosting::HOSTED_VOLUMES;
use crate::{Volumes, failed};
use adapter_contract::job::RunMount;
use async_trait::async_trait;
use consensus_store::Records;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::is_run_path;
use cpi::task::job::{LastingVolume, TaskDocument, VolumeSite};
use node_api::problem::{ApiError, FieldError};
use node_api::volumes::VolumeState;
use node_runs::shared::{Delivery, FolderSource, StagingRun};
use node_tasks::service::resolve::Resolver;

fn invalid(message: String) -> ApiError {
    ApiError::field(FieldError::new("volumes", message))
}

impl Volumes {
    /// Where the volume `name` is, if a task like `task` can use it.
    pub(crate) fn site(&self, project: &str, name: &str, task: &TaskDocument) -> Result<VolumeSite, ApiError> {
        let owned = self.find(project, name)?.filter(|owned| !owned.is_deleting).ok_or_else(|| {
            invalid(format!("project {project} has no volume {name}")).hint(format!(
                "Create it with `causeway volume create {name} --size 10GiB`. For a scratch volume, add a `size`."
            ))
        })?;
        let (status, region) = (owned.status, self.parts.members.region(owned.member));
        if status.state != VolumeState::Ready {
            let error = invalid(format!("volume {name} has the state {}", status.state.name()));
            return Err(error.hint(format!("`causeway volume get {name}` checks it again, and shows why.")));
        }
        let (allowed, excluded) = (&task.placement.regions, &task.placement.exclude_regions);
        let is_allowed = allowed.is_empty() || allowed.iter().any(|other| other.as_str() == region);
        if !is_allowed || excluded.iter().any(|other| other.as_str() == region) {
            return Err(invalid(format!("volume {name} is in {region}, which the task's `placement` excludes")));
        }
        if task.ranks > 1 && !status.is_shared {
            return Err(invalid(format!(
                "only one server at a time can use volume {name}, but the task has several ranks"
            )));
        }
        let mut site = VolumeSite::new(owned.id, owned.member, status.pools);
        (site.host, site.class) = (status.host, status.class);
        Ok(site)
    }

    fn place_of(&self, site: &VolumeSite) -> String {
        let place = site.host.as_ref().or(site.pools.first()).map_or("", String::as_str);
        format!("{}/{place}", self.parts.members.region(site.member))
    }
}

#[async_trait]
impl Resolver for Volumes {
    async fn resolve(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        self.locate_volumes(project, task)
    }

    fn locate_volumes(&self, project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        let volumes = &task.job.lasting_volumes;
        for volume in volumes {
            crate::snapshots::check_not_moving(&self.parts.records, project, &volume.name)?;
        }

        let sites = volumes.iter().map(|volume| self.site(project, &volume.name, task));
        let sites: Vec<VolumeSite> = sites.collect::<Result<_, _>>()?;
        for (volume, site) in volumes.iter().zip(&sites).skip(1) {
            let first = &sites[0];
            let shares_a_pool = site.pools.iter().any(|pool| first.pools.contains(pool));
            if (site.member, &site.host) != (first.member, &first.host) || !shares_a_pool {
                let (one, other) = (self.place_of(first), self.place_of(site));
                let (a, b) = (&volumes[0].name, &volume.name);
                return Err(invalid(format!(
                    "volume {a} is at {one} and volume {b} at {other}, so no run can have both"
                )));
            }
        }
        for (volume, site) in task.job.lasting_volumes.iter_mut().zip(sites) {
            volume.site = Some(site);
        }
        Ok(())
    }
}

/// Mounts the volumes that this region keeps in their owners' runs.
pub struct Mounts {
    records: Records,
}

impl Mounts {
    /// Reads the volumes from `records`.
    pub fn new(records: Records) -> Self {
        Self { records }
    }

    /// The document is not trusted, so the volume must belong to the task's origin or to a custodian.
    fn mount(&self, run: &StagingRun, volume: &LastingVolume) -> Result<Delivery, Reason> {
        let lost = |why: &str| Reason::new(ReasonCode::InputLost, format!("volume {:?} {why}", volume.name));
        let site = volume.site.as_ref().filter(|_| is_run_path(&volume.path)).ok_or_else(|| lost("is not valid"))?;
        let hosted = HOSTED_VOLUMES.get(&self.records, &site.id).map_err(failed)?;
        let hosted = hosted.filter(|hosted| run.lease.readers().contains(&hosted.owner));
        let hosted = hosted.ok_or_else(|| lost("is not kept in this region"))?;
        match hosted.status.state {
            VolumeState::Ready if hosted.status.pools.contains(&run.lease.pool) && hosted.status.host == site.host => {
                let mut mount = RunMount::writable(volume.path.clone(), hosted.source);
                mount.size_bytes = Some(hosted.status.size_bytes);
                Ok(Delivery::Mount(mount))
            }
            VolumeState::Ready => Err(lost(&format!("is not in pool {}", run.lease.pool))),
            VolumeState::Deleting | VolumeState::Deleted => Err(lost("was deleted")),
            state => Err(lost(&format!("has the state {}", state.name()))),
        }
    }
}

#[async_trait]
impl FolderSource for Mounts {
    fn is_used_by(&self, spec: &TaskDocument) -> bool {
        !spec.job.lasting_volumes.is_empty()
    }

    fn kept_on(&self, worker: &str) -> usize {
        let all = HOSTED_VOLUMES.rows(&self.records).flatten().map(|(_, hosted)| hosted.status);
        all.filter(|status| status.state == VolumeState::Ready && status.host.as_deref() == Some(worker)).count()
    }

    async fn stage(&self, run: &StagingRun) -> Result<Vec<Delivery>, Reason> {
        run.spec.job.lasting_volumes.iter().map(|volume| self.mount(run, volume)).collect()
    }
}
