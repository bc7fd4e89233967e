//! Tunnels: long-lived byte streams between members, on which streams into runs are multiplexed.
//!
//! Unless one is a direct connection, it shares the connection's window with Raft and leases, so a user of a tunnel must
//! read it continually. It fails when that connection is lost or replaced.

use crate::core::Core;
use crate::direct::Options;
use crate::frame::{Hello, Welcome, send_welcome};
use crate::lane::{OPEN_TIMEOUT, send_hello};
use crate::link::Link;
use crate::{CallError, MeshError, MeshHandle, StreamClass, direct};
use cpi::ids::MemberId;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::io::AsyncReadExt as _;
use libp2p::{Stream, StreamProtocol};
use node_telemetry::background::supervise;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::compat::FuturesAsyncReadCompatExt as _;

const PROTOCOL: StreamProtocol = StreamProtocol::new("/causeway/tunnel/1.0.0");
/// Marks a direct connection as a tunnel.
pub(crate) const TUNNEL_HEADER: &[u8] = b"/causeway/tunnel/1.0.0";
/// The tunnels that one member may have open to this node, including those of a connection that is being replaced.
const TUNNELS_MAX: usize = 12;

/// The traits of a [`Tunnel`].
pub trait TunnelIo: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> TunnelIo for T {}

/// A two-way byte stream to another member.
pub type Tunnel = Box<dyn TunnelIo>;

pub(crate) type Serve = dyn Fn(MemberId, Tunnel) -> BoxFuture<'static, ()> + Send + Sync;
type Handler = Arc<Serve>;

impl MeshHandle {
    /// Opens a tunnel to another member.
    pub async fn open_tunnel(&self, member: MemberId) -> Result<Tunnel, CallError> {
        let link = self.core.reach(member, OPEN_TIMEOUT).await.map_err(CallError::Mesh)?;

        // In a relayed connection, a busy session would delay renewals and votes.
        let options = Options { allows_tcp: link.relay().is_some(), is_tunnel: true };
        if let Some(stream) = direct::open(&self.core, &link, TUNNEL_HEADER, options).await {
            return Ok(Box::new(stream));
        }

        let unreachable = || CallError::Mesh(MeshError::Unreachable { member });
        if !self.is_connected(member) {
            return Err(unreachable());
        }
        let mut control = self.core.control.clone();
        let stream = match tokio::time::timeout(OPEN_TIMEOUT, control.open_stream(link.peer, PROTOCOL)).await {
            Ok(Ok(stream)) => stream,
            _ => return Err(unreachable()),
        };
        let greeting =
            tokio::time::timeout(OPEN_TIMEOUT, send_hello(&self.core, member, StreamClass::Bulk, stream, &[]));
        let stream = greeting.await.map_err(|_| unreachable())?.map_err(CallError::Mesh)?;
        Ok(Box::new(stream.compat()))
    }

    /// Like [`Self::open_tunnel`], with a TCP connection of its own if either side can dial one. Its traffic then
    /// waits in no queue with that of the mesh's connection. Writes must be flushed.
    pub async fn open_direct_tunnel(&self, member: MemberId) -> Result<Tunnel, CallError> {
        let link = self.core.reach(member, OPEN_TIMEOUT).await.map_err(CallError::Mesh)?;
        let options = Options { allows_tcp: true, is_tunnel: true };
        if let Some(stream) = direct::open(&self.core, &link, TUNNEL_HEADER, options).await {
            return Ok(Box::new(stream));
        }
        self.open_tunnel(member).await
    }

    /// Passes other members' tunnels to `handler` until the mesh stops. Its future is dropped if the member leaves the
    /// roster. Later calls have no effect.
    pub fn serve_tunnels(&self, handler: impl Fn(MemberId, Tunnel) -> BoxFuture<'static, ()> + Send + Sync + 'static) {
        let Ok(mut incoming) = self.core.control.clone().accept(PROTOCOL) else { return };
        let handler: Handler = Arc::new(handler);
        let _ = self.core.tunnels.set(Arc::downgrade(&handler));
        let core = Arc::clone(&self.core);
        let accept = async move {
            let mut permits: BTreeMap<MemberId, Arc<Semaphore>> = BTreeMap::new();
            while let Some(Some((peer, stream))) = core.stop.run_until_cancelled(incoming.next()).await {
                let Some(link) = core.link_of_peer(&peer) else { continue };
                let permits = permits.entry(link.member).or_insert_with(|| Arc::new(Semaphore::new(TUNNELS_MAX)));
                let permit = Arc::clone(permits).try_acquire_owned().ok();
                core.tasks.spawn(greet(Arc::clone(&core), link, stream, permit, Arc::clone(&handler)));
            }
        };
        self.core.tasks.spawn(supervise("mesh_tunnels", accept));
    }
}

async fn greet(
    core: Arc<Core>,
    link: Arc<Link>,
    mut stream: Stream,
    permit: Option<OwnedSemaphorePermit>,
    handler: Handler,
) {
    let mut hello = [0; Hello::BYTES];
    if !matches!(tokio::time::timeout(OPEN_TIMEOUT, stream.read_exact(&mut hello)).await, Ok(Ok(()))) {
        return;
    }
    let welcome = match Hello::from_bytes(&hello).filter(|hello| hello.federation.id == core.federation.id) {
        None => Welcome::OtherFederation,
        Some(hello) if hello.federation.epoch < core.federation.epoch => Welcome::OlderEpoch,
        Some(_) if permit.is_none() => Welcome::Busy,
        Some(_) => Welcome::Yes,
    };
    let sent = tokio::time::timeout(OPEN_TIMEOUT, send_welcome(&mut stream, welcome)).await;
    if welcome == Welcome::Yes && matches!(sent, Ok(Ok(()))) {
        let served = handler(link.member, Box::new(stream.compat()));
        link.cancel.run_until_cancelled(served).await;
    }
}
