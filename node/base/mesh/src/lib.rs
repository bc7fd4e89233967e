//! The mesh: authenticated streams and gossip between the members of a federation, built on libp2p.
//!
//! ```text
//! drivers --MeshHandle--> lane per (peer, class) --stream--> inbound task of the peer --> Endpoint, FrameHandler
//!                    \--> swarm task: dial, close, gossip <-- gate: admits members; non-members may only join
//! ```
//!
//! `Mesh::start` takes the `Handlers` for inbound traffic and returns a `MeshHandle`, which drivers clone. Drivers need
//! the handle before they can serve anything, so a handler can be a `Late` that is installed afterwards. All
//! connections are denied until `set_roster` is called.
//!
//! A lane is a bounded queue and a long-lived stream for one peer and `StreamClass`, so one class does not queue behind
//! another. Each bulk transfer has its own stream. An `Endpoint` declares a typed call, which one side passes to
//! `serve` and the other to `call`. The mesh maintains the connections, and chooses the path to each peer (`paths`).
//!
//! It limits the size of frames, but does not interpret or retry them. `send` delivers at most once, in order within a
//! lane, and fails instead of waiting if the queue is full. A request that timed out may still have been handled, so
//! callers decide whether to retry.

mod addresses;
mod behaviour;
mod bulk;
mod class;
mod config;
mod connections;
mod core;
mod dialer;
mod direct;
mod endpoint;
mod error;
mod frame;
mod gate;
mod gossip;
mod greeting;
mod handle;
mod handlers;
mod inbound;
mod join;
mod lane;
mod link;
mod members_only;
mod paths;
mod peers;
mod ping;
mod pipe;
mod priority;
mod relays;
mod retired;
mod roster;
mod stats;
mod swarm;
pub mod testing;
mod topic;
mod transport;
mod tunnel;

#[cfg(test)]
mod tests;
// `golden::calls!` names this crate.
#[cfg(test)]
extern crate self as node_mesh;

pub use bulk::BulkStream;
pub use class::{ClassLimits, StreamClass};
pub use config::{MeshConfig, MeshSettings};
pub use endpoint::{CallError, Codec, Endpoint, MessageError, base64};
pub use error::{MeshError, StartMeshError};
pub use handle::MeshHandle;
pub use handlers::{
    BulkHandler, FrameHandler, GossipHandler, GossipVerdict, Handlers, JoinHandler, JoinPeer, Late, TopicHandler,
};
pub use join::{AskError, ask};
pub use paths::reachability::{addresses_to_announce, public_host};
pub use peers::{PeerEvent, PeerView};
pub use retired::Retired;
pub use roster::{RosterEntry, peer_name};
pub use stats::{ClassCounters, MeshStats};
pub use topic::{GossipTopic, Topic};
pub use tunnel::{Tunnel, TunnelIo};

