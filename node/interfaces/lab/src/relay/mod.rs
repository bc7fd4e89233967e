//! A userspace relay that adds wide-area latency between nodes on one machine.
//!
//! Each [`Route`] listens on the same port number for UDP and TCP (QUIC and TCP+Noise) and forwards to a target,
//! delayed by half the round-trip time in each direction. `mesh.dial_map` points a node at the relay. The relay is
//! protocol-agnostic, leaves the bytes unchanged and does not model bandwidth. Its precision is that of the tokio
//! timer, about 1 ms.

mod line;
mod tcp;
mod udp;

pub use line::LineSettings;

use line::Line;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Attempts to find a port that is free for UDP and for TCP.
const PORT_ATTEMPTS: usize = 64;

/// A listening address and the target that it forwards to.
#[derive(Clone, Debug)]
pub struct Route {
    /// Listening address. Port 0 picks a port that is free for both UDP and TCP.
    pub listen: SocketAddr,
    /// Address to forward to.
    pub target: SocketAddr,
    /// Latency and loss on this route.
    pub line: LineSettings,
}

/// Why a relay could not start.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// Binding a port failed.
    #[error("the relay cannot listen on {listen}")]
    Listen {
        /// The requested address.
        listen: SocketAddr,
        /// The OS error.
        #[source]
        source: std::io::Error,
    },
}

/// A running relay. Dropping it stops it.
#[derive(Debug)]
pub struct Relay {
    routes: Vec<(SocketAddr, Arc<Line>)>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Relay {
    /// Starts relaying on all routes, or on none if any port cannot be bound.
    pub async fn start(routes: &[Route]) -> Result<Self, RelayError> {
        let mut relay = Self { routes: Vec::new(), stop: CancellationToken::new(), tasks: TaskTracker::new() };
        for route in routes {
            let (datagrams, connections, address) =
                bind(route.listen).await.map_err(|source| RelayError::Listen { listen: route.listen, source })?;
            let line = Arc::new(Line::new(route.line));
            relay.routes.push((address, Arc::clone(&line)));
            let stop = relay.stop.clone();
            relay.tasks.spawn(udp::relay(datagrams, route.target, Arc::clone(&line), stop.clone()));
            relay.tasks.spawn(tcp::relay(connections, route.target, line, stop));
        }
        Ok(relay)
    }

    /// The listening address of each route, in the order given to `start`.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.routes.iter().map(|(address, _)| *address).collect()
    }

    /// Changes a route's latency and loss. Packets in flight keep their delivery time.
    pub fn set_line(&self, route: usize, settings: LineSettings) {
        if let Some((_, line)) = self.routes.get(route) {
            line.set(settings);
        }
    }

    /// Cuts or restores a route. Cutting drops all datagrams and closes connections.
    pub fn set_cut(&self, route: usize, cut: bool) {
        if let Some((_, line)) = self.routes.get(route) {
            line.set_cut(cut);
        }
    }

