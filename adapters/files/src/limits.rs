//! The limits that a run has hit, and the text that names each one with the setting to raise.

use cpi::reason::{Reason, ReasonCode};
use cpi::task::GRACE_PERIOD_MS_MAX;
use cpi::units::{ByteSize, DurationText};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The least default grace period of a task with chips or a checkpoint: time for a training step, and for writing
/// 100 GB at 500 MB/s. A program that exits sooner does not use it up.
pub const SAVING_GRACE_MS: u64 = 300_000;
/// For how long a lapsed lease suspends the time limit of a frozen run. No node keeps such a run for longer.
pub const FROZEN_MS_MAX: u64 = 24 * 3_600_000;

/// What programs print, in lower case, if a system call fails because of a limit.
const SYMPTOMS: [(Limit, &[&str]); 5] = [
    (Limit::FileSize, &["file too large", "file size limit exceeded"]),
    (Limit::OpenFiles, &["too many open files"]),
    (Limit::Processes, &["cannot fork", "fork: retry", "can't start new thread", "unable to create native thread"]),
    (Limit::SharedMemory, &["insufficient shared memory", "unable to allocate shared memory", "to file </torch_"]),
    (Limit::Storage, &["no space left on device", "disk quota exceeded"]),
];

/// A limit of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Limit {
    /// Memory, in bytes.
    Memory,
    /// The size of `/dev/shm`, in bytes.
    SharedMemory,
    /// All files together, in bytes.
    Storage,
    /// One file, in bytes.
    FileSize,
    /// The number of processes and threads.
    Processes,
    /// The number of open files of one process.
    OpenFiles,
    /// `max_runtime`, in ms.
    Time,
    /// The operator's cap on one log stream, in bytes.
    Log,
    /// The storage that the files have left no room in for the whole logs, in bytes.
    LogStorage,
    /// The time between SIGTERM and SIGKILL, in ms.
    GracePeriod,
    /// A limit of a later release.
    #[serde(other)]
    Other,
}

impl Limit {
    /// The limits whose typical error messages occur in `output`, the end of a failed command's logs.
    pub fn suggested_by(output: &str) -> Vec<Self> {
        let output = output.to_lowercase();
        let found = SYMPTOMS.into_iter().filter(|(_, texts)| texts.iter().any(|text| output.contains(text)));
        let mut limits: Vec<_> = found.map(|(limit, _)| limit).collect();
        // A full /dev/shm gives the same error as a full disk.
        if limits.contains(&Self::SharedMemory) {
            limits.retain(|limit| *limit != Self::Storage);
        }
        limits
    }
}

/// A limit that a run has hit. `Display` says what happened and what to raise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitHit {
    /// Which limit.
    pub limit: Limit,
    /// Its value, in the limit's unit, if it is known.
    pub value: Option<u64>,
    /// Asking for a longer grace period would not have helped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_capped: bool,
}

impl LimitHit {
    /// A hit of `limit`, whose value is `value`.
    pub fn new(limit: Limit, value: Option<u64>) -> Self {
        Self { limit, value, is_capped: false }
    }

    /// This hit, for a run that was to get a grace period of `asked_ms`. If it got less, its provider has set the time.
    #[must_use]
    pub fn with_asked_grace(self, asked_ms: u64) -> Self {
        let is_final = self.value.is_some_and(|ms| ms < asked_ms || ms >= GRACE_PERIOD_MS_MAX);
        Self { is_capped: self.is_capped || (self.limit == Limit::GracePeriod && is_final), ..self }
    }
}

impl fmt::Display for LimitHit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MEMORY: &str = "raise --memory (`resources.memory`)";
        const STORAGE: &str = "raise --storage (`resources.storage`)";
        let of = self.value.map_or_else(String::new, |value| match self.limit {
            Limit::Time | Limit::GracePeriod => format!(" of {}", DurationText { ms: value }),
            Limit::Processes | Limit::OpenFiles | Limit::Other => format!(" of {value}"),
            _ => format!(" of {}", size(value)),
        });
        match self.limit {
            Limit::Memory => {
                write!(f, "a process was killed at the `memory` limit{of}, which includes /dev/shm: {MEMORY}")
            }
            Limit::SharedMemory => write!(f, "the shared memory{of} in /dev/shm was full: {MEMORY}"),
            Limit::Storage => {
                write!(f, "the run's files, with /tmp and downloads, reached the `storage` limit{of}: {STORAGE}")
            }
            Limit::FileSize => {
                write!(f, "a file reached the size limit{of}: {STORAGE}, or --memory if it is in /dev/shm")
            }
            Limit::Processes => write!(
                f,
                "the run reached its limit{of} on processes and threads: raise --cpu (`resources.cpu`), or ask the \
                region's operator"
            ),
            Limit::OpenFiles => {
                write!(f, "a process ran out of open files: only the region's operator can raise the limit{of}")
            }
            Limit::Time => write!(f, "the run reached its time limit{of}: raise --max-runtime (`max_runtime`)"),
            Limit::Log => write!(
                f,
                "a log exceeded the region's `log_bytes_max`{of}, so its middle is left out: write long output to a \
                file and name it in --fetch (`outputs`)"
            ),
            Limit::LogStorage => write!(
                f,
                "the logs did not fit beside the run's files in the `storage`{of}, so the middle of a log is left \
                out: {STORAGE}"
            ),
            Limit::GracePeriod if self.is_capped => write!(
                f,
                "the program was killed at the end of its grace period{of}, and could not have had a longer one: make \
                it exit sooner after SIGTERM, or save checkpoints more often"
            ),
            Limit::GracePeriod => write!(
                f,
                "the program was killed at the end of its grace period{of}: raise --grace-period (`grace_period`)"
            ),
            Limit::Other => write!(f, "the run reached a limit that this release does not know: see its log"),
        }
    }
}

