//! Sessions: the tokens that a login issues.
//!
//! A browser's session has a fixed lifetime. That of the CLI or the SDK is renewed by each use, up to a bound, so that a
//! laptop can be closed for as long as a task runs.

use crate::directory::{Change, Directory, Token};
use crate::service::{Access, now};
use crate::sso::Renewal;
use jiff::{SignedDuration, Timestamp};
use node_api::access::{Identity, token_id};
use node_api::problem::{ApiError, Code};
use node_config::SessionsSection;
use node_http::audited;
use node_http::caller::Caller;
use node_http::guard::PasswordGate;

/// Of a session that is not renewed, such as a browser's.
pub(crate) const LIFETIME: SignedDuration = SignedDuration::from_hours(12);
/// Active sessions of one user. A further login ends the oldest.
const ACTIVE_MAX: usize = 50;

/// A session that has begun.
pub(crate) struct Started {
    pub user: String,
    pub token: String,
    pub expires: Timestamp,
}

fn seconds(count: u64) -> SignedDuration {
    SignedDuration::from_secs(count.cast_signed())
}

impl Directory {
    /// The changes that begin a session for a user who has proved their identity.
    pub fn begin_session(&self, user: &str, method: &str) -> (Vec<Change>, Started) {
        self.begin_limited_session(user, method, |session| session)
    }

    /// Like [`Self::begin_session`]; `limit` narrows the session's scope and lifetime.
    pub fn begin_limited_session(
        &self,
        user: &str,
        method: &str,
        limit: impl FnOnce(Token) -> Token,
    ) -> (Vec<Change>, Started) {
        let lifetime = LIFETIME.min(seconds(self.sessions.max_s));
        let (id, text, token) = Token::generate(user, method.to_owned(), true, now() + lifetime);
        let token = limit(token);
        let expires = token.expires;
        audited::note_login(user, &id, method);
        let mut changes = self.add_token(&id, token);
        let active = || self.tokens_of(user).filter(|(_, token)| token.session && token.is_active(now()));
        // Sessions from links go first, so that an API token cannot end all of its user's logins.
        if active().count() >= ACTIVE_MAX
            && let Some((oldest, _)) = active().min_by_key(|(_, token)| (token.issuer.is_none(), token.created))
        {
            changes.extend(self.revoke_with_sessions(oldest));
        }
        (changes, Started { user: user.to_owned(), token: text, expires })
    }
}

impl Access {
    /// Sets how long logins last, and shortens those that began under higher limits. Call it before serving requests.
    pub async fn limit_sessions(&self, limits: &SessionsSection) -> Result<(), ApiError> {
        self.write().sessions = limits.clone();

        let shorten = |(id, token): (&String, &Token)| {
            let expires = token.expires.min(token.created + seconds(limits.max_s));
            let idle_s = token.idle_s.map(|idle_s| idle_s.min(limits.idle_s));
            let is_shortened = token.session && (expires, idle_s) != (token.expires, token.idle_s);
            is_shortened.then(|| {
                Change::Token(id.clone(), Some(Token { expires, idle_s, caller: Default::default(), ..token.clone() }))
            })
        };
        self.change(&Caller::operator(), |directory| Ok((directory.tokens.iter().filter_map(shorten).collect(), ())))
            .await
    }

    /// Lets each use renew a session that has just begun. After single sign-on, it also needs its `renewal`.
    pub(crate) async fn make_renewing(&self, started: Started, renewal: Option<Renewal>) -> Result<Started, ApiError> {
        self.change(&Caller::operator(), |directory| {
            let found = token_id(&started.token).and_then(|id| directory.tokens.get_key_value(id));
            let Some((id, token)) = found else { return Ok((Vec::new(), started)) };

            let expires = token.created + seconds(directory.sessions.max_s);
            let renewing = Token { expires, idle_s: Some(directory.sessions.idle_s), renewal, ..token.clone() };
            Ok((vec![Change::Token(id.clone(), Some(renewing))], Started { expires, ..started }))
        })
        .await
    }

    /// Logs a user in. The refusal is the same for an unknown user and a wrong password.
    pub(crate) async fn log_in(&self, user: &str, password: String, gate: &PasswordGate) -> Result<Started, ApiError> {
        // People type names with capitals, and in the form that `whoami` prints.
        let user = user.trim().to_ascii_lowercase();
        let user = user.strip_suffix(&self.principal("")).unwrap_or(&user);
        let refused = |detail| {
            ApiError::new(Code::Unauthenticated, detail).hint("Try again, or ask an administrator of the region.")
        };
        let wrong = || refused("the user name or the password is wrong");
        // An unknown name may be a mistyped password.
        if self.read().users.contains_key(user) {
            audited::note_principal(user, None);
        }
        let stored = self.read().users.get(user).and_then(|user| user.password.clone());
        let exists = self.read().users.contains_key(user);
        if !gate.check(user, exists, self.hasher().verify(password, stored.clone())).await? {
            return Err(wrong());
        }
        self.change(&Caller::operator(), |directory| match directory.users.get(user) {
            Some(current) if current.password == stored && current.disabled => Err(refused("this user is disabled")),
            Some(current) if current.password == stored => match current.suspended() {
                Some(since) => Err(crate::tokens::suspended(user, since)),
                None => Ok(directory.begin_session(user, "password")),
            },
            _ => Err(wrong()),
        })
        .await
    }

    /// Ends the caller's session.
    pub(crate) async fn log_out(&self, caller: &Caller) -> Result<(), ApiError> {
        let id = caller.credential().map(|credential| credential.id.as_str());
        match id.filter(|id| self.read().tokens.get(*id).is_some_and(|token| token.session)) {
            Some(id) => self.revoke_token(caller, id).await,
            None => Err(ApiError::not_found("session: this request used an API key or token")),
        }
    }

    pub(crate) fn identity(&self, caller: &Caller, csrf_token: Option<String>) -> Identity {
        let groups = self.read().users.get(caller.user()).map(|user| user.groups.iter().cloned().collect());
        Identity {
            user: caller.user().to_owned(),
            principal: self.principal(caller.user()),
            token: caller.credential().map(|credential| credential.id.clone()),
            expires_at: caller.credential().map(|credential| credential.expires.to_string()),
            csrf_token,
            groups: groups.unwrap_or_default(),
            rights: caller.rights().clone(),
        }
    }
}
