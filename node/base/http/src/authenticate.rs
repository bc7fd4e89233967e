//! Finds out who sent a request, and ends its streamed response when its credential stops being valid.

use crate::caller::Caller;
use crate::state::AppState;
use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, Method, header};
use axum::response::Response;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use node_api::access::{CSRF_HEADER, Rights};
use node_api::auth::bearer;
use node_api::problem::{ApiError, Code};
use node_api::tasks::ticket::TICKET_PREFIX;
use node_api::time::timestamp;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The region's users and tokens. `node-access` implements it, and depends on this crate for its routes.
pub trait Authority: Send + Sync {
    /// Verifies a token or session, and records its use.
    fn authenticate(&self, token: &[u8]) -> Result<Caller, ApiError>;
    /// The rights that the token with this id has now, or `None` if it is no longer valid.
    fn rights_of(&self, token_id: &str) -> Option<Rights>;
    /// The rights that a user has now, whatever their tokens. The error says why a user has none at all.
    fn current_rights(&self, user: &str) -> Result<Rights, ApiError>;
    /// Signals every change that may reduce someone's rights.
    fn changes(&self) -> watch::Receiver<()>;
    /// Whether a project exists.
    fn has_project(&self, name: &str) -> bool;
    /// Whether the token with this id may enter the runs of a project. That right has no [`Rights`] entry, because older
    /// clients cannot read a permission that they do not know.
    fn may_exec(&self, _token_id: &str, _project: &str) -> bool {
        false
    }
    /// Whether the token with this id may lift the restrictions of a project's data. It has no entry either.
    fn may_declassify(&self, _token_id: &str, _project: &str) -> bool {
        false
    }
}

/// The value of the session cookie, if the request has one.
pub fn session_cookie<'a>(state: &AppState, headers: &'a HeaderMap) -> Option<&'a str> {
    cookie(headers, state.session_cookie_name())
}

/// The value of a request's cookie.
pub fn cookie<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    // Browsers also send the cookies of other programs on the same host, which may hold any bytes.
    let cookies = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = cookies.filter_map(|pair| str::from_utf8(pair.trim_ascii()).ok()?.split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// The CSRF token of a session. Another site cannot compute it, because it cannot read the cookie.
pub fn csrf_token(session: &str) -> String {
    data_encoding::HEXLOWER.encode(&Sha256::new().chain_update("csrf:").chain_update(session).finalize())
}

/// Identifies the caller by its `Authorization` header or, without one, by its session cookie.
pub(crate) fn authenticate(state: &AppState, method: &Method, headers: &HeaderMap) -> Result<Caller, ApiError> {
    let refused = |detail| ApiError::new(Code::Unauthenticated, detail);
    let invalid = || refused("the API key is not valid for this node");
    if let Some(authorization) = headers.get(header::AUTHORIZATION).map(|value| value.as_bytes()) {
        let token = bearer(authorization).ok_or_else(invalid)?;
        if token.starts_with(TICKET_PREFIX.as_bytes()) {
            return crate::ticket::authenticate(state, token);
        }
        if token.starts_with(node_api::gateway::KEY_PREFIX.as_bytes()) && !state.key().accepts(Some(authorization)) {
            let detail = "a service's key is valid only at /openai/v1 or the service's URL, and only until it expires or is revoked";
            return Err(refused(detail).hint("Use this node's URL with /openai/v1 as the client's base URL."));
        }
        // Only users' tokens contain a dot.
        if !token.contains(&b'.') || state.authority().is_none() {
            return state.key().accepts(Some(authorization)).then(Caller::operator).ok_or_else(invalid);
        }
        let user = state.authority().ok_or_else(invalid)?.authenticate(token);
        // An operator may have written a key of their own into the key file.
        return user.or_else(|error| state.key().accepts(Some(authorization)).then(Caller::operator).ok_or(error));
    }
    let session = session_cookie(state, headers).ok_or_else(|| refused("no API key was sent"))?;
    let caller = state.authority().ok_or_else(invalid)?.authenticate(session.as_bytes())?;
    // Comparing digests keeps the comparison's duration from revealing the token.
    let matches = |sent: &[u8]| Sha256::digest(sent) == Sha256::digest(csrf_token(session));
    let reads = matches!(*method, Method::GET | Method::HEAD);
    if !reads && !headers.get(CSRF_HEADER).is_some_and(|sent| matches(sent.as_bytes())) {
        crate::audited::note_principal(caller.user(), caller.credential().map(|session| session.id.as_str()));
        let detail = "a request that changes something with a session cookie needs the session's `X-CSRF-Token`";
        return Err(ApiError::new(Code::Denied, detail).hint("`GET /v1/whoami` returns it as `csrf_token`."));
    }
    Ok(caller)
}

/// Identifies the caller of a route outside the middleware. Only refusals count against the rate limits.
pub fn identify(state: &AppState, request: &axum::extract::Request) -> Result<Caller, ApiError> {
    authenticate(state, request.method(), request.headers()).map_err(|error| {
        state.metrics().authz_denied.inc();
        let screened = crate::guard::Screening::new(state, request, "").admit::<()>(request, Err(error.clone()));
        screened.err().unwrap_or(error)
    })
}

/// Ends a streamed response once the caller's token expires, is revoked or loses a permission.
pub(crate) fn end_on_revocation(state: &AppState, caller: &Caller, response: Response) -> Response {
    let is_stream = response.body().size_hint().exact().is_none();
    let (Some(authority), Some(_), true) = (state.authority(), caller.credential(), is_stream) else { return response };
    let is_events = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
    let revoked = match caller.ticket() {
        Some(ticket) => crate::ticket::withdrawn(state.clone(), ticket.clone()).boxed(),
        None => revoked(Arc::clone(authority), caller.clone()).boxed(),
    };
    response.map(|body| {
        let pieces = futures::stream::unfold(Some((body.into_data_stream(), revoked)), move |open| async move {
            let (mut pieces, mut revoked) = open?;
            tokio::select! {
                biased;
                // A download is aborted, so that it cannot be taken for complete.
                () = &mut revoked => (!is_events).then(|| (Err(axum::Error::new("the token is no longer valid")), None)),
                piece = pieces.next() => Some((piece?, Some((pieces, revoked)))),
            }
        });
        Body::from_stream(pieces)
    })
}

/// Fails with 403 unless the caller may enter the runs of `project`. The future completes once it no longer may.
pub fn require_exec(state: &AppState, caller: &Caller, project: String) -> Result<BoxFuture<'static, ()>, ApiError> {
    let Some(token) = caller.credential().map(|credential| credential.id.clone()) else {
        return Ok(std::future::pending::<()>().boxed());
    };
    let Some(authority) = state.authority().filter(|authority| authority.may_exec(&token, &project)).cloned() else {
        let detail = format!("{} may not enter the runs of project {project} with this token", caller.user());
        let hint =
            "That needs the role submitter, admin or run-exec, and a token that is not limited by --permissions.";
        return Err(ApiError::new(Code::Denied, detail).hint(hint));
    };
    let (revoked, mut changes) = (revoked(Arc::clone(&authority), caller.clone()), authority.changes());
    let withdrawn = async move { while authority.may_exec(&token, &project) && changes.changed().await.is_ok() {} };
    Ok(async move {
        tokio::select! {
            () = revoked => {}
            () = withdrawn => {}
        }
    }
    .boxed())
}

