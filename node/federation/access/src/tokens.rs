//! API tokens. A token is `cwk_ID.SECRET`; the node stores its hash. It has its user's current rights, within its scope.

use crate::directory::{Change, Directory, Token, User};
use crate::service::{Access, check_holds, check_text, invalid, missing, now};
use jiff::{SignedDuration, Timestamp};
use node_api::access::{IssuedToken, NewToken, Permission, Rights, TOKEN_PREFIX, TokenView, token_id};
use node_api::auth::OPERATOR;
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_http::audited;
use node_http::caller::{Caller, Credential};
use node_storage::gate::{self, Action};
use sha2::{Digest as _, Sha256};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use subtle::ConstantTimeEq as _;

const DAY_S: u64 = 86_400;
const TTL_S_DEFAULT: u64 = 90 * DAY_S;
const TTL_S_MAX: u64 = 3_653 * DAY_S;
/// Active tokens of one user, not counting sessions.
const ACTIVE_MAX: usize = 100;
/// Stored tokens and sessions of one user. Beyond that, the oldest ended one is dropped early.
const STORED_MAX: usize = 300;
/// How long an ended token stays listed, and is refused with its reason.
const ENDED_KEPT: SignedDuration = SignedDuration::from_hours(30 * 24);

fn refused(detail: impl Into<String>) -> ApiError {
    ApiError::new(Code::Unauthenticated, detail)
        .hint("Log in again with `causeway login`, or ask an administrator for a new token.")
}

/// The refusal of a user whom the identity provider has rejected.
pub(crate) fn suspended(user: &str, since: Timestamp) -> ApiError {
    let detail = format!("the tokens of {user} are suspended: the identity provider rejected the user at {since}");
    ApiError::new(Code::Unauthenticated, detail)
        .hint("They work again once the user logs in with single sign-on, as with `causeway login --sso`.")
}

impl Token {
    /// Creates a token without a scope. Returns its id, its text and the token.
    pub fn generate(user: &str, name: String, session: bool, expires: Timestamp) -> (String, String, Self) {
        let id = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 8]>());
        let text = format!("{TOKEN_PREFIX}{id}.{}", data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>()));
        let token = Self {
            user: user.to_owned(),
            name,
            session,
            hash: Sha256::digest(&text).into(),
            permissions: None,
            project: None,
            created: now(),
            expires,
            idle_s: None,
            renewal: None,
            revoked: None,
            issuer: None,
            last_used: Arc::default(),
            caller: Arc::default(),
        };
        (id, text, token)
    }

    /// The change that revokes this token, unless it is revoked already.
    pub fn revoke(&self, id: &str) -> Option<Change> {
        self.revoked
            .is_none()
            .then(|| Change::Token(id.to_owned(), Some(Self { revoked: Some(now()), renewal: None, ..self.clone() })))
    }

    /// Whether its holder logged in as the user, rather than presenting an API token or key, or a link made with one.
    pub fn is_login(&self) -> bool {
        self.session && self.issuer.as_ref().is_none_or(|issuer| issuer.is_login)
    }

    /// When it expires, unless it is renewed before.
    pub fn ends(&self) -> Timestamp {
        let latest = self.renewal.as_ref().map_or(self.expires, |renewal| renewal.deadline().min(self.expires));
        let Some(idle_s) = self.idle_s else { return latest };
        let used_s = self.last_used.load(Ordering::Relaxed).max(self.created.as_second());

        // The last use is known only to the second.
        let idle_until = Timestamp::from_second(used_s.saturating_add_unsigned(idle_s + 1));
        idle_until.map_or(latest, |until| until.min(latest))
    }

    pub fn is_active(&self, now: Timestamp) -> bool {
        self.revoked.is_none() && now < self.ends()
    }

    fn view(&self, id: &str, directory: &Directory) -> TokenView {
        let last_used = Some(self.last_used.load(Ordering::Relaxed)).filter(|second| *second > 0);
        let state = match (self.revoked, self.is_active(timestamp())) {
            (Some(_), _) => "revoked",
            (None, false) => "expired",
            (None, true) if directory.suspended(&self.user).is_some() => "suspended",
            (None, true) => "active",
        };
        TokenView {
            id: id.to_owned(),
            user: self.user.clone(),
            name: self.name.clone(),
            session: self.session,
            state: state.to_owned(),
            permissions: self.permissions,
            project: self.project.clone(),
            created_at: self.created.to_string(),
            expires_at: self.ends().to_string(),
            last_used_at: last_used.and_then(|second| Timestamp::from_second(second).ok()).map(|at| at.to_string()),
        }
    }
}

impl Directory {
    /// Finds a token by its whole text.
    fn find_token(&self, text: &[u8]) -> Option<(&String, &Token)> {
        let found = self.tokens.get_key_value(token_id(str::from_utf8(text).ok()?)?);
        found.filter(|(_, token)| token.hash.ct_eq(&Sha256::digest(text)).into())
    }

