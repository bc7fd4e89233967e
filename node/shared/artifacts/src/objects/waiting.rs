//! The chunks that wait in an engine after their artifact's deletion, so that earlier backups stay restorable.
//!
//! A chunk is marked when an artifact that has it is deleted, even if another still holds it. So it also outlasts that
//! other artifact if that is a superseded checkpoint. `artifacts/waiting` has each id with its time, and may be behind:
//! a survey marks again what it lacks, which only makes the wait longer.

use super::{ID_BYTES, ObjectId, if_found};
use adapter_contract::sync::lock;
use adapter_contract::vault::replace_file;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
const ROW_BYTES: usize = ID_BYTES + 8;
/// A terabyte's list has 28 MB.
const SAVE_EVERY: Duration = Duration::from_secs(300);

#[derive(Default)]
struct Marks {
    /// When each chunk was marked, in Unix ms.
    since_ms: BTreeMap<ObjectId, u64>,
    /// No mark is older.
    oldest_ms: u64,
    is_changed: bool,
    saved_at: Option<Instant>,
}

pub(crate) struct Waiting {
    file: PathBuf,
    kept_ms: AtomicU64,
    marks: Mutex<Marks>,
}

impl Waiting {
    pub fn load(file: PathBuf) -> io::Result<Self> {
        let bytes = if_found(std::fs::read(&file))?.unwrap_or_default();
        let decode =
            |row: &[u8; ROW_BYTES]| Some((ObjectId(*row.first_chunk()?), u64::from_be_bytes(*row.last_chunk()?)));
        let since_ms = bytes.as_chunks::<ROW_BYTES>().0.iter().filter_map(decode).collect();

        let marks = Mutex::new(Marks { since_ms, ..Marks::default() });
        Ok(Self { file, kept_ms: AtomicU64::new(KEPT_FOR.as_millis() as u64), marks })
    }

    pub fn set_kept_ms(&self, kept_ms: u64) {
        self.kept_ms.store(kept_ms, Ordering::Relaxed);
    }

    pub fn contains(&self, id: ObjectId) -> bool {
        lock(&self.marks).since_ms.contains_key(&id)
    }

    pub fn ids(&self) -> Vec<ObjectId> {
        lock(&self.marks).since_ms.keys().copied().collect()
    }

    /// Starts or restarts the wait of each chunk.
    pub fn mark(&self, ids: &[ObjectId], now_ms: u64) {
        let mut marks = lock(&self.marks);
        marks.since_ms.extend(ids.iter().map(|id| (*id, now_ms)));
        marks.oldest_ms = marks.oldest_ms.min(now_ms);
        marks.is_changed |= !ids.is_empty();
    }

    pub fn unmark(&self, ids: &[ObjectId]) {
        let mut marks = lock(&self.marks);
        for id in ids {
            marks.is_changed |= marks.since_ms.remove(id).is_some();
        }
    }

    /// Removes and returns the chunks whose time has passed.
    pub fn take_due(&self, now_ms: u64) -> Vec<ObjectId> {
        let limit_ms = now_ms.saturating_sub(self.kept_ms.load(Ordering::Relaxed));
        let mut marks = lock(&self.marks);
        if marks.oldest_ms > limit_ms {
            return Vec::new();
        }

        let due: Vec<_> = marks.since_ms.extract_if(.., |_, since_ms| *since_ms <= limit_ms).map(|it| it.0).collect();
        marks.oldest_ms = marks.since_ms.values().copied().min().unwrap_or(u64::MAX);
        marks.is_changed |= !due.is_empty();
        due
    }

    /// Removes and returns up to `count` of the chunks that `is_unused` accepts, the oldest first.
    pub fn take_oldest(&self, count: usize, is_unused: impl Fn(ObjectId) -> bool) -> Vec<ObjectId> {
        let mut all: Vec<(u64, ObjectId)> = lock(&self.marks).since_ms.iter().map(|(id, ms)| (*ms, *id)).collect();
        all.sort_unstable();

        let oldest: Vec<_> = all.into_iter().map(|(_, id)| id).filter(|id| is_unused(*id)).take(count).collect();
        self.unmark(&oldest);
        oldest
    }

    /// Writes the file if it is behind, and was not written lately or the node `is_stopping`.
    pub fn save(&self, is_stopping: bool) -> io::Result<()> {
        let mut marks = lock(&self.marks);
        let is_due = is_stopping || marks.saved_at.is_none_or(|at| at.elapsed() >= SAVE_EVERY);
        if !marks.is_changed || !is_due {
            return Ok(());
        }

        let mut bytes = Vec::with_capacity(marks.since_ms.len() * ROW_BYTES);
        for (id, since_ms) in &marks.since_ms {
            bytes.extend_from_slice(&id.0);
            bytes.extend_from_slice(&since_ms.to_be_bytes());
        }
        marks.is_changed = false;
        marks.saved_at = Some(Instant::now());
        drop(marks);

        replace_file(&self.file, &bytes).inspect_err(|_| lock(&self.marks).is_changed = true)
    }
}
