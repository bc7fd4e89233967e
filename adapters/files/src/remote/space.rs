//! Shares one claim on the disk among the files of a download, so that few of their writes call the ledger.

use crate::space::Claim;
use cpi::reason::{Reason, ReasonCode};
use std::cell::Cell;

/// The claim doubles, in steps of up to this. Writes are reported to it in the same steps.
const STEP_BYTES_MAX: u64 = 16 << 20;

/// The space of all files. Without a claim, nothing is refused.
#[derive(Default)]
pub(super) struct SharedSpace {
    claim: Option<Claim>,
    claimed_bytes: Cell<u64>,
    /// Claimed, and not yet given to a file.
    spare_bytes: Cell<u64>,
    /// Written, and not yet reported to the claim.
    unreported_bytes: Cell<u64>,
}

impl SharedSpace {
    pub fn new(claim: Option<Claim>) -> Self {
        Self { claim, ..Self::default() }
    }

    /// Makes sure that files can get `bytes` more. Blocks while caches give way.
    pub fn reserve(&self, bytes: u64) -> Result<(), Reason> {
        let lacking = bytes.saturating_sub(self.spare_bytes.get());
        let Some(claim) = self.claim.as_ref().filter(|_| lacking > 0) else { return Ok(()) };

        let step = lacking.max(self.claimed_bytes.get().min(STEP_BYTES_MAX));
        claim.written(self.unreported_bytes.take());
        claim.grow(step).map_err(|error| Reason::new(ReasonCode::DiskFull, error.to_string()))?;

        self.claimed_bytes.update(|claimed| claimed + step);
        self.spare_bytes.update(|spare| spare + step);
        Ok(())
    }

    pub fn for_file(&self) -> FileSpace<'_> {
        FileSpace { shared: self, unwritten_bytes: Cell::new(0) }
    }

    fn written(&self, bytes: u64) {
        let Some(claim) = &self.claim else { return };

        self.unreported_bytes.update(|unreported| unreported + bytes);
        if self.unreported_bytes.get() >= STEP_BYTES_MAX {
            claim.written(self.unreported_bytes.take());
        }
    }
}

/// One file's part of the claim.
pub(super) struct FileSpace<'a> {
    shared: &'a SharedSpace,
    unwritten_bytes: Cell<u64>,
}

impl FileSpace<'_> {
    /// Makes sure that the file can grow by `bytes`.
    pub fn reserve(&self, bytes: u64) -> Result<(), Reason> {
        let lacking = bytes.saturating_sub(self.unwritten_bytes.get());
        self.shared.reserve(lacking)?;

        self.shared.spare_bytes.update(|spare| spare.saturating_sub(lacking));
        self.unwritten_bytes.update(|unwritten| unwritten + lacking);
        Ok(())
    }

    pub fn written(&self, bytes: u64) {
        self.unwritten_bytes.update(|unwritten| unwritten.saturating_sub(bytes));
        self.shared.written(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::Ledger;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_prefix_and_its_files_count_once_and_only_until_they_are_written() {
        let ledger = Ledger::simulated(1000 * GIB);
        let before = ledger.available_bytes();
        let claimed = || before - ledger.available_bytes();
        let space = SharedSpace::new(Some(ledger.empty_claim()));

        space.reserve(600 * GIB).unwrap();
        let files = [space.for_file(), space.for_file()];
        for file in &files {
            file.reserve(300 * GIB).unwrap();
            file.reserve(GIB).unwrap();
        }
        assert_eq!(claimed(), 600 * GIB);
        assert_eq!(space.for_file().reserve(500 * GIB).unwrap_err().code, ReasonCode::DiskFull);

        files[0].written(100 * GIB);
        assert_eq!(claimed(), 500 * GIB);
    }
}
