//! Merges the manifests of a gang's ranks by the rules of [`crate::ranks`], without reading a chunk.

use super::{Descriptor, Header};
use crate::checkpoint::agreed_deletions;
use crate::folder::SAVED_OUTPUTS;
use crate::ranks::{Names, Place};
use crate::store::{Content, Entry, FolderManifest};
use std::collections::HashSet;
use std::io;
use std::path::PathBuf;

/// An entry of a rank's manifest. A decoded one for each name would take more memory than all manifests.
struct EntryRef<'a> {
    manifest: &'a FolderManifest,
    position: usize,
}

impl EntryRef<'_> {
    fn content(&self) -> Content {
        self.manifest.entry_at(self.position).expect("the position is that of an entry").content
    }
}

/// Merges parts that are in ascending order. A file that only one of the `writers` wrote is marked as that rank's.
pub(crate) fn merge(parts: &[(usize, Descriptor)], writers: &[usize]) -> io::Result<Descriptor> {
    let mut names = Names::<EntryRef<'_>>::new();
    let mut merged = FolderManifest::default();
    merged.reserve(parts.iter().map(|(_, part)| part.manifest.as_bytes().len()).sum());
    let mut replicated = HashSet::new();
    let deleted_steps = agreed_deletions(parts);

    for is_inherited in [false, true] {
        for (rank, part) in parts {
            let entries = part.manifest.positioned_entries();
            for (position, mut entry) in entries.filter(|(_, entry)| entry.is_inherited == is_inherited) {
                if deleted_steps.iter().any(|step| entry.path.starts_with(step)) {
                    continue;
                }

                let is_file = matches!(entry.content, Content::File(_) | Content::Packed { .. });
                let content =
                    (entry.content != Content::Folder).then_some(EntryRef { manifest: &part.manifest, position });
                match names
                    .place(*rank, &entry.path, is_inherited, content, |a, b| Ok(a.content().is_same(&b.content())))?
                {
                    Place::At(path) => entry.path = path,
                    Place::Duplicate if is_file => {
                        replicated.insert(entry.path);
                        continue;
                    }
                    Place::Duplicate | Place::Replaced => continue,
                }

                if !is_inherited {
                    let is_saved_file = is_file && !entry.path.starts_with(SAVED_OUTPUTS);
                    entry.writer = (is_saved_file && writers.contains(rank)).then_some(*rank as u32);
                }
                merged.push(&entry)?;
            }
        }
    }
    drop(names);

    let manifest = if replicated.is_empty() { merged } else { without_writers(&merged, &replicated)? };
    let mut header = Header { size_bytes: manifest.file_bytes(), deleted_steps, ..Header::default() };
    for (_, part) in parts {
        header.parts.extend(&part.header.parts);
        header.saves = header.saves.saturating_add(part.header.saves);
        header.shard_holders.extend(&part.header.shard_holders);
    }
    Ok(Descriptor { header, manifest })
}

fn without_writers(merged: &FolderManifest, paths: &HashSet<PathBuf>) -> io::Result<FolderManifest> {
    let mut manifest = FolderManifest::default();
    manifest.reserve(merged.as_bytes().len());

    for entry in merged.entries() {
        let writer = entry.writer.filter(|_| !paths.contains(&entry.path));
        manifest.push(&Entry { writer, ..entry })?;
    }
    Ok(manifest)
}