/// Advice for a run whose `output` shows a refused write to one of the mounted folders `paths`.
pub fn refused_write_advice(output: &str, paths: &[&str]) -> Option<String> {
    let is_refusal = |line: &&str| line.contains("Read-only file system") || line.contains("Permission denied");
    let is_named = |path: &&&str| output.lines().filter(is_refusal).any(|line| line.contains(&format!("{path}/")));
    let path = paths.iter().find(is_named)?;

    Some(format!(
        "{path} is a dataset or a model, and this write to it was refused: point the library's cache to another folder, \
        or work on a tree of links (`cp -rs \"$PWD/{path}/.\" work`)"
    ))
}

/// A size as its author wrote it if it is round, and otherwise with one decimal.
fn size(bytes: u64) -> String {
    let exact = ByteSize(bytes).to_string();
    let unit = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift > 0);
    match unit.filter(|_| exact.bytes().take_while(u8::is_ascii_digit).count() > 4) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << shift) as f64),
        None => exact,
    }
}

/// The limits that a run has hit, in order, each once.
#[derive(Debug, Clone, Default)]
pub struct LimitsHit {
    hits: Vec<LimitHit>,
    asked_grace_ms: u64,
}

impl LimitsHit {
    /// Notes a grace period that the task or an order to stop has named. A ban or a shutdown may grant less.
    pub fn note_asked_grace(&mut self, ms: u64) {
        self.asked_grace_ms = self.asked_grace_ms.max(ms);
    }

    /// Records a hit. Returns the line for the run's log, unless the log already has one or needs none.
    pub fn record(&mut self, limit: Limit, value: Option<u64>) -> Option<String> {
        if self.contains(limit) {
            return None;
        }
        let hit = LimitHit::new(limit, value).with_asked_grace(self.asked_grace_ms);
        self.hits.push(hit);
        // A long log has a marker at its gap, and the time limit is always the run's reason.
        (!matches!(limit, Limit::Log | Limit::LogStorage | Limit::Time)).then(|| hit.to_string())
    }

    /// Whether the run has hit `limit`.
    pub fn contains(&self, limit: Limit) -> bool {
        self.hits.iter().any(|hit| hit.limit == limit)
    }

    /// All hits.
    pub fn hits(&self) -> Vec<LimitHit> {
        self.hits.clone()
    }

    /// Appends the hits that may have caused a failure to its detail.
    pub fn explain(&self, reason: Reason) -> Reason {
        if reason.code == ReasonCode::Cancelled {
            return reason;
        }
        let hits = self.hits.iter().filter(|hit| !matches!(hit.limit, Limit::Log | Limit::LogStorage));
        let hits = hits.map(LimitHit::to_string);
        let parts: Vec<_> = [reason.detail].into_iter().filter(|detail| !detail.is_empty()).chain(hits).collect();
        Reason::new(reason.code, parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hit_is_named_once_in_human_units_with_its_flag_and_field() {
        let mut limits = LimitsHit::default();
        limits.record(Limit::Time, Some(5_400_000));
        limits.record(Limit::Log, Some(64 << 20));
        assert_eq!(
            limits.explain(ReasonCode::TimeLimit.into()).detail,
            "the run reached its time limit of 1h30m: raise --max-runtime (`max_runtime`)"
        );
        assert!(limits.record(Limit::Memory, Some(256 << 20)).unwrap().contains("limit of 256 MiB"));
        assert_eq!(limits.record(Limit::Memory, Some(256 << 20)), None);
        assert_eq!([size(8_000_000_000), size((3 << 29) + 1)], ["8 GB", "1.5 GiB"]);
    }

    #[test]
    fn a_longer_grace_period_is_advised_only_if_the_run_could_have_had_it() {
        let advises = |asked_ms: u64, granted_ms: u64| {
            let mut limits = LimitsHit::default();
            limits.note_asked_grace(asked_ms);
            limits.note_asked_grace(granted_ms);
            let line = limits.record(Limit::GracePeriod, Some(granted_ms)).unwrap();

            // The origin words its warning from the stored report.
            let stored = serde_json::to_string(&limits.hits()[0]).unwrap();
            assert_eq!(serde_json::from_str::<LimitHit>(&stored).unwrap().to_string(), line);
            line.contains("--grace-period")
        };

        assert!(advises(5_000, 5_000));
        assert!(!advises(SAVING_GRACE_MS, 5_000), "a ban has cut it short");
        assert!(!advises(GRACE_PERIOD_MS_MAX, GRACE_PERIOD_MS_MAX), "it is the longest");
    }

    #[test]
    fn only_a_refused_write_to_a_mounted_folder_gets_advice() {
        let output = "reading model/a\nOSError: [Errno 30] Read-only file system: '/work/arrow/train/tmp1'";
        assert!(refused_write_advice(output, &["model", "arrow"]).unwrap().starts_with("arrow is a dataset"));
        assert_eq!(refused_write_advice(output, &["model"]), None);
    }

    #[test]
    fn full_shared_memory_is_not_taken_for_a_full_disk() {
        let torch = "RuntimeError: unable to write to file </torch_1_2>: No space left on device (28)";
        assert_eq!(Limit::suggested_by(torch), [Limit::SharedMemory]);
        assert_eq!(Limit::suggested_by("cp: No space left on device"), [Limit::Storage]);
    }
}
