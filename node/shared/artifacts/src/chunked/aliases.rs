//! Aliases stand in for the digests in the list of a bundle that its sender encrypts on request.
//!
//! An alias follows from the keys of the chunk's frames, so the sender lists a bundle without reading it. The receiver
//! hashes what arrives, stores it under its real digest, and keeps the aliases to recognise the unchanged chunks of the
//! next bundle.
//!
//! Nobody but the sender can check an alias. So no other member may deliver the chunks, and one sender's aliases never
//! apply to another's list.

use crate::objects::ObjectId;
use crate::store::ArtifactStore;
use adapter_files::chunks::{Chunk, ChunkList};
use cpi::ids::ContentDigest;

/// What the stored aliases are authenticated as. They count only for this sender, and for these very chunks.
fn aliases_name(sender: &str, rows: &[(Chunk, ObjectId)]) -> ContentDigest {
    let chunks: Vec<_> = rows.iter().map(|(chunk, _)| *chunk).collect();
    let list = ContentDigest::of(ChunkList::of(&chunks).as_bytes());
    ContentDigest::of(format!("causeway aliases {list} {sender}").as_bytes())
}

impl ArtifactStore {
    /// Stores the alias of each of a bundle's `rows`, in the place of its list. Blocking.
    pub(super) fn save_aliases(
        &self,
        bundle: &ContentDigest,
        sender: &str,
        rows: &[(Chunk, ObjectId)],
        aliases: &ChunkList,
    ) {
        self.save_list_as(bundle, &aliases_name(sender, rows), aliases);
    }

    /// `None` unless `sender` has sent these rows under aliases. Blocking.
    pub(super) fn read_aliases(
        &self,
        bundle: &ContentDigest,
        sender: &str,
        rows: &[(Chunk, ObjectId)],
    ) -> Option<ChunkList> {
        self.read_list_as(bundle, None, &aliases_name(sender, rows))
    }
}
