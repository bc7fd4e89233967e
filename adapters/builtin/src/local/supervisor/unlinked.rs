//! Finds the files that a run holds open or mapped but that have no name, and which a walk of its folders misses.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// How the kernel names a file from `memfd_create`.
const MEMFD: &str = "/memfd:";

/// A file without a name. The same file may be found several times.
pub(super) struct Unlinked {
    pub inode: u64,
    pub bytes: u64,
    /// The file is in memory, and not in one of the run's folders.
    pub in_memory: bool,
}

/// Examines one descriptor or mapping of `pids` for each item, so that the caller can stop at any time. `folders` are
/// the run's folders under all their names.
pub(super) fn find(pids: Vec<i32>, folders: Rc<[PathBuf]>) -> impl Iterator<Item = Option<Unlinked>> {
    pids.into_iter().flat_map(move |pid| {
        let (for_open, for_mapped) = (Rc::clone(&folders), Rc::clone(&folders));
        let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        let maps = std::fs::File::open(format!("/proc/{pid}/maps")).into_iter();
        let mappings =
            maps.flat_map(|maps| std::io::BufRead::split(std::io::BufReader::new(maps), b'\n').map_while(Result::ok));
        let open = descriptors.map(move |entry| open(&entry.path(), &for_open));
        open.chain(mappings.map(move |line| mapped(pid, &String::from_utf8_lossy(&line), &for_mapped)))
    })
}

fn is_below(path: &Path, folders: &[PathBuf]) -> bool {
    folders.iter().any(|folder| path.starts_with(folder))
}

fn as_unlinked(meta: &Metadata, in_memory: bool) -> Option<Unlinked> {
    (meta.is_file() && meta.nlink() == 0).then(|| Unlinked {
        inode: meta.ino(),
        bytes: super::scratch::on_disk(meta),
        in_memory,
    })
}

fn open(descriptor: &Path, folders: &[PathBuf]) -> Option<Unlinked> {
    // A path that is too long to read can only be one that the run made.
    let path = descriptor.read_link().ok();
    let in_memory = path.as_ref().is_some_and(|path| path.to_string_lossy().starts_with(MEMFD));
    if !in_memory && path.is_some_and(|path| !is_below(&path, folders)) {
        return None;
    }
    as_unlinked(&descriptor.metadata().ok()?, in_memory)
}

/// Examines a line of `maps`: `START-END PERMISSIONS OFFSET DEVICE INODE PATH`.
fn mapped(pid: i32, line: &str, folders: &[PathBuf]) -> Option<Unlinked> {
    let fields: Vec<&str> = line.strip_suffix(" (deleted)")?.splitn(6, ' ').collect();
    let [range, _, _, _, inode, path] = fields[..] else { return None };
    if !is_below(Path::new(path.trim_start()), folders) {
        return None;
    }
    let (start, end) = range.split_once('-')?;
    let (start, end) = (u64::from_str_radix(start, 16).ok()?, u64::from_str_radix(end, 16).ok()?);
    match std::fs::metadata(format!("/proc/{pid}/map_files/{start:x}-{end:x}")) {
        Ok(meta) => as_unlinked(&meta, false),
        // Only root may examine a mapped file. Other users fall back to the length of the mapping.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            Some(Unlinked { inode: inode.parse().ok()?, bytes: end.saturating_sub(start), in_memory: false })
        }
        Err(_) => None,
    }
}
