//! The copies that this region stores, for itself or for other homes. They are never evicted.

use crate::protocol::{CopyHealth, Grant, cache_key, ticket};
use crate::rows::{COPIES, Content, SALES, StoredCopy};
use crate::transfer::{sha256_manifest, stored_artifacts};
use crate::{Datasets, failed};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::units::ByteSize;
use node_artifacts::{ArtifactStore, PinOwner};
use std::collections::BTreeSet;

/// Maximum number of copies that one other region may have here.
const GUEST_COPIES_MAX: usize = 10_000;

pub(crate) fn health(store: &ArtifactStore, copy: Option<&StoredCopy>) -> CopyHealth {
    let Some(copy) = copy else { return CopyHealth::Absent };
    let pinned = store.artifacts_of(copy.pin);

    // A repair pins the manifest before it knows the parts. An unavailable store has lost nothing.
    let is_whole = match pinned.len() {
        0 | 1 => stored_artifacts(store, copy.content).map_or(store.has(&copy.content.digest), |all| all.is_some()),
        _ => pinned.iter().all(|digest| store.has(digest)),
    };
    if copy.is_complete && is_whole { CopyHealth::Whole } else { CopyHealth::Damaged }
}

impl Datasets {
    /// Gives each stored copy its pin, and removes the lasting pins that a crash has left. Blocking.
    pub(crate) fn restore_pins(&self) -> Result<(), Reason> {
        let mut unclaimed: BTreeSet<TaskId> = self.store().lasting_pins().into_iter().collect();
        for copy in COPIES.rows(self.records()).values() {
            let copy = copy.map_err(failed)?;
            if !unclaimed.remove(&copy.pin)
                && let Some(digests) =
                    stored_artifacts(self.store(), copy.content).unwrap_or_else(|_| Some(vec![copy.content.digest]))
            {
                self.store().pin_lasting(copy.pin, digests).map_err(failed)?;
            }
        }
        unclaimed.into_iter().try_for_each(|pin| self.store().unpin_lasting(pin)).map_err(failed)
    }

    pub(crate) fn copy(&self, home: MemberId, id: TaskId) -> Result<Option<StoredCopy>, Reason> {
        COPIES.get(self.records(), &(home, id)).map_err(failed)
    }

    /// Whether this region has a complete copy of a dataset of `home` with this manifest.
    pub(crate) fn stores(&self, home: MemberId, digest: &ContentDigest) -> bool {
        let mut copies = COPIES.rows(self.records()).within(&home).values().flatten();
        copies.any(|copy| copy.is_complete && copy.content.digest == *digest)
    }

    /// Whether this region stores or caches a dataset of `home` with this manifest.
    pub fn holds(&self, home: MemberId, digest: &ContentDigest) -> bool {
        self.parts.cache.contains(&cache_key(home, digest)) || (self.store().has(digest) && self.stores(home, digest))
    }

    /// Records a complete copy. Returns false, and changes nothing, if one of its artifacts is not in the store.
    pub(crate) async fn add_copy(&self, home: MemberId, id: TaskId, new: StoredCopy) -> Result<bool, Reason> {
        let _lock = self.copies_lock.lock().await;
        let copy = self.copy(home, id)?.unwrap_or(new);
        self.complete(home, id, copy).await
    }

    /// The caller holds the lock.
    pub(crate) async fn complete(&self, home: MemberId, id: TaskId, copy: StoredCopy) -> Result<bool, Reason> {
        let (content, pin) = (copy.content, copy.pin);
        let pin_all = move |store: &ArtifactStore| -> Result<Option<Vec<ContentDigest>>, Reason> {
            let Some(digests) = stored_artifacts(store, content)? else { return Ok(None) };
            store.pin_lasting(pin, digests).map_err(failed)?;
            // The collector may have removed one before it was pinned.
            stored_artifacts(store, content)
        };
        let Some(mut digests) = self.with_store(pin_all).await? else { return Ok(false) };
        if let Some(project) = &copy.project {
            digests.extend(self.add_sha256_manifest(content, pin).await?);

            let (uploads, mut added) = (self.uploads(), Vec::new());
            for digest in &digests {
                self.store().count_for(project, *digest);
                added.push(uploads.add(project, digest, self.store().size(digest).unwrap_or(0)));
            }
            futures::future::try_join_all(added).await.map_err(|error| failed(error.detail))?;
        }
        COPIES.store(self.records(), &(home, id), &StoredCopy { is_complete: true, ..copy }).await.map_err(failed)?;
        Ok(true)
    }

