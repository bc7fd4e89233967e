//! Token buckets for each user and address, each user's share of the node-wide limits, and the `RateLimit` headers.

use super::{cached, lock};
use crate::address::host;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use governor::clock::{Clock as _, MonotonicClock};
use governor::middleware::StateInformationMiddleware;
use governor::state::{InMemoryState, NotKeyed};
use governor::{Quota, RateLimiter};
use hashlink::LruCache;
use ipnet::IpNet;
use node_api::problem::{ApiError, Code};
use node_config::{HttpConfig, RateLimitsSection};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Entries in each table. Beyond that, the client that has been idle longest is forgotten.
const CLIENTS_MAX: usize = 65_536;
/// Logins that one address may have in flight.
const LOGINS_MAX: usize = 64;
const SHARE: &str = "`rate_limits.user_share_percent`";

static RATELIMIT: HeaderName = HeaderName::from_static("ratelimit");
static RATELIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");

// Creating the default clock executes CPUID, which is slow in a virtual machine.
type Bucket = RateLimiter<NotKeyed, InMemoryState, MonotonicClock, StateInformationMiddleware>;

/// A 429 with its `Retry-After`, rounded up to whole seconds.
pub(super) fn too_many(detail: impl Into<String>, wait: Duration) -> ApiError {
    let seconds = (wait.as_secs() + u64::from(wait.subsec_nanos() > 0)).max(1);
    ApiError { retry_after_s: Some(seconds), ..ApiError::new(Code::RateLimited, detail) }
}

/// The rate and size of one kind of bucket.
struct Policy {
    name: &'static str,
    /// The configuration key that sets the rate.
    key: &'static str,
    rate: NonZeroU32,
    burst: NonZeroU32,
    header: HeaderValue,
}

impl Policy {
    /// Returns `None` for a rate of 0, which means no limit.
    fn new(name: &'static str, key: &'static str, rate: u32, burst_s: u32) -> Option<Self> {
        let (rate, burst) = (NonZeroU32::new(rate)?, NonZeroU32::new(rate.saturating_mul(burst_s))?);
        let header = HeaderValue::try_from(format!("\"{name}\";q={burst};w={burst_s}")).expect("visible ASCII");
        Some(Self { name, key, rate, burst, header })
    }

    fn bucket(&self) -> Bucket {
        RateLimiter::direct_with_clock(Quota::per_second(self.rate).allow_burst(self.burst), MonotonicClock)
            .with_middleware()
    }

    fn take<'a>(&'a self, bucket: &Bucket, allowance: &mut Allowance<'a>) -> Result<(), ApiError> {
        match bucket.check() {
            Ok(state) => {
                let remaining = state.remaining_burst_capacity();
                if allowance.tightest.is_none_or(|(_, least)| remaining < least) {
                    allowance.tightest = Some((self, remaining));
                }
                Ok(())
            }
            Err(until) => {
                allowance.tightest = Some((self, 0));
                let detail = format!("more than {} requests a second (`rate_limits.{}`)", self.rate, self.key);
                Err(too_many(detail, until.wait_time_from(bucket.clock().now())))
            }
        }
    }
}

/// What the limits granted to one request.
#[derive(Default)]
pub(super) struct Allowance<'a> {
    /// The bucket with the fewest requests left, and their number.
    tightest: Option<(&'a Policy, u32)>,
    in_flight: Option<OwnedSemaphorePermit>,
    login: Option<OwnedSemaphorePermit>,
}

impl Allowance<'_> {
    /// Adds the fields of draft-ietf-httpapi-ratelimit-headers. A 429 also gets those of the draft's early versions.
    pub fn add_headers(&self, response: &mut Response) {
        let is_refused = response.status() == StatusCode::TOO_MANY_REQUESTS;
        let headers = response.headers_mut();
        let (policy, remaining, reset_s) = if is_refused {
            let wait_s = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            let (empty, wait_s) = (self.tightest.filter(|(_, remaining)| *remaining == 0), wait_s.unwrap_or(1_u32));
            headers.extend(
                empty.map(|(policy, _)| (HeaderName::from_static("ratelimit-limit"), policy.burst.get().into())),
            );
            headers.insert("ratelimit-remaining", 0.into());
            headers.insert("ratelimit-reset", wait_s.into());
            (empty.map(|(policy, _)| policy), 0, wait_s)
        } else {
            let Some((policy, remaining)) = self.tightest else { return };
            (Some(policy), remaining, policy.burst.get().saturating_sub(remaining).div_ceil(policy.rate.get()))
        };
        let name = policy.map_or("other", |policy| policy.name);
        let state = HeaderValue::try_from(format!("\"{name}\";r={remaining};t={reset_s}")).expect("visible ASCII");
        headers.insert(&RATELIMIT, state);
        if let Some(policy) = policy {
            headers.insert(&RATELIMIT_POLICY, policy.header.clone());
        }
    }
}

