//! A bounded cache of origins' latest verdicts on their tickets.

use cpi::ids::ContentDigest;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

const VERDICTS_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy)]
pub(super) struct Verdict {
    pub is_valid: bool,
    pub at: Instant,
}

/// Verdicts by the digest of their ticket.
#[derive(Default)]
pub(super) struct Verdicts(Mutex<BTreeMap<ContentDigest, Verdict>>);

impl Verdicts {
    pub fn get(&self, ticket: &str) -> Option<Verdict> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&ContentDigest::of(ticket.as_bytes())).copied()
    }

    /// Stores a verdict. A full cache drops the valid tickets, which only have to be asked about again, and then
    /// arbitrary withdrawn ones.
    pub fn insert(&self, ticket: &str, is_valid: bool) {
        let mut verdicts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if verdicts.len() >= VERDICTS_MAX {
            verdicts.retain(|_, verdict| !verdict.is_valid);
            while verdicts.len() > VERDICTS_MAX * 9 / 10 {
                verdicts.pop_first();
            }
        }
        verdicts.insert(ContentDigest::of(ticket.as_bytes()), Verdict { is_valid, at: Instant::now() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_tickets_do_not_push_out_a_withdrawn_one() {
        let verdicts = Verdicts::default();
        verdicts.insert("withdrawn", false);
        (0..2 * VERDICTS_MAX).for_each(|number| verdicts.insert(&number.to_string(), true));
        assert!(verdicts.get("withdrawn").is_some_and(|verdict| !verdict.is_valid));
        assert!(verdicts.0.lock().expect("not poisoned").len() <= VERDICTS_MAX);
    }
}
