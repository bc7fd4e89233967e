//! A small HTTP/1.1 load generator with keep-alive connections and one request in flight on each. It uses prebuilt
//! requests and a single thread to leave most of the CPU to the node.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum size of a response.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Parameters of a load run.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Number of concurrent connections.
    pub connections: usize,
    /// Duration of the run.
    pub time: Duration,
    /// Requests per second over all connections; `None` for as fast as possible.
    pub rate: Option<f64>,
}

/// Results of a load run.
#[derive(Debug, Clone, Default)]
pub struct LoadResult {
    /// Latency of each successful request, in microseconds.
    pub us: Vec<u32>,
    /// Non-2xx responses, unexpected bodies and broken connections.
    pub errors: u64,
    /// Elapsed time.
    pub seconds: f64,
    /// One of the errors.
    pub example: Option<String>,
}

impl LoadResult {
    /// Successful requests per second.
    pub fn per_second(&self) -> f64 {
        self.us.len() as f64 / self.seconds.max(1e-9)
    }
}

/// A request, ready to send. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Request {
    /// The serialised headers and body.
    pub bytes: Bytes,
    /// Expected prefix of the response body. If empty, only the status is checked.
    pub answer: Bytes,
}

/// Builds a request whose response is checked by status only.
pub fn request(method: &str, path: &str, key: &str, headers: &[(&str, &str)], body: &str) -> Request {
    let mut text = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {key}\r\n");
    for (name, value) in headers {
        text.push_str(&format!("{name}: {value}\r\n"));
    }
    if !body.is_empty() {
        text.push_str(&format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len()));
    }
    Request { bytes: (text + "\r\n" + body).into(), answer: Bytes::new() }
}

/// Sends the requests from `make(connection, sequence_number)` until the time is up or `make` returns `None`.
pub async fn drive(
    address: SocketAddr,
    load: Load,
    make: impl Fn(usize, u64) -> Option<Request> + Send + Sync + 'static,
) -> anyhow::Result<LoadResult> {
    // Use one thread: cross-thread wake-ups would cost more CPU than the responses do.
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(drive_here(address, load, make))
    })
    .await?
}

async fn drive_here(
    address: SocketAddr,
    load: Load,
    make: impl Fn(usize, u64) -> Option<Request> + Send + Sync + 'static,
) -> anyhow::Result<LoadResult> {
    let make = Arc::new(make);
    let begin = Instant::now();
    let mut connections = tokio::task::JoinSet::new();
    for number in 0..load.connections {
        let stream = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
        stream.set_nodelay(true)?;
        let make = Arc::clone(&make);
        connections.spawn(one(stream, number, load, begin, move |sent| make(number, sent)));
    }
    let mut all = LoadResult::default();
    while let Some(part) = connections.join_next().await {
        let part = part?;
        all.us.extend(part.us);
        all.errors += part.errors;
        all.example = all.example.or(part.example);
    }
    all.seconds = begin.elapsed().as_secs_f64();
    Ok(all)
}

async fn one(
    mut stream: TcpStream,
    number: usize,
    load: Load,
    begin: Instant,
    make: impl Fn(u64) -> Option<Request>,
) -> LoadResult {
    let mut out = LoadResult::default();
    let mut buffer = Vec::with_capacity(16 << 10);
    let between = load.rate.map(|rate| Duration::from_secs_f64(load.connections as f64 / rate));
    let mut sent = 0u64;
    while begin.elapsed() < load.time {
        // At a fixed rate, measure from the scheduled send time to avoid coordinated omission.
        let due = match between {
            None => Instant::now(),
            Some(between) => {
                let share = between.mul_f64(number as f64 / load.connections as f64);
                let due = begin + share + between.mul_f64(sent as f64);
                if due >= begin + load.time {
                    break;
                }
                tokio::time::sleep_until(due.into()).await;
                due
            }
        };
        let Some(request) = make(sent) else { break };
        sent += 1;
        match exchange(&mut stream, &request.bytes, &mut buffer).await {
            Ok(status) if (200..300).contains(&status) && buffer.starts_with(&request.answer) => {
                out.us.push(u32::try_from(due.elapsed().as_micros()).unwrap_or(u32::MAX));
            }
            Ok(status) => {
                out.errors += 1;
                out.example.get_or_insert_with(|| format!("status {status}: {}", String::from_utf8_lossy(&buffer)));
            }
            Err(error) => {
                out.errors += 1;
                out.example.get_or_insert_with(|| error.to_string());
                break;
            }
        }
    }
    out
}

/// Sends one request and reads the response. Leaves the body in `buffer`.
async fn exchange(stream: &mut TcpStream, request: &[u8], buffer: &mut Vec<u8>) -> anyhow::Result<u16> {
    let (status, head) = round_trip(stream, request, buffer).await?;
    buffer.drain(..head);
    Ok(status)
}

/// Sends one request and reads the whole response into `buffer`. Returns the status and the length of the headers.
pub(super) async fn round_trip(
    stream: &mut TcpStream,
    request: &[u8],
    buffer: &mut Vec<u8>,
) -> anyhow::Result<(u16, usize)> {
    stream.write_all(request).await?;
    buffer.clear();
    let (head, length, status) = loop {
        if stream.read_buf(buffer).await? == 0 {
            bail!("the node closed the connection");
        }
        if let Some(end) = buffer.windows(4).position(|part| part == b"\r\n\r\n") {
            let head = std::str::from_utf8(&buffer[..end]).context("the response headers are not UTF-8")?;
            let status = head.get(9..12).and_then(|text| text.parse().ok()).context("the answer has no status")?;
            let length = head
                .lines()
                .filter_map(|line| line.split_once(':'))
                .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
                .and_then(|(_, value)| value.trim().parse::<usize>().ok())
                .context("the answer has no content-length")?;
            break (end + 4, length, status);
        }
        if buffer.len() > ANSWER_BYTES_MAX {
            bail!("the response headers are too long");
        }
    };
    if length > ANSWER_BYTES_MAX {
        bail!("the answer is too long");
    }
    while buffer.len() < head + length {
        if stream.read_buf(buffer).await? == 0 {
            bail!("the node closed the connection");
        }
    }
    Ok((status, head))
}
