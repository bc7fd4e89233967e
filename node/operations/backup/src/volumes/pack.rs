//! Reads a volume into a backup, while runs may be changing it.

use super::*;
use crate::archive::VOLUMES;
use crate::output::{Item, Output};
use adapter_files::chunks::{CHUNK_BYTES_MAX, CHUNK_BYTES_MIN};
use adapter_files::store::OBJECT_OVERHEAD_BYTES;
use fastcdc::v2020::FastCDC;
use rustix::fs::{Dir, Mode, SeekFrom, openat, readlinkat, seek};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::{File, Metadata};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

/// A file that is changed while it is read is read again, up to this many times in all.
const READS_MAX: u32 = 3;
/// A larger file is read once, because each attempt takes room in the backup.
const REREAD_BYTES_MAX: u64 = 64 << 20;
/// With more files of several names than this, further ones are stored once for each name.
const LINKED_FILES_MAX: usize = 4 << 20;
/// What the backend keeps beside a volume's files, and creates again.
const SPARE_INODES: &[u8] = b"spare-inodes";

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Adds a volume, and lists it among the contents unless the room ran out.
pub(crate) fn pack(data_dir: &Path, id: TaskId, output: &mut Output<'_>) -> Result<(), BackupError> {
    let path = folder_of(data_dir, id);
    let folder = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        folder => folder.map_err(at(&path))?,
    };
    let metadata = folder.metadata().map_err(at(&path))?;

    let keys = Keys::load(data_dir).map_err(at(data_dir))?;
    let stream = Stream { id, keys, output, buffer: Vec::new(), chunks: 0, is_full: false };
    let mut packer =
        Packer { stream, device: metadata.dev(), linked: BTreeSet::new(), skipped: 0, cause: None, torn: 0 };

    // The folder's own time changes with each count of the volume.
    let header = Header { modified_s: 0, modified_ns: 0, ..header_of(id.to_string().as_bytes(), &metadata) };
    packer.folder(&folder, &header, 0)?;
    packer.stream.cut(0)?;

    let Packer { stream, skipped, cause, torn, .. } = packer;
    if let Some(cause) = cause {
        stream.output.warn(format!("{skipped} files or folders of volume {id} cannot be read: {cause}"));
    }
    if torn > 0 {
        stream.output.warn(format!("{torn} files of volume {id} were rewritten while they were read"));
    }
    if !stream.is_full && is_volume(&path) {
        stream.output.contents.volumes.insert(id);
    }
    Ok(())
}

fn header_of(name: &[u8], metadata: &Metadata) -> Header {
    Header {
        mode: metadata.mode() & 0o7777,
        modified_s: metadata.mtime(),
        modified_ns: metadata.mtime_nsec() as u32,
        inode: 0,
        name: name.to_vec(),
        target: Vec::new(),
    }
}

fn unreadable(error: impl Into<io::Error>) -> BackupError {
    BackupError::Unreadable(error.into())
}

/// Cuts frames into chunks, and writes those.
struct Stream<'a, 'b> {
    id: TaskId,
    keys: Keys,
    output: &'a mut Output<'b>,
    buffer: Vec<u8>,
    chunks: u64,
    /// Whether a chunk has found no room. Later ones would be useless.
    is_full: bool,
}

impl Stream<'_, '_> {
    fn frame(&mut self, kind: u8, parts: &[&[u8]]) -> Result<(), BackupError> {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        self.buffer.push(kind);
        self.buffer.extend_from_slice(&(length as u32).to_be_bytes());
        parts.iter().for_each(|part| self.buffer.extend_from_slice(part));

        if self.buffer.len() >= 3 * CHUNK_BYTES_MAX { self.cut(CHUNK_BYTES_MAX) } else { Ok(()) }
    }

    /// Writes chunks until at most `kept` bytes are left.
    fn cut(&mut self, kept: usize) -> Result<(), BackupError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let cutter = FastCDC::new(&buffer, CHUNK_BYTES_MIN, BLOCK_BYTES, CHUNK_BYTES_MAX);

        let mut start = 0;
        while buffer.len() - start > kept {
            let (_, end) = cutter.cut(start, buffer.len() - start);
            self.is_full = self.is_full || !self.write_chunk(&buffer[start..end])?;
            start = end;
        }

        buffer.drain(..start);
        self.buffer = buffer;
        Ok(())
    }

    fn write_chunk(&mut self, chunk: &[u8]) -> Result<bool, BackupError> {
        let name = Path::new(VOLUMES).join(self.id.to_string()).join(self.chunks.to_string());
        self.chunks += 1;

        let item =
            Item { name: &name, key: self.keys.name_of(chunk), size: chunk.len() as u64 + OBJECT_OVERHEAD_BYTES };
        if self.output.reuse(&item)? {
            return Ok(true);
        }
        let object = self.keys.cipher.encrypt(chunk).map_err(BackupError::Write)?;
        self.output.add(&item, object.as_slice())
    }
}

struct Packer<'a, 'b> {
    stream: Stream<'a, 'b>,
    device: u64,
    /// The files of several names that the stream has.
    linked: BTreeSet<u128>,
    /// How many entries could not be read, and why the first could not.
    skipped: u64,
    cause: Option<io::Error>,
    /// How many files may be a mix of two versions.
    torn: u64,
}