    /// Stops and waits until all sockets are closed.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn bind(listen: SocketAddr) -> std::io::Result<(UdpSocket, TcpListener, SocketAddr)> {
    let mut attempts = if listen.port() == 0 { PORT_ATTEMPTS } else { 1 };
    loop {
        attempts -= 1;
        let datagrams = udp::bind(listen)?;
        let address = datagrams.local_addr()?;
        match TcpListener::bind(address).await {
            Ok(connections) => return Ok((datagrams, connections, address)),
            Err(error) if attempts == 0 => return Err(error),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    const ANYWHERE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);
    const RTT: Duration = Duration::from_millis(40);

    async fn echo() -> SocketAddr {
        let (datagrams, connections, address) = bind(ANYWHERE).await.expect("a port");
        tokio::spawn(async move {
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = datagrams.recv_from(&mut buffer).await {
                let _ = datagrams.send_to(&buffer[..length], from).await;
            }
        });
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = connections.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    let _ = tokio::io::copy(&mut read, &mut write).await;
                });
            }
        });
        address
    }

    async fn relay(line: LineSettings) -> (Relay, SocketAddr) {
        let relay = Relay::start(&[Route { listen: ANYWHERE, target: echo().await, line }]).await.expect("it starts");
        let address = relay.addresses()[0];
        (relay, address)
    }

    /// How much longer than the line's delay a round trip may take on an idle machine.
    const OVERHEAD: Duration = Duration::from_millis(200);

    /// Allows for being early by the timer's resolution.
    fn at_least(measured: Duration, expected: Duration) -> bool {
        measured + Duration::from_millis(1) >= expected
    }

    #[tokio::test]
    async fn datagrams_are_delayed_by_the_round_trip() {
        let (relay, at) = relay(LineSettings { rtt: RTT, ..LineSettings::default() }).await;
        let socket = UdpSocket::bind(ANYWHERE).await.expect("a port");
        socket.connect(at).await.expect("an address");
        let mut trips = Vec::new();
        for n in 0..10u8 {
            let sent = Instant::now();
            socket.send(&[n]).await.expect("sent");
            let mut buffer = [0; 16];
            let length = socket.recv(&mut buffer).await.expect("back");
            assert_eq!(&buffer[..length], [n]);
            trips.push(sent.elapsed());
        }
        trips.sort();
        assert!(at_least(trips[0], RTT), "{trips:?}");
        timing::record("lab relay: slowest of ten round trips of a datagram", trips[9], RTT + OVERHEAD);

        relay.set_cut(0, true);
        socket.send(b"lost").await.expect("sent");
        let mut buffer = [0; 16];
        assert!(tokio::time::timeout(RTT * 3, socket.recv(&mut buffer)).await.is_err(), "the line is cut");
        relay.set_cut(0, false);
        socket.send(b"mended").await.expect("sent");
        assert_eq!(socket.recv(&mut buffer).await.expect("back"), 6);
        relay.stop().await;
    }

    #[tokio::test]
    async fn connections_are_delayed_and_keep_every_byte() {
        let (relay, at) = relay(LineSettings { rtt: RTT, ..LineSettings::default() }).await;
        let began = Instant::now();
        let mut stream = tokio::net::TcpStream::connect(at).await.expect("connects");
        stream.write_all(b"x").await.expect("sent");
        let mut byte = [0];
        stream.read_exact(&mut byte).await.expect("back");
        let took = began.elapsed();
        assert!(at_least(took, RTT * 2), "the handshake takes a round trip as well: {took:?}");
        timing::record("lab relay: a connection's handshake and first round trip", took, RTT * 2 + OVERHEAD);

        let content: Vec<u8> = (0..3u32 << 20).map(|n| (n % 253) as u8).collect();
        let (mut read, mut write) = stream.into_split();
        let sent = content.clone();
        let writer = tokio::spawn(async move {
            write.write_all(&sent).await.expect("sent");
            write.shutdown().await.expect("sent");
        });
        let mut back = Vec::new();
        read.read_to_end(&mut back).await.expect("back");
        writer.await.expect("no panic");
        assert!(back == content);
        relay.set_cut(0, true);
        let mut refused = tokio::net::TcpStream::connect(at).await.expect("accepted, then closed");
        assert!(matches!(refused.read(&mut byte).await, Ok(0) | Err(_)));
    }

    #[tokio::test]
    async fn dropped_datagrams_are_not_delivered() {
        let (_relay, at) = relay(LineSettings { loss_permille: 1_000, ..LineSettings::default() }).await;
        let socket = UdpSocket::bind(ANYWHERE).await.expect("a port");
        socket.send_to(b"gone", at).await.expect("sent");
        let mut buffer = [0; 16];
        assert!(tokio::time::timeout(RTT, socket.recv(&mut buffer)).await.is_err());
    }
}
