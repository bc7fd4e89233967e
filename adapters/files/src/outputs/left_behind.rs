//! Finds and packs the files that a command created or changed and that no output covers, in its folder and in its
//! temporary folders.
//!
//! The files are compared with a list made before the command, not with a time: inputs keep their modification times,
//! and a shared file system has its own clock.

use super::Layers;
use super::packing::Packing;
use super::report::{LEFT_BEHIND_OUTPUT, LeftBehind, LeftFile};
use super::temporary::TemporaryFolder;
use crate::archive::tree::{Folder, kind};
use crate::archive::{ArchiveError, ENTRIES_MAX};
use crate::credentials;
use crate::folder::{Pattern, is_pattern};
use adapter_contract::chunks::PartName;
use adapter_contract::contract::OutputFound;
use rustix::fs::{FileType, Stat};
use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::{Component, Path, PathBuf};

/// The most that is kept of one run: the weights of a model with 130 billion parameters at 16 bits.
const BYTES_MAX: u64 = 256 << 30;
/// Of more files than this, the largest are kept.
const FILES_MAX: usize = 100_000;
pub(super) const NAMED_MAX: usize = 20;
/// Entries that one walk examines.
const VISITS_MAX: u64 = 2 * ENTRIES_MAX;
/// An upper bound on what tar adds to an entry besides its path, and to an archive.
const HEADER_BYTES: u64 = 2048;
/// The file, next to the archives, that lists what existed before the command.
const BASELINE: &str = "baseline";

/// What tools write into `HOME`, which is the run's folder: caches, packages and settings.
const TOOL_NAMES: &str = ".bash_history .cargo .causeway .conda .config .cupy .gradle .ipython .keras .local .m2 .npm \
    .nv .python_history .rustup .triton .wget-hsts";
/// Caches at any depth.
const CACHE_NAMES: [&str; 4] = [".cache", ".git", "__pycache__", "node_modules"];
/// Where the parts of a restored checkpoint wait until they are moved. Their files are no inputs.
const RESTORED_NAMES: [&str; 2] = [crate::checkpoint::RESTORED_ASIDE, crate::folder::SAVED_OUTPUTS];
/// Entries that mark their folder as a cache or as an installed environment.
const CACHE_MARKERS: [&str; 3] = ["CACHEDIR.TAG", "pyvenv.cfg", "conda-meta"];

/// The files and folders that are delivered or discarded on purpose.
#[derive(Default)]
pub(super) struct Covered {
    paths: BTreeSet<PathBuf>,
    patterns: Vec<Pattern>,
}

impl Covered {
    /// Adds a path or a pattern. A link stands for its target.
    pub fn add(&mut self, work: &Path, declared: &str) {
        match Folder::root(work).and_then(|root| root.resolve(Path::new(declared))) {
            Ok(target) => drop(self.paths.insert(target.path())),
            Err(_) if is_pattern(declared) => self.patterns.push(Pattern::new(declared)),
            Err(_) => {}
        }
    }

    fn contains(&self, path: &Path, is_folder: bool) -> bool {
        let matches = |pattern: &Pattern| {
            let names = path.components().map(Component::as_os_str);
            pattern.is_match(&names.fold(pattern.start(), |at, name| pattern.step(&at, name)), is_folder)
        };
        self.paths.contains(path) || self.patterns.iter().any(matches)
    }
}

/// Where a run may have left files.
#[derive(Clone, Copy)]
pub(super) struct Searched<'a> {
    pub work: &'a Path,
    /// If the run's folder has layers, only the upper one is searched.
    pub layers: Option<&'a Layers>,
    pub temporary: &'a [TemporaryFolder],
}

/// Searches the run's folder, and then its temporary folders. Returns the first reason why a folder was not searched.
fn walk_all<'a>(
    Searched { work, layers, temporary }: Searched<'a>,
    covered: &Covered,
    mut visit: impl FnMut(Option<&'a TemporaryFolder>, PathBuf, &Stat),
) -> Option<ArchiveError> {
    let is_uncovered = |path: &Path, stat: &Stat| !covered.contains(path, kind(stat) == FileType::Directory);
    let mut problem = None;
    if !covered.paths.contains(Path::new("")) {
        problem =
            walk(layers.map_or(work, |layers| &layers.written), is_uncovered, |path, stat| visit(None, path, stat));
    }

    // A runner's folder, with its logs and spools, is often below `/tmp`.
    let own = work.parent().unwrap_or(work);
    for folder in temporary.iter().filter(|folder| folder.root.exists()) {
        let includes = |path: &Path, stat: &Stat| {
            let is_folder = kind(stat) == FileType::Directory;
            // Empty files there are locks and markers.
            let has_content = if is_folder { folder.root.join(path) != own } else { stat.st_size > 0 };
            has_content && folder.includes(path, is_folder, stat.st_uid)
        };
        let found = walk(&folder.root, includes, |path, stat| visit(Some(folder), path, stat));
        problem = problem.or(found);
    }
    problem
}

