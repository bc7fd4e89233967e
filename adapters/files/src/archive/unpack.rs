//! Extracts an untrusted tar archive below a root folder.
//!
//! A link is accepted only if its target is relative, has `..` only at its start, and has no more of them than the link
//! has real folders above it. Such a link goes up through real folders and then only down, so no chain of them can
//! leave the root, whatever their order and whichever archive made them. Folders are never replaced or moved.

#[cfg(windows)]
use super::by_path::{Folder, Resolved, set_mode, set_owner};
#[cfg(unix)]
use super::tree::{Folder, Resolved};
#[cfg(unix)]
use super::writing::{set_mode, set_owner};
use super::{ArchiveError, Attributes, HeaderLimit, Limits, Merge, data_blocks, have_same_content};
use crate::folder::FileIndex;
use crate::portable::{local_path, path_bytes};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom, Write as _};
use std::path::{Component, Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};
use tar::EntryType;

/// The holes of all sparse entries in an archive of unknown length.
const STREAM_HOLE_BYTES_MAX: u64 = 1 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The most earlier files that a hard link is compared with.
const LINK_CANDIDATES_MAX: usize = 256;

/// How files are created.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnpackOptions {
    /// The user and group id of everything that is created. `None` leaves it to the process.
    pub owner: Option<u32>,
    /// Whether the process's umask reduces the modes, as on a user's machine. Existing folders then keep their modes.
    pub apply_umask: bool,
    /// Bounds on the archive.
    pub limits: Limits,
}

/// What was unpacked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unpacked {
    /// Files, folders and links.
    pub entries: u64,
    /// Total length of the files.
    pub bytes: u64,
}

/// An entry that changes nothing which the folder has already. Its paths are relative to the folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Addition {
    Folder(Vec<u8>),
    File(Vec<u8>),
    Link {
        path: Vec<u8>,
        target: Vec<u8>,
    },
    /// An entry that states the mode which an earlier file has anyway.
    Mode {
        path: Vec<u8>,
        is_executable: bool,
    },
}

impl Addition {
    pub fn file(path: &Path) -> Self {
        Self::File(path_bytes(path).into_owned())
    }
}

/// Gets each entry: an [`Addition`], or `None` for any other entry, before that takes effect. An error ends the unpacking.
pub type Observer<'a> = &'a mut dyn FnMut(Option<Addition>) -> Result<(), ArchiveError>;

/// Whether a link to `target`, with `depth` real folders between it and the root, stays below the root.
pub fn is_safe_link(target: &Path, depth: usize) -> bool {
    let mut parts = target.components().filter(|part| *part != Component::CurDir).peekable();
    let ups = std::iter::from_fn(|| parts.next_if_eq(&Component::ParentDir)).count();
    !target.as_os_str().is_empty() && ups <= depth && parts.all(|part| matches!(part, Component::Normal(_)))
}

/// Extracts `archive` into the folder `into` below `root` (`.` for `root` itself), which is created if necessary.
///
/// Each file appears by rename and replaces a file or link of its name. Setuid, setgid and sticky bits are dropped, and
/// the owner can always read files and enter and write folders. A modification time of 0 stands for now. After an
/// error, the entries before it remain.
pub fn unpack(archive: impl Read, root: &Path, into: &str, options: &UnpackOptions) -> Result<Unpacked, ArchiveError> {
    unpack_only(archive, root, into, Path::new(""), options)
}

/// Like [`unpack`], for only the entries at or below `only`, a path relative to `root`.
pub fn unpack_only(
    archive: impl Read,
    root: &Path,
    into: &str,
    only: &Path,
    options: &UnpackOptions,
) -> Result<Unpacked, ArchiveError> {
    extract(&mut { archive }, Writer::open(root, options, None)?, into, only)
}

