//! `whoami` and `auth can-i`.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, print};
use crate::{Context, Format, Reply, encode};
use clap::Subcommand;
use node_api::access::{Identity, Permission};
use serde_json::json;

const COLUMNS: &[Column] = &[
    column("USER", "principal", Kind::Text),
    column("ADDRESS", "address", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
    column("GROUPS", "groups", Kind::Text),
    column("PERMISSIONS", "permissions", Kind::Notes),
];

/// The `auth` subcommands.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Prints `yes` if you hold a permission, and otherwise prints `no` and exits with code 4.
    ///
    /// Without --project or a default project, holding it in any project is enough.
    #[command(after_help = "Examples:\n  causeway auth can-i submit --project vision\n  causeway auth can-i members")]
    CanI {
        /// The permission, such as submit, logs or members.
        permission: Permission,
    },
}

/// Shows the caller and its permissions.
pub async fn whoami(context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let identity: Reply<Identity> = client.get_as("/v1/whoami", Vec::new()).await?;
    let mut row = identity.json.clone();
    if matches!(context.output.format, Format::Table | Format::Wide) {
        let rights = &identity.rights;
        let in_region = if rights.region.is_empty() { "none".to_owned() } else { format!("region: {}", rights.region) };
        let in_projects = rights.projects.iter().map(|(project, held)| format!("project {project}: {held}"));
        row["permissions"] = std::iter::once(in_region).chain(in_projects).collect();
        row["address"] = json!(client.base());
    }
    context.output.one(&row, COLUMNS, "principal")?;
    Ok(Exit::Ok)
}

/// Runs a subcommand.
pub async fn run(AuthCommand::CanI { permission }: AuthCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let identity: Reply<Identity> = client.get_as("/v1/whoami", Vec::new()).await?;
    let rights = &identity.rights;
    let project = context.project().filter(|project| !project.is_empty() && permission.applies_to_projects());
    let allowed = match &project {
        Some(project) if !rights.in_project(project).has(permission) => false,
        // Another region's project is not in this node's directory.
        Some(project) if project.contains('@') => true,
        Some(project) => match client.get(&format!("/v1/projects/{}", encode(project)), Vec::new()).await {
            Err(error) if error.exit() == Exit::NotFound => {
                output.say(error.to_string());
                false
            }
            found => found.map(|_| true)?,
        },
        None => rights.anywhere(permission),
    };
    print(&match output.format {
        Format::Json | Format::Yaml => {
            output.document(&json!({ "allowed": allowed, "permission": permission, "project": project }))?
        }
        _ => if allowed { "yes\n" } else { "no\n" }.to_owned(),
    })?;
    if allowed && project.is_none() && !rights.region.has(permission) {
        let held = rights.projects.iter().filter(|(_, held)| held.has(permission));
        output.say(format!("only in: {}", held.map(|(project, _)| project.as_str()).collect::<Vec<_>>().join(", ")));
    }
    Ok(if allowed { Exit::Ok } else { Exit::Denied })
}
