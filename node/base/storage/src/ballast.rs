//! The ballast file, which reserves disk space for emergencies.
//!
//! Submissions and uploads are refused much earlier (`data.free_bytes_min`), but running tasks and other programs keep
//! writing. When the disk is almost full, the ballast is deleted so that the node can start and make essential writes.
//! It is recreated once there is enough space.

use crate::disk::DiskSpace;
use node_telemetry::background::Ticks;
use node_telemetry::spawn::spawn_blocking;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The ballast is deleted below this many free bytes, which is enough for a few seconds of logs.
const LOW_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The ballast of a data folder.
#[derive(Debug, Clone)]
pub struct Ballast {
    path: PathBuf,
    bytes: u64,
    room: DiskSpace,
}

/// The action that the current free space calls for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BallastAction {
    GiveUp { free_bytes: u64, bytes: u64 },
    Make,
}

impl Ballast {
    /// The ballast of `bytes` in `folder`; 0 for none.
    pub fn new(folder: &Path, bytes: u64, space: DiskSpace) -> Self {
        Self { path: folder.join("ballast"), bytes, room: space }
    }

    /// Decides whether to delete or create the ballast. Costs two cheap system calls.
    fn due(&self) -> Option<BallastAction> {
        let free_bytes = self.room.free_bytes().ok()?;
        let held = std::fs::metadata(&self.path).map(|file| file.len()).ok();
        match held {
            Some(bytes) if free_bytes < LOW_BYTES || self.bytes == 0 => {
                Some(BallastAction::GiveUp { free_bytes, bytes })
            }
            None if self.bytes > 0 && free_bytes >= self.room.free_bytes_min().saturating_add(self.bytes) => {
                Some(BallastAction::Make)
            }
            _ => None,
        }
    }

    /// Deletes the ballast if the disk is almost full, or creates it if there is enough space. Blocking.
    pub fn look(&self) {
        match self.due() {
            Some(BallastAction::GiveUp { free_bytes, bytes }) => match std::fs::remove_file(&self.path) {
                Ok(()) if self.bytes > 0 => {
                    tracing::error!(free_bytes, bytes, "disk is almost full; deleted the ballast file");
                }
                Ok(()) => {}
                Err(error) => tracing::error!(%error, "failed to delete the ballast file"),
            },
            Some(BallastAction::Make) => match self.make() {
                Ok(()) => tracing::debug!(bytes = self.bytes, "created the ballast file"),
                Err(error) => {
                    let _ = std::fs::remove_file(&self.path);
                    tracing::warn!(%error, "failed to create the ballast file");
                }
            },
            None => {}
        }
    }

    fn make(&self) -> io::Result<()> {
        let file = File::options().write(true).create_new(true).open(&self.path)?;
        let length = i64::try_from(self.bytes).map_err(io::Error::other)?;
        nix::fcntl::posix_fallocate(&file, 0, length)?;
        file.sync_all()
    }

    /// Checks free space periodically until `stop` is cancelled.
    pub async fn keep(self, stop: CancellationToken) {
        let mut ticks = Ticks::new(POLL_INTERVAL, &stop);
        while ticks.next().await {
            // The common case; avoid waking a blocking thread.
            if self.due().is_none() {
                continue;
            }
            let ballast = self.clone();
            if spawn_blocking(move || ballast.look()).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_is_created_once_and_deleted_if_disabled() {
        let folder = tempfile::tempdir().expect("a folder");
        let space = DiskSpace::new(folder.path(), 0);
        let ballast = Ballast::new(folder.path(), 1 << 20, space.clone());
        assert_eq!(ballast.due(), Some(BallastAction::Make));
        ballast.look();
        assert_eq!(ballast.due(), None);
        ballast.look();
        assert_eq!(std::fs::metadata(folder.path().join("ballast")).expect("made").len(), 1 << 20);
        Ballast::new(folder.path(), 0, space).look();
        assert!(!folder.path().join("ballast").exists());
        // No space beyond `free_bytes_min`.
        Ballast::new(folder.path(), 1 << 20, DiskSpace::new(folder.path(), u64::MAX)).look();
        assert!(!folder.path().join("ballast").exists());
    }
}
