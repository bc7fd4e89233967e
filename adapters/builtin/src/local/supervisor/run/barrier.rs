//! The step before the command of one rank of a gang: waits until the node finds every rank ready.

use super::Supervision;
use crate::local::{clock, folder};
use std::io;

/// How much of the wait does not count towards the time limit.
const WAIT_MS_MAX: u64 = 24 * 3_600_000;

impl Supervision<'_> {
    /// Returns when the run is released and has a lease, or has been stopped.
    pub(super) fn wait_at_barrier(&mut self) -> io::Result<()> {
        if !self.record.is_rank() || self.cause.is_some() {
            return Ok(());
        }
        std::fs::write(self.folder.path(folder::BARRIER), "")?;
        let began_ms = clock::boot_ms();
        self.time_limit_ms = self.time_limit_ms.saturating_add(WAIT_MS_MAX);
        while self.cause.is_none() && (self.lapsed || !self.folder.path(folder::RELEASED).exists()) {
            self.turn(None)?;
        }
        self.time_limit_ms -= WAIT_MS_MAX.saturating_sub(clock::boot_ms() - began_ms);
        Ok(())
    }
}
