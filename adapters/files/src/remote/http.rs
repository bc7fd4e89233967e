//! The HTTP client of a transfer: certificates, proxies, redirects, timeouts and retries.
//!
//! Failures never quote a request's URL or a response's text, because both can contain credentials.

use super::Settings;
use super::retry::{Retries, RetryPolicy};
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Certificate, Client, NoProxy, Proxy, RequestBuilder, Response, StatusCode, Url, redirect};
use std::cell::Cell;
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// A request that moves no byte for this long has failed.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const REDIRECTS_MAX: usize = 10;
/// Attempts in a row without progress.
const ATTEMPTS: u32 = 8;
/// The same while no server has responded, which is more often a wrong address than an outage.
const FIRST_ATTEMPTS: u32 = 4;
/// The longest response that is read into memory. A page of a listing has at most 1,000 keys of 1 KiB.
const TEXT_BYTES_MAX: usize = 8 << 20;

/// Why one attempt failed.
#[derive(Debug)]
pub enum Failure {
    /// Another attempt may succeed.
    Transient {
        /// Reported if no attempt is left.
        reason: Reason,
        /// The least time to wait, as the server asked. Zero if it did not.
        retry_after: Duration,
    },
    /// Another attempt would fail too.
    Permanent(Reason),
}

impl Failure {
    pub(crate) fn transient(detail: impl Into<String>) -> Self {
        Self::Transient { reason: Reason::new(ReasonCode::TransferFailed, detail), retry_after: Duration::ZERO }
    }

    /// Describes an unsuccessful response by its status and, if it has one, its S3 error code.
    pub(crate) async fn of(response: Response) -> Self {
        Refusal::read(response).await.failure()
    }
}

/// An unsuccessful response whose body has been read.
pub(crate) struct Refusal {
    pub status: StatusCode,
    /// The bucket's region, if a header or the error document names it.
    pub region: Option<String>,
    pub code: Option<String>,
    retry_after: Duration,
}

impl Refusal {
    pub async fn read(response: Response) -> Self {
        let (status, retry_after) = (response.status(), retry_after(&response).unwrap_or_default());
        let region = header(&response, "x-amz-bucket-region").map(str::to_owned);
        let text = text(response).await.unwrap_or_default();
        let region = region.or_else(|| element(&text, "Region").map(str::to_owned));
        Self { status, region, code: error_code(&text).map(str::to_owned), retry_after }
    }

    pub fn failure(&self) -> Failure {
        let (status, code) = (self.status, self.code.as_deref());
        let detail = format!("the server responded with {status}{}", code.map_or(String::new(), |c| format!(", {c}")));
        match (status.as_u16(), code) {
            (408 | 429 | 500 | 502..=504, _) | (_, Some("RequestTimeout" | "BadDigest" | "IncompleteBody")) => {
                let reason = Reason::new(ReasonCode::TransferFailed, detail);
                Failure::Transient { reason, retry_after: self.retry_after }
            }
            (401 | 403 | 404 | 410, _) | (_, Some("ExpiredToken" | "InvalidToken" | "InvalidBucketName")) => {
                Failure::Permanent(Reason::new(ReasonCode::ObjectMissing, detail))
            }
            _ => Failure::Permanent(Reason::new(ReasonCode::TransferFailed, detail)),
        }
    }
}

/// Reads `Retry-After`. A date is compared with the server's own clock if the response states that.
fn retry_after(response: &Response) -> Option<Duration> {
    if let Ok(seconds) = header(response, "retry-after")?.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = |name| httpdate::parse_http_date(header(response, name)?).ok();
    date("retry-after")?.duration_since(date("date").unwrap_or_else(SystemTime::now)).ok()
}

/// Returns the text of the first XML element with this name.
pub(super) fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    Some(text.split_once(&format!("<{name}>"))?.1.split_once(&format!("</{name}>"))?.0)
}

/// Returns the `Code` of an S3 error document.
pub(super) fn error_code(text: &str) -> Option<&str> {
    let code = element(text, "Code")?;
    (code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())).then_some(code)
}

impl From<Reason> for Failure {
    fn from(reason: Reason) -> Self {
        Self::Permanent(reason)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Permanent(disk_failure(&error))
    }
}

/// Describes an error of the run's own folder.
pub fn disk_failure(error: &io::Error) -> Reason {
    use io::ErrorKind::{AlreadyExists, FileTooLarge, InvalidFilename, IsADirectory, NotADirectory, StorageFull};
    match error.kind() {
        StorageFull => Reason::new(ReasonCode::DiskFull, error.to_string()),
        FileTooLarge => Reason::new(ReasonCode::StartFailed, "the file exceeds the task's `storage`"),
        AlreadyExists | IsADirectory | NotADirectory => {
            Reason::new(ReasonCode::StartFailed, "a file and a folder would have the same name")
        }
        InvalidFilename => Reason::new(ReasonCode::StartFailed, error.to_string()),
        _ => Reason::new(ReasonCode::TransferFailed, error.to_string()),
    }
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let is_permanent = error.is_redirect() || error.is_builder();
        let step = if error.is_connect() { "cannot connect" } else { "the request failed" };
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
        let detail = format!("{step}: {}", causes.last().unwrap_or(&error));
        if is_permanent || detail.contains("certificate") {
            return Self::Permanent(Reason::new(ReasonCode::TransferFailed, detail));
        }
        Self::transient(detail)
    }
}

