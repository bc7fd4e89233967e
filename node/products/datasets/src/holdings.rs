//! Which other regions have a project's versions, and purging them there.
//!
//! A purge is a deletion with a row in [`REMOVALS`]. It is sent as [`PURGE`], and the row stays until the region reports
//! that neither it nor a worker caches the folder. Until then the version is listed there, even if it was deleted here.

use crate::catalogue::{Entry, reference};
use crate::protocol::cache_key;
use crate::rows::{Content, REMOVALS, Removal, RemovalState, VERSIONS, VersionKey};
use crate::{Datasets, failed};
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use cpi::task::job::DatasetRef;
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_dependencies::{Holding, Kind, Presence, unreadable};
use node_mesh::Endpoint;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Like `LATE_DROP`, and the chunks leave the region's engine at once.
pub(crate) const PURGE: Endpoint<(TaskId, Content, u64), ()> =
    Endpoint::new("datasets.purge").timeout(Duration::from_secs(30));
/// Whether the dataset with this manifest has left the caches of the region and of its workers.
const IS_PURGED: Endpoint<ContentDigest, bool> = Endpoint::new("datasets.is_purged");
/// By then every cache has evicted the folder as idle.
const AWAITED_MS: u64 = 400 * 86_400_000;

/// Adds the purge of a version in `member` to the batch that orders its deletion there.
pub(crate) fn put_removal(batch: &mut RecordBatch, key: &VersionKey, id: TaskId, member: MemberId, content: Content) {
    let removal = Removal { dataset: key.clone(), content, state: RemovalState::Ordered, since_ms: now_ms() };
    REMOVALS.put(batch, &(member, id), &removal);
}

/// Blocking.
pub(crate) fn read(records: &Records, me: MemberId, project: &str) -> Result<Vec<Holding>, StoreError> {
    let id_of = |key: &VersionKey| Kind::Dataset.in_project(project, reference(key));
    let mut holdings = Vec::new();

    let mut removing = BTreeSet::new();
    for row in REMOVALS.rows(records) {
        let ((member, id), removal) = row?;
        if member != me && removal.dataset.0 == project {
            holdings.push(Holding::new(id_of(&removal.dataset), member, Presence::Removing));
            removing.insert((member, id));
        }
    }

    for row in VERSIONS.rows(records).within(project) {
        let (key, version) = row?;
        for member in version.regions() {
            if member != me && !removing.contains(&(member, version.id)) {
                let presence = if version.stored_in.contains(&member) { Presence::Stored } else { Presence::Cached };
                holdings.push(Holding::new(id_of(&key), member, presence));
            }
        }
    }
    Ok(holdings)
}

impl Datasets {
    pub(crate) fn serve_purges(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(PURGE, self.clone(), |this, from, (id, content, age_ms): (TaskId, Content, u64)| async move {
            this.drop_late(from, id, content, age_ms, true).await.map_err(|reason| reason.detail)
        });
        mesh.serve(IS_PURGED, self.clone(), |this, from, digest| async move {
            this.is_purging(&cache_key(from, &digest)).map(|is_pending| !is_pending).map_err(|reason| reason.detail)
        });
    }

    /// Takes the next step towards purging a version from a region that its project's policy excludes.
    pub(crate) async fn withdraw_version(&self, holding: &Holding) -> Result<(), ApiError> {
        let project = holding.id.project.as_deref().unwrap_or_default();
        let dataset: DatasetRef = holding.id.name.parse().map_err(unreadable)?;
        let Some(entry) = self.versions(project, &dataset)?.pop() else { return Ok(()) };
        let version = &entry.1;

        // What is left of a lost version, even in a cache, may be all that there is.
        if version.stored_in.is_empty() {
            return Ok(());
        }

        let policy = self.policy(project)?;
        if !version.stored_in.iter().any(|member| *member == self.me || policy.allows_storage(*member)) {
            return self.copy_home(&entry).await;
        }

        match self.remove_copy_with(&entry, holding.member, true).await {
            Err(error) if error.code == Code::Conflict => self.copy_home(&entry).await,
            Err(error) => Err(error),
            Ok(()) => Ok(self.restore_copies(&entry).await?),
        }
    }

    /// The owner has not asked for fewer copies, so the repair loop makes the removed one in an allowed region.
    async fn restore_copies(&self, (key, before): &Entry) -> Result<(), Reason> {
        self.update(key, |version, _| version.keep_wanting(before)).await?;
        for member in &before.stored_in {
            self.check_copies_in(*member);
        }
        Ok(())
    }

    /// Has `member` delete or purge its copy, and records how far a purge has come.
    pub(crate) async fn deliver_drop(&self, member: MemberId, id: TaskId, content: Content) -> Result<(), Reason> {
        let key = (member, id);
        let is_purge = REMOVALS.contains(self.records(), &key).map_err(failed)?;

        if member == self.me {
            self.drop_copy_with(member, id, content, is_purge).await?;
        } else if is_purge {
            let age_ms = self.deletion_age_ms(member, id).unwrap_or(0);
            self.parts.mesh.call(PURGE, member, &(id, content, age_ms)).await.map_err(failed)?;
        } else {
            self.send_drop(member, id, content).await.map_err(failed)?;
        }

        if is_purge && let Some(removal) = REMOVALS.get(self.records(), &key).map_err(failed)? {
            // This region's own caches need no confirmation.
            let awaited = (member != self.me).then_some(Removal { state: RemovalState::Deleted, ..removal });
            REMOVALS.write(self.records(), &key, awaited.as_ref()).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Ends the purges whose regions report that their caches are clear.
    pub(crate) async fn confirm_purges(&self) -> Result<(), Reason> {
        let removals: Vec<_> = REMOVALS.rows(self.records()).collect::<Result<_, _>>().map_err(failed)?;
        let mut failing = None;
        for ((member, id), removal) in removals {
            if now_ms().saturating_sub(removal.since_ms) > AWAITED_MS && removal.state != RemovalState::Ordered {
                REMOVALS.remove(self.records(), &(member, id)).await.map_err(failed)?;
                continue;
            }
            if removal.state == RemovalState::Ordered || failing == Some(member) || !self.is_reachable(member) {
                continue;
            }

            match self.parts.mesh.call(IS_PURGED, member, &removal.content.digest).await {
                Ok(true) => self.note_purged(member, id, &removal).await?,
                Ok(false) => {}
                Err(_) => failing = Some(member),
            }
        }
        Ok(())
    }

    async fn note_purged(&self, member: MemberId, id: TaskId, removal: &Removal) -> Result<(), Reason> {
        let _lock = self.catalogue_lock.lock().await;
        // The region may have been given the version again.
        if REMOVALS.get(self.records(), &(member, id)).map_err(failed)?.as_ref() != Some(removal) {
            return Ok(());
        }

        let mut batch = RecordBatch::default();
        REMOVALS.delete(&mut batch, &(member, id));
        if let Some(mut version) = VERSIONS.get(self.records(), &removal.dataset).map_err(failed)?
            && !version.purged_in.contains(&member)
        {
            version.purged_in.push(member);
            VERSIONS.put(&mut batch, &removal.dataset, &version);
        }
        self.records().commit(batch).await.map_err(failed)
    }
}

#[cfg(test)]
golden::calls!(PURGE, IS_PURGED);