/// One bucket for each address.
struct ByAddress {
    policy: Option<Policy>,
    buckets: Mutex<LruCache<IpNet, Arc<Bucket>>>,
}

impl ByAddress {
    fn new(policy: Option<Policy>) -> Self {
        Self { policy, buckets: Mutex::new(LruCache::new(CLIENTS_MAX)) }
    }

    fn take<'a>(&'a self, address: IpAddr, allowance: &mut Allowance<'a>) -> Result<(), ApiError> {
        let Some(policy) = &self.policy else { return Ok(()) };
        let bucket = cached(&self.buckets, host(address), || Arc::new(policy.bucket()));
        policy.take(&bucket, allowance)
    }
}

struct User {
    requests: Option<Bucket>,
    writes: Option<Bucket>,
    in_flight: Arc<Semaphore>,
    streams: Arc<Semaphore>,
}

pub(super) struct Limits {
    requests: Option<Policy>,
    writes: Option<Policy>,
    in_flight_max: usize,
    streams_max: usize,
    users: Mutex<LruCache<String, Arc<User>>>,
    addresses: ByAddress,
    refused: ByAddress,
    logins: ByAddress,
    logins_in_flight: Mutex<LruCache<IpNet, Arc<Semaphore>>>,
    all_logins_in_flight: Arc<Semaphore>,
    api_key: Option<(Bucket, Policy)>,
}

impl Limits {
    pub fn new(config: &RateLimitsSection, http: &HttpConfig) -> Self {
        let policy = |name, key, rate| Policy::new(name, key, rate, config.burst_s);
        let share = |whole: usize| (whole * config.user_share_percent as usize / 100).max(1);
        let writes = u32::try_from(share(http.writes_per_second as usize)).unwrap_or(u32::MAX);
        Self {
            requests: policy("user", "user_per_second", config.user_per_second),
            // The node-wide bucket holds one second of writes, so a longer burst could empty it.
            writes: Policy::new("user-writes", "user_share_percent", writes, 1),
            in_flight_max: share(http.concurrency_max),
            streams_max: share(http.streams_max),
            users: Mutex::new(LruCache::new(CLIENTS_MAX)),
            addresses: ByAddress::new(policy("address", "address_per_second", config.address_per_second)),
            refused: ByAddress::new(policy("anonymous", "anonymous_per_second", config.anonymous_per_second)),
            logins: ByAddress::new(policy("login", "anonymous_per_second", config.anonymous_per_second)),
            logins_in_flight: Mutex::new(LruCache::new(CLIENTS_MAX)),
            all_logins_in_flight: Arc::new(Semaphore::new(share(http.concurrency_max))),
            api_key: policy("api-key", "api_key_per_second", config.api_key_per_second).map(|one| (one.bucket(), one)),
        }
    }

    fn state_of(&self, name: &str) -> Arc<User> {
        let mut users = lock(&self.users);
        if let Some(user) = users.get(name) {
            return Arc::clone(user);
        }
        let user = Arc::new(User {
            requests: self.requests.as_ref().map(Policy::bucket),
            writes: self.writes.as_ref().map(Policy::bucket),
            in_flight: Arc::new(Semaphore::new(self.in_flight_max)),
            streams: Arc::new(Semaphore::new(self.streams_max)),
        });
        users.insert(name.to_owned(), Arc::clone(&user));
        user
    }

