//! The API server client: endpoint, bearer token and error mapping.

use adapter_contract::contract::AdapterError;
use adapter_contract::vault::Secret;
use adapter_rules::{Direction, Rules};
use cpi::reason::{Reason, ReasonCode};
use kube::Client;
use kube::client::{Body, ClientBuilder};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use serde_json::json;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

/// Timeout for one request. Shorter than the plugin host's call timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// How to reach the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClusterAccess {
    /// A URL, with a PEM file of the CAs that may sign the server's certificate.
    Server { url: String, ca_file: Option<PathBuf>, insecure: bool },
    /// The cluster of a kubeconfig context. The kubeconfig's users are ignored.
    Kubeconfig { file: PathBuf, context: Option<String>, insecure: bool },
    /// The cluster in which this process runs, using the pod's service account.
    InCluster,
}

/// The most recent bearer token passed with a call. An open watch keeps its token and uses the newest when it restarts.
#[derive(Clone, Default)]
pub(super) struct Token(Arc<RwLock<Option<Secret>>>);

impl Token {
    pub(super) fn set(&self, secret: Secret) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(secret);
    }

    fn header(&self) -> Option<HeaderValue> {
        let held = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let token = held.as_ref()?.expose().trim_ascii();
        let mut header = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()?;
        header.set_sensitive(true);
        Some(header)
    }
}

/// Creates a client for `place` that sends `token` with every request.
///
/// # Errors
/// If `place` is invalid. The error names the config field.
pub(super) async fn connect(place: &ClusterAccess, token: Token) -> Result<Client, AdapterError> {
    // Two crypto providers may be linked; the first call in a process selects the one that rustls uses.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let wrong = |why: String| AdapterError::fatal(ReasonCode::InvalidTask, format!("config: {why}"));
    let mut config = match place {
        ClusterAccess::Server { url, ca_file, insecure } => {
            let parsed: tonic::codegen::http::Uri =
                url.parse().map_err(|error| wrong(format!("server: expected a URL: {error}")))?;
            match parsed.scheme_str() {
                Some("https") => {}
                Some("http") if *insecure => {
                    tracing::warn!(server = url, "connecting to the API server without encryption");
                }
                Some("http") => return Err(wrong("server: plain http needs insecure = true".to_owned())),
                _ => return Err(wrong(format!("server: {url:?}: expected https://HOST:PORT"))),
            }
            let mut config = kube::Config::new(parsed);
            if let Some(file) = ca_file {
                config.root_cert = Some(certificates(file).await.map_err(|why| wrong(format!("ca_file: {why}")))?);
            }
            config
        }
        ClusterAccess::Kubeconfig { file, context, insecure } => {
            let mut read = kube::config::Kubeconfig::read_from(file)
                .map_err(|error| wrong(format!("kubeconfig: {}: {error}", file.display())))?;
            // Credentials come from the vault, never from a file.
            for user in &mut read.auth_infos {
                user.auth_info = Some(kube::config::AuthInfo::default());
            }
            let options = kube::config::KubeConfigOptions { context: context.clone(), ..Default::default() };
            let config = kube::Config::from_custom_kubeconfig(read, &options).await;
            let config = config.map_err(|error| wrong(format!("kubeconfig: {}: {error}", file.display())))?;
            if config.cluster_url.scheme_str() != Some("https") || config.accept_invalid_certs {
                if !*insecure {
                    let why = "plain http or an unverified certificate needs insecure = true";
                    return Err(wrong(format!("kubeconfig: {}: {why}", file.display())));
                }
                tracing::warn!(kubeconfig = %file.display(), "the API server's identity is not verified");
            }
            config
        }
        ClusterAccess::InCluster => kube::Config::incluster().map_err(|error| wrong(format!("in_cluster: {error}")))?,
    };
    config.connect_timeout = Some(REQUEST_TIMEOUT);
    let builder = ClientBuilder::try_from(config).map_err(|error| wrong(format!("TLS: {error}")))?;
    let with_token = tower::util::MapRequestLayer::new(move |mut request: tonic::codegen::http::Request<Body>| {
        if let Some(header) = token.header() {
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        request
    });
    Ok(builder.with_layer(&with_token).build())
}

async fn certificates(file: &std::path::Path) -> Result<Vec<Vec<u8>>, String> {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    let file_error = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
    let text = tokio::fs::read(file).await.map_err(|error| file_error(&error))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found: Vec<Vec<u8>> = found.map_err(|error| file_error(&error))?.iter().map(|one| one.to_vec()).collect();
    if found.is_empty() { Err(file_error(&"expected certificates in PEM")) } else { Ok(found) }
}

/// Applies the request timeout to `call`.
pub(super) async fn within<T>(call: impl Future<Output = Result<T, kube::Error>>) -> Result<T, kube::Error> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(response) => response,
        Err(_) => Err(kube::Error::Service("no response within 8 s".into())),
    }
}

