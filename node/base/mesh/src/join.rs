//! Transport for the join protocol: one request and one response per stream. It is open to non-members, so size and
//! concurrency are tightly limited.

use crate::behaviour::keypair;
use crate::core::{Command, Core};
use crate::handlers::JoinPeer;
use crate::lane::OPEN_TIMEOUT;
use crate::roster::{peer_id, transport_key};
use crate::transport::{self, Sockets, swarm_of};
use crate::{StartMeshError, addresses};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::io::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::swarm::SwarmEvent;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::{PeerId, Stream, StreamProtocol};
use libp2p_stream::IncomingStreams;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The protocol's name.
pub(super) const PROTOCOL: StreamProtocol = StreamProtocol::new("/causeway/join/1.0.0");
/// The largest request, in bytes: a token, keys and addresses.
const REQUEST_BYTES_MAX: usize = 32 << 10;
/// The largest response, in bytes: the roster of a large federation.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Maximum concurrent requests.
const SERVING_MAX: usize = 16;
/// Timeout for serving one request.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a join protocol request failed.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The transport could not be built, or an address is not usable.
    #[error(transparent)]
    Start(#[from] StartMeshError),
    /// The key of the member to ask is not an ed25519 key.
    #[error("the member's transport key is not an ed25519 key")]
    Key,
    /// No address reached a peer with the expected key.
    #[error("no address answered as the expected member: {reason}")]
    Unreachable {
        /// The transport's error message.
        reason: String,
    },
    /// The peer closed the stream without a response.
    #[error("the member refused the request or closed the connection")]
    Refused,
    /// The peer returned this error message.
    #[error("{0}")]
    Answered(String),
    /// The deadline passed.
    #[error("no response within the deadline")]
    Deadline,
}

/// Sends a join protocol request to a member, from a process that runs no mesh.
///
/// `seed` is the caller's private transport key. The peer must authenticate with `member_key`.
pub async fn ask(
    seed: &[u8; 32],
    member_key: &[u8; 32],
    member_addresses: &[String],
    request: Bytes,
    deadline: Duration,
) -> Result<Bytes, AskError> {
    let peer = peer_id(member_key).ok_or(AskError::Key)?;
    let mut parsed = Vec::new();
    for text in member_addresses {
        parsed.push(addresses::parse("the invitation's address", text)?);
    }
    tokio::time::timeout(deadline, ask_peer(seed, peer, parsed, request)).await.map_err(|_| AskError::Deadline)?
}

async fn ask_peer(
    seed: &[u8; 32],
    peer: PeerId,
    member_addresses: Vec<libp2p::Multiaddr>,
    request: Bytes,
) -> Result<Bytes, AskError> {
    let streams = libp2p_stream::Behaviour::new();
    let mut control = streams.new_control();
    let sockets = Sockets::new(None);
    let mut swarm = swarm_of(keypair(seed)?, OPEN_TIMEOUT * 2, Arc::clone(&sockets), |_| streams)?;
    let unreachable = |error: &dyn std::fmt::Display| AskError::Unreachable { reason: error.to_string() };

    let resolved = sockets.resolve(member_addresses.clone()).await;
    if resolved.is_empty() {
        return Err(match member_addresses.first().and_then(addresses::host) {
            Some(name) => unreachable(&format!("the name {name} does not resolve")),
            None => unreachable(&"it announces no address; it must set `mesh.announce`"),
        });
    }

    swarm.dial(DialOpts::peer_id(peer).addresses(resolved).build()).map_err(|error| unreachable(&error))?;
    loop {
        match swarm.select_next_some().await {
            SwarmEvent::ConnectionEstablished { .. } => break,
            SwarmEvent::OutgoingConnectionError { error, .. } => {
                let hint = hint(&sockets, &member_addresses);
                return Err(unreachable(&format!("{}{hint}", transport::describe(&error))));
            }
            _ => {}
        }
    }
    let exchange = async {
        let mut stream = control.open_stream(peer, PROTOCOL).await.map_err(|error| unreachable(&error))?;
        write(&mut stream, 0, &request).await.map_err(|_| AskError::Refused)?;
        let (status, response) = read(&mut stream, RESPONSE_BYTES_MAX).await.map_err(|_| AskError::Refused)?;
        if status == 0 {
            Ok(response)
        } else {
            Err(AskError::Answered(String::from_utf8_lossy(&response).into_owned()))
        }
    };
    let run = async {
        loop {
            swarm.select_next_some().await;
        }
    };
    tokio::select! {
        response = exchange => response,
        () = run => Err(AskError::Refused),
    }
}

