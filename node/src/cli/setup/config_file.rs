//! Writes a new node's configuration without ever replacing an existing one.

use super::answers::Answers;
use super::backups::Backups;
use super::conflict;
use anyhow::Context as _;
use cpi::dictionary::Dictionary;
use node_cli::CliError;
use node_commands::Host;
use node_config::{Config, ConfigInput};
use node_membership::join::Membership;
use serde_json::json;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// The first line of a file that `setup` wrote.
const HEADER: &str =
    "# Written by `causeway setup`. `causeway config print` documents every key. Restart the node after a change.";

/// The configuration file, and the file in which it is staged until the region is admitted.
pub(super) struct ConfigFile {
    path: PathBuf,
    staged: PathBuf,
}

impl ConfigFile {
    pub(super) fn new(path: &Path) -> Result<Self, CliError> {
        let path = std::path::absolute(path)?;
        Ok(Self { staged: with_suffix(&path, ".new"), path })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn staged(&self) -> &Path {
        &self.staged
    }

    /// Returns the existing configuration, if there is one. Completes an attempt that ended right after admission.
    pub(super) fn existing(&self) -> Result<Option<Config>, CliError> {
        let load = |path| node_config::load(Some(path), &[]).map(|loaded| loaded.config);
        let is_member = |config: Config| Membership::path(&config.data.dir).exists();
        if self.is_vacant() && self.staged_is_ours() && load(&self.staged).is_ok_and(is_member) {
            self.commit()?;
        }
        // A node may have been initialised with the unedited reference.
        let is_in_use = || load(&self.path).is_ok_and(is_member);
        if self.is_vacant() && !is_in_use() { Ok(None) } else { Ok(Some(load(&self.path)?)) }
    }

    /// Whether there is no file, or only the reference that earlier packages installed, in which every value is the default.
    fn is_vacant(&self) -> bool {
        let input = ConfigInput { file: Some(self.path.clone()), ..ConfigInput::default() };
        self.path.symlink_metadata().is_err()
            || node_config::load_from(&input).is_ok_and(|loaded| loaded.config == Config::default())
    }

    fn staged_is_ours(&self) -> bool {
        std::fs::read_to_string(&self.staged).is_ok_and(|text| text.starts_with(HEADER))
    }

    /// Writes the staged file, replacing that of a failed attempt, and loads it.
    pub(super) fn stage(&self, answers: &Answers) -> Result<Config, CliError> {
        if self.staged.exists() && !self.staged_is_ours() {
            return Err(conflict(format!("{} is in the way; move it elsewhere", self.staged.display())));
        }
        let text = render(answers)?;
        let write = || {
            std::fs::create_dir_all(self.folder())?;
            let mut file = tempfile::NamedTempFile::new_in(self.folder())?;
            file.write_all(text.as_bytes())?;
            // The file holds no secret, and the node may run as another user.
            file.as_file().set_permissions(std::fs::Permissions::from_mode(0o644))?;
            file.as_file().sync_all()?;
            file.persist(&self.staged)?;
            std::fs::File::open(self.folder())?.sync_all()
        };
        write().with_context(|| format!("cannot write {}", self.staged.display()))?;
        Ok(node_config::load(Some(&self.staged), &[])?.config)
    }

    /// Gives the staged file its final name. A reference file is kept with the suffix `.dist`.
    pub(super) fn commit(&self) -> Result<(), CliError> {
        if !self.is_vacant() {
            let (path, staged) = (self.path.display(), self.staged.display());
            return Err(conflict(format!("{path} was written meanwhile; the new node's configuration is {staged}")));
        }
        let rename = || {
            if self.path.exists() {
                std::fs::rename(&self.path, with_suffix(&self.path, ".dist"))?;
            }
            std::fs::rename(&self.staged, &self.path)?;
            std::fs::File::open(self.folder())?.sync_all()
        };
        Ok(rename().with_context(|| format!("cannot write {}", self.path.display()))?)
    }

    fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Renders the configuration. Strings and lists are quoted as JSON, which TOML reads the same way.
fn render(answers: &Answers) -> Result<String, CliError> {
    let Answers { name, city, host, port, http_port, machine, .. } = answers;
    let data_dir = answers.data_dir.to_str().ok_or_else(|| CliError::usage("the data folder's path is not UTF-8"))?;
    let data_dir = json!(data_dir);
    let listen = json!(Host::Ip(host.listen_address()).multiaddresses(*port));
    let announce = json!(host.multiaddresses(answers.announced_port));
    let tickets = answers.ticket_port.map(|port| SocketAddr::new(host.listen_address(), port).to_string());
    let tickets = json!(tickets.unwrap_or_default());
    let cpu_model = machine.cpu_model(&Dictionary::latest());
    let network = match &answers.network {
        Ok(network) => format!("network = \"{}\"", network.as_str()),
        Err(_) => "# network = \"outbound\"".to_owned(),
    };
    let cpu_name = json!(machine.cpu_name);
    let cpi::resource::Quantity { cpu_milli, memory_bytes, storage_bytes, .. } = answers.offered();

    let backups = answers.backups.as_ref().map(Backups::render).transpose()?.unwrap_or_default();

    // The file shows the switches that a site may have to turn off.
    let defaults = Config::default();
    let automatic = defaults.identifiers.automatic;
    let require_isolation = defaults.adapters.local.require_isolation;
    let require_devices = defaults.adapters.local.devices.required;

    Ok(format!(
        r#"{HEADER}

# The name and the city, which decides the country, are fixed at admission.
[region]
name = "{name}"
city = "{city}"

[data]
dir = {data_dir}

[http]
listen = "127.0.0.1:{http_port}"
{backups}
# If their origin is down, other regions' users reach their tasks here. This TCP port serves nothing without a ticket.
[tickets]
listen = {tickets}

# Other regions dial `announce`. Open this port for UDP and TCP.
[mesh]
listen = {listen}
announce = {announce}

# The node derives the pools' identifiers and keeps them registered. This and the next two values are the defaults.
[identifiers]
automatic = {automatic}

# Decline other regions' tasks if this machine cannot isolate them or enforce their limits.
[adapters.local]
require_isolation = {require_isolation}
# Keep runs with network = "outbound" from the site's private addresses, except its mirrors, proxy and store.
# close_private_addresses = true

# Offer declared chips only if runs can open their devices.
[adapters.local.devices]
required = {require_devices}

# This machine. Prices are in millionths of the currency per hour; without them, the pool is free.
[[pools]]
name = "general"
backend = "local"
class = "GC"
firmness = "held"
# With "outbound", runs reach other machines but not this one's services. With "host", they reach both, and RDMA devices.
{network}
# price = {{ currency = "CNY", cpu_core_hour_micro = 120000, memory_gib_hour_micro = 20000 }}

# All cores, 90 % of the memory and half of the free disk space. The CPU calls itself {cpu_name}.
[[pools.classes]]
name = "host"
cpu_model = "{cpu_model}"
servers = 1
per_server = {{ cpu_milli = {cpu_milli}, memory_bytes = {memory_bytes}, storage_bytes = {storage_bytes}, chip_milli = 0 }}
"#
    ))
}

#[cfg(test)]
mod tests {
    use super::ConfigFile;

    #[test]
    fn a_file_that_changes_any_key_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let file = ConfigFile::new(&folder.path().join("node.toml")).unwrap();

        for (text, is_vacant) in [("transfers.streams = 8", true), ("transfers.streams = 2", false)] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(file.is_vacant(), is_vacant, "{text}");
        }
    }
}
