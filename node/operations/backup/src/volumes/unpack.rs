//! Rebuilds volumes from their chunks, in a staging folder on the volumes' disk.

use super::*;
use adapter_files::shared::remove_tree;
use rustix::fs::{AtFlags, Gid, Mode, Timespec, Timestamps, Uid};
use rustix::fs::{chownat, fchmod, futimens, linkat, mkdirat, openat, symlinkat, unlinkat, utimensat};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};

const STAGING: &str = "restore.partial";
/// In the staging folder: one more name for each file that has several, to link to.
const LINKS: &str = "links";

/// The user and group that get the files.
type Owner = Option<(u32, u32)>;

/// Receives the chunks of all volumes, in order.
pub(crate) struct VolumeUnpacker {
    /// The data folder that gets them. Without one, they are only read.
    data_dir: Option<PathBuf>,
    owner: Owner,
    current: Option<Volume>,
    /// Whether the end of each volume was reached.
    is_whole: BTreeMap<TaskId, bool>,
    /// Those that are still on the disk, and so newer than the backup.
    pub kept: BTreeSet<TaskId>,
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its frames are out of order or malformed")
}

fn parse_name(name: &Path) -> Result<(TaskId, u64), BackupError> {
    let parse = || {
        let (id, number) = name.to_str()?.split_once('/')?;
        Some((id.parse().ok()?, number.parse().ok()?))
    };
    parse().ok_or_else(|| BackupError::Damaged(format!("it has the unexpected entry {name:?}")))
}

fn remove(path: &Path) -> Result<(), BackupError> {
    if path.symlink_metadata().is_ok() { remove_tree(path).map_err(at(path)) } else { Ok(()) }
}

impl VolumeUnpacker {
    /// Removes what an interrupted restore has left.
    pub fn new(data_dir: Option<&Path>, owner: Owner) -> Result<Self, BackupError> {
        let data_dir = data_dir.map(Path::to_owned);
        let unpacker = Self { data_dir, owner, current: None, is_whole: BTreeMap::new(), kept: BTreeSet::new() };
        unpacker.discard().map(|()| unpacker)
    }

    fn staging(&self) -> Option<PathBuf> {
        Some(self.data_dir.as_ref()?.join(VOLUMES_FOLDER).join(STAGING))
    }

    /// Removes the staging folder.
    pub fn discard(&self) -> Result<(), BackupError> {
        self.staging().map_or(Ok(()), |staging| remove(&staging))
    }

    /// Whether the chunk `name` is to be passed to [`Self::add`]. After one that was not, the rest of a volume is useless.
    pub fn wants(&mut self, name: &Path) -> Result<bool, BackupError> {
        let (id, number) = parse_name(name)?;
        if self.data_dir.as_ref().is_some_and(|data_dir| is_volume(&folder_of(data_dir, id))) {
            self.kept.insert(id);
            return Ok(false);
        }

        let continues = self.current.as_ref().is_some_and(|volume| volume.id == id && volume.chunks == number);
        Ok(continues || (number == 0 && !self.is_whole.contains_key(&id)))
    }

    /// `unpacked` is the backup's data folder, which has the key.
    pub fn add(&mut self, name: &Path, object: Vec<u8>, unpacked: &Path) -> Result<(), BackupError> {
        let (id, _) = parse_name(name)?;
        let failed = |source| BackupError::Volume { id, source };

        let mut volume = match self.current.take().filter(|volume| volume.id == id) {
            Some(volume) => volume,
            None => self.begin(id, unpacked).map_err(failed)?,
        };
        self.is_whole.insert(id, false);
        volume.add(object).map_err(failed)?;

        if volume.depth == 0 {
            self.is_whole.insert(id, true);
        } else {
            self.current = Some(volume);
        }
        Ok(())
    }

    fn begin(&self, id: TaskId, unpacked: &Path) -> io::Result<Volume> {
        let builder = self.staging().map(|staging| Builder::new(&staging, self.owner)).transpose()?;
        Ok(Volume { id, keys: Keys::load(unpacked)?, chunks: 0, buffer: Vec::new(), depth: 0, builder })
    }

    /// The volumes that were read to their end.
    pub fn whole(&self) -> BTreeSet<TaskId> {
        self.is_whole.iter().filter(|(_, is_whole)| **is_whole).map(|(id, _)| *id).collect()
    }

    /// Moves the volumes into place, durably. What could be read of others stays beside them, as `ID.incomplete`.
    pub fn install(&self) -> Result<(), BackupError> {
        let Some(staging) = self.staging().filter(|staging| staging.exists()) else { return Ok(()) };
        let volumes = staging.parent().unwrap_or(&staging);
        let sync = || nix::unistd::syncfs(File::open(volumes)?).map_err(io::Error::from);

        if let Some((user, group)) = self.owner {
            for folder in volumes.ancestors().take(2) {
                std::os::unix::fs::chown(folder, Some(user), Some(group)).map_err(at(folder))?;
            }
        }
        sync().map_err(at(volumes))?;

        for (id, is_whole) in &self.is_whole {
            let staged = staging.join(id.to_string());
            let is_usable = *is_whole && is_volume(&staged);
            let target = volumes.join(if is_usable { id.to_string() } else { format!("{id}.incomplete") });

            if target.exists() {
                let aside = target.with_extension(format!("before-{}", node_api::time::now_ms()));
                std::fs::rename(&target, aside).map_err(at(&target))?;
            }
            if staged.exists() {
                std::fs::rename(&staged, &target).map_err(at(&target))?;
            }
        }

        self.discard()?;
        sync().map_err(at(volumes))
    }
}

