//! The store's background work on chunks: deleting, surveying and moving them, and migrating whole files to them.

use crate::chunked::assembly::{Assembly, Receiver};
use crate::error::PutError;
use crate::store::{ArtifactStore, digest_at, stored_files};
use adapter_contract::sync::lock;
use adapter_files::chunks::CHUNKED_BYTES_MIN;
use cpi::ids::ContentDigest;
use node_storage::gate::{self, Action};
use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const SURVEY_EVERY: Duration = Duration::from_secs(6 * 3600);

/// Called between steps. An error ends the work.
pub(crate) type Proceed<'a> = &'a (dyn Fn() -> io::Result<()> + Sync);

/// Where a survey gives up the objects that nothing holds. In an engine they wait first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sweep {
    Nowhere,
    Disk,
    Everywhere,
}

/// Schedules the work. Its methods block, and return soon after `proceed` fails.
#[derive(Debug)]
pub struct Upkeep {
    store: ArtifactStore,
    surveyed: Mutex<Option<Survey>>,
    migrated: Mutex<Option<Instant>>,
}

#[derive(Debug, Clone, Copy)]
struct Survey {
    ended: Instant,
    /// The engine's count of doubts at its beginning.
    doubts: u64,
    sweep: Sweep,
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        if let Err(error) = self.store.save_damage().and(self.store.objects().waiting.save(true)) {
            tracing::warn!(%error, "failed to store the lists of damaged and waiting chunks");
        }
    }
}

impl Upkeep {
    /// Call this after the store has its engine.
    pub fn new(store: ArtifactStore) -> Self {
        Self { store, surveyed: Mutex::default(), migrated: Mutex::default() }
    }

    /// Deletes the chunks that are no longer used. Call it every few seconds.
    pub fn purge(&self, proceed: Proceed<'_>) -> io::Result<()> {
        let store = &self.store;
        store.catalog().drop_cache();
        store.inner.shared_inputs.drop_idle();
        adapter_files::buffers::release();
        store.objects().purge();
        let saved = store.save_damage().and(store.objects().waiting.save(false));

        // The standby shares the engine. The flush fails if it has taken over.
        let pins = store.root().join("pins");
        store.objects().purge_engine(&|| proceed().and_then(|()| adapter_files::mirror::flush(&pins))).and(saved)
    }

    /// Does the rest of what is due, which can take hours. No unknown object is deleted while the node `is_restoring`.
    pub fn maintain(&self, is_restoring: bool, proceed: Proceed<'_>) -> io::Result<()> {
        let store = &self.store;
        self.survey_if_due(is_restoring, proceed)?;

        let is_migrating = lock(&self.migrated).is_none_or(|at| at.elapsed() >= SURVEY_EVERY);
        if is_migrating && gate::allows(Action::MoveChunks) {
            store.migrate(proceed)?;
            *lock(&self.migrated) = Some(Instant::now());
        }

        match store.objects().engine.get() {
            Some(engine) if engine.is_retiring() && engine.is_needed() => {
                store.objects().copy_to_disk(&**engine, &store.promise_as_needed(), proceed)?;
                if is_restoring || !store.catalog().is_complete() { Ok(()) } else { engine.retire(proceed) }
            }
            _ => store.objects().move_to_engine(proceed),
        }
    }

    /// Whether the engine has not been reached, or no longer is. That has an alert of its own.
    pub fn is_engine_down(&self) -> bool {
        !self.store.objects().is_engine_readable()
    }

    fn survey_if_due(&self, is_restoring: bool, proceed: Proceed<'_>) -> io::Result<()> {
        let objects = self.store.objects();
        let doubts = objects.apply_doubts();
        let sweep = match objects.engine.get() {
            _ if is_restoring => Sweep::Nowhere,
            Some(engine) if engine.is_foreign() => Sweep::Disk,
            _ => Sweep::Everywhere,
        };

        let last = *lock(&self.surveyed);
        if last.is_some_and(|last| last.ended.elapsed() < SURVEY_EVERY && last.doubts == doubts && last.sweep == sweep)
        {
            return Ok(());
        }

        self.store.survey(sweep, proceed)?;
        if last.is_none() {
            self.store.recheck_damage(proceed)?;
        }
        objects.note_misplaced();
        *lock(&self.surveyed) = Some(Survey { ended: Instant::now(), doubts, sweep });
        self.store.save_damage()
    }
}

impl ArtifactStore {
    pub(crate) fn survey(&self, sweep: Sweep, proceed: Proceed<'_>) -> io::Result<()> {
        // A layout may be unreadable only because its key is missing for now.
        self.objects().survey(if self.catalog().is_complete() { sweep } else { Sweep::Nowhere }, proceed)
    }

    /// Converts large pinned files to chunks, one at a time. Each stays readable throughout, and one that finds no
    /// room stays whole.
    pub(crate) fn migrate(&self, proceed: Proceed<'_>) -> io::Result<()> {
        for digest in stored_files(self.root())?.iter().filter_map(|path| digest_at(path)) {
            proceed()?;
            let size_bytes = self.size(&digest).unwrap_or(0);
            let is_whole = size_bytes >= CHUNKED_BYTES_MIN && self.catalog().get(&digest).is_none();
            if !is_whole || !self.has(&digest) || !self.pins().is_pinned(&digest) || !self.can_spare(size_bytes) {
                continue;
            }

            match self.migrate_one(digest, proceed) {
                Ok(()) => tracing::info!(%digest, size_bytes, "converted an artifact to chunks"),
                Err(error) => tracing::warn!(%digest, ?error, "failed to convert an artifact to chunks; will retry"),
            }
        }
        Ok(())
    }

    /// Works like a transfer from this node to itself, and so resumes after a crash.
    fn migrate_one(&self, digest: ContentDigest, proceed: Proceed<'_>) -> Result<(), PutError> {
        let Some(source) = self.source(&digest).map_err(PutError::Source)? else { return Ok(()) };
        let list = self.list_of(&digest, proceed).map_err(PutError::Source)?;
        let receiver = Receiver::new("migration".to_owned(), &|_| false);

        let mut assembly = Assembly::open(self, digest, list, receiver)?;
        assembly.reserve()?;
        while let Some(chunk) = assembly.chunk() {
            proceed().map_err(PutError::Source)?;
            let read = source.read_range(assembly.offset, chunk.size_bytes);
            let read = read.and_then(|bytes| chunk.verify(&bytes).map(|()| bytes));
            assembly.push(read.inspect_err(|error| self.note_failure(&digest, error)).map_err(PutError::Source)?)?;
        }
        assembly.replace_whole()
    }
}
