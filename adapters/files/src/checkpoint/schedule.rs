//! When to save a checkpoint, and how hard to try if the folder is busy. Times are in ms, on the caller's clock.

/// A busy folder is given half of the interval to become quiet, but at most this long, before the run is paused.
const PAUSE_AFTER_MS_MAX: u64 = 5 * 60_000;
/// A file that is written for this long is taken to stay open for the whole run, as a database does.
const FORCE_AFTER_MS: u64 = 15 * 60_000;
/// A young run is saved at this fraction of its age, but not more often than [`EARLY_MS_MIN`].
const AGE_DIVISOR: u64 = 10;
const EARLY_MS_MIN: u64 = 3000;
/// A finished save does not wait for the interval, but only until the previous checkpoint is this old.
pub(super) const SPACING_MS: u64 = 60_000;
/// The rate at which a checkpoint is assumed to be written and copied: 20 MB/s.
pub(super) const BYTES_PER_MS: u64 = 20_000;

/// The time between the checkpoints of a run of this age, whose folder has this size. It is at most `every_ms`.
pub fn interval_ms(every_ms: u64, age_ms: u64, bytes: u64) -> u64 {
    (age_ms / AGE_DIVISOR).max(EARLY_MS_MIN).max(bytes / BYTES_PER_MS).min(every_ms)
}

/// How to make an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    /// While the run continues.
    Live,
    /// The caller pauses the run, because the folder changes all the time.
    Paused,
    /// The caller pauses the run, and files that are open for writing are saved as they are.
    Forced,
}

/// The times of a run's periodic checkpoints.
#[derive(Debug, Clone)]
pub struct Schedule {
    every_ms: u64,
    due_ms: u64,
    busy_since_ms: Option<u64>,
    /// How long the program may need to write the folder once.
    writing_ms: u64,
}

impl Schedule {
    /// The first attempt is due one interval from now.
    pub fn new(every_ms: u64, now_ms: u64) -> Self {
        Self { every_ms, due_ms: now_ms.saturating_add(every_ms), busy_since_ms: None, writing_ms: 0 }
    }

    /// The time of the next attempt.
    pub fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// The attempt to make now, if one is due.
    pub fn attempt(&self, now_ms: u64) -> Option<Attempt> {
        (now_ms >= self.due_ms).then(|| match self.busy_since_ms.map(|since| now_ms.saturating_sub(since)) {
            Some(busy_ms) if busy_ms >= FORCE_AFTER_MS + self.writing_ms => Attempt::Forced,
            Some(busy_ms) if busy_ms >= (self.every_ms / 2).min(PAUSE_AFTER_MS_MAX).max(self.writing_ms) => {
                Attempt::Paused
            }
            _ => Attempt::Live,
        })
    }

    /// Sets the interval for a run of this age whose folder has this size, and returns it. It is at most `every_ms`.
    pub(super) fn adapt(&mut self, every_ms: u64, age_ms: u64, bytes: u64) -> u64 {
        self.writing_ms = (bytes / BYTES_PER_MS).min(every_ms);
        self.every_ms = interval_ms(every_ms, age_ms, bytes);
        self.every_ms
    }

    /// Makes the next attempt due at the shortest interval after the one at `last_ms`.
    pub(super) fn hasten(&mut self, last_ms: u64) {
        self.due_ms = self.due_ms.min(last_ms.saturating_add(EARLY_MS_MIN));
    }

    /// Records that the folder is busy. An attempt stays due.
    pub(super) fn found_busy(&mut self, now_ms: u64) {
        self.busy_since_ms.get_or_insert(now_ms);
    }

    pub(super) fn is_busy(&self) -> bool {
        self.busy_since_ms.is_some()
    }

    /// Records that there is nothing to save.
    pub(super) fn found_idle(&mut self) {
        self.busy_since_ms = None;
    }

    /// Whether the folder has been busy for so long that the user should know.
    pub(super) fn is_overdue(&self, now_ms: u64) -> bool {
        let limit_ms = self.every_ms.saturating_mul(5).clamp(5000, 2 * PAUSE_AFTER_MS_MAX) + self.writing_ms;
        self.busy_since_ms.is_some_and(|since| now_ms.saturating_sub(since) >= limit_ms)
    }

    /// Records the end of an attempt. One that found the folder `busy` is repeated soon.
    pub fn finished(&mut self, busy: bool, now_ms: u64) {
        self.busy_since_ms = busy.then(|| self.busy_since_ms.unwrap_or(now_ms));
        let wait_ms = if busy { (self.every_ms / 10).clamp(100, 5000) } else { self.every_ms };
        self.due_ms = now_ms.saturating_add(wait_ms);
    }
}
