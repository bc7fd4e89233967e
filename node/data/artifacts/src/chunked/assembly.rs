//! Writes an artifact chunk by chunk, in order, from received chunks and from those that other artifacts have. All
//! methods block.

use super::lists::{Scope, read_range};
use crate::draft::{Draft, DraftLock, Stored};
use crate::error::PutError;
use crate::plain::PlainCopy;
use crate::store::ArtifactStore;
use adapter_files::chunks::{Chunk, ChunkList};
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::Source;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Maximum artifacts from which one assembly copies. Each is an open file.
const BASES_MAX: usize = 32;
/// Maximum entries of other lists that are searched, about 16 TiB of content.
const SEARCHED_MAX: usize = 16 << 20;

/// An artifact's chunks, and where those are that need no transfer.
pub(crate) struct Plan {
    pub list: ChunkList,
    /// The index of a base, and the offset in it.
    places: HashMap<ContentDigest, Option<(u32, u64)>>,
}

impl Plan {
    fn place(&self, chunk: &Chunk) -> Option<(u32, u64)> {
        self.places.get(&chunk.digest).copied().flatten()
    }

    pub fn is_missing(&self, chunk: &Chunk) -> bool {
        self.place(chunk).is_none()
    }
}

/// Whose artifact is assembled.
pub(crate) struct Receiver<'a> {
    /// Names the partial file. An owner has one for each artifact.
    pub owner: String,
    /// A partial file is resumed only with the same value.
    pub behalf: u64,
    pub scope: Option<Scope>,
    /// Which artifacts of the scope the sender is entitled to.
    pub may_reuse: &'a dyn Fn(&ContentDigest) -> bool,
    pub turn: Option<DraftLock>,
}

pub(crate) struct Assembly {
    store: ArtifactStore,
    digest: ContentDigest,
    scope: Option<Scope>,
    /// Open files, which outlast an eviction.
    bases: Vec<(ContentDigest, Source)>,
    draft: Draft,
    pub plan: Arc<Plan>,
    /// Gets the chunks that are copied. Whoever verifies a missing chunk writes it there.
    pub plain: Option<Arc<PlainCopy>>,
    /// The index and offset of the next chunk. After a resumption, the draft may have its beginning.
    pub next: usize,
    pub offset: u64,
}

impl Assembly {
    /// Resumes or starts an artifact. Resuming reads what was written.
    pub fn open(
        store: &ArtifactStore,
        digest: ContentDigest,
        list: ChunkList,
        receiver: Receiver<'_>,
    ) -> Result<Self, PutError> {
        // The list fixes every byte of the file, which is what makes it safe to write a torn piece again.
        let binding = [&ContentDigest::of(list.as_bytes()).0[..], &receiver.behalf.to_be_bytes()[..]].concat();
        let name = format!("{}-{}.{}.sealed", digest.hex(), receiver.owner, ContentDigest::of(&binding).hex());
        let path = store.root().join("partial").join(name);
        for partial in store.partials_of(&receiver.owner) {
            if partial.digest == digest && partial.path != path {
                let _ = std::fs::remove_file(partial.path);
            }
        }
        let draft = Draft::resume_fixed(store, path, &digest, receiver.turn)?;
        let (mut next, mut offset) = (0, 0);
        while let Some(chunk) = list.get(next).filter(|chunk| offset + chunk.size_bytes <= draft.size_bytes()) {
            (next, offset) = (next + 1, offset + chunk.size_bytes);
        }
        let mut plan = Plan { list, places: HashMap::new() };
        let bases = receiver.scope.map_or_else(Vec::new, |scope| locate(store, &mut plan, scope, receiver.may_reuse));
        let (store, scope, plan) = (store.clone(), receiver.scope, Arc::new(plan));
        Ok(Self { store, digest, scope, bases, draft, plan, plain: None, next, offset })
    }

    /// Begins a plain copy. Since that is what will be read, the artifact does not stay in the page cache.
    pub fn with_plain_copy(mut self) -> Self {
        self.plain = PlainCopy::create(&self.store, self.offset).map(Arc::new);
        self.draft.is_uncached = true;
        self
    }

    /// The chunk to write next.
    pub fn chunk(&self) -> Option<Chunk> {
        self.plan.list.get(self.next)
    }

