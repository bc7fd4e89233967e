//! Races the direct path against the environment's proxy, as Happy Eyeballs (RFC 8305) races address families.

use crate::proxy::{InvalidProxy, Proxy, ProxyError};
use futures::StreamExt as _;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use hyper_util::client::proxy::matcher::Matcher;
use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout_at};

/// The variables that name the proxy. The first that is set counts.
pub const PROXY_VARIABLES: [&str; 3] = ["CAUSEWAY_PROXY", "https_proxy", "HTTPS_PROXY"];
/// The variables that list the hosts for which no proxy is used. The first that is set counts, as in Go and reqwest.
pub const EXCEPTION_VARIABLES: [&str; 2] = ["NO_PROXY", "no_proxy"];
/// How long the direct path is tried alone, and the delay between the addresses of one name.
const HEAD_START: Duration = Duration::from_millis(300);
/// The most addresses that are tried for one name.
const ADDRESSES_MAX: usize = 8;
/// Segments of this size fit an MTU of 1,280 bytes, which is the minimum of IPv6 and that of common VPNs.
#[cfg(target_os = "linux")]
const SMALL_SEGMENT_BYTES: u32 = 1_220;

/// Opens TCP connections directly, or through the proxy if the direct path does not connect.
#[derive(Default)]
pub struct Dialler {
    proxy: Option<Result<Proxy, InvalidProxy>>,
    /// Applies `NO_PROXY`, by the rules of curl.
    exceptions: Option<Matcher>,
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only nodes set it, and they run on Linux"))]
    has_small_segments: bool,
    /// The targets that were last reached through the proxy. Their direct path gets no head start.
    proxied: Mutex<HashSet<String>>,
}

/// An established connection.
#[derive(Debug)]
pub struct Connection {
    /// The socket, with `TCP_NODELAY` set.
    pub stream: TcpStream,
    /// Whether it is a tunnel through the proxy.
    pub is_proxied: bool,
}

/// Neither path connected.
#[derive(Debug, thiserror::Error)]
#[error("{}{}", describe(direct), proxy.as_ref().map(|error| format!("; {error}")).unwrap_or_default())]
pub struct DialError {
    /// The failure of the direct path.
    pub direct: io::Error,
    /// The failure of the proxy, if one applies to the target.
    pub proxy: Option<ProxyError>,
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => "no response (a firewall may drop the packets)".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused (nothing listens on the port)".to_owned(),
        _ => error.to_string(),
    }
}

impl From<DialError> for io::Error {
    fn from(error: DialError) -> Self {
        Self::new(error.direct.kind(), error)
    }
}

impl Dialler {
    /// Uses the proxy of [`PROXY_VARIABLES`], except for loopback and the hosts in `NO_PROXY`.
    pub fn from_environment() -> Self {
        Self::from_variables(&|name| std::env::var(name).ok())
    }

    /// Like [`Self::from_environment`], with `read` in place of the environment.
    ///
    /// A value that names no HTTP proxy may be meant for other programs. It is reported only if a direct dial fails.
    pub fn from_variables(read: &dyn Fn(&str) -> Option<String>) -> Self {
        let read = |name: &str| read(name).filter(|text| !text.trim().is_empty());
        let proxy = PROXY_VARIABLES.into_iter().find_map(|variable| {
            let text = read(variable)?;
            // As in curl, the scheme may be left out.
            let url = if text.contains("://") { text } else { format!("http://{}", text.trim()) };
            Some(Proxy::parse(variable, &url))
        });

        // Only the matcher's decision is used, so its proxy is a placeholder.
        let exceptions = EXCEPTION_VARIABLES.into_iter().find_map(read);
        // The matcher applies `*` only to names, but curl applies it to IP addresses too.
        let exceptions =
            exceptions.map(|hosts| if hosts.trim() == "*" { "*,0.0.0.0/0,::/0".to_owned() } else { hosts });
        let exceptions = exceptions.map(|hosts| Matcher::builder().all("http://proxy").no(hosts).build_lossy());

        Self { proxy, exceptions, ..Self::default() }
    }

    /// Limits both directions to segments that pass any tunnel, also one that drops larger packets in silence.
    #[must_use]
    pub fn with_small_segments(self) -> Self {
        Self { has_small_segments: true, ..self }
    }