/// Like [`unpack`], for a `root` that nobody reads yet and that is discarded after an error. Files are created read-only
/// and under their own names, which saves most of the cost of a small one.
pub fn unpack_read_only(archive: &mut dyn Read, root: &Path, limits: Limits) -> Result<Unpacked, ArchiveError> {
    let options = UnpackOptions { limits, ..UnpackOptions::default() };
    extract(archive, Writer { is_read_only: true, ..Writer::open(root, &options, None)? }, ".", Path::new(""))
}

/// Like [`unpack`], for an archive of unknown length. Only sparse entries can be longer than their archive, so it limits
/// their holes instead of the total.
pub fn unpack_stream(archive: &mut dyn Read, root: &Path, into: &str) -> Result<Unpacked, ArchiveError> {
    let options = UnpackOptions::default();
    let writer = Writer { hole_bytes_left: STREAM_HOLE_BYTES_MAX, ..Writer::open(root, &options, None)? };
    extract(archive, writer, into, Path::new(""))
}

pub(super) fn extract(
    archive: &mut dyn Read,
    mut writer: Writer<'_>,
    into: &str,
    only: &Path,
) -> Result<Unpacked, ArchiveError> {
    let options = writer.options;
    let into = inside(into.as_bytes())?;
    if into.starts_with(only) {
        writer.folder(&into)?;
    }
    let limit = HeaderLimit::default();
    let mut tar = limit.archive(BufReader::with_capacity(BUFFER_BYTES, archive));
    let mut done = Unpacked::default();
    let mut folders = Vec::new();
    for entry in tar.entries().map_err(ArchiveError::Malformed)? {
        let mut entry = entry.map_err(ArchiveError::Malformed)?;
        let (size, entry_type) = (entry.size(), entry.header().entry_type());
        let path = into.join(inside(&entry.path_bytes())?);
        if !path.starts_with(only) {
            limit.allow_content(&entry);
            continue;
        }
        options.limits.admit(&mut done.entries, &mut done.bytes, size)?;
        if entry_type.is_gnu_sparse() {
            let hole_bytes = size.saturating_sub(entry.header().entry_size().map_err(ArchiveError::Malformed)?);
            let left = writer.hole_bytes_left.checked_sub(hole_bytes);
            writer.hole_bytes_left = left.ok_or(ArchiveError::TooLarge(done.bytes - hole_bytes))?;
        }
        writer.entries = done.entries;
        writer.check_entries()?;
        #[cfg(target_os = "linux")]
        writer.check_inodes(&path)?;
        let mode = entry.header().mode().map_err(ArchiveError::Malformed)?;
        let target = entry.link_name_bytes().unwrap_or_default().into_owned();
        let mtime = entry.header().mtime().unwrap_or(0);
        let stamp = Stamp { mode, mtime, attributes: Attributes::of_header(entry.header()) };

        #[cfg(target_os = "linux")]
        {
            let has_attributes = stamp.attributes.is_some();
            let observed = super::additions::ObservedEntry {
                kind: entry_type,
                path: &path,
                target: &target,
                mode,
                has_attributes,
            };
            if writer.observe(&observed)? {
                limit.allow_headers();
                continue;
            }
        }

        match entry_type {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                limit.allow_content(&entry);
                writer.file(&path, stamp, &mut entry, Some(size))?;
                writer.link_to_first_name(&path, stamp, size);
            }
            EntryType::Directory if path == into => {}
            EntryType::Directory => {
                writer.folder_entry(&path, mode)?;
                folders.extend(stamp.attributes.map(|_| (path, stamp)));
            }
            EntryType::Symlink => {
                writer.link(&path, &local_path(&target))?;
                writer.set_exact_time(&path, stamp)?;
            }
            EntryType::Link => writer.hard_link(&path, &into.join(inside(&target)?), mode)?,
            // On a user's machine, an archive must not change files that it does not contain.
            EntryType::XGlobalHeader if options.apply_umask => {}
            EntryType::XGlobalHeader => writer.set_times(&into, &mut entry)?,
            _ => return Err(ArchiveError::Unsafe { path, why: "is a device or another special file" }),
        }
        limit.allow_headers();
    }

    // Their entries would have changed their times, and may not have been allowed by their modes.
    folders.iter().try_for_each(|(path, stamp)| writer.finish_folder(path, *stamp))?;
    Ok(done)
}

