//! Keys of services, and their limits. Only a digest of each key is stored.

use crate::rejection::Rejection;
use crate::storage_failed;
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use cpi::ids::ContentDigest;
use http::StatusCode;
use jiff::Timestamp;
use node_api::gateway::{KEY_PREFIX, ServiceKeyView};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_storage::gate::{self, Action};
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// By service and name.
const KEYS: Table<(String, String), Row> = Table::versioned::<1>(tables::SERVICE_KEYS);
const KEYS_PER_SERVICE_MAX: usize = 10_000;
const EXPIRED_KEPT_S: i64 = 7 * 86_400;

#[derive(Serialize, Deserialize)]
struct Row {
    sha256: String,
    view: ServiceKeyView,
}

/// A token bucket that holds one minute's allowance. It may go into debt, because a request's size is known only at its end.
struct Bucket {
    per_minute: f64,
    level: f64,
    filled: Instant,
}

impl Bucket {
    fn new(per_minute: u64, now: Instant) -> Self {
        Self { per_minute: per_minute as f64, level: per_minute as f64, filled: now }
    }

    fn add(&mut self, amount: f64, now: Instant) {
        let earned = now.saturating_duration_since(self.filled).as_secs_f64() * self.per_minute / 60.0;
        self.level = ((self.level + earned).min(self.per_minute) + amount).min(self.per_minute);
        self.filled = self.filled.max(now);
    }

    /// The seconds until it holds one unit, unless it does already.
    fn wait_s(&mut self, now: Instant) -> Option<u64> {
        self.add(0.0, now);
        (self.level < 1.0).then(|| ((1.0 - self.level) * 60.0 / self.per_minute).ceil() as u64)
    }
}

struct Allowance {
    requests: Option<Bucket>,
    tokens: Option<Bucket>,
    /// The estimated prompts of the open requests.
    reserved: u64,
}

pub(crate) struct Key {
    pub service: String,
    pub name: String,
    pub revoked: CancellationToken,
    expires_at: Option<Timestamp>,
    tokens_per_day: Option<u64>,
    allowance: Mutex<Allowance>,
}

impl Key {
    fn new(service: String, view: &ServiceKeyView, now: Instant) -> Self {
        let limits = &view.limits;
        let bucket = |limit: Option<u64>| limit.map(|per_minute| Bucket::new(per_minute, now));
        let (requests, tokens) = (bucket(limits.requests_per_minute), bucket(limits.tokens_per_minute));
        let allowance = Mutex::new(Allowance { requests, tokens, reserved: 0 });
        Self {
            service,
            name: view.name.clone(),
            revoked: CancellationToken::new(),
            expires_at: view.expires_at.as_ref().map(|at| at.parse().unwrap_or_default()),
            tokens_per_day: limits.tokens_per_day,
            allowance,
        }
    }

    /// `None` if it does not expire.
    pub fn time_left(&self) -> Option<Duration> {
        self.expires_at.map(|at| Duration::try_from(at.duration_since(timestamp())).unwrap_or_default())
    }

    pub fn check_expiry(&self) -> Result<(), Rejection> {
        let Some(at) = self.expires_at.filter(|at| *at <= timestamp()) else { return Ok(()) };
        Err(Rejection::new(StatusCode::UNAUTHORIZED, "invalid_api_key", format!("key {} expired at {at}", self.name)))
    }