    /// The proxy, if a valid one is set.
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()?.as_ref().ok()
    }

    /// The proxy that applies to `target`, which is `HOST:PORT`.
    pub fn proxy_for(&self, target: &str) -> Option<Result<&Proxy, InvalidProxy>> {
        let proxy = self.proxy.as_ref()?;
        let uri: http::Uri = format!("https://{target}").parse().ok()?;

        let host = uri.host()?.trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let is_exception = self.exceptions.as_ref().is_some_and(|matcher| matcher.intercept(&uri).is_none());

        (!is_local && !is_exception).then(|| proxy.as_ref().map_err(Clone::clone))
    }

    /// Connects to `target`, which is `HOST:PORT`. An attempt on either path fails after `within`.
    pub async fn connect(&self, target: &str, within: Duration) -> Result<Connection, DialError> {
        let mut direct = pin!(self.connect_directly(target, within));
        let Some(proxy) = self.proxy_for(target) else {
            let stream = direct.await.map_err(|direct| DialError { direct, proxy: None })?;
            return Ok(Connection { stream, is_proxied: false });
        };

        let head_start = if self.proxied().contains(target) { Duration::ZERO } else { HEAD_START };
        let tunnel = pin!(self.connect_through(proxy, target, within));
        let outcome = match timeout_at(Instant::now() + head_start, &mut direct).await {
            Ok(Ok(stream)) => Ok(Connection { stream, is_proxied: false }),
            Ok(Err(direct)) => after_direct(direct, tunnel.await),
            Err(_) => match select(direct, tunnel).await {
                Either::Left((Ok(stream), _)) => Ok(Connection { stream, is_proxied: false }),
                Either::Left((Err(direct), tunnel)) => after_direct(direct, tunnel.await),
                Either::Right((Ok(stream), _)) => Ok(Connection { stream, is_proxied: true }),
                Either::Right((Err(proxy), direct)) => match direct.await {
                    Ok(stream) => Ok(Connection { stream, is_proxied: false }),
                    Err(direct) => Err(DialError { direct, proxy: Some(proxy) }),
                },
            },
        };

        match &outcome {
            Ok(Connection { is_proxied: true, .. }) => self.proxied().insert(target.to_owned()),
            _ => self.proxied().remove(target),
        };
        outcome
    }

    fn proxied(&self) -> MutexGuard<'_, HashSet<String>> {
        self.proxied.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect_through(
        &self,
        proxy: Result<&Proxy, InvalidProxy>,
        target: &str,
        within: Duration,
    ) -> Result<TcpStream, ProxyError> {
        let proxy = proxy?;
        let deadline = Instant::now() + within;

        let stream = self.connect_directly(proxy.address(), within).await.map_err(|cause| proxy.unreachable(cause))?;
        let silent = || io::Error::new(io::ErrorKind::TimedOut, format!("it did not connect to {target} in time"));
        timeout_at(deadline, proxy.tunnel(stream, target)).await.map_err(|_| proxy.unreachable(silent()))?
    }

    /// Resolves `target` again, and returns the first of its addresses that connects.
    async fn connect_directly(&self, target: &str, within: Duration) -> io::Result<TcpStream> {
        let attempts = async {
            let addresses = tokio::net::lookup_host(target).await?.take(ADDRESSES_MAX);
            let mut waiting = addresses.peekable();
            let mut attempts = FuturesUnordered::new();
            let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");

            loop {
                attempts.extend(waiting.next().map(|address| self.connect_to(address)));
                tokio::select! {
                    attempt = attempts.next() => match attempt {
                        Some(Ok(stream)) => return Ok(stream),
                        Some(Err(error)) => failure = error,
                        None => return Err(failure),
                    },
                    () = sleep(HEAD_START), if waiting.peek().is_some() => {}
                }
            }
        };
        tokio::time::timeout(within, attempts).await?
    }

    async fn connect_to(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        #[cfg(target_os = "linux")]
        if self.has_small_segments && !address.ip().is_loopback() {
            // The SYN announces the size, so it limits the other side too.
            socket2::SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES)?;
        }

        let stream = socket.connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

/// The outcome of a dial whose direct path has failed.
fn after_direct(direct: io::Error, tunnel: Result<TcpStream, ProxyError>) -> Result<Connection, DialError> {
    match tunnel {
        Ok(stream) => Ok(Connection { stream, is_proxied: true }),
        Err(proxy) => Err(DialError { direct, proxy: Some(proxy) }),
    }
}
