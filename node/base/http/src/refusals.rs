//! Repeats the refusal of a flood's submissions cheaply, before authentication.
//!
//! After a submission is refused as overload, the queue is still full a moment later. Until then, further submissions
//! with the same credentials and project are refused without being looked at.

use axum::http::{HeaderMap, header};
use node_api::access::PROJECT_HEADER;
use node_api::problem::{ApiError, Code};
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a refusal is repeated. Far less than a full queue takes to drain.
const REPEAT_FOR: Duration = Duration::from_millis(25);
/// Maximum number of clients remembered. The others are refused in the ordinary way.
const CLIENTS_MAX: usize = 1_024;

/// The error for a submission that arrives while the node is overloaded.
pub fn overloaded() -> ApiError {
    ApiError::new(Code::Busy, "the node receives tasks faster than it can place them; this request had no effect")
}

/// The clients that were refused just now.
#[derive(Default)]
pub struct RecentRefusals {
    /// Keyed at random, so that no client can make itself look like another.
    hasher: RandomState,
    until: Mutex<HashMap<u64, Instant>>,
}

impl RecentRefusals {
    /// Records that a submission with these headers was refused.
    pub fn note(&self, headers: &HeaderMap, now: Instant) {
        let mut until = self.lock();
        until.retain(|_, until| *until > now);
        if until.len() < CLIENTS_MAX {
            until.insert(self.client(headers), now + REPEAT_FOR);
        }
    }

    /// Refuses a submission if its client was refused just now.
    pub(crate) fn check(&self, headers: &HeaderMap, now: Instant) -> Result<(), ApiError> {
        let client = self.client(headers);
        if self.lock().get(&client).is_some_and(|until| *until > now) { Err(overloaded()) } else { Ok(()) }
    }

    fn client(&self, headers: &HeaderMap) -> u64 {
        let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().collect();
        self.hasher.hash_one((headers.get(header::AUTHORIZATION), cookies, headers.get(PROJECT_HEADER)))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, Instant>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(token: &str, project: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, token.parse().unwrap());
        headers.insert(PROJECT_HEADER, project.parse().unwrap());
        headers
    }

    #[test]
    fn a_refusal_is_repeated_briefly_and_only_for_the_same_token_and_project() {
        let (refusals, now) = (RecentRefusals::default(), Instant::now());
        refusals.note(&headers("a", "flood"), now);
        assert_eq!(refusals.check(&headers("a", "flood"), now + REPEAT_FOR / 2).unwrap_err().retry_after_s, Some(1));
        assert!(refusals.check(&headers("a", "flood"), now + REPEAT_FOR).is_ok());
        assert!(refusals.check(&headers("a", "quiet"), now).is_ok());
        assert!(refusals.check(&headers("b", "flood"), now).is_ok());
    }
}
