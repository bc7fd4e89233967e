//! Request and response types of single sign-on.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The ways to log in at a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LoginMethods {
    /// Whether `POST /v1/sessions` accepts passwords.
    pub password: bool,
    /// Whether single sign-on is configured, so that `POST /v1/sso/device` can begin a login.
    pub sso: bool,
    /// The URL at which a browser begins single sign-on, if that is configured.
    pub sso_url: Option<String>,
    /// Whether the request had the cookie of a valid session. A page can ask this without causing a 401.
    #[serde(default)]
    pub signed_in: bool,
}

/// A device login that waits for the user's approval at the identity provider.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceLogin {
    /// The secret with which to poll.
    pub handle: String,
    /// The code that the user enters or confirms.
    pub user_code: String,
    /// The page on which to do so.
    pub verification_uri: String,
    /// That page with the code filled in, if the provider has one.
    pub verification_uri_complete: Option<String>,
    /// Seconds to wait before the first poll.
    pub interval_s: u64,
    /// Seconds until the login expires.
    pub expires_in_s: u64,
}

/// A request for the result of a device login.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DevicePoll {
    /// The login's handle.
    pub handle: String,
}

/// A device login that the user has not approved yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DevicePending {
    /// Seconds to wait before the next poll.
    pub interval_s: u64,
}
