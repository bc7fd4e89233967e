//! Freshness headers for registry reads: `X-Source`, `X-Index`, `X-As-Of`, `X-Last-Contact-Ms`, `X-Known-Leader`.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::{IntoResponse, Response};
use node_api::identifiers::FreshnessView;
use node_api::problem::ApiError;

// Static header names avoid validating and copying a string for every response.
static X_SOURCE: HeaderName = HeaderName::from_static("x-source");
static X_INDEX: HeaderName = HeaderName::from_static("x-index");
static X_AS_OF: HeaderName = HeaderName::from_static("x-as-of");
static X_LAST_CONTACT_MS: HeaderName = HeaderName::from_static("x-last-contact-ms");
static X_KNOWN_LEADER: HeaderName = HeaderName::from_static("x-known-leader");

/// Wraps a response and adds the freshness headers.
#[derive(Debug)]
pub struct Fresh<T>(pub FreshnessView, pub T);

impl<T: IntoResponse> IntoResponse for Fresh<T> {
    fn into_response(self) -> Response {
        let mut response = self.1.into_response();
        write(&self.0, response.headers_mut());
        response
    }
}

fn write(freshness: &FreshnessView, headers: &mut HeaderMap) {
    // Linearizable reads are also served by the local replica, after it has caught up.
    headers.insert(&X_SOURCE, HeaderValue::from_static("local"));
    headers.insert(&X_INDEX, HeaderValue::from(freshness.index));
    if let Some(value) = freshness.as_of.as_deref().and_then(|text| HeaderValue::from_str(text).ok()) {
        headers.insert(&X_AS_OF, value);
    }
    if let Some(age_ms) = freshness.age_ms {
        headers.insert(&X_LAST_CONTACT_MS, HeaderValue::from(age_ms));
    }
    let leader = HeaderValue::from_static(if freshness.leader.is_some() { "true" } else { "false" });
    headers.insert(&X_KNOWN_LEADER, leader);
}

/// Parses the revision in `If-Match`. Fails if the header is missing or is not a revision number.
pub fn expected_revision(headers: &HeaderMap) -> Result<u64, ApiError> {
    let missing = || ApiError::parameter("If-Match", "expected the ETag of the revision to change, as in \"3\"");
    let text = headers.get("if-match").and_then(|value| value.to_str().ok()).ok_or_else(missing)?;
    text.trim_matches('"').parse().map_err(|_| missing())
}

/// The ETag of a revision.
pub fn etag(revision: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{revision}\"")).expect("digits and quotes are valid")
}