/// Visits each regular file that is included and not in a cache, breadth first, so that a huge data set cannot hide a
/// model at the top. Returns the first reason why a folder was not searched.
fn walk(
    root: &Path,
    includes: impl Fn(&Path, &Stat) -> bool,
    mut visit: impl FnMut(PathBuf, &Stat),
) -> Option<ArchiveError> {
    let mut folders = std::collections::VecDeque::from([PathBuf::new()]);
    let (mut visits, mut problem) = (0, None);
    while let Some(path) = folders.pop_front() {
        let opened = Folder::root(root).and_then(|root| root.folder(&path));
        let (names, folder) = match opened.and_then(|folder| Ok((folder.list(ENTRIES_MAX)?, folder))) {
            Ok(listed) => listed,
            Err(error) => {
                problem.get_or_insert(error);
                continue;
            }
        };
        let is_top = folder.depth() == 0;
        visits += names.len() as u64;
        if visits > VISITS_MAX {
            return Some(ArchiveError::TooManyEntries(VISITS_MAX));
        }
        if !is_top && names.iter().any(|name| CACHE_MARKERS.iter().any(|marker| name == marker)) {
            continue;
        }
        for name in names {
            let is_cache = CACHE_NAMES.iter().chain(&RESTORED_NAMES).any(|cache| name == *cache)
                || (is_top && TOOL_NAMES.split(' ').any(|own| name == own));
            let Some(stat) = folder.stat(&name).ok().filter(|_| !is_cache) else { continue };
            let path = path.join(name);
            match kind(&stat) {
                FileType::Directory if includes(&path, &stat) => folders.push_back(path),
                FileType::RegularFile if includes(&path, &stat) => visit(path, &stat),
                _ => {}
            }
        }
    }
    problem
}

/// Identifies one version of a file. It does not change when the file is moved.
fn fingerprint(stat: &Stat) -> [u8; 8] {
    let version = (stat.st_ino, stat.st_size, stat.st_mtime, stat.st_mtime_nsec);
    BuildHasherDefault::<DefaultHasher>::default().hash_one(version).to_be_bytes()
}

fn fingerprints_in(folder: &Path) -> BTreeSet<[u8; 8]> {
    let mut versions = BTreeSet::new();
    walk(folder, |_, _| true, |_, stat| versions.extend([fingerprint(stat)]));
    versions
}

pub(super) fn write_baseline(searched: Searched<'_>, archives: &Path) -> io::Result<()> {
    let mut versions = Vec::new();
    walk_all(searched, &Covered::default(), |_, _, stat| versions.push(fingerprint(stat)));
    // A missing baseline reads as an empty one, which saves a run without inputs two inodes.
    if versions.is_empty() {
        return Ok(());
    }

    versions.sort_unstable();
    std::fs::create_dir_all(archives)?;
    std::fs::write(archives.join(BASELINE), versions.as_flattened())
}

struct NewFile<'a> {
    /// `None` for the run's folder.
    temporary: Option<&'a TemporaryFolder>,
    /// Its name in the archive.
    path: PathBuf,
    size_bytes: u64,
    /// Seconds and nanoseconds.
    modified: (i128, i128),
    is_kept: bool,
}

/// Packs as many new files as fit in `bytes_max`, the latest first and temporary ones last. Returns `None` if there is no
/// new file. Credentials are left out, and named in `warnings`.
pub(super) fn collect(
    packing: Packing<'_>,
    searched: Searched<'_>,
    covered: &Covered,
    checkpoint: Option<&str>,
    bytes_max: u64,
    warnings: &mut Vec<String>,
) -> Option<(LeftBehind, Option<OutputFound>)> {
    let archives = packing.archives;
    let (mut summary, mut files) = find(searched, archives, covered, warnings);
    if files.is_empty() {
        return None;
    }
    // The node's store may need as much again on the same disk.
    let free = rustix::fs::statvfs(archives).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    summary.bytes_max = bytes_max.min(BYTES_MAX).min(free / 2);
    let mut bytes_left = summary.bytes_max.saturating_sub(HEADER_BYTES);
    files.sort_by_key(|file| (file.temporary.is_some(), Reverse(file.modified)));
    for file in &mut files {
        if let Some(left) = bytes_left.checked_sub(file.size_bytes + HEADER_BYTES + file.path.as_os_str().len() as u64)
        {
            (bytes_left, file.is_kept) = (left, true);
        }
    }
    keep_largest(&mut files);
    let named = |file: &NewFile<'_>| LeftFile {
        path: file.path.to_string_lossy().into_owned(),
        size_bytes: file.size_bytes,
        kept: file.is_kept,
    };

    // The shards of a checkpoint must not hide the other files.
    let is_saved = |file: &&NewFile<'_>| checkpoint.is_some_and(|folder| file.path.starts_with(folder));
    let (saved, mut others): (Vec<&NewFile<'_>>, Vec<&NewFile<'_>>) = files.iter().partition(is_saved);
    summary.checkpoint_files = saved.len() as u64;
    summary.checkpoint_bytes = saved.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add);
    others.sort_by_key(|file| Reverse(file.size_bytes));
    summary.largest = others.into_iter().chain(saved).take(NAMED_MAX).map(named).collect();
    summary.largest.sort_by_key(|file| Reverse(file.size_bytes));

    files.retain(|file| file.is_kept);
    files.sort_by(|a, b| a.path.cmp(&b.path));
    let archive = pack(packing, &files, &mut summary).map_err(|error| summary.lose(error.to_string()));
    let archive = archive.ok().filter(|_| summary.kept_files > 0);
    Some((summary, archive))
}

