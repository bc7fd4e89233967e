//! Grants: a role held by a user or group, for the region or one project.

use crate::directory::{Change, Grant};
use crate::service::{Access, check_holds, invalid, missing, now};
use node_api::access::{GrantView, NewGrant, Permission};
use node_api::problem::ApiError;
use node_http::audited;
use node_http::caller::Caller;

fn view(id: &str, grant: &Grant) -> GrantView {
    let Grant { role, user, group, project, granted_by, created } = grant.clone();
    GrantView { id: id.to_owned(), role, user, group, project, granted_by, created_at: created.to_string() }
}

impl Access {
    /// The grants that the caller holds, manages, or may read in the directory.
    pub(crate) fn grants(&self, caller: &Caller) -> Vec<GrantView> {
        let directory = self.read();
        let own = directory.users.get(caller.user());
        let is_visible = |grant: &Grant| {
            caller.rights().region.has(Permission::Directory)
                || grant.user.as_deref() == Some(caller.user())
                || grant.group.as_ref().zip(own).is_some_and(|(group, user)| user.groups.contains(group))
                || caller.require(Permission::Grant, grant.project.as_deref()).is_ok()
        };
        directory.grants.iter().filter(|(_, grant)| is_visible(grant)).map(|(id, grant)| view(id, grant)).collect()
    }

    /// Grants a role. Returns the grant and whether it is new.
    pub(crate) async fn grant(&self, caller: &Caller, request: NewGrant) -> Result<(GrantView, bool), ApiError> {
        let id = request.id();
        let NewGrant { role, user, group, project } = request;
        let hint = "Name a project that you manage with --project, or ask an administrator of the region.";
        caller.require(Permission::Grant, project.as_deref()).map_err(|error| error.hint(hint))?;
        self.change(caller, |directory| {
            match (&user, &group) {
                (Some(user), None) if !directory.users.contains_key(user) => return Err(missing("user", user)),
                (None, Some(group)) if !directory.groups.contains_key(group) => return Err(missing("group", group)),
                (Some(_), None) | (None, Some(_)) => {}
                _ => return Err(invalid("user", "expected exactly one of `user` and `group`")),
            }
            let permissions = directory.permissions_of(&role).ok_or_else(|| missing("role", &role))?;
            if let Some(project) = &project {
                if !directory.has_project(project) {
                    return Err(missing("project", project));
                }
                if permissions.in_project().is_empty() {
                    return Err(invalid("project", format!("role {role} has no permission that applies to a project")));
                }
            }
            directory.check_may_pass_on(caller, &role, project.as_deref())?;
            let grant = Grant { role, user, group, project, granted_by: caller.user().to_owned(), created: now() };
            check_holds(caller, &directory.rights_from([(&id, &grant)]), "grant this role")?;
            Ok(match directory.grants.get(&id) {
                Some(existing) => (Vec::new(), (view(&id, existing), false)),
                None => (vec![Change::Grant(id.clone(), Some(grant.clone()))], (view(&id, &grant), true)),
            })
        })
        .await
    }

    pub(crate) async fn revoke_grant(&self, caller: &Caller, id: &str) -> Result<(), ApiError> {
        let absent =
            || missing("grant", id).hint("`causeway role grants` lists the grants; one in a project needs --project.");
        self.change(caller, |directory| {
            let manages =
                |(_, grant): &(_, &Grant)| caller.require(Permission::Grant, grant.project.as_deref()).is_ok();
            let grant = directory.grants.get_key_value(id).ok_or_else(absent)?;
            let Grant { role, user, group, project, .. } = grant.1;
            audited::note("role", role);
            audited::note("user", user);
            audited::note("group", group);
            audited::note("project", project);
            let grant = Some(grant).filter(manages).ok_or_else(|| audited::hidden(absent()))?;
            check_holds(caller, &directory.rights_from([grant]), "revoke this role")?;
            Ok((vec![Change::Grant(id.to_owned(), None)], ()))
        })
        .await
    }
}
