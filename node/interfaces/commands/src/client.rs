//! The CLI's HTTP client for one node: authentication, problem responses as errors, event streams, uploads and
//! downloads.

mod encrypted;
mod takeover;

use crate::exit::CliError;
use crate::find::Target;
use crate::https_proxy::ForwardProxy;
use crate::own_certificate::trust_only;
use crate::rate_limit::retrying;
use crate::reply::Reply;
use adapter_files::chunks::Chunk;
use adapter_files::sealed::SealKey;
use cpi::ids::ContentDigest;
use eventsource_stream::{EventStreamError, Eventsource as _};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use node_api::backups::{ESCROW_HEADER, EscrowState};
use node_api::page::{LIMIT_DEFAULT, LIMIT_MAX, Page};
use node_api::problem::Problem;
use node_api::tasks::ticket::TicketView;
use reqwest::{Method, Request, RequestBuilder, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;
use takeover::{Nodes, Unanswered};
use zeroize::Zeroizing;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The body of a request that takes no parameters: `{}`.
#[derive(serde::Serialize)]
pub struct EmptyBody {}

/// A node closes a connection that is idle for 15 s. A client that is busy hashing files may not have noticed that.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A client of one node, and of its standby.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    base: String,
    key: Option<Zeroizing<String>>,
    timeout: Duration,
    project: Option<String>,
    proxied: Option<Arc<ProxiedClient>>,
    nodes: Arc<Nodes>,
    /// Decrypts what a custodian returns.
    task_key: Option<SealKey>,
}

/// Connects through the environment's proxy.
struct ProxiedClient {
    http: reqwest::Client,
    /// The environment variable that names the proxy.
    variable: &'static str,
    /// Cleared once only a direct connection has succeeded.
    is_used: AtomicBool,
}

impl ProxiedClient {
    /// The client for the node at `url`, if a proxy applies to it.
    fn for_node(
        url: &str,
        build: &dyn Fn(Option<reqwest::Proxy>) -> Result<reqwest::Client, CliError>,
    ) -> Result<Option<Arc<Self>>, CliError> {
        let Some(ForwardProxy { variable, proxy }) = ForwardProxy::from_environment(url) else { return Ok(None) };
        Ok(Some(Arc::new(Self { http: build(Some(proxy))?, variable, is_used: AtomicBool::new(true) })))
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("base", &self.base).finish_non_exhaustive()
    }
}

/// The optional parts of a request.
#[derive(Debug, Clone, Default)]
pub struct Extra<'a> {
    /// Query parameters; absent values are left out.
    pub query: Vec<(&'a str, Option<String>)>,
    /// A JSON body.
    pub body: Option<Value>,
    /// Headers.
    pub headers: Vec<(&'a str, String)>,
}

impl Extra<'_> {
    /// A JSON body, with no query parameters or headers.
    pub(crate) fn json(body: &impl Serialize) -> Self {
        Self { body: Some(json!(body)), ..Self::default() }
    }
}

/// An event of a stream.
#[derive(Debug, Clone, PartialEq)]
pub struct StreamEvent {
    /// The id to send as `Last-Event-ID` to resume after this event.
    pub id: String,
    /// The SSE event type.
    pub kind: String,
    /// The data as JSON, or as a string if it is not JSON.
    pub data: Value,
}

fn connector(target: &Target, proxy: Option<reqwest::Proxy>) -> Result<reqwest::Client, CliError> {
    let mut builder =
        reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).pool_idle_timeout(IDLE_TIMEOUT).no_proxy();
    if let Some(proxy) = proxy {
        builder = builder.proxy(proxy);
    }
    if let Some(path) = &target.ca_file {
        let pem = std::fs::read(path).map_err(|e| CliError::usage(format!("{}: {e}", path.display())))?;
        let is_own = target.node.as_ref().is_some_and(|node| node.ca_file.as_ref() == Some(path));
        builder = if is_own {
            builder.tls_backend_preconfigured(trust_only(&pem, path)?)
        } else {
            let certificates = reqwest::Certificate::from_pem_bundle(&pem)
                .map_err(|e| CliError::usage(format!("{} holds no certificate: {e}", path.display())))?;
            builder.tls_certs_only(certificates)
        };
    } else if target.url.starts_with("http://") {
        // Plain HTTP must work on a system without CA certificates.
        builder = builder.tls_certs_only([]);
    }
    Ok(builder.build().map_err(|error| anyhow::Error::new(error).context("failed to create the HTTP client"))?)
}

fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(below) = cause.source() {
        cause = below;
    }
    cause.to_string()
}

impl Client {
    /// Creates a client for `target`. `timeout` applies to every request except streams and file transfers.
    ///
    /// # Errors
    /// The certificate cannot be used.
    pub fn new(target: Target, timeout: Duration) -> Result<Self, CliError> {
        let http = connector(&target, None)?;
        // A node on this machine is always reached directly.
        let proxied = match target.node {
            Some(_) => None,
            None => ProxiedClient::for_node(&target.url, &|proxy| connector(&target, proxy))?,
        };
        let base = target.url.trim_end_matches('/').to_owned();
        Ok(Self {
            http,
            nodes: Arc::new(Nodes::remembered(&base)),
            base,
            key: target.key,
            timeout,
            project: None,
            proxied,
            task_key: None,
        })
    }

    /// Returns a client that creates tasks, artifacts and operations in `project`.
    #[must_use]
    pub fn in_project(self, project: Option<String>) -> Self {
        Self { project, ..self }
    }

    /// Creates a client that presents `ticket` to the custodian at `url`. It trusts only `certificate`, or without one
    /// the system's authorities. Fails like an unreachable node, so that the next custodian is tried.
    pub(crate) fn with_ticket(
        url: &str,
        ticket: &TicketView,
        certificate: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let try_build = |proxy: Option<reqwest::Proxy>| {
            let builder =
                reqwest::Client::builder().connect_timeout(CONNECT_TIMEOUT).pool_idle_timeout(IDLE_TIMEOUT).no_proxy();
            let builder = proxy.into_iter().fold(builder, reqwest::ClientBuilder::proxy);
            let builder = match certificate {
                Some(pem) => builder.tls_backend_preconfigured(trust_only(pem.as_bytes(), Path::new(""))?),
                None if url.starts_with("http://") => builder.tls_certs_only([]),
                None => builder,
            };
            // Another region must not direct this machine's requests elsewhere.
            anyhow::Ok(builder.redirect(reqwest::redirect::Policy::none()).build()?)
        };
        let build = |proxy| {
            try_build(proxy).map_err(|error| CliError::Connect { addr: url.to_owned(), cause: format!("{error:#}") })
        };
        let http = build(None)?;
        let proxied = ProxiedClient::for_node(url, &build)?;

        let key = Some(Zeroizing::new(ticket.ticket.clone()));
        let base = url.trim_end_matches('/').to_owned();
        let client = Self { http, base, key, timeout, project: None, proxied, nodes: Arc::default(), task_key: None };
        Ok(client.with_task_key(ticket.key.as_deref()))
    }

