//! Cuts files into chunks, and builds a folder's manifest. Chunks are hashed and stored in parallel batches.

use super::{ChunkSink, Content, Entry, FolderManifest, for_each, invalid};
use crate::archive::{Attributes, HeaderLimit};
use crate::buffers;
use crate::chunks::{AVERAGE_BYTES, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, Chunk, Uncut};
use crate::tree::entry::{INHERITED, WRITER};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::OnceLock;
use tar::EntryType;

/// The most that waits to be hashed and stored.
const BATCH_BYTES_MAX: usize = 32 << 20;
/// Added to a file's size when a pack's end is chosen, so that a pack of tiny files has about 1,000.
const PACKED_FILE_COST: usize = 1 << 10;
/// The most entries that wait for their chunks.
const WAITING_MAX: usize = 32 << 10;

/// Cuts content into chunks, and passes them to a sink.
pub struct Cutter {
    uncut: Uncut,
    batch: Batch,
}

impl Cutter {
    pub fn new(threads: usize) -> Self {
        Self { uncut: Uncut::default(), batch: Batch { threads, chunks: Vec::new(), bytes: 0, stored: Vec::new() } }
    }

    /// Appends content.
    pub fn write(&mut self, bytes: &[u8], sink: &dyn ChunkSink) -> io::Result<()> {
        self.uncut.append(bytes, &mut |chunk| self.batch.queue(buffers::copy_of(chunk), sink))
    }

    /// Ends the content, and returns its chunks.
    pub fn finish(mut self, sink: &dyn ChunkSink) -> io::Result<Vec<Chunk>> {
        self.cut(0, sink)?;
        self.batch.flush(sink)?;
        Ok(self.batch.stored)
    }

    /// Reads until `length` bytes are uncut. Returns false if the content ended before.
    fn fill(&mut self, content: &mut dyn Read, length: usize) -> io::Result<bool> {
        let lacking = length - self.uncut.bytes.len();
        self.uncut.bytes.reserve(lacking);
        Ok(Read::take(content, lacking as u64).read_to_end(&mut self.uncut.bytes)? == lacking)
    }

    /// Cuts what is uncut, and the rest of `content`.
    fn cut_to_end(&mut self, content: &mut dyn Read, sink: &dyn ChunkSink) -> io::Result<()> {
        while self.fill(content, Uncut::FULL_BYTES)? {
            self.cut(CHUNK_BYTES_MAX, sink)?;
        }
        self.cut(0, sink)
    }

    fn cut(&mut self, kept: usize, sink: &dyn ChunkSink) -> io::Result<()> {
        self.uncut.cut(kept, &mut |chunk| self.batch.queue(buffers::copy_of(chunk), sink))
    }
}

/// Chunks that are hashed and stored together.
struct Batch {
    threads: usize,
    chunks: Vec<(Vec<u8>, OnceLock<Chunk>)>,
    bytes: usize,
    /// The chunks that the sink has taken, in order.
    stored: Vec<Chunk>,
}

impl Batch {
    /// The index that the next chunk gets in `stored`.
    fn next_index(&self) -> usize {
        self.stored.len() + self.chunks.len()
    }

    fn queue(&mut self, bytes: Vec<u8>, sink: &dyn ChunkSink) -> io::Result<()> {
        self.bytes += bytes.len();
        self.chunks.push((bytes, OnceLock::new()));

        let is_full = self.bytes >= BATCH_BYTES_MAX.min(self.threads.saturating_mul(CHUNK_BYTES_MAX));
        if is_full { self.flush(sink) } else { Ok(()) }
    }

    fn flush(&mut self, sink: &dyn ChunkSink) -> io::Result<()> {
        for_each(&self.chunks, self.threads, &|(bytes, chunk)| {
            sink.put(chunk.get_or_init(|| Chunk::of(bytes)), bytes)
        })?;

        for (bytes, chunk) in self.chunks.drain(..) {
            buffers::recycle(bytes);
            self.stored.extend(chunk.into_inner());
        }
        self.bytes = 0;
        Ok(())
    }
}

/// Passes the chunks of one file to `sink`, and returns them.
pub fn cut(content: &mut dyn Read, sink: &dyn ChunkSink, threads: usize) -> io::Result<Vec<Chunk>> {
    let mut cutter = Cutter::new(threads);
    cutter.cut_to_end(content, sink)?;
    cutter.finish(sink)
}

/// Where the content of a waiting entry will be.
enum Place {
    /// The entry has it already.
    Known,
    /// Indexes of the cutter's chunks.
    Chunks(Range<usize>),
    /// `pack` is an index of [`FolderWriter::packs`].
    Packed { pack: usize, offset: u32, file: Chunk },
}

/// Builds a manifest. Small files share packs, whose ends depend on their paths, so that a changed file changes only
/// its own pack. Discard the writer after an error.
pub struct FolderWriter<'a> {
    sink: &'a dyn ChunkSink,
    cutter: Cutter,
    open_pack: Vec<u8>,
    /// The index of each closed pack among the cutter's chunks.
    packs: Vec<usize>,
    waiting: VecDeque<(Entry, Place)>,
    manifest: FolderManifest,
}

