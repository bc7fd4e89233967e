//! Finds where else the same bytes are stored, so that their restrictions follow them: under another name, as a *twin*,
//! or within a larger artifact, such as a folder that a run has returned.
//!
//! A list name depends on where a file was cut, and its stated SHA-256 may be false, so only bytes are compared. Chunks
//! that two files have at the same place are equal. Of the others, a sample is read. So files that were cut differently,
//! and that differ only slightly, may count as twins.

use crate::layout::Summary;
use crate::objects::{ObjectId, THREADS};
use crate::store::ArtifactStore;
use adapter_files::chunks::{CHUNK_BYTES_MIN, Chunk};
use adapter_files::store::for_each;
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::Source;
use std::collections::{BTreeSet, HashSet};
use std::io;
use std::sync::Arc;

/// The most chunks that are read to compare two files whose first bytes are equal.
const SAMPLES_MAX: usize = 16;

/// Within a larger stream, this many chunks at a file's start may have other boundaries, and so does its last one.
const UNALIGNED_CHUNKS: usize = 2;

type Named = (ContentDigest, Arc<Summary>);

impl ArtifactStore {
    /// The artifacts that could be twins of one of `digests`. Reads nothing.
    pub fn possible_twins(&self, digests: &[ContentDigest]) -> Vec<ContentDigest> {
        let (_, others) = self.of_same_sizes(digests);
        others.into_iter().map(|(digest, _)| digest).collect()
    }

    /// Each of `digests` that has a twin, with that twin. Blocking.
    pub fn twins(&self, digests: &[ContentDigest]) -> Vec<(ContentDigest, ContentDigest)> {
        let (given, others) = self.of_same_sizes(digests);
        let all: Vec<&Named> = given.iter().chain(&others).collect();
        let _ = for_each(&all, THREADS, &|named| {
            self.load_head(named);
            Ok(())
        });

        let pairs = given.iter().flat_map(|one| others.iter().map(move |other| (one, other)));
        let twins = pairs.filter(|(one, other)| may_be_twins(&one.1, &other.1) && self.has_same_bytes(one, other));
        twins.map(|(one, other)| (one.0, other.0)).collect()
    }

    /// Each large file of `digests` that a larger artifact contains, with that artifact. Reads only lists. Blocking.
    pub fn containers(&self, digests: &[ContentDigest]) -> Vec<(ContentDigest, ContentDigest)> {
        let mut found = Vec::new();
        for digest in digests {
            let Some(file) = self.catalog().get(digest).filter(|summary| summary.form.is_file()) else { continue };
            let inner = self.inner_objects(digest);

            // One repeated chunk, as of zeros, says nothing about where a file is from.
            if inner.len() < 2 || !inner.iter().all(|id| file.hold.shares(*id)) {
                continue;
            }
            let contains =
                |other: &Summary| other.size_bytes > file.size_bytes && inner.iter().all(|id| other.hold.has(*id));
            found.extend(self.catalog().matching(contains).into_iter().map(|(container, _)| (*digest, container)));
        }
        found
    }

    /// The objects that a file has wherever it is embedded.
    fn inner_objects(&self, digest: &ContentDigest) -> BTreeSet<ObjectId> {
        let mut rows = self.read_table(digest).map(|table| table.rows).unwrap_or_default();
        rows.pop();
        rows.into_iter().skip(UNALIGNED_CHUNKS).map(|(_, id)| id).collect()
    }

    /// Those of `digests` that may have twins, and the other artifacts that may be those.
    fn of_same_sizes(&self, digests: &[ContentDigest]) -> (Vec<Named>, Vec<Named>) {
        let mut given: Vec<Named> = digests.iter().filter_map(|it| Some((*it, self.catalog().get(it)?))).collect();
        if given.is_empty() {
            return (given, Vec::new());
        }

        let sizes: BTreeSet<u64> = given.iter().map(|(_, summary)| summary.size_bytes).collect();
        let mut others = self.catalog().matching(|summary| sizes.contains(&summary.size_bytes));
        others.retain(|(name, other)| !digests.contains(name) && given.iter().any(|(_, one)| may_be_twins(one, other)));
        given.retain(|(_, one)| others.iter().any(|(_, other)| may_be_twins(one, other)));
        (given, others)
    }

    fn load_head(&self, (digest, summary): &Named) {
        if summary.head.get().is_none()
            && let Ok(head) =
                self.opened(digest).and_then(|it| it.read_range(0, it.size_bytes().min(CHUNK_BYTES_MIN as u64)))
        {
            summary.head.get_or_init(|| Chunk::of(&head).digest);
        }
    }

    /// If one of them cannot be read, their SHA-256 decides, stated or not.
    fn has_same_bytes(&self, one: &Named, other: &Named) -> bool {
        let compared = match (one.1.head.get(), other.1.head.get()) {
            (Some(head), Some(other_head)) if head != other_head => Some(false),
            (Some(_), Some(_)) => self.compare_samples(&one.0, &other.0).ok(),
            _ => None,
        };
        compared.unwrap_or_else(|| self.expected_sha256(one.0) == self.expected_sha256(other.0))
    }

    fn compare_samples(&self, one: &ContentDigest, other: &ContentDigest) -> io::Result<bool> {
        // Only a file always has a list.
        let is_file = self.catalog().get(one).is_some_and(|summary| summary.form.is_file());
        let (one, other) = if is_file { (one, other) } else { (other, one) };
        let shared: HashSet<(u64, Chunk)> = self.placed_chunks(other).into_iter().collect();
        let mut differing = self.placed_chunks(one);
        differing.retain(|placed| !shared.contains(placed));

        let one = self.opened(one)?;
        let other = self.opened(other)?;
        for (offset, chunk) in differing.iter().step_by(differing.len().div_ceil(SAMPLES_MAX).max(1)) {
            if one.read_range(*offset, chunk.size_bytes)? != other.read_range(*offset, chunk.size_bytes)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The chunks of an artifact with their offsets, if its list is known.
    fn placed_chunks(&self, digest: &ContentDigest) -> Vec<(u64, Chunk)> {
        let mut placed = Vec::new();
        let mut offset = 0;
        for chunk in self.known_list(digest).unwrap_or_default().iter() {
            placed.push((offset, chunk));
            offset += chunk.size_bytes;
        }
        placed
    }

    fn opened(&self, digest: &ContentDigest) -> io::Result<Source> {
        self.source(digest)?.ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// Two artifacts that are named by their SHA-256 differ. Two folders are not compared, since neither is an upload.
fn may_be_twins(one: &Summary, other: &Summary) -> bool {
    let has_file = one.form.is_file() || other.form.is_file();
    let has_other_name = !one.form.is_named_by_content() || !other.form.is_named_by_content();
    one.size_bytes == other.size_bytes && has_file && has_other_name
}
