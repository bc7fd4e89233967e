//! Runs password checks under the throttle.

use super::limits::too_many;
use super::passwords::{Attempt, Passwords, Verdict};
use super::{Guard, cached, lock};
use crate::address::host;
use crate::state::AppState;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use hashlink::LruCache;
use ipnet::IpNet;
use jiff::Timestamp;
use node_api::problem::ApiError;
use node_api::time::timestamp;
use node_config::Config;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Addresses whose queues are kept.
const QUEUES_MAX: usize = 4_096;
/// A refusal takes longer than a hash, so that its timing does not reveal whether the password was checked.
const REFUSAL_DELAY: Duration = Duration::from_millis(250);

pub(super) struct Logins {
    passwords: Mutex<Passwords>,
    /// An address checks one password at a time. It cannot occupy the hasher, and its concurrent logins with the right
    /// password do not add up to a limit.
    queues: Mutex<LruCache<IpNet, Arc<tokio::sync::Mutex<()>>>>,
}

impl Logins {
    pub fn new(config: &Config) -> Self {
        let passwords = Mutex::new(Passwords::new(&config.rate_limits, &config.alerts));
        Self { passwords, queues: Mutex::new(LruCache::new(QUEUES_MAX)) }
    }
}

/// An extractor through which a handler checks the passwords of its client. The default one does not throttle.
#[derive(Default)]
pub struct PasswordGate(Option<(Guard, IpAddr)>);

impl FromRequestParts<AppState> for PasswordGate {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, Infallible> {
        let guard = state.extension::<Guard>();
        Ok(Self(guard.map(|guard| (guard.clone(), guard.address(&parts.extensions, &parts.headers)))))
    }
}

impl PasswordGate {
    /// Returns the result of `verify`, which checks a password for the user `name`, who may not exist.
    ///
    /// # Errors
    /// 429 if the client has sent too many wrong passwords. `verify` is then normally not started.
    pub async fn check(
        &self,
        name: &str,
        exists: bool,
        verify: impl Future<Output = Result<bool, ApiError>>,
    ) -> Result<bool, ApiError> {
        let Some((Guard(guard), address)) = &self.0 else { return verify.await };
        let (host, passwords) = (host(*address), &guard.logins.passwords);
        let turn = cached(&guard.logins.queues, host, Arc::default).lock_owned().await;
        let (began, key) = (Instant::now(), || format!("user/{name}"));
        let is_familiar = exists && guard.familiar.knows(&key(), host);
        let attempt = Attempt { name, exists, address: *address, is_familiar };
        let verdict = lock(passwords).begin(attempt, began);
        let verified = if matches!(verdict, Verdict::Refuse(_)) { Ok(false) } else { verify.await };
        if verified != Ok(false) {
            lock(passwords).refund(attempt);
            if verified.is_ok() {
                guard.familiar.visit(&key(), host, Timestamp::MAX, timestamp());
            }
            return verified;
        }
        let alerts = lock(passwords).failed(attempt, verdict, began);
        alerts.into_iter().for_each(&guard.raise);
        drop(turn);
        let (Verdict::CheckSilently(wait) | Verdict::Refuse(wait)) = verdict else { return Ok(false) };
        tokio::time::sleep_until((began + REFUSAL_DELAY).into()).await;
        Err(too_many("too many wrong passwords were sent: this address must wait to try this user", wait))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_logins_succeed_and_concurrent_guesses_stop_before_the_hash() {
        let folder = tempfile::tempdir().unwrap();
        let guard = Guard::new(&Config::default(), consensus_store::Records::open(folder.path()).unwrap(), drop);
        let gate = PasswordGate(Some((guard, "192.0.2.1".parse().unwrap())));
        for (is_right, expected) in [(true, 40), (false, 5)] {
            let hashed = std::cell::Cell::new(0);
            let verify = || async {
                hashed.set(hashed.get() + 1);
                tokio::task::yield_now().await;
                Ok(is_right)
            };
            let results = futures::future::join_all((0..40).map(|_| gate.check("ann", true, verify()))).await;
            assert_eq!(results.iter().filter(|result| **result == Ok(is_right)).count(), expected);
            assert_eq!(hashed.get(), expected);
        }
    }
}
