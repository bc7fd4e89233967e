//! Authentication. Tokens are kept in memory only. They are renewed before they expire, when the platform rejects them,
//! and when the underlying secrets change. A refused password is not sent again for a while.

use super::failure::{Failure, Retry, network, retry_after};
use super::fault::shown;
use super::file::{AuthText, Encoding, SecretText, TokenText};
use crate::southbound::{Credentials, Endpoint, Fingerprint, LoginGuard, read_bounded};
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use reqwest::header::{HeaderName, HeaderValue};
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Maximum size of a token response.
const TOKEN_RESPONSE_BYTES_MAX: usize = 64 << 10;

struct Token {
    value: Zeroizing<String>,
    refresh: Option<Zeroizing<String>>,
    until: Option<Instant>,
    /// Hash of the secrets used to obtain the token.
    secrets: Fingerprint,
    number: u64,
}

/// Authentication state for one platform.
#[derive(Default)]
pub(super) struct SignIn {
    token: tokio::sync::Mutex<(Option<Token>, u64)>,
    logins: LoginGuard,
    /// The Basic password that the platform last accepted.
    accepted: tokio::sync::Mutex<Option<Fingerprint>>,
}

/// The one request that may try a Basic password that the platform has not accepted yet.
pub(super) struct Trial<'a> {
    accepted: tokio::sync::MutexGuard<'a, Option<Fingerprint>>,
    password: Fingerprint,
}

impl Trial<'_> {
    /// Lets later requests use the password concurrently.
    pub(super) fn accept(mut self) {
        *self.accepted = Some(self.password);
    }
}

/// An authentication header and the serial number of its token (0 for a static secret).
pub(super) type Signed = (HeaderName, HeaderValue, u64);

pub(super) fn not_permitted(why: impl Into<String>) -> AdapterError {
    AdapterError::fatal(ReasonCode::NotPermitted, why)
}

pub(super) fn text_of(name: &str, credentials: &Credentials) -> Result<Zeroizing<String>, AdapterError> {
    let secret = credentials.get(name)?;
    let text = std::str::from_utf8(secret.expose())
        .map_err(|_| not_permitted(format!("the credential {name:?} is not valid UTF-8")))?;
    Ok(Zeroizing::new(text.trim_end_matches(['\n', '\r']).to_owned()))
}

fn header(name: &str, prefix: &str, value: &str, number: u64) -> Result<Signed, AdapterError> {
    let wrong = || not_permitted(format!("the secret cannot be sent in the header {name:?}"));
    let text = Zeroizing::new(format!("{prefix}{value}"));
    let mut value = HeaderValue::from_str(&text).map_err(|_| wrong())?;
    value.set_sensitive(true);
    Ok((HeaderName::try_from(name).map_err(|_| wrong())?, value, number))
}

