//! Finds the chunks of a transfer in the artifacts that its sender is entitled to. Any other chunk is requested even if
//! it is stored, so that a sender learns nothing about what others have.

use super::assembly::Receiver;
use super::lists::Scope;
use crate::layout::Name;
use crate::objects::{Hold, ObjectId};
use crate::store::ArtifactStore;
use adapter_files::chunks::{Chunk, ChunkList};
use cpi::ids::ContentDigest;
use node_storage::encrypted::content::Source;
use std::collections::{BTreeSet, HashMap, HashSet};

/// Maximum artifacts from which one assembly copies. Each is open.
const BASES_MAX: usize = 32;
/// Maximum entries of other lists that are searched, about 16 TiB of content.
const SEARCHED_MAX: usize = 16 << 20;

/// Where a chunk is that needs no transfer.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// An object and its chunk, which differs from the listed one if that is an alias.
    Object(Chunk, ObjectId),
    /// In an artifact that is stored whole, or with other boundaries. `base` is an index of [`Plan::bases`].
    Range { base: usize, offset: u64 },
}

/// An artifact's chunks, and the places of those that need no transfer.
pub(crate) struct Plan {
    pub list: ChunkList,
    places: HashMap<Chunk, Place>,
    /// Open artifacts and held objects, which outlast an eviction.
    pub(super) bases: Vec<(ContentDigest, Source)>,
    hold: Hold,
}

impl Plan {
    /// Blocking.
    pub(super) fn new(store: &ArtifactStore, digest: ContentDigest, list: ChunkList, receiver: &Receiver<'_>) -> Self {
        // A damaged copy of the artifact itself has most of its chunks.
        let mut candidates = vec![digest];
        candidates.extend(receiver.task.into_iter().flat_map(|task| store.artifacts_of(task)));
        candidates.extend(receiver.scope.into_iter().flat_map(|scope| store.artifacts_in(scope)));

        // The search must cost less than the transfer that it may save.
        let candidates_max = (list.len() * 16).min(4096);
        let mut tried = BTreeSet::new();
        let allowed = candidates.into_iter().filter(|base| tried.insert(*base) && (receiver.may_reuse)(base));

        let mut lacking: HashSet<Chunk> = list.iter().collect();
        let mut plan = Self { list, places: HashMap::new(), bases: Vec::new(), hold: store.objects().hold() };
        let mut searched = 0;
        for base in allowed.take(candidates_max) {
            if lacking.is_empty() || searched > SEARCHED_MAX {
                break;
            }
            searched += plan.find_objects(store, &base, receiver, &mut lacking);
            if let Some(scope) = receiver.scope.filter(|_| !matches!(receiver.name, Name::Aliases)) {
                searched += plan.find_ranges(store, &base, scope, &mut lacking);
            }
        }
        plan
    }

    pub(super) fn place(&self, chunk: &Chunk) -> Option<Place> {
        self.places.get(chunk).copied()
    }

    pub fn is_missing(&self, chunk: &Chunk) -> bool {
        self.place(chunk).is_none()
    }

    /// Returns the number of chunks that `base` has.
    fn find_objects(
        &mut self,
        store: &ArtifactStore,
        base: &ContentDigest,
        receiver: &Receiver<'_>,
        lacking: &mut HashSet<Chunk>,
    ) -> usize {
        let Ok(table) = store.read_table(base) else { return 0 };
        let listed = match receiver.name {
            Name::Aliases => store.read_aliases(base, &receiver.owner, &table.rows).unwrap_or_default(),
            _ => ChunkList::of(&table.chunks()),
        };

        for (listed, (chunk, id)) in listed.iter().zip(&table.rows) {
            if !lacking.contains(&listed) {
                continue;
            }
            self.hold.add(*id, chunk.size_bytes);
            if store.objects().can_read(*id, chunk) {
                lacking.remove(&listed);
                self.places.insert(listed, Place::Object(*chunk, *id));
            }
        }
        table.rows.len()
    }

    /// Like [`Self::find_objects`], by the list with which `base` entered `scope`.
    fn find_ranges(
        &mut self,
        store: &ArtifactStore,
        base: &ContentDigest,
        scope: Scope,
        lacking: &mut HashSet<Chunk>,
    ) -> usize {
        let Some(list) = store.read_list(base, Some(scope)) else { return 0 };
        let is_useful = self.bases.len() < BASES_MAX && list.iter().any(|chunk| lacking.contains(&chunk));
        if is_useful
            && store.is_reusable(base)
            && let Ok(Some(source)) = store.source(base)
        {
            let mut offset = 0;
            for chunk in list.iter() {
                if lacking.remove(&chunk) {
                    self.places.insert(chunk, Place::Range { base: self.bases.len(), offset });
                }
                offset += chunk.size_bytes;
            }
            self.bases.push((*base, source));
        }
        list.len()
    }
}
