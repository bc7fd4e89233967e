//! Blocking requests to presigned S3 addresses, with retries. A process has one runtime and connection pool for them.

use super::OBJECT_BYTES_MAX;
use crate::remote::http::{Failure, Refusal, client_builder, next_piece};
use crate::remote::{Retries, RetryPolicy};
use adapter_contract::sync::lock;
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Client, Method, RequestBuilder, Url, redirect};
use std::collections::BTreeMap;
use std::io;
use std::sync::{LazyLock, Mutex, mpsc};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

const THREADS_MAX: usize = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for a response to begin. Each MiB of the request adds as much again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts at a server that responds, for example with `SlowDown`.
const ATTEMPTS: u32 = 6;
/// Attempts at a server that does not.
const UNANSWERED_ATTEMPTS: u32 = 3;
/// After a failure, a rank does not use the server for this multiple of the time that the failure took.
const AVOIDANCE_FACTOR: u32 = 10;

static CONNECTIONS: LazyLock<io::Result<Connections>> = LazyLock::new(Connections::new);
/// Until when direct requests of each method to each server fail at once.
static AVOIDED_UNTIL: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

struct Connections {
    runtime: Runtime,
    client: Client,
}

impl Connections {
    fn new() -> io::Result<Self> {
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .thread_name("engine")
            .enable_all()
            .build()?;

        // HTTP/2 would put all parallel requests on one connection.
        let builder = || {
            client_builder().no_proxy().http1_only().redirect(redirect::Policy::none()).connect_timeout(CONNECT_TIMEOUT)
        };
        // A machine without certificates can still use `http://`.
        let client = builder().build().or_else(|_| builder().tls_certs_only([]).build()).map_err(io::Error::other)?;
        Ok(Self { runtime, client })
    }
}

/// Like [`send`], but a server that is unreachable or full delays only the first of many chunks.
pub(super) fn send_direct(method: Method, address: &str, body: Vec<u8>) -> io::Result<Vec<u8>> {
    let url = Url::parse(address).map_err(io::Error::other)?;
    let server = format!("{method} {}", url.origin().ascii_serialization());

    let began = Instant::now();
    if lock(&AVOIDED_UNTIL).get(&server).is_some_and(|until| began < *until) {
        return Err(io::Error::other(format!("{server} has failed recently")));
    }

    send(method, url, body).inspect_err(|error| {
        if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) {
            lock(&AVOIDED_UNTIL).insert(server, Instant::now() + began.elapsed() * AVOIDANCE_FACTOR);
        }
    })
}

/// Returns the body of the successful response. `body` is sent only with PUT.
pub(super) fn send(method: Method, url: Url, body: Vec<u8>) -> io::Result<Vec<u8>> {
    let timeout = RESPONSE_TIMEOUT * (1 + (body.len() >> 20) as u32);
    let mut request = connections()?.client.request(method.clone(), url);
    if method == Method::PUT {
        request = request.header("content-length", body.len()).body(body);
    }
    execute(request, timeout)
}

/// Posts an XML document with its checksum, and returns the body of the successful response.
pub(super) fn post(url: Url, document: String, content_md5: &str) -> io::Result<Vec<u8>> {
    let request = connections()?.client.post(url).header("content-md5", content_md5);
    execute(request.header("content-type", "application/xml").body(document), RESPONSE_TIMEOUT)
}

fn connections() -> io::Result<&'static Connections> {
    CONNECTIONS.as_ref().map_err(|error| io::Error::other(error.to_string()))
}

fn execute(request: RequestBuilder, timeout: Duration) -> io::Result<Vec<u8>> {
    // Unlike `block_on`, a channel works on any thread.
    let (sender, receiver) = mpsc::sync_channel(1);
    connections()?.runtime.spawn(async move {
        let result = repeat(request, timeout).await;
        let _ = sender.send(result);
    });
    receiver.recv().map_err(io::Error::other)?
}

async fn repeat(request: RequestBuilder, timeout: Duration) -> io::Result<Vec<u8>> {
    let mut retries = Retries::default();
    loop {
        let copy = request.try_clone().ok_or_else(|| io::Error::other("the address is invalid"))?;
        let (failure, kind, attempts) = match attempt(copy, timeout).await {
            Ok(Outcome::Body(body)) => return Ok(body),
            Ok(Outcome::Refused(refusal)) => (refusal.failure(), kind_of(&refusal), ATTEMPTS),
            Err(failure) => (failure, io::ErrorKind::Other, UNANSWERED_ATTEMPTS),
        };

        let policy = RetryPolicy { attempts, outage_max: Duration::ZERO, rate_limited_max: Duration::ZERO };
        retries.after(failure, policy).await.map_err(|reason| io::Error::new(kind, reason.detail))?;
    }
}

enum Outcome {
    Body(Vec<u8>),
    Refused(Refusal),
}

async fn attempt(request: RequestBuilder, timeout: Duration) -> Result<Outcome, Failure> {
    let late = |_| Failure::transient(format!("no response within {} s", timeout.as_secs()));
    let mut response = tokio::time::timeout(timeout, request.send()).await.map_err(late)??;
    if !response.status().is_success() {
        return Ok(Outcome::Refused(Refusal::read(response).await));
    }

    let mut body = Vec::with_capacity(response.content_length().unwrap_or(0).min(OBJECT_BYTES_MAX) as usize);
    while let Some(piece) = next_piece(&mut response).await? {
        body.extend_from_slice(piece.as_ref());
        if body.len() as u64 > OBJECT_BYTES_MAX {
            return Err(Reason::new(ReasonCode::TransferFailed, "the server's response is too long").into());
        }
    }
    Ok(Outcome::Body(body))
}

/// Only `NoSuchKey` shows that an object is absent: a proxy or a missing bucket gives the status 404 too.
fn kind_of(refusal: &Refusal) -> io::ErrorKind {
    match (refusal.status.as_u16(), refusal.code.as_deref().unwrap_or_default()) {
        (404, "NoSuchKey") => io::ErrorKind::NotFound,
        (status, code) if status == 507 || code.contains("Quota") => io::ErrorKind::StorageFull,
        (401 | 403, _) => io::ErrorKind::PermissionDenied,
        _ => io::ErrorKind::Other,
    }
}
