//! The API server client: endpoint, current credential and error mapping.

use crate::config::config_error;
use crate::credentials::{self, Credential, CredentialSource};
use adapter_contract::contract::AdapterError;
use adapter_contract::sync::lock;
use adapter_contract::vault::Secret;
use adapter_rules::{Direction, Rules};
use cpi::reason::{Reason, ReasonCode};
use jiff::Timestamp;
use kube::Client;
use kube::api::{ApiResource, GroupVersionKind, PostParams};
use kube::client::{Body, ClientBuilder};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Timeout for one request. Shorter than the plugin host's call timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Minimum interval between two runs of `token_command`.
const COMMAND_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The assumed lifetime of a command's token that states none.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(600);

/// How to reach the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClusterAccess {
    Server {
        url: String,
        authority: Authority,
        insecure: bool,
    },
    /// The cluster of a kubeconfig context. The kubeconfig's users are ignored.
    Kubeconfig {
        file: PathBuf,
        context: Option<String>,
        insecure: bool,
    },
    /// The cluster in which this process runs, using the pod's service account.
    InCluster,
}

/// The CAs that may sign the server's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Authority {
    System,
    File(PathBuf),
    Pem(String),
}

/// A client that follows changes of the credential.
pub(super) struct Connection {
    config: kube::Config,
    source: CredentialSource,
    /// The `Authorization` header, shared with every client that was handed out.
    header: Arc<Mutex<Option<HeaderValue>>>,
    state: Mutex<State>,
}

struct State {
    client: Client,
    credential: Option<Credential>,
    /// The vault secret that was last parsed.
    secret: Option<Secret>,
    /// Why the last attempt to get a credential failed.
    error: Option<String>,
    /// When `token_command` last ran, and how long until its next run.
    last_command: Option<(Instant, Duration)>,
}

impl Connection {
    /// Sends no request. Fails, naming the config field, if `access` is invalid.
    pub async fn new(access: &ClusterAccess, source: CredentialSource) -> Result<Self, AdapterError> {
        // Two crypto providers may be linked; the first call in a process selects the one that rustls uses.
        adapter_dial::tls::install_provider();
        let mut config = client_config(access).await?;
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        let header = Arc::default();
        let client = build(config.clone(), &header).map_err(config_error)?;
        let state = State { client, credential: None, secret: None, error: None, last_command: None };
        Ok(Self { config, source, header, state: Mutex::new(state) })
    }

    pub fn client(&self) -> Client {
        lock(&self.state).client.clone()
    }

    /// Uses the vault secret of the current call, if it differs from the last one.
    pub fn set_secret(&self, secret: Secret) {
        if lock(&self.state).secret.as_ref().is_some_and(|known| known.expose() == secret.expose()) {
            return;
        }
        self.install(Credential::parse(&secret).map_err(|why| format!("credential: {why}")));
        lock(&self.state).secret = Some(secret);
    }

    /// Rereads `token_file`, or reruns `token_command` halfway through its token's lifetime or if it was `refused`. If
    /// that fails, the previous credential stays in use; without one, the cause is returned.
    pub async fn renew(&self, refused: bool) -> Result<(), AdapterError> {
        match &self.source {
            CredentialSource::ServiceAccount => return Ok(()),
            CredentialSource::Vault => {}
            CredentialSource::File(path) => self.install(credentials::read_file(path).await),
            CredentialSource::Command(argv) => {
                let is_due = lock(&self.state).last_command.is_none_or(|(at, interval)| {
                    at.elapsed() >= if refused { COMMAND_INTERVAL_MIN } else { interval.max(COMMAND_INTERVAL_MIN) }
                });
                if is_due {
                    let printed = credentials::run_command(argv).await;
                    let lifetime = match printed.as_ref().map(|credential| credential.expires) {
                        Ok(Some(at)) => at.duration_since(Timestamp::now()).try_into().unwrap_or(Duration::ZERO),
                        Ok(None) => LIFETIME_DEFAULT,
                        Err(_) => Duration::ZERO,
                    };
                    lock(&self.state).last_command = Some((Instant::now(), lifetime / 2));
                    self.install(printed);
                }
            }
        }
        let state = lock(&self.state);
        match (&state.credential, &state.error) {
            (None, Some(why)) => Err(AdapterError::passing(ReasonCode::NotPermitted, why.clone())),
            _ => Ok(()),
        }
    }

    fn install(&self, credential: Result<Credential, String>) {
        let mut state = lock(&self.state);
        let installed = credential.and_then(|credential| {
            // A client certificate belongs to the TLS connections, so it needs a new client.
            if credential.identity.as_ref() != state.credential.as_ref().and_then(|known| known.identity.as_ref()) {
                let mut config = self.config.clone();
                config.auth_info = credential.auth_info().unwrap_or_default();
                state.client = build(config, &self.header)?;
            }
            *lock(&self.header) = credential.token.as_ref().and_then(|token| {
                let mut header = HeaderValue::from_str(&format!("Bearer {token}")).ok()?;
                header.set_sensitive(true);
                Some(header)
            });
            state.credential = Some(credential);
            Ok(())
        });
        state.error = installed.err();
    }

    /// Health notes on the credential in use: its expiry, and why it could not be renewed.
    pub fn notes(&self) -> Vec<String> {
        let state = lock(&self.state);
        let Some(credential) = &state.credential else { return Vec::new() };
        let error = state.error.as_ref().map(|why| format!("warning: still using the previous credential: {why}"));
        credential.expiry_note(&self.source, Timestamp::now()).into_iter().chain(error).collect()
    }
}

