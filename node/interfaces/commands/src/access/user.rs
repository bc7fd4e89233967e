//! `user`.

use super::{Collection, name};
use crate::client::Extra;
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column, wide};
use crate::{Client, Context, ListArgs, confirm, secret};
use clap::Subcommand;
use node_api::access::{Identity, NewUser, SetPassword, UserChange, UserView};
use reqwest::Method;

const USERS: Collection = Collection {
    path: "/v1/users",
    columns: &[
        column("USER", "name", Kind::Text),
        wide("PRINCIPAL", "principal", Kind::Text),
        column("SERVICE", "service", Kind::Text),
        column("PASSWORD", "has_password", Kind::Text),
        column("DISABLED", "disabled", Kind::Text),
        column("GROUPS", "groups", Kind::Text),
        column("AGE", "created_at", Kind::Age),
        column("DESCRIPTION", "description", Kind::Text),
    ],
    key: "name",
};

/// The `user` subcommands.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Creates a user or a service account. It may do nothing until it is granted a role.
    #[command(after_help = "Examples:\n  causeway user create alice --password\n  causeway user create ci --service")]
    Create {
        /// Up to 63 of a-z, 0-9 and ._-
        name: String,
        /// Create a service account, which has tokens and no password.
        #[arg(long)]
        service: bool,
        /// Set a password, from a prompt or from standard input.
        #[arg(long, alias = "password-stdin", conflicts_with = "service")]
        password: bool,
        /// Free text, such as the person's full name.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Lists users and service accounts.
    List(ListArgs),
    /// Shows a user. `causeway role grants --user NAME` lists its roles.
    #[command(alias = "get")]
    Show {
        /// The user.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Sets a password, from a prompt or from standard input, and ends the user's other sessions.
    ///
    /// To change your own, give the current password first: on standard input, it is the first of two lines.
    Password {
        /// The user. Default: yourself.
        #[arg(value_parser = name)]
        name: Option<String>,
    },
    /// Changes a user's description.
    Update {
        /// The user.
        #[arg(value_parser = name)]
        name: String,
        /// Free text.
        #[arg(long, value_name = "TEXT")]
        description: String,
    },
    /// Refuses a user's logins and tokens until it is enabled again.
    Disable {
        /// The user.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Accepts a disabled user's logins and tokens again.
    Enable {
        /// The user.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Removes a user with its grants and tokens. Its tasks stay in their projects.
    #[command(alias = "delete")]
    Remove {
        /// The user.
        #[arg(value_parser = name)]
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: UserCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let disabled = |disabled| UserChange { disabled: Some(disabled), ..UserChange::default() };
    match command {
        UserCommand::Create { name, service, password, description } => {
            let password = password.then(|| secret::read_twice("New password")).transpose()?;
            let user = NewUser { name, service, description: description.unwrap_or_default(), password };
            USERS.create(context, &client, &user).await?;
            context.output.next(format!("causeway role grant submitter --user {} --project PROJECT", user.name));
        }
        UserCommand::List(paging) => USERS.list(context, &client, &paging, Vec::new()).await?,
        UserCommand::Show { name } => USERS.show(context, &client, &name).await?,
        UserCommand::Password { name } => set_password(context, &client, name).await?,
        UserCommand::Update { name, description } => {
            let change = UserChange { description: Some(description), ..UserChange::default() };
            USERS.change(context, &client, &name, &change).await?;
        }
        UserCommand::Disable { name } => USERS.change(context, &client, &name, &disabled(true)).await?,
        UserCommand::Enable { name } => USERS.change(context, &client, &name, &disabled(false)).await?,
        UserCommand::Remove { name, yes } => {
            confirm(&format!("remove user {name} with its grants and tokens"), yes)?;
            USERS.remove(&client, &name).await?;
            context.output.say(format!("removed user {name}"));
        }
    }
    Ok(Exit::Ok)
}

async fn set_password(context: &Context, client: &Client, name: Option<String>) -> Result<(), CliError> {
    let me = client.get_as::<Identity>("/v1/whoami", Vec::new()).await?;
    if name.is_none() && me.token.is_none() {
        return Err(CliError::usage("the node's API key has no password: name a user"));
    }
    let name = name.unwrap_or_else(|| me.user.clone());
    let is_change = name == me.user && client.get_as::<UserView>(&USERS.item(&name), Vec::new()).await?.has_password;
    let current_password = is_change.then(|| secret::read("Current password")).transpose()?;
    let request = SetPassword { password: secret::read_twice("New password")?, current_password };
    client.call(Method::PUT, &format!("{}/password", USERS.item(&name)), Extra::json(&request)).await?;
    context.output.say(format!("set the password of {name}"));
    Ok(())
}