    fn suspended(&self, user: &str) -> Option<Timestamp> {
        self.users.get(user).and_then(User::suspended)
    }

    /// Whether the caller logged in, rather than presenting an API token.
    fn is_session(&self, caller: &Caller) -> bool {
        caller.credential().and_then(|credential| self.tokens.get(&credential.id)).is_some_and(Token::is_login)
    }

    /// The changes that revoke a token, and the sessions that its login links began.
    pub fn revoke_with_sessions(&self, id: &str) -> Vec<Change> {
        let (mut changes, mut pending) = (Vec::new(), Vec::from_iter(self.tokens.get_key_value(id)));
        while let Some((id, token)) = pending.pop() {
            changes.extend(token.revoke(id));
            let is_issued = |other: &Token| other.issuer.as_ref().is_some_and(|issuer| issuer.id == *id);
            pending.extend(self.tokens_of(&token.user).filter(|(_, other)| is_issued(other)));
        }
        changes
    }

    /// Verifies a token's text. Only its holder learns why a token no longer works.
    pub fn authenticate(&self, text: &[u8], now: Timestamp) -> Result<Caller, ApiError> {
        let (id, token) = self
            .find_token(text)
            .ok_or_else(|| refused("the token is not valid at this node; a token works only in its own region"))?;
        let mut cached = token.caller.lock().unwrap_or_else(PoisonError::into_inner);
        let caller = match &*cached {
            Some((revision, caller)) if *revision == self.revision && token.is_active(now) => caller.clone(),
            _ => {
                let rights =
                    self.rights_through(token, now).inspect_err(|_| audited::note_principal(&token.user, Some(id)))?;
                let caller =
                    Caller::new(token.user.clone(), rights, Credential { id: id.clone(), expires: token.expires });
                cached.insert((self.revision, caller)).1.clone()
            }
        };
        token.last_used.store(now.as_second(), Ordering::Relaxed);
        Ok(caller)
    }

    fn no_token(&self, id: &str) -> ApiError {
        audited::hidden_if(self.tokens.contains_key(id), ApiError::not_found("token with this id"))
    }

    /// The rights that a token has now.
    pub fn rights_through(&self, token: &Token, now: Timestamp) -> Result<Rights, ApiError> {
        let kind = if token.session { "session" } else { "token" };
        if let Some(at) = token.revoked {
            return Err(refused(format!("the {kind} was revoked at {at}")));
        }
        if now >= token.ends() {
            return Err(refused(format!("the {kind} expired at {}", token.ends())));
        }
        if token.user == OPERATOR {
            return Ok(Rights::all());
        }
        let rights = self.current_rights(&token.user)?;
        let is_scoped = token.permissions.is_some() || token.project.is_some();
        Ok(if is_scoped { rights.limited(token.permissions, token.project.as_deref()) } else { rights })
    }

    /// The rights of a user who is neither disabled nor suspended.
    pub fn current_rights(&self, user: &str) -> Result<Rights, ApiError> {
        if user == OPERATOR {
            return Ok(Rights::all());
        }
        if self.users.get(user).is_none_or(|user| user.disabled) {
            return Err(refused(format!("user {user} is disabled")).hint("Ask an administrator of the region."));
        }
        if let Some(since) = self.suspended(user) {
            return Err(suspended(user, since));
        }
        Ok(self.rights_of(user))
    }

    /// The changes that add a token, and drop the user's oldest ended one if too many are stored.
    pub fn add_token(&self, id: &str, token: Token) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.tokens_of(&token.user).count() >= STORED_MAX {
            let ended = self.tokens_of(&token.user).filter(|(_, old)| !old.is_active(token.created));
            changes.extend(ended.min_by_key(|(_, old)| old.created).map(|(id, _)| Change::Token(id.clone(), None)));
        }
        changes.push(Change::Token(id.to_owned(), Some(token)));
        changes
    }

    /// The changes that store the uses since `since`, and remove tokens that ended long ago.
    pub fn sweep_tokens(&self, since: Timestamp, now: Timestamp) -> Vec<Change> {
        let change = |(id, token): (&String, &Token)| {
            if now.duration_since(token.revoked.unwrap_or(token.ends())) > ENDED_KEPT
                && gate::allows(Action::ExpireRecords)
            {
                return Some(Change::Token(id.clone(), None));
            }
            let was_used = token.last_used.load(Ordering::Relaxed) >= since.as_second();
            was_used.then(|| Change::Token(id.clone(), Some(token.clone())))
        };
        self.tokens.iter().filter_map(change).collect()
    }
}

fn may_see(caller: &Caller, token: &Token) -> bool {
    let region = caller.rights().region;
    token.user == caller.user() || region.has(Permission::Directory) || region.has(Permission::Users)
}

