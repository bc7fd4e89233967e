//! Walks and removes a run's folders, however deeply they are nested. It follows no links.
//!
//! A path has at most 4,096 bytes, and `std::fs::remove_dir_all` needs a descriptor and a stack frame for each level.
//! So a walk opens each folder relative to its parent. Like `fts(3)`, it keeps only the top levels open, and returns
//! from the others through `..`.

use rustix::fs::{Access, AtFlags, CWD, Dir, DirEntry, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const OPEN_LEVELS_MAX: usize = 32;

/// What a step has found. Names are those of entries in the walk's current folder.
#[derive(Debug)]
pub(crate) enum Step {
    /// An entry that is not a folder.
    File(OsString),
    /// A folder, which a later step enters.
    Folder(OsString),
    /// The walk has returned from this folder.
    Finished(OsString),
    /// Nothing to report.
    Other,
}

/// A resumable depth-first walk.
#[derive(Debug)]
pub(crate) struct Walk {
    folder: File,
    /// `None` once `folder` has been listed.
    entries: Option<Dir>,
    /// The subfolders that have not been entered.
    pending: Vec<OsString>,
    above: Vec<Level>,
}

/// A folder above the current one.
#[derive(Debug)]
struct Level {
    way_back: WayBack,
    pending: Vec<OsString>,
    /// The subfolder that the walk is in.
    entered: OsString,
}

#[derive(Debug)]
enum WayBack {
    Open(File),
    /// The device and inode that `..` must have.
    Closed((u64, u64)),
}

fn open_folder(parent: BorrowedFd<'_>, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(File::from(rustix::fs::openat(parent, name, flags, Mode::empty())?))
}

fn identity(folder: &File) -> io::Result<(u64, u64)> {
    folder.metadata().map(|meta| (meta.dev(), meta.ino()))
}

impl Walk {
    /// Walks the folder `root`, which may itself be a link.
    pub fn open(root: &Path) -> io::Result<Self> {
        Self::of(open_folder(CWD, root.as_os_str(), OFlags::empty())?)
    }

    fn of(folder: File) -> io::Result<Self> {
        let entries = Some(Dir::read_from(&folder)?);
        Ok(Self { folder, entries, pending: Vec::new(), above: Vec::new() })
    }

    /// Returns `None` at the end. After an error, the next step continues with what can still be reached.
    pub fn step(&mut self) -> Option<io::Result<Step>> {
        match self.entries.as_mut().and_then(Dir::read) {
            Some(Ok(entry)) => return Some(self.classify(&entry)),
            Some(Err(error)) => {
                self.entries = None;
                return Some(Err(error.into()));
            }
            None => self.entries = None,
        }

        if let Some(name) = self.pending.pop() {
            return Some(self.enter(name));
        }
        let level = self.above.pop()?;
        Some(self.leave(level))
    }

    /// The metadata of the entry that the last step has named.
    pub fn metadata(&self, name: &OsStr) -> io::Result<Metadata> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        File::from(rustix::fs::openat(&self.folder, name, flags, Mode::empty())?).metadata()
    }

    fn classify(&mut self, entry: &DirEntry) -> io::Result<Step> {
        let name = OsStr::from_bytes(entry.file_name().to_bytes()).to_owned();
        if name == "." || name == ".." {
            return Ok(Step::Other);
        }

        let is_folder = match entry.file_type() {
            FileType::Unknown => self.metadata(&name)?.is_dir(),
            kind => kind == FileType::Directory,
        };
        if !is_folder {
            return Ok(Step::File(name));
        }

        self.pending.push(name.clone());
        Ok(Step::Folder(name))
    }

    fn enter(&mut self, name: OsString) -> io::Result<Step> {
        let child = open_folder(self.folder.as_fd(), &name, OFlags::NOFOLLOW)?;

        // This opens `.`, which needs the same permission as `..` will.
        let entries = Dir::read_from(&child)?;
        let closed = (self.above.len() >= OPEN_LEVELS_MAX).then(|| identity(&self.folder)).transpose()?;

        let parent = std::mem::replace(&mut self.folder, child);
        let way_back = closed.map_or(WayBack::Open(parent), WayBack::Closed);
        self.above.push(Level { way_back, pending: std::mem::take(&mut self.pending), entered: name });
        self.entries = Some(entries);
        Ok(Step::Other)
    }

    fn leave(&mut self, level: Level) -> io::Result<Step> {
        let parent = match level.way_back {
            WayBack::Open(parent) => Ok(parent),
            WayBack::Closed(expected) => self.open_parent(expected),
        };

        // After a failure, the next step returns to the deepest level that is still open.
        self.folder = parent.inspect_err(|_| self.above.truncate(OPEN_LEVELS_MAX))?;
        self.pending = level.pending;
        Ok(Step::Finished(level.entered))
    }

    /// Fails if the current folder has been moved, because `..` could then lead out of the root.
    fn open_parent(&self, expected: (u64, u64)) -> io::Result<File> {
        let parent = open_folder(self.folder.as_fd(), OsStr::new(".."), OFlags::NOFOLLOW)?;
        if identity(&parent)? != expected {
            return Err(io::Error::other("a folder was moved while it was read"));
        }
        Ok(parent)
    }
}

