//! Remote forwarding (`ssh -R`): a port in the run leads to the client. It listens on loopback only, as OpenSSH's does by
//! default.

use russh::server::Handle;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// A forwarded port. Dropping it closes the port, and leaves its open connections alone.
pub(super) struct RemoteForward {
    pub port: u16,
    _listeners: JoinSet<()>,
}

impl RemoteForward {
    /// Listens on `port`, or on a free one if that is 0. The client recognises connections by the `address` that it sent.
    pub async fn listen(client: Handle, address: &str, port: u16) -> io::Result<Self> {
        let first = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let port = first.local_addr()?.port();
        let second = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await.ok();

        let mut listeners = JoinSet::new();
        for listener in std::iter::once(first).chain(second) {
            listeners.spawn(accept(listener, client.clone(), address.to_owned(), port));
        }
        Ok(Self { port, _listeners: listeners })
    }
}

async fn accept(listener: TcpListener, client: Handle, address: String, port: u16) {
    loop {
        match listener.accept().await {
            Ok((socket, peer)) => drop(tokio::spawn(connect(socket, peer, client.clone(), address.clone(), port))),
            // The run has used up its descriptors.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn connect(socket: TcpStream, peer: SocketAddr, client: Handle, address: String, port: u16) {
    let _ = socket.set_nodelay(true);
    let opened = client.channel_open_forwarded_tcpip(address, port.into(), peer.ip().to_string(), peer.port().into());
    if let Ok(channel) = opened.await {
        let _ = adapter_stream::splice(channel.into_stream(), socket).await;
    }
}
