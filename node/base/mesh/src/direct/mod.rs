//! Direct connections: bulk streams and tunnels that have a TCP connection of their own.
//!
//! The control connection has one congestion window, which loss on a long link keeps small and which votes and leases
//! share. Direct connections have one each, and use the mesh's TCP port. The caller gets a socket to the member in one
//! of three [`Way`]s, which the link's [`crate::paths`] choose:
//!
//! ```text
//! dial       caller ------TCP-----> member
//! callback   caller <-----TCP------ member                  at the caller's request (`callback`)
//! forward    caller <-> relay <-> member                    each leg by one of the other ways (`forward`)
//! ```
//!
//! Whoever dialled, the caller is then the TLS client (`handshake`), and sends a header that names the [`Purpose`].

mod callback;
mod forward;
mod handshake;

pub(super) use callback::Callbacks;
pub(super) use forward::Forward;
pub(super) use handshake::{Access, credentials};

use crate::bulk::BulkStream;
use crate::core::Core;
use crate::link::Link;
use crate::paths::trial::{self, Trial};
use crate::paths::{Choice, Way, WorkingWay};
use crate::stats::add;
use crate::tunnel::TUNNEL_HEADER;
use crate::{MeshHandle, StartMeshError, StreamClass, addresses, transport};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use handshake::Credentials;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc};

/// Maximum direct connections from one member.
pub(super) const SERVING_MAX: usize = 256;
/// Maximum connections that have not shown a token yet.
pub(super) const HANDSHAKES_MAX: usize = 128;
/// The first byte of a TLS handshake.
const TLS_RECORD: u8 = 0x16;
/// The first bytes by which a direct connection differs from one of libp2p.
pub(super) const FIRST_BYTES: [u8; 2] = [TLS_RECORD, callback::FIRST_BYTE];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the preferred way is tried alone, in addition to [`HEAD_START_ROUND_TRIPS`].
const HEAD_START: Duration = Duration::from_millis(500);
const HEAD_START_ROUND_TRIPS: u32 = 4;
/// Starts the header of a stream that the mesh serves itself.
const MESH_HEADER: &[u8] = b"/causeway/mesh/1.0.0";

/// What the mesh itself does with a stream.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Purpose {
    /// Connect it to another member.
    Forward(Forward),
    /// Serve the direct connection that it carries.
    Forwarded(Forward),
    /// Measure what arrives on it.
    Trial(Trial),
}

impl Purpose {
    pub fn to_header(&self) -> Bytes {
        [MESH_HEADER, &serde_json::to_vec(self).expect("it has no map")].concat().into()
    }

    pub fn from_header(header: &[u8]) -> Option<Self> {
        serde_json::from_slice(header.strip_prefix(MESH_HEADER)?).ok()
    }
}

/// Serves the endpoints and the connections until the mesh stops.
pub(super) fn start(mesh: &MeshHandle, diverted: mpsc::Receiver<TcpStream>) -> Result<(), StartMeshError> {
    handshake::serve_grants(mesh)?;
    callback::serve(mesh);

    let accept = accept(Arc::clone(&mesh.core), diverted);
    mesh.core.tasks.spawn(node_telemetry::background::supervise("mesh_direct", accept));
    Ok(())
}

async fn accept(core: Arc<Core>, mut diverted: mpsc::Receiver<TcpStream>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Some(Some(socket)) = core.stop.run_until_cancelled(diverted.recv()).await {
        let Ok(permit) = Arc::clone(&handshakes).try_acquire_owned() else { continue };

        let server = Arc::clone(&core);
        core.spawn(async move {
            let mut first = [0];
            if socket.peek(&mut first).await.is_ok() && first == [callback::FIRST_BYTE] {
                let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, server.callbacks.deliver(socket)).await;
            } else {
                serve(server, BulkStream::socket(socket), Some(permit)).await;
            }
        });
    }
}

