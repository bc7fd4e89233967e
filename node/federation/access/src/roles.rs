//! Built-in and custom roles.

use crate::directory::{Change, Role, Token};
use crate::service::{Access, check_holds, check_name, check_text, exists, invalid, missing};
use node_api::access::Permission::{self, *};
use node_api::access::{NewRole, Permissions, Rights, RoleChange, RoleView};
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_http::caller::Caller;

const BUILT_IN: &[(&str, &str, &[Permission])] = &[
    ("admin", "Everything", Permission::ALL),
    (
        "auditor",
        "Reads the audit log, alerts, accounts, tasks and cost",
        &[View, Cost, Catalog, Inspect, Directory, Audit, Alerts],
    ),
    (DECLASSIFIER, "Lifts the restrictions of datasets, volumes and results", &[View, Catalog]),
    ("finance", "Reads tasks, usage and cost, and settles disputes", &[View, Cost, Catalog, Settle]),
    (
        "machine-user",
        "Runs tasks, fetches their results and rents machines",
        &[View, Submit, Cancel, Logs, Outputs, Cost, Secrets, Machines, Catalog],
    ),
    (
        "operator",
        "Runs the region's pools, adapters and machines",
        &[
            View,
            Cancel,
            Logs,
            Cost,
            Machines,
            Catalog,
            Inspect,
            Identifiers,
            Pools,
            Supply,
            Partners,
            Adapters,
            Backup,
            Guests,
            Quotas,
            Alerts,
        ],
    ),
    ("run-exec", "Enters running tasks with exec, ssh and port-forward", &[View, Submit, Catalog]),
    (
        "submitter",
        "Runs tasks and fetches their results",
        &[View, Submit, Cancel, Logs, Outputs, Cost, Secrets, Catalog],
    ),
    ("supplier", "Works for a partner, and manages its pools and documents", &[Catalog, Supply]),
    ("viewer", "Reads tasks and their logs", &[View, Logs, Catalog]),
];

/// The roles whose holders may enter runs.
const ENTERING: [&str; 4] = ["admin", "submitter", "machine-user", "run-exec"];

const DECLASSIFIER: &str = "declassifier";
/// The roles whose holders may lift restrictions.
const DECLASSIFYING: [&str; 2] = ["admin", DECLASSIFIER];

impl crate::directory::Directory {
    /// Whether a token may enter the runs of `project`.
    pub(crate) fn may_exec(&self, token: &Token, project: &str) -> bool {
        self.acts_in_role(token, &ENTERING, Submit, Some(project))
    }

    /// Whether a token may lift the restrictions of the data of `project`, or of all projects.
    pub(crate) fn may_declassify(&self, token: &Token, project: Option<&str>) -> bool {
        self.acts_in_role(token, &DECLASSIFYING, View, project)
    }

    /// Whether a token has `permission`, and its user one of `roles`. A token that lists its permissions never does: the
    /// list cannot name the right that such a role gives.
    fn acts_in_role(&self, token: &Token, roles: &[&str], permission: Permission, project: Option<&str>) -> bool {
        let Ok(rights) = self.rights_through(token, timestamp()) else { return false };
        let held = project.map_or(rights.region, |project| rights.in_project(project));
        if token.permissions.is_some() || !held.has(permission) {
            return false;
        }

        let groups = self.users.get(&token.user).into_iter().flat_map(|user| &user.groups);
        let mut grants =
            self.grants_of("user", &token.user).chain(groups.flat_map(|group| self.grants_of("group", group)));
        token.user == node_api::auth::OPERATOR
            || grants.any(|(_, grant)| {
                roles.contains(&grant.role.as_str()) && (grant.project.is_none() || grant.project.as_deref() == project)
            })
    }

    /// The permissions of `declassifier` do not show its right, so only a holder of that right may pass the role on.
    pub(crate) fn check_may_pass_on(&self, caller: &Caller, role: &str, project: Option<&str>) -> Result<(), ApiError> {
        let Some(credential) = caller.credential().filter(|_| role == DECLASSIFIER) else { return Ok(()) };
        if self.tokens.get(&credential.id).is_some_and(|token| self.may_declassify(token, project)) {
            return Ok(());
        }
        Err(ApiError::new(Code::Denied, format!("{} cannot grant the right `declassify` without it", caller.user())))
    }
}

/// The permissions of a built-in role.
pub(crate) fn built_in(name: &str) -> Option<Permissions> {
    BUILT_IN.iter().find(|(role, ..)| *role == name).map(|(.., permissions)| permissions.iter().copied().collect())
}

fn view(name: &str, role: &Role) -> RoleView {
    let Role { description, permissions } = role.clone();
    RoleView { name: name.to_owned(), description, permissions, built_in: built_in(name).is_some() }
}

/// A role can be granted anywhere, so whoever defines it must hold its permissions for the region.
fn check_role(caller: &Caller, role: &Role) -> Result<(), ApiError> {
    check_text("description", &role.description)?;
    if role.permissions.is_empty() {
        return Err(invalid("permissions", format!("expected at least one of {}", Permissions::all())));
    }
    check_holds(caller, &Rights { region: role.permissions, ..Rights::default() }, "define this role")
}

fn custom<'a>(directory: &'a crate::directory::Directory, caller: &Caller, name: &str) -> Result<&'a Role, ApiError> {
    if built_in(name).is_some() {
        return Err(
            ApiError::new(Code::Conflict, format!("role {name} is built in")).hint("Create a custom role instead.")
        );
    }
    let role = directory.roles.get(name).ok_or_else(|| missing("role", name))?;
    check_role(caller, role)?;
    Ok(role)
}

impl Access {
    pub(crate) fn roles(&self) -> Vec<RoleView> {
        let mut roles = self.read().roles.clone();
        for (name, description, permissions) in BUILT_IN {
            let role =
                Role { description: (*description).to_owned(), permissions: permissions.iter().copied().collect() };
            roles.insert((*name).to_owned(), role);
        }
        roles.iter().map(|(name, role)| view(name, role)).collect()
    }

    pub(crate) async fn create_role(&self, caller: &Caller, request: NewRole) -> Result<RoleView, ApiError> {
        let NewRole { name, description, permissions } = request;
        check_name(&name)?;
        let role = Role { description, permissions };
        check_role(caller, &role)?;
        self.change(caller, |directory| {
            if directory.permissions_of(&name).is_some() {
                return Err(exists("role", &name));
            }
            let created = view(&name, &role);
            Ok((vec![Change::Role(name, Some(role))], created))
        })
        .await
    }

    pub(crate) async fn change_role(
        &self,
        caller: &Caller,
        name: &str,
        change: RoleChange,
    ) -> Result<RoleView, ApiError> {
        self.change(caller, |directory| {
            let old = custom(directory, caller, name)?.clone();
            let role = Role {
                description: change.description.unwrap_or(old.description),
                permissions: change.permissions.unwrap_or(old.permissions),
            };
            check_role(caller, &role)?;
            let changed = view(name, &role);
            Ok((vec![Change::Role(name.to_owned(), Some(role))], changed))
        })
        .await
    }

    pub(crate) async fn remove_role(&self, caller: &Caller, name: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            custom(directory, caller, name)?;
            if let Some((id, _)) = directory.grants.iter().find(|(_, grant)| grant.role == name) {
                let detail = format!("role {name} is still granted, for example as {id}");
                return Err(ApiError::new(Code::Conflict, detail).hint("Revoke its grants first."));
            }
            Ok((vec![Change::Role(name.to_owned(), None)], ()))
        })
        .await
    }
}
