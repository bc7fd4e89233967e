//! libp2p's TCP transport, with the shared dialler for outbound connections.
//!
//! The mesh's port also takes direct connections. Their first byte differs from libp2p's, and they are diverted.

use super::{Sockets, limit_unsent};
use crate::{addresses, direct};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::tcp;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// A dial ends when all its addresses have failed, so this stays below the timeout of QUIC.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(4_500);

type Connecting = BoxFuture<'static, io::Result<tcp::tokio::TcpStream>>;

pub(super) struct Transport {
    listeners: tcp::tokio::Transport,
    sockets: Arc<Sockets>,
}

impl Transport {
    pub fn new(sockets: Arc<Sockets>) -> Self {
        Self { listeners: tcp::tokio::Transport::new(tcp::Config::default()), sockets }
    }
}

impl libp2p::Transport for Transport {
    type Output = tcp::tokio::TcpStream;
    type Error = io::Error;
    type ListenerUpgrade = Connecting;
    type Dial = Connecting;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.listeners.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.listeners.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<Connecting, TransportError<io::Error>> {
        let Some(target) = addresses::target(&address).filter(|_| !addresses::is_quic(&address)) else {
            return Err(TransportError::MultiaddrNotSupported(address));
        };

        let sockets = Arc::clone(&self.sockets);
        Ok(Box::pin(async move {
            let connection = sockets.connect(&target, CONNECT_TIMEOUT).await?;
            sockets.note_proxied(addresses::without_peer(&address), connection.is_proxied);
            limit_unsent(&connection.stream);
            Ok(tcp::tokio::TcpStream(connection.stream))
        }))
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Connecting, io::Error>> {
        let event = std::task::ready!(Pin::new(&mut self.listeners).poll(cx));
        let sockets = Arc::clone(&self.sockets);
        Poll::Ready(event.map_upgrade(|accepted| async move { divert(accepted.await?, &sockets).await }.boxed()))
    }
}

/// Returns the socket if it is libp2p's.
async fn divert(stream: tcp::tokio::TcpStream, sockets: &Sockets) -> io::Result<tcp::tokio::TcpStream> {
    sockets.tune(&stream.0)?;

    let mut first = [0];
    stream.0.peek(&mut first).await?;
    if let Some(diverted) = sockets.diverted.as_ref().filter(|_| direct::FIRST_BYTES.contains(&first[0])) {
        let _ = diverted.try_send(stream.0);
        return Err(io::Error::other("it is a direct connection"));
    }

    limit_unsent(&stream.0);
    Ok(stream)
}
