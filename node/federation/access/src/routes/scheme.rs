//! The scheme by which a browser reaches the node.

use crate::Sso;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use node_api::problem::ApiError;
use node_http::address::client_uses_tls;
use node_http::state::AppState;

/// It is https if the node serves TLS, a trusted proxy reports it, or `oidc.public_url` has it.
#[derive(Clone, Copy)]
pub(super) enum Scheme {
    Http,
    Https,
}

impl Scheme {
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    /// The end of a `Set-Cookie` header.
    pub fn secure_attribute(self) -> &'static str {
        match self {
            Self::Http => "",
            Self::Https => "; Secure",
        }
    }
}

impl FromRequestParts<AppState> for Scheme {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &AppState) -> Result<Self, ApiError> {
        let is_https =
            client_uses_tls(state, &parts.extensions, &parts.headers) || state.extension().is_some_and(Sso::is_https);
        Ok(if is_https { Self::Https } else { Self::Http })
    }
}
