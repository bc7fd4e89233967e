//! Selects the node and API key for a command: flags first, then the environment, then the node running on this
//! machine. `signin` adds the saved contexts to this.

use crate::exit::CliError;
use node_api::auth::read_key;
use node_api::node_file::NodeFile;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The address and credentials of a node.
#[derive(Clone)]
pub struct Target {
    /// Base URL.
    pub url: String,
    /// The API key. Without one, only unauthenticated routes work.
    pub key: Option<Zeroizing<String>>,
    /// The certificate to trust.
    pub ca_file: Option<PathBuf>,
    /// The node's discovery file, if it runs on this machine.
    pub node: Option<NodeFile>,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The node selection from flags and environment variables.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    /// `--addr` or `CAUSEWAY_ADDR`.
    pub addr: Option<String>,
    /// `--region` or `CAUSEWAY_CONTEXT`.
    pub region: Option<String>,
    /// `--data-dir`.
    pub data_dir: Option<PathBuf>,
    /// `--api-key-file`.
    pub api_key_file: Option<PathBuf>,
    /// `CAUSEWAY_TOKEN`.
    pub token: Option<String>,
    /// `--ca-file`.
    pub ca_file: Option<PathBuf>,
}

impl Wanted {
    /// Whether no node was specified, so any local node is acceptable.
    pub fn is_any(&self) -> bool {
        self.addr.is_none() && self.region.is_none() && self.data_dir.is_none()
    }

    /// Takes the node from the environment, unless a flag selects one. This keeps `CAUSEWAY_ADDR` from overriding
    /// `--region`.
    #[must_use]
    pub fn or_environment(mut self, variable: impl Fn(&str) -> Option<String>) -> Self {
        if self.is_any() {
            let given = |name: &str| variable(name).filter(|value| !value.is_empty());
            self.addr = given("CAUSEWAY_ADDR");
            self.region = given("CAUSEWAY_CONTEXT");
        }
        self
    }
}

/// Resolves the selection to a target. `running` lists the nodes on this machine.
///
/// # Errors
/// No node matches, several match, or the key cannot be read.
pub fn find(wanted: &Wanted, running: Vec<NodeFile>) -> Result<Target, CliError> {
    let target = locate(wanted, running)?;
    Ok(Target { key: key_for(wanted, target.node.as_ref())?, ..target })
}

/// Like [`find`], without a key.
pub(crate) fn locate(wanted: &Wanted, running: Vec<NodeFile>) -> Result<Target, CliError> {
    let node = match (&wanted.addr, &wanted.data_dir) {
        (Some(addr), _) => running.into_iter().find(|node| same_url(&node.url, addr)),
        (None, Some(folder)) => {
            let path = folder.join("node.json");
            let read = NodeFile::read(&path).ok().filter(NodeFile::is_alive);
            Some(read.ok_or_else(|| no_node(&format!("no node runs on the data folder {}", folder.display())))?)
        }
        (None, None) => Some(choose(wanted.region.as_deref(), running)?),
    };
    let url = match (&wanted.addr, &node) {
        (Some(addr), _) if addr.contains("://") => addr.clone(),
        (_, Some(node)) => node.url.clone(),
        // Nodes serve only TLS on non-loopback addresses, and the key must not be sent in clear text.
        (Some(addr), None) if is_loopback(addr) && wanted.ca_file.is_none() => format!("http://{addr}"),
        (Some(addr), None) => format!("https://{addr}"),
        (None, None) => return Err(no_node("no node runs on this machine")),
    };
    let ca_file = trusted_file(wanted, wanted.ca_file.as_deref(), &url, node.as_ref());
    Ok(Target { url, key: None, ca_file, node })
}

