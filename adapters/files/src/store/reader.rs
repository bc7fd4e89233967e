//! Generates a folder's tar stream from its manifest, while threads fetch the chunks that come next.

use super::{ChunkSource, Content, Entry, FolderManifest, invalid};
use crate::chunks::Chunk;
use crate::tree::entry::BLOCK_BYTES;
use std::collections::VecDeque;
use std::io::{self, Cursor, Read};
use std::sync::mpsc::{Receiver, sync_channel};

/// The packs that are kept for later files.
const PACKS_KEPT: usize = 16;

/// Calls `read` with the tar stream. With `threads` above 1, that many chunks are fetched at a time.
pub fn read_archive<T>(
    manifest: &FolderManifest,
    source: &dyn ChunkSource,
    threads: usize,
    read: impl FnOnce(&mut dyn Read) -> T,
) -> T {
    let order = fetch_order(manifest);
    let threads = threads.min(order.len()).max(1);

    std::thread::scope(|scope| {
        let mut lanes = Vec::new();
        for lane in 0..threads {
            let (sender, receiver) = sync_channel(1);
            let chunks = order.iter().skip(lane).step_by(threads);
            let fetch = move || {
                for chunk in chunks {
                    if sender.send(source.get(chunk)).is_err() {
                        break;
                    }
                }
            };
            let is_started = threads > 1 && std::thread::Builder::new().spawn_scoped(scope, fetch).is_ok();
            lanes.push(is_started.then_some(receiver));
        }

        // Dropping the stream ends the threads.
        let mut stream = TarStream {
            source,
            lanes,
            fetched: 0,
            packs: Packs::default(),
            entries: Box::new(manifest.entries()),
            chunks: VecDeque::new(),
            padding: 0,
            left_bytes: manifest.archive_bytes(),
            piece: Cursor::default(),
            has_failed: false,
        };
        read(&mut stream)
    })
}

/// The chunks in the order in which [`TarStream`] asks for them.
fn fetch_order(manifest: &FolderManifest) -> Vec<Chunk> {
    let mut order = Vec::new();
    let mut packs = Packs::default();
    for entry in manifest.entries() {
        match entry.content {
            Content::File(chunks) => order.extend(chunks),
            Content::Packed { pack, .. } if packs.get(&pack).is_none() => {
                packs.insert(pack, Vec::new());
                order.push(pack);
            }
            _ => {}
        }
    }
    order
}

/// The latest packs, newest first.
#[derive(Default)]
struct Packs(VecDeque<(Chunk, Vec<u8>)>);

impl Packs {
    fn get(&self, pack: &Chunk) -> Option<&[u8]> {
        self.0.iter().find(|(kept, _)| kept == pack).map(|(_, bytes)| bytes.as_slice())
    }

    fn insert(&mut self, pack: Chunk, bytes: Vec<u8>) {
        self.0.push_front((pack, bytes));
        self.0.truncate(PACKS_KEPT);
    }
}

/// The chunks of one thread, or `None` if the reader fetches them itself.
type Lane = Option<Receiver<io::Result<Vec<u8>>>>;

struct TarStream<'a> {
    source: &'a dyn ChunkSource,
    /// They take turns.
    lanes: Vec<Lane>,
    fetched: usize,
    packs: Packs,
    entries: Box<dyn Iterator<Item = Entry> + 'a>,
    /// What is left of the current entry.
    chunks: VecDeque<Chunk>,
    padding: u64,
    left_bytes: u64,
    piece: Cursor<Vec<u8>>,
    has_failed: bool,
}

impl TarStream<'_> {
    fn fetch(&mut self, chunk: &Chunk) -> io::Result<Vec<u8>> {
        let bytes = match &self.lanes[self.fetched % self.lanes.len()] {
            Some(lane) => lane.recv().map_err(io::Error::other)??,
            None => self.source.get(chunk)?,
        };
        self.fetched += 1;

        if bytes.len() as u64 != chunk.size_bytes {
            return Err(invalid(format!("chunk {} has the wrong length", chunk.digest)));
        }
        Ok(bytes)
    }

    /// Empty only at the end.
    fn next_piece(&mut self) -> io::Result<Vec<u8>> {
        if let Some(chunk) = self.chunks.pop_front() {
            return self.fetch(&chunk);
        }
        let Some(entry) = self.entries.next() else { return Ok(vec![0; self.left_bytes as usize]) };

        let mut piece = vec![0; self.padding as usize];
        piece.extend(entry.tar_header());
        let size_bytes = entry.content.size_bytes();
        self.padding = size_bytes.next_multiple_of(BLOCK_BYTES) - size_bytes;

        match entry.content {
            Content::Folder | Content::Link(_) => {}
            Content::File(chunks) => self.chunks = chunks.into(),
            Content::Packed { pack, offset, .. } => {
                if self.packs.get(&pack).is_none() {
                    let bytes = self.fetch(&pack)?;
                    self.packs.insert(pack, bytes);
                }
                let bytes = self.packs.get(&pack).expect("the pack was just fetched");
                piece.extend_from_slice(&bytes[offset as usize..][..size_bytes as usize]);
            }
        }
        Ok(piece)
    }
}

impl Read for TarStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A caller that reads again after an error must not get a stream with a gap.
        if self.has_failed {
            return Err(io::Error::other("an earlier chunk of the folder could not be read"));
        }
        if self.piece.position() == self.piece.get_ref().len() as u64 {
            let piece = self.next_piece().inspect_err(|_| self.has_failed = true)?;
            self.left_bytes -= piece.len() as u64;
            self.piece = Cursor::new(piece);
        }
        self.piece.read(buffer)
    }
}