/// Splits one volume's chunks into frames.
struct Volume {
    id: TaskId,
    keys: Keys,
    chunks: u64,
    buffer: Vec<u8>,
    /// The number of folders that have begun and not ended.
    depth: usize,
    builder: Option<Builder>,
}

impl Volume {
    fn add(&mut self, object: Vec<u8>) -> io::Result<()> {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.extend_from_slice(&self.keys.cipher.decrypt(object)?);
        self.chunks += 1;

        let mut rest = buffer.as_slice();
        while let Some(([kind, length @ ..], body)) = rest.split_first_chunk::<FRAME_HEAD_BYTES>() {
            let length = u32::from_be_bytes(*length) as usize;
            if length > 2 * BLOCK_BYTES {
                return Err(damaged());
            }

            let Some((body, later)) = body.split_at_checked(length) else { break };
            self.frame(*kind, body)?;
            rest = later;
        }

        self.buffer = rest.to_vec();
        Ok(())
    }

    fn frame(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        let is_own_folder =
            || kind == FOLDER && Header::decode(body).is_some_and(|it| it.name() == &*self.id.to_string());
        if (self.depth == 0 && !is_own_folder()) || self.depth > DEPTH_MAX {
            return Err(damaged());
        }

        match kind {
            FOLDER => self.depth += 1,
            FOLDER_END => self.depth -= 1,
            _ => {}
        }
        self.builder.as_mut().map_or(Ok(()), |builder| builder.apply(kind, body))
    }
}

/// Creates what the frames describe. It opens only what it has just created.
struct Builder {
    staging: File,
    links: File,
    owner: Owner,
    folders: Vec<(File, Header)>,
    file: Option<(File, Header)>,
}

fn times_of(header: &Header) -> Timestamps {
    let time = Timespec { tv_sec: header.modified_s, tv_nsec: header.modified_ns.into() };
    Timestamps { last_access: time, last_modification: time }
}

impl Builder {
    fn new(staging: &Path, owner: Owner) -> io::Result<Self> {
        let links = staging.join(LINKS);
        if links.exists() {
            remove_tree(&links)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&links)?;
        Ok(Self { staging: File::open(staging)?, links: File::open(links)?, owner, folders: Vec::new(), file: None })
    }

    fn parent(&self) -> &File {
        self.folders.last().map_or(&self.staging, |(folder, _)| folder)
    }

    fn give(&self, header: &Header) -> io::Result<()> {
        let Some((user, group)) = self.owner else { return Ok(()) };
        let user = Some(Uid::from_raw(user));
        let group = Some(Gid::from_raw(group));
        Ok(chownat(self.parent(), header.name(), user, group, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    fn apply(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        let header = || Header::decode(body).ok_or_else(damaged);
        let number = || body.split_first_chunk().map(|(number, rest)| (u64::from_be_bytes(*number), rest));

        match (kind, self.file.take()) {
            (FOLDER, None) => self.begin_folder(header()?),
            (FOLDER_END, None) => self.end_folder(),
            (FILE, None) => self.begin_file(header()?),
            (SYMLINK, None) => self.symlink(&header()?),
            (HARD_LINK, None) => {
                let header = header()?;
                Ok(linkat(&self.links, header.inode.to_string(), self.parent(), header.name(), AtFlags::empty())?)
            }
            (DATA, Some((file, header))) => {
                let (offset, bytes) = number().ok_or_else(damaged)?;
                file.write_all_at(bytes, offset)?;
                self.file = Some((file, header));
                Ok(())
            }
            (FILE_END, Some((file, header))) => self.end_file(&file, &header, number().ok_or_else(damaged)?.0),
            (FILE_DROP, Some((_, header))) => Ok(unlinkat(self.parent(), header.name(), AtFlags::empty())?),
            _ => Err(damaged()),
        }
    }

    fn begin_folder(&mut self, header: Header) -> io::Result<()> {
        mkdirat(self.parent(), header.name(), Mode::RWXU)?;
        let folder = openat(self.parent(), header.name(), OPEN_FOLDER, Mode::empty())?;
        self.give(&header)?;
        self.folders.push((folder.into(), header));
        Ok(())
    }

    fn end_folder(&mut self) -> io::Result<()> {
        let (folder, header) = self.folders.pop().ok_or_else(damaged)?;
        futimens(&folder, &times_of(&header))?;
        Ok(fchmod(&folder, Mode::from_raw_mode(header.mode & 0o3777))?)
    }

    fn begin_file(&mut self, header: Header) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = openat(self.parent(), header.name(), flags, Mode::RUSR | Mode::WUSR)?;
        self.give(&header)?;
        self.file = Some((file.into(), header));
        Ok(())
    }

    /// Drops the setuid and setgid bits, because the file may belong to root now.
    fn end_file(&self, file: &File, header: &Header, size: u64) -> io::Result<()> {
        if header.inode != 0 {
            linkat(self.parent(), header.name(), &self.links, header.inode.to_string(), AtFlags::empty())?;
        }

        file.set_len(size)?;
        futimens(file, &times_of(header))?;
        Ok(fchmod(file, Mode::from_raw_mode(header.mode & 0o777))?)
    }

    fn symlink(&self, header: &Header) -> io::Result<()> {
        symlinkat(OsStr::from_bytes(&header.target), self.parent(), header.name())?;
        self.give(header)?;
        Ok(utimensat(self.parent(), header.name(), &times_of(header), AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
