//! The HTTP client of one hub: tokens, redirects, timeouts and rate limits.
//!
//! Failures never quote a URL or a response's text, because a download's URL is signed.

use crate::snapshot::{File, Snapshot};
use crate::{hugging_face, modelscope};
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use cpi::task::job::{Hub, ModelSource};
use reqwest::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderValue, RANGE};
use reqwest::{Client, Response, StatusCode, Url, redirect};
use serde::de::DeserializeOwned;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A request that moves no byte for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
const REDIRECTS_MAX: usize = 10;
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

pub(crate) struct HubClient {
    hub: Hub,
    /// The hub or its mirror.
    endpoint: Url,
    client: OnceLock<Client>,
    /// The hub has asked this region to send nothing before this time.
    paused_until: Mutex<Instant>,
}

/// A repository as one caller sees it.
#[derive(Clone, Copy)]
pub(crate) struct Repository<'a> {
    pub client: &'a HubClient,
    pub source: &'a ModelSource,
    pub token: Option<&'a Secret>,
}

fn build_client() -> Client {
    // Fails only if the program has installed a provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // The client drops `Authorization` and `Cookie` when a redirect changes the host or port.
    let policy = |attempt: redirect::Attempt<'_>| {
        if attempt.previous().len() > REDIRECTS_MAX {
            attempt.error("too many redirects")
        } else if attempt.url().scheme() != "https" && attempt.previous().iter().any(|url| url.scheme() == "https") {
            attempt.error("a redirect from https to http is not followed")
        } else {
            attempt.follow()
        }
    };
    let builder = || {
        Client::builder()
            .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(STALL_TIMEOUT)
            .referer(false)
            .redirect(redirect::Policy::custom(policy))
    };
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
    let until = || date("retry-after")?.duration_since(date("date").unwrap_or_else(SystemTime::now)).ok();
    let reset = || {
        let parts: Vec<&str> = header(headers, "ratelimit")?.split(';').map(str::trim).collect();
        let seconds: u64 = parts.iter().find_map(|part| part.strip_prefix("t="))?.parse().ok()?;
        parts.contains(&"r=0").then(|| Duration::from_secs(seconds.saturating_add(1)))
    };
    Some(seconds.or_else(until).or_else(reset)?.min(RETRY_AFTER_MAX))
}

impl HubClient {
    pub fn new(hub: Hub, endpoint: Url) -> Self {
        Self { hub, endpoint, client: OnceLock::new(), paused_until: Mutex::new(Instant::now()) }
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
            (_, Some("EntryNotFound")) => Failure::Invalid(format!("{responded} for a file that it lists")),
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
}

impl Repository<'_> {
    /// Sends one GET request, for the bytes in `range` if it is given.
    pub async fn get(&self, url: Url, range: Option<String>) -> Result<Response, Failure> {
        let hub = self.client;
        let wait = lock(&hub.paused_until).saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            return Err(Failure::Transient(format!("{} limits the rate of requests", hub.host()), Some(wait)));
        }
        let mut request = hub.client.get_or_init(build_client).get(url).header("accept-encoding", "identity");
        if let Some(token) = self.token {
            let value = |prefix: &[u8]| {
                let value = HeaderValue::from_bytes(&[prefix, token.expose().trim_ascii()].concat());
                let mut value = value.map_err(|_| Failure::Denied("the token is not a single line".to_owned()))?;
                value.set_sensitive(true);
                Ok::<_, Failure>(value)
            };
            request = request.header(AUTHORIZATION, value(b"Bearer ")?);
            if hub.hub == Hub::ModelScope {
                // Its older routes read only the cookie.
                request = request.header(COOKIE, value(b"m_session_id=")?);
            }
        }
        if let Some(range) = range {
            request = request.header(RANGE, format!("bytes={range}"));
        }
        let response = request.send().await.map_err(|error| match Failure::from(error) {
            Failure::Transient(why, wait) => Failure::Transient(format!("{}: {why}", hub.host()), wait),
            other => other,
        })?;
        match response.status() {
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(response),
            _ => Err(hub.failure(&response)),
        }
    }

    /// Reads a JSON response, and returns it with its headers.
    pub async fn json<T: DeserializeOwned>(&self, url: Url) -> Result<(T, HeaderMap), Failure> {
        let (mut response, mut bytes) = (self.get(url, None).await?, Vec::new());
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
            self.get(self.file_url(&snapshot.commit, file), Some("0-0".to_owned())).await?;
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