/// The certificates to trust at `url`. A local node's own comes before the `given` ones unless the user wrote that URL,
/// because the node's listening address need not be a name in its certificate.
pub(crate) fn trusted_file(
    wanted: &Wanted,
    given: Option<&Path>,
    url: &str,
    node: Option<&NodeFile>,
) -> Option<PathBuf> {
    let own = node.and_then(|node| node.ca_file.as_deref());
    let is_written = wanted.addr.as_deref() == Some(url);
    let is_own_url = node.is_some_and(|node| node.url == url) && !is_written;

    let file = if is_own_url { own.or(given) } else { given.or(own) };
    file.map(Path::to_owned)
}

/// The key that a flag or variable gives, or else the one in the key file of `node`.
pub(crate) fn key_for(wanted: &Wanted, node: Option<&NodeFile>) -> Result<Option<Zeroizing<String>>, CliError> {
    match (&wanted.api_key_file, &wanted.token) {
        (Some(path), _) => key_of(path).map(Some),
        (None, Some(token)) => Ok(Some(Zeroizing::new(token.clone()))),
        (None, None) => node.map(|node| key_of(&node.api_key_file)).transpose(),
    }
}

fn choose(region: Option<&str>, mut running: Vec<NodeFile>) -> Result<NodeFile, CliError> {
    let known = running.iter().map(|node| node.region.clone()).collect::<Vec<_>>().join(", ");
    if let Some(region) = region {
        running.retain(|node| node.region == region);
        if running.is_empty() && !known.is_empty() {
            return Err(no_node(&format!("no node of region {region} runs on this machine; running: {known}")));
        }
    }
    match running.len() {
        0 => Err(no_node("no node runs on this machine")),
        1 => Ok(running.remove(0)),
        _ => Err(CliError::Usage {
            message: format!("several nodes run on this machine: {known}"),
            hint: Some("select one with --region NAME (or CAUSEWAY_CONTEXT), --data-dir or --addr".to_owned()),
        }),
    }
}

fn no_node(message: &str) -> CliError {
    CliError::NoNode(message.to_owned())
}

fn key_of(path: &Path) -> Result<Zeroizing<String>, CliError> {
    read_key(path).map_err(|error| {
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
        CliError::Usage {
            message: format!("{error}{cause}"),
            hint: Some("run `causeway login`, or pass the key with --api-key-file FILE or CAUSEWAY_TOKEN".to_owned()),
        }
    })
}

