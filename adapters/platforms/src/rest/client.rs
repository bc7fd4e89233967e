//! The HTTP client. Limits concurrency, response size and time, retries only when that is safe, and honours
//! `Retry-After`.

use super::api::{Api, RequestParts, Verb};
use super::auth::SignIn;
use super::failure::{Failure, Retry, network, retry_after};
use super::fault::{Verdict, judge, needs_body};
use super::file::AuthText;
use super::sigv4::{self, Signer};
use crate::southbound::{BodyProblem, Credentials, Endpoint, read_bounded};
use adapter_contract::contract::AdapterError;
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use futures::StreamExt as _;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum size of an error response.
const FAULT_BYTES_MAX: usize = 64 << 10;

/// How to consume a response body.
#[derive(Debug, Clone)]
pub(super) enum Sink {
    /// Parse as JSON.
    Json,
    /// Read at most this many bytes and ignore the rest.
    Beginning(usize),
    /// Write to a file of at most this many bytes.
    File(PathBuf, u64),
}

/// A response that is not a fault.
#[derive(Debug)]
pub(super) enum Answer {
    Json(Value),
    Raw(Vec<u8>),
    File(ContentDigest, u64),
    /// The resource does not exist.
    Absent,
    /// The resource is already in the requested state.
    Done,
}

/// The request body.
#[derive(Debug, Clone, Copy)]
pub(super) enum Payload<'a> {
    /// The body that the rules produced.
    Rules,
    /// The contents of a file.
    File(&'a Path),
}

/// The HTTP client for one platform.
pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    pub(super) credentials: Credentials,
    sign_in: SignIn,
    slots: Semaphore,
    /// End of the backoff requested by `Retry-After`.
    backoff_until: Mutex<Option<Instant>>,
}

impl Client {
    pub(super) fn new(endpoint: Endpoint, requests_max: usize) -> Self {
        Self {
            endpoint,
            credentials: Credentials::default(),
            sign_in: SignIn::default(),
            slots: Semaphore::new(requests_max),
            backoff_until: Mutex::new(None),
        }
    }

    /// Stores the current call's credentials for background tasks.
    pub(super) fn remember(&self, api: &Api) {
        for name in api.credentials() {
            // A missing credential is reported by the first request that needs it.
            let _ = self.credentials.get(name);
        }
    }

    /// The remaining backoff requested by the platform.
    pub(super) fn asked_to_wait(&self) -> Option<Duration> {
        let backoff_until = *self.backoff_until.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        backoff_until.and_then(|until| until.checked_duration_since(Instant::now())).filter(|left| !left.is_zero())
    }

