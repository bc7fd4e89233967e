//! Built-in and custom roles.

use crate::directory::{Change, Role};
use crate::service::{Access, check_holds, check_name, check_text, exists, invalid, missing};
use node_api::access::Permission::{self, *};
use node_api::access::{NewRole, Permissions, Rights, RoleChange, RoleView};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;

const BUILT_IN: &[(&str, &str, &[Permission])] = &[
    ("admin", "Everything", Permission::ALL),
    (
        "auditor",
        "Reads the audit log, alerts, accounts, tasks and cost",
        &[View, Cost, Catalog, Inspect, Directory, Audit, Alerts],
    ),
    ("finance", "Reads tasks, usage and cost, and settles disputes", &[View, Cost, Catalog, Settle]),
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
const ENTERING: [&str; 3] = ["admin", "submitter", "run-exec"];

impl crate::directory::Directory {
    /// Whether a token may enter the runs of `project`. One that lists its permissions may not: the list cannot name this.
    pub(crate) fn may_exec(&self, token: &crate::directory::Token, project: &str) -> bool {
        let rights = self.rights_through(token, jiff::Timestamp::now());
        if token.permissions.is_some() || !rights.is_ok_and(|rights| rights.in_project(project).has(Submit)) {
            return false;
        }
        let groups = self.users.get(&token.user).into_iter().flat_map(|user| &user.groups);
        let mut grants =
            self.grants_of("user", &token.user).chain(groups.flat_map(|group| self.grants_of("group", group)));
        token.user == node_api::auth::OPERATOR
            || grants.any(|(_, grant)| {
                ENTERING.contains(&grant.role.as_str()) && grant.project.as_deref().is_none_or(|only| only == project)
            })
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