impl SignIn {
    /// Returns the authentication header for the next request, fetching a token if necessary.
    pub(super) async fn sign(
        &self,
        auth: &AuthText,
        endpoint: &Endpoint,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Option<Signed>, Failure> {
        match auth {
            // A signature covers the whole request, so the client adds it last.
            AuthText::None | AuthText::AwsSigv4(_) => Ok(None),
            AuthText::Header { header: name, prefix, credential } => {
                Ok(Some(header(name, prefix, &text_of(credential, credentials)?, 0)?))
            }
            AuthText::Basic { credential } => {
                let pair = text_of(credential, credentials)?;
                let encoded = Zeroizing::new(data_encoding::BASE64.encode(pair.as_bytes()));
                self.logins.check(&fingerprint(encoded.as_bytes())).map_err(not_permitted)?;
                Ok(Some(header("authorization", "Basic ", &encoded, 0)?))
            }
            AuthText::Token(how) => {
                let (fields, secrets) = fields_of(&how.fields, credentials)?;
                // Hold the lock while fetching, so that concurrent callers share one token request.
                let mut current = self.token.lock().await;
                let now = Instant::now();
                let fresh = |token: &Token| token.secrets == secrets && token.until.is_none_or(|until| now < until);
                if !current.0.as_ref().is_some_and(fresh) {
                    self.logins.check(&secrets).map_err(not_permitted)?;
                    current.1 += 1;
                    let number = current.1;
                    let old = current.0.take().filter(|token| token.secrets == secrets);
                    let refreshed = match old.and_then(|token| token.refresh) {
                        Some(refresh) => {
                            let (mut fields, _) = fields_of(&how.refresh_fields, credentials)?;
                            fields.insert(how.refresh_as.clone(), refresh);
                            request_token(how, fields, endpoint, timeout).await.ok()
                        }
                        None => None,
                    };
                    let (value, refresh, until) = match refreshed {
                        Some(response) => response,
                        None => {
                            request_token(how, fields, endpoint, timeout).await.map_err(|failure| {
                                match &failure.error.reason {
                                    reason if reason.code == ReasonCode::NotPermitted => {
                                        not_permitted(self.logins.refuse(secrets, &reason.detail)).into()
                                    }
                                    _ => failure,
                                }
                            })?
                        }
                    };
                    current.0 = Some(Token { value, refresh, until, secrets, number });
                }
                let token = current.0.as_ref().expect("the token was fresh or has just been stored");
                Ok(Some(header(&how.header, &how.prefix, &token.value, token.number)?))
            }
        }
    }

    /// Makes requests with an untried Basic password take turns, so that a wrong one is sent only once. Call this before
    /// [`Self::sign`], and keep the result until the response is known.
    pub(super) async fn trial(&self, auth: &AuthText, credentials: &Credentials) -> Option<Trial<'_>> {
        let AuthText::Basic { credential } = auth else { return None };
        let password = fingerprint(credentials.get(credential).ok()?.expose());
        let accepted = self.accepted.lock().await;
        (*accepted != Some(password)).then_some(Trial { accepted, password })
    }

    /// Records that the platform responded with 401 to a request with this header. Only a password can lock an account.
    pub(super) fn unauthorized(&self, auth: &AuthText, sent: &HeaderValue, why: &str) {
        if let (AuthText::Basic { .. }, Some(encoded)) = (auth, sent.as_bytes().strip_prefix(b"Basic ")) {
            self.logins.refuse(fingerprint(encoded), why);
        }
    }

    /// Discards the rejected token `number`, so that the next request fetches a new one. Returns `false` for a static
    /// secret, which cannot be renewed.
    pub(super) async fn refused(&self, number: u64) -> bool {
        let mut current = self.token.lock().await;
        if current.0.as_ref().is_some_and(|token| token.number == number) {
            current.0 = None;
        }
        number > 0
    }
}

fn fingerprint(secret: &[u8]) -> Fingerprint {
    Sha256::digest(secret).into()
}

type Fields = BTreeMap<String, Zeroizing<String>>;

fn fields_of(
    texts: &BTreeMap<String, SecretText>,
    credentials: &Credentials,
) -> Result<(Fields, Fingerprint), AdapterError> {
    let mut hash = Sha256::new();
    let mut fields = Fields::new();
    for (name, text) in texts {
        let value = match text {
            SecretText::Text(text) => Zeroizing::new(text.clone()),
            SecretText::Secret(secret) => text_of(&secret.credential, credentials)?,
        };
        hash.update((value.len() as u64).to_be_bytes());
        hash.update(value.as_bytes());
        fields.insert(name.clone(), value);
    }
    Ok((fields, hash.finalize().into()))
}

fn at<'a>(response: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(response, |value, step| value.get(step))
}

type TokenGrant = (Zeroizing<String>, Option<Zeroizing<String>>, Option<Instant>);

