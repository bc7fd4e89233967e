//! The runner gateway that `causeway adapter add` opens on a node without `[adapters.desk]`.
//!
//! It serves only plugins, and stays open until the last one is removed. Its address is in the records, and its
//! self-issued certificate in the data folder. Jobs receive the CA with their ticket, so nobody has to install it.

use super::manager::{Plugins, lock};
use super::rows::{PluginRows, PluginRowsError};
use super::settings::gateway_config;
use adapter_contract::vault::replace_file;
use adapter_runner::{GatewayError, RunnerGateway};
use node_api::additions::GatewayAddress;
use node_config::Config;
use node_storage::{Table, tables};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

const GATEWAY: Table<(), GatewayAddress> = Table::versioned::<1>(tables::ADDED_GATEWAY).under(b"gateway");
/// The file in the data folder with the host at which this machine serves the gateway. A standby has its own.
const HOST_FILE: &str = "gateway.host";

/// An open gateway with its address.
#[derive(Clone)]
pub(crate) struct OpenGateway {
    pub(crate) gateway: Arc<RunnerGateway>,
    pub(crate) address: GatewayAddress,
    /// `None` for the gateway of the configuration, which stays open.
    _closer: Option<Arc<Closer>>,
}

/// Closes an added gateway once neither the node nor a trial has it. A removed plugin may refer to it for much longer,
/// while the removal of one of its runs is retried.
struct Closer(Arc<RunnerGateway>);

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The host name or IP address in `https://HOST:PORT`.
fn host_of(url: &str) -> Option<&str> {
    let (host, port) = url.strip_prefix("https://")?.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0)?;
    Some(host.trim_start_matches('[').trim_end_matches(']')).filter(|host| !host.is_empty())
}

/// Checks that a gateway could be opened at `address`.
pub(crate) fn check_address(address: &GatewayAddress) -> Result<(), String> {
    if !address.listen.parse::<SocketAddr>().is_ok_and(|listen| listen.port() > 0) {
        return Err(format!("{:?}: expected IP:PORT with a fixed port", address.listen));
    }
    host_of(&address.url).map(drop).ok_or_else(|| format!("{:?}: expected https://HOST:PORT", address.url))
}

fn authority() -> CertificateParams {
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "Causeway runner gateway issuer");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    authority
}

/// Writes a CA that does not expire, after the PEM text `trusted`. Its key is kept for the certificate of a standby.
fn create_authority(folder: &Path, trusted: &str) -> Result<(), Box<dyn std::error::Error>> {
    let key = KeyPair::generate()?;
    std::fs::create_dir_all(folder)?;
    replace_file(&folder.join("ca.pem"), format!("{trusted}{}", authority().self_signed(&key)?.pem()).as_bytes())?;
    Ok(replace_file(&folder.join("ca.key"), key.serialize_pem().as_bytes())?)
}

/// Writes a certificate for `host` that does not expire, and its key.
fn issue(folder: &Path, host: &str, [cert_name, key_name]: [&str; 2]) -> Result<(), Box<dyn std::error::Error>> {
    let (ca_key, key) = (KeyPair::from_pem(&std::fs::read_to_string(folder.join("ca.key"))?)?, KeyPair::generate()?);
    let mut server = CertificateParams::new(vec![host.to_owned()])?;
    server.distinguished_name.push(DnType::CommonName, "Causeway runner gateway");
    server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    server.use_authority_key_identifier_extension = true;
    let certificate = server.signed_by(&key, &Issuer::new(authority(), ca_key))?;
    replace_file(&folder.join(key_name), key.serialize_pem().as_bytes())?;
    Ok(replace_file(&folder.join(cert_name), certificate.pem().as_bytes())?)
}

/// The gateway's URL on the machine `host`, which has brackets if it is an IPv6 address.
fn url_at(address: &GatewayAddress, host: &str) -> String {
    format!("https://{host}:{}", address.listen.rsplit(':').next().unwrap_or_default())
}

