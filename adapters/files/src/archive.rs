//! Streaming tar archives of folders, with modes, empty folders and symbolic links.
//!
//! Both directions work below a root folder that nothing may leave. They may run as root on a folder that a hostile
//! program is changing, so every path is opened relative to a descriptor and the kernel never follows a link
//! (`tree`). All calls block.

#[cfg(target_os = "linux")]
mod additions;
mod attributes;
#[cfg(any(windows, test))]
#[cfg_attr(test, allow(dead_code, reason = "on Linux, only its own tests use it"))]
mod by_path;
#[cfg(target_os = "linux")]
mod export;
mod header_limit;
mod headers;
mod merge;
#[cfg(target_os = "linux")]
mod pack;
#[cfg(test)]
pub(crate) mod tests;
#[cfg(unix)]
pub(crate) mod tree;
mod unpack;
#[cfg(unix)]
mod writing;

#[cfg(target_os = "linux")]
pub(crate) use additions::{link_additions, unpack_observed};
pub use attributes::Attributes;
pub(crate) use attributes::{data_blocks, have_same_content};
#[cfg(target_os = "linux")]
pub use export::export;
pub use header_limit::{HeaderLimit, Limited};
pub(crate) use headers::{header, relative_link};
pub use merge::Merge;
#[cfg(target_os = "linux")]
pub use pack::{Packed, Skipped, pack};
#[cfg(target_os = "linux")]
pub(crate) use pack::{Packer, to_file};
#[cfg(target_os = "linux")]
pub(crate) use unpack::Addition;
pub use unpack::unpack_stream;
pub use unpack::{UnpackOptions, Unpacked, is_safe_link, move_file, place_file, unpack, unpack_only, unpack_read_only};

use crate::store::{ReadError, ReadFault};
use cpi::reason::{Reason, ReasonCode};
use std::io;
use std::path::{Path, PathBuf};

/// The default limit on the entries of one archive: enough for a million files, each in a folder of its own.
pub const ENTRIES_MAX: u64 = 2_000_000;

/// Where a run in a sandbox or an image sees its folder. An absolute link below this path stays inside that folder.
pub const SANDBOX_FOLDER: &str = "/run/causeway/run";

/// Bounds on one archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Files, folders and links.
    pub entries_max: u64,
    /// Total length of the files, including holes.
    pub bytes_max: u64,
}

impl Limits {
    /// At most `bytes_max` in at most [`ENTRIES_MAX`] entries.
    pub const fn bytes(bytes_max: u64) -> Self {
        Self { entries_max: ENTRIES_MAX, bytes_max }
    }

    /// Counts one more entry of `size` bytes.
    fn admit(&self, entries: &mut u64, bytes: &mut u64, size: u64) -> Result<(), ArchiveError> {
        (*entries, *bytes) = (*entries + 1, bytes.saturating_add(size));
        if *entries > self.entries_max {
            Err(ArchiveError::TooManyEntries(self.entries_max))
        } else if *bytes > self.bytes_max {
            Err(ArchiveError::TooLarge(self.bytes_max))
        } else {
            Ok(())
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::bytes(u64::MAX)
    }
}

/// Why packing or unpacking failed. The messages include the cause.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// An entry or link leaves the root folder, or is a device.
    #[error("{path:?} {why}")]
    Unsafe {
        /// The entry.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The limit on entries was exceeded.
    #[error("more than {0} files and folders")]
    TooManyEntries(u64),
    /// The limit on bytes was exceeded.
    #[error("the files are longer than {0} bytes")]
    TooLarge(u64),
    /// The archive is invalid, or its source has failed. [`Self::reason`] distinguishes the two.
    #[error("{}: {}", read_failure(.0), .0)]
    Malformed(io::Error),
    /// The archive cannot be written.
    #[error("failed to write the archive: {0}")]
    Write(io::Error),
    /// A file or folder cannot be read or written.
    #[error("{path:?}: {error}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
}

/// The reason code if the archive's source has failed, and `None` if its content is at fault.
fn source_failure(error: &io::Error) -> Option<ReasonCode> {
    match ReadError::fault_of(error) {
        Some(ReadFault::Unavailable) => Some(ReasonCode::WaitingForInputs),
        Some(ReadFault::Lost) => Some(ReasonCode::InputCorrupt),
        Some(ReadFault::Malformed) => None,
        None => error.raw_os_error().map(|_| ReasonCode::DiskFull),
    }
}

fn read_failure(error: &io::Error) -> &'static str {
    if source_failure(error).is_some() { "failed to read the archive" } else { "not a complete tar archive" }
}

impl ArchiveError {
    pub(crate) fn io(path: &Path, error: impl Into<io::Error>) -> Self {
        Self::Io { path: path.to_owned(), error: error.into() }
    }

    pub(crate) fn leaves(path: &Path) -> Self {
        Self::Unsafe { path: path.to_owned(), why: "is or passes through a link that leaves the folder" }
    }

    /// Whether the file or folder does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { error, .. } if error.kind() == io::ErrorKind::NotFound)
    }

    /// The reason for a run whose input cannot be unpacked.
    pub fn reason(&self) -> Reason {
        use io::ErrorKind::{AlreadyExists, InvalidFilename, IsADirectory, NotADirectory};
        let code = match self {
            Self::Unsafe { .. } => ReasonCode::UnsafePath,
            Self::TooManyEntries(_) | Self::TooLarge(_) => ReasonCode::InvalidTask,
            Self::Malformed(error) => source_failure(error).unwrap_or(ReasonCode::InvalidTask),
            // Two inputs claim one path. No other region would do better.
            Self::Io { error, .. }
                if matches!(error.kind(), AlreadyExists | InvalidFilename | IsADirectory | NotADirectory) =>
            {
                ReasonCode::InvalidTask
            }
            Self::Write(_) | Self::Io { .. } => ReasonCode::DiskFull,
        };
        Reason::new(code, self.to_string())
    }
}
