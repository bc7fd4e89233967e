//! Single sign-on: the node as an OpenID Connect client.
//!
//! Browsers use the authorisation code flow with PKCE, and the CLI uses the device flow. Both end in a verified ID token,
//! from which the node finds or creates an account and begins its own session. Of the provider's tokens, it keeps those
//! with which it can check the user again (`renewal`).
//!
//! Anyone can begin a login, so the node stores nothing for one: its state is encrypted and carried by the client.

mod accounts;
mod browser;
mod credentials;
mod device;
pub mod fuzzing;
mod id_token;
mod leavers;
mod overage;
mod pending;
mod provider;
mod rejection;
mod renewal;
mod slots;
#[cfg(test)]
mod tests;

pub(crate) use accounts::External;
pub(crate) use browser::{CALLBACK_PATH, Callback, LOGIN_PATH, LOGIN_S};
pub(crate) use device::Polled;
pub(crate) use renewal::Renewal;

use crate::Access;
use crate::sessions::Started;
use accounts::Profile;
use adapter_contract::vault::Vault;
use consensus_base::shared::Shared;
use node_api::alerts::NewAlert;
use node_api::problem::{ApiError, Code};
use node_config::OidcSection;
use pending::{Cipher, Recent};
use provider::{Provider, Tokens};
use reqwest::Url;
use serde_json::Value;
use slots::Slots;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// A file that the `[oidc]` section names cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use `oidc.{key}` {}: {cause}", path.display())]
pub struct SsoError {
    key: &'static str,
    path: PathBuf,
    cause: String,
}

/// Single sign-on through one provider. Cheap to clone.
#[derive(Clone)]
pub struct Sso(Shared<Inner>);

struct Inner {
    config: OidcSection,
    public_url: Option<Url>,
    access: Access,
    provider: Provider,
    cipher: Cipher,
    /// Logins that have succeeded, so that none succeeds twice.
    completed: Recent<()>,
    polls: Recent<device::Pace>,
    slots: Slots,
    /// Encrypts refresh tokens. Without it, no session is renewed.
    vault: OnceLock<Arc<Vault>>,
    /// Raises an alert about a user whom the provider no longer confirms.
    alert: OnceLock<Box<dyn Fn(NewAlert) + Send + Sync>>,
}

impl Sso {
    /// Returns `None` if no issuer is configured. The provider is first contacted at a login, so a node starts without it.
    pub fn new(config: &OidcSection, access: &Access) -> Result<Option<Self>, SsoError> {
        if config.issuer.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self(Shared::new(Inner {
            config: config.clone(),
            public_url: Url::parse(&config.public_url).ok(),
            access: access.clone(),
            provider: Provider::new(config)?,
            cipher: Cipher::generate(),
            completed: Recent::default(),
            polls: Recent::default(),
            slots: Slots::default(),
            vault: OnceLock::new(),
            alert: OnceLock::new(),
        }))))
    }

    /// Whether browsers reach the node over TLS, which may end at a proxy.
    pub(crate) fn is_https(&self) -> bool {
        self.0.public_url.as_ref().is_some_and(|url| url.scheme() == "https")
    }

    /// Verifies the provider's tokens and begins a session.
    async fn complete(&self, login: pending::Key, tokens: &Tokens, nonce: Option<&str>) -> Result<Started, ApiError> {
        let Inner { config, provider, access, completed, .. } = &*self.0;
        let claims = id_token::verify(provider, config, &tokens.id_token, nonce).await?;
        let claims = self.with_user_info(claims, tokens.access_token.as_deref()).await?;

        if completed.update(login, |entry| entry.replace(()).is_some()) {
            return Err(already_used());
        }
        access.log_in_external(&Profile::of(&claims, config), config).await
    }

    /// Completes an ID token's claims. Some providers release the name and groups only at their UserInfo endpoint.
    async fn with_user_info(&self, mut claims: Claims, access_token: Option<&str>) -> Result<Claims, ApiError> {
        let Inner { config, provider, .. } = &*self.0;
        let lacks = |name| claim(&claims, name).is_null();
        if (lacks(&config.user_claim) || (!config.groups.is_empty() && lacks(&config.groups_claim)))
            && let Some(mut more) = provider.user_info(access_token).await?
        {
            if more.get("sub") != claims.get("sub") {
                return Err(refused("the provider's UserInfo response is about another subject than its ID token"));
            }
            more.append(&mut claims);
            claims = more;
        }
        self.with_overage(claims, access_token).await
    }
}

type Claims = serde_json::Map<String, Value>;

/// Looks up a claim by its name, which may be a URL, or else by a dotted path.
fn claim<'a>(claims: &'a Claims, name: &str) -> &'a Value {
    let nested = || {
        let (first, rest) = name.split_once('.')?;
        rest.split('.').try_fold(claims.get(first)?, |value, part| value.get(part))
    };
    claims.get(name).or_else(nested).unwrap_or(&Value::Null)
}

fn refused(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Unauthenticated, detail)
        .hint("Begin the login again. If it keeps failing, ask an administrator of the region.")
}

fn already_used() -> ApiError {
    refused("this login was already completed; its code works only once")
}

/// Quotes text from the provider for a message.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(200).collect::<String>())
}