    /// Stores and pins the manifest by which a project downloads a dataset that has list names. Returns its digest.
    async fn add_sha256_manifest(&self, content: Content, pin: TaskId) -> Result<Option<ContentDigest>, Reason> {
        let add = move |store: &ArtifactStore| -> Result<Option<ContentDigest>, Reason> {
            let Some(manifest) = sha256_manifest(store, content)? else { return Ok(None) };
            let stored = store.for_results().put_reader(&mut manifest.as_slice()).map_err(failed)?;
            store.pin_lasting(pin, [stored.digest]).map_err(failed)?;
            Ok(Some(stored.digest))
        };
        let stored = self.with_store(add).await?;

        // A dataset that is one archive has no manifest.
        if let Some(sha256) = stored.or_else(|| self.store().stated_sha256(&content.digest)) {
            self.uploads().note_sha256_name(content.digest, sha256).await.map_err(|error| failed(error.detail))?;
        }
        Ok(stored)
    }

    /// Whether a copy is whole. If this is its home, its project can then download the artifacts.
    pub(crate) async fn verify(&self, home: MemberId, id: TaskId) -> Result<bool, Reason> {
        let _lock = self.copies_lock.lock().await;
        match self.copy(home, id)?.filter(|copy| copy.is_complete) {
            Some(copy) => self.complete(home, id, copy).await,
            None => Ok(false),
        }
    }

    /// Reports on copies of `home`, and ends the charge for those that are not whole. It reads no content.
    pub(crate) async fn check(&self, home: MemberId, ids: Vec<TaskId>) -> Result<Vec<CopyHealth>, Reason> {
        let _lock = self.copies_lock.lock().await;
        let copies: Vec<_> = ids.iter().map(|id| self.copy(home, *id)).collect::<Result<_, _>>()?;
        let mut found: Vec<_> =
            self.with_store(move |store| Ok(copies.iter().map(|copy| health(store, copy.as_ref())).collect())).await?;

        let mut rented = BTreeSet::new();
        if found.contains(&CopyHealth::Absent) {
            for sale in SALES.rows(self.records()).within(&home).values() {
                rented.insert(sale.map_err(failed)?.version);
            }
        }

        for (id, health) in ids.into_iter().zip(&mut found) {
            if *health != CopyHealth::Whole {
                self.end_sales(home, id).await?;
            }
            if *health == CopyHealth::Absent && home != self.me && !rented.contains(&id) {
                *health = CopyHealth::Forgotten;
            }
        }
        Ok(found)
    }

    /// The size of the copies of other homes, in which shared chunks count once, and its limit.
    pub(crate) fn guest_bytes(&self) -> Result<(u64, u64), Reason> {
        let mut used = 0_u64;
        for row in COPIES.rows(self.records()) {
            let ((home, _), copy) = row.map_err(failed)?;
            if home != self.me && copy.lent_from.is_none() {
                used = used.saturating_add(copy.added_bytes.unwrap_or(copy.content.size_bytes));
            }
        }
        let (_, disk_bytes) = self.parts.cache.own().disk().map_err(failed)?;
        Ok((used, self.settings()?.guest_bytes_max.unwrap_or(disk_bytes / 4)))
    }

    /// Refuses `bytes` more of another home's datasets if they exceed the operator's limit.
    pub(crate) fn check_guest_room(&self, home: MemberId, bytes: u64) -> Result<(), Reason> {
        if home == self.me {
            return Ok(());
        }
        let (used, limit) = self.guest_bytes()?;
        let why = if used.saturating_add(bytes) > limit {
            format!("stores at most {} of other regions' datasets, and has {}", ByteSize(limit), ByteSize(used))
        } else if COPIES.rows(self.records()).within(&home).count() >= GUEST_COPIES_MAX {
            format!("stores at most {GUEST_COPIES_MAX} versions of one region's datasets")
        } else {
            return Ok(());
        };
        Err(Reason::new(ReasonCode::StagingFull, format!("{} {why}", self.region(self.me))))
    }

