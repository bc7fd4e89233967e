//! A connection that a plugin opened: the node is the client on it, the plugin the server.

use crate::client::{Client, client_of};
use crate::life::{Lifecycle, StartFailed};
use adapter_protocol::wire::{Tether, TetherEnd};
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tonic::transport::Endpoint;

/// HTTP/2 keepalive interval.
const PING_EVERY: Duration = Duration::from_secs(5);
/// A ping waits behind the chunks of a restore. Heartbeats find a dead plugin sooner.
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum connections per plugin that wait for a replica slot.
const WAITING_MAX: usize = 4;

/// An authenticated connection from a remote plugin.
pub(super) struct Link {
    pub(super) peer: SocketAddr,
    pub(super) stream: Tether<TlsStream<TcpStream>>,
    pub(super) end: TetherEnd,
}

/// The queue of one plugin's unused connections.
pub(super) struct Links {
    sender: mpsc::Sender<Link>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<Link>>,
}

impl Links {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        Self { sender, receiver: tokio::sync::Mutex::new(receiver) }
    }

    /// Queues a connection for the plugin's supervisors. Returns `false` if the queue is full.
    pub(super) fn give(&self, link: Link) -> bool {
        self.sender.try_send(link).is_ok()
    }

    pub(super) async fn next(&self) -> Option<Link> {
        self.receiver.lock().await.recv().await
    }
}

/// Starts an HTTP/2 client on the connection.
pub(super) async fn open(link: Link) -> Result<(Client, Arc<Lifecycle>), StartFailed> {
    let lifecycle = Lifecycle::new();
    tokio::spawn(watch(link.end.clone(), link.peer, Arc::clone(&lifecycle)));
    let once = Arc::new(Mutex::new(Some(link.stream)));
    let connector = tower::service_fn(move |_| {
        let stream = adapter_contract::sync::lock(&once).take();
        async move {
            // The node cannot reconnect; the plugin has to dial again.
            let gone = || std::io::Error::new(std::io::ErrorKind::NotConnected, "the plugin has to dial again");
            stream.map(TokioIo::new).ok_or_else(gone)
        }
    });
    let endpoint = Endpoint::from_static("http://plugin.invalid")
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_frame_size(adapter_files::delivery::FRAME_BYTES_MAX)
        .keep_alive_while_idle(true);
    let channel = endpoint.connect_with_connector(connector).await;
    channel
        .map(|channel| (client_of(channel), lifecycle))
        .map_err(|error| StartFailed::passing(format!("its connection cannot be used: {error}")))
}

/// Waits for the connection to close, or closes it on request.
async fn watch(end: TetherEnd, peer: SocketAddr, lifecycle: Arc<Lifecycle>) {
    tokio::select! {
        () = end.gone.cancelled() => {}
        () = lifecycle.kill.cancelled() => end.cut.cancel(),
        // Calls have drained by now. The plugin sees the close and dials again.
        () = lifecycle.stop.cancelled() => end.cut.cancel(),
    }
    end.gone.cancelled().await;
    let _ = lifecycle.why.set(format!("the connection from {peer} was lost: {}", end.why()));
    lifecycle.gone.cancel();
}
