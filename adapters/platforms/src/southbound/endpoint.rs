//! A platform's URL and an HTTP client restricted to it: TLS is verified, and redirects and environment proxies are
//! disabled.

use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;

/// Connection settings for a platform.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndpointConfig {
    /// For example `https://api.example.net/base`.
    pub(crate) url: String,
    /// PEM certificates to trust instead of the system's.
    #[serde(default)]
    pub(crate) ca_file: Option<PathBuf>,
    /// Allows plain HTTP.
    #[serde(default)]
    pub(crate) insecure: bool,
}

/// A platform's address and the client for it.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) url: reqwest::Url,
    pub(crate) http: reqwest::Client,
    /// Warnings for the operator.
    pub(crate) notes: Vec<String>,
}

impl Endpoint {
    /// Builds the client without connecting.
    ///
    /// # Errors
    /// If the URL or the certificates are invalid, or the URL is plain HTTP without `insecure`.
    pub(crate) fn new(config: &EndpointConfig, connect: Duration) -> Result<Self, AdapterError> {
        let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"));
        let url =
            reqwest::Url::parse(config.url.trim_end_matches('/')).map_err(|error| wrong(format!("url: {error}")))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(wrong("url: put credentials in the vault, not in the URL".to_owned()));
        }
        if url.query().is_some() || url.fragment().is_some() || url.host_str().is_none() {
            return Err(wrong("url: expected scheme, host and path only".to_owned()));
        }
        let mut notes = Vec::new();
        match url.scheme() {
            "https" => {}
            "http" if config.insecure => {
                let host = url.host_str().unwrap_or_default();
                tracing::warn!(host, "using plain HTTP: traffic can be intercepted and modified");
                notes.push(format!("insecure: requests to {host} use plain HTTP, including credentials"));
            }
            "http" => {
                let why = "url: plain HTTP needs `insecure = true`, because credentials can be intercepted";
                return Err(wrong(why.to_owned()));
            }
            other => return Err(wrong(format!("url: expected https, found {other}"))),
        }
        // A provider may already be installed.
        adapter_dial::tls::install_provider();
        let mut builder = reqwest::Client::builder()
            .connect_timeout(connect)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy()
            .pool_max_idle_per_host(8)
            .user_agent(concat!("causeway/", env!("CARGO_PKG_VERSION")));
        if let Some(path) = &config.ca_file {
            let pem = std::fs::read(path).map_err(|error| wrong(format!("ca_file {}: {error}", path.display())))?;
            let certificates = reqwest::Certificate::from_pem_bundle(&pem)
                .map_err(|error| wrong(format!("ca_file {}: {error}", path.display())))?;
            if certificates.is_empty() {
                return Err(wrong(format!("ca_file {}: no certificates found", path.display())));
            }
            builder = builder.tls_certs_only(certificates);
        }
        let http = builder.build().map_err(|error| wrong(format!("cannot build the HTTP client: {error}")))?;
        Ok(Self { url, http, notes })
    }
}
