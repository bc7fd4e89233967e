//! Stops a machine's runs before it shuts down. This works on the runs folder alone, so runs get their grace period and
//! save their checkpoints even if the node cannot be reached; it then collects them after the reboot.
//!
//! ```text
//! shutdown.json     until when the machine takes no runs; void after a reboot
//! collecting.json   when the node last said that it still needs files from this machine
//! ```

use super::clock;
use super::folder::{self, Control, RunFolder};
use adapter_contract::role::RunRole;
use adapter_files::limits::SAVING_GRACE_MS;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

const SHUTDOWN: &str = "shutdown.json";
const COLLECTING: &str = "collecting.json";
/// If the machine is still up this long after the time limit, it takes runs again.
const CLOSED_MS: u64 = 10 * 60_000;
/// A node that has not asked for this long is not waited for. It covers a reconnection.
const SILENCE_MS: u64 = 45_000;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A time in one boot.
#[derive(Serialize, Deserialize)]
struct Moment {
    boot_id: String,
    boot_ms: u64,
}

fn write_moment(runs_dir: &Path, name: &str, boot_ms: u64) -> io::Result<()> {
    folder::write_json(runs_dir, name, &Moment { boot_id: clock::boot_id().to_owned(), boot_ms })
}

fn read_moment(runs_dir: &Path, name: &str) -> u64 {
    let moment = folder::read_json::<Moment>(&runs_dir.join(name)).ok();
    moment.filter(|moment| moment.boot_id == clock::boot_id()).map_or(0, |moment| moment.boot_ms)
}

pub(super) fn is_announced(runs_dir: &Path) -> bool {
    clock::boot_ms() < read_moment(runs_dir, SHUTDOWN)
}

pub(super) fn note_collecting(runs_dir: &Path) {
    let _ = write_moment(runs_dir, COLLECTING, clock::boot_ms());
}

/// What [`stop_runs`] achieved.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Stopped {
    /// Runs that were asked to stop.
    pub signalled: usize,
    /// Runs that have not ended.
    pub running: usize,
    /// Ended runs whose files are still on this machine.
    pub undelivered: usize,
}

/// Closes the machine to new runs, stops those that it has, and waits until the node has delivered their checkpoints.
/// Blocks for at most `limit`, of which a grace period may take half. A service's replica keeps serving for the other
/// half, so that its origin can replace it first.
pub fn stop_runs(runs_dir: &Path, limit: Duration) -> io::Result<Stopped> {
    let (began, limit_ms) = (clock::boot_ms(), u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
    let until = began.saturating_add(limit_ms);
    write_moment(runs_dir, SHUTDOWN, until.saturating_add(CLOSED_MS))?;
    let mut signalled = std::collections::BTreeSet::new();
    loop {
        let now = clock::boot_ms();
        let is_node_silent = now > read_moment(runs_dir, COLLECTING).max(began) + SILENCE_MS;
        let spares_replicas = !is_node_silent && now < began.saturating_add(limit_ms / 2);

        let mut stopped = Stopped::default();
        for entry in std::fs::read_dir(runs_dir)?.flatten() {
            let run = RunFolder(entry.path());
            if entry.file_name().to_string_lossy().starts_with('.') || !run.path(folder::REQUEST).exists() {
                continue;
            }
            if has_ended(&run) {
                stopped.undelivered += 1;
                continue;
            }
            stopped.running += 1;
            if spares_replicas && is_replica(&run) {
                continue;
            }
            if !signalled.contains(&run.0) && interrupt(&run, limit_ms / 2).is_ok() {
                signalled.insert(run.0);
            }
        }

        let is_collected = stopped.undelivered == 0 || is_node_silent;
        if (stopped.running == 0 && is_collected) || now >= until {
            return Ok(Stopped { signalled: signalled.len(), ..stopped });
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// After a power cut, a run's files may be empty. Only a run of this boot can still be waiting for its supervisor.
fn has_ended(run: &RunFolder) -> bool {
    let is_starting =
        || run.supervisor().is_none() && run.read_record().is_ok_and(|record| record.boot_id == clock::boot_id());
    run.path(folder::EXIT).exists() || !(is_starting() || run.is_supervised())
}

fn is_replica(run: &RunFolder) -> bool {
    run.read_record().is_ok_and(|record| matches!(record.request.role, RunRole::Replica(_)))
}

fn interrupt(run: &RunFolder, grace_ms_max: u64) -> io::Result<()> {
    let grace_ms = run.read_record()?.options.grace_ms.unwrap_or(SAVING_GRACE_MS).min(grace_ms_max);
    let control = Control::Cancel { grace_ms };
    File::create(run.path(folder::INTERRUPTED))?;
    folder::write_json(&run.0, folder::CANCEL, &control)?;
    // Socket paths are limited to 107 bytes.
    let (open, socket) = (File::open(&run.0)?, UnixDatagram::unbound()?);
    socket.set_nonblocking(true)?;
    let path = format!("/proc/self/fd/{}/{}", open.as_raw_fd(), folder::CONTROL);
    socket.send_to(&serde_json::to_vec(&control)?, path).map(drop)
}

/// Lets a machine that did not shut down take runs again.
pub fn cancel(runs_dir: &Path) -> io::Result<()> {
    write_moment(runs_dir, SHUTDOWN, 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_a_power_cut_left_empty_does_not_count_as_running() {
        let dir = tempfile::tempdir().unwrap();
        let run = RunFolder(dir.path().join("run"));
        std::fs::create_dir(&run.0).unwrap();
        for name in [folder::REQUEST, folder::LOCK] {
            File::create(run.path(name)).unwrap();
        }
        assert_eq!(stop_runs(dir.path(), Duration::ZERO).unwrap().running, 0);
    }

    #[test]
    fn a_shutdown_closes_the_machine_until_it_reboots_or_is_cancelled() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        assert_eq!(stop_runs(dir, Duration::MAX).unwrap(), Stopped::default());
        assert!(is_announced(dir));
        cancel(dir).unwrap();
        assert!(!is_announced(dir));
        folder::write_json(dir, SHUTDOWN, &Moment { boot_id: "earlier".to_owned(), boot_ms: u64::MAX }).unwrap();
        assert!(!is_announced(dir));
    }
}
