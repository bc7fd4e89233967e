//! Dials and tunes the mesh's TCP sockets, resolves names, and reads the kernel's statistics.

use crate::addresses;
use adapter_dial::{Connection, DialError, Dialler};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use socket2::{SockRef, TcpKeepalive};
use std::collections::{HashMap, HashSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

/// Maximum addresses tried per DNS name.
const RESOLVED_MAX: usize = 8;
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout if the dial can do without the answer, because the name has resolved before or the proxy resolves it.
const RESOLVE_TIMEOUT_SHORT: Duration = Duration::from_millis(1_500);
/// Unsent bytes above which a socket takes no more, where urgent frames must not wait behind them.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// A connection whose peer acknowledges nothing for this long has ended.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// What the transports share with the rest of the mesh.
pub(crate) struct Sockets {
    pub dialler: Dialler,
    /// The algorithm with which TCP sends, unless it is the kernel's default.
    pub congestion_control: OnceLock<String>,
    /// Takes the inbound connections that are not libp2p's.
    pub diverted: Option<mpsc::Sender<TcpStream>>,
    /// The addresses whose last control connection went through the proxy.
    proxied: Mutex<HashSet<Multiaddr>>,
    received_bytes: Mutex<HashMap<PeerId, Weak<AtomicU64>>>,
    /// The last answer for each name. The outage that cuts a connection often cuts the name server off too.
    resolved: Mutex<HashMap<String, Vec<IpAddr>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Sockets {
    pub fn new(diverted: Option<mpsc::Sender<TcpStream>>) -> Arc<Self> {
        Arc::new(Self {
            dialler: Dialler::from_environment().with_small_segments(),
            congestion_control: OnceLock::new(),
            diverted,
            proxied: Mutex::default(),
            received_bytes: Mutex::default(),
            resolved: Mutex::default(),
        })
    }

    /// Connects to `target`, which is `HOST:PORT`.
    pub async fn connect(&self, target: &str, within: Duration) -> Result<Connection, DialError> {
        let connection = self.dialler.connect(target, within).await?;
        self.tune(&connection.stream).map_err(|direct| DialError { direct, proxy: None })?;
        Ok(connection)
    }

    /// Sets the options of every socket. Either side may be the one that sends.
    pub fn tune(&self, socket: &TcpStream) -> io::Result<()> {
        let socket = SockRef::from(socket);
        if let Some(name) = self.congestion_control.get() {
            // The kernel may lack it or reserve it for root. Its default then applies, and `member test` reports that.
            let _ = socket.set_tcp_congestion(name.as_bytes());
        }

        // A tunnel may be idle for days. Probes keep it in a NAT's table, and end it 20 s after its peer has vanished.
        let probes = TcpKeepalive::new().with_time(Duration::from_secs(5)).with_interval(Duration::from_secs(3));
        socket.set_tcp_keepalive(&probes.with_retries(5))?;
        socket.set_tcp_nodelay(true)
    }

    pub fn note_proxied(&self, address: Multiaddr, is_proxied: bool) {
        let mut proxied = lock(&self.proxied);
        if is_proxied {
            proxied.insert(address);
        } else {
            proxied.remove(&address);
        }
    }

    pub fn is_proxied(&self, address: &Multiaddr) -> bool {
        lock(&self.proxied).contains(&addresses::without_peer(address))
    }

    /// The count of bytes that the control connections of `peer` have delivered.
    pub fn received_from(&self, peer: PeerId) -> Arc<AtomicU64> {
        let mut counters = lock(&self.received_bytes);
        if let Some(counter) = counters.get(&peer).and_then(Weak::upgrade) {
            return counter;
        }

        counters.retain(|_, counter| counter.strong_count() > 0);
        let counter = Arc::default();
        counters.insert(peer, Arc::downgrade(&counter));
        counter
    }

    /// Replaces DNS names with their current addresses, and skips those that do not resolve. A TCP address to which the
    /// proxy applies keeps its name, because the proxy's rules and name server may differ from this machine's.
    pub async fn resolve(&self, addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
        futures::future::join_all(addresses.into_iter().map(|address| self.resolve_one(address))).await.concat()
    }

    async fn resolve_one(&self, address: Multiaddr) -> Vec<Multiaddr> {
        let (name, is_wanted): (String, fn(&IpAddr) -> bool) = match address.iter().next() {
            Some(Protocol::Dns(name)) => (name.into_owned(), |_| true),
            Some(Protocol::Dns4(name)) => (name.into_owned(), IpAddr::is_ipv4),
            Some(Protocol::Dns6(name)) => (name.into_owned(), IpAddr::is_ipv6),
            _ => return vec![address],
        };
        let has_proxy = addresses::target(&address).is_some_and(|target| self.dialler.proxy_for(&target).is_some());
        if has_proxy && !addresses::is_quic(&address) {
            return vec![address];
        }

        let is_known = lock(&self.resolved).contains_key(&name);
        let timeout = if is_known || has_proxy { RESOLVE_TIMEOUT_SHORT } else { RESOLVE_TIMEOUT };
        let lookup = tokio::time::timeout(timeout, tokio::net::lookup_host((name.clone(), 0))).await;
        match lookup.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(found) => drop(lock(&self.resolved).insert(name.clone(), found.map(|found| found.ip()).collect())),
            Err(error) => tracing::debug!(%name, %error, "failed to resolve DNS name"),
        }

        let found = lock(&self.resolved).get(&name).cloned().unwrap_or_default();
        let wanted = found.into_iter().filter(is_wanted).take(RESOLVED_MAX);
        wanted.filter_map(|ip| address.replace(0, |_| Some(ip.into()))).collect()
    }
}

/// Keeps the kernel's queue short, so that what is written next is sent soon.
pub(crate) fn limit_unsent(socket: &TcpStream) {
    let _ = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Ends the connection if its data stays unacknowledged. Keepalive probes are sent only while there is no such data.
///
/// A peer that does not read looks the same, so this suits only connections that are always drained.
pub(crate) fn limit_unacknowledged(socket: &TcpStream) {
    let _ = SockRef::from(socket).set_tcp_user_timeout(Some(SILENCE_MAX));
}

/// Caps the rate at which the kernel sends, in bytes per second.
pub(crate) fn limit_rate(socket: &impl AsFd, cap: Option<f64>) {
    let _ = nix::sys::socket::setsockopt(socket, MaxPacingRate, &cap.map_or(u32::MAX, |cap| cap as u32));
}

/// The algorithm with which `socket` sends.
pub(crate) fn congestion_control_of(socket: &TcpStream) -> Option<String> {
    let name = SockRef::from(socket).tcp_congestion().ok()?;
    Some(String::from_utf8_lossy(&name).trim_end_matches('\0').to_owned())
}

/// The start of Linux's `struct tcp_info`, which every kernel fills. The `libc` crate's type is longer than that of
/// older kernels.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct TcpStatistics {
    _state_to_ato: [u32; 4],
    /// `tcpi_snd_mss`.
    pub segment_bytes: u32,
    _rcv_mss: u32,
    unacked: u32,
    sacked: u32,
    _lost_to_fackets: [u32; 3],
    last_data_sent_ms: u32,
    _last_ack_sent_to_rcv_ssthresh: [u32; 5],
    rtt_us: u32,
    _rttvar_to_rcv_space: [u32; 7],
    /// `tcpi_total_retrans`.
    pub retransmitted_segments: u32,
}

sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, TcpStatistics);
sockopt_impl!(MaxPacingRate, SetOnly, libc::SOL_SOCKET, libc::SO_MAX_PACING_RATE, u32);

