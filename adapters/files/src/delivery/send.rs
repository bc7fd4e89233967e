//! Sends the chunks of a part that the store lacks, and frees its spool.

use super::link::{Request, StoreClient};
use super::spool::{Location, Origin, Spool};
use super::{BATCH_CHUNKS, DELETED_STEPS, invalid};
use crate::archive::tree::Folder;
use crate::buffers;
use crate::checkpoint::place_of;
use crate::store::{Chunk, Content, FolderManifest, decode_chunks, encode_chunks};
use adapter_contract::chunks::{Part, PartName, StoreLink};
use adapter_contract::vault::replace_file;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// The chunks in one request, which are about 64 GiB.
const PAGE_CHUNKS: usize = 64 << 10;

/// Sends a part whose spool is in the folder `store`. When this returns, the region's store has it durably.
pub fn send(store: &Path, part: Part, link: &dyn StoreLink) -> io::Result<()> {
    let spool = Spool::of(store, part.name);
    let index = spool.open_index().map_err(|error| io::Error::new(error.kind(), format!("the snapshot: {error}")))?;
    // Without locks, as on some shared file systems, a newer snapshot may end this transfer.
    let _ = index.lock();

    let sender = Sender {
        store,
        client: StoreClient::new(link),
        manifest: spool.descriptor()?.manifest,
        origin: spool.origin()?,
        spooled: spool.locations()?,
        originals: OnceLock::new(),
        spool,
    };
    let sent = sender.send_all(part);
    buffers::release();
    sent?;

    sender.spool.mark_delivered()?;
    if let PartName::Checkpoint(sequence) = part.name {
        Spool::remove_before(store, sequence);
    }
    Ok(())
}

/// For each chunk, the file that it was cut from and its offset.
type Originals = HashMap<Chunk, (Arc<Path>, u64)>;

struct Sender<'a> {
    store: &'a Path,
    client: StoreClient<'a>,
    spool: Spool,
    manifest: FolderManifest,
    origin: Origin,
    spooled: HashMap<Chunk, Location>,
    originals: OnceLock<Originals>,
}

impl Sender<'_> {
    fn send_all(&self, part: Part) -> io::Result<()> {
        let chunks = self.manifest.chunks();
        let mut pages: Vec<&[Chunk]> = chunks.chunks(PAGE_CHUNKS).collect();
        if pages.is_empty() {
            pages.push(&[]);
        }

        // Nothing moves before the store has space for everything.
        let mut missing = Vec::new();
        for (page, chunks) in pages.iter().enumerate() {
            let response = self.client.call(&Request::Offer { part, page }, encode_chunks(chunks))?;
            missing.push(decode_chunks(&response.body)?);
        }

        for (page, chunks) in pages.iter().enumerate() {
            for batch in missing[page].chunks(BATCH_CHUNKS) {
                self.client.upload_batch(batch, &|chunk| self.read(chunk))?;
            }

            let age_ms = self.origin.written.elapsed().unwrap_or_default().as_millis() as u64;
            let keep = Request::Keep { part, page, pages: pages.len(), age_ms };
            let response = self.client.call(&keep, encode_chunks(chunks))?;

            if part.rank > 0 && !response.deleted_steps.is_empty() {
                // After a failure, the next checkpoint names them again.
                let _ = replace_file(&self.store.join(DELETED_STEPS), &serde_json::to_vec(&response.deleted_steps)?);
            }
        }
        Ok(())
    }

    fn read(&self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        self.read_spooled(chunk).or_else(|| self.read_original(chunk)).ok_or_else(|| {
            Spool::forget_base(self.store);
            invalid(format!("neither the store nor this server has chunk {} intact", chunk.digest))
        })
    }

    fn read_spooled(&self, chunk: &Chunk) -> Option<Vec<u8>> {
        let location = self.spooled.get(chunk)?;
        let file = File::open(self.spool.data(location.file)).ok()?;
        read_at(&file, location.offset, chunk).filter(|bytes| crc32c::crc32c(bytes) == location.crc)
    }

    /// The store may have lost a chunk that the snapshot left out as unchanged.
    fn read_original(&self, chunk: &Chunk) -> Option<Vec<u8>> {
        let (path, offset) = self.originals.get_or_init(|| self.find_originals()).get(chunk)?;
        let folder = Folder::root(&self.origin.root).ok()?.folder(path.parent()?).ok()?;
        read_verified(&folder.open(path.file_name()?).ok()?.0, *offset, chunk)
    }

    fn find_originals(&self) -> Originals {
        let mut originals = Originals::new();
        for entry in self.manifest.entries() {
            let Content::File(chunks) = entry.content else { continue };
            let output = place_of(&entry.path).map(Arc::from);
            let path: Arc<Path> = output.unwrap_or_else(|| self.origin.folder.join(&entry.path).into());

            let mut offset = 0;
            for chunk in chunks {
                originals.insert(chunk, (Arc::clone(&path), offset));
                offset += chunk.size_bytes;
            }
        }
        originals
    }
}

/// The chunk's content, if the file has it at `offset`.
pub(super) fn read_verified(file: &File, offset: u64, chunk: &Chunk) -> Option<Vec<u8>> {
    read_at(file, offset, chunk).filter(|bytes| chunk.verify(bytes).is_ok())
}

fn read_at(file: &File, offset: u64, chunk: &Chunk) -> Option<Vec<u8>> {
    let mut bytes = buffers::zeroed(chunk.size_bytes as usize);
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}
