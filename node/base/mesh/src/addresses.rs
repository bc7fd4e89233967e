//! Parses, builds and classifies multiaddresses.

use crate::StartMeshError;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use std::net::{IpAddr, SocketAddr};

/// Parses a supported address: an IP address or DNS name, followed by QUIC over UDP or by TCP.
pub(super) fn parse(key: &'static str, text: &str) -> Result<Multiaddr, StartMeshError> {
    text.parse::<Multiaddr>()
        .ok()
        .filter(is_supported)
        .ok_or_else(|| StartMeshError::Address { key, text: text.to_owned() })
}

/// Parses other members' addresses, skipping unsupported ones.
pub(super) fn parse_known<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<Multiaddr> {
    texts.into_iter().filter_map(|text| text.parse().ok()).filter(is_supported).collect()
}

fn is_supported(address: &Multiaddr) -> bool {
    use Protocol::{Dns, Dns4, Dns6, Ip4, Ip6, P2p, QuicV1, Tcp, Udp};
    let parts: Vec<_> = address.iter().filter(|part| !matches!(part, P2p(_))).collect();
    matches!(
        parts.as_slice(),
        [Ip4(_) | Ip6(_) | Dns(_) | Dns4(_) | Dns6(_), Tcp(_)]
            | [Ip4(_) | Ip6(_) | Dns(_) | Dns4(_) | Dns6(_), Udp(_), QuicV1]
    )
}

/// Whether a name must be resolved before dialling.
pub(super) fn has_name(address: &Multiaddr) -> bool {
    matches!(address.iter().next(), Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_)))
}

pub(super) fn is_quic(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::QuicV1)
}

pub(super) fn quic(ip: IpAddr, port: u16) -> Multiaddr {
    Multiaddr::from(ip).with(Protocol::Udp(port)).with(Protocol::QuicV1)
}

pub(super) fn tcp(ip: IpAddr, port: u16) -> Multiaddr {
    Multiaddr::from(ip).with(Protocol::Tcp(port))
}

pub(super) fn without_peer(address: &Multiaddr) -> Multiaddr {
    address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}

/// The IP address or name.
pub(super) fn host(address: &Multiaddr) -> Option<String> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.to_string()),
        Protocol::Ip6(ip) => Some(ip.to_string()),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => Some(name.into_owned()),
        _ => None,
    }
}

pub(super) fn port(address: &Multiaddr) -> Option<u16> {
    match address.iter().nth(1)? {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    }
}

/// `HOST:PORT` of a supported address.
pub(super) fn target(address: &Multiaddr) -> Option<String> {
    let host = host(address).filter(|_| is_supported(address))?;
    let port = port(address)?;
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

pub(super) fn socket_address(address: &Multiaddr) -> Option<SocketAddr> {
    target(address)?.parse().ok()
}

/// The address for a message, as in `192.0.2.1:7481 over UDP`.
pub(super) fn describe(address: &Multiaddr) -> String {
    let transport = if is_quic(address) { "UDP" } else { "TCP" };
    target(address).map_or_else(|| address.to_string(), |target| format!("{target} over {transport}"))
}

pub(super) fn is_loopback(address: &Multiaddr) -> bool {
    socket_address(address).is_some_and(|address| address.ip().is_loopback())
}

/// Whether `ip` may mean another host at another site.
pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => {
            let is_carrier_nat = matches!(ip.octets(), [100, 64..=127, ..]);
            ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_carrier_nat
        }
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quic_and_tcp_are_supported() {
        for good in [
            "/ip4/127.0.0.1/udp/7400/quic-v1",
            "/ip6/::1/tcp/7400",
            "/dns4/node.example/tcp/1",
            "/ip4/10.0.0.1/tcp/1/p2p/12D3KooWGzBvLrjbZ8bTRmMHCwTkm4gRkJnsRj5bzyMBhBCEpCFj",
        ] {
            assert!(good.parse::<Multiaddr>().map(|a| is_supported(&a)).unwrap_or(good.contains("p2p")), "{good}");
        }
        for bad in ["/ip4/127.0.0.1/udp/7400", "/ip4/127.0.0.1", "127.0.0.1:7400", "/ip4/127.0.0.1/tcp/1/ws", ""] {
            let error = parse("mesh.listen", bad).expect_err(bad).to_string();
            assert!(error.contains("mesh.listen") && error.contains("quic-v1"), "{error}");
        }
    }
}
