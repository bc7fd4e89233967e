//! The ranges that were left out of a stored log, which relate its own offsets to those of the running program.

use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The name of a run's result that holds the [`Gaps`] of stdout, stderr and the index, as a JSON array. It exists only
/// if there are any.
pub const GAPS: &str = "log-gaps";

/// Ranges of offsets as written, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps(pub Vec<Range<u64>>);

/// Where a read of a stored log starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Located {
    /// The requested offset, or the end of the gap that contains it.
    pub written: u64,
    /// The same position in the stored log.
    pub stored: u64,
    /// Bytes from there to the next gap.
    pub contiguous: u64,
}

impl Gaps {
    /// Finds the first stored byte at or after an offset as written.
    pub fn locate(&self, offset: u64) -> Located {
        let (mut written, mut skipped, mut contiguous) = (offset, 0_u64, u64::MAX);
        for gap in &self.0 {
            if written < gap.start {
                contiguous = gap.start - written;
                break;
            }
            written = written.max(gap.end);
            skipped = skipped.saturating_add(gap.end.saturating_sub(gap.start));
        }
        Located { written, stored: written.saturating_sub(skipped), contiguous }
    }

    /// Returns the length as written of a stored log.
    pub fn written_length(&self, stored: u64) -> u64 {
        self.0.iter().fold(stored, |length, gap| length.saturating_add(gap.end.saturating_sub(gap.start)))
    }
}