async fn request_token(
    how: &TokenText,
    fields: Fields,
    endpoint: &Endpoint,
    timeout: Duration,
) -> Result<TokenGrant, Failure> {
    let mut url = endpoint.url.clone();
    url.path_segments_mut()
        .map_err(|()| not_permitted("the base URL cannot have a path"))?
        .pop_if_empty()
        .extend(&how.path);
    let (kind, body) = match how.encoding {
        Encoding::Form => ("application/x-www-form-urlencoded", form(&fields)),
        Encoding::Json => ("application/json", json(&fields)?),
    };
    let request = endpoint.http.post(url).timeout(timeout).header("content-type", kind).body(body.as_bytes().to_vec());
    let down = |why: String| Failure {
        error: AdapterError::passing(ReasonCode::AdapterDown, format!("sign-in: {why}")),
        retry: Retry::NotDone,
        after: None,
        unauthorized: None,
    };
    let began = Instant::now();
    let response = request.send().await.map_err(|error| down(network(&error)))?;
    let status = response.status();
    let token_header = how.token_header.as_ref().and_then(|name| response.headers().get(name)).cloned();
    let after = retry_after(response.headers());
    let body = read_bounded(response, TOKEN_RESPONSE_BYTES_MAX).await.map_err(|problem| down(problem.to_string()))?;
    let body = Zeroizing::new(body);
    if matches!(status.as_u16(), 400 | 401 | 403) {
        // Include the body: it explains what is wrong and contains no token.
        let excerpt = shown(&String::from_utf8_lossy(&body[..body.len().min(600)]));
        return Err(not_permitted(format!("sign-in: HTTP {}: {excerpt}", status.as_u16())).into());
    }
    if status.as_u16() == 429 {
        let error = AdapterError::passing(ReasonCode::Busy, "sign-in: HTTP 429");
        return Err(Failure { error, retry: Retry::NotDone, after, unauthorized: None });
    }
    if !status.is_success() {
        return Err(Failure { after, ..down(format!("HTTP {}", status.as_u16())) });
    }
    let json: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let token = match (&how.token_header, token_header) {
        (Some(_), header) => header.and_then(|value| value.to_str().ok().map(str::to_owned)),
        (None, _) => at(&json, &how.token).and_then(Value::as_str).map(str::to_owned),
    };
    let token = token.filter(|token| !token.is_empty()).map(Zeroizing::new).ok_or_else(|| {
        let place = how.token_header.as_ref().unwrap_or(&how.token);
        down(format!("the response has no token at {place:?}"))
    })?;
    let lifetime =
        at(&json, &how.expires_s).and_then(Value::as_u64).map(|seconds| Duration::from_secs(seconds.min(31_536_000)));
    let until = lifetime.map(|lifetime| began + lifetime - Duration::from_secs(how.early_s).min(lifetime / 2));
    let refresh = how.refresh_token.as_ref().and_then(|path| at(&json, path)).and_then(Value::as_str);
    Ok((token, refresh.map(|text| Zeroizing::new(text.to_owned())), until))
}

fn form(fields: &Fields) -> Zeroizing<String> {
    let mut url = reqwest::Url::parse("form:").expect("a scheme alone is an address");
    url.query_pairs_mut().extend_pairs(fields.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    Zeroizing::new(url.query().unwrap_or_default().to_owned())
}

fn json(fields: &Fields) -> Result<Zeroizing<String>, AdapterError> {
    let mut whole = Map::new();
    for (name, value) in fields {
        let mut place = &mut whole;
        let (path, last) = name.rsplit_once('.').map_or((None, name.as_str()), |(path, last)| (Some(path), last));
        for step in path.into_iter().flat_map(|path| path.split('.')) {
            let below = place.entry(step.to_owned()).or_insert_with(|| Value::Object(Map::new()));
            place = below
                .as_object_mut()
                .ok_or_else(|| not_permitted(format!("[http.auth] fields: {name} is nested under a string field")))?;
        }
        place.insert(last.to_owned(), Value::String(value.to_string()));
    }
    Ok(Zeroizing::new(Value::Object(whole).to_string()))
}
