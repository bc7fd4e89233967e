//! The connections to one replica, and whether it can be reached.

use adapter_contract::attach::RunStream;
use adapter_contract::sync::lock;
use bytes::Bytes;
use cpi::ids::{MemberId, TaskId};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use node_mesh::MeshHandle;
use node_streams::Streams;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio_util::task::AbortOnDropHandle;

/// The user in the provider's audit log.
const USER: &str = "gateway";
/// Below the 5 s after which uvicorn and llama.cpp close an idle connection. A new one costs no further round trip.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// A replica that accepts no connection within this time and four round trips is down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The message of an error's first cause.
pub(crate) fn cause_of(error: hyper::Error) -> String {
    std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string)
}

/// An HTTP/1.1 connection. Dropping it closes it, which is how an engine learns that a request was cancelled.
pub(crate) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

impl Connection {
    async fn over(stream: RunStream) -> Result<Self, String> {
        let (sender, driver) = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream)).await.map_err(cause_of)?;
        Ok(Self { sender, _driver: AbortOnDropHandle::new(tokio::spawn(driver.with_upgrades())) })
    }

    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, String> {
        self.sender.send_request(request).await.map_err(cause_of)
    }
}

pub(crate) struct Link {
    pub task: TaskId,
    pub port: u16,
    streams: Streams,
    mesh: MeshHandle,
    /// The most recently used is last.
    idle: Mutex<Vec<(Connection, Instant)>>,
    is_down: AtomicBool,
    /// When the last check ended. Locked during a check, so that waiting requests share one.
    checked: tokio::sync::Mutex<Option<Instant>>,
}

impl Link {
    pub fn new(task: TaskId, port: u16, streams: Streams, mesh: MeshHandle) -> Self {
        let (idle, checked) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { task, port, streams, mesh, idle, is_down: AtomicBool::new(false), checked }
    }

    pub fn region(&self) -> Option<MemberId> {
        self.streams.provider_of(self.task)
    }

    pub fn round_trip(&self) -> Duration {
        self.region().and_then(|member| self.mesh.rtt_min(member)).unwrap_or_default()
    }

    pub fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    /// An idle connection, or a new one that the replica has yet to accept.
    pub async fn connection(&self) -> Result<Connection, String> {
        if let Some(connection) = self.take_idle() {
            return Ok(connection);
        }
        let opened = self.streams.open_port(self.task, self.port, USER, false).await;
        Connection::over(opened.map_err(|error| error.message)?).await
    }

    /// A new connection that the replica has accepted.
    pub async fn accepted_connection(&self) -> Result<Connection, String> {
        let opened = self.streams.open_port(self.task, self.port, USER, true).await;
        Connection::over(opened.map_err(|error| error.message)?).await
    }

    fn take_idle(&self) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        let at = idle.iter().rposition(|(connection, _)| connection.sender.is_ready())?;
        Some(idle.remove(at).0)
    }

    pub fn put_idle(&self, connection: Connection) {
        lock(&self.idle).push((connection, Instant::now()));
    }

    pub fn close_idle(&self) {
        lock(&self.idle).clear();
    }

    /// Whether the replica accepts connections, by a check that ended after `since`.
    pub async fn check(&self, since: Instant) -> bool {
        let mut checked = self.checked.lock().await;
        if checked.is_none_or(|at| at < since) {
            let round_trip = self.region().and_then(|member| self.mesh.rtt(member)).unwrap_or_default();
            let cause = match tokio::time::timeout(CHECK_TIMEOUT + 4 * round_trip, self.accepted_connection()).await {
                Ok(opened) => opened.err(),
                Err(_) => Some("it does not respond".to_owned()),
            };
            match (self.is_down.swap(cause.is_some(), Ordering::Relaxed), cause) {
                (false, Some(cause)) => tracing::warn!(task = %self.task, cause, "a replica cannot be reached"),
                (true, None) => tracing::info!(task = %self.task, "a replica can be reached again"),
                _ => {}
            }
            *checked = Some(Instant::now());
        }
        !self.is_down()
    }

    /// Closes old connections, and checks a replica that is down or whose region is not connected.
    pub async fn maintain(&self) {
        lock(&self.idle).retain(|(_, since)| since.elapsed() < IDLE_MAX);
        if self.is_down() || !self.region().is_some_and(|member| self.mesh.is_connected(member)) {
            self.close_idle();
            self.check(Instant::now()).await;
        }
    }
}