    /// Takes a request and the estimate of its prompt from the allowance. Call [`Self::settle`] at its end.
    pub fn admit(&self, estimate: u64, used_today: u64, now: Instant) -> Result<(), Rejection> {
        let mut guard = lock(&self.allowance);
        let allowance = &mut *guard;
        if let Some(limit) = self.tokens_per_day.filter(|limit| used_today + allowance.reserved >= *limit) {
            let message = format!("key {} has used its {limit} tokens of this UTC day", self.name);
            let wait_s = if used_today >= limit { crate::usage::seconds_to_midnight() } else { 1 };
            return Err(Rejection::too_many("insufficient_quota", message, wait_s));
        }
        for (bucket, unit) in [(&mut allowance.requests, "requests"), (&mut allowance.tokens, "tokens")] {
            if let Some(bucket) = bucket
                && let Some(wait_s) = bucket.wait_s(now)
            {
                let message = format!("key {} is limited to {} {unit} a minute", self.name, bucket.per_minute);
                return Err(Rejection::too_many("rate_limit_exceeded", message, wait_s));
            }
        }
        for (bucket, amount) in [(&mut allowance.requests, 1), (&mut allowance.tokens, estimate)] {
            if let Some(bucket) = bucket {
                bucket.add(-(amount as f64), now);
            }
        }
        allowance.reserved += estimate;
        Ok(())
    }

    /// Replaces a request's estimate by the tokens that it used.
    pub fn settle(&self, estimate: u64, used: u64, now: Instant) {
        let mut allowance = lock(&self.allowance);
        allowance.reserved -= estimate;
        if let Some(bucket) = &mut allowance.tokens {
            bucket.add(estimate as f64 - used as f64, now);
        }
    }
}

pub(crate) struct Keys {
    records: Records,
    by_digest: Mutex<BTreeMap<String, Arc<Key>>>,
    writing: tokio::sync::Mutex<()>,
}

impl Keys {
    pub fn open(records: Records) -> Result<Self, StoreError> {
        let mut by_digest = BTreeMap::new();
        for row in KEYS.rows(&records) {
            let ((service, _), row) = row?;
            by_digest.insert(row.sha256, Arc::new(Key::new(service, &row.view, Instant::now())));
        }
        Ok(Self { records, by_digest: Mutex::new(by_digest), writing: tokio::sync::Mutex::default() })
    }

    pub fn find(&self, secret: &[u8]) -> Option<Arc<Key>> {
        let digest = secret.starts_with(KEY_PREFIX.as_bytes()).then(|| ContentDigest::of(secret).hex())?;
        lock(&self.by_digest).get(&digest).cloned()
    }

    pub fn list(&self, service: &str) -> Result<Vec<ServiceKeyView>, ApiError> {
        let rows = KEYS.rows(&self.records).within(service).values();
        rows.map(|row| row.map(|row| row.view).map_err(storage_failed)).collect()
    }

    /// The keys of all services, each with its service.
    pub fn all(&self) -> Result<Vec<(String, ServiceKeyView)>, ApiError> {
        let rows = KEYS.rows(&self.records);
        rows.map(|row| row.map(|((service, _), row)| (service, row.view)).map_err(storage_failed)).collect()
    }

