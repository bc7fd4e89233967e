//! Selects the reads of content that get a record. A download in ranges and a followed log each take many calls.

use node_api::audit::AuditEntry;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// A read is recorded once in this time.
const WINDOW: Duration = Duration::from_secs(600);
/// The window ends early once it has this many.
const REMEMBERED_MAX: usize = 10_000;

/// The routes whose `GET` returns users' content. Those that enter a run record every call themselves.
pub(crate) const CONTENT_ROUTES: &[&str] =
    &["/v1/artifacts/{digest}", "/v1/tasks/{id}/document", "/v1/tasks/{id}/logs", "/v1/tasks/{id}/logs:merged"];

#[derive(Debug, Default)]
pub(super) struct RecentReads {
    since: Option<Instant>,
    /// Principal, token, address and object.
    seen: BTreeSet<(String, Option<String>, Option<String>, String)>,
}

impl RecentReads {
    /// Whether `entry` is the first of its kind in the window.
    pub fn admit(&mut self, entry: &AuditEntry, now: Instant) -> bool {
        if self.since.is_none_or(|since| now - since >= WINDOW) || self.seen.len() >= REMEMBERED_MAX {
            self.since = Some(now);
            self.seen.clear();
        }

        // A name in the path may stand for another task by now.
        let object = format!("{} {:?}", entry.path, entry.detail.get("task"));
        self.seen.insert((entry.principal.clone(), entry.token_id.clone(), entry.address.clone(), object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_read_is_recorded_once_in_each_window() {
        let read = |user: &str| AuditEntry { principal: user.to_owned(), ..AuditEntry::default() };
        let mut recent = RecentReads::default();
        let begin = Instant::now();

        assert!(recent.admit(&read("ada"), begin));
        assert!(!recent.admit(&read("ada"), begin + WINDOW / 2));
        assert!(recent.admit(&read("bob"), begin + WINDOW / 2));
        assert!(recent.admit(&read("ada"), begin + WINDOW));
    }
}