    /// Admits a user's request. The user's own limits come first, so that what they refuse costs other users nothing.
    pub fn user<'a>(
        &'a self,
        name: &str,
        address: IpAddr,
        writes: bool,
        allowance: &mut Allowance<'a>,
    ) -> Result<(), ApiError> {
        let user = self.state_of(name);
        if let (Some(policy), Some(bucket)) = (&self.requests, &user.requests) {
            policy.take(bucket, allowance)?;
        }
        if let (Some(policy), Some(bucket), true) = (&self.writes, &user.writes, writes) {
            policy.take(bucket, allowance)?;
        }
        let detail = || format!("{name} already has {} requests in flight ({SHARE})", self.in_flight_max);
        allowance.in_flight = Some(acquire(&user.in_flight, detail)?);
        self.addresses.take(address, allowance)
    }

    /// Counts a request that failed authentication. It never counts against users or logins at the same address.
    pub fn refused<'a>(&'a self, address: IpAddr, allowance: &mut Allowance<'a>) -> Result<(), ApiError> {
        self.refused.take(address, allowance)
    }

    /// Admits a request that needs no credentials. Together these get one user's share of `http.concurrency_max`, so
    /// that slow bodies from unauthenticated clients cannot shut out users.
    pub fn login<'a>(&'a self, address: IpAddr, allowance: &mut Allowance<'a>) -> Result<(), ApiError> {
        self.logins.take(address, allowance)?;
        let own = cached(&self.logins_in_flight, host(address), || Arc::new(Semaphore::new(LOGINS_MAX)));
        allowance.login = Some(acquire(&own, || format!("this address already has {LOGINS_MAX} logins in flight"))?);
        let detail = || format!("too many logins are in flight ({SHARE})");
        allowance.in_flight = Some(acquire(&self.all_logins_in_flight, detail)?);
        Ok(())
    }

    pub fn api_key<'a>(&'a self, allowance: &mut Allowance<'a>) -> Result<(), ApiError> {
        self.api_key.as_ref().map_or(Ok(()), |(bucket, policy)| policy.take(bucket, allowance))
    }

    pub fn stream(&self, name: &str) -> Result<OwnedSemaphorePermit, ApiError> {
        let detail = || format!("{name} already has {} open streams ({SHARE})", self.streams_max);
        acquire(&self.state_of(name).streams, detail)
    }
}

fn acquire(permits: &Arc<Semaphore>, detail: impl FnOnce() -> String) -> Result<OwnedSemaphorePermit, ApiError> {
    Arc::clone(permits).try_acquire_owned().map_err(|_| ApiError::new(Code::RateLimited, detail()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Repeats a request until it is refused, and returns the message.
    fn exhaust(request: impl Fn() -> Result<(), ApiError>) -> String {
        (0..100_000).find_map(|_| request().err()).expect("a refusal").detail
    }

    #[test]
    fn an_ipv6_host_cannot_escape_its_limit_and_many_addresses_take_bounded_memory() {
        let config = RateLimitsSection { anonymous_per_second: 1, ..RateLimitsSection::default() };
        let limits = Limits::new(&config, &HttpConfig::default());
        let request = |address: u128| limits.refused(IpAddr::V6(address.into()), &mut Allowance::default());
        assert!((0..1_000).any(|interface| request((1 << 64) + interface).is_err()));
        assert!((2..CLIENTS_MAX as u128 + 100).all(|prefix| request(prefix << 64).is_ok()));
        assert_eq!(lock(&limits.refused.buckets).len(), CLIENTS_MAX);
    }

    #[test]
    fn a_user_gets_only_a_share_of_writes_and_of_requests_in_flight() {
        let http = HttpConfig { writes_per_second: 8, concurrency_max: 4, ..HttpConfig::default() };
        let limits = Limits::new(&RateLimitsSection::default(), &http);
        let request = |user, writes| limits.user(user, HERE, writes, &mut Allowance::default());
        assert!(exhaust(|| request("ann", true)).starts_with("more than 2 requests a second"));
        assert_eq!((request("ann", false), request("bob", true)), (Ok(()), Ok(())));

        let mut slow = Allowance::default();
        limits.user("ann", HERE, false, &mut slow).unwrap();
        assert!(request("ann", false).is_err() && request("bob", false).is_ok());
        drop(slow);
        assert!(request("ann", false).is_ok());
    }

    #[test]
    fn slow_logins_hold_only_a_share_of_the_requests_in_flight() {
        let http = HttpConfig { concurrency_max: 400, ..HttpConfig::default() };
        let limits = Limits::new(&RateLimitsSection::default(), &http);
        let hold = |host: u8| {
            let mut allowance = Allowance::default();
            limits.login([192, 0, 2, host].into(), &mut allowance).ok().map(|()| allowance)
        };
        let held = [1, 2, 3].map(|host| (0..100).filter_map(|_| hold(host)).collect::<Vec<_>>());
        assert_eq!(held.each_ref().map(Vec::len), [64, 36, 0]);
        drop(held);
        assert!(hold(3).is_some());
    }

    #[test]
    fn users_share_their_addresses_limit_and_the_api_key_has_one_only_if_configured() {
        let config = RateLimitsSection { user_per_second: 0, address_per_second: 1, ..RateLimitsSection::default() };
        let limits = Limits::new(&config, &HttpConfig::default());
        let request = |number| limits.user(&format!("u{number}"), HERE, false, &mut Allowance::default());
        assert!((0..1_000).any(|number| request(number).is_err()));
        assert!(limits.api_key.is_none());
        let limits = Limits::new(&RateLimitsSection { api_key_per_second: 1, ..config }, &HttpConfig::default());
        assert!(exhaust(|| limits.api_key(&mut Allowance::default())).contains("api_key_per_second"));
    }
}