/// Removes a folder, even if the run made parts of it inaccessible to the owner. A link is removed itself.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    unless_missing(remove_existing(path))
}

fn remove_existing(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_symlink() {
        return std::fs::remove_file(path);
    }

    make_accessible(CWD, path.as_os_str());
    let mut walk = Walk::of(open_folder(CWD, path.as_os_str(), OFlags::NOFOLLOW)?)?;
    while let Some(step) = walk.step() {
        unless_missing(step.and_then(|step| remove_entry(&walk.folder, step)))?;
    }

    drop(walk);
    std::fs::remove_dir(path)
}

fn remove_entry(folder: &File, step: Step) -> io::Result<()> {
    match step {
        Step::File(name) => rustix::fs::unlinkat(folder, name.as_os_str(), AtFlags::empty())?,
        Step::Folder(name) => make_accessible(folder.as_fd(), &name),
        Step::Finished(name) => rustix::fs::unlinkat(folder, name.as_os_str(), AtFlags::REMOVEDIR)?,
        Step::Other => {}
    }
    Ok(())
}

fn make_accessible(parent: BorrowedFd<'_>, name: &OsStr) {
    let all = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;

    // With `/.` only a folder can be refused, and never to root, whatever a live process puts there meanwhile.
    let inside = Path::new(name).join(".");
    if rustix::fs::accessat(parent, inside.as_path(), all, AtFlags::empty()) == Err(Errno::ACCESS) {
        let _ = rustix::fs::chmodat(parent, name, Mode::RWXU, AtFlags::empty());
    }
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    /// Creates `levels` folders called `name` below `root`, each inside the last.
    pub(crate) fn nest(root: &Path, name: &str, levels: usize) {
        let mut folder = File::open(root).unwrap();
        for _ in 0..levels {
            rustix::fs::mkdirat(&folder, name, Mode::RWXU).unwrap();
            folder = open_folder(folder.as_fd(), OsStr::new(name), OFlags::empty()).unwrap();
        }
    }

    #[test]
    fn deep_and_locked_folders_are_removed_on_a_small_stack_and_no_link_is_followed() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("run");
        let outside = parent.path().join("outside");
        for folder in [root.join("locked"), outside.clone()] {
            std::fs::create_dir_all(&folder).unwrap();
            std::fs::write(folder.join("file"), "").unwrap();
        }
        std::os::unix::fs::symlink(&outside, root.join("link")).unwrap();
        std::fs::set_permissions(root.join("locked"), Permissions::from_mode(0o000)).unwrap();
        nest(&root, "deep", 1_000);

        let removed = root.clone();
        let removal = std::thread::Builder::new().stack_size(128 << 10).spawn(move || remove_tree(&removed));
        removal.unwrap().join().unwrap().unwrap();

        assert!(!root.exists() && outside.join("file").exists());
        remove_tree(&root).unwrap();
    }

    #[test]
    fn a_walk_does_not_follow_a_moved_folder_out_of_its_root() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("run");
        let deepest = root.join(["d"; OPEN_LEVELS_MAX + 2].join("/"));
        std::fs::create_dir_all(&deepest).unwrap();
        std::fs::write(deepest.join("file"), "").unwrap();

        let mut walk = Walk::open(&root).unwrap();
        assert!(std::iter::from_fn(|| walk.step()).any(|step| matches!(step, Ok(Step::File(_)))));
        std::fs::rename(&deepest, parent.path().join("moved")).unwrap();

        assert_eq!(std::iter::from_fn(|| walk.step()).filter(Result::is_err).count(), 1);
        assert_eq!(identity(&walk.folder).unwrap(), identity(&File::open(&root).unwrap()).unwrap());
    }
}