/// Completes once the caller's token has expired, was revoked or has lost a permission.
pub fn until_revoked(state: &AppState, caller: &Caller) -> BoxFuture<'static, ()> {
    match state.authority() {
        Some(authority) => revoked(Arc::clone(authority), caller.clone()).boxed(),
        None => std::future::pending().boxed(),
    }
}

/// For a `GET` that acts, such as a WebSocket's: refuses a session cookie that comes without its CSRF token.
pub fn require_csrf_token(state: &AppState, headers: &HeaderMap, sent: Option<&str>) -> Result<(), ApiError> {
    let session = session_cookie(state, headers).filter(|_| !headers.contains_key(header::AUTHORIZATION));
    if session.is_some_and(|session| Sha256::digest(sent.unwrap_or_default()) != Sha256::digest(csrf_token(session))) {
        let error = ApiError::new(Code::Denied, "with a session cookie, this request needs the session's `csrf_token`");
        return Err(error.hint("`GET /v1/whoami` returns it."));
    }
    Ok(())
}

async fn revoked(authority: Arc<dyn Authority>, caller: Caller) {
    let Some(credential) = caller.credential() else { return std::future::pending().await };
    let mut changes = authority.changes();
    while authority.rights_of(&credential.id).is_some_and(|now| now.lacks(caller.rights()).is_empty()) {
        let left = Duration::try_from(credential.expires.duration_since(timestamp())).unwrap_or_default();
        if let Ok(Err(_closed)) = tokio::time::timeout(left + Duration::from_millis(10), changes.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_is_found_beside_cookies_that_are_not_ascii() {
        let line = ["city=北京; ".as_bytes(), b"name=Jos\xe9; session=abc"].concat();
        let headers = HeaderMap::from_iter([(header::COOKIE, line.try_into().unwrap())]);
        assert_eq!(cookie(&headers, "session"), Some("abc"));
    }
}
