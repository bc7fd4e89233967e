//! Garbage collection of unpinned artifacts and expired run results.

use crate::pins::{PinOwner, ms_of};
use crate::store::{ArtifactStore, digest_at, stored_files};
use adapter_contract::contract::RunKey;
use node_storage::gate::{self, Action};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Grace periods before garbage collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Retention of unpinned artifacts, such as an upload whose task is not submitted yet. Default one day.
    pub unpinned: Duration,
    /// Results of a run that its origin has not fetched. Default seven days.
    pub results: Duration,
}

impl Default for Retention {
    fn default() -> Self {
        Self { unpinned: Duration::from_secs(24 * 3600), results: Duration::from_secs(7 * 24 * 3600) }
    }
}

impl ArtifactStore {
    /// Removes expired result pins, old partial files and old unpinned artifacts. Returns the number of artifacts
    /// removed. Blocking.
    pub fn collect(&self, now: SystemTime, retention: Retention) -> io::Result<usize> {
        self.collect_except(now, retention, |_| false)
    }

    /// Like [`Self::collect`], but keeps the results of the runs whose origin still waits for them.
    pub fn collect_except(
        &self,
        now: SystemTime,
        retention: Retention,
        is_awaited: impl Fn(RunKey) -> bool,
    ) -> io::Result<usize> {
        if !gate::allows(Action::ExpireFiles) {
            return Ok(0);
        }

        let before = |kept: Duration| now.checked_sub(kept).unwrap_or(UNIX_EPOCH);
        // Collect before the loop, which would otherwise hold the lock that `unpin` also takes.
        let waited_too_long = self.pins().runs_before(ms_of(before(retention.results)));
        for owner in waited_too_long {
            if !matches!(owner, PinOwner::Run(key) if is_awaited(key)) {
                self.unpin(owner)?;
            }
        }
        self.clear_unclaimed_inputs()?;
        let mut removed = 0;
        let limit = before(retention.unpinned);
        let old = |path: &Path| std::fs::metadata(path).and_then(|meta| meta.modified()).is_ok_and(|at| at < limit);
        for entry in std::fs::read_dir(self.root().join("partial"))? {
            let path = entry?.path();
            if old(&path) {
                self.remove_partial(&path);
            }
        }
        self.idle_journals(limit).iter().for_each(|journal| self.remove_partial(&journal.path));
        self.expire_sessions(now);

        for path in stored_files(self.root())? {
            let Some(digest) = digest_at(&path) else { continue };
            // Hold the lock during removal, so a concurrent pin either protects the artifact or finds it already gone.
            let pins = self.pins();
            let is_expired = !pins.is_pinned(&digest) && self.find(&digest).is_some_and(|path| old(&path));
            if is_expired && self.remove_unpinned(pins, &digest).is_ok() {
                removed += 1;
            }
        }

        self.objects().purge();
        self.clear_stale_holders()?;
        self.clear_stale_lists()?;
        Ok(removed)
    }
}
