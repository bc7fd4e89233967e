//! Gathers the elements of arrays, so that the driver submits several in one tick.
//!
//! Each element stays a task of its own. Those of one batch share every write, sync, frame and signature from their
//! submission to their start, because the driver at each region handles all that has arrived before it writes or sends.

use std::time::{Duration, Instant};

/// How long the first element of a batch waits for the others.
const LINGER: Duration = Duration::from_millis(50);
/// A waiting element holds an admission slot, and an overloaded node has only this many.
const SIZE_MAX: usize = 16;

/// The number of submissions at which a batch is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BatchSize(usize);

impl BatchSize {
    /// For a task that waits for no other.
    pub const ONE: Self = Self(1);

    /// For an array that can have `concurrency` elements in progress: one half runs while the other is gathered.
    pub fn for_concurrency(concurrency: u32) -> Self {
        Self((concurrency as usize / 2).clamp(1, SIZE_MAX))
    }
}

/// The submissions that wait for each other, of all arrays. It has no clock: callers pass the time.
pub(super) struct Batch<T> {
    waiting: Vec<(T, BatchSize)>,
    due: Option<Instant>,
}

impl<T> Batch<T> {
    pub fn new() -> Self {
        Self { waiting: Vec::new(), due: None }
    }

    pub fn push(&mut self, now: Instant, submission: T, size: BatchSize) {
        self.waiting.push((submission, size));

        let is_complete = self.waiting.iter().any(|(_, size)| size.0 <= self.waiting.len());
        self.due = Some(if is_complete { now } else { self.due.unwrap_or(now + LINGER) });
    }

    /// When to call [`Self::take_due`].
    pub fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Takes all submissions in order, if the batch is complete or has waited long enough.
    pub fn take_due(&mut self, now: Instant) -> Vec<T> {
        if self.due.take_if(|due| *due <= now).is_none() {
            return Vec::new();
        }
        self.waiting.drain(..).map(|(submission, _)| submission).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_leaves_at_the_smallest_size_of_its_arrays() {
        let now = Instant::now();
        let mut batch = Batch::new();

        batch.push(now, 'a', BatchSize::for_concurrency(6));
        batch.push(now, 'b', BatchSize::for_concurrency(1000));
        assert!(batch.take_due(now).is_empty());

        batch.push(now, 'c', BatchSize::for_concurrency(1000));
        assert_eq!(batch.take_due(now), ['a', 'b', 'c']);
        assert_eq!(batch.due(), None);
    }

    #[test]
    fn later_elements_do_not_prolong_the_wait() {
        let now = Instant::now();
        let mut batch = Batch::new();

        batch.push(now, 'a', BatchSize::for_concurrency(16));
        batch.push(now + LINGER / 2, 'b', BatchSize::for_concurrency(16));
        assert!(batch.take_due(now + LINGER / 2).is_empty());
        assert_eq!(batch.take_due(now + LINGER), ['a', 'b']);
    }

    #[test]
    fn narrow_arrays_do_not_wait() {
        assert_eq!([0, 1, 3].map(BatchSize::for_concurrency), [BatchSize::ONE; 3]);
    }
}
