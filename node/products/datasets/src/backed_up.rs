//! Lists the datasets in a node's records without starting the service, for backups and their drill.

use crate::protocol::ticket;
use crate::rows::{COPIES, DROPS, StoredCopy, VERSIONS};
use crate::transfer::manifest_of;
use consensus_store::Records;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_artifacts::ArtifactStore;
use std::collections::BTreeSet;

/// A version in this region's catalogue, or its copy of another region's.
pub struct BackedUpDataset {
    /// The project, if this region is its home.
    pub project: Option<String>,
    /// The dataset's name and version.
    pub name: String,
    /// The lasting pin of this region's complete copy, if it has one.
    pub pin: Option<TaskId>,
    /// The artifacts of that copy. Only the manifest, if it cannot be read.
    pub artifacts: Vec<ContentDigest>,
    /// The other regions that store it. For another region's dataset, its home, if that knows of another copy.
    pub other_regions: Vec<MemberId>,
}

/// Leaves out the folders of the site, which the node does not store, and damaged rows, which `records` lists. Blocking.
pub fn backed_up_datasets(records: &Records, store: &ArtifactStore, me: MemberId) -> Vec<BackedUpDataset> {
    let mut datasets = Vec::new();
    for ((project, (name, number)), version) in VERSIONS.rows(records).flatten() {
        if version.content.is_none() {
            continue;
        }

        let copy = COPIES.get(records, &(me, version.id)).ok().flatten().filter(|copy| copy.is_complete);
        datasets.push(BackedUpDataset {
            project: Some(project),
            name: format!("{name}@{number}"),
            pin: copy.as_ref().map(|copy| copy.pin),
            artifacts: copy.map(|copy| artifacts_of(store, &copy)).unwrap_or_default(),
            other_regions: version.stored_in.into_iter().filter(|member| *member != me).collect(),
        });
    }

    for ((home, _), copy) in COPIES.rows(records).flatten() {
        if home != me && copy.is_complete && copy.lent_from.is_none() {
            datasets.push(BackedUpDataset {
                project: None,
                pin: Some(copy.pin),
                artifacts: artifacts_of(store, &copy),
                name: copy.label,
                other_regions: Vec::from_iter(copy.has_other_copy.then_some(home)),
            });
        }
    }
    datasets
}

/// The pins of this home's copies that a backup without room can leave out, because a connected region has confirmed that it stores
/// the version too. A copy for another home is never among them: that home may be relying on it. Blocking.
pub fn pins_of_copied_versions(
    records: &Records,
    me: MemberId,
    is_connected: &dyn Fn(MemberId) -> bool,
) -> BTreeSet<TaskId> {
    let mut pins = BTreeSet::new();
    for (_, version) in VERSIONS.rows(records).flatten() {
        let is_staying = |member: MemberId| matches!(DROPS.contains(records, &(member, version.id)), Ok(false));
        if !version.stored_in.iter().any(|member| *member != me && is_connected(*member) && is_staying(*member)) {
            continue;
        }

        if let Ok(Some(copy)) = COPIES.get(records, &(me, version.id)) {
            pins.insert(copy.pin);
            pins.extend(copy.readers.iter().map(|reader| ticket(me, version.id, *reader)));
        }
    }
    pins
}

fn artifacts_of(store: &ArtifactStore, copy: &StoredCopy) -> Vec<ContentDigest> {
    let mut artifacts = vec![copy.content.digest];
    if let Ok(manifest) = manifest_of(store, copy.content, &copy.label) {
        artifacts.extend(manifest.parts().map(|(digest, _)| digest));
    }
    artifacts
}
