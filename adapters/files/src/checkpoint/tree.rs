//! Lists and packs a folder that an untrusted program may be changing. No symbolic link is followed: each path is
//! opened one name at a time, relative to its parent's descriptor.

use super::capture::Captured;
use super::formats::{self, Content};
use super::outputs::{AddOutputs, Sink};
use super::selection::{Selection, encode_outside_link};
use crate::archive::{Attributes, ENTRIES_MAX, have_same_content};
use crate::delivery::snapshot::read_whole;
use crate::folder::{Hasher, Hashing};
use crate::ranks::{Rank, change_time};
use cpi::ids::ContentDigest;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::Mode;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{File, FileType, Metadata};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DEPTH_MAX: usize = 64;
/// The most files of the same time and length that keep their hard links.
const SIMILAR_MAX: usize = 64;
/// The paths of all entries together. A listing is held in memory, outside the run's limit.
const PATH_BYTES_MAX: usize = 128 << 20;
/// An open file that has not changed for this long is not being written.
const IDLE: Duration = Duration::from_secs(60);
/// A file has holes if it takes this much less space than its length.
const HOLE_BYTES_MIN: u64 = 8192;

/// The files that processes have open for writing, by device and inode: one of the processes, and whether all only
/// append.
pub(super) type Writers = BTreeMap<(u64, u64), (i32, bool)>;

pub(super) fn writers(pids: &[i32]) -> Writers {
    let mut found = Writers::new();
    for pid in pids {
        for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
            // The link's own mode shows how the file was opened.
            if !descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0) {
                continue;
            }
            let Some(file) = descriptor.path().metadata().ok().filter(Metadata::is_file) else { continue };
            let info = format!("/proc/{pid}/fdinfo/{}", descriptor.file_name().display());
            let info = std::fs::read_to_string(info).unwrap_or_default();
            let flags = info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
            found.entry((file.dev(), file.ino())).or_insert((*pid, true)).1 &=
                flags.unwrap_or(0) & nix::libc::O_APPEND != 0;
        }
    }
    found
}

/// A file, folder or link. A listing may have millions, so it keeps only a part of its `Metadata`.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub path: PathBuf,
    pub inode: u64,
    /// The last change of its content or attributes, which a program cannot set.
    pub changed: SystemTime,
    pub kind: FileType,
    /// The permission bits.
    pub mode: u32,
    /// In Unix seconds.
    pub mtime: u64,
    pub nanos: u32,
    /// The disk space that it takes.
    allocated_bytes: u64,
    /// A file with more than one name, here or elsewhere.
    pub has_other_names: bool,
    /// A file's length, or the number of a folder's entries.
    pub size: u64,
    /// A process that has it open for writing.
    pub writer: Option<i32>,
    /// It may be saved while it is written: it is open for appending, has a log's name, or `open_files` has marked it.
    /// It is saved up to its listed length.
    pub is_log: bool,
    /// It changes in place, and so must be captured from a paused run. It also has `is_log`.
    pub is_database: bool,
    /// It belongs to an unfinished step, and is saved where no run finds it. It also has `is_log`.
    pub is_set_aside: bool,
}

impl Entry {
    /// `None` for anything but a file, a folder or a link. A folder's entries are not counted.
    pub fn of(path: PathBuf, meta: &Metadata, writers: &Writers) -> Option<Self> {
        let size = if meta.is_file() { meta.len() } else { 0 };
        (meta.is_dir() || meta.is_file() || meta.is_symlink()).then(|| Self::new(path, meta, size, writers))
    }

    fn new(path: PathBuf, meta: &Metadata, size: u64, writers: &Writers) -> Self {
        let (writer, appends) = writers.get(&(meta.dev(), meta.ino())).copied().unzip();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_log = appends == Some(true) || is_log_name(&name);

        Self {
            inode: meta.ino(),
            changed: change_time(meta),
            kind: meta.file_type(),
            mode: meta.mode() & 0o777,
            mtime: meta.mtime().try_into().unwrap_or(0),
            nanos: meta.mtime_nsec() as u32,
            allocated_bytes: meta.blocks().saturating_mul(512),
            has_other_names: meta.is_file() && meta.nlink() > 1,
            size,
            writer,
            is_log,
            is_database: false,
            is_set_aside: false,
            path,
        }
    }

    pub fn is_sparse(&self) -> bool {
        self.kind.is_file() && self.size.saturating_sub(self.allocated_bytes) >= HOLE_BYTES_MIN
    }

