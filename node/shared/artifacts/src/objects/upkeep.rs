//! Deletes unused objects, compares the index with what exists, and copies objects between the disk and the engine.

use super::index::{Fault, State};
use super::{
    DELETION_BATCH, Hold, ObjectId, ObjectStore, Objects, THREADS, if_found, read_file, remove_file, sync_path,
};
use crate::room::Promise;
use crate::upkeep::{Proceed, Sweep};
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use node_api::time::now_ms;
use node_storage::gate::{self, Action};
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;

/// The waiting chunks that a full engine gives up in one round, about a gigabyte.
const GIVEN_UP_AT_ONCE: usize = 1024;
/// More at once could overflow the kernel's queue of changes, which the standby's mirror reads.
const UNMIRRORED_DELETIONS_MAX: usize = 2048;

impl Objects {
    /// Keeps the objects of a deleted artifact in the engine for the waiting time.
    pub fn keep_waiting(&self, hold: &Hold) {
        if self.engine.get().is_some() {
            self.waiting.mark(&hold.ids(), now_ms());
        }
    }

    /// The number of objects that stay only because they wait.
    pub fn waiting_count(&self) -> u64 {
        self.waiting.ids().into_iter().filter(|id| !self.is_indexed(*id)).count() as u64
    }

    /// Deletes the objects that nothing holds from the disk. What fails is left to [`Self::survey`].
    pub fn purge(&self) {
        let garbage = std::mem::take(&mut *lock(&self.index.garbage));
        for (count, id) in (1_usize..).zip(garbage) {
            if count.is_multiple_of(UNMIRRORED_DELETIONS_MAX) {
                let _ = adapter_files::mirror::flush(&self.path(id));
            }

            // A writer that makes room gets here while it has a turn, so this must not wait for one.
            let Some(_turn) = self.index.try_turn(id) else {
                lock(&self.index.garbage).push(id);
                continue;
            };
            if !self.index.forget(id) {
                continue;
            }

            if let Err(error) = remove_file(&self.path(id)) {
                tracing::warn!(object = id.name(), %error, "failed to delete a chunk");
            }
            if self.engine.get().is_some() {
                lock(&self.index.engine_garbage).push(id);
            }
        }
    }

