//! An open-loop load generator: it sends each request when it is due, on an idle connection or a new one, however slow
//! the responses are. Latencies count from the due time.

use super::http::{Request, round_trip};
use anyhow::Context as _;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};

/// Requests in flight at which further ones count as failed, to stay within the limit of open files.
const IN_FLIGHT_MAX: usize = 8_192;
/// Connections opened before the start, per request a second. Opening many at once would overflow the listen backlog.
const CONNECTIONS_PER_RATE: f64 = 0.2;

/// A request that created something.
#[derive(Debug)]
pub struct Created {
    /// The `Location` header.
    pub location: String,
    /// When the request was due, in Unix milliseconds.
    pub due_ms: f64,
}

/// The responses to an open-loop load.
#[derive(Debug, Default)]
pub struct Responses {
    /// The responses with status 201.
    pub created: Vec<Created>,
    /// Latency of each 429 or 503 with `Retry-After`, in microseconds.
    pub refused_us: Vec<u32>,
    /// Counts of all other outcomes, by description.
    pub failed: BTreeMap<String, u64>,
    /// The body of one refusal.
    pub example: Option<String>,
}

#[derive(Default)]
struct Shared {
    /// Used in turn, so that none reaches the server's idle timeout.
    idle: VecDeque<(TcpStream, Vec<u8>)>,
    responses: Responses,
}

/// Sends `make(number)` at `rate` per second for `time`, from a thread of its own, and waits for all responses.
pub async fn offer(
    address: SocketAddr,
    rate: f64,
    time: Duration,
    make: impl Fn(u64) -> Request + Send + 'static,
) -> anyhow::Result<Responses> {
    tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, offer_here(address, rate, time, make))
    })
    .await?
}

async fn connect(address: SocketAddr) -> anyhow::Result<(TcpStream, Vec<u8>)> {
    let stream = TcpStream::connect(address).await.with_context(|| format!("connecting to {address}"))?;
    stream.set_nodelay(true)?;
    Ok((stream, Vec::with_capacity(4 << 10)))
}

async fn offer_here(
    address: SocketAddr,
    rate: f64,
    time: Duration,
    make: impl Fn(u64) -> Request,
) -> anyhow::Result<Responses> {
    let shared = Rc::new(RefCell::new(Shared::default()));
    for _ in 0..(rate * CONNECTIONS_PER_RATE) as usize {
        let mut connection = connect(address).await?;
        // The response shows that the server has taken the connection from its backlog.
        round_trip(&mut connection.0, b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n", &mut connection.1).await?;
        shared.borrow_mut().idle.push_back(connection);
    }
    let (begin, begin_since_epoch) = (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH)?);
    let mut in_flight = JoinSet::new();
    for number in 0..(rate * time.as_secs_f64()) as u64 {
        let offset = Duration::from_secs_f64(number as f64 / rate);
        if begin.elapsed() < offset {
            tokio::time::sleep_until((begin + offset).into()).await;
        }
        while in_flight.try_join_next().is_some() {}
        if in_flight.len() >= IN_FLIGHT_MAX {
            *shared.borrow_mut().responses.failed.entry("too many requests in flight".to_owned()).or_default() += 1;
            continue;
        }
        let (shared, request) = (Rc::clone(&shared), make(number));
        let due_ms = (begin_since_epoch + offset).as_secs_f64() * 1000.0;
        in_flight.spawn_local(async move {
            if let Err(error) = send(address, &shared, &request, begin + offset, due_ms).await {
                *shared.borrow_mut().responses.failed.entry(format!("{error:#}")).or_default() += 1;
            }
        });
    }
    in_flight.join_all().await;
    Ok(shared.take().responses)
}

async fn send(
    address: SocketAddr,
    shared: &RefCell<Shared>,
    request: &Request,
    due: Instant,
    due_ms: f64,
) -> anyhow::Result<()> {
    let idle = shared.borrow_mut().idle.pop_front();
    let (mut stream, mut buffer) = match idle {
        Some(connection) => connection,
        None => connect(address).await?,
    };
    let (status, head_bytes) = round_trip(&mut stream, &request.bytes, &mut buffer).await?;
    let (head, body) = buffer.split_at(head_bytes);
    let head = std::str::from_utf8(head)?;
    let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let Shared { idle, responses } = &mut *shared.borrow_mut();
    match status {
        201 => {
            let location = header("location: ").context("201 without Location")?.to_owned();
            responses.created.push(Created { location, due_ms });
        }
        429 | 503 if header("retry-after: ").is_some() => {
            responses.refused_us.push(u32::try_from(due.elapsed().as_micros()).unwrap_or(u32::MAX));
            responses.example.get_or_insert_with(|| String::from_utf8_lossy(body).into_owned());
        }
        _ => *responses.failed.entry(format!("status {status}")).or_default() += 1,
    }
    idle.push_back((stream, buffer));
    Ok(())
}
