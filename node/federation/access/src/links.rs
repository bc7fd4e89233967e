//! One-time login links, with which someone who holds a credential logs a browser in.
//!
//! The session has the scope of that credential, and ends when it expires or is revoked. Unused links are kept in memory
//! only, so a restart cancels them.

use crate::directory::{Change, Token};
use crate::service::{Access, invalid};
use crate::sessions::Started;
use jiff::{SignedDuration, Timestamp};
use node_api::auth::{ApiKey, OPERATOR};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_http::audited;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

const TTL_S_DEFAULT: u64 = 300;
const TTL_S_MAX: u64 = 86_400;
/// Maximum number of unused links per user. Creating another cancels the oldest.
const PENDING_MAX: usize = 20;
/// In an [`Issuer`], what precedes the fingerprint of the node's API key.
const KEY_PREFIX: &str = "api.key:";

/// The credential that asked for a link.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Issuer {
    /// The id of the token or session, or [`KEY_PREFIX`] and the key's fingerprint.
    pub id: String,
    /// See [`Token::is_login`].
    pub is_login: bool,
}

fn key_id(key: &ApiKey) -> String {
    format!("{KEY_PREFIX}{}", key.fingerprint())
}

struct Link {
    /// SHA-256 of the code.
    hash: [u8; 32],
    user: String,
    issuer: Issuer,
    expires: Timestamp,
}

/// The unused links, oldest first.
#[derive(Default)]
pub(crate) struct Links(Mutex<VecDeque<Link>>);

impl Links {
    fn unexpired(&self) -> MutexGuard<'_, VecDeque<Link>> {
        let mut links = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = timestamp();
        links.retain(|link| now < link.expires);
        links
    }

    fn add(&self, new: Link) {
        let mut links = self.unexpired();
        if links.iter().filter(|link| link.user == new.user).count() >= PENDING_MAX
            && let Some(oldest) = links.iter().position(|link| link.user == new.user)
        {
            links.remove(oldest);
        }
        links.push_back(new);
    }

    fn take(&self, code: &str) -> Option<Link> {
        let (mut links, hash) = (self.unexpired(), <[u8; 32]>::from(Sha256::digest(code)));
        let at = links.iter().position(|link| link.hash == hash)?;
        links.remove(at)
    }
}

impl Access {
    /// Creates a link for the caller. Returns its code and when it expires.
    pub(crate) fn create_link(
        &self,
        caller: &Caller,
        key: &ApiKey,
        ttl_s: Option<u64>,
    ) -> Result<(String, Timestamp), ApiError> {
        let ttl_s = ttl_s.unwrap_or(TTL_S_DEFAULT);
        if !(1..=TTL_S_MAX).contains(&ttl_s) {
            return Err(invalid("ttl_s", format!("expected 1 to {TTL_S_MAX} seconds")));
        }
        let mut expires = crate::service::now() + SignedDuration::from_secs(ttl_s.cast_signed() + 1);
        let issuer = match caller.credential() {
            None => Issuer { id: key_id(key), is_login: false },
            Some(credential) => {
                let is_login = self.read().tokens.get(&credential.id).map(Token::is_login);
                let is_login = is_login.ok_or_else(|| ApiError::new(Code::Denied, "a ticket cannot log in"))?;
                expires = expires.min(credential.expires);
                Issuer { id: credential.id.clone(), is_login }
            }
        };
        let code = data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>());
        self.links().add(Link { hash: Sha256::digest(&code).into(), user: caller.user().to_owned(), issuer, expires });
        Ok((code, expires))
    }

    /// Uses a link up and begins its session.
    pub(crate) async fn redeem_link(&self, code: &str) -> Result<Started, ApiError> {
        let Link { user, issuer, .. } = self.links().take(code.trim()).ok_or_else(|| {
            ApiError::new(
                Code::Unauthenticated,
                "this login link was already used, has expired or is not from this node",
            )
            .hint("Get a new one with `causeway portal`.")
        })?;
        audited::note_principal(&user, None);
        self.change(&Caller::operator(), |directory| {
            let parent = directory.tokens.get(&issuer.id);
            if let Some(parent) = parent {
                directory.rights_through(parent, timestamp())?;
                audited::note("issued_by", &issuer.id);
            } else if !issuer.id.starts_with(KEY_PREFIX) {
                return Err(ApiError::new(
                    Code::Unauthenticated,
                    "the token that asked for this link no longer exists",
                ));
            }
            let issuer_id = issuer.id.clone();
            let (changes, started) = directory.begin_limited_session(&user, "link", |session| Token {
                permissions: parent.and_then(|parent| parent.permissions),
                project: parent.and_then(|parent| parent.project.clone()),
                expires: parent.map_or(session.expires, |parent| parent.expires.min(session.expires)),
                issuer: Some(issuer),
                ..session
            });
            // Making room for the session must not end its issuer: nothing could then revoke it along with its origin.
            if changes.iter().any(|change| matches!(change, Change::Token(id, _) if *id == issuer_id)) {
                let error = ApiError::new(Code::Conflict, format!("user {user} has too many sessions"));
                return Err(error.hint("Log out of some, and ask for a new link."));
            }
            Ok((changes, started))
        })
        .await
    }

    /// Ends the sessions that an API key other than `key` began. Call it before serving requests.
    ///
    /// # Errors
    /// The change cannot be stored.
    pub async fn end_sessions_of_replaced_keys(&self, key: &ApiKey) -> Result<(), ApiError> {
        let current = key_id(key);
        let is_replaced = |issuer: &Issuer| issuer.id.starts_with(KEY_PREFIX) && issuer.id != current;
        self.change(&Caller::operator(), |directory| {
            let stale =
                directory.tokens_of(OPERATOR).filter(|(_, token)| token.issuer.as_ref().is_some_and(is_replaced));
            Ok((stale.flat_map(|(id, _)| directory.revoke_with_sessions(id)).collect(), ()))
        })
        .await
    }
}
