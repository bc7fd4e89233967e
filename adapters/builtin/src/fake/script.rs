//! What a fake run does.

use cpi::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The environment variable that may hold a run's script as JSON. Tasks may set it, because it is not a reserved name.
pub const SCRIPT_VARIABLE: &str = "FAKE_SCRIPT";

/// The behaviour of a fake run. The default ends at once with exit code 0.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct FakeScript {
    /// Delay before the run starts, in ms.
    pub start_ms: u64,
    /// Duration in ms, not counting time spent frozen.
    pub run_ms: u64,
    /// Its exit code.
    pub exit_code: i32,
    /// Overrides the reason derived from the exit code.
    pub reason: Option<ReasonCode>,
    /// What it writes to standard output, all at its start.
    pub stdout: String,
    /// Likewise to standard error.
    pub stderr: String,
    /// Contents of the output files, by path.
    pub files: BTreeMap<String, String>,
    /// When it saves its only checkpoint, in ms after its start. That needs a folder for files.
    pub save_after_ms: Option<u64>,
    /// Makes `submit` fail with this code, without creating the run.
    pub refuse: Option<ReasonCode>,
    /// How the platform misbehaves.
    pub lie: Option<Lie>,
}

/// Simulated platform faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lie {
    /// No events are sent; only `status` and `list` show changes.
    Silent,
    /// Each event is sent three times.
    Repeats,
    /// `running` is sent again after the end.
    LateRunning,
    /// `submit` starts the run but returns `adapter_down`.
    SubmitLostAnswer,
    /// The run disappears instead of ending: `status` no longer finds it.
    Vanishes,
    /// A cancel is accepted and does nothing.
    IgnoresCancel,
}
