//! Checks users with the provider by redeeming their refresh tokens (RFC 6749, section 6).
//!
//! Authenticating a request never waits for the provider. A background task redeems each token, and `leavers` decides
//! what a refusal means. A [`Renewal`] is stored in one of two places:
//!
//! - in the session of a device login, which ends if it goes unconfirmed for as long as a session without renewal lasts;
//! - in the account, as its one kept [`Login`]: that of a browser, or of a session that has lapsed. It renews nothing,
//!   and is checked for as long as the user has a session or an API token that a rejection would end.

use super::accounts::Profile;
use super::credentials::Endpoint;
use super::leavers::{Probe, Refusal, Verdict, inferred_verdict, stated_verdict};
use super::provider::Issued;
use super::rejection::Rejection;
use super::{Claims, Inner, Sso, id_token};
use crate::directory::{Change, Directory, Token};
use crate::service::now;
use crate::sessions::{LIFETIME, Started};
use adapter_contract::vault::Vault;
use data_encoding::BASE64;
use jiff::{SignedDuration, Timestamp};
use node_api::access::token_id;
use node_api::alerts::NewAlert;
use node_api::problem::ApiError;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Well below the 30 minutes after which Keycloak, by default, drops an unused refresh token.
const CHECK_EVERY: Duration = Duration::from_secs(600);
/// How long a kept login is retried without a confirmation.
const UNCONFIRMED_KEPT: SignedDuration = SignedDuration::from_hours(30 * 24);
/// An access token with less time left may have expired by the provider's clock.
const ACCESS_MARGIN: SignedDuration = SignedDuration::from_secs(60);

/// The provider's tokens for one login. They are encrypted with the vault's key, in Base64.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Renewal {
    refresh_token: String,
    /// When the provider last confirmed the user.
    pub(super) confirmed: Timestamp,
    /// When the refresh token expires, if the provider has stated that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) expires: Option<Timestamp>,
    /// The latest access token, and when it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access_token: Option<(String, Timestamp)>,
    /// Set from before the refresh token is sent until new tokens are stored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_unanswered: bool,
}

impl Renewal {
    /// When the session ends, unless the provider confirms the user again.
    pub fn deadline(&self) -> Timestamp {
        self.confirmed + LIFETIME
    }
}

/// A login that can be checked with the provider.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Login {
    /// The id of the session that it began, which may have ended.
    pub session: String,
    pub created: Timestamp,
    pub renewal: Renewal,
}

impl Login {
    fn of(id: &str, session: &Token) -> Option<Self> {
        Some(Self { session: id.to_owned(), created: session.created, renewal: session.renewal.clone()? })
    }
}

/// The token endpoint's response to a refresh token.
#[derive(Deserialize)]
struct Refreshed {
    access_token: String,
    id_token: Option<String>,
    #[serde(flatten)]
    issued: Issued,
}

impl Directory {
    fn kept_login(&self, user: &str) -> Option<&Login> {
        self.users.get(user)?.external.as_ref()?.kept_login.as_ref()
    }

    /// The changes that end a user's lapsed sessions, and keep the newest of their logins while it protects anything.
    fn retire_logins(&self, user: &str) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut logins = Vec::from_iter(self.kept_login(user).cloned());
        for (id, session) in self.tokens_of(user).filter(|(_, session)| !session.is_active(now())) {
            if let Some(login) = Login::of(id, session) {
                changes.extend(self.revoke_with_sessions(id));
                logins.push(login);
            }
        }

        let has_access = self.tokens_of(user).any(|(_, token)| token.is_active(now()));
        logins.retain(|login| has_access && now() < login.renewal.confirmed + UNCONFIRMED_KEPT);
        let newest = logins.into_iter().max_by_key(|login| login.created);

        if newest.as_ref().map(|login| &login.session) != self.kept_login(user).map(|login| &login.session) {
            changes.extend(self.change_link(user, |link| link.kept_login = newest));
        }
        changes
    }

    fn logins_of(&self, user: &str) -> Vec<Login> {
        let of_sessions = self.tokens_of(user).filter_map(|(id, session)| Login::of(id, session));
        of_sessions.chain(self.kept_login(user).cloned()).collect()
    }
}