/// The HTTP status of an API error.
pub(super) fn status(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(refusal) => Some(refusal.code),
        _ => None,
    }
}

/// Maps a client error to an adapter error, using the `refusal` rule for API errors.
pub(super) fn meaning(rules: &Rules, error: &kube::Error) -> AdapterError {
    let kube::Error::Api(refusal) = error else {
        let mut why = error.to_string();
        let mut cause = std::error::Error::source(error);
        while let Some(deeper) = cause {
            let text = deeper.to_string();
            if !why.contains(&text) {
                why = format!("{why}: {text}");
            }
            cause = deeper.source();
        }
        return AdapterError::passing(ReasonCode::AdapterDown, format!("the API server: {why}"));
    };
    let source = json!({ "code": refusal.code, "reason": refusal.reason, "message": refusal.message });
    let converted = match rules.convert(Direction::North, "refusal", &source) {
        Ok(converted) => converted,
        Err(error) => return AdapterError::fatal(ReasonCode::Internal, error.to_string()),
    };
    let code = serde_json::from_value(converted["code"].clone()).unwrap_or(ReasonCode::Internal);
    AdapterError {
        retryable: converted["retryable"].as_bool().unwrap_or(false),
        reason: Reason::new(code, format!("{} {}: {}", refusal.code, refusal.reason, refusal.message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When built with the node's dependencies, rustls has two crypto providers and panics unless one is selected.
    #[tokio::test]
    async fn tls_client_builds_with_several_crypto_providers() {
        let place = ClusterAccess::Server { url: "https://127.0.0.1:1".to_owned(), ca_file: None, insecure: false };
        assert!(connect(&place, Token::default()).await.is_ok());
    }

    #[tokio::test]
    async fn kubeconfig_that_skips_verification_requires_insecure() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config");
        for (cluster, safe) in [
            (json!({ "server": "https://127.0.0.1:1" }), true),
            (json!({ "server": "https://127.0.0.1:1", "insecure-skip-tls-verify": true }), false),
            (json!({ "server": "http://127.0.0.1:1" }), false),
        ] {
            let config = json!({
                "apiVersion": "v1", "kind": "Config", "current-context": "one",
                "clusters": [{ "name": "one", "cluster": cluster }],
                "contexts": [{ "name": "one", "context": { "cluster": "one", "user": "me" } }],
                "users": [{ "name": "me", "user": {} }],
            });
            std::fs::write(&file, config.to_string()).unwrap();
            let place = |insecure| ClusterAccess::Kubeconfig { file: file.clone(), context: None, insecure };
            let refused = connect(&place(false), Token::default()).await.err();
            assert_eq!(refused.is_none(), safe, "{cluster}: {refused:?}");
            assert!(refused.is_none_or(|error| error.to_string().contains("insecure = true")));
            assert!(connect(&place(true), Token::default()).await.is_ok(), "{cluster}");
        }
    }
}