    /// Sends a request, retrying until it succeeds or `deadline` passes.
    ///
    /// # Errors
    /// The failure's `retry` is [`Retry::Unsure`] if any attempt may have taken effect.
    pub(super) async fn send(
        &self,
        api: &Api,
        verb: &Verb,
        parts: &RequestParts,
        payload: Payload<'_>,
        sink: &Sink,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let limits = &api.limits;
        let (mut tries, mut unsure, mut signed_again) = (0, false, false);
        let mut previous = None;
        loop {
            if let Some(wait) = self.asked_to_wait() {
                if Instant::now() + wait >= deadline {
                    let why = format!("{}: the platform requested a backoff of {} ms", verb.name, wait.as_millis());
                    let error = AdapterError::passing(ReasonCode::Busy, why);
                    let retry = if unsure { Retry::Unsure } else { Retry::NotDone };
                    return Err(Failure { error, retry, after: Some(wait), unauthorized: None });
                }
                tokio::time::sleep(wait).await;
            }
            let sent = tokio::time::timeout_at(deadline, async {
                let _slot = self.slots.acquire().await;
                self.once(api, verb, parts, payload, sink, deadline).await
            });
            let mut failure = match sent.await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(failure)) => failure,
                Err(_) => Failure {
                    error: AdapterError::passing(ReasonCode::AdapterDown, format!("{}: request timed out", verb.name)),
                    retry: Retry::Unsure,
                    after: None,
                    unauthorized: None,
                },
            };
            // A retry that the deadline cuts short must not hide the error that caused it.
            if Instant::now() >= deadline
                && failure.retry != Retry::Never
                && let Some(error) = previous.take()
            {
                failure.error = error;
            }
            if let Some(number) = failure.unauthorized
                && !signed_again
                && self.sign_in.refused(number).await
            {
                signed_again = true;
                continue;
            }
            unsure |= failure.retry == Retry::Unsure;
            let may = match failure.retry {
                Retry::Never => false,
                Retry::NotDone => true,
                Retry::Unsure => verb.repeatable,
            };
            if let Some(after) = failure.after {
                let after = after.min(Duration::from_millis(limits.retry_after_ms_max));
                *self.backoff_until.lock().unwrap_or_else(std::sync::PoisonError::into_inner) =
                    Some(Instant::now() + after);
            }
            let doubled = limits.backoff_ms_min.saturating_mul(1 << tries.min(20)).min(limits.backoff_ms_max);
            let wait = Duration::from_millis(rand::random_range(doubled / 2..=doubled));
            if !may || tries >= limits.retries_max || Instant::now() + wait >= deadline {
                if unsure && failure.retry != Retry::Never {
                    failure.retry = Retry::Unsure;
                }
                return Err(failure);
            }
            tries += 1;
            previous = Some(failure.error);
            if failure.after.is_none() {
                tokio::time::sleep(wait).await;
            }
        }
    }

    async fn once(
        &self,
        api: &Api,
        verb: &Verb,
        parts: &RequestParts,
        payload: Payload<'_>,
        sink: &Sink,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let left = deadline.saturating_duration_since(Instant::now());
        // A file transfer may use all of the verb's remaining time.
        let one = if matches!((payload, sink), (Payload::Rules, Sink::Json | Sink::Beginning(_))) {
            left.min(Duration::from_millis(api.limits.request_ms))
        } else {
            left
        };
        let mut trial = self.sign_in.trial(&api.auth, &self.credentials).await;
        let signed = self.sign_in.sign(&api.auth, &self.endpoint, &self.credentials, one).await?;
        let number = signed.as_ref().map(|(_, _, number)| *number);
        let mut request = self.endpoint.http.request(verb.method.clone(), self.url(parts)?).timeout(one);
        request = request.headers(headers(api, parts)?);
        if let Some((name, value, _)) = &signed {
            request = request.header(name, value);
        }
        match payload {
            Payload::File(path) => {
                let file = tokio::fs::File::open(path).await;
                let file = file.map_err(|error| {
                    AdapterError::passing(ReasonCode::InputLost, format!("cannot read an input: {error}"))
                })?;
                let length = file.metadata().await.map(|meta| meta.len()).unwrap_or(0);
                let stream = tokio_util::io::ReaderStream::new(file);
                request = request.header("content-length", length).body(reqwest::Body::wrap_stream(stream));
            }
            Payload::Rules => {
                if let Some(body) = &parts.body {
                    request = request.json(body);
                }
            }
        }
        let unsent = |error: reqwest::Error| Failure {
            // A request that cannot be built from the rules would fail the same way again.
            retry: if error.is_builder() {
                Retry::Never
            } else if error.is_connect() {
                Retry::NotDone
            } else {
                Retry::Unsure
            },
            error: AdapterError::passing(ReasonCode::AdapterDown, format!("{}: {}", verb.name, network(&error))),
            after: None,
            unauthorized: None,
        };

        let mut request = request.build().map_err(unsent)?;
        if let AuthText::AwsSigv4(key) = &api.auth {
            let signer = Signer::new(key, &self.credentials)?;
            let body_hash = match payload {
                Payload::File(path) => sigv4::hash_file(path).await?,
                Payload::Rules => sigv4::hash(request.body().and_then(reqwest::Body::as_bytes).unwrap_or_default()),
            };
            signer.sign(&mut request, &body_hash, jiff::Timestamp::now())?;
        }

        let response = self.endpoint.http.execute(request).await.map_err(unsent)?;
        if let Some(trial) = trial.take_if(|_| response.status() != reqwest::StatusCode::UNAUTHORIZED) {
            trial.accept();
        }
        let result = self.read(api, verb, response, sink, number).await;
        if let (Err(Failure { error, unauthorized: Some(_), .. }), Some((_, value, _))) = (&result, &signed) {
            self.sign_in.unauthorized(&api.auth, value, &error.reason.detail);
        }
        result
    }

    async fn read(
        &self,
        api: &Api,
        verb: &Verb,
        response: reqwest::Response,
        sink: &Sink,
        number: Option<u64>,
    ) -> Result<Answer, Failure> {
        let status = response.status();
        let after = retry_after(response.headers());
        let unsure = |why: String| Failure {
            error: AdapterError::passing(ReasonCode::AdapterDown, format!("{}: {why}", verb.name)),
            retry: Retry::Unsure,
            after: None,
            unauthorized: None,
        };
        // An oversized response would be oversized on a retry too.
        let unread = |problem: BodyProblem| {
            let retry = if matches!(problem, BodyProblem::TooLong { .. }) { Retry::Never } else { Retry::Unsure };
            Failure { retry, ..unsure(problem.to_string()) }
        };
        if needs_body(api, status) {
            let bytes_max = if status.is_success() { api.limits.answer_bytes_max } else { FAULT_BYTES_MAX };
            let read = match read_bounded(response, bytes_max).await {
                Ok(read) => read,
                // The status code is enough to identify a failure.
                Err(_) if !status.is_success() => Vec::new(),
                Err(problem) => return Err(unread(problem)),
            };
            return match judge(api, verb, status, &read) {
                Verdict::Success if matches!(sink, Sink::Json) => json(&read).map(Answer::Json).map_err(unsure),
                Verdict::Success => Ok(Answer::Raw(read)),
                Verdict::Absent => Ok(Answer::Absent),
                Verdict::Done => Ok(Answer::Done),
                Verdict::Fault(error) => {
                    let retry = match (error.retryable, status.as_u16()) {
                        (false, _) => Retry::Never,
                        (true, 400..=499 | 503) => Retry::NotDone,
                        (true, _) => Retry::Unsure,
                    };
                    let unauthorized = number.filter(|_| status.as_u16() == 401);
                    Err(Failure { error, retry, after, unauthorized })
                }
            };
        }
        match sink {
            Sink::Json => {
                let read = read_bounded(response, api.limits.answer_bytes_max).await.map_err(unread)?;
                json(&read).map(Answer::Json).map_err(unsure)
            }
            Sink::Beginning(bytes_max) => {
                beginning(response, *bytes_max).await.map(Answer::Raw).map_err(|error| unsure(network(&error)))
            }
            Sink::File(path, bytes_max) => {
                file(response, path, *bytes_max, verb).await.map(|(digest, length)| Answer::File(digest, length))
            }
        }
    }

    fn url(&self, parts: &RequestParts) -> Result<reqwest::Url, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::BackendUnsupported, why);
        let mut url = self.endpoint.url.clone();
        {
            let mut path = url.path_segments_mut().map_err(|()| wrong("the base URL cannot have a path".to_owned()))?;
            path.pop_if_empty();
            for part in &parts.path {
                // An empty segment would address the whole collection instead of one item.
                if part.is_empty() || part == "." || part == ".." {
                    return Err(wrong(format!("path {:?}: expected names", parts.path)));
                }
                path.push(part);
            }
        }
        if !parts.query.is_empty() {
            let mut query = url.query_pairs_mut();
            for (name, value) in &parts.query {
                let values =
                    if let Value::Array(values) = value { values.as_slice() } else { std::slice::from_ref(value) };
                for value in values {
                    match value {
                        Value::Null => {}
                        Value::String(text) => drop(query.append_pair(name, text)),
                        Value::Bool(_) | Value::Number(_) => drop(query.append_pair(name, &value.to_string())),
                        _ => return Err(wrong(format!("query {name}: expected text or a number"))),
                    }
                }
            }
        }
        if url.query() == Some("") {
            url.set_query(None);
        }
        Ok(url)
    }
}

