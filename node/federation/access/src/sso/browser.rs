//! The authorisation code flow with PKCE, for browsers.
//!
//! The OAuth `state` is the encrypted login, bound to a random cookie. Only the browser that began a login can complete
//! it, and its tabs can log in concurrently.

use super::credentials::Endpoint;
use super::pending::Key;
use super::provider::Tokens;
use super::rejection::Rejection;
use super::{Sso, already_used, quoted, refused};
use crate::sessions::Started;
use node_api::problem::ApiError;
use reqwest::Url;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use utoipa::IntoParams;

pub(crate) const LOGIN_PATH: &str = "/v1/sso/login";
pub(crate) const CALLBACK_PATH: &str = "/v1/sso/callback";
/// The time that a user has to log in at the provider.
pub(crate) const LOGIN_S: u64 = 900;
const RETURN_TO_DEFAULT: &str = "/v1/whoami";
const RETURN_TO_BYTES_MAX: usize = 512;

#[derive(Serialize, Deserialize)]
pub(super) struct State(pub Key, pub String);

/// The provider's response. Providers add parameters of their own, which are ignored.
#[derive(Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct Callback {
    /// The authorisation code.
    pub code: Option<String>,
    /// The value that the login sent.
    pub state: Option<String>,
    /// The provider's issuer (RFC 9207).
    pub iss: Option<String>,
    /// The OAuth error code, if the login failed.
    pub error: Option<String>,
    /// The provider's explanation of the error.
    pub error_description: Option<String>,
}

/// Resolves `return_to` to a URL of this node. Browsers read `\` as `/`, and skip tabs and line breaks.
fn local_url(public_url: &Url, path: &str) -> Result<Url, ApiError> {
    let is_path = path.starts_with('/') && !path.starts_with("//") && path.len() <= RETURN_TO_BYTES_MAX;
    let is_plain = !path.contains(|c: char| c == '\\' || c.is_control());
    let url = public_url.join(path).ok().filter(|url| is_path && is_plain && url.origin() == public_url.origin());
    url.ok_or_else(|| {
        let expected = format!("expected a path on this node, such as /tasks, of at most {RETURN_TO_BYTES_MAX} bytes");
        ApiError::parameter("return_to", expected)
    })
}

impl Sso {
    fn public_url(&self) -> Result<&Url, ApiError> {
        let missing = || ApiError::not_found("single sign-on for browsers at this node: `oidc.public_url` is not set");
        self.0.public_url.as_ref().ok_or_else(missing)
    }

    /// The URL of one of this node's routes, as browsers reach it.
    pub(crate) fn url_of(&self, path: &str) -> Result<String, ApiError> {
        Ok(local_url(self.public_url()?, path)?.into())
    }

    /// Returns the provider's URL to which to send the browser. `binding` is the value of its login cookie.
    pub(crate) async fn begin_browser(
        &self,
        address: Option<IpAddr>,
        binding: &str,
        return_to: Option<&str>,
    ) -> Result<String, ApiError> {
        let return_to = return_to.unwrap_or(RETURN_TO_DEFAULT);
        self.url_of(return_to)?;
        let _slot = self.0.slots.take(address)?;
        let metadata = self.0.provider.metadata().await?;
        let key = Key::generate(LOGIN_S);
        let mut url = Url::parse(&metadata.authorization_endpoint).expect("discovery validated the URL");
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.0.config.client_id)
            .append_pair("redirect_uri", &self.url_of(CALLBACK_PATH)?)
            .append_pair("scope", &self.0.config.scopes.join(" "))
            .append_pair("state", &self.0.cipher.encrypt(&State(key, return_to.to_owned()), &associated(binding)))
            .append_pair("nonce", &key.nonce())
            .append_pair("code_challenge", &key.code_challenge())
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    /// Completes a login. Returns the session, and the URL to which to send the browser.
    pub(crate) async fn finish_browser(
        &self,
        address: Option<IpAddr>,
        binding: Option<&str>,
        callback: Callback,
    ) -> Result<(Started, String), ApiError> {
        let begin_again = format!("Begin the login again at {}.", self.url_of(LOGIN_PATH)?);
        let stale = |detail: &str| refused(detail).hint(&begin_again);
        let binding = binding.ok_or_else(|| {
            stale("the login cookie is missing: the login expired, or began in another browser or at another host name")
        })?;
        let state = callback.state.and_then(|state| self.0.cipher.decrypt(&state, &associated(binding)));
        let State(key, return_to) = state
            .ok_or_else(|| stale("the state is not that of a login which this browser began since the node started"))?;
        if key.is_expired() {
            return Err(stale("the login has expired"));
        }
        if self.0.completed.update(key, |entry| entry.is_some()) {
            return Err(already_used());
        }
        if let Some(issuer) = callback.iss.filter(|issuer| *issuer != self.0.config.issuer) {
            return Err(refused(format!("the response is from the issuer {}, not this node's", quoted(&issuer))));
        }
        if let Some(error) = callback.error {
            return Err(Rejection::new(error, callback.error_description, callback.code.as_deref().as_slice()).into());
        }
        let code = callback.code.ok_or_else(|| stale("the identity provider sent no code"))?;
        let _slot = self.0.slots.take(address)?;
        let (redirect_uri, verifier) = (self.url_of(CALLBACK_PATH)?, key.code_verifier());
        let form = [
            ("grant_type", "authorization_code"),
            ("code", &code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", &verifier),
        ];
        let metadata = self.0.provider.metadata().await?;
        let tokens: Tokens = self.0.provider.post(Endpoint::Token, &metadata.token_endpoint, &form).await??;

        let started = self.complete(key, &tokens, Some(&key.nonce())).await?;
        self.keep_login(&started, tokens.access_token.as_deref(), &tokens.issued).await?;
        Ok((started, self.url_of(&return_to)?))
    }
}

/// The associated data of a state. The prefix separates it from device handles.
pub(super) fn associated(binding: &str) -> String {
    format!("browser:{binding}")
}
