//! The result of the command: its exit status, reason and resource usage.

use crate::program::platform::Notice;
use crate::proto;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::Signal;
use nix::sys::time::TimeValLike as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// The result, kept until it is reported.
#[derive(Clone)]
pub(in crate::program) struct Ended {
    pub end: proto::End,
    pub at: Instant,
    /// Set if the command was stopped because the platform ends the job.
    pub notice: Option<Notice>,
    /// The file of each of `end.outputs`.
    pub sources: Vec<PathBuf>,
}

impl Ended {
    pub(super) fn without_command(reason: Reason) -> Self {
        let at = Instant::now();
        Self { end: end_of(None, Some(reason), Duration::ZERO, Vec::new()), at, notice: None, sources: Vec::new() }
    }
}

pub(super) fn reason_of(status: Option<ExitStatus>) -> Option<Reason> {
    let Some(status) = status else { return Some(Reason::new(ReasonCode::Internal, "failed to read the exit status")) };
    if let Some(number) = status.signal() {
        let name = Signal::try_from(number).map_or_else(|_| number.to_string(), |signal| signal.as_str().to_owned());
        return Some(Reason::new(ReasonCode::KilledBySignal, name));
    }
    match status.code() {
        Some(0) => None,
        code => Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {}", code.unwrap_or(-1)))),
    }
}

pub(super) fn end_of(
    status: Option<ExitStatus>,
    reason: Option<Reason>,
    ran_for: Duration,
    outputs: Vec<proto::OutputFound>,
) -> proto::End {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN).ok();
    let cpu_ms = usage.map_or(0, |usage| (usage.user_time() + usage.system_time()).num_milliseconds());
    proto::End {
        exit_code: status.and_then(|status| status.code()),
        signal: status.and_then(|status| status.signal()),
        reason_code: reason.as_ref().map(|reason| reason.code.code().to_owned()).unwrap_or_default(),
        reason_detail: reason.map(|reason| reason.detail).unwrap_or_default(),
        wall_ms: u64::try_from(ran_for.as_millis()).unwrap_or(u64::MAX),
        cpu_ms: u64::try_from(cpu_ms).unwrap_or(0),
        memory_peak_bytes: usage.map_or(0, |usage| u64::try_from(usage.max_rss()).unwrap_or(0) * 1024),
        outputs,
    }
}