/// Writes `content` to `path` below `root`, exactly as [`unpack`] writes an entry. If reading `content` fails, nothing
/// is replaced and the error is [`ArchiveError::Malformed`].
pub fn place_file(
    mut content: impl Read,
    root: &Path,
    path: &str,
    mode: u32,
    options: &UnpackOptions,
) -> Result<u64, ArchiveError> {
    Writer::open(root, options, None)?.place(path, mode, &mut content)
}

/// Like [`place_file`] or [`Merge::place_file`], but renames the file `from`, which has the mode `mode`, if it can. Blocking.
pub fn move_file(
    from: &Path,
    root: &Path,
    path: &str,
    mode: u32,
    options: &UnpackOptions,
    merge: Option<&Merge>,
) -> Result<(), ArchiveError> {
    let (mut writer, relative) = (Writer::open(root, options, merge)?, inside(path.as_bytes())?);
    let (parent, name) = writer.parent_of(&relative)?;
    let (draft, failed) = (Draft::new(&parent), |error: io::Error| ArchiveError::io(&relative, error));
    match parent.move_in(from, draft.name.as_ref()) {
        Ok(()) => writer.commit(draft, name).map_err(failed),
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            writer.place(path, mode, &mut File::open(from).map_err(failed)?).map(drop)
        }
        Err(error) => Err(failed(error)),
    }
}

/// The local form of `path`, without `.` components, if it is relative and has no `..`.
pub(super) fn inside(path: &[u8]) -> Result<PathBuf, ArchiveError> {
    let path = local_path(path);
    let name = |part| match part {
        Component::Normal(name) => Ok(name),
        _ => Err(ArchiveError::Unsafe { path: path.clone(), why: "is absolute or contains `..`" }),
    };
    path.components().filter(|part| *part != Component::CurDir).map(name).collect()
}

/// The metadata of an entry. Only a checkpoint's have attributes.
#[derive(Clone, Copy)]
struct Stamp {
    mode: u32,
    mtime: u64,
    attributes: Option<Attributes>,
}

impl Stamp {
    /// `None` stands for now.
    fn modified(self) -> Option<SystemTime> {
        let nanos = self.attributes.map(|attributes| attributes.nanos).or((self.mtime > 0).then_some(0))?;
        SystemTime::UNIX_EPOCH.checked_add(Duration::new(self.mtime, nanos))
    }
}

pub(super) struct Writer<'a> {
    merge: Option<&'a Merge>,
    root: Folder,
    #[cfg(target_os = "linux")]
    root_path: PathBuf,
    options: &'a UnpackOptions,
    /// See [`unpack_read_only`].
    is_read_only: bool,
    pub(super) observer: Option<Observer<'a>>,
    /// See [`unpack_stream`].
    hole_bytes_left: u64,
    /// The folder of the previous entry, which is usually that of the next.
    last: Option<(PathBuf, Folder)>,
    buffer: Vec<u8>,
    /// The archive's entries so far, and the parent folders that were created without an entry. Both count towards
    /// the limit on entries.
    entries: u64,
    implied_folders: u64,
    /// The first names of files that have several, by time, mode and length.
    linked: HashMap<(Option<SystemTime>, u32, u64), Vec<PathBuf>>,
}

impl<'a> Writer<'a> {
    pub fn open(root: &Path, options: &'a UnpackOptions, merge: Option<&'a Merge>) -> Result<Self, ArchiveError> {
        Ok(Self {
            merge,
            root: Folder::root(root)?,
            #[cfg(target_os = "linux")]
            root_path: root.to_owned(),
            options,
            is_read_only: false,
            observer: None,
            hole_bytes_left: u64::MAX,
            last: None,
            buffer: Vec::new(),
            entries: 0,
            implied_folders: 0,
            linked: HashMap::new(),
        })
    }