fn build(config: kube::Config, header: &Arc<Mutex<Option<HeaderValue>>>) -> Result<Client, String> {
    let builder = ClientBuilder::try_from(config).map_err(|error| format!("TLS: {error}"))?;
    let header = Arc::clone(header);
    let with_token = tower::util::MapRequestLayer::new(move |mut request: tonic::codegen::http::Request<Body>| {
        if let Some(header) = lock(&header).clone() {
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        request
    });
    Ok(builder.with_layer(&with_token).build())
}

async fn client_config(access: &ClusterAccess) -> Result<kube::Config, AdapterError> {
    Ok(match access {
        ClusterAccess::Server { url, authority, insecure } => {
            let parsed: tonic::codegen::http::Uri =
                url.parse().map_err(|error| config_error(format!("server: expected a URL: {error}")))?;
            match parsed.scheme_str() {
                Some("https") => {}
                Some("http") if *insecure => {
                    tracing::warn!(server = url, "connecting to the API server without encryption");
                }
                Some("http") => return Err(config_error("server: plain http needs insecure = true")),
                _ => return Err(config_error(format!("server: {url:?}: expected https://HOST:PORT"))),
            }
            let mut config = kube::Config::new(parsed);
            config.root_cert = match authority {
                Authority::System => None,
                Authority::Pem(pem) => Some(certificates(pem).map_err(|why| config_error(format!("ca_pem: {why}")))?),
                Authority::File(file) => {
                    let text = tokio::fs::read_to_string(file).await.map_err(|error| error.to_string());
                    let found = text.and_then(|text| certificates(&text));
                    Some(found.map_err(|why| config_error(format!("ca_file: {}: {why}", file.display())))?)
                }
            };
            config
        }
        ClusterAccess::Kubeconfig { file, context, insecure } => {
            let mut read = kube::config::Kubeconfig::read_from(file)
                .map_err(|error| config_error(format!("kubeconfig: {}: {error}", file.display())))?;
            // The plugin's own configuration names the credential.
            for user in &mut read.auth_infos {
                user.auth_info = Some(kube::config::AuthInfo::default());
            }
            let options = kube::config::KubeConfigOptions { context: context.clone(), ..Default::default() };
            let config = kube::Config::from_custom_kubeconfig(read, &options).await;
            let config = config.map_err(|error| config_error(format!("kubeconfig: {}: {error}", file.display())))?;
            if config.cluster_url.scheme_str() != Some("https") || config.accept_invalid_certs {
                if !*insecure {
                    let why = "plain http or an unverified certificate needs insecure = true";
                    return Err(config_error(format!("kubeconfig: {}: {why}", file.display())));
                }
                tracing::warn!(kubeconfig = %file.display(), "the API server's identity is not verified");
            }
            config
        }
        ClusterAccess::InCluster => {
            kube::Config::incluster().map_err(|error| config_error(format!("in_cluster: {error}")))?
        }
    })
}

fn certificates(pem: &str) -> Result<Vec<Vec<u8>>, String> {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    let found: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(pem.trim_start_matches('\u{feff}').as_bytes()).collect();
    let found: Vec<Vec<u8>> = found.map_err(|error| error.to_string())?.iter().map(|one| one.to_vec()).collect();
    if found.is_empty() { Err("expected certificates in PEM".to_owned()) } else { Ok(found) }
}

/// Describes a kind for which no type is compiled in.
pub(super) fn resource(group: &str, version: &str, kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

/// Creates an object from raw JSON, so that fields unknown to the compiled-in types still reach newer servers.
pub(super) async fn create<T: serde::de::DeserializeOwned>(
    client: &Client,
    path: String,
    object: &Value,
) -> Result<T, kube::Error> {
    let request = kube::core::Request::new(path).create(&PostParams::default(), object.to_string().into_bytes());
    timed(client.request(request.map_err(kube::Error::BuildRequest)?)).await
}

/// Applies the request timeout to `call`.
pub(super) async fn timed<T>(call: impl Future<Output = Result<T, kube::Error>>) -> Result<T, kube::Error> {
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

/// The error for a request that got no response.
pub(super) fn unreachable(error: &kube::Error) -> AdapterError {
    let mut why = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(deeper) = cause {
        let text = deeper.to_string();
        if !why.contains(&text) {
            why = format!("{why}: {text}");
        }
        cause = deeper.source();
    }
    AdapterError::passing(ReasonCode::AdapterDown, format!("the API server is unreachable: {why}"))
}

/// Maps a client error to an adapter error, using the `refusal` rule for API errors.
pub(super) fn map_error(rules: &Rules, error: &kube::Error) -> AdapterError {
    let kube::Error::Api(refusal) = error else {
        return unreachable(error);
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
        let place = ClusterAccess::Server {
            url: "https://127.0.0.1:1".to_owned(),
            authority: Authority::System,
            insecure: false,
        };
        assert!(Connection::new(&place, CredentialSource::Vault).await.is_ok());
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
            let refused = Connection::new(&place(false), CredentialSource::Vault).await.err();
            assert_eq!(refused.is_none(), safe, "{cluster}: {refused:?}");
            assert!(refused.is_none_or(|error| error.to_string().contains("insecure = true")));
            assert!(Connection::new(&place(true), CredentialSource::Vault).await.is_ok(), "{cluster}");
        }
    }
}
