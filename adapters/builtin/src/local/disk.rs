//! Checks that the runs folder can be written.

use super::known::lock;
use adapter_contract::host::{Problem, Severity};
use adapter_machine::internal::Schedule;
use nix::errno::Errno;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);
/// The interval after a failure, so that the machine is back in service soon after space is freed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A sync can take long while runs write checkpoints.
const TIMEOUT: Duration = Duration::from_secs(120);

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
        loop {
            let path = folder.join(".disk-check");
            let mut writing = tokio::task::spawn_blocking(move || write(&path));
            let written = match tokio::time::timeout(TIMEOUT, &mut writing).await {
                Ok(written) => written,
                Err(_) => {
                    let why = format!("a write to the runs folder has taken over {} s", TIMEOUT.as_secs());
                    *lock(&self.problem) = Some(Severity::Transient.because(why));
                    self.schedule.suspend(writing).await
                }
            };
            let problem = written.ok().and_then(Result::err).map(|error| problem_of(&error));
            let pause = if problem.is_some() { RETRY_INTERVAL } else { INTERVAL };
            *lock(&self.problem) = problem;
            self.schedule.rest(pause).await;
        }
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = std::fs::File::create(path)?;
    let _ = std::fs::remove_file(path);
    file.write_all(&[0x55; 4096])?;
    file.sync_data()
}

fn problem_of(error: &io::Error) -> Problem {
    let severity = match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOSPC | Errno::EDQUOT | Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM) => Severity::Transient,
        _ => Severity::Broken,
    };
    severity.because(format!("the runs folder cannot be written: {error}"))
}
