//! The checks of a host: the one machine on which a backend runs commands. The backend reports what it finds, and the
//! node decides what is taken out of service.

use crate::contract::RunKey;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a backend waits for the checks that a request repeats.
pub const RECHECK_TIMEOUT: Duration = Duration::from_secs(35);

/// A request for a [`HostReport`]. Start from `default()`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostRequest {
    /// The devices that new runs must not get, until the next request.
    pub excluded_chips: BTreeSet<String>,
    /// Check the disk now, instead of reporting its latest periodic check.
    pub recheck_disk: bool,
    /// The same for the chips.
    pub recheck_chips: bool,
    /// The node still needs checkpoints or results from this machine, so a shutdown should wait.
    pub is_collecting: bool,
    /// Start the operator's own check, as soon as no run has chips. The report does not wait for it.
    pub start_check: bool,
}

/// The results of a host's checks. Start from `default()`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostReport {
    /// What is wrong with the disk of the runs' folders.
    pub disk: Option<Problem>,
    /// The devices that were detected since the backend was opened, and those that runs hold.
    pub chips: Vec<ChipReport>,
    /// Why `chips` may be incomplete.
    pub listing_failure: Option<String>,
    /// The machine is stopping its runs in order to shut down.
    pub is_shutting_down: bool,
    /// The operator's own check has failed, and has not passed since.
    pub check: Option<Problem>,
    /// That check is running.
    pub is_checking: bool,
    /// The addresses of all its interfaces. Empty if they are not known.
    pub addresses: BTreeSet<std::net::IpAddr>,
}

impl HostReport {
    /// The problem of a chip that was there earlier and was not detected.
    pub fn absence(&self) -> Problem {
        match &self.listing_failure {
            Some(why) => Severity::Transient.because(why),
            None => Severity::Broken.because("it is no longer detected"),
        }
    }
}

/// One accelerator. Start from `default()`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChipReport {
    /// Stays the same across restarts.
    pub id: String,
    /// Its dictionary code; empty if it was not detected.
    pub model: String,
    /// What is wrong with it.
    pub problem: Option<Problem>,
    /// The runs that were given it and are not removed yet.
    pub runs: Vec<RunKey>,
}

/// A failed check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// What follows from it.
    pub severity: Severity,
    /// What the check found.
    pub detail: String,
}

/// How bad a problem is. New runs avoid the part in each case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It may end by itself, as a full disk or a hanging tool does.
    Transient,
    /// The part needs an operator. Its runs may still be healthy.
    Broken,
    /// The part is gone, and its runs cannot continue.
    Lost,
}

impl Severity {
    /// A problem of this severity.
    pub fn because(self, detail: impl Into<String>) -> Problem {
        Problem { severity: self, detail: detail.into() }
    }
}