    /// Deletes from the engine what [`Self::purge`] has forgotten and does not wait, and what has waited long enough.
    /// `proceed` is called before each batch.
    pub fn purge_engine(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let Some(engine) = self.engine.get() else { return Ok(()) };
        let may_delete = || gate::allows(Action::DeleteChunks) && engine.may_delete();
        if !may_delete() {
            return Ok(());
        }

        if gate::allows(Action::ExpireChunks) {
            let due = self.waiting.take_due(now_ms());
            lock(&self.index.engine_garbage).extend(due);
        }
        if engine.take_shortage() && lock(&self.index.engine_garbage).iter().all(|id| self.waiting.contains(*id)) {
            let oldest = self.waiting.take_oldest(GIVEN_UP_AT_ONCE, |id| !self.is_indexed(id));
            if !oldest.is_empty() {
                tracing::warn!(chunks = oldest.len(), "the storage engine is full; giving up chunks of deleted data");
            }
            lock(&self.index.engine_garbage).extend(oldest);
        }

        while may_delete() {
            let mut garbage = lock(&self.index.engine_garbage);
            let kept = garbage.len().saturating_sub(DELETION_BATCH);
            let batch = garbage.split_off(kept);
            drop(garbage);
            if batch.is_empty() {
                break;
            }

            if let Err(error) = proceed().and_then(|()| self.delete_from(&**engine, &batch)) {
                lock(&self.index.engine_garbage).extend(batch);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Deletes those of `batch` that nothing holds and that do not wait.
    fn delete_from(&self, engine: &dyn ObjectStore, batch: &[ObjectId]) -> io::Result<()> {
        // The turns are taken in order, so that two callers cannot wait for each other.
        let ids: BTreeSet<ObjectId> = batch.iter().copied().collect();
        let _turns: Vec<_> = ids.iter().map(|id| self.index.take_turn(*id)).collect();

        // An artifact's chunks are marked before they are released, so the mark is checked last.
        let due = ids.iter().filter(|id| self.index.forget(**id) && !self.waiting.contains(**id));
        let names: Vec<String> = due.map(|id| id.name()).collect();
        if names.is_empty() { Ok(()) } else { engine.delete_all(&names) }
    }

    /// Lists all objects. Records those that are missing or are back, and gives up those that nothing holds.
    pub fn survey(&self, sweep: Sweep, proceed: Proceed<'_>) -> io::Result<()> {
        let doubts = self.apply_doubts();

        for folder in 0..=u8::MAX {
            proceed()?;
            let expected = self.index.in_folder(folder);
            let on_disk = self.list_disk(folder)?;
            let in_engine = match self.engine.get() {
                Some(engine) if !expected.is_empty() || sweep == Sweep::Everywhere => list_engine(&**engine, folder)?,
                _ => BTreeSet::new(),
            };

            for (id, state) in expected {
                let is_listed = on_disk.contains(&id) || in_engine.contains(&id);
                match state {
                    State::Durable | State::Unsynced | State::Unchecked if !is_listed => self.check_presence(id)?,
                    State::Unchecked => self.index.advance(id, State::Unchecked, State::Durable),
                    State::Lost(Fault::Missing) if is_listed => self.check_presence(id)?,
                    _ => {}
                }
            }

            let is_orphan = |id: &ObjectId| !self.is_indexed(*id);
            if sweep == Sweep::Everywhere {
                let queued: BTreeSet<ObjectId> =
                    lock(&self.index.engine_garbage).iter().copied().filter(|id| id.0[0] == folder).collect();
                let is_known = |id: &ObjectId| self.waiting.contains(*id) || queued.contains(id);

                let found: Vec<_> = in_engine.into_iter().filter(|id| is_orphan(id) && !is_known(id)).collect();
                self.waiting.mark(&found, now_ms());
            }
            if sweep != Sweep::Nowhere {
                let found: Vec<_> = on_disk.into_iter().filter(is_orphan).collect();
                lock(&self.index.garbage).extend(found);
                self.purge();
            }
        }

        if let Some(engine) = self.engine.get() {
            engine.checked(doubts);
        }
        Ok(())
    }

    /// A listing may overlap a write or a deletion, so it only selects the objects for this check.
    fn check_presence(&self, id: ObjectId) -> io::Result<()> {
        let _turn = self.index.take_turn(id);
        let mut exists = self.path(id).try_exists()?;
        if !exists && let Some(engine) = self.engine.get() {
            exists = if_found(engine.get(&id.name()))?.is_some();
        }

        if !exists {
            self.index.set_fault(id, Fault::Missing);
        } else if matches!(self.index.state(id), Some(State::Lost(Fault::Missing) | State::Unchecked)) {
            self.index.set_state(id, State::Durable);
        }
        Ok(())
    }

    /// Also deletes the drafts that a crash has left.
    fn list_disk(&self, folder: u8) -> io::Result<BTreeSet<ObjectId>> {
        let mut ids = BTreeSet::new();
        for entry in if_found(std::fs::read_dir(self.root.join(format!("{folder:02x}"))))?.into_iter().flatten() {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            ids.extend(ObjectId::parse(&name));

            if let Some(id) = name.strip_prefix('.').and_then(ObjectId::parse)
                && let Some(_turn) = self.index.try_turn(id)
            {
                remove_file(&self.draft_path(id))?;
            }
        }
        Ok(ids)
    }

    /// Brings the disk's objects to the engine. They leave the disk only if this node may move them.
    pub fn move_to_engine(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let Some(engine) = self.active_engine() else { return Ok(()) };
        let is_moving = !engine.keeps_disk() && gate::allows(Action::MoveChunks) && engine.may_delete();

        let has_new = self.has_misplaced.swap(false, Ordering::SeqCst);
        let has_kept = is_moving && self.has_kept.swap(false, Ordering::SeqCst);
        if !has_new && !has_kept {
            return Ok(());
        }

        let moved = (0..=u8::MAX).try_for_each(|folder| {
            let mut ids = self.list_disk(folder)?;
            if !is_moving && !ids.is_empty() {
                self.has_kept.store(true, Ordering::SeqCst);
                ids = &ids - &list_engine(&**engine, folder)?;
            }
            self.for_each_stored(ids, proceed, &|id| self.upload(id, &**engine, is_moving))
        });
        moved.inspect(|()| engine.note_disk_copied()).inspect_err(|_| self.note_misplaced())
    }

    /// Makes the next [`Self::move_to_engine`] compare the disk with the engine.
    pub fn note_misplaced(&self) {
        self.has_misplaced.store(true, Ordering::SeqCst);
    }

    /// Copies the objects of a retiring engine to the disk.
    pub fn copy_to_disk(&self, engine: &dyn ObjectStore, space: &Promise, proceed: Proceed<'_>) -> io::Result<()> {
        (0..=u8::MAX).try_for_each(|folder| {
            self.for_each_stored(list_engine(engine, folder)?, proceed, &|id| self.download(id, engine, space))
        })
    }

    /// Calls `work` in each object's turn.
    fn for_each_stored(
        &self,
        ids: BTreeSet<ObjectId>,
        proceed: Proceed<'_>,
        work: &(dyn Fn(ObjectId) -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        for_each(&Vec::from_iter(ids), THREADS, &|id| {
            proceed()?;
            let _turn = self.index.take_turn(*id);
            if !self.index.is_stored(*id) {
                return Ok(());
            }

            // A lost object must not hold up the others. Verification reports it.
            work(*id).or_else(|error| Fault::of(&error).map(drop).ok_or(error))
        })
    }

    fn upload(&self, id: ObjectId, engine: &dyn ObjectStore, is_moving: bool) -> io::Result<()> {
        let object = read_file(&self.path(id))?;
        // After a crash both places may have it, and damage must not replace a good copy.
        self.keys.key_of(id)?.decrypt(object.clone())?;

        engine.put(&id.name(), object)?;
        if !is_moving {
            return Ok(());
        }
        self.index.set_state(id, State::Durable);
        remove_file(&self.path(id))
    }

    fn download(&self, id: ObjectId, engine: &dyn ObjectStore, space: &Promise) -> io::Result<()> {
        let key = self.keys.key_of(id)?;
        if read_file(&self.path(id)).and_then(|object| key.decrypt(object)).is_err() {
            let object = engine.get(&id.name())?;
            key.decrypt(object.clone())?;

            space.cover(object.len() as u64)?;
            self.write_file(id, &object)?;
            space.redeem(object.len() as u64);
        }

        // The file, its folder, and the folder's entry.
        self.path(id).ancestors().take(3).try_for_each(sync_path)
    }
}

fn list_engine(engine: &dyn ObjectStore, folder: u8) -> io::Result<BTreeSet<ObjectId>> {
    let names = engine.list(&format!("{folder:02x}"))?;
    Ok(names.iter().filter_map(|name| ObjectId::parse(name.rsplit('/').next()?)).collect())
}