/// Whether `HOST:PORT` is a loopback address.
pub(crate) fn is_loopback(addr: &str) -> bool {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<std::net::IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

pub(crate) fn same_url(a: &str, b: &str) -> bool {
    let host = |url: &str| {
        let host = url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/');
        host.strip_prefix("localhost:").map_or_else(|| host.to_owned(), |port| format!("127.0.0.1:{port}"))
    };
    host(a) == host(b)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::exit::Exit;

    pub(crate) fn node(region: &str, port: u16, folder: &Path) -> NodeFile {
        let api_key_file = folder.join(format!("{region}.key"));
        node_api::auth::ApiKey::open_or_create(&api_key_file).expect("a key");
        NodeFile {
            region: region.to_owned(),
            pid: std::process::id(),
            started_at: "2026-01-01T00:00:00Z".to_owned(),
            url: format!("http://127.0.0.1:{port}"),
            api_key_file,
            ca_file: None,
            tls_cert: None,
            mesh: Vec::new(),
            data_dir: folder.to_owned(),
            vault: folder.join("vault"),
            vault_key: folder.join("vault.key"),
            passes_dir: folder.join("remote"),
            plugin_address: None,
        }
    }

    #[test]
    fn the_only_node_is_found_and_its_key_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let found = find(&Wanted::default(), vec![node("beijing", 1, folder.path())]).expect("found");
        assert_eq!(found.url, "http://127.0.0.1:1");
        assert!(found.key.is_some_and(|key| key.starts_with("cwk_")));
    }

    #[test]
    fn one_of_several_nodes_must_be_selected() {
        let folder = tempfile::tempdir().expect("a folder");
        let running = vec![node("beijing", 1, folder.path()), node("dalian", 2, folder.path())];
        let error = find(&Wanted::default(), running.clone()).expect_err("ambiguous");
        assert_eq!(error.exit(), Exit::Usage);
        assert!(error.to_string().contains("beijing, dalian"));
        let wanted = Wanted { region: Some("dalian".to_owned()), ..Wanted::default() };
        assert_eq!(find(&wanted, running.clone()).expect("found").url, "http://127.0.0.1:2");
        let wanted = Wanted { region: Some("jinhua".to_owned()), ..Wanted::default() };
        assert_eq!(find(&wanted, running.clone()).expect_err("absent").exit(), Exit::Unavailable);
        for addr in ["127.0.0.1:2", "localhost:2", "http://localhost:2/"] {
            let wanted = Wanted { addr: Some(addr.to_owned()), ..Wanted::default() };
            let found = find(&wanted, running.clone()).expect("found");
            assert!(found.key.is_some(), "the key of a local node is found by its address {addr}");
        }
    }

    #[test]
    fn a_node_elsewhere_needs_its_key_named() {
        let wanted = Wanted {
            addr: Some("https://10.0.0.1:7480".to_owned()),
            token: Some("cwk_x".to_owned()),
            ..Wanted::default()
        };
        let found = find(&wanted, Vec::new()).expect("found");
        assert_eq!((found.url.as_str(), found.key.expect("a key").as_str()), ("https://10.0.0.1:7480", "cwk_x"));
        assert_eq!(find(&Wanted::default(), Vec::new()).expect_err("none").exit(), Exit::Unavailable);
    }

    #[test]
    fn a_ca_file_selects_tls_on_loopback_too() {
        let wanted =
            Wanted { addr: Some("localhost:1".to_owned()), ca_file: Some("ca.pem".into()), ..Wanted::default() };
        assert_eq!(find(&wanted, Vec::new()).expect("found").url, "https://localhost:1");
    }

    #[test]
    fn a_ca_file_does_not_replace_the_certificate_of_a_local_node() {
        let folder = tempfile::tempdir().expect("a folder");
        let url = "https://0.0.0.0:1".to_owned();
        let local = NodeFile { url: url.clone(), ca_file: Some("own.pem".into()), ..node("beijing", 1, folder.path()) };
        let trusted = |addr: Option<String>| {
            let wanted = Wanted { addr, ca_file: Some("ca.pem".into()), ..Wanted::default() };
            find(&wanted, vec![local.clone()]).expect("found").ca_file
        };

        assert_eq!(trusted(None), Some("own.pem".into()));
        assert_eq!(trusted(Some(url)), Some("ca.pem".into()));
    }

    #[test]
    fn a_flag_overrides_the_environment() {
        let environment = |name: &str| (name == "CAUSEWAY_ADDR").then(|| "https://production:7480".to_owned());
        let wanted = Wanted { region: Some("trial".to_owned()), ..Wanted::default() }.or_environment(environment);
        assert_eq!((wanted.addr, wanted.region.as_deref()), (None, Some("trial")));
        let wanted = Wanted::default().or_environment(environment);
        assert_eq!(wanted.addr.as_deref(), Some("https://production:7480"));
    }

    #[test]
    fn a_key_travels_in_the_clear_on_this_machine_only() {
        for (addr, url) in [
            ("node.example.org:7480", "https://node.example.org:7480"),
            ("10.0.0.1:7480", "https://10.0.0.1:7480"),
            ("[2001:db8::1]:7480", "https://[2001:db8::1]:7480"),
            ("127.0.0.1:7480", "http://127.0.0.1:7480"),
            ("localhost:7480", "http://localhost:7480"),
            ("[::1]:7480", "http://[::1]:7480"),
        ] {
            let wanted = Wanted { addr: Some(addr.to_owned()), ..Wanted::default() };
            assert_eq!(find(&wanted, Vec::new()).expect("found").url, url);
        }
    }
}
