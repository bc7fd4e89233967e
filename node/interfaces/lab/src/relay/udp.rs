//! UDP relay: one listening socket, one upstream socket per client, and a delay queue per direction.

use super::line::Line;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum concurrent clients per route. Datagrams from further clients are dropped.
const CLIENTS_MAX: usize = 1024;
/// Maximum datagrams in flight per direction. The excess is dropped, as on a congested link.
const IN_FLIGHT_MAX: usize = 65_536;
/// A client is removed after its target has sent nothing for this long.
const CLIENT_IDLE: Duration = Duration::from_secs(120);
/// The largest datagram.
const DATAGRAM_BYTES: usize = 65_535;
/// Requested size of the socket buffers, large enough to absorb a burst.
const SOCKET_BYTES: usize = 4 << 20;

pub(super) fn bind(listen: SocketAddr) -> std::io::Result<UdpSocket> {
    use nix::sys::socket::{setsockopt, sockopt};
    let socket = std::net::UdpSocket::bind(listen)?;
    // Best effort: the system may allow less.
    let _ = setsockopt(&socket, sockopt::RcvBuf, &SOCKET_BYTES);
    let _ = setsockopt(&socket, sockopt::SndBuf, &SOCKET_BYTES);
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Relays the datagrams of one route.
pub(super) async fn relay(socket: UdpSocket, target: SocketAddr, line: Arc<Line>, stop: CancellationToken) {
    let socket = Arc::new(socket);
    let mut clients: HashMap<SocketAddr, mpsc::Sender<(Instant, Vec<u8>)>> = HashMap::new();
    let mut buffer = vec![0; DATAGRAM_BYTES];
    loop {
        let received = tokio::select! {
            () = stop.cancelled() => return,
            received = socket.recv_from(&mut buffer) => received,
        };
        // Errors are ICMP replies to earlier datagrams; ignore them.
        let Ok((length, from)) = received else { continue };
        if line.loses() {
            continue;
        }
        let datagram = (line.due(), buffer[..length].to_vec());
        let Err(error) = (match clients.get(&from) {
            Some(client) => client.try_send(datagram),
            None => Err(mpsc::error::TrySendError::Closed(datagram)),
        }) else {
            continue;
        };
        let mpsc::error::TrySendError::Closed(datagram) = error else { continue };
        clients.retain(|_, client| !client.is_closed());
        if clients.len() >= CLIENTS_MAX {
            continue;
        }
        let (sender, towards_target) = mpsc::channel(IN_FLIGHT_MAX);
        let _ = sender.try_send(datagram);
        clients.insert(from, sender);
        let client = Client { socket: Arc::clone(&socket), from, target, line: Arc::clone(&line) };
        let stop = stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                _ = client.run(towards_target) => {}
            }
        });
    }
}

struct Client {
    socket: Arc<UdpSocket>,
    from: SocketAddr,
    target: SocketAddr,
    line: Arc<Line>,
}

impl Client {
    async fn run(self, towards_target: mpsc::Receiver<(Instant, Vec<u8>)>) -> std::io::Result<()> {
        let any: IpAddr =
            if self.target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let out = bind(SocketAddr::new(any, 0))?;
        let (sender, towards_client) = mpsc::channel(IN_FLIGHT_MAX);
        tokio::select! {
            ended = self.receive(&out, &sender) => ended,
            () = deliver(towards_target, &out, self.target) => Ok(()),
            () = deliver(towards_client, &self.socket, self.from) => Ok(()),
        }
    }

    async fn receive(&self, out: &UdpSocket, sender: &mpsc::Sender<(Instant, Vec<u8>)>) -> std::io::Result<()> {
        let mut buffer = vec![0; DATAGRAM_BYTES];
        loop {
            match tokio::time::timeout(CLIENT_IDLE, out.recv_from(&mut buffer)).await {
                Err(_) => return Ok(()),
                // The target's port is closed, but may reopen.
                Ok(Err(_)) => {}
                Ok(Ok((length, from))) if from == self.target && !self.line.loses() => {
                    let _ = sender.try_send((self.line.due(), buffer[..length].to_vec()));
                }
                Ok(Ok(_)) => {}
            }
        }
    }
}

/// Sends each queued datagram at its delivery time, in order.
async fn deliver(mut in_flight: mpsc::Receiver<(Instant, Vec<u8>)>, socket: &UdpSocket, to: SocketAddr) {
    let mut batch = Vec::new();
    let mut waiting = VecDeque::new();
    loop {
        let Some((due, _)) = waiting.front() else {
            if in_flight.recv_many(&mut batch, 256).await == 0 {
                return;
            }
            waiting.extend(batch.drain(..));
            continue;
        };
        tokio::time::sleep_until(*due).await;
        let now = Instant::now();
        while let Some((_, datagram)) = waiting.pop_front_if(|(due, _)| *due <= now) {
            // A datagram to a closed port is dropped, as on a real network.
            let _ = socket.send_to(&datagram, to).await;
        }
        while let Ok(more) = in_flight.try_recv() {
            waiting.push_back(more);
        }
    }
}