    /// A file's length without its holes.
    pub fn stored_bytes(&self) -> u64 {
        if self.is_sparse() { self.allocated_bytes } else { self.size }
    }

    /// `linked` is the result of [`Listing::linked_inodes`].
    pub fn attributes(&self, linked: &HashSet<u64>) -> Attributes {
        let is_linked = self.has_other_names && linked.contains(&self.inode);
        Attributes { nanos: self.nanos, is_linked, is_sparse: self.is_sparse(), is_in_header: false }
    }

    pub fn is_idle(&self) -> bool {
        !self.changed_within(IDLE)
    }

    pub fn is_folder(&self) -> bool {
        self.kind.is_dir()
    }

    /// Whether it is a regular file other than a log.
    pub fn is_state(&self) -> bool {
        self.kind.is_file() && !self.is_log
    }

    /// Bytes that change when the entry does.
    pub fn version(&self) -> Vec<u8> {
        let path = self.path.as_os_str().as_encoded_bytes();
        let length = if self.kind.is_file() { self.size } else { 0 };
        let changed_ns = self.changed.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;

        let numbers = [self.inode, length, changed_ns, path.len() as u64].map(u64::to_be_bytes);
        [numbers.as_flattened(), path].concat()
    }

    fn changed_within(&self, period: Duration) -> bool {
        self.changed.elapsed().unwrap_or_default() < period
    }
}

pub(crate) fn is_log_name(name: &str) -> bool {
    match name.rsplit_once('.') {
        Some((_, "log" | "wandb")) => true,
        Some((stem, "txt" | "csv" | "tsv" | "jsonl")) => {
            stem.split(['-', '_', '.']).any(|word| matches!(word, "log" | "metrics"))
        }
        _ => name.starts_with("events.out.tfevents."),
    }
}

/// The contents of a folder at one time, sorted by path.
#[derive(Default)]
pub(super) struct Listing {
    folder: Option<File>,
    pub entries: Vec<Entry>,
    /// These are read in place of the files of their paths.
    pub captured: HashMap<PathBuf, Captured>,
    /// Whether a change of a database is a save, and not just a log.
    pub counts_databases: bool,
    /// Links that leave the folder are saved in an encoded form.
    pub keeps_outside_links: bool,
    /// How many levels the folder is below the run's folder.
    depth: usize,
}

impl Listing {
    /// Lists `path` in `root`. A missing folder is empty.
    pub fn of(root: &Path, path: &Path, writers: &Writers) -> io::Result<Self> {
        Self::selected(root, path, writers, None)
    }

