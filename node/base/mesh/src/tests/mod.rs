//! Mesh tests on 127.0.0.1, with real sockets, port 0 and no sleeps.

mod connections;
mod endpoints;
mod gate;
mod gossip;
mod paths;
mod pings;
mod relays;
mod retired;
mod streams;

use super::*;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::envelope::Federation;
use cpi::ids::{MemberId, RegionName};
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// Generous enough for an overloaded machine; a test that reaches it has failed.
const TIMEOUT: Duration = timing::DEADLINE;

/// A handler that echoes requests or obeys test commands, and records frames and gossip.
struct Recorder {
    frames: mpsc::UnboundedSender<(MemberId, StreamClass, Bytes)>,
    gossip: mpsc::UnboundedSender<(MemberId, Topic, Bytes)>,
    release: Arc<Notify>,
}

#[async_trait]
impl FrameHandler for Recorder {
    async fn on_request(&self, from: MemberId, _: StreamClass, frame: Bytes) -> Result<Bytes, String> {
        match &frame[..] {
            b"who" => Ok(Bytes::from(from.to_string())),
            b"fail" => Err("as asked".into()),
            b"trace" => Ok(Bytes::from(TraceId::current().to_string())),
            b"hang" => {
                let _ = self.frames.send((from, StreamClass::Logs, Bytes::from_static(b"hanging")));
                self.release.notified().await;
                Ok(frame)
            }
            _ => Ok(frame),
        }
    }

    fn on_frame(&self, from: MemberId, class: StreamClass, frame: Bytes) {
        let _ = self.frames.send((from, class, frame));
    }
}

impl GossipHandler for Recorder {
    fn on_gossip(&self, author: MemberId, topic: Topic, payload: Bytes) -> GossipVerdict {
        let verdict = match payload.first() {
            Some(b'!') => GossipVerdict::Reject,
            Some(b'?') => GossipVerdict::Ignore,
            _ => GossipVerdict::Accept,
        };
        let _ = self.gossip.send((author, topic, payload));
        verdict
    }
}

#[async_trait]
impl BulkHandler for Recorder {
    async fn on_bulk(&self, _: MemberId, header: Bytes, mut stream: BulkStream) {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        if header == "hold" {
            return self.release.notified().await;
        }
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.expect("the test sends it whole");
        stream.write_all(&header).await.expect("the test reads it");
        stream.write_all(&all).await.expect("the test reads it");
        stream.shutdown().await.expect("the test reads it");
    }
}

#[async_trait]
impl JoinHandler for Recorder {
    async fn on_join(&self, peer: JoinPeer, frame: Bytes) -> Result<Bytes, String> {
        if frame == "no" {
            return Err("not invited".into());
        }
        Ok([&peer.transport_key[..], &frame].concat().into())
    }
}

struct Node {
    mesh: MeshHandle,
    frames: mpsc::UnboundedReceiver<(MemberId, StreamClass, Bytes)>,
    gossip: mpsc::UnboundedReceiver<(MemberId, Topic, Bytes)>,
    release: Arc<Notify>,
}

fn seed(member: u64) -> [u8; 32] {
    let mut seed = [7; 32];
    seed[..8].copy_from_slice(&member.to_be_bytes());
    seed
}

fn transport_key(member: u64) -> [u8; 32] {
    ed25519_dalek::SigningKey::from_bytes(&seed(member)).verifying_key().to_bytes()
}

fn region(member: u64) -> RegionName {
    format!("region-{member}").parse().expect("a region name")
}

const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";
const TCP: &str = "/ip4/127.0.0.1/tcp/0";

async fn start_at(member: u64, listen: &[&str], federation: Federation) -> Node {
    // A port that the test just released is free only after the old endpoint has closed its connections.
    let mut tick = tokio::time::interval(Duration::from_millis(20));
    within(async {
        loop {
            tick.tick().await;
            match try_start_with(member, settings(listen), federation).await {
                Err(StartMeshError::Listen { .. }) => {}
                started => return started.expect("the mesh starts"),
            }
        }
    })
    .await
}

/// Settings without relaying, so that members without an address for each other stay apart.
fn settings(listen: &[&str]) -> MeshSettings {
    MeshSettings {
        listen: listen.iter().map(ToString::to_string).collect(),
        ping_interval: Duration::from_millis(200),
        use_relays: false,
        ..MeshSettings::default()
    }
}

async fn try_start_with(member: u64, settings: MeshSettings, federation: Federation) -> Result<Node, StartMeshError> {
    let (frames, frames_in) = mpsc::unbounded_channel();
    let (gossip, gossip_in) = mpsc::unbounded_channel();
    let release = Arc::new(Notify::new());
    let recorder = Arc::new(Recorder { frames, gossip, release: Arc::clone(&release) });
    let mut served: BTreeMap<StreamClass, Arc<dyn FrameHandler>> = BTreeMap::new();
    for class in StreamClass::FRAMED {
        served.insert(class, recorder.clone());
    }
    let handlers = Handlers {
        frames: served,
        bulk: Some(recorder.clone()),
        gossip: Some(recorder.clone()),
        join: Some(recorder),
        retired: retired::RETIRED,
    };
    let config = MeshConfig { me: MemberId(member), federation, settings };
    let mesh = Mesh::start(&seed(member), config, handlers).await?;
    Ok(Node { mesh, frames: frames_in, gossip: gossip_in, release })
}

async fn start(member: u64, listen: &str) -> Node {
    start_at(member, &[listen], Federation { id: [1; 32], epoch: 1 }).await
}

fn entry(member: u64, node: &Node) -> RosterEntry {
    RosterEntry {
        member: MemberId(member),
        region: region(member),
        transport_keys: vec![transport_key(member)],
        addresses: node.mesh.listening(),
    }
}

fn roster(nodes: &[Node]) -> Vec<RosterEntry> {
    nodes.iter().map(|node| entry(node.mesh.me().0, node)).collect()
}

/// Members 1 to `count`, all connected with one another.
///
/// A pair's first connection must last. It would be closed if both sides dialled, as they do on a busy machine, or if it
/// arrived before the listener's roster. So only the smaller id can dial at first, and it gets its roster last.
async fn ring(count: u64, listen: &str) -> Vec<Node> {
    let mut nodes = Vec::new();
    for member in 1..=count {
        nodes.push(start(member, listen).await);
    }
    let everyone = roster(&nodes);
    for node in nodes.iter().rev() {
        let mut entries = everyone.clone();
        for entry in entries.iter_mut().filter(|entry| entry.member < node.mesh.me()) {
            entry.addresses.clear();
        }
        node.mesh.set_roster(entries);
    }

    for node in &nodes {
        for other in 1..=count {
            within(node.mesh.connected(MemberId(other))).await.expect("in the roster");
        }
    }

    for node in &nodes {
        node.mesh.set_roster(everyone.clone());
    }
    nodes
}

async fn within<F: std::future::Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("the operation completes within the test timeout")
}

/// Retries a request until the stream is open. Right after connecting, it may still be opening or being replaced.
async fn ask(node: &Node, to: u64, class: StreamClass, frame: &'static [u8]) -> Result<Bytes, MeshError> {
    within(async {
        loop {
            let response = node.mesh.request(MemberId(to), class, Bytes::from_static(frame), TIMEOUT).await;
            match response {
                Err(MeshError::Disconnected { .. } | MeshError::Unreachable { .. } | MeshError::Refused { .. }) => {
                    tokio::task::yield_now().await;
                }
                other => return other,
            }
        }
    })
    .await
}