impl Access {
    /// The tokens that the caller may see, optionally of one user.
    pub(crate) fn tokens(&self, caller: &Caller, user: Option<&str>) -> Vec<TokenView> {
        let directory = self.read();
        let wanted = |token: &Token| may_see(caller, token) && user.is_none_or(|user| token.user == user);
        let tokens = directory.tokens.iter().filter(|(_, token)| wanted(token));
        tokens.map(|(id, token)| token.view(id, &directory)).collect()
    }

    pub(crate) fn token(&self, caller: &Caller, id: &str) -> Result<TokenView, ApiError> {
        let directory = self.read();
        let token = directory.tokens.get(id).filter(|token| may_see(caller, token));
        token.map(|token| token.view(id, &directory)).ok_or_else(|| directory.no_token(id))
    }

    /// Creates a token. Users create their own from a session, so that a leaked token cannot renew itself.
    pub(crate) async fn create_token(&self, caller: &Caller, request: NewToken) -> Result<IssuedToken, ApiError> {
        let NewToken { user, name, permissions, project, ttl_s } = request;
        let (user, ttl_s) = (user.unwrap_or_else(|| caller.user().to_owned()), ttl_s.unwrap_or(TTL_S_DEFAULT));
        check_text("name", &name)?;
        if !(1..=TTL_S_MAX).contains(&ttl_s) {
            return Err(invalid("ttl_s", format!("expected 1 to {TTL_S_MAX} seconds (10 years)")));
        }
        if permissions.is_some_and(|permissions| permissions.is_empty()) {
            return Err(invalid("permissions", "expected at least one permission, or no list for all of the user's"));
        }
        self.change(caller, |directory| {
            let presented = caller.credential().and_then(|credential| directory.tokens.get(&credential.id));
            match presented.filter(|token| token.user == user) {
                Some(token) if token.is_login() => {}
                Some(_) if !caller.rights().region.has(Permission::Users) => {
                    let hint = "Log in with `causeway login` first, or ask an administrator.";
                    return Err(ApiError::new(Code::Denied, "a token cannot create another token").hint(hint));
                }
                _ => {
                    directory.managed_user(caller, &user, "create a token for this user")?;
                }
            }
            if let Some(project) = &project {
                let is_visible = !caller.rights().in_project(project).in_project().is_empty();
                if !is_visible || !directory.has_project(project) {
                    return Err(audited::hidden_if(directory.has_project(project), missing("project", project)));
                }
            }
            let created = now();
            if directory.tokens_of(&user).filter(|(_, token)| !token.session && token.is_active(created)).count()
                >= ACTIVE_MAX
            {
                let detail = format!("{user} already has {ACTIVE_MAX} active tokens");
                return Err(ApiError::new(Code::Conflict, detail).hint("Revoke one first."));
            }
            // Round up, so that the token lasts at least as long as asked.
            let expires = created + SignedDuration::from_secs(ttl_s.cast_signed() + 1);
            let (id, text, token) = Token::generate(&user, name, false, expires);
            let token = Token { permissions, project, ..token };
            let details = token.view(&id, directory);
            Ok((directory.add_token(&id, token), IssuedToken { token: text, details }))
        })
        .await
    }

    /// Revokes a token for whoever knows its text, such as someone who found it in a log.
    pub(crate) async fn revoke_token_by_text(&self, caller: &Caller, text: &str) -> Result<TokenView, ApiError> {
        self.change(caller, |directory| {
            let (id, token) =
                directory.find_token(text.as_bytes()).ok_or_else(|| ApiError::not_found("token with this text"))?;
            let revoked = TokenView { state: "revoked".to_owned(), ..token.view(id, directory) };
            Ok((directory.revoke_with_sessions(id), revoked))
        })
        .await
    }

    /// Revokes a token or session. That also ends its open streams.
    pub(crate) async fn revoke_token(&self, caller: &Caller, id: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            let token = directory.tokens.get(id).filter(|token| may_see(caller, token));
            let token = token.ok_or_else(|| directory.no_token(id))?;
            audited::note("user", &token.user);
            let is_logout = token.session && caller.credential().is_some_and(|credential| credential.id == id);
            if token.user != caller.user() {
                caller.require(Permission::Users, None)?;
            } else if !is_logout && !directory.is_session(caller) && !caller.rights().region.has(Permission::Users) {
                let hint = "Give the whole token instead, log in with `causeway login`, or ask an administrator.";
                return Err(ApiError::new(Code::Denied, "a token cannot revoke tokens by their id").hint(hint));
            }
            check_holds(caller, &directory.rights_through(token, now()).unwrap_or_default(), "revoke this token")?;
            Ok((directory.revoke_with_sessions(id), ()))
        })
        .await
    }
}
