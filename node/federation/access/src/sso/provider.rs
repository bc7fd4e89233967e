//! The HTTP client of the identity provider: discovery, signing keys, and its token, device and UserInfo endpoints.

use super::credentials::{Credentials, Endpoint, Method};
use super::leavers::Probe;
use super::rejection::Rejection;
use super::{Claims, SsoError, quoted};
use jiff::Timestamp;
use jsonwebtoken::jwk::Jwk;
use node_api::problem::{ApiError, Code};
use node_config::{OidcSection, is_guarded};
use reqwest::{RequestBuilder, StatusCode, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long the discovery document and keys are cached, and so how long a withdrawn key is still accepted.
const CACHED_FOR: Duration = Duration::from_secs(600);
/// How long a failure to fetch them is cached.
const FAILURE_CACHED_FOR: Duration = Duration::from_secs(2);
/// The shortest interval between refreshes that an unknown key causes.
const REFRESH_EVERY: Duration = Duration::from_secs(60);
/// Form fields whose values must not reach a message.
const SECRET_FIELDS: [&str; 4] = ["refresh_token", "code_verifier", "device_code", "code"];

/// The discovery document, with the keys that it refers to.
#[derive(Deserialize)]
pub(super) struct Metadata {
    issuer: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub device_authorization_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    jwks_uri: String,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(skip)]
    pub keys: Vec<Jwk>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// A successful response of the token endpoint.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub id_token: String,
    pub access_token: Option<String>,
    #[serde(flatten)]
    pub issued: Issued,
}

/// The refresh token and the lifetimes in a response of the token endpoint. Some providers quote their numbers.
#[derive(Deserialize)]
pub(super) struct Issued {
    /// After a refresh, set only if the provider rotates it.
    pub refresh_token: Option<String>,
    expires_in: Option<Value>,
    /// Keycloak's name. It sends 0 for a token without a lifetime.
    refresh_expires_in: Option<Value>,
    refresh_token_expires_in: Option<Value>,
}

fn expiry(lifetime_s: Option<&Value>, now: Timestamp) -> Option<Timestamp> {
    let lifetime_s = lifetime_s.and_then(|value| value.as_i64().or_else(|| value.as_str()?.parse().ok()))?;
    Timestamp::from_second(now.as_second().saturating_add(lifetime_s)).ok().filter(|at| *at > now)
}

impl Issued {
    pub fn access_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        expiry(self.expires_in.as_ref(), now)
    }

    pub fn refresh_expiry(&self, now: Timestamp) -> Option<Timestamp> {
        expiry(self.refresh_expires_in.as_ref().or(self.refresh_token_expires_in.as_ref()), now)
    }
}

#[derive(Default)]
struct Cache {
    /// The last result, and until when it is used.
    entry: Option<(Result<Arc<Metadata>, ApiError>, Instant)>,
    refreshed: Option<Instant>,
}

pub(super) struct Provider {
    http: reqwest::Client,
    issuer: String,
    credentials: Credentials,
    /// Held while fetching, so that concurrent logins cause one fetch.
    cache: Mutex<Cache>,
}

fn unavailable(cause: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Unavailable, format!("the identity provider cannot be used: {cause}"))
        .hint("Try again later, or ask an administrator to check the node's `[oidc]` section.")
}

fn file_error(key: &'static str, path: &Path, cause: impl ToString) -> SsoError {
    SsoError { key, path: path.to_owned(), cause: cause.to_string() }
}

/// Reads a configured text file that must not be empty, or returns `None` if the key is not set.
fn read_file(key: &'static str, path: &Path) -> Result<Option<String>, SsoError> {
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let text = std::fs::read(path).and_then(|bytes| node_config::decode_text(&bytes));
    match text.map_err(|error| file_error(key, path, error))?.trim() {
        "" => Err(file_error(key, path, "the file is empty")),
        text => Ok(Some(text.to_owned())),
    }
}

