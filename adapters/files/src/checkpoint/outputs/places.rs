//! Finds the entries of a run's folder that belong to its outputs. No link is followed out of that folder.

use crate::archive::tree::Folder;
use crate::checkpoint::tree::{Entry, Writers};
use crate::folder::{Pattern, is_pattern, split_pattern};
use std::collections::VecDeque;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Component, Path, PathBuf};

/// How a path relates to the outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Outside,
    /// Something below it may be an output.
    Above,
    Inside,
}

/// What matches `rest` below `base`.
#[derive(Debug)]
struct Target {
    base: PathBuf,
    rest: Pattern,
}

impl Target {
    fn reach(&self, path: &Path, is_folder: bool) -> Reach {
        let Ok(below) = path.strip_prefix(&self.base) else {
            return if self.base.starts_with(path) { Reach::Above } else { Reach::Outside };
        };

        let mut position = self.rest.start();
        for name in below {
            if self.rest.is_match(&position, true) {
                return Reach::Inside;
            }
            position = self.rest.step(&position, name);
        }

        if self.rest.is_match(&position, is_folder) {
            Reach::Inside
        } else if position.is_dead_end() {
            Reach::Outside
        } else {
            Reach::Above
        }
    }
}

/// The result of [`Places::list`].
#[derive(Default)]
pub(super) struct Found {
    pub entries: Vec<Entry>,
    /// The folders in which outputs may appear, from the top down.
    pub folders: Vec<PathBuf>,
    /// Why some entries are missing.
    pub problem: Option<String>,
}

/// Where a run's outputs are. Paths are relative to its folder.
#[derive(Debug)]
pub(super) struct Places {
    work: PathBuf,
    declared: Vec<String>,
    /// What the checkpoint, a volume or another rank keeps.
    excluded: Vec<PathBuf>,
    entries_max: usize,
    targets: Vec<Target>,
}

fn normalized(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

impl Places {
    pub fn new(work: PathBuf, mut declared: Vec<String>, excluded: &[PathBuf], entries_max: usize) -> Self {
        let excluded = excluded.iter().map(|path| normalized(path)).collect();
        let places = Self { work, declared: Vec::new(), excluded, entries_max, targets: Vec::new() };

        declared.retain(|path| !places.is_excluded(&normalized(Path::new(path))));
        Self { declared, ..places }
    }

    pub fn is_empty(&self) -> bool {
        self.declared.is_empty()
    }

    fn is_excluded(&self, path: &Path) -> bool {
        let is_reserved = path.as_os_str().as_encoded_bytes().starts_with(b".causeway");
        is_reserved || self.excluded.iter().any(|excluded| path.starts_with(excluded))
    }

    pub fn reach(&self, path: &Path, is_folder: bool) -> Reach {
        if self.is_excluded(path) {
            return Reach::Outside;
        }
        self.targets.iter().map(|target| target.reach(path, is_folder)).max().unwrap_or(Reach::Outside)
    }

    /// An output may be a link, which stands for its target too. A name with a wildcard may also exist as it is.
    fn resolve(&mut self, root: &Folder) {
        self.targets.clear();
        for declared in &self.declared {
            let split = is_pattern(declared).then(|| split_pattern(declared));
            for (base, rest) in [(declared.as_str(), "")].into_iter().chain(split) {
                let base = normalized(Path::new(base));
                let linked = root.resolve(&base).ok().map(|found| found.path()).filter(|path| *path != base);
                self.targets
                    .extend(linked.into_iter().chain([base]).map(|base| Target { base, rest: Pattern::new(rest) }));
            }
        }
    }

    /// Opens a folder. Fails if its path has a link.
    pub fn open(&self, path: &Path) -> io::Result<Folder> {
        let root = Folder::root(&self.work).map_err(io::Error::other)?;
        path.iter().try_fold(root, |folder, name| folder.child(name))
    }

    /// The file, folder or link at `path`.
    pub fn entry(&self, path: &Path) -> Option<Entry> {
        let folder = self.open(path.parent()?).ok()?;
        let meta = path_of(&folder).join(path.file_name()?).symlink_metadata().ok()?;
        Entry::of(path.to_owned(), &meta, &Writers::new())
    }

    pub fn list(&mut self, writers: &Writers) -> Found {
        if let Ok(root) = self.open(Path::new("")) {
            self.resolve(&root);
        }

        let mut found = Found::default();
        let mut folders = VecDeque::from([PathBuf::new()]);
        while let Some(path) = folders.pop_front() {
            match self.list_folder(&path, writers, &mut found.entries, &mut folders) {
                Ok(()) => found.folders.push(path),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => drop(found.problem.get_or_insert(format!("{path:?}: {error}"))),
            }
        }
        found
    }

    fn list_folder(
        &self,
        path: &Path,
        writers: &Writers,
        entries: &mut Vec<Entry>,
        folders: &mut VecDeque<PathBuf>,
    ) -> io::Result<()> {
        let folder = self.open(path)?;
        for child in std::fs::read_dir(path_of(&folder))? {
            let child = child?;
            let is_folder = child.file_type().is_ok_and(|kind| kind.is_dir());
            let path = path.join(child.file_name());

            let reach = self.reach(&path, is_folder);
            if reach == Reach::Outside {
                continue;
            }
            if entries.len() + folders.len() >= self.entries_max {
                return Err(io::Error::other(format!("the outputs have more than {} entries", self.entries_max)));
            }
            if is_folder {
                folders.push_back(path.clone());
            }
            if reach == Reach::Inside {
                entries.extend(child.metadata().ok().and_then(|meta| Entry::of(path, &meta, writers)));
            }
        }
        Ok(())
    }
}

/// A path that leads to an open folder, wherever that is now.
pub(super) fn path_of(folder: &Folder) -> PathBuf {
    format!("/proc/self/fd/{}", folder.file().as_raw_fd()).into()
}
