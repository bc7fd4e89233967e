//! Keeps the sessions of device logins for as long as the provider accepts their refresh tokens (RFC 6749, section 6).
//!
//! Authenticating a request never waits for the provider. A background task redeems each refresh token, and a session
//! ends if that is refused, or has not succeeded for as long as a session without renewal lasts. A refusal also
//! ends the user's browser sessions, which the provider cannot be asked about, and raises an alert.

use super::accounts::Profile;
use super::credentials::Endpoint;
use super::{Claims, Inner, Sso, id_token};
use crate::directory::{Change, Token};
use crate::service::now;
use crate::sessions::{LIFETIME, Started};
use adapter_contract::vault::Vault;
use data_encoding::BASE64;
use jiff::Timestamp;
use node_api::access::token_id;
use node_api::alerts::NewAlert;
use node_api::problem::ApiError;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Well below the 30 minutes after which Keycloak, by default, drops an unused refresh token.
const CHECK_EVERY: Duration = Duration::from_secs(600);

/// What ties a session to the user's account at the provider.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Renewal {
    /// Encrypted with the vault's key, in Base64.
    refresh_token: String,
    /// When the provider last confirmed the user.
    pub(super) confirmed: Timestamp,
}

impl Renewal {
    /// When the session ends, unless the provider confirms the user again.
    pub fn deadline(&self) -> Timestamp {
        self.confirmed + LIFETIME
    }
}

/// The token endpoint's response to a refresh token.
#[derive(Deserialize)]
struct Refreshed {
    access_token: String,
    id_token: Option<String>,
    /// Set if the provider rotates it.
    refresh_token: Option<String>,
}

impl Sso {
    /// Sets where alerts about rejected users go. Call it before [`Self::renew_sessions`].
    #[doc(hidden)]
    pub fn send_alerts_to(&self, alert: Box<dyn Fn(NewAlert) + Send + Sync>) {
        self.0.alert.get_or_init(|| alert);
    }

    /// Lets device logins outlast 12 hours. Returns the task that checks them with the provider until `stop`.
    #[doc(hidden)]
    pub fn renew_sessions(self, vault: Arc<Vault>, stop: CancellationToken) -> impl Future<Output = Option<()>> {
        self.0.vault.get_or_init(|| vault);

        stop.run_until_cancelled_owned(async move {
            loop {
                self.check_sessions().await;
                tokio::time::sleep(CHECK_EVERY).await;
            }
        })
    }

    /// Makes a session that has just begun renewing, if the provider has issued a refresh token for it.
    pub(super) async fn begin_renewal(&self, started: Started, token: Option<String>) -> Result<Started, ApiError> {
        let encrypted = token_id(&started.token).zip(token).and_then(|(id, token)| self.encrypt(id, &token));
        let Some(refresh_token) = encrypted else { return Ok(started) };

        self.0.access.make_renewing(started, Some(Renewal { refresh_token, confirmed: now() })).await
    }

    pub(super) async fn check_sessions(&self) {
        let renewing = |(id, token): (&String, &Token)| token.renewal.as_ref().map(|_| id.clone());
        let sessions: Vec<String> = self.0.access.read().tokens.iter().filter_map(renewing).collect();

        for session in sessions {
            if let Err(error) = self.check_session(&session).await {
                tracing::warn!(session, cause = error.detail, "failed to confirm a session with the identity provider");
            }
        }
    }

