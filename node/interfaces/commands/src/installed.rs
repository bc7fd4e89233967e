//! Where `causeway setup` puts a node's files, and how the CLI finds that node if another user runs it.

#[cfg(target_os = "linux")]
mod proxy;
#[cfg(target_os = "linux")]
mod service;

#[cfg(target_os = "linux")]
pub use proxy::ProxyEnvironment;
#[cfg(target_os = "linux")]
pub(crate) use service::service_url;

use adapter_contract::platform::is_root;
use node_api::node_file::NodeFile;
#[cfg(target_os = "linux")]
use service::configured_node;
use std::path::PathBuf;

/// The configuration of the packaged service. Every user can read it.
const SERVICE_CONFIG: &str = "/etc/causeway/node.toml";

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// An XDG base directory of this user. On Windows, the home folder is the user's profile.
pub(crate) fn user_folder(name: &str, in_home: &str) -> Option<PathBuf> {
    let home = || variable(if cfg!(windows) { "USERPROFILE" } else { "HOME" });
    variable(name).or_else(|| Some(home()?.join(in_home)))
}

/// The default configuration file: `CAUSEWAY_CONFIG`, else the packaged one for root, else one in the user's
/// configuration folder. `None` if the user has no home.
pub fn config_file() -> Option<PathBuf> {
    variable("CAUSEWAY_CONFIG").or_else(|| match is_root() {
        true => Some(PathBuf::from(SERVICE_CONFIG)),
        false => Some(user_folder("XDG_CONFIG_HOME", ".config")?.join("causeway/node.toml")),
    })
}

/// The file of this user's saved contexts. `None` if the user has no home.
pub(crate) fn contexts_file() -> Option<PathBuf> {
    Some(user_folder("XDG_CONFIG_HOME", ".config")?.join("causeway/contexts.toml"))
}

/// The default data folder of a new node. `None` if the user has no home.
#[cfg(target_os = "linux")]
pub fn data_dir() -> Option<PathBuf> {
    match is_root() {
        true => Some(node_config::DataConfig::default().dir),
        false => Some(user_folder("XDG_DATA_HOME", ".local/share")?.join("causeway")),
    }
}

/// This user's running nodes or, if there are none, the node of the default configuration file.
pub(crate) fn running_nodes() -> Vec<NodeFile> {
    let own = NodeFile::running();
    if own.is_empty() { configured_node().into_iter().collect() } else { own }
}

/// A node runs only on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn service_url() -> Option<String> {
    None
}

#[cfg(not(target_os = "linux"))]
fn configured_node() -> Option<NodeFile> {
    None
}
