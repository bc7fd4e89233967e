//! Checks that the runs folder can be written.

use super::known::lock;
use adapter_contract::host::{Problem, Severity};
use adapter_files::space::Inodes;
use adapter_machine::Schedule;
use nix::errno::Errno;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(30);
/// The interval after a failure, so that the machine is back in service soon after space is freed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A sync can take long while runs write checkpoints.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Within this time a run that has used up the inodes is stopped and gives them back. That is no fault of the machine.
const INODES_GRACE: Duration = Duration::from_secs(60);

/// The latest result of the check. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct DiskCheck {
    problem: Arc<Mutex<Option<Problem>>>,
    pub schedule: Schedule,
}

impl DiskCheck {
    pub fn problem(&self) -> Option<Problem> {
        lock(&self.problem).clone()
    }

    /// Checks `folder` for ever.
    pub async fn run(self, folder: PathBuf) {
        let mut exhausted_at = None;
        loop {
            let path = folder.join(".disk-check");
            let mut writing = tokio::task::spawn_blocking(move || check(&path));
            let written = match tokio::time::timeout(TIMEOUT, &mut writing).await {
                Ok(written) => written,
                Err(_) => {
                    let why = format!("a write to the runs folder has taken over {} s", TIMEOUT.as_secs());
                    *lock(&self.problem) = Some(Severity::Transient.because(why));
                    self.schedule.suspend(writing).await
                }
            };
            let failure = written.ok().and_then(Result::err);
            let pause = if failure.is_some() { RETRY_INTERVAL } else { INTERVAL };

            let lacks_inodes = matches!(failure, Some(Failure::NoInodes));
            exhausted_at = lacks_inodes.then(|| exhausted_at.unwrap_or_else(Instant::now));
            let is_in_grace = exhausted_at.is_some_and(|at| at.elapsed() < INODES_GRACE);
            let problem = failure.filter(|_| !is_in_grace).map(|failure| problem_of(&failure));
            *lock(&self.problem) = problem;
            self.schedule.rest(pause).await;
        }
    }
}

enum Failure {
    NoInodes,
    Io(io::Error),
}

fn check(path: &Path) -> Result<(), Failure> {
    let lacks_inodes = || path.parent().and_then(Inodes::of).is_some_and(|disk| disk.free < disk.floor());

    // Inodes may be freed right after the write has failed, so a second one decides.
    match write(path) {
        Err(error) if error.kind() == io::ErrorKind::StorageFull && lacks_inodes() => Err(Failure::NoInodes),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => write(path).map_err(Failure::Io),
        written => written.map_err(Failure::Io),
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = std::fs::File::create(path)?;
    let _ = std::fs::remove_file(path);
    file.write_all(&[0x55; 4096])?;
    file.sync_data()
}

fn problem_of(failure: &Failure) -> Problem {
    let Failure::Io(error) = failure else {
        let why = "the disk of the runs folder has no free inodes: delete files there (`du --inodes` finds them)";
        return Severity::Transient.because(why.to_owned());
    };

    let severity = match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOSPC | Errno::EDQUOT | Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM) => Severity::Transient,
        _ => Severity::Broken,
    };
    severity.because(format!("the runs folder cannot be written: {error}"))
}
