//! Finds the node of this machine's configuration file.

use super::{SERVICE_CONFIG, config_file, variable};
use node_api::node_file::NodeFile;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// A folder of node files that was chosen explicitly must not be widened to the machine's service.
fn is_confined() -> bool {
    variable("CAUSEWAY_NODES_DIR").is_some() && variable("CAUSEWAY_CONFIG").is_none()
}

/// The URL of the machine's service, if its port is open and its data folder is closed to this user.
pub(crate) fn service_url() -> Option<String> {
    if is_confined() {
        return None;
    }
    let file = variable("CAUSEWAY_CONFIG").unwrap_or_else(|| SERVICE_CONFIG.into());
    let config = node_config::load(Some(&file), &[]).ok()?.config;
    NodeFile::read(&config.node_file()).err().filter(|error| error.kind() == std::io::ErrorKind::PermissionDenied)?;
    let mut address: SocketAddr = config.http.listen.parse().ok()?;
    if address.ip().is_unspecified() {
        address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
    Some(format!("{}://{address}", if config.http.tls() { "https" } else { "http" }))
}

pub(super) fn configured_node() -> Option<NodeFile> {
    if is_confined() {
        return None;
    }
    let path = node_config::load(Some(&config_file()?), &[]).ok()?.config.node_file();
    let node = NodeFile::read(&path).ok().filter(NodeFile::is_alive)?;
    // Otherwise the node's user could make root send it the key of another node.
    let owner = |path| std::fs::metadata(path).ok().map(|metadata| metadata.uid());
    (owner(&path)? == owner(&node.api_key_file)?).then_some(node)
}
