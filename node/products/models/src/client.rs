//! The HTTP client of one hub: tokens, redirects, timeouts and rate limits.
//!
//! Failures never quote a URL or a response's text, because a download's URL is signed.

use crate::snapshot::{File, Snapshot};
use crate::{hugging_face, modelscope};
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use adapter_files::remote;
use adapter_files::remote::{Headers, RetryPolicy, client_builder, is_expired_redirect};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{Hub, ModelSource};
use node_api::time::system_time;
use reqwest::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderValue};
use reqwest::{Client, Response, Url};
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// A request that moves no byte for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a hub may keep asking for a later attempt.
const RATE_LIMITED_MAX: Duration = Duration::from_secs(6 * 3600);
/// How often the check of access asks for a new address if the hub's CDN refuses one.
const RENEWALS_MAX: usize = 3;
/// The longest `Retry-After` that is obeyed in full.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// The longest response that is read into memory.
const JSON_BYTES_MAX: usize = 16 << 20;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The repository is gated or private, or does not exist. Hubs do not always distinguish these.
    Denied(String),
    /// Repeating the request does not help, as for an unknown revision.
    Invalid(String),
    /// It may succeed later. The duration is the least wait that the hub asked for.
    Transient(String, Option<Duration>),
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let (step, error) =
            (if error.is_connect() { "cannot connect" } else { "the request failed" }, error.without_url());
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| (*error).source());
        Self::Transient(format!("{step}: {}", causes.last().map(ToString::to_string).unwrap_or_default()), None)
    }
}

impl From<Failure> for remote::Failure {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Denied(why) | Failure::Invalid(why) => {
                Self::Permanent(Reason::new(ReasonCode::ObjectMissing, why))
            }
            Failure::Transient(why, wait) => Self::Transient {
                reason: Reason::new(ReasonCode::TransferFailed, why),
                retry_after: wait.unwrap_or_default(),
            },
        }
    }
}

pub(crate) fn retry_policy(outage_max: Duration) -> RetryPolicy {
    RetryPolicy { attempts: 1, outage_max, rate_limited_max: RATE_LIMITED_MAX }
}

#[derive(Clone)]
pub(crate) struct HubClient {
    hub: Hub,
    /// The hub or its mirror.
    endpoint: Url,
    client: Arc<OnceLock<Client>>,
    /// The hub has asked this region to send nothing before this time.
    paused_until: Arc<Mutex<Instant>>,
}

/// A repository as one caller sees it.
#[derive(Clone, Copy)]
pub(crate) struct Repository<'a> {
    pub client: &'a HubClient,
    pub source: &'a ModelSource,
    pub token: Option<&'a Secret>,
    /// The only folder that is listed; empty for the whole repository.
    pub folder: &'a str,
}

fn build_client() -> Client {
    // The client drops `Authorization` and `Cookie` when a redirect changes the host or port.
    let builder = || client_builder().read_timeout(STALL_TIMEOUT);
    // Building fails on a system without CA certificates. A mirror with plain HTTP must still work there.
    let client = builder().build().or_else(|_| builder().tls_certs_only([]).build());
    client.expect("a client that trusts no CA needs nothing from the system")
}

pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Reads `Retry-After`, or Hugging Face's `RateLimit: "api";r=0;t=55`.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let date = |name: &str| httpdate::parse_http_date(header(headers, name)?).ok();
    let seconds = header(headers, "retry-after").and_then(|text| text.parse().ok()).map(Duration::from_secs);
    let until = || date("retry-after")?.duration_since(date("date").unwrap_or_else(system_time)).ok();
    let reset = || {
        let parts: Vec<&str> = header(headers, "ratelimit")?.split(';').map(str::trim).collect();
        let seconds: u64 = parts.iter().find_map(|part| part.strip_prefix("t="))?.parse().ok()?;
        parts.contains(&"r=0").then(|| Duration::from_secs(seconds.saturating_add(1)))
    };
    Some(seconds.or_else(until).or_else(reset)?.min(RETRY_AFTER_MAX))
}

impl HubClient {
    pub fn new(hub: Hub, endpoint: Url) -> Self {
        Self { hub, endpoint, client: Arc::default(), paused_until: Arc::new(Mutex::new(Instant::now())) }
    }

    /// The name of its server, for messages.
    pub fn host(&self) -> &str {
        self.endpoint.host_str().unwrap_or_default()
    }