    /// Returns the new key. `check_service` runs once no removal of the service can miss the key.
    pub async fn create(
        &self,
        service: &str,
        view: &ServiceKeyView,
        check_service: impl FnOnce() -> Result<(), ApiError>,
    ) -> Result<String, ApiError> {
        let _writing = self.writing.lock().await;
        check_service()?;
        self.remove_expired(service, &view.name).await?;

        let id = (service.to_owned(), view.name.clone());
        if KEYS.contains(&self.records, &id).map_err(storage_failed)? {
            let error = ApiError::new(Code::Conflict, format!("the service already has a key {}", view.name));
            return Err(error.hint("Choose another name, or revoke that key first."));
        }
        if lock(&self.by_digest).values().filter(|key| key.service == service).count() >= KEYS_PER_SERVICE_MAX {
            return Err(ApiError::new(Code::Conflict, format!("a service may have {KEYS_PER_SERVICE_MAX} keys")));
        }
        let secret = format!("{KEY_PREFIX}{}", data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>()));
        let row = Row { sha256: ContentDigest::of(secret.as_bytes()).hex(), view: view.clone() };
        KEYS.store(&self.records, &id, &row).await.map_err(storage_failed)?;
        lock(&self.by_digest).insert(row.sha256, Arc::new(Key::new(id.0, view, Instant::now())));
        Ok(secret)
    }

    /// Removes the key `name` if it has expired, and any other a while after that. Until then, callers learn why it fails.
    async fn remove_expired(&self, service: &str, name: &str) -> Result<(), ApiError> {
        let now = timestamp();
        let is_due = |key: &Key| {
            let kept_s = if key.name == name { 0 } else { EXPIRED_KEPT_S };
            key.service == service
                && (key.name == name || gate::allows(Action::ExpireRecords))
                && key.expires_at.is_some_and(|at| at <= now && now.as_second() - at.as_second() >= kept_s)
        };
        let due: Vec<String> =
            lock(&self.by_digest).values().filter(|key| is_due(key)).map(|key| key.name.clone()).collect();

        for name in due {
            self.forget(service, Some(&name));
            KEYS.remove(&self.records, &(service.to_owned(), name)).await.map_err(storage_failed)?;
        }
        Ok(())
    }

    pub async fn revoke(&self, service: &str, name: &str) -> Result<(), ApiError> {
        let _writing = self.writing.lock().await;
        let id = (service.to_owned(), name.to_owned());
        if !KEYS.contains(&self.records, &id).map_err(storage_failed)? {
            return Err(ApiError::not_found(format!("key {name:?} of service {service}")));
        }
        self.forget(service, Some(name));
        KEYS.remove(&self.records, &id).await.map_err(storage_failed)
    }

    pub async fn revoke_all(&self, service: &str) -> Result<(), ApiError> {
        let _writing = self.writing.lock().await;
        self.forget(service, None);
        let mut batch = RecordBatch::default();
        KEYS.rows(&self.records).within(service).delete(&mut batch).map_err(storage_failed)?;
        self.records.commit(batch).await.map_err(storage_failed)
    }

    fn forget(&self, service: &str, name: Option<&str>) {
        lock(&self.by_digest).retain(|_, key| {
            let is_revoked = key.service == service && name.is_none_or(|name| key.name == name);
            if is_revoked {
                key.revoked.cancel();
            }
            !is_revoked
        });
    }
}

node_storage::stored_tables!(json: KEYS);

#[cfg(test)]
mod tests {
    use super::*;

    fn key(limits: &str, now: Instant) -> Key {
        let view = ServiceKeyView { limits: serde_json::from_str(limits).unwrap(), ..Default::default() };
        Key::new("default/qwen".to_owned(), &view, now)
    }

    #[test]
    fn a_refused_request_may_be_sent_again_after_the_stated_time() {
        let now = Instant::now();
        let key = key(r#"{"requests_per_minute": 2}"#, now);
        assert!(key.admit(0, 0, now).is_ok() && key.admit(0, 0, now).is_ok());
        assert_eq!(key.admit(0, 0, now).unwrap_err().retry_after_s, Some(30));
        assert!(key.admit(0, 0, now + Duration::from_secs(29)).is_err());
        assert!(key.admit(0, 0, now + Duration::from_secs(31)).is_ok());
    }

    #[test]
    fn open_requests_and_long_completions_count_against_token_limits() {
        let now = Instant::now();
        let minute = key(r#"{"tokens_per_minute": 600}"#, now);
        minute.admit(600, 0, now).unwrap();
        assert_eq!(minute.admit(1, 0, now).unwrap_err().code, "rate_limit_exceeded");
        minute.settle(600, 1199, now);
        assert_eq!(minute.admit(1, 0, now).unwrap_err().retry_after_s, Some(60));
        let day = key(r#"{"tokens_per_day": 100}"#, now);
        day.admit(60, 50, now).unwrap();
        assert_eq!(day.admit(1, 50, now).unwrap_err().code, "insufficient_quota");
        day.settle(60, 10, now);
        day.admit(1, 60, now).unwrap();
    }
}
