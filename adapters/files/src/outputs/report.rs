//! The run report: what a user must know about a run's end besides its exit status.
//!
//! The node asks a backend for it as the optional output [`REPORT_OUTPUT`], so it travels like any output, and a backend
//! that writes none needs no change. The provider adds its own findings and stores the report among the run's logs as
//! [`REPORT_LOG`]. A run with nothing to report has none.

use crate::limits::LimitHit;
use adapter_contract::contract::OutputFound;
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};

/// The reserved output that holds the report.
pub const REPORT_OUTPUT: &str = ".causeway-report.json";
/// The reserved output that holds a tar archive of the files that the run left behind.
pub const LEFT_BEHIND_OUTPUT: &str = ".causeway-left-behind.tar";
/// Set by the origin for an element whose uploads other elements may overwrite. They are kept as files left behind.
pub const KEEP_UPLOADS_VARIABLE: &str = "CAUSEWAY_KEEP_UPLOADS";
/// The report's name among the logs of a result. Fields may be added; any other change needs a new version here.
pub const REPORT_LOG: &str = "report.v1.json";
/// A longer report is not read.
pub const REPORT_BYTES_MAX: u64 = 4 << 20;

/// Notes of each kind. The run's standard error has the rest.
const NOTES_MAX: usize = 100;
const DETAIL_CHARS_MAX: usize = 600;
/// Killed processes that are named.
const COMMANDS_MAX: usize = 10;
const COMMAND_CHARS_MAX: usize = 200;

/// The report of one run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Outputs that were not delivered as the task asked.
    pub outputs: Vec<OutputNote>,
    /// The limits that the run hit.
    pub limits: Vec<LimitHit>,
    /// The processes that were still running when the command ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub killed: Option<KilledProcesses>,
    /// New and changed files that are no declared output.
    pub left_behind: Option<LeftBehind>,
    /// The archive of those files.
    pub kept: Option<KeptArchive>,
}

impl Report {
    /// Whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty() && self.limits.is_empty() && self.killed.is_none() && self.left_behind.is_none()
    }

    /// Records that the provider has stored the archive of the files left behind.
    pub fn keep(&mut self, archive: &OutputFound, for_ms: u64) {
        self.kept = Some(KeptArchive { digest: archive.digest, size_bytes: archive.size_bytes, for_ms });
    }

    /// Adds the report of another rank of the same run.
    pub fn add_rank(&mut self, rank: usize, other: Self) {
        for note in other.outputs {
            self.note(&note.path, note.kind, &format!("rank {rank}: {}", note.detail));
        }
        if self.limits.is_empty() {
            self.limits = other.limits;
        }
        if let Some(killed) = other.killed {
            self.killed.get_or_insert_default().add(killed.count, killed.commands);
        }
        let Some(other) = other.left_behind else { return };
        let all = self.left_behind.get_or_insert_default();
        all.files = all.files.saturating_add(other.files);
        all.size_bytes = all.size_bytes.saturating_add(other.size_bytes);
        all.checkpoint_files = all.checkpoint_files.saturating_add(other.checkpoint_files);
        all.checkpoint_bytes = all.checkpoint_bytes.saturating_add(other.checkpoint_bytes);
        all.kept_files = all.kept_files.saturating_add(other.kept_files);
        all.kept_bytes = all.kept_bytes.saturating_add(other.kept_bytes);
        all.bytes_max = all.bytes_max.saturating_add(other.bytes_max);
        all.problem = all.problem.take().or(other.problem);
        all.largest.extend(other.largest);
        all.largest.sort_by_key(|file| std::cmp::Reverse(file.size_bytes));
        all.largest.truncate(super::left_behind::NAMED_MAX);
    }

    /// Adds a note about the output `path`, within the bounds of a report.
    pub fn note(&mut self, path: &str, kind: NoteKind, detail: &str) {
        if self.outputs.iter().filter(|note| note.kind == kind).count() < NOTES_MAX {
            let detail = detail.chars().take(DETAIL_CHARS_MAX).collect();
            self.outputs.push(OutputNote { path: path.to_owned(), kind, detail });
        }
    }
}

/// An output that was not delivered as asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputNote {
    /// The output.
    pub path: String,
    /// What happened to it.
    pub kind: NoteKind,
    /// The cause.
    pub detail: String,
}

/// What happened to an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoteKind {
    /// It was delivered without one of its entries.
    EntrySkipped,
    /// It went to the origin instead of its object store.
    NotUploaded,
    /// It exists and could not be collected.
    NotReturned,
    /// It is an input that the run did not touch, and so was not returned.
    Unchanged = 4,
    /// It was returned with inputs that the run did not touch.
    HasInputs = 5,
    /// Ranks wrote different versions of it, which are under `.causeway-ranks/RANK/`.
    RanksDiffer = 6,
    /// A kind of a later release.
    // Serde requires it to be last, and its discriminant is released.
    #[serde(other)]
    Other = 3,
}

/// The processes that a command left running when it ended by itself, and that were killed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KilledProcesses {
    /// How many there were.
    pub count: u64,
    /// The first distinct command lines, shortened.
    pub commands: Vec<String>,
}

impl KilledProcesses {
    /// Adds `count` processes, within the bounds of a report.
    pub fn add(&mut self, count: u64, commands: Vec<String>) {
        self.count = self.count.saturating_add(count);
        for command in commands {
            let command: String = command.chars().take(COMMAND_CHARS_MAX).collect();
            if self.commands.len() < COMMANDS_MAX && !self.commands.contains(&command) {
                self.commands.push(command);
            }
        }
    }
}

/// The files that a run left behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeftBehind {
    /// How many there were.
    pub files: u64,
    /// Their total length.
    pub size_bytes: u64,
    /// How many of them are in the checkpoint folder.
    pub checkpoint_files: u64,
    /// The total length of those.
    pub checkpoint_bytes: u64,
    /// How many are in the archive.
    pub kept_files: u64,
    /// The total length of those.
    pub kept_bytes: u64,
    /// The most that could be kept of this run.
    pub bytes_max: u64,
    /// The largest files, in descending order.
    pub largest: Vec<LeftFile>,
    /// A failure that kept files out of the archive.
    pub problem: Option<String>,
}

impl LeftBehind {
    /// Records that there is no archive.
    pub fn lose(&mut self, problem: String) {
        (self.kept_files, self.kept_bytes, self.problem) = (0, 0, Some(problem));
        self.largest.iter_mut().for_each(|file| file.kept = false);
    }
}

/// A file that a run left behind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftFile {
    /// Its name in the archive: relative to the run's folder, or below a name such as `.causeway-tmp`.
    pub path: String,
    /// Its length.
    pub size_bytes: u64,
    /// Whether it is in the archive.
    pub kept: bool,
}

/// An archive in the provider's artifact store that the origin fetches on request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptArchive {
    /// SHA-256 of the content.
    pub digest: ContentDigest,
    /// Its length.
    pub size_bytes: u64,
    /// How long after the run's end the provider has it.
    pub for_ms: u64,
}
