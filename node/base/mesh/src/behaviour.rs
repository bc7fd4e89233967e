//! Builds the libp2p swarm: its behaviours and transport settings.

use crate::gate::Gate;
use crate::members_only::MembersOnly;
use crate::roster::Roster;
use crate::{MeshSettings, StartMeshError, direct, gossip, relays};
use arc_swap::ArcSwap;
use libp2p::core::Transport as _;
use libp2p::core::upgrade::Version;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{SwarmBuilder, connection_limits, gossipsub, identify, identity, noise, relay, tcp, yamux};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// Receive window per stream. A bulk stream transfers at most this much per round trip.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// Receive window per connection. A peer's 16 bulk streams can fill at most half of it.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
/// Maximum open streams per peer: 16 framed, 16 bulk, gossip, ping, identify, up to 128 relayed connections, and
/// headroom for closing streams.
const STREAMS_MAX: u32 = 256;
/// Idle timeout for a non-member's connection without streams.
const NON_MEMBER_IDLE: Duration = Duration::from_secs(10);
/// A dial that takes longer than this has failed.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum incoming connections that are still in their handshake.
const PENDING_MAX: u32 = 256;
/// Maximum connections per peer: the active one plus those being closed.
const PER_PEER_MAX: u32 = 4;

/// The protocols that only members may use.
#[derive(NetworkBehaviour)]
pub(super) struct Members {
    pub identify: identify::Behaviour,
    pub ping: libp2p_stream::Behaviour,
    pub gossip: gossipsub::Behaviour,
    pub streams: libp2p_stream::Behaviour,
    pub relay_server: Toggle<relay::Behaviour>,
    pub relay_client: relay::client::Behaviour,
}

/// All behaviours.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub limits: connection_limits::Behaviour,
    pub gate: Gate,
    /// The join protocol, which non-members may use.
    pub join: libp2p_stream::Behaviour,
    pub members: MembersOnly<Members>,
}

pub(super) type Swarm = libp2p::Swarm<Behaviour>;

/// Converts the transport key's seed to a libp2p key pair.
pub(super) fn keypair(seed: &[u8; 32]) -> Result<identity::Keypair, StartMeshError> {
    identity::Keypair::ed25519_from_bytes(*seed).map_err(|error| StartMeshError::Transport(error.to_string()))
}

pub(super) fn build(
    seed: &[u8; 32],
    settings: &MeshSettings,
    roster: &Arc<ArcSwap<Roster>>,
    diverted: mpsc::Sender<TcpStream>,
) -> Result<Swarm, StartMeshError> {
    let key = keypair(seed)?;
    let me = key.public().to_peer_id();
    let idle = settings.idle_timeout;
    let (public_key, gossip) = (key.public(), gossip::behaviour(&key).map_err(StartMeshError::Transport)?);
    let members = |relay_client| Members {
        identify: identify::Behaviour::new(
            identify::Config::new("/causeway/1.0.0".into(), public_key)
                // Addresses come from the registry. With one for each relay, the message would outgrow its limit.
                .with_hide_listen_addrs(true)
                .with_agent_version(format!("causeway/{}", settings.version))
                .with_cache_size(0),
        ),
        ping: libp2p_stream::Behaviour::new(),
        gossip,
        streams: libp2p_stream::Behaviour::new(),
        relay_server: settings.relay.then(|| relays::server(me)).into(),
        relay_client,
    };
    let limits = connection_limits::ConnectionLimits::default()
        .with_max_pending_incoming(Some(PENDING_MAX))
        .with_max_established_per_peer(Some(PER_PEER_MAX));
    let behaviour = |relay_client| Behaviour {
        limits: connection_limits::Behaviour::new(limits),
        gate: Gate::new(Arc::clone(roster)),
        join: libp2p_stream::Behaviour::new(),
        members: MembersOnly::new(members(relay_client), me, Arc::clone(roster)),
    };
    let mut swarm = swarm_of(key, idle, Some(diverted), behaviour)?;
    // A reservation is valid only if the relay names an address in it.
    swarm.add_external_address(relays::placeholder_address());
    Ok(swarm)
}

/// Builds a swarm over TCP and relays (Noise, Yamux) and QUIC, with windows that keep bulk transfers from starving
/// other streams. QUIC is dialled first. Direct connections go to `diverted`.
pub(super) fn swarm_of<B: NetworkBehaviour>(
    key: identity::Keypair,
    idle: Duration,
    diverted: Option<mpsc::Sender<TcpStream>>,
    behaviour: impl FnOnce(relay::client::Behaviour) -> B,
) -> Result<libp2p::Swarm<B>, StartMeshError> {
    let broken = |error: &dyn std::fmt::Display| StartMeshError::Transport(error.to_string());
    let yamux = || {
        let mut config = yamux::Config::default();
        config.set_max_num_streams(STREAMS_MAX as usize);
        config
    };
    let over_tcp = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
        .and_then(move |stream, endpoint| direct::divert(stream, endpoint, diverted))
        .upgrade(Version::V1Lazy)
        .authenticate(noise::Config::new(&key).map_err(|error| broken(&error))?)
        .multiplex(yamux())
        .boxed();
    let swarm = SwarmBuilder::with_existing_identity(key)
        .with_tokio()
        .with_quic_config(|mut config| {
            config.handshake_timeout = HANDSHAKE_TIMEOUT;
            config.max_idle_timeout = u32::try_from(idle.as_millis()).unwrap_or(u32::MAX);
            config.keep_alive_interval = idle / 4;
            config.max_concurrent_stream_limit = STREAMS_MAX;
            config.max_stream_data = STREAM_WINDOW_BYTES;
            config.max_connection_data = CONNECTION_WINDOW_BYTES;
            config
        })
        .with_other_transport(|_| over_tcp)
        .map_err(|error| broken(&error))?
        .with_relay_client(noise::Config::new, yamux)
        .map_err(|error| broken(&error))?
        .with_behaviour(|_, relay_client| behaviour(relay_client))
        .map_err(|error| broken(&error))?
        .with_swarm_config(|config| config.with_idle_connection_timeout(NON_MEMBER_IDLE).with_smart_dial())
        .build();
    Ok(swarm)
}
