//! When to save a checkpoint, and how hard to try if the folder is busy. Times are in ms, on the caller's clock.

/// A busy folder is given half of the interval to become quiet, but at most this long, before the run is paused.
const PAUSE_AFTER_MS_MAX: u64 = 5 * 60_000;
/// A file that is written for this long is taken to stay open for the whole run, as a database does.
const FORCE_AFTER_MS: u64 = 15 * 60_000;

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
}

impl Schedule {
    /// The first attempt is due one interval from now.
    pub fn new(every_ms: u64, now_ms: u64) -> Self {
        Self { every_ms, due_ms: now_ms.saturating_add(every_ms), busy_since_ms: None }
    }

    /// The time of the next attempt.
    pub fn due_ms(&self) -> u64 {
        self.due_ms
    }

    /// The attempt to make now, if one is due.
    pub fn attempt(&self, now_ms: u64) -> Option<Attempt> {
        (now_ms >= self.due_ms).then(|| match self.busy_since_ms.map(|since| now_ms.saturating_sub(since)) {
            Some(busy_ms) if busy_ms >= FORCE_AFTER_MS => Attempt::Forced,
            Some(busy_ms) if busy_ms >= (self.every_ms / 2).min(PAUSE_AFTER_MS_MAX) => Attempt::Paused,
            _ => Attempt::Live,
        })
    }

    /// Records the end of an attempt. One that found the folder `busy` is repeated soon.
    pub fn finished(&mut self, busy: bool, now_ms: u64) {
        self.busy_since_ms = busy.then(|| self.busy_since_ms.unwrap_or(now_ms));
        let wait_ms = if busy { (self.every_ms / 10).clamp(100, 5000) } else { self.every_ms };
        self.due_ms = now_ms.saturating_add(wait_ms);
    }
}