/// Serves a socket as the TLS server. `permit` is held until the caller has shown its token.
async fn serve(core: Arc<Core>, socket: BulkStream, permit: Option<tokio::sync::OwnedSemaphorePermit>) {
    let is_forwarded = !socket.is_socket();
    let greeted = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake::greet(&core, socket)).await;
    drop(permit);

    match greeted {
        Ok(Ok((link, header, stream))) => {
            let is_nested = matches!(Purpose::from_header(&header), Some(Purpose::Forward(_) | Purpose::Forwarded(_)));
            if !(is_forwarded && is_nested) {
                link.note_socket(&stream);
                dispatch(core, Arc::clone(&link), header, stream.ending_with(&link.route_ended())).await;
            }
        }
        Ok(Err(error)) => tracing::debug!(%error, "refused a direct connection"),
        Err(_) => {}
    }
}

/// Passes a member's stream to what its header names, until the member leaves the roster.
pub(super) fn dispatch(core: Arc<Core>, link: Arc<Link>, header: Bytes, stream: BulkStream) -> BoxFuture<'static, ()> {
    let cancel = link.cancel.clone();
    let served = async move {
        match Purpose::from_header(&header) {
            Some(Purpose::Forward(request)) => forward::relay(&core, &link, request, stream).await,
            Some(Purpose::Forwarded(request)) if core.uses_relays => {
                request.tune(&stream);
                serve(core, stream, None).await;
            }
            Some(Purpose::Forwarded(_)) => {}
            Some(Purpose::Trial(request)) => drop(trial::receive(request, stream).await),
            None if header == TUNNEL_HEADER => {
                let Some(serve) = core.tunnels.get().and_then(std::sync::Weak::upgrade) else { return };
                stream.tcp().into_iter().for_each(transport::limit_unacknowledged);
                serve(link.member, Box::new(stream)).await;
            }
            None => {
                let Some(handler) = core.handlers.bulk.clone() else { return };
                handler.on_bulk(link.member, header, stream).await;
            }
        }
    };
    Box::pin(async move { cancel.run_until_cancelled(served).await.unwrap_or_default() })
}

/// How a direct connection is opened.
#[derive(Clone, Copy)]
pub(super) struct Options {
    /// Whether new TCP connections may be opened. Without them only a relay can give the stream a way of its own.
    pub allows_tcp: bool,
    /// Whether it is a tunnel, which may be idle but is always drained.
    pub is_tunnel: bool,
}

/// Opens a direct connection by the best way, or returns `None` if there is none and the control connection must do.
pub(super) fn open<'a>(
    core: &'a Arc<Core>,
    link: &'a Arc<Link>,
    header: &'a [u8],
    options: Options,
) -> BoxFuture<'a, Option<BulkStream>> {
    Box::pin(async move {
        if !*link.connected.borrow() || !(options.allows_tcp || link.relay().is_some()) {
            return None;
        }

        // The first credentials may be stale, if the member's link to this node has been renewed.
        for _ in 0..2 {
            let credentials = credentials(core, link).await?;
            let ways = match link.with_paths(|paths| paths.choose(Instant::now())) {
                Choice::Try(ways) => ways,
                Choice::Retry(ways) => {
                    let mesh = Arc::clone(core);
                    let link = Arc::clone(link);
                    core.spawn(async move { drop(race(&mesh, &link, &credentials, &ways, options).await) });
                    return None;
                }
                Choice::None => return None,
            };

            let (way, stream) = race(core, link, &credentials, &ways, options).await?;
            match introduce(core, &credentials, stream, header).await {
                Ok(stream) if options.is_tunnel => return Some(stream),
                Ok(stream) => return Some(stream.reporting_stalls(link, way)),
                Err(error) => {
                    tracing::debug!(member = %link.member, %error, "a direct connection was refused");
                    handshake::forget(link, &credentials).await;
                }
            }
        }
        None
    })
}

/// Opens a direct connection by `way` alone, whatever is known of it. Also returns whether a proxy carries it.
pub(super) async fn open_by(core: &Arc<Core>, link: &Link, way: Way, header: &[u8]) -> io::Result<(BulkStream, bool)> {
    let credentials = credentials(core, link).await.ok_or_else(|| io::Error::other("its node grants no access"))?;
    let options = Options { allows_tcp: true, is_tunnel: false };
    let (stream, is_proxied) = attempt(core, link, &credentials, way, options).await?;

    Ok((introduce(core, &credentials, stream, header).await?, is_proxied))
}

