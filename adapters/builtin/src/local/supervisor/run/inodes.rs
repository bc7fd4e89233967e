//! Stops a run that uses up the inodes of its disk, and lets the other runs there end in good order.

use super::Supervision;
use crate::local::folder;
use crate::local::supervisor::volumes::RunVolume;
use adapter_files::limits::Limit;
use adapter_files::space::{InodeWatch, TooManyFiles};
use cpi::reason::{Reason, ReasonCode};
use nix::sys::wait::WaitStatus;
use std::time::{Duration, Instant};

/// How long the end of a run waits for another run to give back inodes.
const WAIT_MAX: Duration = Duration::from_secs(30);
const WAIT_INTERVAL: Duration = Duration::from_millis(200);

/// Like a run over its storage, it is the task's fault.
fn reason_of(finding: TooManyFiles, volume: Option<&str>) -> Reason {
    let place = volume.map(|path| format!("in the volume at {path}, ")).unwrap_or_default();
    Reason::new(ReasonCode::KilledBySignal, format!("{place}{finding}"))
}

impl Supervision<'_> {
    /// Applies `check` to the run's own folders and to each volume.
    fn find_too_many_files(&mut self, check: fn(&mut InodeWatch) -> Option<TooManyFiles>) -> Option<Reason> {
        let own = check(&mut self.inodes).map(|finding| reason_of(finding, None));
        let in_volume =
            |volume: &mut RunVolume| check(&mut volume.inodes).map(|finding| reason_of(finding, Some(volume.path())));
        own.or_else(|| self.volumes.iter_mut().find_map(in_volume))
    }

    pub(super) fn poll_inodes(&mut self) {
        // There is no grace period, in which the run would take the rest.
        if let Some(reason) = self.find_too_many_files(InodeWatch::poll) {
            self.stop(reason, 0);
        }
    }

    /// Call this once the run has no processes, and before anything is saved.
    pub(super) fn settle_inodes(&mut self) {
        let has_succeeded = self.cause.is_none() && matches!(self.status, Some(WaitStatus::Exited(_, 0)));
        let found = self.find_too_many_files(InodeWatch::conclude);
        if found.is_some() {
            self.volumes.iter().for_each(RunVolume::release_spare_inodes);
        }

        match found {
            // Its files are its result, and the disk can still store that.
            Some(_) if has_succeeded && !self.inodes.is_exhausted() => {}
            Some(reason) => self.fail_for_inodes(reason),
            None if has_succeeded => {}
            None => self.excuse_failure(),
        }

        let began = Instant::now();
        while self.inodes.is_exhausted() && began.elapsed() < WAIT_MAX {
            std::thread::sleep(WAIT_INTERVAL);
        }
    }

    /// Frees the inodes at once, because the result needs some, and so do the other runs. A volume keeps its files.
    fn fail_for_inodes(&mut self, reason: Reason) {
        self.logs.note(&reason.detail);
        // A download reports a full disk as the provider's fault.
        if self.cause.as_ref().is_none_or(|cause| cause.code == ReasonCode::DiskFull) {
            self.cause = Some(reason);
        }
        if self.inodes.conclude().is_none() {
            return;
        }

        let work = self.folder.path(folder::WORK);
        let checkpoint = self.record.options.checkpoint.as_ref().map(|checkpoint| work.join(&checkpoint.path));
        self.inodes.delete_new_files(checkpoint.as_slice());
        if self.inodes.is_exhausted() {
            // What remains of the checkpoint's folder must not replace the last save.
            self.saver = None;
            self.inodes.delete_new_files(&[]);
        }
        self.logs.note("the run's newest files were deleted to free inodes");
    }

    /// A command that could not create a file because others had all inodes has not failed by its own fault.
    fn excuse_failure(&mut self) {
        let was_exhausted = self.inodes.was_exhausted() || self.volumes.iter().any(|it| it.inodes.was_exhausted());
        if was_exhausted && self.cause.is_none() && Limit::suggested_by(&self.logs.tails()).contains(&Limit::Storage) {
            self.cause = Some(Reason::new(ReasonCode::DiskFull, "other files had used up the inodes of the disk"));
        }
    }
}