impl Packer<'_, '_> {
    fn folder(&mut self, folder: &File, header: &Header, depth: usize) -> Result<(), BackupError> {
        if depth >= DEPTH_MAX {
            return Err(unreadable(io::Error::other(format!("folders are nested more than {DEPTH_MAX} deep"))));
        }

        let mut names = BTreeSet::new();
        for entry in Dir::read_from(folder).map_err(unreadable)? {
            names.insert(entry.map_err(unreadable)?.file_name().to_bytes().to_vec());
        }
        names.retain(|name| match name.as_slice() {
            b"." | b".." => false,
            name => depth > 0 || (name != SPARE_INODES && !name.starts_with(b".")),
        });

        self.stream.frame(FOLDER, &[&header.encode()])?;
        for name in names {
            match self.entry(folder, &name, depth) {
                Err(BackupError::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Err(BackupError::Unreadable(error)) => {
                    self.skipped += 1;
                    self.cause.get_or_insert(error);
                }
                result => result?,
            }
            if self.stream.is_full {
                break;
            }
        }
        self.stream.frame(FOLDER_END, &[])
    }

    /// Leaves out sockets, pipes and devices.
    fn entry(&mut self, parent: &File, name: &[u8], depth: usize) -> Result<(), BackupError> {
        let open = |flags| openat(parent, name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let place = File::from(open(OFlags::PATH).map_err(unreadable)?);
        let metadata = place.metadata().map_err(unreadable)?;
        let header = header_of(name, &metadata);

        if metadata.is_symlink() {
            let target = readlinkat(&place, "", Vec::new()).map_err(unreadable)?.into_bytes();
            self.stream.frame(SYMLINK, &[&Header { target, ..header }.encode()])
        } else if metadata.is_dir() {
            let folder = File::from(openat(&place, ".", OPEN_FOLDER, Mode::empty()).map_err(unreadable)?);
            drop(place);
            self.folder(&folder, &header, depth + 1)
        } else if metadata.is_file() {
            // It may have been replaced by a pipe since.
            let file = File::from(open(OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY).map_err(unreadable)?);
            self.file(&file, name)
        } else {
            Ok(())
        }
    }

    fn file(&mut self, file: &File, name: &[u8]) -> Result<(), BackupError> {
        for read in 1..=READS_MAX {
            let metadata = file.metadata().map_err(unreadable)?;
            if !metadata.is_file() {
                break;
            }

            let header = Header { inode: self.inode_of(&metadata), ..header_of(name, &metadata) };
            if self.linked.contains(&header.inode) {
                return self.stream.frame(HARD_LINK, &[&header.encode()]);
            }

            self.stream.frame(FILE, &[&header.encode()])?;
            let size = match self.data(file, metadata.len()) {
                Err(error @ BackupError::Unreadable(_)) => return self.stream.frame(FILE_DROP, &[]).and(Err(error)),
                size => size?,
            };

            let now = file.metadata().unwrap_or_else(|_| metadata.clone());
            let has_changed = now.len() != metadata.len() || now.modified().ok() != metadata.modified().ok();
            if has_changed && read < READS_MAX && metadata.len() <= REREAD_BYTES_MAX {
                self.stream.frame(FILE_DROP, &[])?;
                continue;
            }

            // Of a file that grows, such as a log, the backup has a beginning.
            self.torn += u64::from(has_changed && now.len() <= metadata.len());

            if header.inode != 0 {
                self.linked.insert(header.inode);
            }
            return self.stream.frame(FILE_END, &[&size.to_be_bytes()]);
        }
        Ok(())
    }

    /// The time of the last change is part of it, because a deleted file's number may be reused during the backup.
    fn inode_of(&self, metadata: &Metadata) -> u128 {
        let changed = (metadata.ctime() as u64) << 30 | metadata.ctime_nsec() as u64;
        let inode = u128::from(metadata.ino()) << 64 | u128::from(changed);

        let has_room = self.linked.len() < LINKED_FILES_MAX || self.linked.contains(&inode);
        if metadata.nlink() > 1 && metadata.dev() == self.device && has_room { inode } else { 0 }
    }

    /// Adds up to `size` bytes, and returns how far the file reaches.
    fn data(&mut self, file: &File, size: u64) -> Result<u64, BackupError> {
        let mut block = vec![0; size.min(BLOCK_BYTES as u64) as usize];
        let mut offset = 0;

        while offset < size && !self.stream.is_full {
            offset = match seek(file, SeekFrom::Data(offset)) {
                Ok(next) => next.min(size),
                Err(Errno::NXIO) => return Ok(file.metadata().map_err(unreadable)?.len().clamp(offset, size)),
                Err(_) => offset,
            };

            let wanted = (size - offset).min(block.len() as u64) as usize;
            let length = file.read_at(&mut block[..wanted], offset).map_err(unreadable)?;
            if length == 0 {
                break;
            }

            if block[..length] != ZEROS[..length] {
                self.stream.frame(DATA, &[&offset.to_be_bytes(), &block[..length]])?;
            }
            offset += length as u64;
        }
        Ok(offset)
    }
}
