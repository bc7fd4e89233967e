//! The stream of records and files from the active node to the standby.
//!
//! It runs in rounds (group commit). A round carries the small files that have changed, a share of the large ones, and the
//! records' batches; the standby syncs all of it and confirms. Large files therefore delay no write of the records.
//!
//! ```text
//! Begin -> the standby lists its files -> rounds that also carry the existing rows and the missing files -> Seeded -> rounds
//! ```
//!
//! Every stream copies all rows into a new database, which has the active node's format. So formats never mix, and a
//! standby converts its copy only when the region starts there. A standby must confirm a format that `Begin` names.

mod changes;
mod files;
pub mod fuzzing;
pub(crate) mod receive;
pub(crate) mod send;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::time::Duration;

/// A node that takes longer to respond has a stuck disk, or is gone.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The length of a file's ends that are compared, or sent again.
const EDGE_BYTES: u64 = 4096;

/// The first frame.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Begin {
    pub generation: u64,
    /// The active node's data folder, which some files name.
    pub data_dir: PathBuf,
    /// The name of the records' format, unless they are unmarked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<String>,
}

/// A frame from the active node.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    /// The bytes are a batch of the records.
    Batch,
    /// Every row has been sent: the new copy replaces the old one.
    Seeded,
    /// Sync everything, and respond.
    Commit,
    Folder {
        name: String,
    },
    Remove {
        name: String,
    },
    /// The bytes are the whole file.
    Replace {
        name: String,
        stamp: Stamp,
    },
    /// `to` is a new name of the large file `from`, so the standby's copy of that is a start for it.
    Renamed {
        from: String,
        to: String,
    },
    /// Respond with what exists of a large file.
    Probe {
        name: String,
    },
    /// The bytes belong at `offset` of the file, or of its incomplete copy.
    Write {
        name: String,
        is_incoming: bool,
        offset: u64,
    },
    /// The file is complete. For an incomplete copy, the bytes are its header again.
    Finish {
        name: String,
        is_incoming: bool,
        stamp: Stamp,
    },
}

/// A frame from the standby.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Response {
    /// The standby marks its copy with the format that `Begin` has named. It precedes the list of files.
    FormatAccepted,
    /// Part of the list of files. A folder has no stamp.
    Files(Vec<(String, Option<Stamp>)>),
    /// The end of that list, or the confirmation of a round.
    Done,
    Probed {
        current: Option<Prefix>,
        incoming: Option<Prefix>,
    },
    Failed(String),
}

/// Files with equal stamps are taken to be equal, as in rsync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    bytes: u64,
    modified_ns: u64,
    mode: u32,
}

impl Stamp {
    fn of(metadata: &Metadata) -> Self {
        let modified = metadata.modified().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let modified_ns = modified.map_or(0, |since| since.as_nanos() as u64);
        Self { bytes: metadata.len(), modified_ns, mode: metadata.mode() & 0o777 }
    }
}

/// The beginning of a large file, identified by its last bytes. Such files are only appended to or replaced, except that
/// an artifact's header is written last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prefix {
    bytes: u64,
    end: [u8; 32],
}

impl Prefix {
    fn of(file: &File, bytes: u64) -> io::Result<Self> {
        let mut end = vec![0; bytes.min(EDGE_BYTES) as usize];
        file.read_exact_at(&mut end, bytes.saturating_sub(EDGE_BYTES))?;
        Ok(Self::ending_in(&end, bytes))
    }

    fn ending_in(end: &[u8], bytes: u64) -> Self {
        Self { bytes, end: Sha256::digest(&end[end.len().saturating_sub(EDGE_BYTES as usize)..]).into() }
    }

    fn begins(self, file: &File) -> bool {
        Self::of(file, self.bytes).is_ok_and(|own| own == self)
    }
}
