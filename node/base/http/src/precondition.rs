//! `If-None-Match: *`, with which a `PUT` creates an object and never replaces one (RFC 9110, section 13.1.2).

use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use node_api::problem::{ApiError, Code};
use utoipa::IntoParams;

/// Whether a write may replace what exists. By default it may.
#[derive(Debug, Clone, Copy, Default, IntoParams)]
#[into_params(parameter_in = Header)]
pub struct Precondition {
    /// With `*`, the request only creates: it is refused with `already_exists` if the object exists.
    #[param(rename = "If-None-Match", value_type = Option<String>, required = false)]
    only_creates: bool,
}

impl Precondition {
    /// Refuses to replace the object that `name` describes. Call it under the lock that the write holds.
    pub fn check(self, exists: bool, name: impl FnOnce() -> String) -> Result<(), ApiError> {
        if self.only_creates && exists {
            return Err(ApiError::new(Code::AlreadyExists, format!("{} exists already, and is unchanged", name())));
        }
        Ok(())
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Precondition {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        if parts.headers.get_all(header::IF_NONE_MATCH).iter().any(|value| value != "*") {
            return Err(ApiError::parameter("If-None-Match", "expected `*`, because this object has no ETag"));
        }
        Ok(Self { only_creates: parts.headers.contains_key(header::IF_NONE_MATCH) })
    }
}
