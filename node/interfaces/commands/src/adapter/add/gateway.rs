//! Chooses the address of the runner gateway, in case the node has none.

use super::access::usage;
use crate::exit::CliError;
use node_api::additions::GatewayAddress;
use reqwest::Url;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

const DEFAULT_PORT: u16 = 7490;

/// This machine's address on the route to `platform`. Connecting a UDP socket sends nothing.
///
/// A platform whose API is on this machine still runs its jobs on others, so loopback gives way to the default route.
pub(super) fn local_address(platform: &Url) -> Option<IpAddr> {
    let route = |remote: SocketAddr| {
        let socket = UdpSocket::bind((any_address(remote.is_ipv6()), 0)).ok()?;
        socket.connect(remote).ok()?;
        Some(socket.local_addr().ok()?.ip()).filter(|address| !address.is_loopback())
    };
    let remotes = platform.socket_addrs(|| None).unwrap_or_default();
    remotes.into_iter().find_map(route).or_else(|| crate::machine::address().map(IpAddr::V4))
}

fn any_address(is_ipv6: bool) -> IpAddr {
    if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

fn as_host(address: IpAddr) -> String {
    if address.is_ipv6() { format!("[{address}]") } else { address.to_string() }
}

/// Splits `HOST`, `HOST:PORT` or an https URL.
fn parse_advertise(text: &str) -> Option<(String, Option<u16>)> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some((as_host(address), None));
    }
    // With a scheme that has no default port, 443 is kept.
    let url = Url::parse(&format!("gateway://{}", text.strip_prefix("https://").unwrap_or(text))).ok()?;
    let is_bare = matches!(url.path(), "" | "/") && url.username().is_empty() && url.port() != Some(0);
    Some((url.host_str().filter(|host| is_bare && !host.is_empty())?.to_ascii_lowercase(), url.port()))
}

/// Completes `--listen` and `--advertise` from each other and from the `local` address.
pub(super) fn address(
    listen: Option<SocketAddr>,
    advertise: Option<&str>,
    local: impl FnOnce() -> Option<IpAddr>,
) -> Result<GatewayAddress, CliError> {
    let (host, port) = match advertise {
        Some(text) => parse_advertise(text)
            .ok_or_else(|| CliError::usage(format!("--advertise {text}: expected HOST or HOST:PORT")))?,
        None => {
            let address = listen.map(|listen| listen.ip()).filter(|address| !address.is_unspecified()).or_else(local);
            let unknown =
                || usage("cannot find this machine's address", "pass the one that jobs reach with --advertise");
            (as_host(address.ok_or_else(unknown)?), None)
        }
    };
    let port = port.or(listen.map(|listen| listen.port())).unwrap_or(DEFAULT_PORT);
    let listen = listen.unwrap_or_else(|| {
        let address = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => address,
            Ok(address) => any_address(address.is_ipv6()),
            Err(_) if host == "localhost" => Ipv4Addr::LOCALHOST.into(),
            Err(_) => any_address(false),
        };
        SocketAddr::new(address, port)
    });
    Ok(GatewayAddress { listen: listen.to_string(), url: format!("https://{host}:{port}") })
}
