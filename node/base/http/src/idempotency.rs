//! Idempotency keys for writes without a durable record of their own: a retry gets the first response.
//!
//! Task keys are stored with the task. The writes handled here are registry commands, which the registry never applies
//! twice (`expected_revision`). This bounded cache stores only the first response, and persists it before it is sent.
//! After a crash between the commit and that write, a retry runs again with the same result, because the service treats
//! a change that this member already made as success.

use crate::extract::Json;
use axum::http::{HeaderMap, StatusCode};
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::problem::{ApiError, Code};
use node_api::time::now_ms;
use node_storage::{Table, tables};
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

const RESPONSES: Table<[u8; 32], Row> = Table::bincode::<1>(tables::HTTP_RESPONSES).skipping_damaged();
/// Cache capacity; the oldest key is evicted first.
const KEYS_MAX: usize = 20_000;
const KEY_CHARS_MAX: usize = 128;

/// A stored response that can be replayed.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    /// HTTP status.
    pub status: u16,
    /// The ETag header, if any.
    pub etag: Option<String>,
    /// The body.
    pub body: Value,
}

enum Entry {
    InFlight([u8; 32]),
    /// Holds the response in memory only if there is no record store, because batch responses are large.
    Answered([u8; 32], Option<Answer>),
}

#[derive(Default)]
struct ResponseCache {
    entries: BTreeMap<String, Entry>,
    /// Keys with their first use (Unix time in ms), oldest first.
    order: VecDeque<(u64, String)>,
}

/// A cache of responses by idempotency key.
pub struct Repeats {
    ttl: Duration,
    records: Option<Records>,
    cache: Mutex<ResponseCache>,
}

/// Reads and checks an `Idempotency-Key`.
///
/// # Errors
/// It is empty, too long or not printable ASCII.
pub fn key_of(headers: &HeaderMap) -> Result<Option<String>, ApiError> {
    let Some(value) = headers.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok(text) if (1..=KEY_CHARS_MAX).contains(&text.len()) => Ok(Some(text.to_owned())),
        _ => Err(ApiError::parameter("Idempotency-Key", format!("expected 1 to {KEY_CHARS_MAX} printable characters"))),
    }
}

/// Performs a write at most once per `Idempotency-Key` and returns its result. The response, including any secrets in
/// it, stays in the data folder until the key expires.
///
/// # Errors
/// As [`Repeats::once`].
pub async fn answer_once<T: Serialize, F: Future<Output = Result<T, ApiError>>>(
    repeats: &Repeats,
    headers: &HeaderMap,
    scope: &str,
    body: &Value,
    status: StatusCode,
    write: impl FnOnce() -> F,
) -> Result<(StatusCode, Json<Value>), ApiError> {
    let perform = || async move {
        let body = serde_json::to_value(write().await?).expect("a view has only plain fields");
        Ok(Answer { status: status.as_u16(), etag: None, body })
    };
    let answer = repeats.once(key_of(headers)?, scope, body, perform).await?;
    Ok((StatusCode::from_u16(answer.status).expect("a status of ours"), Json(answer.body)))
}

impl Repeats {
    /// Opens a cache that keeps keys for `ttl`. With `records`, they survive a restart.
    pub fn open(ttl: Duration, records: Option<Records>) -> Result<Self, StoreError> {
        let mut cache = ResponseCache::default();
        for row in records.iter().flat_map(|records| RESPONSES.rows(records).values()) {
            let (at, name, digest, ..) = row?;
            cache.entries.insert(name.clone(), Entry::Answered(digest, None));
            cache.order.push_back((at, name));
        }
        cache.order.make_contiguous().sort();
        Ok(Self { ttl, records, cache: Mutex::new(cache) })
    }

