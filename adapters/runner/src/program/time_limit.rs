//! The time limit that the gateway has raised, shared between the tunnel that receives it and the command's watcher.

use std::sync::atomic::{AtomicU64, Ordering};

const EXPIRED: u64 = u64::MAX;

/// In ms from the start of the command, and 0 until it is raised. The watcher reads it only when its own limit passes.
#[derive(Debug, Default)]
pub(super) struct RaisedLimit(AtomicU64);

impl RaisedLimit {
    /// Returns false if the command has already reached its limit.
    pub fn raise(&self, limit_ms: u64) -> bool {
        self.0.fetch_max(limit_ms.min(EXPIRED - 1), Ordering::Relaxed) != EXPIRED
    }

    /// Returns the limit that replaces `passed_ms`. If there is none, later raises are refused.
    pub fn next_after(&self, passed_ms: u64) -> Option<u64> {
        let expire = |raised_ms: u64| (raised_ms <= passed_ms).then_some(EXPIRED);
        let raised_ms = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, expire).err();
        raised_ms.filter(|raised_ms| *raised_ms != EXPIRED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_only_rises_and_not_after_it_has_passed() {
        let limit = RaisedLimit::default();
        assert!(limit.raise(30));
        assert!(limit.raise(20));
        assert_eq!(limit.next_after(10), Some(30));

        assert_eq!(limit.next_after(30), None);
        assert!(!limit.raise(40));
        assert_eq!(limit.next_after(30), None);
    }
}