    /// A writer like that of [`unpack_read_only`], with an `observer`.
    #[cfg(target_os = "linux")]
    pub fn observed(root: &Path, options: &'a UnpackOptions, observer: Observer<'a>) -> Result<Self, ArchiveError> {
        Ok(Self { is_read_only: true, observer: Some(observer), ..Self::open(root, options, None)? })
    }

    pub fn report(&mut self, entry: Option<Addition>) -> Result<(), ArchiveError> {
        self.observer.as_mut().map_or(Ok(()), |observer| observer(entry))
    }

    pub fn place(&mut self, path: &str, mode: u32, content: &mut dyn Read) -> Result<u64, ArchiveError> {
        self.file(&inside(path.as_bytes())?, Stamp { mode, mtime: 0, attributes: None }, content, None)
    }

    /// Replaces a checkpoint's file by a hard link, if it is a further name of an earlier one. If that fails, the copy stays.
    fn link_to_first_name(&mut self, path: &Path, stamp: Stamp, size: u64) {
        if !stamp.attributes.is_some_and(|attributes| attributes.is_linked) || self.merge.is_some() || self.is_read_only
        {
            return;
        }

        let open = |path: &Path| Some(self.root.folder(path.parent()?).ok()?.open(path.file_name()?).ok()?.0);
        let is_same = |other: &Path| have_same_content(&open(path)?, &open(other)?).ok();
        let names = self.linked.entry((stamp.modified(), stamp.mode, size)).or_default();
        let mut candidates = names.iter().take(LINK_CANDIDATES_MAX);

        match candidates.find(|other| is_same(other) == Some(true)).cloned() {
            Some(first) => drop(self.hard_link(path, &first, stamp.mode)),
            None => names.push(path.to_owned()),
        }
    }

    /// Sets the time of a checkpoint's link or folder, except on a user's machine.
    fn set_exact_time(&mut self, path: &Path, stamp: Stamp) -> Result<(), ArchiveError> {
        let Some(attributes) = stamp.attributes.filter(|_| !self.options.apply_umask) else { return Ok(()) };
        let (parent, name) = self.parent_of(path)?;

        let seconds = i64::try_from(stamp.mtime).unwrap_or(0);
        parent.set_time(name, seconds, attributes.nanos).map_err(|error| ArchiveError::io(path, error))
    }

    fn finish_folder(&mut self, path: &Path, stamp: Stamp) -> Result<(), ArchiveError> {
        let folder = self.root.folder(path)?;
        if !self.options.apply_umask && folder.depth() > 0 {
            folder.set_mode((stamp.mode & 0o777) | 0o500).map_err(|error| ArchiveError::io(path, error))?;
        }
        self.set_exact_time(path, stamp)
    }

    /// Applies one header of a file index. What it lists may have been replaced by another input, and is then skipped.
    fn set_times(&mut self, into: &Path, header: &mut dyn Read) -> Result<(), ArchiveError> {
        let mut index = FileIndex::default();
        index.read_header(header).map_err(ArchiveError::Malformed)?;
        for (path, item) in index.items {
            let path = into.join(inside(&path_bytes(&path))?);
            let Some((parent, name)) = path.parent().zip(path.file_name()) else { continue };
            if self.last.as_ref().is_none_or(|(last, _)| last != parent) {
                self.last = self.root.folder(parent).ok().map(|folder| (parent.to_owned(), folder));
            }
            let Some((_, folder)) = &self.last else { continue };
            let (seconds, nanos) = item.modified;
            folder.set_time(name, seconds, nanos).map_err(|error| ArchiveError::io(&path, error))?;
        }
        Ok(())
    }

    /// The name that a complete draft gets, or `None` to discard it.
    fn destination(&self, draft: &Draft<'_>, name: &OsStr) -> io::Result<Option<OsString>> {
        match self.merge {
            Some(merge) => merge.destination(draft.folder.path(), &draft.name, name),
            None => Ok(Some(name.to_owned())),
        }
    }

    fn commit(&self, draft: Draft<'_>, name: &OsStr) -> io::Result<()> {
        self.destination(&draft, name)?.map_or(Ok(()), |name| draft.rename(&name))
    }