    /// Performs `write`, or replays the first response for `key` in `scope`. Errors are not cached.
    ///
    /// # Errors
    /// The error of `write`; [`Code::IdempotencyMismatch`] if the key was used with another body; [`Code::Conflict`]
    /// while the first call is in flight.
    pub async fn once<F: Future<Output = Result<Answer, ApiError>>>(
        &self,
        key: Option<String>,
        scope: &str,
        body: &Value,
        write: impl FnOnce() -> F,
    ) -> Result<Answer, ApiError> {
        let Some(key) = key else { return write().await };
        // Each user has keys of their own. A key cannot contain a line break.
        let caller = crate::caller::CURRENT.try_with(Clone::clone).ok().flatten();
        let name = match caller.filter(|caller| caller.credential().is_some()) {
            Some(caller) => format!("{scope}\n{key}\n{}", caller.user()),
            None => format!("{scope}\n{key}"),
        };
        let digest: [u8; 32] = Sha256::digest(body.to_string().as_bytes()).into();
        if let Some(answer) = self.begin(&name, digest)? {
            return Ok(answer);
        }
        let pending = Pending { repeats: self, name: &name };
        let answer = write().await?;
        self.keep(&name, digest, &answer).await?;
        let held = self.records.is_none().then(|| answer.clone());
        self.lock().entries.insert(name.clone(), Entry::Answered(digest, held));
        std::mem::forget(pending);
        Ok(answer)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, ResponseCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Persists a response. Must complete before the response is sent.
    async fn keep(&self, name: &str, digest: [u8; 32], answer: &Answer) -> Result<(), ApiError> {
        let Some(records) = &self.records else { return Ok(()) };
        let row: Row = (now_ms(), name.to_owned(), digest, answer.status, answer.etag.clone(), answer.body.to_string());
        let written = RESPONSES.store(records, &place(name), &row).await;
        written.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the response: {error}")))
    }

    fn row(&self, name: &str) -> Result<Option<Row>, ApiError> {
        let row = self.records.as_ref().map_or(Ok(None), |records| RESPONSES.get(records, &place(name)));
        row.map_err(|error| ApiError::new(Code::Internal, format!("failed to read the stored response: {error}")))
    }

    /// Reads the response that [`Self::keep`] stored.
    fn read(&self, name: &str) -> Result<Answer, ApiError> {
        let answer = self.row(name)?.and_then(|(.., status, etag, body)| {
            Some(Answer { status, etag, body: serde_json::from_str(&body).ok()? })
        });
        answer.ok_or_else(|| ApiError::new(Code::Internal, "failed to read the stored response for this key"))
    }

    fn begin(&self, name: &str, digest: [u8; 32]) -> Result<Option<Answer>, ApiError> {
        let mut cache = self.lock();
        let now = now_ms();
        let mut forgotten = RecordBatch::default();
        let over = |cache: &ResponseCache, at: u64| {
            u128::from(now.saturating_sub(at)) >= self.ttl.as_millis() || cache.order.len() >= KEYS_MAX
        };
        let mut in_flight = Vec::new();
        while let Some((at, oldest)) = cache.order.front().cloned()
            && over(&cache, at)
        {
            cache.order.pop_front();
            if matches!(cache.entries.get(&oldest), Some(Entry::InFlight(_))) {
                // Never evict an in-flight key: its write could run twice.
                in_flight.push((at, oldest));
                continue;
            }
            cache.entries.remove(&oldest);
            RESPONSES.delete(&mut forgotten, &place(&oldest));
        }
        for kept in in_flight.into_iter().rev() {
            cache.order.push_front(kept);
        }
        if let Some(records) = self.records.as_ref().filter(|_| !forgotten.is_empty()) {
            // Not awaited: rows that survive a crash are evicted again.
            drop(records.write(forgotten));
        }
        match cache.entries.get(name) {
            Some(Entry::Answered(known, held)) if *known == digest => {
                return held.clone().map_or_else(|| self.read(name), Ok).map(Some);
            }
            Some(Entry::InFlight(known)) if *known == digest => {
                let mut error = ApiError::new(Code::Conflict, "the first request with this key is still in progress");
                error.retry_after_s = Some(1);
                return Err(error);
            }
            Some(_) => {
                let detail = "the key was used for a request with another body";
                return Err(ApiError::new(Code::IdempotencyMismatch, detail));
            }
            // A damaged row is not in the cache, and its write must not run twice.
            None => drop(self.row(name)?),
        }
        cache.entries.insert(name.to_owned(), Entry::InFlight(digest));
        cache.order.push_back((now, name.to_owned()));
        Ok(None)
    }
}

/// Unix time in ms, scope and key, digest of the request body, status, ETag, response body.
type Row = (u64, String, [u8; 32], u16, Option<String>, String);

fn place(name: &str) -> [u8; 32] {
    Sha256::digest(name.as_bytes()).into()
}

/// Forgets a key whose write failed or was dropped.
struct Pending<'a> {
    repeats: &'a Repeats,
    name: &'a str,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let mut cache = self.repeats.lock();
        cache.entries.remove(self.name);
        cache.order.retain(|(_, name)| name != self.name);
    }
}

