//! Reads back everything that a store has pinned, for `causeway restore --drill`. All methods block.

use crate::objects::{ObjectId, THREADS};
use crate::pins::{Pin, PinOwner};
use crate::store::ArtifactStore;
use adapter_contract::sync::lock;
use adapter_files::store::for_each;
use cpi::ids::{ContentDigest, TaskId};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

/// After this many unavailable artifacts in a row, the engine counts as down. Each attempt may wait for a timeout.
const FAILURES_MAX: u32 = 8;

/// What one task, run or lasting pin keeps.
pub struct PinnedArtifacts {
    /// The task, or the id of the lasting pin.
    pub id: TaskId,
    /// Those that have a file in the store.
    pub stored: Vec<ContentDigest>,
    /// Those that have none, although they were neither given up nor evictable. A fetch may have been in progress.
    pub absent: Vec<ContentDigest>,
}

/// One pass over a store. It reads a chunk once, however many artifacts share it.
pub struct Readback {
    store: ArtifactStore,
    intact: Mutex<BTreeSet<ObjectId>>,
    failures: AtomicU32,
}

impl Readback {
    /// Begins a pass.
    pub fn new(store: ArtifactStore) -> Self {
        Self { store, intact: Mutex::default(), failures: AtomicU32::new(0) }
    }

    /// Lists all pins.
    pub fn pinned(&self) -> Vec<PinnedArtifacts> {
        let pins = self.store.pins();
        let of_tasks = pins.tasks_made(|_| true).into_iter().filter_map(|task| pins.get(&PinOwner::Task(task)));
        let all: Vec<Pin> = of_tasks.chain(pins.of_runs().map(|(_, pin)| pin)).map(Cow::into_owned).collect();
        drop(pins);

        all.iter().filter_map(|pin| self.describe(pin)).collect()
    }

    fn describe(&self, pin: &Pin) -> Option<PinnedArtifacts> {
        let (stored, mut absent): (Vec<ContentDigest>, Vec<ContentDigest>) =
            pin.digests.iter().partition(|digest| self.store.size(digest).is_some());

        let is_binding = pin.run.is_none() && !pin.is_deleted;
        absent.retain(|digest| is_binding && !pin.expendable.contains(digest) && !pin.abandoned.contains(digest));
        Some(PinnedArtifacts { id: pin.owner()?.task(), stored, absent })
    }

    /// Whether the artifact is stored and intact. Calls `pace` with the length of each read; it may fail to end the check.
    ///
    /// # Errors
    /// It cannot be checked now, as when the storage engine is down.
    pub fn verify(&self, digest: &ContentDigest, pace: &(dyn Fn(u64) -> io::Result<()> + Sync)) -> io::Result<bool> {
        let Ok(Some(view)) = self.store.view(digest) else {
            return self.store.verify_paced(digest, &mut |bytes| pace(bytes));
        };
        if self.failures.load(Ordering::Relaxed) >= FAILURES_MAX {
            return Err(io::Error::other("not read, because the storage engine keeps failing"));
        }

        let read = for_each(&view.layout.table.rows, THREADS, &|(chunk, id)| {
            if lock(&self.intact).contains(id) {
                return Ok(());
            }
            self.store.objects().read(*id, chunk)?;

            let is_first = lock(&self.intact).insert(*id);
            pace(if is_first { chunk.size_bytes } else { 0 })
        });

        match read {
            Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                Err(error)
            }
            conclusive => {
                self.failures.store(0, Ordering::Relaxed);
                Ok(conclusive.is_ok())
            }
        }
    }
}
