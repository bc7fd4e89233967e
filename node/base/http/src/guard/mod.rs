//! Rate limits and intrusion detection.
//!
//! The middleware calls `Screening::admit` before each request and `Screening::finish` after it. Handlers that check a
//! password do so through a [`PasswordGate`]. The detectors (`passwords`, `probes`) take the time as an argument and
//! return alerts. Every table in memory is an LRU cache of fixed capacity.

mod counters;
mod familiar;
mod gate;
mod limits;
mod passwords;
mod probes;

pub use gate::PasswordGate;

use crate::address::{address_of, network};
use crate::authenticate::session_cookie;
use crate::caller::{CURRENT, Caller};
use crate::middleware::{OPEN_PATHS, is_write};
use crate::state::AppState;
use axum::extract::Request;
use axum::http::{Extensions, HeaderMap, Method, header};
use axum::response::Response;
use consensus_base::shared::Shared;
use consensus_store::Records;
use familiar::Familiar;
use hashlink::LruCache;
use ipnet::IpNet;
use jiff::Timestamp;
use limits::{Allowance, Limits};
use node_api::alerts::NewAlert;
use node_api::auth::CALLBACK_ROUTE;
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_config::Config;
use node_storage::gate::{Action, allows};
use node_telemetry::spawn::spawn_blocking;
use probes::Probes;
use std::hash::Hash;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

const PRUNE_EVERY: Duration = Duration::from_secs(3_600);
const FLUSH_EVERY: Duration = Duration::from_secs(1);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The cached value for `key`, which `create` makes if there is none.
fn cached<K: Eq + Hash, V: Clone>(cache: &Mutex<LruCache<K, V>>, key: K, create: impl FnOnce() -> V) -> V {
    let mut cache = lock(cache);
    cache.get(&key).cloned().unwrap_or_else(|| {
        let value = create();
        cache.insert(key, value.clone());
        value
    })
}

/// The node's rate limits and detectors. They apply once this is installed in [`AppState`]. Cheap to clone.
#[derive(Clone)]
pub struct Guard(Shared<Inner>);

struct Inner {
    trusted_proxies: Vec<IpNet>,
    limits: Limits,
    logins: gate::Logins,
    probes: Mutex<Probes>,
    familiar: Familiar,
    detects_new_networks: bool,
    raise: Box<dyn Fn(NewAlert) + Send + Sync>,
}

impl Guard {
    /// Creates the guard. `raise` receives every suspicious event, so it must be fast and merge repeats.
    pub fn new(config: &Config, records: Records, raise: impl Fn(NewAlert) + Send + Sync + 'static) -> Self {
        Self(Shared::new(Inner {
            trusted_proxies: config.proxy.networks(),
            limits: Limits::new(&config.rate_limits, &config.http),
            logins: gate::Logins::new(config),
            probes: Mutex::new(Probes::new(&config.alerts)),
            familiar: Familiar::new(records),
            detects_new_networks: config.alerts.new_network,
            raise: Box::new(raise),
        }))
    }

    /// Stores the known networks every second and once more when `stop` is cancelled, and prunes them every hour.
    pub async fn maintain(self, stop: CancellationToken) {
        let mut prune_at = Instant::now();
        while !stop.is_cancelled() {
            stop.run_until_cancelled(node_telemetry::background::pause(FLUSH_EVERY)).await;
            let guard = self.clone();
            let prunes = Instant::now() >= prune_at && allows(Action::ExpireRecords);
            if prunes {
                prune_at = Instant::now() + PRUNE_EVERY;
            } else if guard.0.familiar.is_flushed() {
                continue;
            }
            let work = move || if prunes { guard.0.familiar.prune(timestamp()) } else { guard.0.familiar.flush() };
            if let Ok(Err(error)) = spawn_blocking(work).await {
                tracing::warn!(%error, "failed to store the known networks of tokens");
            }
        }
    }

    pub(crate) fn trusted_proxies(&self) -> &[IpNet] {
        &self.0.trusted_proxies
    }

    fn address(&self, extensions: &Extensions, headers: &HeaderMap) -> IpAddr {
        address_of(self.trusted_proxies(), extensions, headers).unwrap_or(Ipv4Addr::UNSPECIFIED.into())
    }

