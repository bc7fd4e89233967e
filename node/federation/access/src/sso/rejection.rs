//! The provider's OAuth errors (RFC 6749, section 5.2), and their messages for users.

use super::{quoted, refused};
use node_api::problem::ApiError;
use serde::Deserialize;
use std::fmt;

/// An OAuth error.
#[derive(Deserialize)]
pub(super) struct Rejection {
    pub error: String,
    error_description: Option<String>,
}

impl Rejection {
    /// Masks `secrets` in the description, because some providers quote the code or token that they refuse.
    pub fn new(error: String, description: Option<String>, secrets: &[&str]) -> Self {
        let secrets = secrets.iter().filter(|secret| !secret.is_empty());
        let mask = |text: String| secrets.fold(text, |text, secret| text.replace(*secret, "***"));
        Self { error, error_description: description.filter(|text| !text.is_empty()).map(mask) }
    }

    /// Returns `None` if the body of a response is not an OAuth error.
    pub fn parse(body: &[u8], secrets: &[&str]) -> Option<Self> {
        let Self { error, error_description } = serde_json::from_slice(body).ok()?;
        Some(Self::new(error, error_description, secrets))
    }

    /// Whether its description contains `text`.
    pub fn mentions(&self, text: &str) -> bool {
        self.error_description.as_ref().is_some_and(|description| description.contains(text))
    }

    /// Whether a refresh token will not work again.
    pub fn refuses_grant(&self) -> bool {
        matches!(self.error.as_str(), "invalid_grant" | "access_denied" | "interaction_required")
    }

    /// Entra ID treats a device login as that of a public client, also if the client has a secret for browsers.
    pub fn forbids_secret(&self) -> bool {
        self.mentions("AADSTS700025")
    }

    /// Whether the cause may be the client's credentials, or the way in which they were sent.
    pub fn may_concern_client(&self) -> bool {
        matches!(self.error.as_str(), "invalid_client" | "unauthorized_client" | "invalid_request")
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&quoted(&self.error))?;
        self.error_description.as_ref().map_or(Ok(()), |text| write!(f, ": {}", quoted(text)))
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let summary = match rejection.error.as_str() {
            "access_denied" => "the login was denied at the identity provider",
            "expired_token" => "the login expired at the identity provider",
            "invalid_grant" => "the identity provider refused the grant, whose code may be expired or already used",
            "invalid_client" | "unauthorized_client" => {
                "the identity provider refused this node: check its client id, secret and grant types"
            }
            _ => "the identity provider refused the login",
        };
        refused(format!("{summary}; it reported {rejection}"))
    }
}
