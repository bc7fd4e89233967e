//! The connections to one replica, and whether it can be reached.

use crate::connection::Connection;
use crate::table::ReplicaAddress;
use adapter_contract::sync::lock;
use cpi::ids::{MemberId, TaskId};
use http::HeaderValue;
use node_mesh::MeshHandle;
use node_streams::Streams;
use node_telemetry::spawn::spawn_task;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

/// The user in the provider's audit log.
pub(crate) const USER: &str = "gateway";
/// Below the 5 s after which uvicorn and llama.cpp close an idle connection. A new one costs no further round trip.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// A connection to another region is kept ready for this long after a request.
const WARM_FOR: Duration = Duration::from_secs(600);
/// A replica that accepts no connection within this time and four round trips is down.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Link {
    pub task: TaskId,
    /// The task's id, for responses.
    pub name: Option<HeaderValue>,
    pub port: u16,
    /// The engine's own key.
    pub authorization: Option<HeaderValue>,
    streams: Streams,
    mesh: MeshHandle,
    /// The most recently used is last.
    idle: Mutex<Vec<(Connection, Instant)>>,
    /// Unset if the replica closes its connections: an unused one might block such a server.
    warm_until: Mutex<Option<Instant>>,
    is_down: AtomicBool,
    /// Set by every piece of a response, except the opening of a stream.
    has_progressed: AtomicBool,
    awaited: AtomicU32,
    /// Whether it runs in another region. It is kept, because finding the region reads the task's record.
    is_remote: OnceLock<bool>,
    /// When the last check ended. Locked during a check, so that waiting requests share one.
    checked: tokio::sync::Mutex<Option<Instant>>,
}

impl Link {
    pub fn new(address: &ReplicaAddress, streams: Streams, mesh: MeshHandle) -> Self {
        Self {
            task: address.task,
            name: HeaderValue::try_from(address.task.to_string()).ok(),
            port: address.port,
            authorization: address.authorization.as_deref().and_then(|key| HeaderValue::from_str(key).ok()),
            streams,
            mesh,
            idle: Mutex::default(),
            warm_until: Mutex::default(),
            is_down: AtomicBool::new(false),
            has_progressed: AtomicBool::new(false),
            awaited: AtomicU32::new(0),
            is_remote: OnceLock::new(),
            checked: tokio::sync::Mutex::default(),
        }
    }

    pub fn note_progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    /// Whether it has sent anything since the last call.
    pub fn take_progress(&self) -> bool {
        self.has_progressed.swap(false, Ordering::Relaxed)
    }

    /// How many of its model's responses have begun, and wait for their next piece.
    pub fn awaited(&self) -> u32 {
        self.awaited.load(Ordering::Relaxed)
    }

    pub fn count_awaited(&self, begins_to_wait: bool) {
        if begins_to_wait {
            self.awaited.fetch_add(1, Ordering::Relaxed);
        } else {
            self.awaited.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub fn is_region_connected(&self) -> bool {
        self.region().is_none_or(|member| member == self.mesh.me() || self.mesh.is_connected(member))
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
    pub async fn connection(self: &Arc<Self>) -> Result<Connection, String> {
        let (idle, is_last) = self.take_idle();
        let connection = match idle {
            Some(connection) => connection,
            None => self.open(false).await?,
        };
        if is_last && self.is_warm() {
            let link = Arc::clone(self);
            spawn_task(async move { link.warm().await });
        }
        Ok(connection)
    }

    /// A new connection that the replica has accepted.
    pub async fn accepted_connection(&self) -> Result<Connection, String> {
        self.open(true).await
    }

    async fn open(&self, waits: bool) -> Result<Connection, String> {
        // Boxed, so that the future of a request stays small.
        let opened = Box::pin(self.streams.open_port(self.task, self.port, USER, waits)).await;
        opened.map(Connection::new).map_err(|error| error.message)
    }

    /// Also returns whether none is left.
    fn take_idle(&self) -> (Option<Connection>, bool) {
        let mut idle = lock(&self.idle);
        while let Some((mut connection, _)) = idle.pop() {
            if connection.is_ready() {
                return (Some(connection), idle.is_empty());
            }
        }
        (None, true)
    }

    fn is_warm(&self) -> bool {
        let is_wanted = lock(&self.warm_until).is_some_and(|until| Instant::now() < until);
        is_wanted && *self.is_remote.get_or_init(|| self.region().is_some_and(|member| member != self.mesh.me()))
    }

    /// Opens a connection to a remote replica ahead of the next request, unless one is idle.
    async fn warm(&self) {
        let has_idle = !lock(&self.idle).is_empty();
        if !has_idle
            && self.is_warm()
            && let Ok(Ok(connection)) = tokio::time::timeout(CHECK_TIMEOUT, self.open(false)).await
        {
            lock(&self.idle).insert(0, (connection, Instant::now()));
        }
    }

    /// Notes that a response has begun on `connection`.
    pub fn note_response(&self, connection: &Connection) {
        *lock(&self.warm_until) = connection.keeps_alive().then(|| Instant::now() + WARM_FOR);
    }

    pub fn put_idle(&self, connection: Connection) {
        if connection.keeps_alive() {
            lock(&self.idle).push((connection, Instant::now()));
        }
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

    /// Replaces old connections, and checks a replica that is down or whose region is not connected.
    pub async fn maintain(&self) {
        lock(&self.idle).retain(|(_, since)| since.elapsed() < IDLE_MAX);
        if self.is_down() || !self.region().is_some_and(|member| self.mesh.is_connected(member)) {
            self.close_idle();
            self.check(Instant::now()).await;
        } else {
            self.warm().await;
        }
    }
}
