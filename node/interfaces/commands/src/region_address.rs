//! The address that an operator gives `causeway setup`, and the multiaddresses that follow from it.

use crate::CliError;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

/// Where other regions reach this machine.
#[derive(Debug, PartialEq, Eq)]
pub enum Host {
    Ip(IpAddr),
    Name(String),
}

/// The value of `--address`: `HOST` or `HOST:PORT`.
pub struct Address {
    pub host: Host,
    pub port: Option<u16>,
}

impl Address {
    pub fn parse(text: &str) -> Result<Self, CliError> {
        // An IPv6 address has colons of its own, so it needs brackets before a port.
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port)),
            _ => (text, None),
        };
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);

        let invalid = |_| CliError::usage(format!("{text:?}: expected HOST, or HOST:PORT with a port from 1 to 65535"));
        let port = port.map(str::parse::<NonZeroU16>).transpose().map_err(invalid)?;
        Ok(Self { host: Host::parse(host)?, port: port.map(NonZeroU16::get) })
    }
}

impl Host {
    fn parse(text: &str) -> Result<Self, CliError> {
        let is_name = text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.' || b == b'-')
            && text.bytes().any(|b| b.is_ascii_alphabetic());
        match text.parse::<IpAddr>() {
            Ok(address) if !address.is_unspecified() => Ok(Self::Ip(address)),
            Err(_) if text == "localhost" => Ok(Self::Ip(Ipv4Addr::LOCALHOST.into())),
            Err(_) if is_name => Ok(Self::Name(text.to_owned())),
            _ => {
                Err(CliError::usage(format!("{text:?} is not an IP address or host name that other regions can dial")))
            }
        }
    }

    /// The address to listen on: loopback for a federation on one machine, and otherwise all interfaces.
    pub fn listen_address(&self) -> IpAddr {
        match self {
            Self::Ip(address) if address.is_loopback() => *address,
            Self::Ip(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    /// The QUIC and TCP multiaddresses of `port`.
    pub fn multiaddresses(&self, port: u16) -> Vec<String> {
        let host = match self {
            Self::Ip(IpAddr::V4(address)) => format!("/ip4/{address}"),
            Self::Ip(IpAddr::V6(address)) => format!("/ip6/{address}"),
            Self::Name(name) => format!("/dns4/{name}"),
        };
        vec![format!("{host}/udp/{port}/quic-v1"), format!("{host}/tcp/{port}")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_can_be_dialled_is_accepted() {
        let first = |text| Host::parse(text).map(|host| host.multiaddresses(7).remove(0)).ok();
        assert_eq!(first("203.0.113.7").as_deref(), Some("/ip4/203.0.113.7/udp/7/quic-v1"));
        assert_eq!(first("2001:db8::1").as_deref(), Some("/ip6/2001:db8::1/udp/7/quic-v1"));
        assert_eq!(first("node.example.org").as_deref(), Some("/dns4/node.example.org/udp/7/quic-v1"));
        for text in ["", "0.0.0.0", "203.0.113.777", "host:7481", "a\"b"] {
            assert_eq!(first(text), None, "{text}");
        }
    }

    #[test]
    fn an_address_may_have_a_port() {
        let first = |text| Address::parse(text).map(|it| it.host.multiaddresses(it.port.unwrap_or(7)).remove(1)).ok();
        for (text, expected) in [
            ("203.0.113.7:443", "/ip4/203.0.113.7/tcp/443"),
            ("node.example.org:443", "/dns4/node.example.org/tcp/443"),
            ("[2001:db8::1]:443", "/ip6/2001:db8::1/tcp/443"),
            ("[2001:db8::1]", "/ip6/2001:db8::1/tcp/7"),
            ("2001:db8::1:443", "/ip6/2001:db8::1:443/tcp/7"),
            ("::1", "/ip6/::1/tcp/7"),
        ] {
            assert_eq!(first(text).as_deref(), Some(expected));
        }
        for text in ["host:", "host:0", "host:65536", ":443", "0.0.0.0:443", "https://host", "https://host:443"] {
            assert_eq!(first(text), None, "{text}");
        }
    }
}
