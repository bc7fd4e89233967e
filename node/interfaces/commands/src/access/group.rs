//! `group`.

use super::{Collection, name};
use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use crate::{Context, ListArgs, confirm};
use clap::Subcommand;
use node_api::access::NewGroup;
use reqwest::Method;

const GROUPS: Collection = Collection {
    path: "/v1/groups",
    columns: &[
        column("GROUP", "name", Kind::Text),
        column("MEMBERS", "members", Kind::Text),
        column("AGE", "created_at", Kind::Age),
        column("DESCRIPTION", "description", Kind::Text),
    ],
    key: "name",
};

/// The `group` subcommands.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Creates a group. Its members hold the roles that are granted to it.
    #[command(after_help = "Example:\n  causeway group create research")]
    Create {
        /// Up to 63 of a-z, 0-9 and ._-
        name: String,
        /// Free text.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Lists groups.
    List(ListArgs),
    /// Shows a group with its members.
    #[command(alias = "get")]
    Show {
        /// The group.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Adds a user to a group.
    #[command(after_help = "Example:\n  causeway group add-user research alice")]
    AddUser {
        /// The group.
        #[arg(value_parser = name)]
        name: String,
        /// The user.
        #[arg(value_parser = name)]
        user: String,
    },
    /// Removes a user from a group.
    RemoveUser {
        /// The group.
        #[arg(value_parser = name)]
        name: String,
        /// The user.
        #[arg(value_parser = name)]
        user: String,
    },
    /// Removes a group with its grants. Its users stay.
    #[command(alias = "delete")]
    Remove {
        /// The group.
        #[arg(value_parser = name)]
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: GroupCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let member = |group: &str, user: &str| format!("{}/members/{}", GROUPS.item(group), encode(user));
    match command {
        GroupCommand::Create { name, description } => {
            GROUPS.create(context, &client, &NewGroup { name, description: description.unwrap_or_default() }).await?;
        }
        GroupCommand::List(paging) => GROUPS.list(context, &client, &paging, Vec::new()).await?,
        GroupCommand::Show { name } => GROUPS.show(context, &client, &name).await?,
        GroupCommand::AddUser { name, user } => {
            client.call(Method::PUT, &member(&name, &user), Extra::default()).await?;
            context.output.say(format!("{user} is in group {name}"));
        }
        GroupCommand::RemoveUser { name, user } => {
            client.call(Method::DELETE, &member(&name, &user), Extra::default()).await?;
            context.output.say(format!("{user} is not in group {name}"));
        }
        GroupCommand::Remove { name, yes } => {
            confirm(&format!("remove group {name} with its grants"), yes)?;
            GROUPS.remove(&client, &name).await?;
            context.output.say(format!("removed group {name}"));
        }
    }
    Ok(Exit::Ok)
}
