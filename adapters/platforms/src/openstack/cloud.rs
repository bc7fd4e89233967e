//! The OpenStack HTTP client: token handling, microversion negotiation, response size limits and error mapping.

use super::config::{Config, DEFAULT_SITE, KIND};
use super::keystone::{Credential, LoginResponse, Service, Token};
use crate::southbound::LoginGuard;
use adapter_contract::contract::AdapterError;
use adapter_contract::vault::Secret;
use adapter_rules::{Direction, RuleLibrary, Rules};
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Maximum response size. Enough for the resource providers of tens of thousands of hosts.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of bytes read from an error response.
const ERROR_BYTES_MAX: usize = 64 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Supported Nova microversions. Flavours with extra specs need the minimum; versions above the maximum have not been
/// reviewed.
const COMPUTE_VERSIONS: (Version, Version) = (Version(2, 61), Version(2, 96));
/// Supported Placement microversions. Provider trees need the minimum.
const PLACEMENT_VERSIONS: (Version, Version) = (Version(1, 29), Version(1, 39));

/// A microversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version(pub(super) u32, pub(super) u32);

impl Version {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        Some(Self(major.parse().ok()?, minor.parse().ok()?))
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// A failed request to the cloud.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum CloudError {
    /// Connection failure, timeout or unreadable response.
    #[error("{service}: {why}")]
    Unreachable { service: &'static str, why: String },
    /// The service returned an error status.
    #[error("{service} returned {status}: {message}")]
    Refused { service: &'static str, status: u16, message: String },
    /// The catalogue has no such service.
    #[error("the service catalogue has no {0} for this `region` and `interface`")]
    NoService(&'static str),
    /// The service is too old.
    #[error("{service}: expected at least version {expected}, found {found}")]
    TooOld { service: &'static str, expected: Version, found: String },
    /// Keystone refused the credential.
    #[error("{0}")]
    LoginRefused(String),
    /// The credential is missing or malformed, or the configuration does not match the catalogue.
    #[error("{0}")]
    Setup(String),
}

impl CloudError {
    pub(super) fn is_status(&self, wanted: u16) -> bool {
        matches!(self, Self::Refused { status, .. } if *status == wanted)
    }

    /// For a path that always exists, 404 comes from a wrong URL or a proxy, and must not be taken for a missing server.
    pub(super) fn of_list(self) -> Self {
        match self {
            Self::Refused { service, status: 404, message } => {
                Self::Unreachable { service, why: format!("404: {message}") }
            }
            other => other,
        }
    }
}

#[derive(Default)]
struct Session {
    credential: Option<Secret>,
    token: Option<Arc<Token>>,
    versions: BTreeMap<Service, Version>,
}

/// An authenticated client for one cloud.
pub(super) struct Cloud {
    http: reqwest::Client,
    pub(super) config: Config,
    /// The site tag on this node's servers.
    pub(super) site: String,
    /// The default site tag, which other nodes may use too. Each node finds its own servers under it by their tags.
    pub(super) shared: Option<&'static str>,
    built_in: Arc<Rules>,
    /// The operator's rules, if configured.
    library: Option<RuleLibrary>,
    session: Mutex<Session>,
    /// Serializes logins.
    logging_in: tokio::sync::Mutex<()>,
    login_guard: LoginGuard,
    /// Held while a security group is looked up and created.
    pub(super) creating_group: tokio::sync::Mutex<()>,
    /// The IDs of the servers that this process has seen, by tag.
    pub(super) server_ids: Mutex<BTreeMap<String, String>>,
}

impl Cloud {
    /// `owner` is the node's owner ID, if it provided one.
    pub(super) fn new(config: Config, owner: Option<String>) -> Result<Self, String> {
        // Only the first installation takes effect, and every caller installs the same provider.
        adapter_dial::tls::install_provider();
        let mut builder = reqwest::Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(Duration::from_millis(config.request_ms))
            // Send tokens only to the URLs in the catalogue.
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        let read = |path: &std::path::PathBuf| {
            let key = format!("ca_file: {}", path.display());
            std::fs::read(path).map_err(|error| format!("{key}: {error}")).map(|pem| (key, pem))
        };
        let inline = config.ca_pem.as_ref().map(|pem| ("ca_pem".to_owned(), pem.clone().into_bytes()));
        if let Some((key, pem)) = config.ca_file.as_ref().map(read).transpose()?.or(inline) {
            let certificates =
                reqwest::Certificate::from_pem_bundle(&pem).map_err(|error| format!("{key}: {error}"))?;
            if certificates.is_empty() {
                return Err(format!("{key}: expected certificates in PEM"));
            }
            builder = builder.tls_certs_only(certificates);
        }
        let http = builder.build().map_err(|error| error.to_string())?;
        let built_in = Arc::new(Config::rules()?);
        // Problems with rule files are reported in the health notes.
        let library = config.rules_dir.as_deref().map(|folder| RuleLibrary::open(folder).0);
        let shared = (config.site.is_none() && owner.is_some()).then_some(DEFAULT_SITE);
        let site = config.site.clone().or(owner).unwrap_or_else(|| DEFAULT_SITE.to_owned());
        let (session, logging_in) = (Mutex::default(), tokio::sync::Mutex::default());
        Ok(Self {
            http,
            config,
            site,
            shared,
            built_in,
            library,
            session,
            logging_in,
            login_guard: LoginGuard::default(),
            creating_group: tokio::sync::Mutex::default(),
            server_ids: Mutex::default(),
        })
    }

    fn session(&self) -> std::sync::MutexGuard<'_, Session> {
        self.session.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The rules for `pool` (`""` if not yet known) and the negotiated Nova version.
    pub(super) fn rules(&self, pool: &str) -> Arc<Rules> {
        let chosen = self.library.as_ref().and_then(|library| {
            let version = self.session().versions.get(&Service::Compute).copied();
            let version = version.map(|version| version.to_string()).unwrap_or_default();
            library.choose(KIND, &version, pool)
        });
        chosen.unwrap_or_else(|| Arc::clone(&self.built_in))
    }

    /// Reloads changed rule files.
    pub(super) fn reload_rules(&self) {
        if let Some(library) = &self.library {
            library.reload();
        }
    }

    /// Current problems with the rule files.
    pub(super) fn rule_notes(&self) -> Vec<String> {
        let problems = self.library.iter().flat_map(RuleLibrary::problems);
        problems.map(|problem| format!("{}: {}", problem.path.display(), problem.why)).collect()
    }

    /// Stores the credential of the current call. Background tasks use the most recent one.
    pub(super) fn take_credential(&self) {
        let Some(secret) = adapter_protocol::plugin::credential(&self.config.credential) else { return };
        let mut session = self.session();
        if session.credential.as_ref().is_none_or(|known| known.expose() != secret.expose()) {
            session.credential = Some(secret);
            session.token = None;
        }
    }

    /// Returns a valid token, logging in if necessary. `refused` is a token that a service has just rejected.
    async fn token(&self, refused: Option<&Arc<Token>>) -> Result<Arc<Token>, CloudError> {
        let usable = |session: &Session| {
            let token = session.token.as_ref()?;
            let old = refused.is_some_and(|refused| Arc::ptr_eq(refused, token));
            (!old && Instant::now() < token.renew_at).then(|| Arc::clone(token))
        };
        if let Some(token) = usable(&self.session()) {
            return Ok(token);
        }
        let _one_at_a_time = self.logging_in.lock().await;
        if let Some(token) = usable(&self.session()) {
            return Ok(token);
        }
        let secret = self.session().credential.clone();
        let name = &self.config.credential;
        let secret =
            secret.ok_or_else(|| CloudError::Setup(format!("credential: the call did not include {name:?}")))?;
        let fingerprint = Sha256::digest(secret.expose()).into();
        self.login_guard.check(&fingerprint).map_err(CloudError::LoginRefused)?;
        let token = match self.log_in(&secret).await {
            Err(CloudError::Refused { status: 401, message, .. }) => {
                self.session().token = None;
                let why = format!("Keystone refused the credential {name:?}: {message}");
                return Err(CloudError::LoginRefused(self.login_guard.refuse(fingerprint, &why)));
            }
            result => Arc::new(result?),
        };
        self.session().token = Some(Arc::clone(&token));
        Ok(token)
    }

    async fn log_in(&self, secret: &Secret) -> Result<Token, CloudError> {
        let Config { url, credential, .. } = &self.config;
        let login = Credential::login(secret.expose());
        let login = login.map_err(|why| CloudError::Setup(format!("credential: {credential:?} {why}")))?;
        let post = |url: String| self.http.post(url).json(&login).send();
        let failed = |error: reqwest::Error| unreachable("identity", &error);
        let mut response = post(format!("{url}/auth/tokens")).await.map_err(failed)?;
        // `auth_url` in clouds.yaml often has no version.
        if response.status() == StatusCode::NOT_FOUND && !url.ends_with("/v3") {
            response = post(format!("{url}/v3/auth/tokens")).await.map_err(failed)?;
        }
        let id = response.headers().get("x-subject-token").and_then(|id| id.to_str().ok()).map(str::to_owned);
        let body = body_of("identity", response).await.map_err(CloudError::of_list)?;
        let cannot = |why: String| CloudError::Unreachable { service: "identity", why };
        let response: LoginResponse = serde_json::from_slice(&body).map_err(|error| cannot(error.to_string()))?;
        let id = id.ok_or_else(|| cannot("the response has no token".to_owned()))?;
        Token::read(id, response, &self.config, Instant::now()).map_err(CloudError::Setup)
    }

    /// The ID of the credential's project.
    pub(super) async fn project(&self) -> Result<String, CloudError> {
        Ok(self.token(None).await?.project.clone())
    }

    /// Whether the catalogue has the service.
    pub(super) async fn has(&self, service: Service) -> Result<bool, CloudError> {
        Ok(self.token(None).await?.endpoints.contains_key(&service))
    }

    /// The microversion to use with a service. Negotiated once, then cached.
    pub(super) async fn version(&self, service: Service) -> Result<Option<Version>, CloudError> {
        let (least, most) = match service {
            Service::Compute => COMPUTE_VERSIONS,
            Service::Placement => PLACEMENT_VERSIONS,
            _ => return Ok(None),
        };
        if let Some(version) = self.session().versions.get(&service) {
            return Ok(Some(*version));
        }
        let response: Value = self.request(service, Method::GET, "/", None, None).await.map_err(CloudError::of_list)?;
        // Nova returns `version`; Placement returns `versions`.
        let one = response.get("version").or_else(|| response.get("versions")?.as_array()?.last());
        let text = |name: &str| one?.get(name)?.as_str();
        let found = text("max_version").or_else(|| text("version")).unwrap_or_default();
        let too_old = || CloudError::TooOld { service: service.name(), expected: least, found: found.to_owned() };
        let version = Version::parse(found).filter(|found| *found >= least).ok_or_else(too_old)?.min(most);
        self.session().versions.insert(service, version);
        Ok(Some(version))
    }

    /// Sends a GET request.
    pub(super) async fn get<T: DeserializeOwned>(&self, service: Service, path: &str) -> Result<T, CloudError> {
        let version = self.version(service).await?;
        self.request(service, Method::GET, path, None, version).await
    }

    /// Sends a GET request and maps 404 to `None`.
    pub(super) async fn find<T: DeserializeOwned>(
        &self,
        service: Service,
        path: &str,
    ) -> Result<Option<T>, CloudError> {
        match self.get(service, path).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is_status(404) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a POST request.
    pub(super) async fn post(&self, service: Service, path: &str, body: &Value) -> Result<Value, CloudError> {
        let version = self.version(service).await?;
        self.request(service, Method::POST, path, Some(body), version).await
    }

    /// Sends a DELETE request and treats 404 as success.
    pub(super) async fn delete(&self, service: Service, path: &str) -> Result<(), CloudError> {
        let version = self.version(service).await?;
        match self.request::<Value>(service, Method::DELETE, path, None, version).await {
            Ok(_) => Ok(()),
            Err(error) if error.is_status(404) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn request<T: DeserializeOwned>(
        &self,
        service: Service,
        method: Method,
        path: &str,
        body: Option<&Value>,
        version: Option<Version>,
    ) -> Result<T, CloudError> {
        let mut token = self.token(None).await?;
        let mut renewed = false;
        loop {
            let base = token.endpoints.get(&service).ok_or(CloudError::NoService(service.name()))?;
            let mut request = self.http.request(method.clone(), format!("{base}{path}"));
            request = request.header("X-Auth-Token", token.id.as_str()).header("Accept", "application/json");
            if let Some(version) = version {
                request = request.header("OpenStack-API-Version", format!("{} {version}", service.name()));
            }
            if let Some(body) = body {
                request = request.json(body);
            }
            let response = request.send().await.map_err(|error| unreachable(service.name(), &error))?;
            if response.status() == StatusCode::UNAUTHORIZED && !renewed {
                // The token may have been revoked or its key rotated. Log in again, once.
                renewed = true;
                token = self.token(Some(&token)).await?;
                continue;
            }
            let body = body_of(service.name(), response).await?;
            let body: &[u8] = if body.is_empty() { b"null" } else { &body };
            return serde_json::from_slice(body).map_err(|error| CloudError::Unreachable {
                service: service.name(),
                why: format!("cannot parse the response to {}: {error}", path.split('?').next().unwrap_or(path)),
            });
        }
    }

    /// Maps a cloud error to an adapter error. The rules classify error responses.
    pub(super) fn refusal(&self, error: &CloudError) -> AdapterError {
        match error {
            CloudError::Unreachable { .. } | CloudError::LoginRefused(_) | CloudError::Setup(_) => {
                AdapterError::passing(ReasonCode::AdapterDown, error.to_string())
            }
            CloudError::Refused { service, status, message } => {
                let code = self.code(service, *status, message);
                let is_about_networks = message.contains("Multiple possible networks");
                let hint = if is_about_networks {
                    " Set `network` in the plugin's config."
                } else if message.contains("port_security_enabled") {
                    " Enable the network's port security, or let servers reach each other with `security_groups = []`."
                } else {
                    ""
                };
                AdapterError { retryable: code.is_retryable(), reason: Reason::new(code, format!("{error}{hint}")) }
            }
            CloudError::NoService(_) | CloudError::TooOld { .. } => {
                AdapterError::fatal(ReasonCode::BackendUnsupported, error.to_string())
            }
        }
    }

    /// The reason code for a platform error message. Pass `server` as `service` for a server's fault.
    pub(super) fn code(&self, service: &str, status: u16, message: &str) -> ReasonCode {
        let source = json!({ "service": service, "status": status, "message": message });
        match self.rules("").convert(Direction::North, "fault", &source) {
            Ok(found) => {
                let code = found["code"].as_str().unwrap_or_default();
                ReasonCode::ALL.iter().copied().find(|known| known.code() == code).unwrap_or(ReasonCode::Internal)
            }
            Err(error) => {
                tracing::warn!(%error, "the rules failed to classify a platform error");
                ReasonCode::Internal
            }
        }
    }
}

fn unreachable(service: &'static str, error: &reqwest::Error) -> CloudError {
    let mut why = String::new();
    if error.is_timeout() {
        "request timed out".clone_into(&mut why);
    } else {
        // The outer error holds the URL, which may be long. The innermost one holds the cause.
        let mut source = std::error::Error::source(error);
        while let Some(inner) = source {
            why = inner.to_string();
            source = inner.source();
        }
        if why.is_empty() {
            why = error.to_string();
        }
    }
    CloudError::Unreachable { service, why }
}

/// Reads a successful response's body, or turns an error response into an error with its message.
async fn body_of(service: &'static str, mut response: reqwest::Response) -> Result<Vec<u8>, CloudError> {
    let status = response.status();
    let limit = if status.is_success() { RESPONSE_BYTES_MAX } else { ERROR_BYTES_MAX };
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(|error| unreachable(service, &error))? {
        if body.len() + piece.len() > limit {
            if status.is_success() {
                let why = format!("the response has more than {limit} bytes");
                return Err(CloudError::Unreachable { service, why });
            }
            break;
        }
        body.extend_from_slice(&piece);
    }
    if status.is_success() {
        return Ok(body);
    }
    Err(CloudError::Refused { service, status: status.as_u16(), message: message_of(&body) })
}

/// Extracts the human-readable message from an error response. Each service nests it differently.
fn message_of(body: &[u8]) -> String {
    fn sentence(value: &Value, depth: u8) -> Option<String> {
        match value {
            Value::Object(pairs) => {
                let named = ["message", "detail"].iter().find_map(|name| pairs.get(*name)?.as_str());
                named.map(str::to_owned).or_else(|| {
                    let mut inner = pairs.values();
                    (depth > 0).then(|| inner.find_map(|value| sentence(value, depth - 1)))?
                })
            }
            Value::Array(items) if depth > 0 => items.iter().find_map(|value| sentence(value, depth - 1)),
            _ => None,
        }
    }
    let found = serde_json::from_slice(body).ok().and_then(|value: Value| sentence(&value, 3));
    let text = found.unwrap_or_else(|| String::from_utf8_lossy(body).into_owned());
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(300).collect()
}
