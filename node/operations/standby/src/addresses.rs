//! The addresses of a region's two nodes, for each other and for their clients.

use node_config::Config;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::OnceLock;

/// What the node's clients must know to follow a takeover. The lists name this node first, and are empty without a standby.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The pair's generation; 0 if this data folder has never been part of one.
    pub generation: u64,
    /// The URLs of the HTTP API.
    pub urls: Vec<String>,
    /// `HOST:PORT` of the plugin listeners.
    pub plugin_listeners: Vec<String>,
    /// The URLs of the runner gateways.
    pub gateways: Vec<String>,
    /// The machines' names or IP addresses, as in a URL.
    pub hosts: Vec<String>,
}

impl Addresses {
    pub(crate) fn of(generation: u64, nodes: &[&NodeInfo]) -> Self {
        let list = |field: fn(&NodeInfo) -> &String| {
            let mut all: Vec<String> = nodes.iter().map(|node| field(node).clone()).collect();
            all.retain(|address| !address.is_empty());
            all.dedup();
            all
        };
        Self {
            generation,
            hosts: nodes.iter().map(|node| host_of(&node.address).to_owned()).collect(),
            urls: list(|node| &node.url),
            plugin_listeners: list(|node| &node.plugin_listener),
            gateways: list(|node| &node.gateway),
        }
    }
}

/// What a node reports about itself. An address is empty if it has no such listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeInfo {
    pub address: String,
    pub url: String,
    pub plugin_listener: String,
    pub gateway: String,
    pub version: String,
}

/// This node's configuration, and the ports that it has bound.
pub(crate) struct Local {
    pub config: Config,
    pub version: String,
    pub bound: OnceLock<SocketAddr>,
    pub http: std::sync::Mutex<Option<SocketAddr>>,
}

/// The host of `HOST:PORT`, with the brackets of an IPv6 address.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// An IP address as the host of a URL.
pub(crate) fn host_text(ip: std::net::IpAddr) -> String {
    host_of(&SocketAddr::new(ip.to_canonical(), 0).to_string()).to_owned()
}

impl Local {
    pub fn new(config: &Config, version: String) -> Self {
        Self { config: config.clone(), version, bound: OnceLock::new(), http: None.into() }
    }

    /// `host` stands for this machine in listeners on all interfaces, unless `standby.advertise` names it.
    pub fn info(&self, host: &str) -> NodeInfo {
        let config = &self.config;
        let section = &config.standby;
        let host = if section.advertise.is_empty() { host } else { host_of(&section.advertise) };
        let reachable = |bound: Option<SocketAddr>, listen: &str| match bound.or_else(|| listen.parse().ok()) {
            Some(address) if address.ip().is_unspecified() => format!("{host}:{}", address.port()),
            Some(address) => address.to_string(),
            None => String::new(),
        };
        let url = |has_tls: bool, address: String| match (address.is_empty(), has_tls) {
            (true, _) => address,
            (false, true) => format!("https://{address}"),
            (false, false) => format!("http://{address}"),
        };
        let or = |set: &str, derived: String| if set.is_empty() { derived } else { set.to_owned() };
        let (remote, gateway) = (&config.adapters.remote, &config.adapters.desk);
        let http = reachable(*adapter_contract::sync::lock(&self.http), &config.http.listen);
        let gateway_has_tls = !gateway.tls_cert.as_os_str().is_empty();
        NodeInfo {
            address: or(&section.advertise, reachable(self.bound.get().copied(), &section.listen)),
            url: or(section.url.trim_end_matches('/'), url(config.http.tls(), http)),
            plugin_listener: or(&remote.advertise, reachable(None, &remote.listen)),
            gateway: or(&gateway.advertise, url(gateway_has_tls, reachable(None, &gateway.listen))),
            version: self.version.clone(),
        }
    }
}
