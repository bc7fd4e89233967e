//! The address and scheme of a request's client, which trusted proxies report in `X-Forwarded-For` and `X-Forwarded-Proto`.

use crate::guard::Guard;
use crate::state::AppState;
use axum::extract::{ConnectInfo, Request};
use axum::http::{Extensions, HeaderMap};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

/// Entries of `X-Forwarded-For` that are read, from the right.
const HOPS_MAX: usize = 32;

/// The client's address, or `None` for a request that did not come over a socket.
pub fn client_address(state: &AppState, request: &Request) -> Option<IpAddr> {
    let trusted = state.extension::<Guard>().map(Guard::trusted_proxies).unwrap_or_default();
    address_of(trusted, request.extensions(), request.headers())
}

/// Whether the client uses TLS, which may end at a trusted proxy.
pub fn client_uses_tls(state: &AppState, extensions: &Extensions, headers: &HeaderMap) -> bool {
    let trusted = state.extension::<Guard>().map(Guard::trusted_proxies).unwrap_or_default();
    state.limits().tls() || is_forwarded_https(trusted, extensions, headers)
}

/// In a chain of proxies, the first entry is the client's. A client that forges it changes only its own cookies and links.
fn is_forwarded_https(trusted: &[IpNet], extensions: &Extensions, headers: &HeaderMap) -> bool {
    let peer = extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.ip().to_canonical());
    let first = headers.get("x-forwarded-proto").and_then(|line| line.as_bytes().split(|byte| *byte == b',').next());
    peer.is_some_and(|peer| trusted.iter().any(|network| network.contains(&peer)))
        && first.is_some_and(|scheme| scheme.trim_ascii().eq_ignore_ascii_case(b"https"))
}

/// The right-most address that is not a trusted proxy. The client can forge everything to the left of it, so an entry
/// that cannot be parsed ends the search at the proxy that wrote it.
pub(crate) fn address_of(trusted: &[IpNet], extensions: &Extensions, headers: &HeaderMap) -> Option<IpAddr> {
    let is_trusted = |address: &IpAddr| trusted.iter().any(|network| network.contains(address));
    let mut client = extensions.get::<ConnectInfo<SocketAddr>>()?.ip().to_canonical();
    if is_trusted(&client) {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        for hop in entries.take(HOPS_MAX).map_while(parse) {
            client = hop;
            if !is_trusted(&client) {
                break;
            }
        }
    }
    Some(client)
}

/// Parses an address with optional brackets and port.
fn parse(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry.trim_ascii()).ok()?;
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip()));
    address.ok().map(|address| address.to_canonical())
}

fn truncate(address: IpAddr, v4_bits: u8, v6_bits: u8) -> IpNet {
    IpNet::new_assert(address, if address.is_ipv4() { v4_bits } else { v6_bits }).trunc()
}

/// What counts as one client: an IPv4 address, or an IPv6 /64, in which a host can choose any address.
pub(crate) fn host(address: IpAddr) -> IpNet {
    truncate(address, 32, 64)
}

/// The address range that one subscriber can cheaply obtain: an IPv4 address or an IPv6 /48.
pub(crate) fn site(address: IpAddr) -> IpNet {
    truncate(address, 32, 48)
}

/// The network around an address: an IPv4 /24 or an IPv6 /48.
pub(crate) fn network(address: IpAddr) -> IpNet {
    truncate(address, 24, 48)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn client(peer: &str, lines: &[&[u8]]) -> String {
        let mut request = Request::new(());
        request.extensions_mut().insert(ConnectInfo(SocketAddr::new(peer.parse().unwrap(), 1)));
        for line in lines {
            request.headers_mut().append("x-forwarded-for", HeaderValue::from_bytes(line).unwrap());
        }
        address_of(&["10.0.0.0/8".parse().unwrap()], request.extensions(), request.headers()).unwrap().to_string()
    }

    #[test]
    fn only_a_trusted_peer_can_name_the_client() {
        assert_eq!(client("192.0.2.1", &[b"198.51.100.1"]), "192.0.2.1");
        assert_eq!(client("::ffff:10.0.0.1", &[b"198.51.100.1"]), "198.51.100.1");
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
    }

    #[test]
    fn only_a_trusted_peer_can_name_the_scheme() {
        for (peer, scheme, expected) in [
            ("10.0.0.1", "https", true),
            ("::ffff:10.0.0.1", "HTTPS , http", true),
            ("10.0.0.1", "http, https", false),
            ("10.0.0.1", "", false),
            ("192.0.2.1", "https", false),
        ] {
            let mut request = Request::new(());
            request.extensions_mut().insert(ConnectInfo(SocketAddr::new(peer.parse().unwrap(), 1)));
            request.headers_mut().insert("x-forwarded-proto", HeaderValue::from_static(scheme));
            let found = is_forwarded_https(&["10.0.0.0/8".parse().unwrap()], request.extensions(), request.headers());
            assert_eq!(found, expected, "{peer} {scheme}");
        }
    }

    #[test]
    fn the_client_is_the_right_most_untrusted_address() {
        let cases: &[(&[&[u8]], &str)] = &[
            (&[b"203.0.113.9, 192.0.2.1,10.0.0.2"], "192.0.2.1"),
            (&[b"203.0.113.9", b"192.0.2.1", b"10.0.0.2"], "192.0.2.1"),
            (&[b"10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            (&[b"192.0.2.1:4711"], "192.0.2.1"),
            (&[b"[2001:db8::1]:4711"], "2001:db8::1"),
            (&[b"[2001:db8::1]"], "2001:db8::1"),
            (&[b"2001:db8::1, ::ffff:10.0.0.2"], "2001:db8::1"),
            (&[b"\xff\"junk, 192.0.2.1"], "192.0.2.1"),
            (&[b"203.0.113.9, unknown, 10.0.0.2"], "10.0.0.2"),
            (&[b"203.0.113.9,"], "10.0.0.1"),
        ];
        for (lines, expected) in cases {
            assert_eq!(client("10.0.0.1", lines), *expected, "{lines:?}");
        }
    }
}
