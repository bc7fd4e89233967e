//! Request and response types of invitations to a project.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A request for a link that adds one person to a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProjectInvitation {
    /// The project.
    pub project: String,
    /// The role to grant in it. Default: `submitter`.
    #[serde(default)]
    pub role: Option<String>,
    /// Seconds for which the link works, at most 30 days. Default: 7 days.
    #[serde(default)]
    pub ttl_s: Option<u64>,
    /// Whom it is for. The holder of the link can read this.
    #[serde(default)]
    pub note: Option<String>,
}

/// An unused invitation, without its code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectInvitation {
    /// Its public id.
    pub id: String,
    /// The project.
    pub project: String,
    /// The role that it grants.
    pub role: String,
    /// Whom it is for.
    pub note: String,
    /// Who created it, as `user@region`.
    pub invited_by: String,
    /// Whether someone without an account can create one with it. Its creator needs the permission `users` for that.
    pub creates_account: bool,
    /// When it expires, RFC 3339.
    pub expires_at: String,
}

/// A new invitation. Its code is returned only once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuedProjectInvitation {
    /// The portal's page for it, with the code in the fragment.
    pub url: String,
    /// The secret that accepts it.
    pub code: String,
    /// The invitation.
    pub details: ProjectInvitation,
}

/// Names an invitation by its secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProjectInvitationCode {
    /// The code from the link.
    pub code: String,
}

/// A request to create an account with an invitation.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InvitedUser {
    /// The code from the link.
    pub code: String,
    /// The new user's name.
    pub user: String,
    /// Its password.
    pub password: String,
    /// Set an HttpOnly cookie instead of returning the session's token.
    #[serde(default)]
    pub cookie: bool,
}