    /// The endpoint with these further path segments, each of which is escaped.
    pub fn url<'a>(&self, segments: impl IntoIterator<Item = &'a str>) -> Url {
        let mut url = self.endpoint.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().extend(segments);
        }
        url
    }

    fn failure(&self, response: &Response) -> Failure {
        let (status, code) = (response.status(), header(response.headers(), "x-error-code"));
        let responded = format!("{} responded with {status}", self.host());
        match (status.as_u16(), code) {
            (_, Some("RevisionNotFound")) => Failure::Invalid("it has no such branch, tag or commit".to_owned()),
            (_, Some("EntryNotFound")) => Failure::Invalid(format!("it has no such file or folder ({responded})")),
            (_, Some("GatedRepo")) => Failure::Denied("it is gated: its terms must be accepted at the hub".to_owned()),
            (401 | 403 | 404, _) => {
                Failure::Denied(format!("it is private, or it or its revision does not exist ({responded})"))
            }
            (408 | 416 | 425 | 429 | 500..=599, _) => {
                let wait = retry_after(response.headers());
                let mut paused_until = lock(&self.paused_until);
                *paused_until = (*paused_until).max(Instant::now() + wait.unwrap_or_default());
                Failure::Transient(responded, wait)
            }
            _ => Failure::Invalid(responded),
        }
    }

    /// Explains an unsuccessful response to the request for a file. Only the hub decides about access, not its CDN.
    pub fn file_failure(&self, requested: &Url, response: &Response) -> Failure {
        if is_refused_by_cdn(requested, response) {
            let host = response.url().host_str().unwrap_or_default();
            return Failure::Transient(
                format!("the download server {host} responded with {}", response.status()),
                None,
            );
        }
        self.failure(response)
    }

    /// Sends one GET request, and returns the response whatever its status.
    pub async fn send(&self, url: Url, token: Option<&Secret>, headers: Headers) -> Result<Response, Failure> {
        let wait = lock(&self.paused_until).saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            return Err(Failure::Transient(format!("{} limits the rate of requests", self.host()), Some(wait)));
        }
        let mut request = self.client.get_or_init(build_client).get(url);
        if let Some(token) = token {
            let value = |prefix: &[u8]| {
                let value = HeaderValue::from_bytes(&[prefix, token.expose().trim_ascii()].concat());
                let mut value = value.map_err(|_| Failure::Denied("the token is not a single line".to_owned()))?;
                value.set_sensitive(true);
                Ok::<_, Failure>(value)
            };
            request = request.header(AUTHORIZATION, value(b"Bearer ")?);
            if self.hub == Hub::ModelScope {
                // Its older routes read only the cookie.
                request = request.header(COOKIE, value(b"m_session_id=")?);
            }
        }
        for (name, value) in headers {
            request = request.header(name, value);
        }
        request.send().await.map_err(|error| match Failure::from(error) {
            Failure::Transient(why, wait) => Failure::Transient(format!("{}: {why}", self.host()), wait),
            other => other,
        })
    }
}

/// A mirror may redirect to the hub itself, whose refusals have an error code.
fn is_refused_by_cdn(requested: &Url, response: &Response) -> bool {
    let is_missing_there = response.status() == 404 && response.url().origin() != requested.origin();
    (is_missing_there || is_expired_redirect(requested, response)) && !response.headers().contains_key("x-error-code")
}

impl Repository<'_> {
    /// Requests the first byte of a file.
    async fn check_access(&self, url: Url) -> Result<(), Failure> {
        let mut renewals = 0;
        loop {
            let response = self.client.send(url.clone(), self.token, vec![("range", "bytes=0-0".to_owned())]).await?;
            if response.status().is_success() {
                return Ok(());
            }
            if renewals == RENEWALS_MAX || !is_refused_by_cdn(&url, &response) {
                return Err(self.client.file_failure(&url, &response));
            }
            renewals += 1;
        }
    }

    /// Reads a JSON response, and returns it with its headers.
    pub async fn json<T: DeserializeOwned>(&self, url: Url) -> Result<(T, HeaderMap), Failure> {
        let mut response = self.client.send(url, self.token, vec![("accept-encoding", "identity".to_owned())]).await?;
        if !response.status().is_success() {
            return Err(self.client.failure(&response));
        }

        let mut bytes = Vec::new();
        while let Some(piece) = response.chunk().await? {
            bytes.extend_from_slice(&piece);
            if bytes.len() > JSON_BYTES_MAX {
                return Err(Failure::Invalid(format!("the response of {} is too long", self.client.host())));
            }
        }
        // A proxy may send a page of its own while the hub is down.
        let malformed = |_| Failure::Transient(format!("{} sent a response of another API", self.client.host()), None);
        Ok((serde_json::from_slice(&bytes).map_err(malformed)?, response.headers().clone()))
    }

    pub fn file_url(&self, commit: &str, file: &File) -> Url {
        match self.source.hub {
            Hub::ModelScope => modelscope::file_url(self, commit, &file.path),
            _ => hugging_face::file_url(self, commit, &file.path),
        }
    }

    /// Lists the files at the source's revision, if the caller may download them.
    pub async fn snapshot(&self) -> Result<Snapshot, Failure> {
        let snapshot = match self.source.hub {
            Hub::ModelScope => modelscope::snapshot(self).await?,
            _ => hugging_face::snapshot(self).await?,
        };
        // Anyone may list a gated repository and read its model card, so try a byte of its largest file.
        if let Some(file) = snapshot.files.iter().filter(|it| it.size_bytes > 0).max_by_key(|it| it.size_bytes) {
            self.check_access(self.file_url(&snapshot.commit, file)).await?;
        }
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_read_from_each_kind_of_header() {
        let wait = |pairs: &[(&'static str, &'static str)]| {
            let headers = pairs.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)));
            retry_after(&headers.collect::<HeaderMap>()).map(|wait| wait.as_secs())
        };
        assert_eq!(wait(&[("retry-after", "7")]), Some(7));
        assert_eq!(wait(&[("retry-after", "18446744073709551615")]), Some(3600));
        let dates = [("retry-after", "Sun, 06 Nov 1994 08:50:37 GMT"), ("date", "Sun, 06 Nov 1994 08:49:37 GMT")];
        assert_eq!(wait(&dates), Some(60));
        assert_eq!(wait(&[("ratelimit", "\"api\";r=0;t=55")]), Some(56));
        assert_eq!(wait(&[("ratelimit", "\"api\";r=9;t=55")]), None);
    }
}