node_storage::stored_tables!(binary: RESPONSES);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn answer(n: u64) -> Result<Answer, ApiError> {
        Ok(Answer { status: 201, etag: None, body: json!(n) })
    }

    #[tokio::test]
    async fn the_first_response_is_replayed_and_another_body_is_rejected() {
        let repeats = Repeats::open(Duration::from_secs(60), None).expect("in memory");
        let key = || Some("k".to_owned());
        assert_eq!(repeats.once(key(), "a", &json!(1), || async { answer(1) }).await.expect("first").body, 1);
        assert_eq!(repeats.once(key(), "a", &json!(1), || async { answer(2) }).await.expect("again").body, 1);
        assert_eq!(repeats.once(key(), "b", &json!(1), || async { answer(3) }).await.expect("other scope").body, 3);
        let error = repeats.once(key(), "a", &json!(9), || async { answer(4) }).await.expect_err("other body");
        assert_eq!(error.code, Code::IdempotencyMismatch);
    }

    #[tokio::test]
    async fn a_refused_write_may_be_tried_again() {
        let repeats = Repeats::open(Duration::from_secs(60), None).expect("in memory");
        let key = || Some("k".to_owned());
        let refused = || async { Err(ApiError::new(Code::Unavailable, "no quorum")) };
        assert!(repeats.once(key(), "a", &json!(1), refused).await.is_err());
        assert_eq!(repeats.once(key(), "a", &json!(1), || async { answer(2) }).await.expect("again").body, 2);
    }

    #[tokio::test]
    async fn a_retry_after_a_restart_gets_the_first_response() {
        let folder = tempfile::tempdir().expect("a folder");
        let ttl = Duration::from_secs(60);
        let key = || Some("k".to_owned());
        let first = Answer { status: 202, etag: Some("\"3\"".to_owned()), body: json!({ "key": "x" }) };
        {
            let records = Records::open(folder.path()).expect("opens");
            let repeats = Repeats::open(ttl, Some(records)).expect("opens");
            let write = || async { Ok(first.clone()) };
            assert_eq!(repeats.once(key(), "a", &json!(1), write).await.expect("first"), first);
            assert_eq!(repeats.once(key(), "a", &json!(1), || async { answer(9) }).await.expect("at once"), first);
            assert!(matches!(repeats.lock().entries["a\nk"], Entry::Answered(_, None)), "it is on disk, not in memory");
            assert!(
                repeats
                    .once(Some("refused".to_owned()), "a", &json!(1), || async {
                        Err(ApiError::new(Code::Unavailable, "no quorum"))
                    })
                    .await
                    .is_err()
            );
        }
        let records = Records::open(folder.path()).expect("opens again");
        let repeats = Repeats::open(ttl, Some(records.clone())).expect("opens");
        assert_eq!(repeats.once(key(), "a", &json!(1), || async { answer(9) }).await.expect("again"), first);
        let other = repeats.once(key(), "a", &json!(2), || async { answer(9) }).await.expect_err("another body");
        assert_eq!(other.code, Code::IdempotencyMismatch);
        let tried = repeats.once(Some("refused".to_owned()), "a", &json!(1), || async { answer(5) }).await;
        assert_eq!(tried.expect("a refusal is not remembered").body, 5);

        // An in-flight key is never evicted, or its write would run twice.
        let slow = Repeats::open(Duration::ZERO, None).expect("in memory");
        let (begun, go_on) = (tokio::sync::Notify::new(), tokio::sync::Notify::new());
        let body = json!(1);
        let first = slow.once(key(), "a", &body, || async {
            begun.notify_one();
            go_on.notified().await;
            answer(1)
        });
        let second = async {
            begun.notified().await;
            let twice = slow.once(key(), "a", &body, || async { answer(2) }).await;
            go_on.notify_one();
            twice.expect_err("the first request is in flight").code
        };
        let (first, second) = tokio::join!(first, second);
        assert_eq!((first.expect("performed").body, second), (json!(1), Code::Conflict));

        // An expired key is removed from memory and disk.
        let short = Repeats::open(Duration::ZERO, Some(records.clone())).expect("opens");
        assert_eq!(short.once(key(), "a", &json!(1), || async { answer(7) }).await.expect("a new request").body, 7);
        let rows = RESPONSES.rows(&records).page(10).expect("reads");
        assert_eq!(rows.len(), 1, "the other expired key was deleted too");
    }
}