impl Sso {
    /// Sets where alerts about rejected users go. Call it before [`Self::renew_sessions`].
    pub fn send_alerts_to(&self, alert: Box<dyn Fn(NewAlert) + Send + Sync>) {
        self.0.alert.get_or_init(|| alert);
    }

    /// Lets device logins outlast 12 hours. Returns the task that checks them with the provider until `stop`.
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
    pub(super) async fn begin_renewal(
        &self,
        started: Started,
        access_token: Option<&str>,
        issued: &Issued,
    ) -> Result<Started, ApiError> {
        let Some(login) = self.new_login(&started, access_token, issued) else { return Ok(started) };
        self.0.access.make_renewing(started, Some(login.renewal)).await
    }

    /// Keeps the refresh token of a browser's session, which it does not prolong.
    pub(super) async fn keep_login(
        &self,
        started: &Started,
        access_token: Option<&str>,
        issued: &Issued,
    ) -> Result<(), ApiError> {
        // Without this scope, each check would keep the browser logged in at the provider.
        let is_offline = self.0.config.scopes.iter().any(|scope| scope == "offline_access");
        let Some(login) = self.new_login(started, access_token, issued).filter(|_| is_offline) else { return Ok(()) };

        let keep = |directory: &Directory| {
            let change = directory.change_link(&started.user, |link| link.kept_login = Some(login));
            Ok((Vec::from_iter(change), ()))
        };
        self.0.access.change(&Caller::operator(), keep).await
    }

    fn new_login(&self, started: &Started, access_token: Option<&str>, issued: &Issued) -> Option<Login> {
        let id = token_id(&started.token)?;
        let mut renewal = Renewal {
            refresh_token: self.encrypt(id, issued.refresh_token.as_deref()?)?,
            confirmed: now(),
            expires: None,
            access_token: None,
            is_unanswered: false,
        };
        self.accept_tokens(id, &mut renewal, access_token, issued);
        Some(Login { session: id.to_owned(), created: now(), renewal })
    }

    fn accept_tokens(&self, id: &str, renewal: &mut Renewal, access_token: Option<&str>, issued: &Issued) {
        if let Some(rotated) = issued.refresh_token.as_deref().and_then(|token| self.encrypt(id, token)) {
            renewal.refresh_token = rotated;
            renewal.expires = None;
        }
        renewal.expires = issued.refresh_expiry(now()).or(renewal.expires);
        renewal.access_token = access_token.and_then(|token| self.encrypt(id, token)).zip(issued.access_expiry(now()));
        renewal.is_unanswered = false;
    }

    pub(super) async fn check_sessions(&self) {
        let users: BTreeSet<String> = {
            let directory = self.0.access.read();
            let renewing = directory.tokens.values().filter(|token| token.renewal.is_some()).map(|token| &token.user);
            let keeping = directory.users.keys().filter(|user| directory.kept_login(user).is_some());
            renewing.chain(keeping).cloned().collect()
        };

        for user in users {
            if let Err(error) = self.check_user(&user).await {
                tracing::warn!(user, cause = error.detail, "failed to store the check of a user");
            }
        }
    }

    async fn check_user(&self, user: &str) -> Result<(), ApiError> {
        let access = &self.0.access;
        access.change(&Caller::operator(), |directory| Ok((directory.retire_logins(user), ()))).await?;
        let logins = access.read().logins_of(user);

        let mut refusals = Vec::new();
        let mut is_confirmed = false;
        for login in logins {
            match self.check_login(user, &login).await {
                Ok(Some((verdict, cause))) => refusals.push(Refusal { session: login.session, verdict, cause }),
                Ok(None) => is_confirmed = true,
                Err(error) => {
                    tracing::warn!(
                        user,
                        cause = error.detail,
                        "failed to confirm a session with the identity provider"
                    );
                }
            }
        }
        self.settle(user, &refusals, is_confirmed).await
    }

