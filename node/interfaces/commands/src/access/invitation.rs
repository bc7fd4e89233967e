//! `project invite`, `invitations` and `uninvite`, and the calls of `login --invitation`.

use super::{Collection, name};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print};
use crate::{Client, Context, ListArgs, Reply, duration};
use clap::Subcommand;
use node_api::access::{IssuedProjectInvitation, ProjectInvitation};
use serde_json::{Value, json};
use std::time::Duration;

pub(crate) const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("ROLE", "role", Kind::Text),
    column("INVITED BY", "invited_by", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
    column("NOTE", "note", Kind::Text),
];
const INVITATIONS: Collection = Collection { path: "/v1/project-invitations", columns: COLUMNS, key: "id" };

/// The `project` subcommands for invitations.
#[derive(Debug, Subcommand)]
pub enum InvitationCommand {
    /// Prints a link that adds one colleague to a project.
    #[command(after_help = "Example:\n  causeway project invite vision --note 'Li Wei'")]
    Invite {
        /// The project.
        #[arg(value_parser = name)]
        name: String,
        /// The role in the project. Default: submitter.
        #[arg(long)]
        role: Option<String>,
        /// How long the link works, at most 30d. Default: 7d.
        #[arg(long, value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
        /// Whom it is for.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Lists the unused invitations.
    Invitations {
        /// Only those to this project.
        name: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Revokes an invitation.
    Uninvite {
        /// Its id.
        #[arg(value_parser = name)]
        id: String,
    },
}

/// Runs a subcommand.
pub async fn run(command: InvitationCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        InvitationCommand::Invite { name, role, ttl, note } => {
            let ttl_s = ttl.map(|ttl| ttl.as_secs().max(1));
            let request = json!({ "project": name, "role": role, "ttl_s": ttl_s, "note": note });
            let link: Reply<IssuedProjectInvitation> = context.client()?.post_as(INVITATIONS.path, &request).await?;
            if matches!(output.format, Format::Json | Format::Yaml) {
                print(&output.document(&link.json)?)?;
                return Ok(Exit::Ok);
            }
            print(&format!("{}\n", crate::terminal::line(&link.url)))?;
            let ProjectInvitation { role, expires_at, creates_account, .. } = &link.details;
            output.say(format!("The link works once, until {expires_at}, and gives the role {role} in {name}."));
            output.say("Open it in a browser, or run: causeway login USER --invitation 'LINK'");
            if !*creates_account {
                output.say("It needs an account or single sign-on. An administrator's link can also create one.");
            }
            if ["://127.", "://localhost", "://[::1]"].iter().any(|host| link.url.contains(host)) {
                output.say("warning: this address works only on this machine; replace it with the node's public one");
            }
        }
        InvitationCommand::Invitations { name, list } => {
            let filter = vec![("project", name.or_else(|| context.project_flag()))];
            INVITATIONS.list(context, &context.client()?, &list, filter).await?;
        }
        InvitationCommand::Uninvite { id } => {
            INVITATIONS.remove(&context.client()?, &id).await?;
            output.say(format!("revoked invitation {id}"));
        }
    }
    Ok(Exit::Ok)
}

/// An invitation link. Its code is a secret, so errors never quote it.
pub(crate) struct Link {
    /// The node's URL.
    pub address: String,
    code: String,
}

impl Link {
    pub fn parse(text: &str) -> Result<Self, CliError> {
        let wrong =
            || CliError::usage("--invitation: expected the whole link, as in https://HOST/join#invitation=CODE");
        let (address, code) = text.trim().split_once("/join#invitation=").ok_or_else(wrong)?;
        Ok(Self { address: address.to_owned(), code: code.to_owned() })
    }

    pub async fn inspect(&self, client: &Client) -> Result<Reply<ProjectInvitation>, CliError> {
        client.post_as("/v1/project-invitations:inspect", &json!({ "code": self.code })).await
    }

    /// Creates the account and returns its session, or `None` if the name is taken.
    pub async fn register(&self, client: &Client, user: &str, password: &str) -> Result<Option<Value>, CliError> {
        let request = json!({ "code": self.code, "user": user, "password": password });
        match client.post("/v1/project-invitations:register", request).await {
            Err(error) if error.exit() == Exit::Conflict => Ok(None),
            session => session.map(Some),
        }
    }

    pub async fn accept(&self, client: &Client) -> Result<(), CliError> {
        client.post("/v1/project-invitations:accept", json!({ "code": self.code })).await.map(drop)
    }
}
