//! What follows a change of `[storage]`: the chunks are copied to the new place, and the earlier one is emptied only on
//! an operator's command.

use super::ownership::RECORD_NAME;
use super::{Destination, Engine, Progress, Stage, Store};
use crate::ObjectStore as _;
use crate::objects::{DELETION_BATCH, THREADS, if_found, remove_file};
use crate::upkeep::Proceed;
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use node_api::problem::{ApiError, Code};
use node_api::storage::{EarlierStore, EarlierStoreState, EmptiedStore};
use node_storage::gate::{self, Action, Closed};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// Exists while the disk has chunks from before the engine.
pub(super) const KEPT_ON_DISK: &str = "kept-on-disk";
const GONE_ADVICE: &str = "Bring the store back. If it is gone for good, add its id to `storage.lost`.";

pub(super) type IsStopping<'a> = &'a (dyn Fn() -> bool + Sync);

fn folders() -> Vec<String> {
    (0..=u8::MAX).map(|number| format!("{number:02x}")).collect()
}

pub(super) fn count_on_disk(artifacts_dir: &Path) -> io::Result<u64> {
    let mut count = 0;
    for folder in folders() {
        let entries = if_found(std::fs::read_dir(artifacts_dir.join("objects").join(folder)))?;
        count += entries.map_or(0, Iterator::count) as u64;
    }
    Ok(count)
}

impl Engine {
    /// Where the chunks belong.
    fn destination(&self) -> io::Result<Destination> {
        if self.is_retiring() { Ok(Destination::Disk) } else { Ok(Destination::Store(self.current()?.id)) }
    }

    pub(super) fn earlier_views(&self) -> Vec<EarlierStore> {
        let mut views = Vec::new();
        if self.keeps_disk() {
            let is_copied = self.is_disk_copied.load(Ordering::SeqCst);
            let state = if is_copied { EarlierStoreState::Copied } else { EarlierStoreState::Copying };
            views.push(EarlierStore { url: None, state });
        }

        for store in self.earlier() {
            let state = match store.progress.map(|progress| progress.stage) {
                None => EarlierStoreState::Copying,
                Some(Stage::Copied) => EarlierStoreState::Copied,
                Some(Stage::Emptying) => EarlierStoreState::Emptying,
            };
            views.push(EarlierStore { url: Some(store.settings.url), state });
        }
        views
    }

    /// What [`Self::empty_earlier`] would delete.
    pub fn plan_emptying(&self) -> Result<Vec<EmptiedStore>, ApiError> {
        self.check_emptying()?;
        let failed = |error: io::Error| ApiError::new(Code::Unavailable, error.to_string()).hint(GONE_ADVICE);

        let mut plan = Vec::new();
        if self.keeps_disk() {
            plan.push(EmptiedStore { url: None, chunks: count_on_disk(&self.folder).map_err(failed)? });
        }

        for store in self.earlier() {
            let chunks = AtomicU64::new(0);
            let count = |folder: &String| {
                chunks.fetch_add(self.list_in(&store, folder)?.len() as u64, Ordering::Relaxed);
                Ok(())
            };
            let named = |error: io::Error| io::Error::other(format!("{error} (store {})", store.id));
            for_each(&folders(), THREADS, &count).map_err(named).map_err(failed)?;
            plan.push(EmptiedStore { url: Some(store.settings.url), chunks: chunks.into_inner() });
        }
        Ok(plan)
    }

    /// Begins to delete the region's chunks from the earlier stores, and those that the disk has kept.
    pub fn empty_earlier(&self) -> Result<(), ApiError> {
        self.check_emptying()?;

        let mark = |stores: &mut Vec<Store>| {
            for progress in stores.iter_mut().filter_map(|store| store.progress.as_mut()) {
                progress.stage = Stage::Emptying;
            }
        };
        let marked = self.change_stores(mark).and_then(|()| remove_file(&self.folder.join(KEPT_ON_DISK)));
        marked.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the decision: {error}")))
    }

