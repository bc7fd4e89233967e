//! Where `causeway setup` puts a node's files, and how the CLI finds that node if another user runs it.

use node_api::node_file::NodeFile;
use node_config::DataConfig;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of the packaged service. Every user can read it.
const SERVICE_CONFIG: &str = "/etc/causeway/node.toml";

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// An XDG base directory of this user.
pub(crate) fn user_folder(name: &str, in_home: &str) -> Option<PathBuf> {
    variable(name).or_else(|| Some(variable("HOME")?.join(in_home)))
}

/// The default configuration file: `CAUSEWAY_CONFIG`, else the packaged one for root, else one in the user's
/// configuration folder. `None` if the user has no home.
pub fn config_file() -> Option<PathBuf> {
    variable("CAUSEWAY_CONFIG").or_else(|| match nix::unistd::geteuid().is_root() {
        true => Some(PathBuf::from(SERVICE_CONFIG)),
        false => Some(user_folder("XDG_CONFIG_HOME", ".config")?.join("causeway/node.toml")),
    })
}

/// The file of this user's saved contexts. `None` if the user has no home.
pub(crate) fn contexts_file() -> Option<PathBuf> {
    Some(user_folder("XDG_CONFIG_HOME", ".config")?.join("causeway/contexts.toml"))
}

/// The default data folder of a new node. `None` if the user has no home.
pub fn data_dir() -> Option<PathBuf> {
    match nix::unistd::geteuid().is_root() {
        true => Some(DataConfig::default().dir),
        false => Some(user_folder("XDG_DATA_HOME", ".local/share")?.join("causeway")),
    }
}

/// This user's running nodes or, if there are none, the node of the default configuration file.
pub(crate) fn running_nodes() -> Vec<NodeFile> {
    let own = NodeFile::running();
    if own.is_empty() { configured_node().into_iter().collect() } else { own }
}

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
    let config = node_config::internal::load(Some(&file), &[]).ok()?.config;
    NodeFile::read(&config.node_file()).err().filter(|error| error.kind() == std::io::ErrorKind::PermissionDenied)?;
    let mut address: SocketAddr = config.http.listen.parse().ok()?;
    if address.ip().is_unspecified() {
        address.set_ip(IpAddr::V4(Ipv4Addr::LOCALHOST));
    }
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
    Some(format!("{}://{address}", if config.http.tls() { "https" } else { "http" }))
}

fn configured_node() -> Option<NodeFile> {
    if is_confined() {
        return None;
    }
    let path = node_config::internal::load(Some(&config_file()?), &[]).ok()?.config.node_file();
    let node = NodeFile::read(&path).ok().filter(NodeFile::is_alive)?;
    // Otherwise the node's user could make root send it the key of another node.
    let owner = |path| std::fs::metadata(path).ok().map(|metadata| metadata.uid());
    (owner(&path)? == owner(&node.api_key_file)?).then_some(node)
}