fn headers(api: &Api, parts: &RequestParts) -> Result<HeaderMap, AdapterError> {
    let mut headers = HeaderMap::new();
    for (name, value) in api.headers.iter().chain(&parts.headers) {
        let wrong = || AdapterError::fatal(ReasonCode::BackendUnsupported, format!("header {name:?} cannot be sent"));
        let name = HeaderName::try_from(name.as_str()).map_err(|_| wrong())?;
        headers.insert(name, HeaderValue::from_str(value).map_err(|_| wrong())?);
    }
    Ok(headers)
}

fn json(body: &[u8]) -> Result<Value, String> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Value::Null);
    }
    serde_json::from_slice(body).map_err(|error| format!("the response is not JSON: {error}"))
}

async fn beginning(response: reqwest::Response, bytes_max: usize) -> Result<Vec<u8>, reqwest::Error> {
    let mut body = Vec::new();
    let mut pieces = response.bytes_stream();
    while body.len() < bytes_max {
        let Some(piece) = pieces.next().await.transpose()? else { break };
        body.extend_from_slice(&piece[..piece.len().min(bytes_max - body.len())]);
    }
    Ok(body)
}

async fn file(
    response: reqwest::Response,
    path: &Path,
    bytes_max: u64,
    verb: &Verb,
) -> Result<(ContentDigest, u64), Failure> {
    let disk = |error: std::io::Error| {
        Failure::from(AdapterError::passing(ReasonCode::DiskFull, format!("{}: {error}", verb.name)))
    };
    let mut file = tokio::fs::File::create(path).await.map_err(disk)?;
    let (mut hash, mut length) = (Sha256::new(), 0_u64);
    let mut pieces = response.bytes_stream();
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| Failure {
            error: AdapterError::passing(ReasonCode::AdapterDown, format!("{}: {}", verb.name, network(&error))),
            retry: Retry::Unsure,
            after: None,
            unauthorized: None,
        })?;
        length += piece.len() as u64;
        if length > bytes_max {
            let why = format!("{}: more than {bytes_max} bytes", verb.name);
            return Err(AdapterError::fatal(ReasonCode::OutputMissing, why).into());
        }
        hash.update(&piece);
        file.write_all(&piece).await.map_err(disk)?;
    }
    file.sync_all().await.map_err(disk)?;
    Ok((ContentDigest(hash.finalize().into()), length))
}

pub(super) type SharedClient = Arc<Client>;