    fn check_emptying(&self) -> Result<(), ApiError> {
        if self.ownership.other_owner().is_some() {
            return Err(Closed::NotOwner.into());
        }
        if let Err(error) = lock(&self.health).check_writable() {
            return Err(ApiError::new(Code::Conflict, format!("the current store does not work: {error}")));
        }

        if self.earlier_views().iter().any(|earlier| earlier.state == EarlierStoreState::Copying) {
            let refusal = ApiError::new(Code::Conflict, "the chunks are still being copied");
            return Err(refusal.hint("Try again once `causeway storage status` shows `copied`."));
        }
        Ok(())
    }

    /// Distrusts the copies in the current store. Emptying then takes a new command.
    pub(super) fn copy_again(&self) -> io::Result<()> {
        self.is_disk_copied.store(false, Ordering::SeqCst);
        if self.earlier().is_empty() {
            return Ok(());
        }
        self.change_stores(|stores| stores.iter_mut().for_each(|store| store.progress = None))
    }

    /// Copies the objects of earlier stores, and empties those that are to be emptied. Returns early once `is_stopping`.
    pub fn move_earlier_stores(&self, is_stopping: IsStopping<'_>) {
        // Until its marker is read, the configured store may be an earlier one at a new address.
        if self.check_all_known().is_err() {
            return;
        }

        let mut failure = None;
        for store in self.earlier().iter().filter(|store| !store.is_copied()) {
            // The artifact store takes the objects of a retiring engine to its disk, and then calls `retire`.
            let moved = match self.is_retiring() {
                true => self.check_marker(store),
                false => self.finish(store, is_stopping),
            };
            if let Err(error) = moved {
                failure = Some(format!("cannot copy or empty the earlier store {}: {error}", store.id));
            }
        }
        lock(&self.health).move_failure = failure;
    }

    /// Takes a store to its next stage.
    pub(super) fn finish(&self, store: &Store, is_stopping: IsStopping<'_>) -> io::Result<()> {
        let is_emptying = store.progress.is_some();
        let may_delete = || gate::allows(Action::MoveChunks) && self.ownership.may_delete_in(&store.id);
        if is_emptying && !may_delete() {
            return Ok(());
        }

        let doubts = self.ownership.doubts();
        let proceed = || {
            if is_stopping() || doubts != self.ownership.doubts() || (is_emptying && !may_delete()) {
                return Err(io::Error::from(io::ErrorKind::Interrupted));
            }
            Ok(())
        };

        for folder in folders() {
            let names = self.list_in(store, &folder)?;
            if !names.is_empty() && !self.is_retiring() {
                self.copy(store, &folder, &names, &proceed)?;
            }
            if is_emptying {
                for batch in names.chunks(DELETION_BATCH) {
                    proceed()?;
                    self.with(&store.settings, |backend| backend.delete_all(batch))?;
                }
            }
        }
        proceed()?;

        if is_emptying {
            self.change_stores(|stores| stores.retain(|other| other.id != store.id))?;
            self.ownership.remove(&store.id);

            // Otherwise the node would find an unknown owner if it used this store again.
            self.with(&store.settings, |backend| backend.delete(RECORD_NAME))?;
            tracing::info!(url = store.settings.url.as_str(), "an earlier storage engine is empty and no longer used");
            return Ok(());
        }

        let progress = Progress { to: self.destination()?, stage: Stage::Copied };
        self.change_stores(|stores| {
            if let Some(copied) = stores.iter_mut().find(|other| other.id == store.id) {
                copied.progress = Some(progress);
            }
        })
    }

    /// Copies those of a folder's objects that the current store lacks.
    fn copy(&self, from: &Store, folder: &str, names: &[String], proceed: Proceed<'_>) -> io::Result<()> {
        let present = BTreeSet::from_iter(self.list_in(&self.writable()?, folder)?);

        for_each(names, THREADS, &|name: &String| {
            proceed()?;
            if !present.contains(name)
                && let Some(object) = self.get_from(from, name)?
            {
                self.put(name, object)?;
            }
            Ok(())
        })
    }
}
