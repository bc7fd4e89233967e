//! Keeps a task where its lasting volumes are: the origin ranks only their pools, and the provider takes only their
//! machine. A dataset that is a folder of the site limits the pools likewise, and so does a confinement.

use super::confinement::Confinement;
use super::document::read_document;
use super::external::{Pin, Scores};
use cpi::ids::ContentDigest;
use cpi::task::job::{TaskDocument, VolumeSite};

/// Stands for the name of a worker.
pub(crate) type HostKey = u64;

pub(super) fn host_key(name: &str) -> HostKey {
    ContentDigest::of(name.as_bytes()).0[..8].iter().fold(0, |key, byte| key << 8 | u64::from(*byte))
}

fn sites_of(task: &TaskDocument) -> impl Iterator<Item = &VolumeSite> {
    task.job.lasting_volumes.iter().filter_map(|volume| volume.site.as_ref())
}

/// Parses a document only if it may have volumes, because this runs for every ask.
fn with_volumes(document: &[u8]) -> Option<TaskDocument> {
    str::from_utf8(document).ok().filter(|text| text.contains("\"site\""))?;
    read_document(document).ok()
}

/// Where the volumes of a task are.
pub(super) fn sites(document: &[u8]) -> Vec<VolumeSite> {
    with_volumes(document).map(|task| sites_of(&task).cloned().collect()).unwrap_or_default()
}

/// The worker that has a task's volumes, or to which it is confined.
pub(super) fn host_of(document: &[u8]) -> Option<HostKey> {
    if let Some(confinement) = Confinement::of_document(document) {
        return Some(host_key(&confinement.worker));
    }
    sites(document).first()?.host.as_deref().map(host_key)
}

/// The pin to the pools that have a task's volumes, and see its folders of the site. The origin has checked that the
/// volumes are all in one place.
pub(super) fn pin_of(task: &TaskDocument) -> Option<Scores> {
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
pub(super) fn pin(scores: &mut Scores, document: &[u8]) {
    let has_folder = scores.pin().is_none() && str::from_utf8(document).is_ok_and(|text| text.contains("\"pools\""));
    let is_confined = Confinement::of_document(document).is_some();
    let task = if has_folder || is_confined { read_document(document).ok() } else { with_volumes(document) };
    if let Some(pinned) = task.as_ref().and_then(pin_of) {
        *scores = pinned;
    }
}