    /// Opens the folder `path`, creating what is missing. Existing links are followed while they stay below the root.
    fn folder(&mut self, path: &Path) -> Result<Folder, ArchiveError> {
        if let Some((_, folder)) = self.last.as_ref().filter(|(last, _)| last.as_os_str() == path.as_os_str()) {
            return Ok(folder.clone());
        }
        let mut at = self.root.clone();
        for name in path {
            let (folder, is_new) = self.subfolder(&at, name, if self.options.apply_umask { 0o777 } else { 0o755 })?;
            at = folder;
            self.implied_folders += u64::from(is_new && self.entries > 0);
            self.check_entries()?;
        }
        self.last = Some((path.to_owned(), at.clone()));
        Ok(at)
    }

    fn check_entries(&self) -> Result<(), ArchiveError> {
        let max = self.options.limits.entries_max;
        if self.entries + self.implied_folders > max { Err(ArchiveError::TooManyEntries(max)) } else { Ok(()) }
    }

    /// Keeps an archive of many files from taking the last inodes of a node or worker.
    #[cfg(target_os = "linux")]
    fn check_inodes(&self, path: &Path) -> Result<(), ArchiveError> {
        const ENTRIES_PER_CHECK: u64 = 256;

        if !self.entries.is_multiple_of(ENTRIES_PER_CHECK) {
            return Ok(());
        }
        crate::space::check_while_unpacking(&self.root_path).map_err(|error| ArchiveError::io(path, error))
    }

    /// Opens a subfolder, and returns whether it had to be created.
    fn subfolder(&self, parent: &Folder, name: &OsStr, mode: u32) -> Result<(Folder, bool), ArchiveError> {
        let failed = |error: io::Error| ArchiveError::io(&parent.path().join(name), error);
        match parent.create_folder(name, mode, self.options.owner) {
            Ok(created) => Ok((created, true)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok((parent.folder(Path::new(name))?, false)),
            Err(error) => Err(failed(error)),
        }
    }

    pub fn parent_of<'p>(&mut self, path: &'p Path) -> Result<(Folder, &'p OsStr), ArchiveError> {
        let (parent, name) =
            path.parent().zip(path.file_name()).ok_or_else(|| ArchiveError::io(path, io::ErrorKind::IsADirectory))?;
        Ok((self.folder(parent)?, name))
    }

    pub fn folder_entry(&mut self, path: &Path, mode: u32) -> Result<(), ArchiveError> {
        let (parent, name) = self.parent_of(path)?;
        let mode = (mode & 0o777) | 0o700;
        let (folder, _) = self.subfolder(&parent, name, mode)?;
        // A link may lead back to the root, whose mode is not the archive's to change.
        if !self.options.apply_umask && folder.depth() > 0 {
            folder.set_mode(mode).map_err(|error| ArchiveError::io(path, error))?;
        }
        Ok(())
    }