/// A client with the timeout for connections and the rules for redirects.
pub fn client_builder() -> reqwest::ClientBuilder {
    // Fails only if the program has installed a provider already.
    adapter_dial::tls::install_provider();

    Client::builder()
        .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        // The header would carry a signed URL to the next host.
        .referer(false)
        .redirect(redirect::Policy::custom(|attempt| match check_redirect(attempt.previous(), attempt.url()) {
            Ok(()) => attempt.follow(),
            Err(refusal) => attempt.error(refusal),
        }))
}

pub(super) struct Http {
    pub client: Client,
    /// [`Self::retry`] goes on for at least this long after a first failure, however many attempts that takes.
    pub retry_for: Cell<Duration>,
    has_responded: Cell<bool>,
}

impl Http {
    pub fn new(root: &Path, settings: &Settings) -> Result<Self, Reason> {
        let invalid = |detail: String| Reason::new(ReasonCode::StartFailed, detail);
        let mut certificates = Vec::new();
        for name in ["SSL_CERT_FILE", "AWS_CA_BUNDLE"] {
            let Some(path) = settings.variable(&[name]) else { continue };
            let pem = std::fs::read(root.join(path)).map_err(|error| invalid(format!("{name}: {path}: {error}")))?;
            let found = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
            certificates.extend(found.ok_or_else(|| invalid(format!("{name}: {path} holds no PEM certificate")))?);
        }
        let mut proxies = Vec::new();
        let exceptions = settings.variable(&["no_proxy", "NO_PROXY"]).and_then(NoProxy::from_string);
        for name in ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"] {
            let Some(url) = settings.variable(&[&name.to_lowercase(), name]) else { continue };
            let proxy = match name {
                "HTTPS_PROXY" => Proxy::https(url),
                "HTTP_PROXY" => Proxy::http(url),
                _ => Proxy::all(url),
            };
            proxies.push(proxy.map_err(|_| invalid(format!("{name} is not a URL")))?.no_proxy(exceptions.clone()));
        }
        let builder = || proxies.iter().cloned().fold(client_builder().no_proxy(), reqwest::ClientBuilder::proxy);
        // A machine without certificates can still use `http://`.
        let client = builder().tls_certs_merge(certificates.clone()).build();
        let client = client.or_else(|_| builder().tls_certs_only(certificates).build());
        let client =
            client.map_err(|_| invalid("a certificate in SSL_CERT_FILE or AWS_CA_BUNDLE is invalid".into()))?;
        Ok(Self { client, retry_for: Cell::default(), has_responded: Cell::new(false) })
    }

    /// Sends a request and waits for the response's headers. `sent` grows while its body is being sent.
    pub async fn send(&self, request: RequestBuilder, sent: &AtomicU64) -> Result<Response, Failure> {
        let mut response = std::pin::pin!(request.send());
        loop {
            let before = sent.load(Ordering::Relaxed);
            match tokio::time::timeout(STALL_TIMEOUT, &mut response).await {
                Ok(response) => return Ok(response.inspect(|_| self.has_responded.set(true))?),
                Err(_) if sent.load(Ordering::Relaxed) == before => return Err(stalled()),
                Err(_) => {}
            }
        }
    }

    /// Calls `attempt` until it succeeds, fails permanently, or has failed too often.
    pub async fn retry<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T, Failure>) -> Result<T, Reason> {
        let mut retries = Retries::default();
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(failure) => retries.after(failure, self.retry_policy()).await?,
            }
        }
    }

    pub fn retry_policy(&self) -> RetryPolicy {
        let attempts = if self.has_responded.get() { ATTEMPTS } else { FIRST_ATTEMPTS };
        RetryPolicy { attempts, outage_max: self.retry_for.get(), rate_limited_max: self.retry_for.get() }
    }
}

/// Whether a redirect may be followed. The client itself drops `Authorization` when the host or port changes.
pub(super) fn check_redirect(previous: &[Url], next: &Url) -> Result<(), &'static str> {
    if previous.len() > REDIRECTS_MAX {
        Err("too many redirects")
    } else if next.scheme() != "https" && previous.iter().any(|url| url.scheme() == "https") {
        Err("a redirect from https to http is not followed")
    } else {
        Ok(())
    }
}

fn stalled() -> Failure {
    Failure::transient(format!("nothing was transferred for {} s", STALL_TIMEOUT.as_secs()))
}

/// Returns the next piece of a response's body.
pub(crate) async fn next_piece(response: &mut Response) -> Result<Option<impl AsRef<[u8]> + use<>>, Failure> {
    Ok(tokio::time::timeout(STALL_TIMEOUT, response.chunk()).await.map_err(|_| stalled())??)
}

/// Reads a short response.
pub(super) async fn text(mut response: Response) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    while let Some(piece) = next_piece(&mut response).await? {
        bytes.extend_from_slice(piece.as_ref());
        if bytes.len() > TEXT_BYTES_MAX {
            return Err(Reason::new(ReasonCode::TransferFailed, "the server's response is too long").into());
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}
