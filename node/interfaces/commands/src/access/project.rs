//! `project`.

use super::invitation::{self, InvitationCommand};
use super::{Collection, name, policy};
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use crate::{Context, ListArgs, confirm};
use clap::Subcommand;
use node_api::access::NewProject;

const PROJECTS: Collection = Collection {
    path: "/v1/projects",
    columns: &[
        column("PROJECT", "name", Kind::Text),
        column("AGE", "created_at", Kind::Age),
        column("DESCRIPTION", "description", Kind::Text),
    ],
    key: "name",
};

/// The `project` subcommands.
#[derive(Debug, Subcommand)]
pub enum ProjectCommand {
    /// Creates a project.
    #[command(after_help = "Example:\n  causeway project create vision --description 'Image models'")]
    Create {
        /// Up to 63 of a-z, 0-9 and ._-
        name: String,
        /// Free text.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Reuse the name of a removed project, and take over its remaining tasks and data.
        #[arg(long)]
        reuse: bool,
    },
    /// Lists the projects in which you have a role.
    List(ListArgs),
    /// Shows a project. `causeway role grants --project NAME` lists who has a role in it.
    #[command(alias = "get")]
    Show {
        /// The project.
        #[arg(value_parser = name)]
        name: String,
    },
    /// Removes a project with its grants, tokens and secrets. It must have no open tasks or other objects.
    #[command(alias = "delete")]
    Remove {
        /// The project.
        #[arg(value_parser = name)]
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    #[command(flatten)]
    Invitation(InvitationCommand),
    /// Shows or changes the providers, custodians and areas that a project may use.
    #[command(after_help = "Examples:\n  causeway project policy clinic\n  \
        causeway project policy clinic --providers beijing,dalian --custodians none --areas CN")]
    Policy(policy::PolicyArgs),
}

/// Runs a subcommand.
pub async fn run(command: ProjectCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        ProjectCommand::Create { name, description, reuse } => {
            let project = NewProject { name, description: description.unwrap_or_default(), reuse };
            PROJECTS.create(context, &client, &project).await?;
            context.output.next(format!("causeway project invite {}", project.name));
        }
        ProjectCommand::Invitation(command) => return invitation::run(command, context).await,
        ProjectCommand::Policy(args) => policy::run(args, context).await?,
        ProjectCommand::List(paging) => PROJECTS.list(context, &client, &paging, Vec::new()).await?,
        ProjectCommand::Show { name } => PROJECTS.show(context, &client, &name).await?,
        ProjectCommand::Remove { name, yes } => {
            confirm(&format!("remove project {name} with its grants and tokens"), yes)?;
            PROJECTS.remove(&client, &name).await?;
            context.output.say(format!("removed project {name}"));
        }
    }
    Ok(Exit::Ok)
}
