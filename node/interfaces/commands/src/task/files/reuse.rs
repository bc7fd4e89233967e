//! Finds what a download need not fetch, in the local files that it replaces.

use super::digest_cache;
use super::partial::FOLDER;
use adapter_files::chunks::{CHUNKED_BYTES_MIN, Chunk};
use adapter_files::folder::{
    ArchiveChunks, Content, Entry, EntryKind, FilePart, Manifest, Part, Selection, SourceFile, list_dataset, split,
};
use cpi::ids::ContentDigest;
use indicatif::ProgressBar;
use std::collections::HashMap;
use std::path::Path;

/// Local files are not read if they are this many times as large as the download.
const EXCESS_MAX: u64 = 4;
/// The least that an entry takes in an archive.
const ENTRY_BYTES: u64 = 512;

/// Hashed local files. What cannot be read is left out, and so is downloaded. All methods but the queries block.
#[derive(Default)]
pub(super) struct LocalFiles {
    parts: Vec<Part>,
    /// The index of a part, and the offset in it.
    places: HashMap<ContentDigest, (usize, u64)>,
    files: Vec<FilePart>,
}

impl LocalFiles {
    /// Reads the file at `path`, or the large files below it, for a download of `size_bytes`.
    pub fn of_output(path: &Path, size_bytes: u64) -> Self {
        let mut cache = digest_cache(path, "output");
        let hash = |entry: Entry| match entry.kind {
            EntryKind::File(file) if file.size_bytes() >= CHUNKED_BYTES_MIN => {
                Part::of_cached(Content::File(file), &|_| (), &mut cache).ok()
            }
            _ => None,
        };
        let parts = entries_at(path, size_bytes).into_iter().filter_map(hash).collect();

        cache.save();
        Self::of(parts, Vec::new())
    }

    /// Splits `folder` as an upload would, for a dataset of `size_bytes`.
    pub fn of_dataset(folder: &Path, size_bytes: u64, bar: &ProgressBar) -> Self {
        let mut entries = entries_at(folder, size_bytes);
        super::use_slashes(&mut entries);

        let mut cache = digest_cache(folder, super::dataset::SELECTION);
        let Ok((manifest, parts)) = split(&entries, &|count| bar.inc(count), &mut cache, &mut ArchiveChunks::new())
        else {
            return Self::default();
        };
        cache.save();

        let manifest = if let Content::Bytes(bytes) = &manifest.content { Manifest::parse(bytes).ok() } else { None };
        Self::of(parts, manifest.map(|manifest| manifest.files).unwrap_or_default())
    }

    fn of(parts: Vec<Part>, files: Vec<FilePart>) -> Self {
        let mut places = HashMap::new();
        for (index, part) in parts.iter().enumerate() {
            let mut offset = 0;
            for chunk in part.content.chunks().into_iter().flat_map(|list| list.iter()) {
                places.insert(chunk.digest, (index, offset));
                offset += chunk.size_bytes;
            }
        }
        Self { parts, places, files }
    }

    /// Whether the file is in its place already.
    pub fn has_file(&self, file: &FilePart) -> bool {
        self.files.contains(file)
    }

    /// The entries of an archive, if all are in their places already.
    pub fn archive(&self, digest: ContentDigest) -> Option<&[Entry]> {
        self.parts.iter().find_map(|part| match &part.content {
            Content::Archive(entries) if part.digest == digest => Some(entries.as_slice()),
            _ => None,
        })
    }

    pub fn has_chunks(&self) -> bool {
        !self.places.is_empty()
    }

    pub fn has_chunk(&self, chunk: &Chunk) -> bool {
        self.places.contains_key(&chunk.digest)
    }

    /// `None` if its file has changed since it was hashed.
    pub fn read(&self, chunk: &Chunk) -> Option<Vec<u8>> {
        let (&(index, offset), mut bytes) = (self.places.get(&chunk.digest)?, Vec::new());
        let range = offset..offset + chunk.size_bytes;
        self.parts[index].content.write_ranges(std::slice::from_ref(&range), &mut bytes).ok()?;
        (ContentDigest::of(&bytes) == chunk.digest).then_some(bytes)
    }
}

/// The file at `path` or the entries below it, or none if they are too much to read for a download of `size_bytes`.
fn entries_at(path: &Path, size_bytes: u64) -> Vec<Entry> {
    let bytes_max = size_bytes.saturating_mul(EXCESS_MAX);
    let entries = match path.metadata() {
        Ok(meta) if meta.is_file() => {
            vec![Entry { path: path.into(), mode: 0, kind: EntryKind::File(SourceFile::new(path.into(), &meta)) }]
        }
        Ok(_) => {
            let replaced = [FOLDER.into()];
            let selection = Selection { replaced: &replaced, ..Selection::named(path) };
            let listing = list_dataset(&selection, false, bytes_max / ENTRY_BYTES);
            listing.map(|listing| listing.scan.entries).unwrap_or_default()
        }
        Err(_) => Vec::new(),
    };
    let size_of = |entry: &Entry| if let EntryKind::File(file) = &entry.kind { file.size_bytes() } else { 0 };
    if entries.iter().map(size_of).fold(0, u64::saturating_add) > bytes_max { Vec::new() } else { entries }
}