    async fn check_session(&self, id: &str) -> Result<(), ApiError> {
        let Inner { access, provider, .. } = &*self.0;
        let Some(session) = access.read().tokens.get(id).cloned() else { return Ok(()) };
        let Some(renewal) = &session.renewal else { return Ok(()) };

        if !session.is_active(now()) {
            return self.end_session(id, &session.user, "it was not used or not confirmed in time").await;
        }
        let Some(refresh_token) = self.decrypt(id, renewal) else {
            return self.end_session(id, &session.user, "the issuer or the vault's key has changed").await;
        };

        let metadata = provider.metadata().await?;
        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token.as_str())];
        let refreshed: Refreshed = match provider.post(Endpoint::Token, &metadata.token_endpoint, &form).await? {
            Err(rejection) if rejection.error == "invalid_grant" || rejection.error == "access_denied" => {
                return self.reject_user(id, &session.user, &format!("the provider reported {rejection}")).await;
            }
            response => response?,
        };

        // The old token is used up, even if the next step fails.
        if let Some(rotated) = refreshed.refresh_token.as_deref().and_then(|token| self.encrypt(id, token)) {
            self.update_renewal(id, |renewal| renewal.refresh_token = rotated).await?;
        }

        // The next login updates the groups, and records that in the audit log.
        if self.current_profile(&refreshed).await?.is_some_and(|profile| !access.is_backed_by(&session.user, &profile))
        {
            return self.reject_user(id, &session.user, "the user has left a group at the provider").await;
        }
        self.update_renewal(id, |renewal| renewal.confirmed = now()).await
    }

    /// Returns `None` if the provider states nothing about the user after a login.
    async fn current_profile(&self, refreshed: &Refreshed) -> Result<Option<Profile>, ApiError> {
        let Inner { config, provider, .. } = &*self.0;
        let access_token = Some(refreshed.access_token.as_str());

        let claims: Option<Claims> = match &refreshed.id_token {
            Some(token) => {
                let claims = id_token::verify(provider, config, token, None).await?;
                Some(self.with_user_info(claims, access_token).await?)
            }
            None => provider.user_info(access_token).await?,
        };
        Ok(claims.map(|claims| Profile::of(&claims, config)))
    }

    /// Does nothing if the session has ended meanwhile.
    pub(super) async fn update_renewal(&self, id: &str, update: impl FnOnce(&mut Renewal)) -> Result<(), ApiError> {
        let updated = |session: &Token| {
            let mut session = session.clone();
            update(session.renewal.as_mut()?);
            Some(Change::Token(id.to_owned(), Some(session)))
        };

        let access = &self.0.access;
        access
            .change(&Caller::operator(), |directory| {
                let session = directory.tokens.get(id).filter(|session| session.is_active(now()));
                Ok((Vec::from_iter(session.and_then(updated)), ()))
            })
            .await
    }

    async fn end_session(&self, id: &str, user: &str, cause: &str) -> Result<(), ApiError> {
        tracing::info!(session = id, user, cause, "ending a single sign-on session");
        self.0.access.change(&Caller::operator(), |directory| Ok((directory.revoke_with_sessions(id), ()))).await
    }

    /// Ends the refused session `id` and all of the user's sessions without a refresh token, and raises an alert.
    ///
    /// The user's other renewing sessions get their own check. API tokens stay, because a provider refuses an expired
    /// refresh token with the same error as that of a removed user.
    async fn reject_user(&self, id: &str, user: &str, cause: &str) -> Result<(), ApiError> {
        tracing::warn!(session = id, user, cause, "ending the sessions of a user whom the provider does not confirm");

        let operator = Caller::operator();
        let revoked = self.0.access.change(&operator, |directory| {
            let mut changes = Vec::new();
            let mut api_tokens = 0_usize;

            for (other, token) in directory.tokens_of(user) {
                let is_unchecked = token.session && token.renewal.is_none() && token.is_active(now());
                if other == id || is_unchecked {
                    changes.extend(directory.revoke_with_sessions(other));
                } else if !token.session && token.is_active(now()) {
                    api_tokens += 1;
                }
            }
            Ok((changes, api_tokens))
        });
        let api_tokens = revoked.await?;

        if let Some(alert) = self.0.alert.get() {
            alert(NewAlert {
                kind: "user_rejected",
                subject: user.to_owned(),
                summary: format!(
                    "the sessions of {user} were ended: {cause}; API tokens that still work: {api_tokens}"
                ),
                next_step: format!(
                    "If the user has left, run `causeway user disable {user}`, which stops the tokens too."
                ),
                user: Some(user.to_owned()),
                ..NewAlert::default()
            });
        }
        Ok(())
    }

    /// Binds a refresh token to its session and issuer, so that it is never sent to another provider.
    fn context(&self, id: &str) -> Vec<u8> {
        format!("refresh token {id} {}", self.0.config.issuer).into_bytes()
    }

    fn encrypt(&self, id: &str, refresh_token: &str) -> Option<String> {
        let vault = self.0.vault.get().filter(|_| !refresh_token.is_empty())?;
        Some(BASE64.encode(&vault.encrypt(&self.context(id), refresh_token.as_bytes())))
    }

    fn decrypt(&self, id: &str, renewal: &Renewal) -> Option<String> {
        let encrypted = BASE64.decode(renewal.refresh_token.as_bytes()).ok()?;
        let secret = self.0.vault.get()?.decrypt(&self.context(id), &encrypted)?;
        String::from_utf8(secret.expose().to_vec()).ok()
    }
}