impl Provider {
    pub fn new(config: &OidcSection) -> Result<Self, SsoError> {
        let bad_ca = |cause: String| file_error("ca_file", &config.ca_file, cause);
        let mut builder = reqwest::Client::builder().timeout(TIMEOUT).redirect(reqwest::redirect::Policy::none());
        let is_loopback = !is_https(&config.issuer);
        if is_loopback {
            builder = builder.no_proxy();
        }
        if let Some(pem) = read_file("ca_file", &config.ca_file)? {
            let trusted = reqwest::Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
            builder = builder.tls_certs_only(trusted.ok_or_else(|| bad_ca("it holds no PEM certificate".to_owned()))?);
        } else if is_loopback {
            // Plain HTTP must work on a system without CA certificates.
            builder = builder.tls_certs_only([]);
        }
        Ok(Self {
            http: builder.build().map_err(|error| bad_ca(root_cause(&error)))?,
            issuer: config.issuer.clone(),
            credentials: Credentials::new(
                config.client_id.clone(),
                read_file("client_secret_file", &config.client_secret_file)?,
            ),
            cache: Mutex::default(),
        })
    }

    pub async fn metadata(&self) -> Result<Arc<Metadata>, ApiError> {
        let mut cache = self.cache.lock().await;
        if let Some((result, _)) = cache.entry.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return result.clone();
        }
        let result = self.discover().await;
        let lifetime = if result.is_ok() { CACHED_FOR } else { FAILURE_CACHED_FOR };
        cache.entry = Some((result.clone(), Instant::now() + lifetime));
        result
    }

    /// Fetches the keys again because a token matches none of them, unless that was done recently.
    pub async fn refreshed_metadata(&self) -> Result<Arc<Metadata>, ApiError> {
        {
            let mut cache = self.cache.lock().await;
            if cache.refreshed.is_none_or(|at| at.elapsed() >= REFRESH_EVERY) {
                *cache = Cache { entry: None, refreshed: Some(Instant::now()) };
            }
        }
        self.metadata().await
    }

    async fn discover(&self) -> Result<Arc<Metadata>, ApiError> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let mut metadata: Metadata = get("discovery document", self.http.get(url), &[]).await?;
        if metadata.issuer != self.issuer {
            let (found, configured) = (quoted(&metadata.issuer), &self.issuer);
            return Err(unavailable(format!("its issuer is {found}, but `oidc.issuer` is {configured:?}")));
        }
        let required = [&metadata.authorization_endpoint, &metadata.token_endpoint, &metadata.jwks_uri];
        let optional = metadata.device_authorization_endpoint.iter().chain(&metadata.userinfo_endpoint);
        required.into_iter().chain(optional).try_for_each(|url| self.check_url(url))?;
        let set: KeySet = get("key set", self.http.get(&metadata.jwks_uri), &[]).await?;
        // A key of an unknown type must not make the others unusable.
        metadata.keys = set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect();
        Ok(Arc::new(metadata))
    }

    /// Fails unless a URL from the provider is https. A provider on loopback may also use http there.
    pub fn check_url(&self, url: &str) -> Result<(), ApiError> {
        if is_guarded(url) && (is_https(url) || !is_https(&self.issuer)) {
            return Ok(());
        }
        Err(unavailable(format!("its URL {} is not https", quoted(url))))
    }

    /// Posts a form with the client's credentials. The inner error is the provider's refusal.
    pub async fn post<T: DeserializeOwned>(
        &self,
        endpoint: Endpoint,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<Result<T, Rejection>, ApiError> {
        let (what, metadata, encodings) = (endpoint.name(), self.metadata().await?, self.credentials.encodings());
        // The client's secret is masked first: a caller chooses the code, and could break the secret up with it.
        let mut secrets: Vec<&str> = encodings.iter().map(String::as_str).collect();
        secrets.extend(fields.iter().filter(|(name, _)| SECRET_FIELDS.contains(name)).map(|(_, value)| *value));
        let mut reported: Option<Rejection> = None;
        for method in self.credentials.methods(endpoint, &metadata.token_endpoint_auth_methods_supported) {
            let request = |method| self.credentials.fill(self.http.post(url), method, fields);
            let (mut status, mut body) = send(what, request(method)).await?;
            if Rejection::parse(&body, &[]).is_some_and(|rejection| rejection.forbids_secret()) {
                (status, body) = send(what, request(Method::IdOnly)).await?;
            }

            let result = match Rejection::parse(&body, &secrets).filter(|_| !status.is_server_error()) {
                None => Ok(parse(what, status, &body, &secrets)?),
                Some(rejection) if rejection.may_concern_client() => {
                    // Later methods are the less likely ones, but a forbidden grant shows that one was understood.
                    if reported.is_none() || rejection.error == "unauthorized_client" {
                        reported = Some(rejection);
                    }
                    continue;
                }
                Some(rejection) => Err(rejection),
            };
            // An invalid request may have used up the code, and is then the cause.
            let is_spent = result.as_ref().is_err_and(|rejection| rejection.error == "invalid_grant");
            if is_spent && reported.as_ref().is_some_and(|first| first.error == "invalid_request") {
                break;
            }
            self.credentials.record_accepted(endpoint, method);
            return Ok(result);
        }
        let rejection = reported.expect("there is at least one method");
        tracing::warn!(endpoint = what, cause = %rejection, "the identity provider refused this node's request");
        Ok(Err(rejection))
    }

    /// The user's claims, or `None` if the provider has no such endpoint.
    pub async fn user_info(&self, access_token: Option<&str>) -> Result<Option<Claims>, ApiError> {
        let metadata = self.metadata().await?;
        let (Some(url), Some(token)) = (&metadata.userinfo_endpoint, access_token) else { return Ok(None) };
        get("UserInfo endpoint", self.http.get(url).bearer_auth(token), &[token]).await.map(Some)
    }

    /// Finds out whether an access token that has not expired was revoked.
    pub async fn probe(&self, access_token: &str) -> Result<Probe, ApiError> {
        let metadata = self.metadata().await?;
        let Some(url) = &metadata.userinfo_endpoint else { return Ok(Probe::Impossible) };

        let (status, _) = send("UserInfo endpoint", self.http.get(url).bearer_auth(access_token)).await?;
        let is_refused = matches!(status, StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        Ok(if is_refused { Probe::Refused } else { Probe::NotRefused })
    }

    /// Posts to Microsoft Graph. Entra ID's UserInfo endpoint is part of it, so the token goes to no other host.
    pub async fn ask_graph<T: DeserializeOwned>(&self, path: &str, token: &str, body: &Value) -> Result<T, ApiError> {
        let metadata = self.metadata().await?;
        let url = metadata.userinfo_endpoint.as_ref().and_then(|url| reqwest::Url::parse(url).ok()?.join(path).ok());
        let url = url.ok_or_else(|| unavailable("it has no UserInfo endpoint"))?;

        let request = self.http.post(url).bearer_auth(token).header(header::CONTENT_TYPE, "application/json");
        get("Graph API", request.body(body.to_string()), &[token]).await
    }
}

fn is_https(url: &str) -> bool {
    reqwest::Url::parse(url).is_ok_and(|url| url.scheme() == "https")
}

fn root_cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

async fn get<T: DeserializeOwned>(what: &str, request: RequestBuilder, secrets: &[&str]) -> Result<T, ApiError> {
    let (status, body) = send(what, request).await?;
    parse(what, status, &body, secrets)
}

async fn send(what: &str, request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), ApiError> {
    let failed = |error| unavailable(format!("the request for its {what} failed: {}", root_cause(&error)));
    let mut response = request.header(header::ACCEPT, "application/json").send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Err(unavailable(format!("its {what} sent more than {RESPONSE_BYTES_MAX} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

fn parse<T: DeserializeOwned>(what: &str, status: StatusCode, body: &[u8], secrets: &[&str]) -> Result<T, ApiError> {
    if !status.is_success() {
        let cause = Rejection::parse(body, secrets).map(|error| format!(" with {error}")).unwrap_or_default();
        return Err(unavailable(format!("its {what} returned status {}{cause}", status.as_u16())));
    }
    serde_json::from_slice(body).map_err(|error| {
        // Other messages quote values, which may be tokens.
        let cause = Some(error.to_string()).filter(|text| text.starts_with("missing field"));
        unavailable(format!(
            "its {what} sent an invalid response: {}",
            cause.as_deref().unwrap_or("unexpected content")
        ))
    })
}
