//! A run whose folder is an overlay of inputs that it shares with other runs.
//!
//! Only its supervisor has the overlay. The node sees the upper layer in its place, so whatever is returned by its path
//! must be in that layer.

use crate::delivery::spool::Spool;
use adapter_contract::contract::OutputFound;
use rustix::fs::{Mode, OFlags};
use std::io;
use std::path::{Path, PathBuf};

/// The layers of a run's folder.
#[derive(Debug, Clone)]
pub struct Layers {
    /// The inputs.
    pub shared: PathBuf,
    /// What the run has created or changed. It is next to the run's folder.
    pub written: PathBuf,
}

impl Layers {
    /// Copies the files that `found` is read from, and that only the shared layer has, to the upper one.
    pub(super) fn copy_up(&self, work: &Path, found: &OutputFound) -> io::Result<()> {
        let mut sources = Spool::linked_files(&found.source);
        sources.push(found.source.clone());

        for path in sources.iter().filter_map(|source| source.strip_prefix(work).ok()) {
            if self.written.join(path).symlink_metadata().is_err() {
                // Opening a file for writing makes the kernel copy it, with its times.
                rustix::fs::open(work.join(path), OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
            }
        }
        Ok(())
    }
}
