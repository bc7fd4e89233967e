//! Cuts a checkpoint folder into a spool. What the last delivered checkpoint has is not copied, and its unchanged large
//! files are not even read.

use super::outputs::{AddOutputs, SAVED_OUTPUTS, SavedBefore, Sink};
use super::tree::{Entry, Listing};
use super::unfinished::UNFINISHED;
use super::{Checkpoints, State};
use crate::chunks::CHUNK_BYTES_MIN;
use crate::delivery::Header;
use crate::delivery::snapshot::Snapshot;
use crate::delivery::spool::{Origin, Spool, SpoolWriter};
use crate::space::Ledger;
use crate::store::{self, Chunk, Content};
use adapter_contract::chunks::{Part, PartName};
use cpi::ids::ContentDigest;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The large files of the last checkpoint that the store has.
#[derive(Default)]
struct Base {
    files: HashMap<PathBuf, Vec<Chunk>>,
    versions: HashSet<ContentDigest>,
    outputs: HashMap<PathBuf, Content>,
}

impl Base {
    fn read(store: &Path) -> Option<Self> {
        let spool = Spool::base(store)?;
        let mut files = HashMap::new();
        let mut outputs = HashMap::new();
        for entry in spool.descriptor().ok()?.manifest.entries() {
            if entry.path.starts_with(SAVED_OUTPUTS) && entry.content.parts().is_some() {
                outputs.insert(entry.path.clone(), entry.content.clone());
            }
            if let Content::File(chunks) = entry.content {
                files.insert(entry.path.strip_prefix(UNFINISHED).unwrap_or(&entry.path).to_owned(), chunks);
            }
        }
        Some(Self { files, outputs, versions: spool.origin().map(|origin| origin.versions).unwrap_or_default() })
    }
}

/// Identifies a large file that is at rest. Writes through a memory map may not show in the time of a recent one.
fn version_of(entry: &Entry) -> Option<ContentDigest> {
    let is_at_rest = entry.size >= CHUNK_BYTES_MIN as u64 && entry.writer.is_none() && entry.is_idle();
    is_at_rest.then(|| ContentDigest::of(&entry.version()))
}

impl Checkpoints {
    pub(super) fn spool(&self, sequence: u64) -> Spool {
        Spool::of(&self.store, PartName::Checkpoint(sequence))
    }

    /// The ranks that alone were given some of the restored files.
    pub(super) fn shard_holders(&self) -> BTreeSet<u32> {
        Header::read(&self.spool(0).descriptor_path()).ok().flatten().unwrap_or_default().shard_holders
    }

    /// Writes the spool of the next checkpoint. Returns the digest and the length of its descriptor.
    pub(super) fn cut(
        &self,
        listing: &Listing,
        state: &State,
        add_outputs: AddOutputs<'_>,
    ) -> io::Result<(ContentDigest, u64)> {
        let sequence = state.next_sequence();
        let rank = self.rank.map_or(0, |rank| rank.number);
        let header = Header {
            parts: vec![Part { rank, name: PartName::Checkpoint(sequence) }],
            saves: state.saves_with(listing),
            shard_holders: self.shard_holders(),
            deleted_steps: self.deleted_steps.clone(),
            ..Header::default()
        };

        let mut own_shards = HashSet::new();
        if header.shard_holders.contains(&rank) {
            let restored = self.spool(0).descriptor()?.manifest;
            own_shards.extend(restored.entries().filter(|entry| entry.writer.is_some()).map(|entry| entry.path));
        }

        let mut base = Base::read(&self.store).unwrap_or_default();
        let stored = base.files.values().flatten().copied().collect();
        let spool = SpoolWriter::create(&self.spool(sequence), stored, Ledger::of(&self.store).reserve(0)?)?;
        let mut snapshot = Snapshot::new(&spool, self.origin(listing, state));
        let linked = listing.linked_inodes();
        let mut chunks_by_inode = HashMap::<(u64, u64), Vec<Chunk>>::new();
        for listed in &listing.entries {
            let path = &listed.path;
            let stored_path = if listed.is_set_aside { Path::new(UNFINISHED).join(path) } else { path.clone() };
            let mut entry = store::Entry::new(stored_path, listed.mode, listed.mtime, Content::Folder);
            let attributes = listed.attributes(&linked);
            entry.attributes = Some(attributes);
            entry.is_inherited = self.rank.is_some_and(|rank| !rank.has_written(listed.changed));
            entry.writer = (entry.is_inherited && own_shards.contains(path)).then_some(rank);
            if entry.is_inherited && rank > 0 && entry.writer.is_none() {
                continue;
            }

            if listed.is_folder() {
                snapshot.add(entry)?;
            } else if listed.kind.is_file() {
                let version = version_of(listed);
                snapshot.origin.versions.extend(version);
                let is_unchanged = version.is_some_and(|version| base.versions.contains(&version));
                let mut chunks = base.files.remove(path).filter(|_| is_unchanged);

                // Neither a hole nor a further name is read.
                if listed.size >= CHUNK_BYTES_MIN as u64 && (attributes.is_linked || attributes.is_sparse) {
                    let file = (listed.inode, listed.size);
                    let earlier = chunks_by_inode.get(&file).filter(|_| attributes.is_linked).cloned();
                    let own = match earlier.or(chunks) {
                        Some(known) => known,
                        None => snapshot.cut_changing(path, &listing.open(path)?, listed.size, attributes.is_sparse)?,
                    };
                    chunks_by_inode.insert(file, own.clone());
                    chunks = Some(own);
                }

                match chunks {
                    Some(chunks) => snapshot.add(store::Entry { content: Content::File(chunks), ..entry })?,
                    None => snapshot.add_changing(entry, &listing.open(path)?, listed.size)?,
                }
            } else if let Some(target) = listing.link_target(path, &self.inside)? {
                snapshot.add(store::Entry { content: Content::Link(target), ..entry })?;
            }
        }

        let before = SavedBefore { files: base.outputs, versions: base.versions };
        add_outputs(&mut Sink::Chunks(&mut snapshot, &before))?;
        snapshot.finish(header)
    }

    /// A checkpoint dates from its last file other than a log, or else from the start of the command.
    fn origin(&self, listing: &Listing, state: &State) -> Origin {
        let files = listing.entries.iter().filter(|entry| entry.kind.is_file() && listing.is_progress(entry));
        let newest = files.map(|entry| entry.changed).max();
        let now = SystemTime::now();
        Origin {
            root: self.root.clone(),
            folder: self.path.clone(),
            written: newest.max(state.began).unwrap_or(now).min(now),
            versions: HashSet::new(),
        }
    }
}
