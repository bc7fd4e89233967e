//! The authenticated principal of a request, and the checks that handlers make on it.

use crate::audited;
use crate::state::AppState;
use crate::ticket::Ticket;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use node_api::access::{DEFAULT_PROJECT, Owner, PROJECT_HEADER, Permission, Rights};
use node_api::auth::OPERATOR;
use node_api::backups::RESTORED_PROJECT;
use node_api::problem::{ApiError, Code};
use std::sync::{Arc, LazyLock};

tokio::task_local! {
    /// The caller of the request being handled.
    pub(crate) static CURRENT: Option<Caller>;
}

/// The token or session that a caller presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credential {
    /// Its public id.
    pub id: String,
    /// When it expires.
    pub expires: jiff::Timestamp,
}

/// The caller of a request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Caller(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    user: String,
    rights: Rights,
    credential: Option<Credential>,
    ticket: Option<Ticket>,
}

impl Caller {
    /// A user who presented `credential` and holds `rights` through it.
    pub fn new(user: String, rights: Rights, credential: Credential) -> Self {
        Self(Arc::new(Inner { user, rights, credential: Some(credential), ticket: None }))
    }

    /// The holder of a ticket that expires at the Unix time `expires_s`. `user` is `USER@ORIGIN`. It has no rights in
    /// this region.
    pub fn with_ticket(user: String, ticket: Ticket, expires_s: u64) -> Self {
        let expires = jiff::Timestamp::from_second(expires_s.cast_signed()).unwrap_or(jiff::Timestamp::MAX);
        let credential = Some(Credential { id: format!("ticket:{}", ticket.task), expires });
        Self(Arc::new(Inner { user, rights: Rights::default(), credential, ticket: Some(ticket) }))
    }

    /// The ticket, if the caller presented one.
    pub fn ticket(&self) -> Option<&Ticket> {
        self.0.ticket.as_ref()
    }

    /// The holder of the node's API key, who may do everything.
    pub fn operator() -> Self {
        static OPERATOR_CALLER: LazyLock<Caller> = LazyLock::new(|| {
            Caller(Arc::new(Inner { user: OPERATOR.to_owned(), rights: Rights::all(), credential: None, ticket: None }))
        });
        OPERATOR_CALLER.clone()
    }

    /// The user's name in this region.
    pub fn user(&self) -> &str {
        &self.0.user
    }

    /// What the caller may do.
    pub fn rights(&self) -> &Rights {
        &self.0.rights
    }

    /// The token or session in use; `None` for the node's API key.
    pub fn credential(&self) -> Option<&Credential> {
        self.0.credential.as_ref()
    }

    /// Whether the caller holds `permission` in `project`.
    pub fn may(&self, permission: Permission, project: &str) -> bool {
        self.rights().in_project(project).has(permission)
    }

    /// Fails with 403 unless the caller holds `permission` in `project`, or for the region if there is none.
    pub fn require(&self, permission: Permission, project: Option<&str>) -> Result<(), ApiError> {
        let held = project.map_or(self.rights().region, |project| self.rights().in_project(project));
        if held.has(permission) {
            return Ok(());
        }
        if permission == Permission::Catalog {
            return Err(ApiError::new(Code::Denied, format!("{} has no role in this region", self.user())));
        }
        let place = project.map_or_else(|| "for the region".to_owned(), |project| format!("in project {project}"));
        Err(ApiError::new(Code::Denied, format!("{} lacks the permission `{permission}` {place}", self.user())))
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(_: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let current = CURRENT.try_with(Clone::clone).ok().flatten();
        current.ok_or_else(|| ApiError::new(Code::Unauthenticated, "no credentials were sent"))
    }
}

/// The caller of a request that creates something, and the project that it names in `X-Project`.
#[derive(Debug, Clone)]
pub struct Creator {
    /// The caller.
    pub caller: Caller,
    named: Option<String>,
}

impl Creator {
    /// The owner of the new thing. Without a named project, that is the default project or else the only one in which
    /// the caller holds `permission`.
    ///
    /// # Errors
    /// The project does not exist or is ambiguous, or the caller lacks the permission there.
    pub fn owner(&self, state: &AppState, permission: Permission) -> Result<Owner<'_>, ApiError> {
        let caller = &self.caller;
        let project = match &self.named {
            Some(project) => {
                let rights = caller.rights();
                let is_visible = !rights.region.in_project().is_empty() || rights.projects.contains_key(project);
                let exists = [DEFAULT_PROJECT, RESTORED_PROJECT].contains(&project.as_str())
                    || state.authority().is_some_and(|all| all.has_project(project));
                if !is_visible || !exists {
                    audited::note_project(project);
                    return Err(audited::hidden_if(exists, ApiError::not_found(format!("project {project:?}"))));
                }
                if project == RESTORED_PROJECT {
                    // It has no budget, and its data may be any project's.
                    caller.require(Permission::Backup, None)?;
                }
                project
            }
            None if caller.may(permission, DEFAULT_PROJECT) => DEFAULT_PROJECT,
            None => {
                let held = caller.rights().projects.iter().filter(|(_, held)| held.has(permission));
                match held.map(|(project, _)| project.as_str()).collect::<Vec<_>>()[..] {
                    [] => DEFAULT_PROJECT,
                    [only] => only,
                    ref several => {
                        let message = format!("choose one of your projects: {}", several.join(", "));
                        let hint = "Use --project NAME, or send the header `X-Project`.";
                        return Err(ApiError::parameter("X-Project", message).hint(hint));
                    }
                }
            }
        };
        audited::note_project(project);
        caller.require(permission, Some(project))?;
        Ok(Owner { user: caller.user(), project })
    }
}

impl<S: Sync> FromRequestParts<S> for Creator {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let named = parts.headers.get(PROJECT_HEADER).filter(|value| !value.is_empty());
        let named = named.map(|value| String::from_utf8_lossy(value.as_bytes()).chars().take(128).collect());
        Ok(Self { caller: Caller::from_request_parts(parts, state).await?, named })
    }
}
