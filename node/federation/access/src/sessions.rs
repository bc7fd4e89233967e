//! Sessions: short-lived tokens that a login issues.

use crate::directory::{Change, Directory, Token};
use crate::service::{Access, now};
use jiff::{SignedDuration, Timestamp};
use node_api::access::Identity;
use node_api::problem::{ApiError, Code};
use node_http::audited;
use node_http::caller::Caller;
use node_http::guard::PasswordGate;

const LIFETIME: SignedDuration = SignedDuration::from_hours(12);
/// Active sessions of one user. A further login ends the oldest.
const ACTIVE_MAX: usize = 50;

/// A session that has begun.
pub(crate) struct Started {
    pub user: String,
    pub token: String,
    pub expires: Timestamp,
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
        let (id, text, token) = Token::generate(user, method.to_owned(), true, now() + LIFETIME);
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
            Some(current) if current.password == stored => Ok(directory.begin_session(user, "password")),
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
