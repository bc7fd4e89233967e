//! A cache of declines and release tombstones, which makes asks idempotent and keeps a delayed ask from reviving a
//! released attempt.

use crate::negotiation::message::{AskMode, Attempt, Decline};
use consensus_base::time::Monotonic;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// Lifetime of an entry; longer than any ask stays in flight.
const ANSWER_TTL_MS: u64 = 60_000;
/// Maximum number of entries; the oldest is evicted.
const ANSWERS_MAX: usize = 200_000;

/// A remembered answer.
#[derive(Debug, Clone)]
pub enum CachedAnswer {
    /// It was declined in this mode and round.
    Declined(AskMode, u8, Box<Decline>),
    /// The attempt was released or settled and must not be granted again.
    Released,
}

/// Answers by attempt.
#[derive(Debug, Default)]
pub struct AnswerCache {
    by_attempt: BTreeMap<Attempt, CachedAnswer>,
    order: VecDeque<(Monotonic, Attempt)>,
}

impl AnswerCache {
    /// The cached answer for an attempt.
    pub fn get(&self, attempt: &Attempt) -> Option<&CachedAnswer> {
        // Fast path: ids sort by age, and most asks are for a task newer than every entry.
        self.by_attempt.last_key_value().filter(|(youngest, _)| *youngest >= attempt)?;
        self.by_attempt.get(attempt)
    }

    /// Whether the attempt was released.
    pub fn is_released(&self, attempt: &Attempt) -> bool {
        matches!(self.by_attempt.get(attempt), Some(CachedAnswer::Released))
    }

    /// Caches an answer and evicts expired ones. A release is never overwritten.
    pub fn remember(&mut self, now: Monotonic, attempt: Attempt, answer: CachedAnswer) {
        self.forget(now);
        match self.by_attempt.entry(attempt) {
            Entry::Occupied(known) if matches!(known.get(), CachedAnswer::Released) => {}
            Entry::Occupied(mut known) => *known.get_mut() = answer,
            Entry::Vacant(unknown) => {
                unknown.insert(answer);
                self.order.push_back((now.plus_ms(ANSWER_TTL_MS), attempt));
            }
        }
    }

    fn forget(&mut self, now: Monotonic) {
        while let Some(&(until, attempt)) = self.order.front() {
            if until > now && self.order.len() < ANSWERS_MAX {
                break;
            }
            self.order.pop_front();
            self.by_attempt.remove(&attempt);
        }
    }
}