/// The likely reason why none of a member's addresses could be dialled.
fn hint(sockets: &Sockets, member_addresses: &[libp2p::Multiaddr]) -> &'static str {
    let is_private = |address| addresses::socket_address(address).is_some_and(|it| addresses::is_private(it.ip()));

    if member_addresses.iter().all(addresses::is_loopback) {
        ". That address works only on the member's own machine"
    } else if member_addresses.iter().all(is_private) {
        ". That is a private address: from another site, use a region that has a public one"
    } else if sockets.dialler.proxy().is_none() {
        ". If this site connects only through a proxy, set HTTPS_PROXY"
    } else {
        ""
    }
}

/// The one open join stream of each peer.
///
/// A peer's next request can arrive before the close of its last stream does, since each has its own connection. So a
/// new stream replaces one whose request has been handled.
#[derive(Default)]
pub(super) struct Joining(Mutex<HashMap<PeerId, JoinStream>>);

struct JoinStream {
    is_handled: bool,
    replaced: CancellationToken,
}

impl Joining {
    fn streams(&self) -> MutexGuard<'_, HashMap<PeerId, JoinStream>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn contains(&self, peer: &PeerId) -> bool {
        self.streams().contains_key(peer)
    }

    /// Registers a stream, unless the peer has a request in flight. The token is cancelled if it is replaced.
    fn open(&self, peer: PeerId) -> Option<CancellationToken> {
        let mut streams = self.streams();
        if let Some(previous) = streams.get(&peer) {
            if !previous.is_handled {
                return None;
            }
            previous.replaced.cancel();
        }

        let replaced = CancellationToken::new();
        streams.insert(peer, JoinStream { is_handled: false, replaced: replaced.clone() });
        Some(replaced)
    }

    fn mark_handled(&self, peer: &PeerId) {
        if let Some(stream) = self.streams().get_mut(peer) {
            stream.is_handled = true;
        }
    }

    fn close(&self, peer: &PeerId, replaced: &CancellationToken) {
        let mut streams = self.streams();
        if !replaced.is_cancelled() {
            streams.remove(peer);
        }
    }
}

/// Serves the join protocol until the mesh stops.
pub(super) async fn serve(core: Arc<Core>, mut incoming: IncomingStreams) {
    let permits = Arc::new(Semaphore::new(SERVING_MAX));
    loop {
        let next = tokio::select! {
            () = core.stop.cancelled() => return,
            next = incoming.next() => next,
        };
        let Some((peer, mut stream)) = next else { return };
        let (Ok(permit), Some(handler)) = (Arc::clone(&permits).try_acquire_owned(), core.handlers.join.clone()) else {
            continue;
        };
        let Some(transport_key) = transport_key(&peer) else { continue };
        let Some(replaced) = core.joining.open(peer) else { continue };
        let core = Arc::clone(&core);
        core.tasks.clone().spawn(async move {
            let serving = tokio::time::timeout(SERVE_TIMEOUT, async {
                let (_, request) = read(&mut stream, REQUEST_BYTES_MAX).await?;
                let response = handler.on_join(JoinPeer { transport_key }, request).await;
                core.joining.mark_handled(&peer);
                match response {
                    Ok(response) => write(&mut stream, 0, &response).await?,
                    Err(message) => write(&mut stream, 1, message.as_bytes()).await?,
                }
                // If the peer was just admitted, its connection will be replaced. Wait until it has read the response
                // and closed the stream.
                let _ = tokio::time::timeout(OPEN_TIMEOUT, stream.read(&mut [0])).await;
                Ok::<_, std::io::Error>(())
            });
            if let Some(Err(_) | Ok(Err(_))) = replaced.run_until_cancelled(serving).await {
                tracing::debug!(%peer, "failed to respond to a join request");
            }
            core.joining.close(&peer, &replaced);
            let _ = core.commands.send(Command::Reconcile);
            drop(permit);
        });
    }
}

/// `length u32 | status u8 | payload`
pub(super) async fn write(stream: &mut Stream, status: u8, payload: &[u8]) -> std::io::Result<()> {
    let mut out = Vec::with_capacity(5 + payload.len());
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes());
    out.push(status);
    out.extend_from_slice(payload);
    stream.write_all(&out).await?;
    stream.flush().await
}

pub(super) async fn read(stream: &mut Stream, bytes_max: usize) -> std::io::Result<(u8, Bytes)> {
    let mut head = [0; 5];
    stream.read_exact(&mut head).await?;
    let [a, b, c, d, status] = head;
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > bytes_max {
        return Err(std::io::Error::other(format!("{length} bytes are more than the {bytes_max} allowed")));
    }
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    Ok((status, payload.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_has_one_request_in_flight_and_joins_until_its_last_stream_closes() {
        let joining = Joining::default();
        let peer = PeerId::random();
        let first = joining.open(peer).expect("the peer has no stream");
        assert!(joining.open(peer).is_none());

        joining.mark_handled(&peer);
        let second = joining.open(peer).expect("the first request is handled");
        assert!(first.is_cancelled());

        joining.close(&peer, &first);
        assert!(joining.contains(&peer));
        joining.close(&peer, &second);
        assert!(!joining.contains(&peer));
    }
}
