//! The settings that tighten a run's sandbox: the system call filter, and the closing of private addresses.

use crate::warning::Warning;
use http::Uri;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

const PROXY_VARIABLES: [&str; 4] = ["https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY"];

/// How far runs are restricted beyond their namespaces. The default restricts nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SandboxOptions {
    /// Whether the system calls of runs are filtered.
    pub filter_syscalls: bool,
    /// Whether the `outbound` network rejects private addresses.
    pub close_private_addresses: bool,
    /// What stays reachable nevertheless, unless it is an address of this machine.
    pub private_exceptions: Vec<Destination>,
}

impl SandboxOptions {
    /// The advice for a machine that does not filter system calls.
    pub fn filter_advice(&self) -> Option<Warning> {
        (!self.filter_syscalls).then(|| {
            Warning::new(
                "the system calls of runs are not filtered",
                "set filter_syscalls = true in [adapters.local] (or a plugin's config); restart the node, then its workers",
            )
        })
    }

    /// Why a pool that sets no `network` refuses runs, if it does. Its default, `host`, can close nothing.
    pub fn refusal_without_network(&self, pool: &str) -> Option<Warning> {
        self.close_private_addresses.then(|| {
            Warning::new(
                format!("pool {pool} refuses runs: close_private_addresses is set, but the pool sets no `network`"),
                "set the pool's network = \"outbound\"; or exempt the pool with \"host\"",
            )
        })
    }
}

/// Something that runs may connect to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Destination {
    /// Every port of these addresses.
    Range(Ipv4Net),
    /// One machine or service.
    Host {
        /// A host name or an IPv4 address.
        name: String,
        /// `None` means every port.
        port: Option<u16>,
    },
}

impl Destination {
    /// The server that a URL names, without any credentials. As in proxy variables, the scheme may be missing.
    pub fn of_url(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };

        format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(default_port)).parse().ok()
    }

    /// The proxies that this process's environment names.
    pub fn own_proxies() -> impl Iterator<Item = Self> {
        PROXY_VARIABLES.into_iter().filter_map(|name| Self::of_url(&std::env::var(name).ok()?))
    }
}

/// A text that is no [`Destination`].
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not HOST, HOST:PORT or an IPv4 range, as in \"git.example.org:443\" or \"10.1.2.0/24\"")]
pub struct InvalidDestination {
    text: String,
}

impl FromStr for Destination {
    type Err = InvalidDestination;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(range) = text.parse::<Ipv4Net>() {
            return Ok(Self::Range(range.trunc()));
        }

        let invalid = || InvalidDestination { text: text.to_owned() };
        let (name, port) = match text.split_once(':') {
            Some((name, port)) => (name, Some(port.parse().ok().filter(|port| *port != 0).ok_or_else(invalid)?)),
            None => (text, None),
        };

        if name.parse::<Ipv4Addr>().is_err() && !is_host_name(name) {
            return Err(invalid());
        }
        Ok(Self::Host { name: name.to_owned(), port })
    }
}

/// The resolver would read a name without letters, such as `10.1`, as an address.
fn is_host_name(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range(range) => write!(f, "{range}"),
            Self::Host { name, port: None } => write!(f, "{name}"),
            Self::Host { name, port: Some(port) } => write!(f, "{name}:{port}"),
        }
    }
}

impl TryFrom<String> for Destination {
    type Error = InvalidDestination;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::Destination;

    #[test]
    fn a_destination_is_a_host_or_an_ipv4_range() {
        for text in ["10.1.2.0/24", "10.1.2.3", "10.1.2.3:9000", "git.example.org", "git:22"] {
            assert_eq!(text.parse::<Destination>().unwrap().to_string(), text);
        }

        for text in ["", "10.1", "10.1.2.0/33", "git:0", "git:65536", "fd00::1", "https://git", "*.org", "a; accept"] {
            let error = text.parse::<Destination>().unwrap_err().to_string();
            assert!(error.contains("is not HOST, HOST:PORT or an IPv4 range"), "{error}");
        }
    }

    #[test]
    fn a_url_gives_only_its_host_and_port() {
        for (url, expected) in [
            ("https://mirror.example/pypi/simple", Some("mirror.example:443")),
            ("http://user:word@10.0.0.9:3128", Some("10.0.0.9:3128")),
            ("proxy.example:3128", Some("proxy.example:3128")),
            ("http://[fd00::1]", None),
            ("", None),
        ] {
            assert_eq!(Destination::of_url(url).map(String::from).as_deref(), expected, "{url}");
        }
    }
}