    /// Like [`Self::of`], for only a part of the folder.
    pub fn selected(root: &Path, path: &Path, writers: &Writers, selection: Option<&Selection>) -> io::Result<Self> {
        let mut entries = Vec::new();
        let folder = match open(&File::open(root)?, path) {
            Ok(folder) if folder.metadata()?.is_dir() => folder,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) if error.raw_os_error() != Some(nix::libc::ELOOP) => return Err(error),
            _ => return Err(io::Error::other("`checkpoint.path` must be a folder, not a file or a link")),
        };
        let mut path_bytes_left = PATH_BYTES_MAX;
        walk(&folder, Path::new(""), writers, selection, &mut entries, &mut path_bytes_left)?;
        entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));

        let depth = path.components().filter(|part| *part != Component::CurDir).count();
        Ok(Self { folder: Some(folder), entries, keeps_outside_links: selection.is_some(), depth, ..Self::default() })
    }

    pub fn find(&self, path: &Path) -> Option<&Entry> {
        self.entries.binary_search_by(|entry| entry.path.as_path().cmp(path)).ok().map(|at| &self.entries[at])
    }

    /// Whether a change of this entry is progress of the program.
    pub fn is_progress(&self, entry: &Entry) -> bool {
        !entry.is_log || (entry.is_database && self.counts_databases)
    }

    /// The files that have several names in the folder. A restore recognises those by their time, mode and content, so
    /// of two such files that are alike, the second is saved as separate copies.
    pub fn linked_inodes(&self) -> HashSet<u64> {
        let are_alike = |one: &Entry, other: &Entry| -> io::Result<bool> {
            have_same_content(&self.open(&one.path)?, &self.open(&other.path)?)
        };

        let mut names = HashMap::<u64, u32>::new();
        let mut by_stamp = HashMap::<_, Vec<&Entry>>::new();
        let mut linked = HashSet::new();
        for entry in self.entries.iter().filter(|entry| entry.has_other_names) {
            let count = names.entry(entry.inode).or_default();
            *count += 1;
            if *count != 2 {
                continue;
            }

            let similar = by_stamp.entry((entry.mtime, entry.nanos / 1000, entry.mode, entry.size)).or_default();
            if similar.len() < SIMILAR_MAX && !similar.iter().any(|other| are_alike(entry, other).unwrap_or(true)) {
                similar.push(entry);
                linked.insert(entry.inode);
            }
        }
        linked
    }

    pub fn exists(&self) -> bool {
        self.folder.is_some()
    }

    /// When an entry other than a log was last changed, added or removed.
    pub fn last_change(&self) -> Option<SystemTime> {
        let own = self.folder.as_ref()?.metadata().and_then(|meta| meta.modified()).ok();
        own.min(Some(SystemTime::now())).max(self.changed_within(Duration::MAX).map(|entry| entry.changed))
    }

    pub fn content(&self, entry: &Entry) -> Content {
        let Some(folder) = self.folder.as_ref().filter(|_| entry.is_state()) else { return Content::Unknown };
        let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
        let extension = name.trim_end_matches(".tmp").rsplit('.').next().unwrap_or_default();
        formats::examine(extension, entry.size, || open(folder, &entry.path)).unwrap_or(Content::Unknown)
    }

    pub fn being_written(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.writer.is_some() && !entry.is_log && !entry.is_idle())
    }

    /// The entry that changed last, if that was within `period`. Logs do not count.
    pub fn changed_within(&self, period: Duration) -> Option<&Entry> {
        let newest = self.entries.iter().filter(|entry| !entry.is_log).max_by_key(|entry| entry.changed);
        newest.filter(|entry| entry.changed_within(period))
    }

    /// What the files store: without holes, and each once, however many names it has.
    pub fn bytes(&self) -> u64 {
        let mut counted = HashSet::new();
        let files = self.entries.iter().filter(|entry| entry.kind.is_file());
        let distinct = files.filter(|entry| !entry.has_other_names || counted.insert(entry.inode));
        distinct.fold(0, |sum, entry| sum.saturating_add(entry.stored_bytes()))
    }

    /// The length of the files as plain copies.
    pub fn length_bytes(&self) -> u64 {
        let files = self.entries.iter().filter(|entry| entry.kind.is_file());
        files.fold(0, |sum, entry| sum.saturating_add(entry.size))
    }

    /// A digest that changes when an entry does.
    pub fn fingerprint(&self, with_logs: bool) -> ContentDigest {
        fingerprint(self.entries.iter().filter(|entry| with_logs || !entry.is_log))
    }

    /// A digest that logs do not change, not even through the folders that are made for them.
    pub fn contents(&self) -> ContentDigest {
        fingerprint(self.entries.iter().filter(|entry| self.is_progress(entry) && !entry.is_folder()))
    }

    pub fn open(&self, path: &Path) -> io::Result<File> {
        if let Some(captured) = self.captured.get(path) {
            return captured.open();
        }
        open(self.folder.as_ref().ok_or(io::ErrorKind::NotFound)?, path)
    }

    /// The target of a link as it is stored, or `None` if the link is left out. `inside` is the folder's absolute path
    /// for the run.
    pub fn link_target(&self, path: &Path, inside: &Path) -> io::Result<Option<PathBuf>> {
        let parent = path.parent().unwrap_or(Path::new(""));
        let target = readlinkat(self.open(parent)?, path.file_name().unwrap_or_default())?;
        let target = Path::new(&target);

        let within = relative_target(parent, target, inside);
        if within.is_some() || !self.keeps_outside_links {
            return Ok(within);
        }

        // On a platform, the next run's folder has another path.
        let root = inside.ancestors().nth(self.depth).unwrap_or(inside);
        let from_root = climb_to(target, root, parent.components().count() + self.depth);
        Ok(encode_outside_link(&from_root))
    }

    /// Writes the entries to a tar archive, and returns its digest and size. Links that leave the folder, whose
    /// absolute path for the run is `inside`, are left out: they could not be restored.
    pub fn pack(
        &self,
        archive: &Path,
        inside: &Path,
        rank: Option<Rank>,
        add_outputs: AddOutputs<'_>,
    ) -> io::Result<(ContentDigest, u64)> {
        let mut out = BufWriter::with_capacity(1 << 20, Hashing::new(File::create(archive)?));
        let mut tar = tar::Builder::new(&mut out as &mut dyn Write);
        let linked = self.linked_inodes();
        for entry in &self.entries {
            let path = &entry.path;
            let mut header = tar::Header::new_gnu();
            header.set_mode(entry.mode);
            header.set_mtime(entry.mtime);
            header.set_size(0);
            entry.attributes(&linked).write_to(&mut header);
            if rank.is_some_and(|rank| !rank.includes(entry.changed, &mut header)) {
                continue;
            }
            if entry.is_folder() {
                header.set_entry_type(tar::EntryType::Directory);
                tar.append_data(&mut header, path, io::empty())?;
            } else if entry.kind.is_file() {
                header.set_entry_type(tar::EntryType::Regular);
                header.set_size(entry.size);
                read_whole(path, &self.open(path)?, entry.size, |content| tar.append_data(&mut header, path, content))?;
            } else if let Some(target) = self.link_target(path, inside)? {
                header.set_entry_type(tar::EntryType::Symlink);
                tar.append_link(&mut header, path, target)?;
            }
        }
        add_outputs(&mut Sink::Archive(&mut tar))?;

        tar.into_inner()?;
        let file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok(file.finish())
    }
}