    /// Returns the verdict and its cause, unless the provider confirms the user.
    async fn check_login(&self, user: &str, login: &Login) -> Result<Option<(Verdict, String)>, ApiError> {
        let Inner { config, access, provider, .. } = &*self.0;
        let id = login.session.as_str();
        let Some(refresh_token) = self.decrypt(id, &login.renewal.refresh_token) else {
            return Ok(Some((Verdict::Aged, "the issuer or the vault's key has changed".to_owned())));
        };

        let metadata = provider.metadata().await?;
        self.update_renewal(user, id, |renewal| renewal.is_unanswered = true).await?;

        let form = [("grant_type", "refresh_token"), ("refresh_token", refresh_token.as_str())];
        let refreshed: Refreshed = match provider.post(Endpoint::Token, &metadata.token_endpoint, &form).await? {
            Err(rejection) if rejection.refuses_grant() => {
                let verdict = self.judge(&rejection, login).await;
                return Ok(Some((verdict, format!("the provider reported {rejection}"))));
            }
            response => response?,
        };

        // The old token is used up, even if the next step fails.
        let access_token = Some(refreshed.access_token.as_str());
        self.update_renewal(user, id, |renewal| self.accept_tokens(id, renewal, access_token, &refreshed.issued))
            .await?;

        // The next login updates the groups, and records that in the audit log.
        let profile = self.current_profile(&refreshed).await?;
        if let Some(mismatch) = profile.and_then(|profile| access.mismatch(user, &profile, config)) {
            return Ok(Some(mismatch));
        }

        self.update_renewal(user, id, |renewal| renewal.confirmed = now()).await?;
        Ok(None)
    }

    async fn judge(&self, rejection: &Rejection, login: &Login) -> Verdict {
        if let Some(verdict) = stated_verdict(rejection, login, now()) {
            return verdict;
        }

        let unexpired = login.renewal.access_token.as_ref().filter(|(_, expires)| now() + ACCESS_MARGIN < *expires);
        let probe = match unexpired.and_then(|(token, _)| self.decrypt(&login.session, token)) {
            Some(token) => self.0.provider.probe(&token).await.unwrap_or(Probe::NotRefused),
            None => Probe::Impossible,
        };
        inferred_verdict(login, probe, now())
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

    /// Does nothing if the login has ended meanwhile.
    pub(super) async fn update_renewal(
        &self,
        user: &str,
        id: &str,
        update: impl FnOnce(&mut Renewal),
    ) -> Result<(), ApiError> {
        let updated = |directory: &Directory| {
            if let Some(mut login) = directory.kept_login(user).filter(|login| login.session == id).cloned() {
                update(&mut login.renewal);
                return directory.change_link(user, |link| link.kept_login = Some(login));
            }

            let mut session = directory.tokens.get(id).filter(|session| session.is_active(now()))?.clone();
            update(session.renewal.as_mut()?);
            Some(Change::Token(id.to_owned(), Some(session)))
        };
        self.0.access.change(&Caller::operator(), |directory| Ok((Vec::from_iter(updated(directory)), ()))).await
    }

    /// Binds a token to its session and issuer, so that it is never sent to another provider.
    fn context(&self, id: &str) -> Vec<u8> {
        format!("refresh token {id} {}", self.0.config.issuer).into_bytes()
    }

    fn encrypt(&self, id: &str, token: &str) -> Option<String> {
        let vault = self.0.vault.get().filter(|_| !token.is_empty())?;
        Some(BASE64.encode(&vault.encrypt(&self.context(id), token.as_bytes())))
    }

    fn decrypt(&self, id: &str, token: &str) -> Option<String> {
        let encrypted = BASE64.decode(token.as_bytes()).ok()?;
        let secret = self.0.vault.get()?.decrypt(&self.context(id), &encrypted)?;
        String::from_utf8(secret.expose().to_vec()).ok()
    }
}
