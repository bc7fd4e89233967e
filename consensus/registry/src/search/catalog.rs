//! An in-memory index of pools, derived from the text index. It is neither stored nor hashed.
//!
//! It is loaded on first use and then follows the store's writes. It may list more than the store holds but never less,
//! so every update is idempotent, and loading needs no lock against writers.

use super::ranges::{self, KeyRange};
use super::select::{Candidates, select};
use super::table::PoolTable;
use crate::index;
use crate::kv::KvRead;
use cpi::dictionary::Dictionary;
use cpi::filter::Condition;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Removed identifiers leave values and terms behind. The table is dropped once they outnumber the active identifiers
/// by this many.
const GARBAGE_MIN: u64 = 10_000;

/// The search index of one store. The store must pass every write to [`Self::record`].
#[derive(Debug, Default)]
pub struct Catalog {
    loaded: Mutex<Option<Loaded>>,
    /// Writes that `loaded` does not include yet; `None` while nothing is loaded or loading.
    pending: Mutex<Option<Vec<Change>>>,
}

#[derive(Debug, Default)]
struct Loaded {
    table: PoolTable,
    added: u64,
    removed: u64,
}

#[derive(Debug)]
enum Change {
    AddText(String),
    RemoveText,
    RemovePool(String),
}

impl Change {
    fn of(key: &[u8], is_put: bool) -> Option<Self> {
        match (index::split_text_entry(key), is_put) {
            (Some((text, _)), true) => Some(Self::AddText(text.to_owned())),
            (Some(_), false) => Some(Self::RemoveText),
            (None, true) => None,
            (None, false) => index::counted_prefix(key).map(|prefix| Self::RemovePool(prefix.to_owned())),
        }
    }
}

impl Loaded {
    fn add(&mut self, text: &str) {
        self.table.add(text);
        self.added += 1;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Catalog {
    /// Records one atomic write; a `None` value is a deletion. Call it after the write is readable and before it is
    /// acknowledged. Never waits for a search.
    pub fn record(&self, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) {
        match lock(&self.pending).as_mut() {
            Some(pending) => pending.extend(changes.iter().filter_map(|(key, value)| Change::of(key, value.is_some()))),
            None => return,
        }
        if let Ok(mut loaded) = self.loaded.try_lock() {
            self.apply_pending(&mut loaded);
        }
    }

    fn apply_pending(&self, slot: &mut Option<Loaded>) {
        let Some(loaded) = slot else { return };
        let changes = lock(&self.pending).as_mut().map(std::mem::take).unwrap_or_default();
        for change in changes {
            match change {
                Change::AddText(text) => loaded.add(&text),
                Change::RemoveText => loaded.removed += 1,
                Change::RemovePool(prefix) => loaded.table.remove_pool(&prefix),
            }
        }
        if loaded.removed > loaded.added.saturating_sub(loaded.removed) + GARBAGE_MIN {
            *lock(&self.pending) = None;
            *slot = None;
        }
    }

    /// Whether the catalog is loaded, or being loaded.
    pub fn is_loaded(&self) -> bool {
        lock(&self.pending).is_some()
    }

    /// Loads the catalog from `kv`, its store, unless it is loaded. Reads the whole text index.
    pub fn load(&self, kv: &dyn KvRead) {
        self.with_table(kv, |_| ());
    }

    fn with_table<T>(&self, kv: &dyn KvRead, read: impl FnOnce(&PoolTable) -> T) -> T {
        let mut slot = lock(&self.loaded);
        self.apply_pending(&mut slot);
        let loaded = slot.get_or_insert_with(|| {
            // Start recording first, so that each write is seen by the scan, or recorded, or both.
            *lock(&self.pending) = Some(Vec::new());
            let (mut loaded, all) = (Loaded::default(), ranges::between("", ""));
            kv.scan(&all.start, &all.end, &mut |entry, _| {
                if let Some((text, _)) = index::split_text_entry(entry) {
                    loaded.add(text);
                }
                true
            });
            loaded
        });
        read(&loaded.table)
    }

    /// Narrows `domain` to the pools that may satisfy `condition`.
    pub(super) fn candidates(
        &self,
        kv: &dyn KvRead,
        condition: &Condition<'_>,
        dictionary: &Dictionary,
        domain: &[KeyRange],
    ) -> Candidates {
        self.with_table(kv, |table| select(table, condition, dictionary, domain))
    }
}
