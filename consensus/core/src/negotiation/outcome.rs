//! The outcome of a run, as sent between nodes and stored.

use crate::privacy::TEXT_BYTES_MAX;
use consensus_base::time::Timestamp;
use cpi::ids::{ContentDigest, Fence, MemberId, TaskId};
use cpi::reason::Reason;
use serde::{Deserialize, Serialize};

/// Maximum number of files in one outcome.
pub const FILES_MAX: usize = 1024;
/// Maximum length of a path of 4096 bytes, once it is encrypted.
const PATH_BYTES_MAX: usize = 5600;

/// How a run ended, as reported by its provider.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RunOutcome {
    /// The exit code, if the program exited.
    pub exit_code: Option<i32>,
    /// The signal, if one terminated the program.
    pub signal: Option<i32>,
    /// The failure reason; `None` for exit code 0 with all outputs present.
    pub reason: Option<Reason>,
    /// Elapsed time.
    pub wall_ms: u64,
    /// Processor time.
    pub cpu_ms: u64,
    /// Peak memory use.
    pub memory_peak_bytes: u64,
    /// The declared outputs that were found, stored by content digest in the provider's artifact store.
    pub outputs: Vec<FileRef>,
    /// The logs, named `stdout` and `stderr`, likewise. Empty logs may be left out.
    pub logs: Vec<FileRef>,
}

/// A content-addressed file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRef {
    /// Relative path in the run's folder, or the log's name.
    pub path: String,
    /// SHA-256 of the content.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
}

/// The holder's record of a run that ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedRun {
    /// The task.
    pub task: TaskId,
    /// Under which fence it was bound.
    pub fence: Fence,
    /// The run's number within the task, starting at 1.
    pub run: u32,
    /// The region that ran it.
    pub provider: MemberId,
    /// The exit code, if the program exited and the provider reported it.
    pub exit_code: Option<i32>,
    /// The signal, if one terminated the program.
    pub signal: Option<i32>,
    /// Why the run failed; `None` for success.
    pub reason: Option<Reason>,
    /// Its logs, stored with the task's results. `None` if they were lost with the run.
    pub logs: Option<Vec<FileRef>>,
    /// When it was recorded; for display only.
    pub at: Timestamp,
}

impl RunOutcome {
    /// Content digest of the canonical encoding, by which custody compares ends.
    pub fn digest(&self) -> ContentDigest {
        ContentDigest::of(&consensus_base::codec::encode(1, self).expect("an outcome has only plain fields"))
    }

    /// Whether the run succeeded.
    pub fn is_success(&self) -> bool {
        self.reason.is_none()
    }

    /// Whether the outcome is within the size limits for peer input.
    pub fn is_bounded(&self) -> bool {
        let files = self.outputs.iter().chain(&self.logs);
        self.outputs.len() + self.logs.len() <= FILES_MAX
            && files.into_iter().all(|f| f.path.len() <= PATH_BYTES_MAX)
            && self.reason.as_ref().is_none_or(|r| r.detail.len() <= TEXT_BYTES_MAX)
    }

    /// Whether the origin has files to fetch.
    pub fn has_files(&self) -> bool {
        !self.outputs.is_empty() || !self.logs.is_empty()
    }
}
