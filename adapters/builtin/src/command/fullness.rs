//! Keeps a workspace within the size of a folder that no file system limits, without ending it.
//!
//! Its terminals are warned when the folder is nearly full. Once it is full, the soft limit on file sizes of all its
//! processes is 0, so writes fail as on a full disk, and deleting works. Only a workspace that lifts that limit is stopped.

use cpi::units::ByteSize;

/// The least growth of a full folder at which the workspace is stopped. Folders and mapped files still grow.
const MARGIN_BYTES_MIN: u64 = 256 << 20;

/// What a count has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// More than nine tenths are used.
    NearlyFull,
    /// Writes must fail from now on.
    Full,
    /// Writes may succeed again.
    Freed,
    /// The folder keeps growing, so the run must stop.
    Overrun,
}

/// The state of one folder.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fullness {
    is_warned: bool,
    /// One count may find a moved file twice, so it takes two.
    was_over: bool,
    is_full: bool,
    /// Set by the first count after writes were refused.
    ceiling_bytes: Option<u64>,
}

impl Fullness {
    /// Whether writes must fail.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Takes a complete count of the folder.
    pub fn count(&mut self, used_bytes: u64, size_bytes: u64) -> Option<Change> {
        if self.is_full && used_bytes <= size_bytes {
            *self = Self { is_warned: true, ..Self::default() };
            return Some(Change::Freed);
        }
        if self.is_full {
            let margin_bytes = (size_bytes / 16).max(MARGIN_BYTES_MIN);
            let ceiling_bytes = *self.ceiling_bytes.get_or_insert(used_bytes.saturating_add(margin_bytes));
            return (used_bytes > ceiling_bytes).then_some(Change::Overrun);
        }

        // Allow for file system overhead.
        let is_over = used_bytes > size_bytes.saturating_add(size_bytes / 16);
        self.is_full = std::mem::replace(&mut self.was_over, is_over) && is_over;
        if self.is_full {
            return Some(Change::Full);
        }

        let must_warn = !self.is_warned && used_bytes > size_bytes / 10 * 9;
        self.is_warned = must_warn || (self.is_warned && used_bytes > size_bytes / 10 * 8);
        must_warn.then_some(Change::NearlyFull)
    }
}

impl Change {
    /// The line for the user. `volume` is the folder's path, or `None` for the run's scratch storage.
    pub fn describe(self, volume: Option<&str>, size_bytes: u64) -> String {
        let size = ByteSize(size_bytes >> 20 << 20);
        let (folder, remedy) = match volume {
            Some(path) => (format!("the volume at {path} ({size})"), "run `causeway volume resize`"),
            None => (format!("the scratch storage with /tmp ({size})"), "raise --storage for the next start"),
        };
        match self {
            Self::NearlyFull => format!("{folder} is nearly full: delete files in it, or {remedy}"),
            Self::Full => {
                format!("{folder} is full, so all writes fail as \"File too large\": delete files in it, or {remedy}")
            }
            Self::Freed => format!("{folder} has room again"),
            Self::Overrun => format!("{folder} was full and kept growing: delete files in it, or {remedy}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Freed, Full, NearlyFull, Overrun};
    use super::*;

    fn changes(counts_mib: &[u64]) -> Vec<Option<Change>> {
        let mut fullness = Fullness::default();
        counts_mib.iter().map(|mib| fullness.count(mib << 20, 100 << 20)).collect()
    }

    #[test]
    fn a_folder_warns_once_fills_at_the_second_count_and_is_freed() {
        let expected = [None, Some(NearlyFull), None, None, None, None, Some(Full), None, Some(Freed), None];
        assert_eq!(changes(&[50, 95, 85, 200, 95, 200, 200, 150, 100, 95]), expected);
    }

    #[test]
    fn only_growth_after_writes_were_refused_stops_the_run() {
        assert_eq!(changes(&[900, 5000, 9000, 9100, 9300]), [Some(NearlyFull), Some(Full), None, None, Some(Overrun)]);
    }
}
