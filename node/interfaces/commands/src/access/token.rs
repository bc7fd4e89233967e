//! `token`.

use super::{Collection, name};
use crate::exit::{CliError, Exit};
use crate::output::{Format, Kind, column, print, wide};
use crate::{Context, ListArgs, duration};
use clap::Subcommand;
use node_api::access::{IssuedToken, NewToken, Permission, RevokeToken, TOKEN_PREFIX, token_id};
use serde_json::json;
use std::time::Duration;

const TOKENS: Collection = Collection {
    path: "/v1/tokens",
    columns: &[
        column("ID", "id", Kind::Text),
        column("USER", "user", Kind::Text),
        column("NAME", "name", Kind::Text),
        column("STATE", "state", Kind::Text),
        column("SESSION", "session", Kind::Text),
        column("PROJECT", "project", Kind::Text),
        column("PERMISSIONS", "permissions", Kind::Text),
        column("EXPIRES", "expires_at", Kind::Text),
        column("LAST USED", "last_used_at", Kind::Age),
        wide("AGE", "created_at", Kind::Age),
    ],
    key: "id",
};

/// The `token` subcommands.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Creates an API token and prints it, once. With --project, it works only in that project.
    #[command(after_help = "Examples:\n  causeway token create --user alice\n  \
        causeway token create --user ci --name nightly --project vision --permissions view,submit,logs,outputs --ttl 30d")]
    Create {
        /// The user that it acts as. Default: yourself.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// What it is for.
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// Restrict the token to these permissions, separated by commas. The user must have them.
        #[arg(long, alias = "scope", value_delimiter = ',', value_name = "NAMES")]
        permissions: Option<Vec<Permission>>,
        /// How long it works, as in 12h or 30d. Default: 90d.
        #[arg(long, alias = "expires", value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Lists your tokens and sessions; with the permission `directory`, everyone's.
    List {
        /// Only those of this user.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        paging: ListArgs,
    },
    /// Shows a token's scope, expiry and last use.
    #[command(alias = "get")]
    Show {
        /// Its id, or the token itself.
        #[arg(value_parser = id)]
        id: String,
    },
    /// Revokes a token or session, and ends its open streams.
    #[command(visible_alias = "remove", alias = "delete")]
    Revoke {
        /// Its id, or the token itself.
        #[arg(value_parser = name)]
        id: String,
        /// Accepted as for other nouns; revoking asks for no confirmation.
        #[arg(short, long, hide = true)]
        yes: bool,
    },
}

/// Parses an id, or takes it from a whole token, whose secret must not appear in a URL.
fn id(text: &str) -> Result<String, String> {
    name(token_id(text.trim()).unwrap_or(text.trim_start_matches(TOKEN_PREFIX)))
}

/// Runs a subcommand.
pub async fn run(command: TokenCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        TokenCommand::Create { user, name, permissions, ttl } => {
            let request = NewToken {
                user,
                name: name.unwrap_or_default(),
                permissions: permissions.map(Into::into),
                project: context.project_flag(),
                ttl_s: ttl.map(|ttl| ttl.as_secs().max(1)),
            };
            let issued = client.post_as::<IssuedToken>(TOKENS.path, &request).await?;
            let IssuedToken { token, details } = &*issued;
            match context.output.format {
                Format::Json | Format::Yaml => TOKENS.print(context, &issued.json)?,
                _ => print(&format!("{token}\n"))?,
            }
            let (id, user, expires) = (&details.id, &details.user, &details.expires_at);
            context.output.say(format!("token {id} of {user} expires at {expires}; it is not shown again"));
        }
        TokenCommand::List { user, paging } => TOKENS.list(context, &client, &paging, vec![("user", user)]).await?,
        TokenCommand::Show { id } => TOKENS.show(context, &client, &id).await?,
        TokenCommand::Revoke { id, yes: _ } => {
            // A token can revoke itself only by its text.
            let own = context.target()?.key.filter(|own| token_id(own) == Some(&id));
            let text = own.map_or(id, |own| own.to_string());
            match token_id(&text) {
                Some(_) => drop(client.post("/v1/tokens:revoke", json!(RevokeToken { token: text.clone() })).await?),
                None => TOKENS.remove(&client, text.trim_start_matches(TOKEN_PREFIX)).await?,
            }
            context.output.say(format!("revoked token {}", token_id(&text).unwrap_or(&text)));
        }
    }
    Ok(Exit::Ok)
}
