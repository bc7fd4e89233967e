//! Where members accept tickets. An origin asks a custodian when it issues a ticket, and caches the response.
//!
//! The mesh authenticates the custodian, and the origin's API passes its certificate on to the client, so a self-signed
//! certificate is enough.

use super::peers::Request;
use cpi::ids::MemberId;
use node_mesh::{CallError, MeshHandle};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// How long a response is used without asking again.
const FRESH_FOR: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PEM_BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const PEM_END: &str = "-----END CERTIFICATE-----";

/// A member's base URL, and the certificate that it serves there.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Endpoint {
    pub url: String,
    pub certificate: Option<String>,
}

/// Where this node accepts tickets.
#[derive(Debug)]
pub struct OwnEndpoint {
    /// The base URL.
    pub url: String,
    /// The file with the certificate chain that is being served. It is read for each request, to follow renewals.
    pub certificate_file: Option<PathBuf>,
    /// The multiaddresses at which other members dial this node.
    pub mesh_addresses: Vec<String>,
}

type Cache = BTreeMap<MemberId, (Instant, Option<Endpoint>)>;

#[derive(Default)]
pub(super) struct Endpoints {
    pub own: OnceLock<OwnEndpoint>,
    /// Replaces the URL of `own`, if that depends on how others reach this node.
    pub current_url: OnceLock<Box<dyn Fn() -> Option<String> + Send + Sync>>,
    cache: Mutex<Cache>,
}

/// The IP address or host name in a multiaddress.
pub fn host_of(multiaddress: &str) -> &str {
    multiaddress.split('/').nth(2).unwrap_or_default()
}

fn is_loopback(url: &str) -> bool {
    let address = url.split_once("://").and_then(|(_, rest)| rest.parse::<SocketAddr>().ok());
    address.is_some_and(|address| address.ip().is_loopback())
}

/// Whether a member that is dialled at `theirs` runs on the same machine as one that is dialled at `ours`.
fn is_same_machine(theirs: &[String], ours: &[String]) -> bool {
    let is_here = |host: &str| {
        host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) || ours.iter().any(|own| host_of(own) == host)
    };
    !theirs.is_empty() && theirs.iter().all(|address| is_here(host_of(address)))
}

/// The first certificate in a PEM file, which may also hold a private key.
fn first_certificate(pem: &str) -> Option<String> {
    let (body, _) = pem.split_once(PEM_BEGIN)?.1.split_once(PEM_END)?;
    Some(format!("{PEM_BEGIN}{body}{PEM_END}\n"))
}

impl Endpoints {
    pub async fn own(&self) -> Result<Endpoint, String> {
        let own = self.own.get().ok_or("the node is starting")?;
        let pem = match &own.certificate_file {
            Some(file) => tokio::fs::read_to_string(file).await.map_err(|error| error.to_string())?,
            None => String::new(),
        };

        // A peer treats an empty URL as one that it cannot use.
        let url = self.current_url.get().map_or_else(|| own.url.clone(), |current| current().unwrap_or_default());
        Ok(Endpoint { url, certificate: first_certificate(&pem) })
    }

    /// The endpoint of `member`, or its last known one if it does not respond.
    pub async fn of(&self, mesh: &MeshHandle, member: MemberId) -> Option<Endpoint> {
        let cached = self.cache().get(&member).cloned();
        let known = match cached {
            Some((at, endpoint)) if at.elapsed() < FRESH_FOR => return endpoint,
            other => other.and_then(|(_, endpoint)| endpoint),
        };
        let endpoint = match Request::Endpoint.send::<Endpoint>(mesh, member, REQUEST_TIMEOUT).await {
            Ok(endpoint) => Some(endpoint).filter(|endpoint| self.is_usable(mesh, member, &endpoint.url)),
            Err(CallError::Refused { .. } | CallError::Codec { .. }) => known,
            Err(_) => return known,
        };
        self.cache().insert(member, (Instant::now(), endpoint.clone()));
        endpoint
    }

    /// A loopback URL means something only on its own machine, and any other URL must use TLS.
    fn is_usable(&self, mesh: &MeshHandle, member: MemberId, url: &str) -> bool {
        if !is_loopback(url) {
            return url.starts_with("https://");
        }
        let ours = self.own.get().map(|own| own.mesh_addresses.as_slice()).unwrap_or_default();
        mesh.roster().iter().any(|entry| entry.member == member && is_same_machine(&entry.addresses, ours))
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_certificate_leaves_a_file_that_also_holds_the_key() {
        let key = "-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n";
        let [leaf, issuer] = ["leaf", "issuer"].map(|body| format!("{PEM_BEGIN}\n{body}\n{PEM_END}\n"));
        assert_eq!(first_certificate(&format!("{key}{leaf}{key}{issuer}")), Some(leaf));
        assert_eq!(first_certificate(key), None);
    }

    #[test]
    fn members_share_a_machine_if_they_share_a_host() {
        let at = |host: &str| [format!("/ip4/{host}/tcp/1")];
        assert!(is_same_machine(&at("127.0.0.1"), &at("192.0.2.1")));
        assert!(is_same_machine(&at("192.0.2.1"), &at("192.0.2.1")));
        assert!(!is_same_machine(&at("192.0.2.2"), &at("192.0.2.1")));
        assert!(!is_same_machine(&[], &at("127.0.0.1")));
    }
}