    /// The node's base URL.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// How long a request may take.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    fn request(&self, method: Method, path: &str, extra: &Extra<'_>) -> RequestBuilder {
        let given: Vec<(&str, &str)> =
            extra.query.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
        let mut url = format!("{}{path}", self.base);
        if !given.is_empty() {
            url.push('?');
            url.push_str(&encode_query(&given));
        }
        let mut request = self.http.request(method, url);
        if let Some(key) = &self.key {
            request = request.bearer_auth(key.as_str());
        }
        if let Some(project) = &self.project {
            request = request.header(node_api::access::PROJECT_HEADER, encode(project));
        }
        for (name, value) in &extra.headers {
            request = request.header(*name, value);
        }
        match &extra.body {
            Some(body) => request.json(body),
            None => request,
        }
    }

    /// Sends a request. If a rate limit refuses it, sends it again, unless its body is a stream.
    fn send(&self, request: RequestBuilder) -> BoxFuture<'_, Result<Response, CliError>> {
        let Some(copy) = request.try_clone() else { return self.send_once(request) };
        Box::pin(retrying(self.timeout, move || self.send_once(copy.try_clone().expect("it was cloned before"))))
    }

    fn send_once(&self, request: RequestBuilder) -> BoxFuture<'_, Result<Response, CliError>> {
        Box::pin(async move {
            let response = self.execute(request).await?;
            warn_unless_escrowed(&response);
            if response.status().is_success() { Ok(response) } else { Err(problem_of(response).await) }
        })
    }

    /// Sends a request. The proxy is often meant for the internet while the node is on the local network, so if
    /// only a direct connection succeeds, all later ones are direct.
    async fn transmit(&self, request: Request) -> Result<Response, Unanswered> {
        let unanswered =
            |error: reqwest::Error| Unanswered { error: self.network_error(&error), was_sent: !error.is_connect() };
        let Some(proxied) = self.proxied.as_deref().filter(|it| it.is_used.load(Ordering::Relaxed)) else {
            return self.http.execute(request).await.map_err(unanswered);
        };
        let copy = request.try_clone();
        let (error, copy) = match (proxied.http.execute(request).await, copy) {
            (Err(error), Some(copy)) if error.is_connect() => (error, copy),
            (sent, _) => return sent.map_err(unanswered),
        };
        match self.http.execute(copy).await {
            Err(direct) if direct.is_connect() => {
                let cause =
                    format!("through {}: {}; directly: {}", proxied.variable, root_cause(&error), root_cause(&direct));
                Err(Unanswered { error: CliError::Connect { addr: self.base.clone(), cause }, was_sent: false })
            }
            sent => {
                proxied.is_used.store(false, Ordering::Relaxed);
                sent.map_err(unanswered)
            }
        }
    }

    fn network_error(&self, error: &reqwest::Error) -> CliError {
        if error.is_timeout() && !error.is_connect() {
            return CliError::TimedOut { what: "the request".to_owned(), limit: self.timeout };
        }
        CliError::Connect { addr: self.base.clone(), cause: root_cause(error) }
    }

    /// Sends a request and returns the JSON response, or null if the body is empty.
    ///
    /// # Errors
    /// The node returned a problem, could not be reached or timed out.
    pub async fn call(&self, method: Method, path: &str, extra: Extra<'_>) -> Result<Value, CliError> {
        Ok(self.call_with_headers(method, path, extra).await?.0)
    }

    /// Like [`Client::call`], and also returns the response headers.
    pub async fn call_with_headers(
        &self,
        method: Method,
        path: &str,
        extra: Extra<'_>,
    ) -> Result<(Value, reqwest::header::HeaderMap), CliError> {
        let response = self.send(self.request(method, path, &extra).timeout(self.timeout)).await?;
        let headers = response.headers().clone();
        let bytes = response.bytes().await.map_err(|error| self.network_error(&error))?;
        if bytes.is_empty() {
            return Ok((Value::Null, headers));
        }
        let mut value = serde_json::from_slice(&bytes)
            .map_err(|error| anyhow::anyhow!("{} sent a response that is not JSON: {error}", self.base))?;
        encrypted::reveal(&mut value, self.task_key.as_ref());
        Ok((value, headers))
    }

    /// Sends a GET request.
    pub async fn get(&self, path: &str, query: Vec<(&str, Option<String>)>) -> Result<Value, CliError> {
        self.call(Method::GET, path, Extra { query, ..Extra::default() }).await
    }

    /// Sends a POST request with a JSON body.
    pub async fn post(&self, path: &str, body: Value) -> Result<Value, CliError> {
        self.call(Method::POST, path, Extra { body: Some(body), ..Extra::default() }).await
    }

    /// Sends a POST request whose body is the content of a file.
    pub async fn post_bytes(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
        content: Vec<u8>,
    ) -> Result<Value, CliError> {
        let headers = vec![("content-type", "application/octet-stream".to_owned())];
        let request = self.request(Method::POST, path, &Extra { query, headers, body: None });
        let response = self.send(request.body(content).timeout(self.timeout)).await?;
        response.json().await.map_err(|error| self.network_error(&error))
    }

    /// Fetches a list up to the query's `limit` or, with `all`, completely, and merges its pages. A filtered page can be
    /// short or empty although more items match.
    pub async fn list(&self, path: &str, query: Vec<(&str, Option<String>)>, all: bool) -> Result<Value, CliError> {
        let limit = query.iter().find(|(name, _)| *name == "limit").and_then(|(_, value)| value.as_ref()?.parse().ok());
        let limit = limit.unwrap_or(LIMIT_DEFAULT);
        let mut page = self.get(path, query.clone()).await?;
        while let Some(token) = page["next_page_token"].as_str().map(str::to_owned)
            && let Some(items) = page["items"].as_array_mut()
            && (all || items.len() < limit)
        {
            let mut next = query.clone();
            next.retain(|(name, _)| *name != "page_token" && (all || *name != "limit"));
            next.push(("page_token", Some(token)));
            if !all {
                next.push(("limit", Some((limit - items.len()).min(LIMIT_MAX).to_string())));
            }
            let mut more = self.get(path, next).await?;
            items.append(more["items"].as_array_mut().unwrap_or(&mut Vec::new()));
            more["items"] = Value::Array(std::mem::take(items));
            page = more;
        }
        Ok(page)
    }

    /// Like [`Client::call`], and parses the response as a `T`.
    pub async fn call_as<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        extra: Extra<'_>,
    ) -> Result<Reply<T>, CliError> {
        Reply::parse(self.call(method, path, extra).await?)
    }

    /// Like [`Client::get`], and parses the response as a `T`.
    pub async fn get_as<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
    ) -> Result<Reply<T>, CliError> {
        Reply::parse(self.get(path, query).await?)
    }

    /// Like [`Client::post`] with a typed body, and parses the response as a `T`.
    pub async fn post_as<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<Reply<T>, CliError> {
        self.call_as(Method::POST, path, Extra::json(body)).await
    }

    /// Like [`Client::list`], and parses each item as a `T`.
    pub async fn list_as<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
        all: bool,
    ) -> Result<Reply<Page<T>>, CliError> {
        Reply::parse(self.list(path, query, all).await?)
    }

    /// Sends a GET request. Returns the content length, if known, and the body as a stream.
    pub async fn bytes(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
    ) -> Result<(Option<u64>, impl Stream<Item = Result<bytes::Bytes, CliError>> + use<>), CliError> {
        let response = self.send(self.request(Method::GET, path, &Extra { query, ..Extra::default() })).await?;
        Ok((response.content_length(), self.body_of(response)))
    }

    /// Makes the handshake of a WebSocket, and returns its connection.
    pub(crate) async fn upgrade(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
    ) -> Result<reqwest::Upgraded, CliError> {
        let headers = vec![
            ("connection", "upgrade".to_owned()),
            ("upgrade", "websocket".to_owned()),
            ("sec-websocket-version", "13".to_owned()),
            ("sec-websocket-key", data_encoding::BASE64.encode(&rand::random::<[u8; 16]>())),
        ];
        let request = self.request(Method::GET, path, &Extra { query, headers, body: None });
        let sent = tokio::time::timeout(self.timeout, self.execute(request.version(reqwest::Version::HTTP_11))).await;
        let response =
            sent.map_err(|_| CliError::TimedOut { what: "the request".to_owned(), limit: self.timeout })??;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(problem_of(response).await);
        }
        response.upgrade().await.map_err(|error| self.network_error(&error))
    }

    /// Opens a server-sent event stream, resuming after `last_id`. Errors after it has opened arrive as items.
    pub async fn events(
        &self,
        path: &str,
        query: Vec<(&str, Option<String>)>,
        last_id: Option<&str>,
    ) -> Result<impl Stream<Item = Result<StreamEvent, CliError>> + Unpin + use<>, CliError> {
        let mut headers = vec![("accept", "text/event-stream".to_owned())];
        if let Some(id) = last_id {
            headers.push(("last-event-id", id.to_owned()));
        }
        let extra = Extra { query, headers, body: None };
        let response = self.send(self.request(Method::GET, path, &extra)).await?;
        let base = self.base.clone();
        let task_key = self.task_key.clone();
        let events = self.body_of(response).eventsource().map(move |event| match event {
            Ok(event) => {
                let mut data = serde_json::from_str(&event.data).unwrap_or(Value::String(event.data));
                encrypted::reveal(&mut data, task_key.as_ref());
                Ok(StreamEvent { data, id: event.id, kind: event.event })
            }
            Err(EventStreamError::Transport(CliError::Connect { addr, cause })) => {
                Err(CliError::Connect { addr, cause: format!("the stream was interrupted: {cause}") })
            }
            Err(error) => {
                Err(CliError::Connect { addr: base.clone(), cause: format!("the stream was interrupted: {error}") })
            }
        });
        Ok(Box::pin(events))
    }

    /// Fetches `/readyz`. The body has the same shape whether or not the node is ready, so the status is ignored.
    pub async fn readiness(&self) -> Result<Value, CliError> {
        let request = self.request(Method::GET, "/readyz", &Extra::default()).timeout(self.timeout);
        let response = self.execute(request).await?;
        let bytes = response.bytes().await.map_err(|error| self.network_error(&error))?;
        Ok(serde_json::from_slice(&bytes).map_err(|error| anyhow::anyhow!("/readyz is not JSON: {error}"))?)
    }

    /// Whether the node has an artifact.
    pub async fn has_artifact(&self, digest: ContentDigest) -> Result<bool, CliError> {
        let request = self.request(Method::HEAD, &format!("/v1/artifacts/{digest}"), &Extra::default());
        match self.send(request.timeout(self.timeout)).await {
            Err(CliError::Problem(problem)) if problem.status == StatusCode::NOT_FOUND => Ok(false),
            other => other.map(|_| true),
        }
    }

    /// Sends `length` bytes without a time limit, and parses the response.
    pub(crate) async fn send_body<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        query: Vec<(&str, Option<String>)>,
        length: u64,
        body: reqwest::Body,
    ) -> Result<T, CliError> {
        let headers =
            vec![("content-type", "application/octet-stream".to_owned()), ("content-length", length.to_string())];
        let request = self.request(method, path, &Extra { query, headers, body: None }).body(body);
        self.send(request).await?.json().await.map_err(|error| self.network_error(&error))
    }

    /// Downloads an artifact from byte `offset` on.
    pub(crate) async fn artifact_from(
        &self,
        digest: ContentDigest,
        offset: u64,
    ) -> Result<BoxStream<'static, Result<bytes::Bytes, CliError>>, CliError> {
        self.artifact_range(digest, offset, None).await
    }

    /// The chunks of an artifact. Empty if the node has no list.
    pub(crate) async fn chunk_list(&self, digest: ContentDigest) -> Result<Vec<Chunk>, CliError> {
        let request = self.request(Method::GET, &format!("/v1/artifacts/{digest}/chunks"), &Extra::default());
        let pieces: Vec<_> = self.body_of(self.send(request).await?).try_collect().await?;
        Ok(pieces.concat().as_chunks().0.iter().map(Chunk::of_entry).collect())
    }

    /// Like [`Self::artifact_from`]. With `last`, the node may end with that byte.
    pub(crate) async fn artifact_range(
        &self,
        digest: ContentDigest,
        offset: u64,
        last: Option<u64>,
    ) -> Result<BoxStream<'static, Result<bytes::Bytes, CliError>>, CliError> {
        let last = last.map(|last| last.to_string()).unwrap_or_default();
        let mut headers = vec![("prefer", node_api::artifacts::EXPLICIT_RECEIPT.to_owned())];
        headers.extend((offset > 0 || !last.is_empty()).then(|| ("range", format!("bytes={offset}-{last}"))));
        let request =
            self.request(Method::GET, &format!("/v1/artifacts/{digest}"), &Extra { headers, ..Extra::default() });
        let response = self.send(request).await?;
        if offset > 0 && response.status() != StatusCode::PARTIAL_CONTENT {
            return Err(anyhow::anyhow!("{} cannot resume a download", self.base).into());
        }
        Ok(self.body_of(response))
    }

    /// Uploads a file under its content digest. `progress` is called with the length of each chunk.
    pub async fn upload(
        &self,
        digest: ContentDigest,
        file: &Path,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<(), CliError> {
        let length = tokio::fs::metadata(file).await?.len();
        let open = || {
            let opened = futures::stream::once(tokio::fs::File::open(file.to_owned()));
            opened.map_ok(|opened| tokio_util::io::ReaderStream::with_capacity(opened, 256 << 10)).try_flatten().boxed()
        };
        self.upload_stream(digest, length, open, progress).await
    }

    /// Like [`Self::upload`], for `length` bytes that `open` produces, from the start for each attempt.
    pub(crate) async fn upload_stream(
        &self,
        digest: ContentDigest,
        length: u64,
        open: impl Fn() -> BoxStream<'static, std::io::Result<bytes::Bytes>> + Sync,
        progress: impl Fn(u64) + Send + Sync + 'static,
    ) -> Result<(), CliError> {
        let (progress, reported) = (Arc::new(progress), Arc::new(AtomicU64::new(0)));
        let attempt = || async {
            let (progress, reported, mut read) = (Arc::clone(&progress), Arc::clone(&reported), 0);
            let pieces = open().inspect(move |piece| {
                read += piece.as_ref().map_or(0, |piece| piece.len() as u64);
                // A retry does not report the same bytes again.
                progress(read.saturating_sub(reported.fetch_max(read, Ordering::Relaxed)));
            });
            let request = self
                .request(Method::PUT, &format!("/v1/artifacts/{digest}"), &Extra::default())
                .header("content-type", "application/octet-stream")
                .header("content-length", length)
                .body(reqwest::Body::wrap_stream(pieces));
            match self.send(request).await {
                // A node that has the artifact responds without reading the body, which can break the connection.
                Err(CliError::Connect { .. }) if self.has_artifact(digest).await.unwrap_or(false) => Ok(()),
                sent => sent.map(drop),
            }
        };
        retrying(self.timeout, attempt).await
    }
}