impl TcpStatistics {
    pub fn of(socket: &impl AsFd) -> Option<Self> {
        nix::sys::socket::getsockopt(socket, TcpInfo).ok()
    }

    /// The smoothed round trip.
    pub fn rtt(&self) -> Duration {
        Duration::from_micros(self.rtt_us.into())
    }

    pub fn since_last_send(&self) -> Duration {
        Duration::from_millis(self.last_data_sent_ms.into())
    }

    pub fn segments_in_flight(&self) -> u32 {
        self.unacked.saturating_sub(self.sacked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::mem::offset_of;

    #[tokio::test]
    async fn names_become_addresses() {
        let named: Multiaddr = "/dns4/localhost/udp/9/quic-v1".parse().unwrap();
        assert!(addresses::has_name(&named));
        assert_eq!(Sockets::new(None).resolve(vec![named]).await, ["/ip4/127.0.0.1/udp/9/quic-v1".parse().unwrap()]);
    }

    #[tokio::test]
    async fn the_statistics_have_the_layout_of_the_kernel() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();

        let statistics = TcpStatistics::of(&socket).unwrap();
        assert_eq!(statistics.segment_bytes, SockRef::from(&socket).tcp_mss().unwrap());
        assert_eq!(offset_of!(TcpStatistics, sacked), offset_of!(libc::tcp_info, tcpi_sacked));
        assert_eq!(offset_of!(TcpStatistics, last_data_sent_ms), offset_of!(libc::tcp_info, tcpi_last_data_sent));
        assert_eq!(offset_of!(TcpStatistics, rtt_us), offset_of!(libc::tcp_info, tcpi_rtt));
        assert_eq!(offset_of!(TcpStatistics, retransmitted_segments), offset_of!(libc::tcp_info, tcpi_total_retrans));
    }
}
