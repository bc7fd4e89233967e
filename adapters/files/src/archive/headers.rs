//! The headers and link targets that Causeway writes into tar archives.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use tar::{EntryType, Header};

/// A header without owner, and without setuid, setgid and sticky bits.
pub(crate) fn header(kind: EntryType, mode: u32, size: u64, mtime: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode & 0o777);
    header.set_size(size);
    header.set_mtime(mtime);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// The target of a link that is `depth` folders below the top, to `path` relative to the top.
pub(crate) fn relative_link(depth: usize, path: &Path) -> PathBuf {
    let target: PathBuf = std::iter::repeat_n(OsStr::new(".."), depth).chain(path).collect();
    if target.as_os_str().is_empty() { PathBuf::from(".") } else { target }
}