    /// Records that the reader of `grant` may fetch a complete copy, and returns that. The caller holds the lock.
    pub(crate) async fn admit_reader(&self, home: MemberId, grant: &Grant) -> Result<Option<StoredCopy>, Reason> {
        let Grant { id, reader, .. } = *grant;
        let Some(mut copy) = self.copy(home, id)?.filter(|copy| copy.is_complete) else { return Ok(None) };

        let is_new_reader = !copy.readers.contains(&reader);
        if is_new_reader {
            if !self.parts.members.load().contains_key(&reader) {
                return Err(Reason::new(ReasonCode::NotPermitted, format!("{reader} is no member")));
            }
            copy.readers.push(reader);
        }
        if self.accept_egress(&mut copy, grant) || is_new_reader {
            COPIES.store(self.records(), &(home, id), &copy).await.map_err(failed)?;
        }
        self.watch_egress((home, id), &copy);
        Ok(Some(copy))
    }

    /// Pins a copy under the reader's ticket. The pin expires like that of an ended task.
    pub(crate) async fn grant(&self, home: MemberId, grant: Grant) -> Result<bool, Reason> {
        let Grant { id, reader, .. } = grant;
        if !self.admit_to_lent(home, &grant).await? {
            return Ok(false);
        }

        let _lock = self.copies_lock.lock().await;
        let Some(copy) = self.admit_reader(home, &grant).await? else { return Ok(false) };

        let (content, owner) = (copy.content, PinOwner::Task(ticket(home, id, reader)));
        self.with_store(move |store| {
            let Some(digests) = stored_artifacts(store, content)? else { return Ok(false) };
            store.pin(owner, digests, [reader, home]).map(|()| true).map_err(failed)
        })
        .await
    }

    pub(crate) async fn claim(&self, home: MemberId, id: TaskId) -> Result<Option<Content>, Reason> {
        let _lock = self.copies_lock.lock().await;
        let Some(copy) = self.copy(home, id)? else { return Ok(None) };
        let content = copy.content;
        COPIES.store(self.records(), &(home, id), &StoredCopy { unclaimed: None, ..copy }).await.map_err(failed)?;
        Ok(Some(content))
    }

    /// Deletes a copy, if there is one, and evicts the dataset from the cache once no run uses it.
    pub(crate) async fn drop_copy(&self, home: MemberId, id: TaskId, content: Content) -> Result<(), Reason> {
        self.drop_copy_with(home, id, content, false).await
    }

    /// Like [`Self::drop_copy`]. A purge also removes its chunks from the engine at once.
    pub(crate) async fn drop_copy_with(
        &self,
        home: MemberId,
        id: TaskId,
        content: Content,
        is_purge: bool,
    ) -> Result<(), Reason> {
        let guard = self.copies_lock.lock().await;
        self.stop_fetching(home, id).await?;
        self.end_sales(home, id).await?;
        self.close_meter((home, id), true).await?;
        if let Some(copy) = self.copy(home, id)? {
            self.delete_files(home, id, copy, is_purge).await?;
            COPIES.remove(self.records(), &(home, id)).await.map_err(failed)?;
        }
        drop(guard);
        // Another version may have the same content.
        if self.stores(home, &content.digest) {
            return Ok(());
        }
        self.purge(home, content, is_purge).await
    }

    /// Deletes the artifacts of `copy` that nothing else needs. The caller holds the lock.
    pub(crate) async fn delete_files(
        &self,
        home: MemberId,
        id: TaskId,
        copy: StoredCopy,
        is_purge: bool,
    ) -> Result<(), Reason> {
        self.forget_shares(home, &copy);
        self.sealings.end_all_of(home, id);

        let mut siblings = Vec::new();
        for row in COPIES.rows(self.records()).within(&home) {
            let ((_, other_id), other) = row.map_err(failed)?;
            siblings.extend((other_id != id && other.project == copy.project).then_some(other.pin));
        }

        let uploads = self.deleter(is_purge);
        self.with_store(move |store| {
            let mut own = store.artifacts_of(copy.pin);
            siblings.into_iter().flat_map(|pin| store.artifacts_of(pin)).for_each(|digest| {
                own.remove(&digest);
            });
            for reader in &copy.readers {
                store.unpin(PinOwner::Task(ticket(home, id, *reader))).map_err(failed)?;
            }
            store.unpin(PinOwner::Task(copy.pin)).map_err(failed)?;
            uploads.forget(copy.project.as_deref(), &Vec::from_iter(own)).map_err(|error| failed(error.detail))
        })
        .await
    }
}