    /// Writes the next chunk, which the caller has verified.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), PutError> {
        let written = (self.draft.size_bytes() - self.offset) as usize;
        self.draft.write(&bytes[written..], u64::MAX)?;
        (self.next, self.offset) = (self.next + 1, self.offset + bytes.len() as u64);
        Ok(())
    }

    /// Writes the next chunk, which must not be missing, from its base.
    ///
    /// # Errors
    /// `PutError::Source` if the base is damaged. A new assembly does not use it.
    pub fn copy(&mut self, chunk: &Chunk) -> Result<(), PutError> {
        let (base, offset) = self.plan.place(chunk).expect("the chunk is not missing");
        let (digest, source) = &self.bases[base as usize];
        let read = read_range(source, offset, chunk.size_bytes).map(|pieces| pieces.concat());
        let read = read.and_then(|bytes| match ContentDigest::of(&bytes) == chunk.digest {
            true => Ok(bytes),
            false => Err(io::Error::new(io::ErrorKind::InvalidData, "it differs from its chunk list")),
        });
        let bytes = read.inspect_err(|error| self.store.note_failure(digest, error)).map_err(PutError::Source)?;
        if let Some(plain) = &self.plain {
            plain.write(&bytes, self.offset);
        }
        self.push(&bytes)
    }

    /// Verifies the whole content and stores it.
    pub fn finish(self) -> Result<Stored, PutError> {
        let Self { store, digest, scope, draft, plan, .. } = self;
        let stored = draft.finish(&store, Some(digest))?;
        store.save_list(&digest, &plan.list);
        if let Some(scope) = scope {
            store.add_to_scope(scope, &digest);
        }
        Ok(stored)
    }
}

/// Finds the chunks of `plan` in the latest artifacts of `scope`, and returns those that have any.
fn locate(
    store: &ArtifactStore,
    plan: &mut Plan,
    scope: Scope,
    may_reuse: &dyn Fn(&ContentDigest) -> bool,
) -> Vec<(ContentDigest, Source)> {
    let (mut bases, mut searched) = (Vec::new(), 0);
    // The search must cost less than the transfer that it may save.
    let candidates_max = (plan.list.len() * 16).min(4096);
    for digest in store.artifacts_in(scope).into_iter().filter(may_reuse).take(candidates_max) {
        if bases.len() == BASES_MAX || searched > SEARCHED_MAX {
            break;
        }
        let Some(list) = store.read_list(&digest, Some(scope)).filter(|_| store.has(&digest)) else { continue };
        searched += list.len();
        if plan.places.is_empty() {
            plan.places = plan.list.iter().map(|chunk| (chunk.digest, None)).collect();
        }
        if !list.iter().any(|chunk| plan.places.get(&chunk.digest) == Some(&None)) {
            continue;
        }
        let Ok(Some(source)) = store.source(&digest) else { continue };
        let mut offset = 0;
        for chunk in list.iter() {
            if let Some(place) = plan.places.get_mut(&chunk.digest) {
                place.get_or_insert((bases.len() as u32, offset));
            }
            offset += chunk.size_bytes;
        }
        bases.push((digest, source));
    }
    if bases.is_empty() {
        plan.places = HashMap::new();
    }
    bases
}

/// A file of an incomplete transfer.
pub(crate) struct Partial {
    pub digest: ContentDigest,
    pub path: PathBuf,
    pub bytes: u64,
}

impl ArtifactStore {
    /// The incomplete transfers of a member or project. Blocking.
    pub(crate) fn partials_of(&self, owner: &str) -> Vec<Partial> {
        let partial = |entry: std::fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let (hex, _) = name.split('.').next()?.split_once('-').filter(|(_, found)| *found == owner)?;
            let digest = format!("sha256:{hex}").parse().ok()?;
            Some(Partial { digest, path: entry.path(), bytes: entry.metadata().ok()?.len() })
        };
        std::fs::read_dir(self.root().join("partial")).into_iter().flatten().flatten().filter_map(partial).collect()
    }

    /// The disk space that an incomplete transfer has already. Blocking.
    pub(crate) fn partial_bytes(&self, owner: &str, digest: &ContentDigest) -> u64 {
        self.partials_of(owner).iter().filter(|partial| partial.digest == *digest).map(|partial| partial.bytes).sum()
    }
}
