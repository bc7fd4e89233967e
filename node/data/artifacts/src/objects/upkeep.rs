//! Deletes unused objects, compares the index with what exists, and moves objects between the disk and the engine.

use super::index::{Fault, State};
use super::{ObjectId, ObjectStore, Objects, THREADS, if_found, read_file, remove_file, sync_path};
use crate::room::Promise;
use crate::upkeep::{Proceed, Sweep};
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;

/// The deletions from the engine that are repeated together after a failure.
const DELETION_BATCH: usize = 256;
/// More at once could overflow the kernel's queue of changes, which the standby's mirror reads.
const UNMIRRORED_DELETIONS_MAX: usize = 2048;

impl Objects {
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

    /// Deletes from the engine what [`Self::purge`] has forgotten. `proceed` is called before each batch.
    pub fn purge_engine(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let Some(engine) = self.engine.get() else { return Ok(()) };
        let delete = |id: &ObjectId| {
            let _turn = self.index.take_turn(*id);
            if self.index.forget(*id) { if_found(engine.delete(&id.name())).map(drop) } else { Ok(()) }
        };

        loop {
            let mut garbage = lock(&self.index.engine_garbage);
            let kept = garbage.len().saturating_sub(DELETION_BATCH);
            let batch = garbage.split_off(kept);
            drop(garbage);
            if batch.is_empty() {
                return Ok(());
            }

            if let Err(error) = proceed().and_then(|()| for_each(&batch, THREADS, &delete)) {
                lock(&self.index.engine_garbage).extend(batch);
                return Err(error);
            }
        }
    }

    /// Lists all objects. Records those that are missing or are back, and deletes those that nothing holds.
    pub fn survey(&self, sweep: Sweep, proceed: Proceed<'_>) -> io::Result<()> {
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
                    State::Durable | State::Unsynced if !is_listed => self.check_presence(id)?,
                    State::Lost(Fault::Missing) if is_listed => self.check_presence(id)?,
                    _ => {}
                }
            }

            let swept = match sweep {
                Sweep::Nowhere => BTreeSet::new(),
                Sweep::Disk => on_disk,
                Sweep::Everywhere => &on_disk | &in_engine,
            };
            let orphans: Vec<ObjectId> = swept.into_iter().filter(|id| self.index.state(*id).is_none()).collect();
            lock(&self.index.garbage).extend(orphans);
            self.purge();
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
        } else if self.index.state(id) == Some(State::Lost(Fault::Missing)) {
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

    /// Moves objects from the disk to the engine, or from a retiring engine to the disk.
    pub fn relocate(&self, space: &Promise, proceed: Proceed<'_>) -> io::Result<()> {
        let Some(engine) = self.engine.get() else { return Ok(()) };
        if !self.has_misplaced.swap(false, Ordering::SeqCst) {
            return Ok(());
        }

        let is_retiring = engine.is_retiring();
        let moved = (0..=u8::MAX).try_for_each(|folder| {
            let ids = if is_retiring { list_engine(&**engine, folder)? } else { self.list_disk(folder)? };
            for_each(&Vec::from_iter(ids), THREADS, &|id| {
                proceed()?;
                let _turn = self.index.take_turn(*id);
                if !self.index.is_stored(*id) {
                    return Ok(());
                }

                let moved = match is_retiring {
                    true => self.move_to_disk(*id, &**engine, space),
                    false => self.move_to_engine(*id, &**engine),
                };
                // A lost object must not hold up the others. Verification reports it.
                moved.or_else(|error| Fault::of(&error).map(drop).ok_or(error))
            })
        });
        moved.inspect_err(|_| self.has_misplaced.store(true, Ordering::SeqCst))
    }

    fn move_to_engine(&self, id: ObjectId, engine: &dyn ObjectStore) -> io::Result<()> {
        let object = read_file(&self.path(id))?;
        // After a crash both places may have it, and damage must not replace a good copy.
        self.keys.key_of(id)?.decrypt(object.clone())?;

        engine.put(&id.name(), object)?;
        self.index.set_state(id, State::Durable);
        remove_file(&self.path(id))
    }

    fn move_to_disk(&self, id: ObjectId, engine: &dyn ObjectStore, space: &Promise) -> io::Result<()> {
        let object = engine.get(&id.name())?;
        self.keys.key_of(id)?.decrypt(object.clone())?;

        space.cover(object.len() as u64)?;
        self.write_file(id, &object)?;
        space.redeem(object.len() as u64);

        // The file, its folder, and the folder's entry.
        self.path(id).ancestors().take(3).try_for_each(sync_path)?;
        engine.delete(&id.name())
    }
}

fn list_engine(engine: &dyn ObjectStore, folder: u8) -> io::Result<BTreeSet<ObjectId>> {
    let names = engine.list(&format!("{folder:02x}"))?;
    Ok(names.iter().filter_map(|name| ObjectId::parse(name.rsplit('/').next()?)).collect())
}
