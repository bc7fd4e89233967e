//! A sliding window of sequence numbers per signing key, used only to detect duplicates and repeat their first outcome.
//!
//! Sequence numbers may arrive in any order: 7 after 8 is not a replay.

use serde::{Deserialize, Serialize};

/// Size of the window, in sequence numbers.
pub const WINDOW: u64 = 1024;

/// The status of a sequence number in a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SequenceStatus {
    /// Not used yet.
    New,
    /// Used: its outcome is remembered.
    Before,
    /// Older than the window.
    TooOld,
}

/// The used sequences of one key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Window {
    /// The largest used one.
    highest: u64,
    /// Bitmap of 16 words. Bit `n` is set if `highest - n` was used.
    used: Vec<u64>,
}

const WORDS: usize = (WINDOW / 64) as usize;

impl Window {
    pub fn status_of(&self, sequence: u64) -> SequenceStatus {
        if self.used.is_empty() || sequence > self.highest {
            return SequenceStatus::New;
        }
        let back = self.highest - sequence;
        if back >= WINDOW {
            return SequenceStatus::TooOld;
        }
        if self.used[(back / 64) as usize] >> (back % 64) & 1 == 1 {
            SequenceStatus::Before
        } else {
            SequenceStatus::New
        }
    }

    /// Marks a new sequence number as used. Returns the range of numbers that dropped out of the window.
    pub fn take(&mut self, sequence: u64) -> std::ops::Range<u64> {
        if self.used.is_empty() {
            self.used = vec![0; WORDS];
            self.highest = sequence;
            self.used[0] = 1;
            return 0..0;
        }
        if sequence <= self.highest {
            let back = self.highest - sequence;
            self.used[(back / 64) as usize] |= 1 << (back % 64);
            return 0..0;
        }
        let ahead = sequence - self.highest;
        let oldest = self.highest.saturating_sub(WINDOW - 1);
        self.shift(ahead);
        self.highest = sequence;
        self.used[0] |= 1;
        oldest..(sequence.saturating_sub(WINDOW - 1)).min(oldest + WINDOW)
    }

    fn shift(&mut self, by: u64) {
        let words = usize::try_from(by / 64).unwrap_or(WORDS).min(WORDS);
        let bits = by % 64;
        let old = self.used.clone();
        for (at, word) in self.used.iter_mut().enumerate() {
            let source = |index: Option<usize>| index.and_then(|index| old.get(index)).copied().unwrap_or(0);
            let low = source(at.checked_sub(words));
            let carried = if bits == 0 { 0 } else { source(at.checked_sub(words + 1)) >> (64 - bits) };
            *word = if bits == 0 { low } else { low << bits | carried };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn the_window_matches_a_set_model(sequences in proptest::collection::vec(0u64..5000, 1..200)) {
            let mut window = Window::default();
            let mut used = BTreeSet::new();
            for sequence in sequences {
                let highest = used.last().copied().unwrap_or(sequence);
                let expected = if used.contains(&sequence) && highest - sequence < WINDOW { SequenceStatus::Before }
                    else if sequence + WINDOW <= highest { SequenceStatus::TooOld } else { SequenceStatus::New };
                prop_assert_eq!(window.status_of(sequence), expected);
                if expected == SequenceStatus::New {
                    window.take(sequence);
                    used.insert(sequence);
                }
            }
        }
    }
}
