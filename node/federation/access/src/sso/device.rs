//! The device authorisation flow of RFC 8628, for the CLI.
//!
//! The node is the provider's client, so the CLI sees neither the client secret nor the device code. The CLI polls the
//! node, which passes a poll on only as often as the provider allows.

use super::credentials::Endpoint;
use super::pending::Key;
use super::provider::Tokens;
use super::{Sso, already_used, refused};
use crate::sessions::Started;
use node_api::access::DeviceLogin;
use node_api::problem::ApiError;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

const ASSOCIATED: &str = "device";
/// RFC 8628's default interval, and its increase for each `slow_down`.
const INTERVAL_STEP_S: u64 = 5;
const LIFETIME_S_MAX: u64 = 1800;

#[derive(Deserialize)]
struct Authorization {
    device_code: String,
    user_code: String,
    #[serde(alias = "verification_url")]
    verification_uri: String,
    verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Handle {
    key: Key,
    device_code: String,
    interval_s: u64,
}

/// When a login was last polled at the provider, and the interval that the provider wants.
pub(super) struct Pace {
    polled: Instant,
    interval_s: u64,
}

/// The result of a poll.
pub(crate) enum Polled {
    /// Poll again after this many seconds.
    Pending(u64),
    Approved(Started),
}

impl Sso {
    pub(crate) async fn begin_device(&self, address: Option<IpAddr>) -> Result<DeviceLogin, ApiError> {
        let _slot = self.0.slots.take(address)?;
        let metadata = self.0.provider.metadata().await?;
        let url = metadata.device_authorization_endpoint.as_ref().ok_or_else(|| {
            ApiError::not_found("device flow at this node's identity provider")
                .hint("Ask an administrator to enable it there, or to create an API token for you.")
        })?;
        // Providers that enforce PKCE for a client do so in this flow too; the others ignore the parameters.
        let key = Key::generate(LIFETIME_S_MAX);
        let (scope, challenge) = (self.0.config.scopes.join(" "), key.code_challenge());
        let form = [("scope", scope.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
        let begun: Authorization = self.0.provider.post(Endpoint::Device, url, &form).await??;
        [&begun.verification_uri]
            .into_iter()
            .chain(&begun.verification_uri_complete)
            .try_for_each(|url| self.0.provider.check_url(url))?;
        let interval_s = begun.interval.unwrap_or(INTERVAL_STEP_S).clamp(1, LIFETIME_S_MAX);
        Ok(DeviceLogin {
            handle: self.0.cipher.encrypt(&Handle { key, device_code: begun.device_code, interval_s }, ASSOCIATED),
            user_code: begun.user_code,
            verification_uri: begun.verification_uri,
            verification_uri_complete: begun.verification_uri_complete,
            interval_s,
            expires_in_s: begun.expires_in.min(LIFETIME_S_MAX),
        })
    }

    pub(crate) async fn poll_device(&self, address: Option<IpAddr>, handle: &str) -> Result<Polled, ApiError> {
        let Handle { key, device_code, interval_s } = (self.0.cipher.decrypt(handle, ASSOCIATED))
            .ok_or_else(|| refused("the handle is not that of a login which began since the node started"))?;
        if key.is_expired() {
            return Err(refused("the login has expired"));
        }
        if self.0.completed.update(key, |entry| entry.is_some()) {
            return Err(already_used());
        }
        let _slot = self.0.slots.take(address)?;
        let (is_due, interval_s) = self.0.polls.update(key, |pace| {
            let interval_s = pace.as_ref().map_or(interval_s, |pace| pace.interval_s);
            let is_due = pace.as_ref().is_none_or(|pace| pace.polled.elapsed() >= Duration::from_secs(interval_s));
            if is_due {
                *pace = Some(Pace { polled: Instant::now(), interval_s });
            }
            (is_due, interval_s)
        });
        if !is_due {
            return Ok(Polled::Pending(interval_s));
        }
        let verifier = key.code_verifier();
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:device_code"),
            ("device_code", &device_code),
            ("code_verifier", &verifier),
        ];
        let metadata = self.0.provider.metadata().await?;
        match self.0.provider.post::<Tokens>(Endpoint::Token, &metadata.token_endpoint, &form).await? {
            Ok(tokens) => {
                let started = self.complete(key, &tokens, None).await?;
                self.begin_renewal(started, tokens.access_token.as_deref(), &tokens.issued).await.map(Polled::Approved)
            }
            Err(rejection) if rejection.error == "authorization_pending" => Ok(Polled::Pending(interval_s)),
            Err(rejection) if rejection.error == "slow_down" => {
                let interval_s = interval_s + INTERVAL_STEP_S;
                self.0.polls.update(key, |pace| *pace = Some(Pace { polled: Instant::now(), interval_s }));
                Ok(Polled::Pending(interval_s))
            }
            Err(rejection) => Err(rejection.into()),
        }
    }
}
