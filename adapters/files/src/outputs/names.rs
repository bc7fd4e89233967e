//! How outputs are named in a run's result, whose format has only a path, a digest and a size for each.
//!
//! A single file has its declared path. Anything else is a tar archive with a name derived from the declared path, so a
//! node or client that knows no folders sees an ordinary tar file.

use crate::folder::{is_pattern, split_pattern};
use cpi::ids::ContentDigest;

const SUFFIX: &str = ".causeway.tar";

/// The path under which the output `declared` is returned if it is an archive.
pub fn archive_name(declared: &str) -> String {
    let folder = declared.trim_end_matches('/');
    if is_pattern(declared) || folder.len() + SUFFIX.len() > cpi::task::PATH_BYTES_MAX || matches!(folder, "" | ".") {
        format!("files-{}{SUFFIX}", &ContentDigest::of(declared.as_bytes()).hex()[..8])
    } else {
        format!("{folder}{SUFFIX}")
    }
}

/// The folder, relative to the run's, that the entries of `declared`'s archive are relative to: the declared folder, or
/// the part of a pattern before its first wildcard. `.` is the run's folder.
pub fn archive_folder(declared: &str) -> &str {
    let folder = if is_pattern(declared) { split_pattern(declared).0 } else { declared.trim_end_matches('/') };
    if folder.is_empty() { "." } else { folder }
}

/// Whether `returned` is named like an archive.
pub fn is_archive(returned: &str) -> bool {
    returned.ends_with(SUFFIX)
}

/// Whether `returned` is the output `declared`, as a file or as an archive.
pub fn is_result_of(declared: &str, returned: &str) -> bool {
    returned == declared || (returned.ends_with(SUFFIX) && returned == archive_name(declared))
}

/// If `returned` is an archive, the declared output that it holds. A declared file of the same name takes precedence.
pub fn archived_output<'a>(declared: impl Iterator<Item = &'a str> + Clone, returned: &str) -> Option<&'a str> {
    if !returned.ends_with(SUFFIX) || declared.clone().any(|path| path == returned) {
        return None;
    }
    declared.into_iter().find(|path| archive_name(path) == returned)
}