use arc_swap::ArcSwap;
use core::Core;
use futures::StreamExt as _;
use libp2p::swarm::SwarmEvent;
use node_telemetry::background::supervise;
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use tokio::sync::{broadcast, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Capacity of the outgoing gossip queue.
const PUBLISHES_MAX: usize = 1024;
/// Connection events that a slow receiver may lag behind.
const EVENTS_MAX: usize = 1024;

/// Starts meshes.
pub struct Mesh;

impl Mesh {
    /// Starts a mesh with `seed` as its private ed25519 transport key. Returns once it is listening.
    ///
    /// All connections are denied until [`MeshHandle::set_roster`] is called.
    ///
    /// # Errors
    /// [`StartMeshError`] if an address is invalid or cannot be bound.
    pub async fn start(seed: &[u8; 32], config: MeshConfig, handlers: Handlers) -> Result<MeshHandle, StartMeshError> {
        let roster = Arc::new(ArcSwap::<roster::Roster>::default());
        let mut dial_map = std::collections::BTreeMap::new();
        for (region, text) in &config.settings.dial_map {
            dial_map.insert(region.clone(), addresses::parse("mesh.dial_map", text)?);
        }
        let (diverted, diverted_in) = mpsc::channel(direct::HANDSHAKES_MAX);
        let sockets = transport::Sockets::new(Some(diverted));
        let mut swarm = behaviour::build(seed, &config.settings, &roster, Arc::clone(&sockets))?;
        let listening = listen(&mut swarm, &config.settings).await?;

        let mut control = swarm.behaviour().members.inner.streams.new_control();
        let mut ping_control = swarm.behaviour().members.inner.ping.new_control();
        let mut join_control = swarm.behaviour().join.new_control();
        let (commands, commands_in) = mpsc::unbounded_channel();
        let (publishes, publishes_in) = mpsc::channel(PUBLISHES_MAX);
        let core = Arc::new(Core {
            me: config.me,
            federation: config.federation,
            roster,
            dial_map,
            relays: config.settings.relay,
            uses_relays: config.settings.use_relays,
            sockets,
            acceptor: std::sync::OnceLock::new(),
            callbacks: direct::Callbacks::default(),
            reachability: paths::reachability::Reachability::default(),
            local: std::sync::OnceLock::new(),
            tunnels: std::sync::OnceLock::new(),
            links: ArcSwap::default(),
            denied: Mutex::default(),
            joining: join::Joining::default(),
            handlers,
            endpoints: ArcSwap::default(),
            mute: std::sync::OnceLock::new(),
            simulated_links: std::sync::OnceLock::new(),
            is_started: false.into(),
            subscriptions: ArcSwap::default(),
            greeted: tokio::sync::watch::Sender::default(),
            retired_frames: tokio::sync::broadcast::Sender::new(retired::UNREAD_FRAMES_MAX),
            control: control.clone(),
            urgent_control: swarm.behaviour().members.inner.urgent_streams.new_control(),
            pinger: ping::Pinger {
                control: ping_control.clone(),
                interval: config.settings.ping_interval,
                timeout: config.settings.idle_timeout,
            },
            commands,
            publishes,
            events: broadcast::channel(EVENTS_MAX).0,
            queue_frames_max: config.settings.queue_frames_max,
            stats: stats::Stats::default(),
            listening: Mutex::new(listening),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });

        let twice = "a new swarm has no registered protocols";
        for channel in class::Channel::all() {
            let incoming = control.accept(channel.protocol()).expect(twice);
            core.tasks.spawn(supervise("mesh_streams", inbound::accept(Arc::clone(&core), channel, incoming)));
        }
        for &(name, class) in core.handlers.retired.protocols {
            let incoming = control.accept(libp2p::StreamProtocol::new(name)).expect(twice);
            core.tasks.spawn(supervise("mesh_streams", retired::accept(Arc::clone(&core), class, incoming)));
        }
        let incoming = ping_control.accept(libp2p::ping::PROTOCOL_NAME).expect(twice);
        core.tasks.spawn(supervise("mesh_pings", ping::serve(Arc::clone(&core), incoming)));
        let incoming = join_control.accept(join::PROTOCOL).expect(twice);
        core.tasks.spawn(supervise("mesh_joins", join::serve(Arc::clone(&core), incoming)));
        let (judging, judging_in) = mpsc::channel(gossip::VALIDATION_QUEUE_MAX);
        core.tasks.spawn(supervise("mesh_gossip", gossip::judge(Arc::clone(&core), judging_in)));
        let task = swarm::SwarmTask {
            core: Arc::clone(&core),
            swarm,
            commands: commands_in,
            publishes: publishes_in,
            judging,
            dialer: dialer::Dialer::new(config.settings.redial),
            dialling: HashMap::new(),
            relays: config.settings.use_relays.then(|| relays::Relays::new(config.settings.redial.1)),
            penalties: HashMap::new(),
        };
        core.tasks.spawn(supervise("mesh_swarm", task.run()));
        handle::serve_local(&core);

        let mesh = MeshHandle::of(&core);
        direct::start(&mesh, diverted_in)?;
        paths::trial::serve(&mesh);
        paths::report::serve(&mesh);
        paths::reachability::serve(&mesh);
        core.tasks.spawn(supervise("mesh_reachability", paths::reachability::keep_checking(Arc::clone(&core))));

        for topic in Topic::ALL {
            mesh.subscribe(topic.into(), Arc::new(handlers::BuiltInTopic(topic, mesh.core.handlers.gossip.clone())));
        }
        Ok(mesh)
    }
}

/// Listens on all configured addresses and waits until each is bound.
async fn listen(
    swarm: &mut behaviour::Swarm,
    settings: &MeshSettings,
) -> Result<Vec<libp2p::Multiaddr>, StartMeshError> {
    let mut waiting = BTreeSet::new();
    let mut texts = HashMap::new();
    for text in &settings.listen {
        let address = addresses::parse("mesh.listen", text)?;
        let id = swarm
            .listen_on(address)
            .map_err(|error| StartMeshError::Listen { address: text.clone(), reason: error_chain(&error) })?;
        texts.insert(id, text.clone());
        waiting.insert(text.clone());
    }
    let mut listening = Vec::new();
    while !waiting.is_empty() {
        match swarm.select_next_some().await {
            SwarmEvent::NewListenAddr { listener_id, address } => {
                listening.push(address);
                if let Some(text) = texts.get(&listener_id) {
                    waiting.remove(text);
                }
            }
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                let address = texts.get(&listener_id).cloned().unwrap_or_default();
                let reason = reason.err().map_or_else(|| "closed".to_owned(), |error| error_chain(&error));
                return Err(StartMeshError::Listen { address, reason });
            }
            _ => {}
        }
    }
    Ok(listening)
}

/// Formats an error with its sources, because the transport's top-level messages are often empty.
fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut texts: Vec<String> = causes.map(ToString::to_string).filter(|text| !text.is_empty()).collect();
    texts.dedup();
    texts.join(": ")
}