async fn introduce(
    core: &Core,
    credentials: &Credentials,
    mut stream: BulkStream,
    header: &[u8],
) -> io::Result<BulkStream> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, credentials.introduce(core.me, &mut stream, header)).await??;
    add(&core.stats.class(StreamClass::Bulk).frames_out, 1);
    Ok(stream)
}

/// Tries `ways` in order, each after the one before has failed or had its head start. Returns the first that connects.
async fn race(
    core: &Arc<Core>,
    link: &Link,
    credentials: &Credentials,
    ways: &[Way],
    options: Options,
) -> Option<(Way, BulkStream)> {
    let rtt = link.with_state(|state| state.round_trips.smoothed()).unwrap_or_default();
    let head_start = HEAD_START + rtt * HEAD_START_ROUND_TRIPS;

    let mut waiting = ways.iter().copied().peekable();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some(way) = waiting.next() {
            attempts.push(async move { (way, attempt(core, link, credentials, way, options).await) });
        }
        tokio::select! {
            ended = attempts.next() => if let (way, Ok((stream, is_proxied))) = ended? {
                link.with_paths(|paths| paths.prefer(WorkingWay { way, is_proxied }));
                return Some((way, stream));
            },
            () = tokio::time::sleep(head_start), if waiting.peek().is_some() => {}
        }
    }
}

/// Connects by `way`, completes the TLS handshake, and records the outcome.
async fn attempt(
    core: &Arc<Core>,
    link: &Link,
    credentials: &Credentials,
    way: Way,
    options: Options,
) -> io::Result<(BulkStream, bool)> {
    let connecting = async {
        let (socket, is_proxied) = match way {
            Way::Dial => return dial(core, link, credentials).await,
            Way::Callback => callback::request(core, link).await?,
            Way::Forward => (forward::request(core, link, options).await?, false),
        };
        Ok((credentials.connect(socket).await?, is_proxied))
    };

    // A connection belongs to the route on which it was begun. If that ends meanwhile, the way is not at fault.
    let route_ended = link.route_ended();
    let outcome = route_ended.run_until_cancelled(tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting)).await;
    let outcome = outcome.ok_or_else(|| io::Error::other("the path changed meanwhile"))?;
    let outcome = outcome.unwrap_or_else(|_| Err(io::Error::other("the handshake got no response")));

    match &outcome {
        Ok((stream, _)) => {
            link.note_socket(stream);
            link.with_paths(|paths| paths.succeeded(way));
            stream.tcp().into_iter().filter(|_| options.is_tunnel).for_each(transport::limit_unacknowledged);
        }
        Err(error) => {
            if link.with_paths(|paths| paths.failed(Instant::now(), way)) {
                tracing::info!(member = %link.member, ?way, %error, "no direct connection by this way");
            }
        }
    }
    outcome.map(|(stream, is_proxied)| (stream.ending_with(&route_ended), is_proxied))
}

/// Another host may respond at a private address, so the race between addresses includes the handshake.
async fn dial(core: &Core, link: &Link, credentials: &Credentials) -> io::Result<(BulkStream, bool)> {
    let connect = |target: String| {
        Box::pin(async move {
            let connection = core.sockets.connect(&target, CONNECT_TIMEOUT).await?;
            let stream = credentials.connect(BulkStream::socket(connection.stream)).await?;
            Ok::<_, io::Error>((stream, connection.is_proxied))
        })
    };
    let (connected, _) = futures::future::select_ok(targets(core, link)?.into_iter().map(connect)).await?;
    Ok(connected)
}

/// The member's TCP addresses as `HOST:PORT`, at least one. An entry of `dial_map` for QUIC stands for the same TCP port.
fn targets(core: &Core, link: &Link) -> io::Result<Vec<String>> {
    let mut known = core.addresses_of(link.member);
    if !core.is_mapped(link.member) {
        known.retain(|address| !addresses::is_quic(address));
    }

    let targets: Vec<String> = known.iter().filter_map(addresses::target).collect();
    if targets.is_empty() { Err(io::Error::other("no TCP address is announced")) } else { Ok(targets) }
}

#[test]
fn golden_header() {
    golden::json::<Purpose>("calls/mesh.purpose");
}
