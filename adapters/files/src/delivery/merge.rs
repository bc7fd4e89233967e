//! Merges the manifests of a gang's ranks by the rules of [`crate::ranks`], without reading a chunk.

use super::{Descriptor, Header};
use crate::ranks::{Names, Place};
use crate::store::{Content, Entry, FolderManifest};
use std::collections::HashSet;
use std::io;

/// Merges parts that are in ascending order. A file that only one of the `writers` wrote is marked as that rank's.
pub(crate) fn merge(parts: &[(usize, Descriptor)], writers: &[usize]) -> io::Result<Descriptor> {
    let mut names = Names::<Content>::new();
    let mut merged = FolderManifest::default();
    let mut replicated = HashSet::new();

    for is_inherited in [false, true] {
        for (rank, part) in parts {
            for mut entry in part.manifest.entries().filter(|entry| entry.is_inherited == is_inherited) {
                let content = Some(entry.content.clone()).filter(|content| *content != Content::Folder);
                match names.place(*rank, &entry.path, is_inherited, content, |a, b| Ok(a.is_same(b)))? {
                    Place::At(path) => entry.path = path,
                    Place::Duplicate => {
                        replicated.insert(entry.path);
                        continue;
                    }
                    Place::Replaced => continue,
                }

                let is_file = matches!(entry.content, Content::File(_) | Content::Packed { .. });
                if !is_inherited {
                    entry.writer = (is_file && writers.contains(rank)).then_some(*rank as u32);
                }
                merged.push(&entry)?;
            }
        }
    }
    drop(names);

    let mut manifest = FolderManifest::default();
    for entry in merged.entries() {
        let writer = entry.writer.filter(|_| !replicated.contains(&entry.path));
        manifest.push(&Entry { writer, ..entry })?;
    }

    let mut header = Header { size_bytes: manifest.file_bytes(), ..Header::default() };
    for (_, part) in parts {
        header.parts.extend(&part.header.parts);
        header.saves = header.saves.saturating_add(part.header.saves);
        header.shard_holders.extend(&part.header.shard_holders);
    }
    Ok(Descriptor { header, manifest })
}
