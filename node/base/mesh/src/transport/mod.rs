//! The transports under the swarm: QUIC, TCP (directly or through a proxy) and relayed circuits.
//!
//! [`swarm_of`] joins them, and wraps each connection in a [`muxer::Watched`]. [`Sockets`] is what they share with the
//! rest of the mesh: the dialler, the socket options, and what was learned while connecting.

mod cutoff;
mod failure;
mod muxer;
mod sockets;
mod tcp;

pub(crate) use cutoff::Cutoff;
pub(crate) use failure::{NO_UDP_RESPONSE, UNRESOLVED, describe, probe};
pub(crate) use sockets::{
    Sockets, TcpStatistics, congestion_control_of, limit_rate, limit_unacknowledged, limit_unsent,
};

use crate::StartMeshError;
use either::Either;
use libp2p::core::Transport as _;
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::timeout::{TransportTimeout, TransportTimeoutError};
use libp2p::core::upgrade::Version;
use libp2p::swarm::NetworkBehaviour;
use libp2p::{identity, noise, quic, relay, yamux};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Receive window per stream. A bulk stream transfers at most this much per round trip.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Receive window per connection. A peer's 16 bulk streams can fill at most half of it.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Maximum open streams per peer: 16 framed, 16 bulk, gossip, ping, identify, up to 128 relayed connections, and
/// headroom for closing streams.
const STREAMS_MAX: u32 = 256;
/// Idle timeout for a non-member's connection without streams.
const NON_MEMBER_IDLE: Duration = Duration::from_secs(10);
/// A QUIC dial that takes longer than this has failed.
const QUIC_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for TCP and relays, which need several round trips more.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Builds a swarm over TCP and relays (Noise, Yamux) and QUIC, with windows that keep bulk transfers from starving
/// other streams. QUIC is dialled first.
pub(crate) fn swarm_of<B: NetworkBehaviour>(
    key: identity::Keypair,
    idle: Duration,
    sockets: Arc<Sockets>,
    behaviour: impl FnOnce(relay::client::Behaviour) -> B,
) -> Result<libp2p::Swarm<B>, StartMeshError> {
    let me = key.public().to_peer_id();
    let (circuits, relay_client) = relay::client::new(me);
    let transport = transport_of(&key, idle, sockets, circuits)?;

    let config =
        libp2p::swarm::Config::with_tokio_executor().with_idle_connection_timeout(NON_MEMBER_IDLE).with_smart_dial();
    Ok(libp2p::Swarm::new(transport, behaviour(relay_client), me, config))
}

type Transport = libp2p::core::transport::Boxed<(libp2p::PeerId, StreamMuxerBox)>;

fn transport_of(
    key: &identity::Keypair,
    idle: Duration,
    sockets: Arc<Sockets>,
    circuits: relay::client::Transport,
) -> Result<Transport, StartMeshError> {
    let noise = noise::Config::new(key).map_err(|error| StartMeshError::Transport(error.to_string()))?;
    let mut yamux = yamux::Config::default();
    yamux.set_max_num_streams(STREAMS_MAX as usize);

    let ordered = circuits
        .map_err(io::Error::other)
        .or_transport(tcp::Transport::new(Arc::clone(&sockets)))
        .map_err(Either::into_inner)
        .upgrade(Version::V1Lazy)
        .authenticate(noise)
        .multiplex(yamux);
    let ordered = TransportTimeout::new(ordered, HANDSHAKE_TIMEOUT)
        .map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer)))
        .map_err(|error| match error {
            TransportTimeoutError::Other(Either::Left(Either::Left(error))) => error,
            TransportTimeoutError::Other(_) => io::Error::other(
                "the port is open, but the handshake failed (the node is starting, or another program listens there)",
            ),
            _ => io::Error::new(io::ErrorKind::TimedOut, "the port is open, but the handshake got no response"),
        });

    let mut config = quic::Config::new(key);
    config.handshake_timeout = QUIC_HANDSHAKE_TIMEOUT;
    config.max_idle_timeout = u32::try_from(idle.as_millis()).unwrap_or(u32::MAX);
    config.keep_alive_interval = idle / 4;
    config.max_concurrent_stream_limit = STREAMS_MAX;
    config.max_stream_data = STREAM_WINDOW_BYTES;
    config.max_connection_data = CONNECTION_WINDOW_BYTES;
    let quic = quic::tokio::Transport::new(config).map(|(peer, muxer), _| (peer, StreamMuxerBox::new(muxer))).map_err(
        |error| match error {
            quic::Error::HandshakeTimedOut => io::Error::new(io::ErrorKind::TimedOut, failure::NO_UDP_RESPONSE),
            quic::Error::Io(error) => error,
            other => io::Error::other(other),
        },
    );

    let both = ordered.boxed().or_transport(quic.boxed()).map(move |connection, _| {
        let (peer, muxer) = connection.into_inner();
        (peer, StreamMuxerBox::new(muxer::Watched::new(muxer, sockets.received_from(peer))))
    });
    Ok(both.boxed())
}