/// Warns, once in a process, of a change that a restore could undo.
fn warn_unless_escrowed(response: &Response) {
    static WARNED: Once = Once::new();

    if response.headers().get(ESCROW_HEADER).is_some_and(|state| state == EscrowState::Pending.as_str()) {
        let warning = "warning: the change is made, but has not reached the region's escrow yet. Until it does, a restore \
                       from an earlier backup would undo it";
        WARNED.call_once(|| drop(writeln!(std::io::stderr(), "{warning}")));
    }
}

/// Parses the problem in an error response, or builds one from the status if the body is not a problem.
async fn problem_of(response: Response) -> CliError {
    let status = response.status().as_u16();
    let path = response.url().path().to_owned();
    let retry_after_s = response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse().ok());
    let bytes = response.bytes().await.unwrap_or_default();
    let problem = serde_json::from_slice::<Problem>(&bytes).unwrap_or_else(|_| {
        let code = match status {
            401 => node_api::problem::Code::Unauthenticated,
            404 => node_api::problem::Code::NotFound,
            429 => node_api::problem::Code::RateLimited,
            400..=499 => node_api::problem::Code::InvalidParameter,
            _ => node_api::problem::Code::Internal,
        };
        let mut problem = node_api::problem::ApiError::new(code, format!("the node returned status {status}"))
            .into_problem(&path, "-".to_owned(), "");
        if status == 413 {
            problem.detail = "a proxy in front of the node refused the request as too large (status 413)".to_owned();
            problem.hint =
                "Ask its operator to lift the limit on request bodies; in nginx, `client_max_body_size 0`.".to_owned();
        }

        problem.status = status;
        problem.retry_after_s = retry_after_s.or(problem.retry_after_s);
        problem
    });
    CliError::Problem(Box::new(problem))
}

/// `application/x-www-form-urlencoded`.
fn encode_query(pairs: &[(&str, &str)]) -> String {
    pairs.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value))).collect::<Vec<_>>().join("&")
}

/// Percent-encodes everything but unreserved characters.
pub fn encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}
