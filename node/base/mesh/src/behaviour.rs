//! Builds the libp2p swarm and its behaviours.
#![expect(unreachable_code, reason = "libp2p's derive handles the events of behaviours that have none")]

use crate::gate::Gate;
use crate::members_only::MembersOnly;
use crate::roster::Roster;
use crate::transport::{Sockets, swarm_of};
use crate::{MeshSettings, StartMeshError, gossip, relays};
use arc_swap::ArcSwap;
use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{connection_limits, gossipsub, identify, identity, relay};
use std::sync::Arc;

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
    /// Opens the lanes that a renewal or a vote needs. Each behaviour opens one stream per round trip.
    pub urgent_streams: libp2p_stream::Behaviour,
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
    sockets: Arc<Sockets>,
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
        urgent_streams: libp2p_stream::Behaviour::new(),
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
    let mut swarm = swarm_of(key, idle, sockets, behaviour)?;
    // A reservation is valid only if the relay names an address in it.
    swarm.add_external_address(relays::placeholder_address());
    Ok(swarm)
}