    /// Runs a detector, and raises its alert after releasing the lock.
    fn probe(&self, detect: impl FnOnce(&mut Probes, Instant) -> Option<NewAlert>) {
        let alert = detect(&mut lock(&self.0.probes), Instant::now());
        alert.into_iter().for_each(&self.0.raise);
    }

    fn check_network(&self, caller: &Caller, address: IpAddr) {
        let (key, expires) = caller.credential().map_or(("api.key", Timestamp::MAX), |one| (&one.id, one.expires));
        if self.0.detects_new_networks && self.0.familiar.visit(key, network(address), expires, timestamp()) {
            (self.0.raise)(probes::new_network(caller, address));
        }
    }
}

/// Takes one of the current user's share of streams. The API key needs none.
pub(crate) fn stream_permit(state: &AppState) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
    let user = CURRENT.try_with(Clone::clone).ok().flatten().filter(|caller| caller.credential().is_some());
    state.extension::<Guard>().zip(user).map(|(guard, user)| guard.0.limits.stream(user.user())).transpose()
}

/// The guard's view of one request.
pub(crate) struct Screening<'a> {
    state: &'a AppState,
    /// `None` for a request that is neither limited nor watched.
    client: Option<(&'a Guard, IpAddr)>,
    route: &'a str,
    caller: Option<Caller>,
    /// A digest of the token of a callback, which its handler verifies.
    callback_token: Option<u64>,
    allowance: Allowance<'a>,
}

impl<'a> Screening<'a> {
    pub fn new(state: &'a AppState, request: &Request, route: &'a str) -> Self {
        let guard = state.extension::<Guard>().filter(|_| !OPEN_PATHS.contains(&route));
        let client = guard.map(|guard| (guard, guard.address(request.extensions(), request.headers())));
        Self { state, client, route, caller: None, callback_token: None, allowance: Allowance::default() }
    }

    /// Applies the rate limits to the result of authentication.
    pub fn admit<P>(
        &mut self,
        request: &Request,
        authenticated: Result<(P, Option<Caller>), ApiError>,
    ) -> Result<(P, Option<Caller>), ApiError> {
        let Some((guard, address)) = self.client else { return authenticated };
        let (limits, headers) = (&guard.0.limits, request.headers());
        let authorization = || headers.get(header::AUTHORIZATION).map(|value| value.as_bytes());
        match &authenticated {
            Ok((_, Some(caller))) => {
                self.caller = Some(caller.clone());
                guard.check_network(caller, address);
                if caller.credential().is_some() {
                    let writes = is_write(request.method(), self.route);
                    limits.user(caller.user(), address, writes, &mut self.allowance)?;
                } else {
                    limits.api_key(&mut self.allowance)?;
                }
            }
            // Callbacks have a limit of their own.
            Ok((_, None)) if self.route == CALLBACK_ROUTE => {
                self.callback_token = Some(lock(&guard.0.probes).digest((authorization(), request.uri().query())));
            }
            Ok((_, None)) => limits.login(address, &mut self.allowance)?,
            Err(error) if matches!(error.code, Code::Unauthenticated | Code::Denied) => {
                let token = authorization().or_else(|| session_cookie(self.state, headers).map(str::as_bytes));
                let invalid = token.filter(|_| error.code == Code::Unauthenticated);
                guard.probe(|probes, now| probes.refused(address, invalid.map(|token| probes.digest(token)), now));
                limits.refused(address, &mut self.allowance)?;
            }
            Err(_) => {}
        }
        authenticated
    }

    /// Passes the response's status to the detectors, and adds the `RateLimit` headers.
    pub fn finish(self, method: &Method, path: &str, response: &mut Response) {
        let Some((guard, address)) = self.client else { return };
        // Clients ask whether the node has an artifact before they upload it.
        let is_upload_check = method == Method::HEAD && self.route == "/v1/artifacts/{digest}";
        match (response.status().as_u16(), &self.caller) {
            (403, Some(caller)) => guard.probe(|probes, now| probes.denied(caller, address, self.route, now)),
            (404, Some(caller)) if self.route.contains('{') && !is_upload_check => {
                guard.probe(|probes, now| probes.missing(caller, address, self.route, path, now));
            }
            (401, None) if self.callback_token.is_some() => {
                guard.probe(|probes, now| probes.refused(address, self.callback_token, now));
            }
            _ => {}
        }
        self.allowance.add_headers(response);
    }
}