fn fingerprint<'a>(entries: impl Iterator<Item = &'a Entry>) -> ContentDigest {
    let mut hash = Hasher::default();
    for entry in entries {
        hash.update(&entry.version());
        if entry.is_set_aside {
            hash.update(b"set aside");
        }
    }
    hash.finish()
}

pub(super) fn open(folder: &File, path: &Path) -> io::Result<File> {
    // Without O_NONBLOCK, opening a FIFO would wait for a writer.
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    path.components().try_fold(folder.try_clone()?, |parent, part| match part {
        Component::Normal(name) => Ok(openat(&parent, name, flags, Mode::empty())?.into()),
        Component::CurDir => Ok(parent),
        _ => Err(io::Error::other("the path leaves the run's folder")),
    })
}

fn walk(
    folder: &File,
    path: &Path,
    writers: &Writers,
    selection: Option<&Selection>,
    entries: &mut Vec<Entry>,
    path_bytes_left: &mut usize,
) -> io::Result<()> {
    if path.components().count() > DEPTH_MAX {
        return Err(io::Error::other(format!("it has more than {DEPTH_MAX} levels of folders")));
    }
    for found in std::fs::read_dir(format!("/proc/self/fd/{}", folder.as_raw_fd()))? {
        let found = found?;
        let name = PathBuf::from(found.file_name());
        if selection.is_some_and(|selection| !selection.reaches(&path.join(&name))) {
            continue;
        }
        *path_bytes_left = path_bytes_left
            .checked_sub(path.as_os_str().len() + name.as_os_str().len())
            .ok_or_else(|| io::Error::other(format!("its paths are longer than {PATH_BYTES_MAX} bytes in total")))?;
        let listed = found.metadata().and_then(|meta| {
            let before = entries.len();
            if meta.is_dir() {
                walk(&open(folder, &name)?, &path.join(&name), writers, selection, entries, path_bytes_left)?;
            }
            if meta.is_dir() || meta.is_file() || meta.is_symlink() {
                let size = if meta.is_file() { meta.len() } else { (entries.len() - before) as u64 };
                let entry = Entry::new(path.join(&name), &meta, size, writers);
                if selection.is_none_or(|selection| selection.includes(&entry)) {
                    entries.push(entry);
                }
            }
            Ok(())
        });
        match listed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ if entries.len() as u64 > ENTRIES_MAX => {
                return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} files and folders")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Makes `target` relative if it lies in `top`, for a link whose folder is `levels` below that.
pub(super) fn climb_to(target: &Path, top: &Path, levels: usize) -> PathBuf {
    match target.strip_prefix(top) {
        Ok(below) => std::iter::repeat_n(Path::new(".."), levels).chain([below]).collect(),
        Err(_) => target.to_owned(),
    }
}

/// The target of a link in `parent` as a relative path, if it stays inside the folder.
fn relative_target(parent: &Path, target: &Path, inside: &Path) -> Option<PathBuf> {
    let target = climb_to(target, inside, parent.components().count());
    crate::archive::is_safe_link(&target, parent.components().count()).then_some(target)
}
