//! Request and response types of access control: projects, users, groups, roles, grants, tokens and sessions.

mod invitation;
mod link;
mod owner;
mod permission;
mod sso;

pub use invitation::{
    InvitedUser, IssuedProjectInvitation, NewProjectInvitation, ProjectInvitation, ProjectInvitationCode,
};
pub use link::{LoginLink, NewLoginLink, RedeemLoginLink};
pub use owner::Owner;
pub(crate) use owner::default_project;
pub use permission::{Permission, Permissions, Rights};
pub use sso::{DeviceLogin, DevicePending, DevicePoll, LoginMethods};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The project that always exists. Tasks from before there were projects belong to it.
pub const DEFAULT_PROJECT: &str = "default";
/// The request header that names the project in which to create a task, plan, artifact or operation.
pub const PROJECT_HEADER: &str = "x-project";
/// What the name of a session cookie begins with.
pub const SESSION_COOKIE: &str = "causeway_session";
/// The request header that must accompany the cookie in requests that change something.
pub const CSRF_HEADER: &str = "x-csrf-token";

/// What every user's token begins with. A token is `cwk_ID.SECRET`.
pub const TOKEN_PREFIX: &str = "cwk_";

/// The public id in a token's text.
pub fn token_id(token: &str) -> Option<&str> {
    token.strip_prefix(TOKEN_PREFIX)?.split_once('.').map(|(id, _secret)| id)
}

/// A project: the unit that owns tasks and data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectView {
    /// Its name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// When it was created, RFC 3339.
    pub created_at: String,
}

/// A request to create a project.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewProject {
    /// 1 to 63 of a-z, 0-9 and `.`, `_`, `-`, beginning with a letter or digit.
    pub name: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Reuse the name of a removed project. That project's remaining tasks and data then belong to the new one.
    #[serde(default)]
    pub reuse: bool,
}

/// A person or a service account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    /// Its name.
    pub name: String,
    /// Its name across the federation, as `user@region`.
    pub principal: String,
    /// Whether it is a service account, which has only tokens.
    pub service: bool,
    /// Free text.
    pub description: String,
    /// Whether its tokens and logins are refused.
    pub disabled: bool,
    /// Whether it can log in with a password.
    pub has_password: bool,
    /// The groups that it belongs to.
    pub groups: Vec<String>,
    /// When it was created, RFC 3339.
    pub created_at: String,
}

/// A request to create a user.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// 1 to 63 of a-z, 0-9 and `.`, `_`, `-`, beginning with a letter or digit.
    pub name: String,
    /// Create a service account.
    #[serde(default)]
    pub service: bool,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// A password of 8 to 1024 characters.
    #[serde(default)]
    pub password: Option<String>,
}

/// Changes to a user. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserChange {
    /// Free text.
    #[serde(default)]
    pub description: Option<String>,
    /// Refuse its tokens and logins, or accept them again.
    #[serde(default)]
    pub disabled: Option<bool>,
}

/// A request to set a user's password. It ends the user's other sessions.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPassword {
    /// The new password, of 8 to 1024 characters.
    pub password: String,
    /// Required to change one's own password.
    #[serde(default)]
    pub current_password: Option<String>,
}

/// A group of users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupView {
    /// Its name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Its users.
    pub members: Vec<String>,
    /// When it was created, RFC 3339.
    pub created_at: String,
}

/// A request to create a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGroup {
    /// 1 to 63 of a-z, 0-9 and `.`, `_`, `-`, beginning with a letter or digit.
    pub name: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
}

/// A named set of permissions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoleView {
    /// Its name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// What it allows.
    #[schema(value_type = Vec<Permission>)]
    pub permissions: Permissions,
    /// Whether it is predefined and cannot be changed.
    pub built_in: bool,
}

/// A request to create a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRole {
    /// 1 to 63 of a-z, 0-9 and `.`, `_`, `-`, beginning with a letter or digit.
    pub name: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// What it allows.
    #[schema(value_type = Vec<Permission>)]
    pub permissions: Permissions,
}

/// Changes to a custom role. Omitted fields keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleChange {
    /// Free text.
    #[serde(default)]
    pub description: Option<String>,
    /// What it allows.
    #[serde(default)]
    #[schema(value_type = Option<Vec<Permission>>)]
    pub permissions: Option<Permissions>,
}