impl<'a> FolderWriter<'a> {
    pub fn new(sink: &'a dyn ChunkSink, threads: usize) -> Self {
        Self {
            sink,
            cutter: Cutter::new(threads),
            open_pack: Vec::new(),
            packs: Vec::new(),
            waiting: VecDeque::new(),
            manifest: FolderManifest::default(),
        }
    }

    /// Adds a folder, a link, or a file whose chunks are stored already.
    pub fn add(&mut self, entry: Entry) -> io::Result<()> {
        self.enqueue(entry, Place::Known)
    }

    /// Adds a file with all of `content` in place of the entry's.
    pub fn add_file(&mut self, entry: Entry, content: &mut dyn Read) -> io::Result<()> {
        let first = self.cutter.batch.next_index();
        if self.cutter.fill(content, CHUNK_BYTES_MIN)? {
            self.cutter.cut_to_end(content, self.sink)?;
        }

        let place = if self.cutter.uncut.bytes.is_empty() {
            Place::Chunks(first..self.cutter.batch.next_index())
        } else {
            self.pack_buffer(&entry)?
        };
        self.enqueue(entry, place)
    }

    /// Adds the files, folders and symbolic links of a tar archive, with the marks of a gang's ranks.
    pub fn add_archive(&mut self, tar: &mut dyn Read) -> io::Result<()> {
        let limit = HeaderLimit::default();
        let mut archive = limit.archive(&mut *tar);
        for item in archive.entries()? {
            let mut item = item?;
            limit.allow_content(&item);

            let header = item.header();
            let kind = header.entry_type();
            let user = header.username().ok().flatten();
            let entry = Entry {
                writer: user.and_then(|name| name.strip_prefix(WRITER)?.parse().ok()),
                is_inherited: header.groupname_bytes() == Some(INHERITED.as_bytes()),
                attributes: Attributes::of_header(header),
                ..Entry::new(item.path()?.into_owned(), header.mode()?, header.mtime().unwrap_or(0), Content::Folder)
            };

            match kind {
                EntryType::Directory => self.add(entry)?,
                EntryType::Symlink => {
                    let target = item.link_name()?.unwrap_or_default().into_owned();
                    self.add(Entry { content: Content::Link(target), ..entry })?;
                }
                EntryType::Regular => {
                    let size_bytes = item.size();
                    let mut content = item.by_ref().take(size_bytes);
                    self.add_file(entry, &mut content)?;
                    if content.limit() > 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                _ => return Err(invalid(format!("{:?} is no file, folder or link", entry.path))),
            }
        }

        // The writer of a pipe would fail if the last blocks were not read.
        io::copy(tar, &mut io::sink()).map(drop)
    }

    pub fn finish(mut self) -> io::Result<FolderManifest> {
        self.close_pack()?;
        self.flush()?;
        Ok(self.manifest)
    }

    /// Moves the small file in the cutter's buffer to the open pack.
    fn pack_buffer(&mut self, entry: &Entry) -> io::Result<Place> {
        let length = self.cutter.uncut.bytes.len();
        if self.open_pack.len() + length > CHUNK_BYTES_MAX {
            self.close_pack()?;
        }

        let file = Chunk::of(&self.cutter.uncut.bytes);
        let place = Place::Packed { pack: self.packs.len(), offset: self.open_pack.len() as u32, file };
        self.open_pack.append(&mut self.cutter.uncut.bytes);

        let [a, b, c, d, ..] = Chunk::of(entry.name()).digest.0;
        if (u32::from_be_bytes([a, b, c, d]) as usize) % AVERAGE_BYTES < length + PACKED_FILE_COST {
            self.close_pack()?;
        }
        Ok(place)
    }

    fn close_pack(&mut self) -> io::Result<()> {
        if self.open_pack.is_empty() {
            return Ok(());
        }
        self.packs.push(self.cutter.batch.next_index());
        let pack = buffers::copy_of(&self.open_pack);
        self.open_pack.clear();
        self.cutter.batch.queue(pack, self.sink)
    }

    fn enqueue(&mut self, entry: Entry, place: Place) -> io::Result<()> {
        self.waiting.push_back((entry, place));
        if self.waiting.len() >= WAITING_MAX {
            self.flush()?;
            // The open pack holds back all entries after its first file.
            if self.waiting.len() >= WAITING_MAX / 2 {
                self.close_pack()?;
            }
        }
        Ok(())
    }

    /// Stores the batch, and moves the entries before the open pack to the manifest.
    fn flush(&mut self) -> io::Result<()> {
        self.cutter.batch.flush(self.sink)?;
        let stored = &self.cutter.batch.stored;

        while let Some((entry, place)) = self.waiting.front_mut() {
            match place {
                Place::Known => {}
                Place::Chunks(range) => entry.content = Content::File(stored[range.clone()].to_vec()),
                Place::Packed { pack, offset, file } => {
                    let Some(index) = self.packs.get(*pack) else { break };
                    entry.content = Content::Packed { pack: stored[*index], offset: *offset, file: *file };
                }
            }
            self.manifest.push(entry)?;
            self.waiting.pop_front();
        }
        Ok(())
    }
}