    /// Writes a file. If `size` is given and `content` has another length, nothing is replaced.
    fn file(
        &mut self,
        path: &Path,
        stamp: Stamp,
        content: &mut dyn Read,
        size: Option<u64>,
    ) -> Result<u64, ArchiveError> {
        let is_sparse = stamp.attributes.is_some_and(|attributes| attributes.is_sparse);
        let (parent, name) = self.parent_of(path)?;
        let failed = |error: io::Error| ArchiveError::io(path, error);
        let mode = match self.is_read_only {
            true if stamp.mode & 0o100 == 0 => 0o444,
            true => 0o555,
            false => (stamp.mode & 0o777) | 0o400,
        };
        let create = |name: &OsStr| parent.create_file(name, mode);
        let (opened, draft) = match self.is_read_only.then(|| create(name)) {
            Some(Ok(file)) => (Ok(file), None),
            _ => {
                let draft = Draft::new(&parent);
                (create(OsStr::new(&draft.name)), Some(draft))
            }
        };
        let mut file = opened.map_err(failed)?;
        if self.observer.is_some() {
            self.report(draft.is_none().then(|| Addition::file(path)))?;
        }

        if self.buffer.is_empty() {
            self.buffer = vec![0; BUFFER_BYTES];
        }
        let mut written = 0;
        loop {
            match content.read(&mut self.buffer) {
                Ok(0) => break,
                Ok(count) if is_sparse => {
                    for (offset, block) in data_blocks(&self.buffer[..count]) {
                        file.seek(SeekFrom::Start(written + offset)).map_err(failed)?;
                        file.write_all(block).map_err(failed)?;
                    }
                    written += count as u64;
                }
                Ok(count) => {
                    file.write_all(&self.buffer[..count]).map_err(failed)?;
                    written += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(ArchiveError::Malformed(error)),
            }
        }
        if size.is_some_and(|size| size != written) {
            return Err(ArchiveError::Malformed(io::Error::other(format!("it ends within {path:?}"))));
        }
        if is_sparse {
            file.set_len(written).map_err(failed)?;
        }
        set_owner(&file, self.options.owner).map_err(failed)?;
        if !self.options.apply_umask && !self.is_read_only {
            set_mode(&file, mode).map_err(failed)?;
        }
        if let Some(time) = stamp.modified() {
            file.set_modified(time).map_err(failed)?;
        }
        if let Some(draft) = draft {
            self.commit(draft, name).map_err(failed)?;
        }
        Ok(written)
    }

    pub fn link(&mut self, path: &Path, target: &Path) -> Result<(), ArchiveError> {
        let (parent, name) = self.parent_of(path)?;
        // The second check finds a way out through a link that no archive made.
        if !is_safe_link(target, parent.depth()) || matches!(parent.resolve(target), Err(ArchiveError::Unsafe { .. })) {
            return Err(ArchiveError::leaves(path));
        }
        let failed = |error: io::Error| ArchiveError::io(path, error);
        let draft = Draft::new(&parent);
        parent.create_link(draft.name.as_ref(), target, self.options.owner).map_err(failed)?;
        self.commit(draft, name).map_err(failed)
    }

    /// Also sets the mode, so that a link from a file to itself gives one to a file that was placed earlier.
    fn hard_link(&mut self, path: &Path, target: &Path, mode: u32) -> Result<(), ArchiveError> {
        let refused = || ArchiveError::Unsafe { path: path.to_owned(), why: "is a hard link to no file in the folder" };
        let Ok(Resolved::Leaf(from, source)) = self.root.resolve(target) else { return Err(refused()) };
        let (parent, name) = self.parent_of(path)?;
        let failed = |error: io::Error| ArchiveError::io(path, error);
        let draft = Draft::new(&parent);
        parent.create_hard_link(draft.name.as_ref(), &from, &source).map_err(failed)?;
        let (file, _) = parent.open(OsStr::new(&draft.name)).map_err(|_| refused())?;
        if !self.options.apply_umask {
            set_mode(&file, (mode & 0o777) | 0o400).map_err(failed)?;
        }
        let Some(name) = self.destination(&draft, name).map_err(failed)? else { return Ok(()) };
        // Renaming onto another name of the same file leaves both, so let the draft remove its own.
        parent.rename(draft.name.as_ref(), &name).map_err(failed)
    }
}

/// A temporary name in a folder, which is removed unless it was renamed.
struct Draft<'a> {
    folder: &'a Folder,
    name: String,
}

impl<'a> Draft<'a> {
    fn new(folder: &'a Folder) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        // Processes in containers share pids, and a killed one leaves its draft behind.
        let nanos = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        Self { folder, name: format!(".causeway-{}-{count}-{nanos}.part", std::process::id()) }
    }

    fn rename(mut self, name: &OsStr) -> io::Result<()> {
        self.folder.rename(self.name.as_ref(), name)?;
        self.name.clear();
        Ok(())
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if !self.name.is_empty() {
            let _ = self.folder.remove_file(self.name.as_ref());
        }
    }
}
