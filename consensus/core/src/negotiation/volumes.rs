//! Keeps a task where its lasting volumes are: the origin ranks only their pools, and the provider takes only their
//! machine. A dataset that is a folder of the site limits the pools likewise, and so does a confinement.

use super::confinement::Confinement;
use super::external::{Pin, Scores};
use crate::admission::TaskNeeds;
use cpi::ids::ContentDigest;
use cpi::task::job::{TaskDocument, VolumeSite};

/// Stands for the name of a worker.
pub(crate) type HostKey = u64;

pub(crate) fn host_key(name: &str) -> HostKey {
    ContentDigest::of(name.as_bytes()).0[..8].iter().fold(0, |key, byte| key << 8 | u64::from(*byte))
}

/// Where the volumes of a task are.
pub(super) fn sites_of(task: &TaskDocument) -> impl Iterator<Item = &VolumeSite> {
    task.job.lasting_volumes.iter().filter_map(|volume| volume.site.as_ref())
}

/// Whether a task has lasting volumes or is confined.
pub(crate) fn has_fixed_site(task: &TaskDocument) -> bool {
    sites_of(task).next().is_some() || Confinement::of(task).is_some()
}

/// The worker that has a task's volumes, or to which it is confined.
pub(crate) fn host_of(task: &TaskDocument) -> Option<HostKey> {
    if let Some(confinement) = Confinement::of(task) {
        return Some(host_key(&confinement.worker));
    }
    sites_of(task).next()?.host.as_deref().map(host_key)
}

/// The pin to the pools that have a task's volumes, and see its folders of the site. The origin has checked that the
/// volumes are all in one place.
pub(crate) fn pin_of(task: &TaskDocument) -> Option<Scores> {
    let folders = || task.job.pinned_datasets().filter(|dataset| !dataset.pools.is_empty());
    let confinement = Confinement::of(task);
    let (member, mut pools, class) = match (&confinement, sites_of(task).next()) {
        (Some(confined), _) => (confined.member, vec![confined.pool.clone()], confined.class.as_str()),
        (None, Some(site)) => (site.member, site.pools.clone(), site.class.as_deref().unwrap_or_default()),
        (None, None) => folders().next().map(|folder| (folder.home, folder.pools.clone(), ""))?,
    };
    pools.retain(|pool| folders().all(|folder| folder.home == member && folder.pools.contains(pool)));
    Some(Scores::Pinned(Box::new(Pin { member, pool: pools.join(",").into(), class: class.into() })))
}

/// Replaces `scores` with that pin, if the task has one. Only volumes and a confinement replace another pin.
pub(super) fn pin(scores: &mut Scores, needs: &TaskNeeds) {
    if let Some(pin) = &needs.pin
        && (needs.has_fixed_site || scores.pin().is_none())
    {
        *scores = Scores::Pinned(Box::new(pin.clone()));
    }
}
