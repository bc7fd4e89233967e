//! `role`: roles, and granting them.

use super::{Collection, name};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, wide};
use crate::{Context, ListArgs, confirm};
use clap::{Args, Subcommand};
use node_api::access::{NewGrant, NewRole, Permission, RoleChange};
use serde_json::json;

const ROLES: Collection = Collection {
    path: "/v1/roles",
    columns: &[
        column("ROLE", "name", Kind::Text),
        column("BUILT-IN", "built_in", Kind::Text),
        column("DESCRIPTION", "description", Kind::Text),
        column("PERMISSIONS", "permissions", Kind::Text),
    ],
    key: "name",
};

const GRANTS: Collection = Collection {
    path: "/v1/grants",
    columns: &[
        column("ROLE", "role", Kind::Text),
        column("USER", "user", Kind::Text),
        column("GROUP", "group", Kind::Text),
        column("PROJECT", "project", Kind::Text),
        column("BY", "granted_by", Kind::Text),
        column("AGE", "created_at", Kind::Age),
        wide("ID", "id", Kind::Text),
    ],
    key: "id",
};

const PERMISSION_COLUMNS: &[Column] = &[
    column("PERMISSION", "name", Kind::Text),
    column("SCOPE", "scope", Kind::Text),
    column("ALLOWS", "description", Kind::Text),
];

/// The `role` subcommands.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Grants a role to a user or group: in one project with --project, otherwise for the whole region.
    #[command(after_help = "Examples:\n  causeway role grant submitter --user alice --project vision\n  \
        causeway role grant operator --group ops")]
    Grant(GrantArgs),
    /// Revokes a grant. Give the same arguments as for `role grant`.
    #[command(after_help = "Example:\n  causeway role revoke submitter --user alice --project vision")]
    Revoke(GrantArgs),
    /// Lists who holds which role. With --project, only the grants in that project.
    Grants {
        /// Only this role.
        role: Option<String>,
        /// Only the grants to this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Only the grants to this group.
        #[arg(long, value_name = "NAME")]
        group: Option<String>,
        #[command(flatten)]
        paging: ListArgs,
    },
    /// Lists the built-in and custom roles.
    List(ListArgs),
    /// Shows a role.
    #[command(alias = "get")]
    Show {
        /// The role.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Lists the permissions that roles are made of.
    Permissions,
    /// Creates a custom role.
    #[command(after_help = "Example:\n  causeway role create lead --permissions view,submit,cancel,logs,outputs,grant")]
    Create {
        /// Up to 63 of a-z, 0-9 and ._-
        name: String,
        /// What it allows, separated by commas.
        #[arg(long, alias = "permission", required = true, value_delimiter = ',', value_name = "NAMES")]
        permissions: Vec<Permission>,
        /// Free text.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Changes a custom role, with immediate effect on everyone who holds it.
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Update {
        /// The role.
        #[arg(value_parser = name)]
        name: String,
        /// All that it allows from now on, separated by commas.
        #[arg(long, alias = "permission", group = "change", value_delimiter = ',', value_name = "NAMES")]
        permissions: Option<Vec<Permission>>,
        /// Free text.
        #[arg(long, group = "change", value_name = "TEXT")]
        description: Option<String>,
    },
    /// Removes a custom role that nobody holds.
    #[command(alias = "delete")]
    Remove {
        /// The role.
        #[arg(value_parser = name)]
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// A role and its holder.
#[derive(Debug, Args)]
pub struct GrantArgs {
    /// The role.
    role: String,
    /// The user.
    #[arg(long, value_name = "NAME", required_unless_present = "group", conflicts_with = "group")]
    user: Option<String>,
    /// The group.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// For the whole region. Needed only if you have a default project.
    #[arg(long)]
    whole_region: bool,
}

impl GrantArgs {
    fn grant(self, context: &Context) -> Result<NewGrant, CliError> {
        let project = context.project_flag();
        match (&project, self.whole_region, context.project()) {
            (Some(_), true, _) => Err(CliError::usage("give either --project or --whole-region")),
            (None, false, Some(default)) => Err(CliError::Usage {
                message: format!("is this for your default project, {default}, or for the whole region?"),
                hint: Some(format!("add --project {default} or --whole-region")),
            }),
            _ => Ok(NewGrant { role: self.role, user: self.user, group: self.group, project }),
        }
    }
}

/// Where a grant applies, for messages.
fn place(grant: &NewGrant) -> String {
    grant.project.as_ref().map_or_else(|| "for the whole region".to_owned(), |project| format!("in project {project}"))
}

/// Runs a subcommand.
pub async fn run(command: RoleCommand, context: &Context) -> Result<Exit, CliError> {
    let client = || context.client();
    match command {
        RoleCommand::Grant(arguments) => {
            let grant = arguments.grant(context)?;
            GRANTS.create(context, &client()?, &grant).await?;
            context.output.say(format!("granted {} {}", grant.role, place(&grant)));
        }
        RoleCommand::Revoke(arguments) => {
            let grant = arguments.grant(context)?;
            GRANTS.remove(&client()?, &grant.id()).await?;
            context.output.say(format!("revoked {} {}", grant.role, place(&grant)));
        }
        RoleCommand::Grants { role, user, group, paging } => {
            let filters = vec![("role", role), ("user", user), ("group", group), ("project", context.project_flag())];
            GRANTS.list(context, &client()?, &paging, filters).await?;
        }
        RoleCommand::List(paging) => ROLES.list(context, &client()?, &paging, Vec::new()).await?,
        RoleCommand::Show { name } => ROLES.show(context, &client()?, &name).await?,
        RoleCommand::Permissions => {
            let item = |permission: &Permission| {
                let scope = if permission.applies_to_projects() { "project" } else { "region" };
                json!({ "name": permission, "scope": scope, "description": permission.meaning() })
            };
            let items: Vec<_> = Permission::ALL.iter().map(item).collect();
            context.output.list(&json!({ "items": items }), PERMISSION_COLUMNS, "name")?;
        }
        RoleCommand::Create { name, permissions, description } => {
            let role = NewRole { name, description: description.unwrap_or_default(), permissions: permissions.into() };
            ROLES.create(context, &client()?, &role).await?;
        }
        RoleCommand::Update { name, permissions, description } => {
            let change = RoleChange { description, permissions: permissions.map(Into::into) };
            ROLES.change(context, &client()?, &name, &change).await?;
        }
        RoleCommand::Remove { name, yes } => {
            confirm(&format!("remove role {name}"), yes)?;
            ROLES.remove(&client()?, &name).await?;
            context.output.say(format!("removed role {name}"));
        }
    }
    Ok(Exit::Ok)
}