/// Call it on a standby. Unless the gateway was added on this machine, it is served at `host` after a takeover.
pub fn serve_added_gateway_at(config: &Config, host: &str) -> std::io::Result<()> {
    let file = config.data.dir.join(HOST_FILE);
    if file.exists() { Ok(()) } else { replace_file(&file, host.as_bytes()) }
}

/// Writes the certificates that are missing. Returns the gateway's address on this machine, and the names of its
/// certificate and key.
fn prepare(
    config: &Config,
    folder: &Path,
    added: GatewayAddress,
    is_new: bool,
) -> Result<(GatewayAddress, [&'static str; 2]), Box<dyn std::error::Error>> {
    let (names, host_file) = (["cert.pem", "key.pem"], config.data.dir.join(HOST_FILE));
    let added_host = added.url.trim_start_matches("https://").rsplit_once(':').unwrap_or_default().0.to_owned();
    if is_new || !["ca.pem", "cert.pem"].iter().all(|name| folder.join(name).exists()) {
        create_authority(folder, "")?;
        issue(folder, host_of(&added.url).unwrap_or_default(), names)?;
    } else if !folder.join("ca.key").exists() {
        // Earlier releases discarded the key. New jobs trust both CAs.
        create_authority(folder, &std::fs::read_to_string(folder.join("ca.pem"))?)?;
    }
    if is_new || !host_file.exists() {
        replace_file(&host_file, added_host.as_bytes())?;
    }
    let host = std::fs::read_to_string(&host_file)?;
    if host == added_host {
        return Ok((added, names));
    }
    let (url, names) = (url_at(&added, &host), ["standby-cert.pem", "standby-key.pem"]);
    issue(folder, host_of(&url).unwrap_or_default(), names)?;
    let mut listen: SocketAddr = added.listen.parse()?;
    if !listen.ip().is_loopback() {
        listen.set_ip(if listen.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() });
    }
    Ok((GatewayAddress { listen: listen.to_string(), url }, names))
}

/// Opens a gateway at `address`. It gets a new certificate if it `is_new`, or if the files were not restored.
async fn open(config: &Config, address: GatewayAddress, is_new: bool) -> Result<OpenGateway, GatewayError> {
    let invalid = |why: String| GatewayError::Tls { why };
    check_address(&address).map_err(invalid)?;
    let folder = config.plugins_dir().join("gateway-tls");
    let (address, [cert, key]) = prepare(config, &folder, address, is_new)
        .map_err(|error| invalid(format!("failed to issue a certificate in {}: {error}", folder.display())))?;
    let mut config = config.clone();
    let section = &mut config.adapters.desk;
    (section.listen, section.advertise) = (address.listen.clone(), address.url.clone());
    [section.tls_cert, section.tls_key, section.tls_ca] = [cert, key, "ca.pem"].map(|it| folder.join(it));
    let settings = gateway_config(&config).ok_or_else(|| invalid("the listen address is invalid".to_owned()))?;
    let gateway = RunnerGateway::open(settings).await?;
    if !config.adapters.desk.runners_dir.as_os_str().is_empty() {
        gateway.serve_runners_from(&config.adapters.desk.runners_dir);
    }
    tracing::info!(address = %gateway.address(), url = address.url, "runner gateway listening");

    let gateway = Arc::new(gateway);
    Ok(OpenGateway { _closer: Some(Arc::new(Closer(Arc::clone(&gateway)))), gateway, address })
}

/// Opens the stored gateway at the node's start, unless the configuration has its own.
pub(super) async fn reopen(config: &Config, rows: &PluginRows) -> Result<Option<OpenGateway>, super::PluginsError> {
    let stored = GATEWAY.get(rows.records(), &()).map_err(PluginRowsError::from)?;
    match stored.filter(|_| gateway_config(config).is_none()) {
        Some(address) => Ok(Some(open(config, address, false).await?)),
        None => Ok(None),
    }
}