fn find<'a>(
    searched: Searched<'a>,
    archives: &Path,
    covered: &Covered,
    warnings: &mut Vec<String>,
) -> (LeftBehind, Vec<NewFile<'a>>) {
    // Without a baseline the inputs count as new, which loses nothing.
    let baseline = std::fs::read(archives.join(BASELINE)).unwrap_or_default();
    let (baseline, _) = baseline.as_chunks::<8>();
    let (mut summary, mut files) = (LeftBehind::default(), Vec::new());
    let mut withheld = 0;

    // A shared input that was only moved or given another mode is in the upper layer. The overlay still shows its old inode.
    let shared = LazyCell::new(|| searched.layers.map(|layers| fingerprints_in(&layers.shared)).unwrap_or_default());
    let is_shared_input = |path: &Path, upper: &Stat| {
        let merged = searched.layers.and_then(|_| rustix::fs::lstat(searched.work.join(path)).ok());
        merged.is_some_and(|merged| merged.st_ino != upper.st_ino && shared.contains(&fingerprint(&merged)))
    };

    let problem = walk_all(searched, covered, |temporary, path, stat| {
        if baseline.binary_search(&fingerprint(stat)).is_ok() || (temporary.is_none() && is_shared_input(&path, stat)) {
            return;
        }
        if credentials::is_in_home(&path) {
            withheld += 1;
            if withheld <= NAMED_MAX {
                let path = temporary.map_or(path.clone(), |folder| folder.root.join(&path));
                warnings.push(format!("the credential {path:?} is not kept; to get it, name it in `outputs`"));
            }
            return;
        }

        let (size_bytes, modified) = (stat.st_size.unsigned_abs(), (stat.st_mtime.into(), stat.st_mtime_nsec.into()));
        summary.files += 1;
        summary.size_bytes = summary.size_bytes.saturating_add(size_bytes);
        let path = Path::new(temporary.map_or("", |folder| folder.name)).join(path);
        files.push(NewFile { temporary, path, size_bytes, modified, is_kept: false });
        if files.len() == 2 * FILES_MAX {
            keep_largest(&mut files);
        }
    });
    if withheld > NAMED_MAX {
        warnings.push(format!("{} more credentials are not kept", withheld - NAMED_MAX));
    }

    keep_largest(&mut files);
    let too_many = (summary.files > FILES_MAX as u64).then(|| format!("only the {FILES_MAX} largest files are kept"));
    summary.problem = problem.map(|error| format!("not every folder was searched: {error}")).or(too_many);
    (summary, files)
}

/// Temporary files, such as an unpacked data set, give way to those of the run's folder.
fn keep_largest(files: &mut Vec<NewFile<'_>>) {
    let order = |file: &NewFile<'_>| (file.temporary.is_some(), Reverse(file.size_bytes));
    files.sort_by(|a, b| order(a).cmp(&order(b)).then_with(|| a.path.cmp(&b.path)));
    files.truncate(FILES_MAX);
}

fn pack(packing: Packing<'_>, files: &[NewFile<'_>], summary: &mut LeftBehind) -> Result<OutputFound, ArchiveError> {
    let root = Folder::root(packing.work)?;
    let (packed, found) =
        packing.folder(PartName::LeftBehind, LEFT_BEHIND_OUTPUT, summary.bytes_max, u64::MAX, &|packer| {
            files.iter().try_for_each(|file| {
                let Some(folder) = file.temporary else {
                    return packer.add_target(&root, file.path.as_os_str(), &file.path);
                };
                let below = file.path.strip_prefix(folder.name).unwrap_or(&file.path);
                packer.add_target(&Folder::root(&folder.root)?, below.as_os_str(), &file.path)
            })
        })?;
    (summary.kept_files, summary.kept_bytes) = (packed.entries, packed.bytes);
    if let Some(skipped) = packed.skipped.into_iter().next() {
        summary.problem.get_or_insert(skipped.message);
    }
    Ok(found)
}
