//! The restrictions of versions, and their project's policy.

use crate::catalogue::{Entry, reference};
use crate::rows::{COPIES, Content, VERSIONS, Version};
use crate::transfer::manifest_of;
use crate::{Datasets, failed};
use cpi::ids::{ContentDigest, MemberId};
use cpi::reason::Reason;
use node_api::places::Restrictions;
use node_api::problem::ApiError;
use node_tasks::places::Policy;
use node_tasks::service::datasets::StoredVersion;
use std::collections::BTreeSet;

impl Version {
    pub fn restrictions(&self) -> Restrictions {
        Restrictions::new(self.residency.clone(), self.classifications.clone())
    }

    pub fn restrict_to(&mut self, restrictions: Restrictions) {
        self.residency = restrictions.residency;
        self.classifications = restrictions.classifications;
    }
}

impl Datasets {
    pub(crate) fn policy(&self, project: &str) -> Result<Policy, Reason> {
        Policy::of(self.records(), &self.parts.members, project)
    }

    /// What is sent to `member` in place of a project's name. It needs only to distinguish the projects of a home.
    pub(crate) fn project_for(&self, member: MemberId, project: &str) -> Result<String, Reason> {
        Ok(if member == self.me { project.to_owned() } else { self.tasks()?.pseudonym(project) })
    }

    /// What binds a stored folder because it, or a file of it, belongs to another version or to a task's results.
    pub(crate) async fn inherited_by(&self, content: Content) -> Result<Restrictions, ApiError> {
        let tasks = self.tasks()?;
        let find = move |store: &node_artifacts::ArtifactStore| {
            let mut digests = vec![content.digest];
            digests.extend(manifest_of(store, content, "dataset")?.parts().map(|(digest, _)| digest));
            Ok(tasks.content_restrictions(&digests))
        };
        Ok(self.with_store(find).await??)
    }

    pub(crate) fn restrictions_with(
        &self,
        project: &str,
        digests: &BTreeSet<ContentDigest>,
    ) -> Result<Vec<Restrictions>, Reason> {
        let mut found = Vec::new();
        for version in VERSIONS.rows(self.records()).within(project).values() {
            let version = version.map_err(failed)?;
            let restrictions = version.restrictions();
            if restrictions.is_empty() || found.contains(&restrictions) {
                continue;
            }

            let copy = self.copy(self.me, version.id)?;
            if copy.is_some_and(|copy| digests.iter().any(|digest| self.store().names(copy.pin, digest))) {
                found.push(restrictions);
            }
        }
        Ok(found)
    }

    pub(crate) fn versions_with_content(&self, project: &str) -> Result<Vec<StoredVersion>, Reason> {
        let entries: Vec<Entry> =
            VERSIONS.rows(self.records()).within(project).collect::<Result<_, _>>().map_err(failed)?;
        let stored = |(key, version): Entry| {
            Some(StoredVersion {
                reference: reference(&key),
                digest: version.content?.digest,
                task: version.task,
                stored_in: version.stored_in,
                readers: version.readers,
            })
        };
        Ok(entries.into_iter().filter_map(stored).collect())
    }

    pub(crate) fn guests_with(&self, digest: &ContentDigest) -> Result<Vec<MemberId>, Reason> {
        let pins = self.store().tasks_with(digest);
        let mut homes = Vec::new();
        for row in COPIES.rows(self.records()) {
            let ((home, _), copy) = row.map_err(failed)?;
            homes.extend((home != self.me && pins.contains(&copy.pin)).then_some(home));
        }
        Ok(homes)
    }
}
