//! Cuts files into a spool, and copies as little of them as it can.

use super::holes::cut_sparse;
use super::spool::{Origin, SpoolWriter};
use super::{Descriptor, Header};
use crate::chunks::CHUNK_BYTES_MIN;
use crate::store::{Chunk, ChunkSink, Content, Entry, FolderWriter, cut};
use adapter_contract::sync::lock;
use cpi::ids::ContentDigest;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Mutex;

const HASHING_THREADS_MAX: usize = 8;
/// Space for small files is claimed in steps, because each claim may be a request to another process.
const CLAIM_STEP_BYTES: u64 = 1 << 20;

/// Records the CRC-32C of chunks that stay in their file.
#[derive(Default)]
struct InPlace(Mutex<HashMap<Chunk, u32>>);

impl ChunkSink for InPlace {
    fn put(&self, chunk: &Chunk, bytes: &[u8]) -> io::Result<()> {
        let crc = crc32c::crc32c(bytes);
        lock(&self.0).insert(*chunk, crc);
        Ok(())
    }
}

/// A part that is being cut. Discard its spool after an error.
pub(crate) struct Snapshot<'a> {
    spool: &'a SpoolWriter,
    folder: FolderWriter<'a>,
    threads: usize,
    /// The number of the last file in the spool.
    last_file: u32,
    /// The length of the small final files that were copied. `None` once the disk has had no space for one.
    packed_bytes: Option<u64>,
    pub origin: Origin,
}

impl<'a> Snapshot<'a> {
    pub fn new(spool: &'a SpoolWriter, origin: Origin) -> Self {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(HASHING_THREADS_MAX);
        Self { spool, folder: FolderWriter::new(spool, threads), threads, last_file: 0, packed_bytes: Some(0), origin }
    }

    /// Adds a folder, a link, or a file whose chunks the store has.
    pub fn add(&mut self, entry: Entry) -> io::Result<()> {
        self.folder.add(entry)
    }

    /// Adds a file whose content is in memory.
    pub fn add_bytes(&mut self, entry: Entry, mut bytes: &[u8]) -> io::Result<()> {
        self.folder.add_file(entry, &mut bytes)
    }

    /// Adds the first `length` bytes of a file that may change later. If the file system can, it clones the file.
    #[cfg(target_os = "linux")]
    pub fn add_changing(&mut self, entry: Entry, file: &File, length: u64) -> io::Result<()> {
        if length >= CHUNK_BYTES_MIN as u64
            && let Some(clone) = self.clone_file(file)?
        {
            return self.cut_in_place(entry, &clone, length);
        }
        self.add_copy(entry, file, length)
    }

    /// Like [`Self::add_changing`], and returns the chunks instead of adding an entry. Does not read holes.
    pub fn cut_changing(&mut self, path: &Path, file: &File, length: u64, is_sparse: bool) -> io::Result<Vec<Chunk>> {
        if is_sparse {
            return cut_sparse(path, file, length, self.spool, self.threads);
        }
        match self.clone_file(file)? {
            Some(clone) => self.chunks_in_place(path, &clone, length),
            None => read_whole(path, file, length, |content| cut(content, self.spool, self.threads)),
        }
    }

    /// Makes a clone the spool's next file, if the file system can.
    fn clone_file(&self, file: &File) -> io::Result<Option<File>> {
        let path = self.spool.spool.data(self.last_file + 1);
        let clone = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(rustix::fs::ioctl_ficlone(&clone, file).is_ok().then_some(clone))
    }

    /// Adds a file that stays as it is at `path`, which is absolute or in the run's folder, and has no links. A small
    /// one is copied into a pack if the disk has the space.
    pub fn add_final(&mut self, entry: Entry, file: &File, length: u64, path: &Path) -> io::Result<()> {
        if length == 0 || (length < CHUNK_BYTES_MIN as u64 && self.claim_packed(length)) {
            return self.add_copy(entry, file, length);
        }
        self.add_unpacked(entry, file, length, path)
    }

    fn claim_packed(&mut self, length: u64) -> bool {
        let total = self.packed_bytes.map(|bytes| bytes + length);
        self.packed_bytes =
            total.filter(|total| self.spool.claim_total(total.next_multiple_of(CLAIM_STEP_BYTES)).is_ok());
        self.packed_bytes.is_some()
    }

    /// Like [`Self::add_final`], and gives even a small file chunks of its own.
    pub fn add_unpacked(&mut self, entry: Entry, file: &File, length: u64, path: &Path) -> io::Result<()> {
        let target = std::path::absolute(self.origin.root.join(path))?;
        match std::os::unix::fs::symlink(target, self.spool.spool.data(self.last_file + 1)) {
            Ok(()) => self.cut_in_place(entry, file, length),
            // The path may be too long for a link.
            Err(_) => {
                let chunks = read_whole(&entry.path, file, length, |content| cut(content, self.spool, self.threads))?;
                self.add(Entry { content: Content::File(chunks), ..entry })
            }
        }
    }

    fn add_copy(&mut self, entry: Entry, file: &File, length: u64) -> io::Result<()> {
        let path = entry.path.clone();
        read_whole(&path, file, length, |content| self.folder.add_file(entry, content))
    }

    /// Adds a file that has just become the spool's next.
    fn cut_in_place(&mut self, entry: Entry, file: &File, length: u64) -> io::Result<()> {
        let chunks = self.chunks_in_place(&entry.path, file, length)?;
        self.add(Entry { content: Content::File(chunks), ..entry })
    }

    fn chunks_in_place(&mut self, path: &Path, file: &File, length: u64) -> io::Result<Vec<Chunk>> {
        let crcs = InPlace::default();
        let chunks = read_whole(path, file, length, |content| cut(content, &crcs, self.threads))?;
        self.last_file += 1;
        self.spool.add_file(self.last_file, &chunks, &lock(&crcs.0));
        Ok(chunks)
    }

    /// Returns the digest and the length of the descriptor.
    pub fn finish(self, header: Header) -> io::Result<(ContentDigest, u64)> {
        let manifest = self.folder.finish()?;
        crate::buffers::release();

        let header = Header { size_bytes: manifest.file_bytes(), ..header };
        self.spool.finish(&Descriptor { header, manifest }, &self.origin)
    }
}

/// Lets `read` read `length` bytes of a file, and fails if it has fewer.
pub(crate) fn read_whole<T>(
    path: &Path,
    file: &File,
    length: u64,
    read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut content = file.take(length);
    let result = read(&mut content)?;
    if content.limit() > 0 {
        return Err(io::Error::other(format!("{} was truncated while it was read", path.display())));
    }
    Ok(result)
}
