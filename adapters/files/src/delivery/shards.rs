//! Selects what one rank gets of a checkpoint.
//!
//! A *shard* is a file that one rank wrote, if another rank wrote one whose path differs at most in its numbers. Other
//! files, such as rank 0's metadata, go to every rank.

use super::Descriptor;
use crate::checkpoint::rank_of;
use crate::folder::SAVED_OUTPUTS;
use crate::ranks::{VARIANTS, series_of};
use crate::store::{Content, Entry, FolderManifest};
use adapter_contract::chunks::Restore;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

/// The ranks that had a share in saving a checkpoint.
pub fn writers_of(manifest: &FolderManifest) -> BTreeSet<usize> {
    manifest.entries().filter(|entry| !entry.is_inherited).filter_map(|entry| Some(entry.writer? as usize)).collect()
}

/// The series of the path under which an entry's rank wrote it.
fn series(entry: &Entry) -> String {
    let skipped = if entry.path.starts_with(VARIANTS) { 2 } else { 0 };
    series_of(&entry.path.iter().skip(skipped).collect::<PathBuf>())
}

/// For each series of shards, the ranks that have some. Empty if every rank gets all files.
fn shard_series(manifest: &FolderManifest, restore: &Restore) -> BTreeMap<String, BTreeSet<u32>> {
    let mut all = BTreeMap::<String, BTreeSet<u32>>::new();
    if !restore.own_shards {
        return all;
    }

    for entry in manifest.entries() {
        if let Some(writer) = entry.writer {
            all.entry(series(&entry)).or_default().insert(writer);
        }
    }
    all.retain(|_, writers| writers.len() > 1);

    // With another number of ranks, the program must divide the shards again.
    if all.values().flatten().max().copied() != restore.ranks.checked_sub(1) {
        all.clear();
    }
    all
}

/// A rank gets only its own outputs, and those of the ranks that the run no longer has.
fn is_for(entry: &Entry, restore: &Restore, rank: u32) -> bool {
    if !entry.path.starts_with(SAVED_OUTPUTS) {
        return rank == 0 || !restore.is_shared;
    }
    rank_of(&entry.path).is_none_or(|owner| owner % restore.ranks.max(1) == rank)
}

/// What `rank` gets. Only the shards that it alone gets keep their writer, and what it did not write is marked as
/// inherited. Files without a single writer count as rank 0's.
pub(super) fn select(manifest: &FolderManifest, restore: &Restore, rank: u32) -> io::Result<Descriptor> {
    let shards = shard_series(manifest, restore);
    let mut selected = Descriptor::default();
    selected.manifest.reserve(manifest.as_bytes().len());

    for mut entry in manifest.entries().filter(|entry| is_for(entry, restore, rank)) {
        entry.is_inherited = entry.writer.map_or(entry.is_inherited || rank > 0, |writer| writer != rank);
        entry.writer = entry.writer.filter(|_| !shards.is_empty() && shards.contains_key(&series(&entry)));
        let is_foreign = entry.writer.is_some_and(|writer| writer != rank);
        let is_variant = entry.path.starts_with(VARIANTS);
        if is_foreign && !is_variant {
            continue;
        }
        if is_foreign {
            // Its name shows rank 0 which of its files differ between ranks.
            entry.content = Content::File(Vec::new());
            entry.writer = None;
        }
        selected.manifest.push(&entry)?;
    }

    selected.header.size_bytes = selected.manifest.file_bytes();
    selected.header.shard_holders = shards.into_values().flatten().collect();
    Ok(selected)
}
