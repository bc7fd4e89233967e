//! The folders that are arriving in the backend's own cache as streams. Each is unpacked by a thread that outlives a
//! lost connection. It holds the folder's disk space, so it is ended once nobody waits for the folder.

use adapter_contract::contract::RunKey;
use adapter_contract::job::{FillState, FolderFill};
use adapter_contract::sync::lock;
use adapter_files::cache::{Filling, FolderCache, StreamedParts};
use adapter_files::inflow::Inflow;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// What a folder is called in messages.
pub(super) const LABEL: &str = "a folder for this machine";
/// A stream without a call for this long is ended. Its draft can still be resumed.
const IDLE_MAX: Duration = Duration::from_secs(3600);

struct Fill {
    parts: StreamedParts,
    inflow: Inflow<Result<(), Reason>>,
    used: Instant,
}

/// Locked for each call, and until an earlier thread has ended.
type Slot = Arc<tokio::sync::Mutex<Option<Fill>>>;

/// Clones share the streams.
#[derive(Clone)]
pub(super) struct Fills {
    folders: FolderCache,
    slots: Arc<Mutex<BTreeMap<ContentDigest, Slot>>>,
}

pub(super) fn disk_failure(error: io::Error) -> Reason {
    Reason::new(ReasonCode::DiskFull, format!("{LABEL}: {error}"))
}

impl Fills {
    pub fn new(folders: FolderCache) -> Self {
        Self { folders, slots: Arc::default() }
    }

    /// The call runs to its end even if this future is dropped, so that no two threads ever write one draft.
    pub async fn call(&self, run: RunKey, call: FolderFill) -> Result<FillState, Reason> {
        let (FolderFill::Begin { key, .. } | FolderFill::Write { key, .. }) = call;
        let slot = Arc::clone(lock(&self.slots).entry(key).or_default());
        let this = self.clone();

        let handled = tokio::spawn(async move {
            let mut fill = slot.lock().await;
            match call {
                FolderFill::Begin { size_bytes, parts, part_bytes, .. } => {
                    let unsized_parts = || Reason::new(ReasonCode::InvalidTask, "each part of a folder needs a length");
                    let parts = StreamedParts::new(parts, &part_bytes).ok_or_else(unsized_parts)?;
                    this.begin(&mut fill, run, key, size_bytes, parts).await
                }
                FolderFill::Write { offset, bytes, .. } => this.write(&mut fill, key, offset, bytes).await,
            }
        });
        handled.await.map_err(|error| Reason::new(ReasonCode::Internal, error.to_string()))?
    }

    async fn begin(
        &self,
        slot: &mut Option<Fill>,
        run: RunKey,
        key: ContentDigest,
        size_bytes: u64,
        parts: StreamedParts,
    ) -> Result<FillState, Reason> {
        let folders = self.folders.clone();
        let held = spawn_blocking(move || folders.hold(key, run)).await;
        held.unwrap_or_else(|error| Err(error.into())).map_err(disk_failure)?;

        if let Some(fill) = slot.as_mut().filter(|fill| fill.parts == parts && fill.inflow.is_open()) {
            fill.used = Instant::now();
            return Ok(FillState::At(fill.inflow.offset()));
        }
        end(slot).await;
        if self.folders.find(&key).is_some() {
            return Ok(FillState::Complete);
        }

        let folders = self.folders.clone();
        let started = spawn_blocking(move || start(folders, key, size_bytes, parts)).await;
        let fill = slot.insert(started.map_err(|error| disk_failure(error.into()))??);
        Ok(FillState::At(fill.inflow.offset()))
    }

    async fn write(
        &self,
        slot: &mut Option<Fill>,
        key: ContentDigest,
        offset: u64,
        bytes: Vec<u8>,
    ) -> Result<FillState, Reason> {
        let Some(fill) = slot else {
            return Ok(if self.folders.find(&key).is_some() { FillState::Complete } else { FillState::Unknown });
        };
        fill.used = Instant::now();
        if offset == fill.inflow.offset() {
            fill.inflow.write(bytes).await;
        }
        if fill.inflow.is_open() && fill.inflow.offset() < fill.parts.size_bytes() {
            return Ok(FillState::At(fill.inflow.offset()));
        }

        let finished = fill.inflow.finish().await;
        *slot = None;
        finished.map_err(disk_failure)?.map(|()| FillState::Complete)
    }

    /// Ends the streams that are idle, or whose folders no run holds.
    pub async fn end_abandoned(&self) {
        let slots = lock(&self.slots).clone();
        for (key, slot) in slots {
            // The next sweep finds a stream that is in a call now.
            let Ok(mut fill) = slot.try_lock_owned() else { continue };
            if !self.folders.is_held(&key) || fill.as_ref().is_some_and(|fill| fill.used.elapsed() > IDLE_MAX) {
                let _ = tokio::spawn(async move { end(&mut fill).await }).await;
            }
        }

        let is_used = |slot: &Slot| Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|fill| fill.is_some());
        lock(&self.slots).retain(|_, slot| is_used(slot));
    }
}

/// Waits until the thread of a stream has ended, if there is one.
async fn end(slot: &mut Option<Fill>) {
    if let Some(mut fill) = slot.take() {
        let _ = fill.inflow.finish().await;
    }
}

/// Blocking.
fn start(folders: FolderCache, key: ContentDigest, size_bytes: u64, parts: StreamedParts) -> Result<Fill, Reason> {
    let (draft, reservation) = folders.begin(&key, size_bytes).map_err(|error| error.reason(LABEL))?;
    let filling = Filling::open(&draft, parts.clone()).map_err(disk_failure)?;

    let inflow = Inflow::start(filling.offset(), move |stream| {
        let _reservation = reservation;
        filling.read_from(stream)?;
        folders.publish(&key, LABEL).map(drop).map_err(disk_failure)
    });
    Ok(Fill { parts, inflow: inflow.map_err(disk_failure)?, used: Instant::now() })
}