/// A role that a user or group holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GrantView {
    /// Its id, as `user:NAME:ROLE` or `group:NAME:ROLE`, followed by `:PROJECT` if it has one.
    pub id: String,
    /// The role.
    pub role: String,
    /// The user that holds it.
    pub user: Option<String>,
    /// The group that holds it.
    pub group: Option<String>,
    /// The project in which it applies. Null for the whole region.
    pub project: Option<String>,
    /// Who granted it.
    pub granted_by: String,
    /// When it was created, RFC 3339.
    pub created_at: String,
}

/// A request to grant a role to one user or one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewGrant {
    /// The role.
    pub role: String,
    /// The user.
    #[serde(default)]
    pub user: Option<String>,
    /// The group.
    #[serde(default)]
    pub group: Option<String>,
    /// The project. Default: the whole region.
    #[serde(default)]
    pub project: Option<String>,
}

/// An API token or session, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenView {
    /// Its public id.
    pub id: String,
    /// The user that it acts as.
    pub user: String,
    /// What it is for.
    pub name: String,
    /// Whether it comes from a login.
    pub session: bool,
    /// `active`, `expired`, `revoked`, or `suspended` while the identity provider rejects its user.
    pub state: String,
    /// Its scope. Null for all of the user's permissions.
    #[schema(value_type = Option<Vec<Permission>>)]
    pub permissions: Option<Permissions>,
    /// The only project in which it works, if any.
    pub project: Option<String>,
    /// When it was created, RFC 3339.
    pub created_at: String,
    /// When it expires, RFC 3339.
    pub expires_at: String,
    /// When it was last used, RFC 3339.
    pub last_used_at: Option<String>,
}

/// A request to create an API token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The user that it acts as. Default: the caller.
    #[serde(default)]
    pub user: Option<String>,
    /// What it is for.
    #[serde(default)]
    pub name: String,
    /// Limit it to these permissions.
    #[serde(default)]
    #[schema(value_type = Option<Vec<Permission>>)]
    pub permissions: Option<Permissions>,
    /// Limit it to this project.
    #[serde(default)]
    pub project: Option<String>,
    /// Its lifetime in seconds, at most 10 years. Default: 90 days.
    #[serde(default)]
    pub ttl_s: Option<u64>,
}

/// A new API token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuedToken {
    /// The secret, to be sent as `Authorization: Bearer TOKEN`. It is shown only once.
    pub token: String,
    /// Its id, scope and expiry.
    #[serde(flatten)]
    pub details: TokenView,
}

/// A request to revoke a token by its text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RevokeToken {
    /// The whole token.
    pub token: String,
}

/// A login with a password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSession {
    /// The user's name.
    pub user: String,
    /// The password.
    pub password: String,
    /// Set an HttpOnly cookie instead of returning the token.
    #[serde(default)]
    pub cookie: bool,
}

/// A session that a login began.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Session {
    /// The bearer token, unless a cookie was set.
    pub token: Option<String>,
    /// With a cookie: the value of `X-CSRF-Token` for requests that change something.
    pub csrf_token: Option<String>,
    /// The user, as `user@region`.
    pub principal: String,
    /// When it expires, RFC 3339.
    pub expires_at: String,
}

/// Who the caller is and what it may do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Identity {
    /// The user's name; `operator` for the node's API key.
    pub user: String,
    /// Its name across the federation, as `user@region`.
    pub principal: String,
    /// The id of the token or session in use.
    pub token: Option<String>,
    /// When that expires, RFC 3339.
    pub expires_at: Option<String>,
    /// With a session cookie: the value of `X-CSRF-Token`.
    pub csrf_token: Option<String>,
    /// The user's groups.
    pub groups: Vec<String>,
    /// Its permissions, after the token's scope is applied.
    pub rights: Rights,
}

impl NewGrant {
    /// The id that this grant has.
    pub fn id(&self) -> String {
        let (kind, name) = self.user.as_ref().map_or(("group", self.group.as_ref()), |user| ("user", Some(user)));
        let project = self.project.as_ref().map(|project| format!(":{project}")).unwrap_or_default();
        format!("{kind}:{}:{}{project}", name.map_or("", String::as_str), self.role)
    }
}