impl Plugins {
    /// The gateway that plugins use, whether it is configured or added.
    pub(crate) fn plugin_gateway(&self) -> Option<OpenGateway> {
        let Some((gateway, _)) = self.gateway() else { return lock(&self.added_gateway).clone() };
        let section = lock(&self.config).adapters.desk.clone();
        let scheme = if section.tls_cert.as_os_str().is_empty() { "http" } else { "https" };
        let listen = gateway.address().to_string();
        let url = if section.advertise.is_empty() { format!("{scheme}://{listen}") } else { section.advertise };
        Some(OpenGateway { gateway, address: GatewayAddress { listen, url }, _closer: None })
    }

    /// The URLs at which runners may find the added gateway, if the region's nodes are the machines `hosts`.
    pub fn added_gateway_urls(&self, hosts: &[String]) -> Vec<String> {
        let is_used = !hosts.is_empty() && lock(&self.added_gateway).is_some();
        let added = is_used.then(|| GATEWAY.get(self.rows.records(), &()).ok()).flatten().flatten();
        let Some(added) = added else { return Vec::new() };
        let mut urls = vec![added.url.clone()];
        for url in hosts.iter().map(|host| url_at(&added, host)) {
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        urls
    }

    /// Opens a gateway that closes when it is dropped, unless it is passed to [`Self::keep_gateway`].
    pub(crate) async fn open_gateway(&self, address: GatewayAddress) -> Result<OpenGateway, GatewayError> {
        open(&self.current_config(), address, true).await
    }

    /// Makes `open` the gateway of the plugins that are added from now on, also after a restart.
    pub(super) async fn keep_gateway(&self, open: &OpenGateway) -> Result<(), consensus_store::StoreError> {
        if self.plugin_gateway().is_none() {
            GATEWAY.store(self.rows.records(), &(), &open.address).await?;
            self.host.set_gateway(Some(Arc::clone(&open.gateway)));
            *lock(&self.added_gateway) = Some(open.clone());
        }
        Ok(())
    }

    /// Closes the added gateway if the node has no plugin.
    pub(super) async fn close_unused_gateway(&self) -> Result<(), consensus_store::StoreError> {
        if lock(&self.added_gateway).is_some() && self.plugin_names().is_empty() {
            GATEWAY.remove(self.rows.records(), &()).await?;
            self.host.set_gateway(None);
            *lock(&self.added_gateway) = None;
            tracing::info!("closed the runner gateway, which no plugin uses");
        }
        Ok(())
    }
}

node_storage::stored_tables!(json: GATEWAY);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_serves_the_gateway_at_its_own_host_under_the_same_authority() {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("gateway-tls");
        let [first, second] = ["a", "b"].map(|name| {
            let mut config = Config::default();
            config.data.dir = root.path().join(name);
            std::fs::create_dir(&config.data.dir).unwrap();
            config
        });
        let added = GatewayAddress { listen: "192.0.2.1:7490".to_owned(), url: "https://a.example:443".to_owned() };
        let open = |config: &Config, is_new: bool| prepare(config, &folder, added.clone(), is_new).unwrap();
        let read = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
        assert_eq!(open(&first, true), (added.clone(), ["cert.pem", "key.pem"]));
        let (authority, certificate) = (read("ca.pem"), read("cert.pem"));

        serve_added_gateway_at(&second, "[2001:db8::2]").unwrap();
        let (address, [cert, _]) = open(&second, false);
        assert_eq!((address.listen.as_str(), address.url.as_str()), ("0.0.0.0:7490", "https://[2001:db8::2]:7490"));
        assert!(read(cert) != certificate && read("ca.pem") == authority);

        // The first machine takes over again, with the files of a release that discarded the CA's key.
        std::fs::remove_file(folder.join("ca.key")).unwrap();
        serve_added_gateway_at(&first, "192.0.2.1").unwrap();
        assert_eq!(open(&first, false).0, added);
        assert!(read("cert.pem") == certificate && read("ca.pem").starts_with(&authority));
        assert_eq!(read("ca.pem").matches("BEGIN CERTIFICATE").count(), 2);
    }
}
