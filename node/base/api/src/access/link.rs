//! Request and response types of one-time login links.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for a link that logs a browser in as the caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLoginLink {
    /// Seconds for which the link can be opened, 1 to 86400. Default: 300.
    #[serde(default)]
    pub ttl_s: Option<u64>,
}

/// A link that works once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginLink {
    /// The portal's login page, with the code in its fragment.
    pub url: String,
    /// The secret that `POST /v1/sessions:redeem` takes.
    pub code: String,
    /// When the link expires, RFC 3339.
    pub expires_at: String,
}

/// A login with the code of a link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RedeemLoginLink {
    /// The code.
    pub code: String,
}
