//! The `task` verbs that also work at the top level.

use super::table::{self, CompareArgs, TableArgs};
use super::{TaskCommand, arrays, logs, named};
use crate::owner::{Owner, cancel_all, warn_of_service};
use crate::{CliError, Context, Exit, ListArgs};
use clap::Subcommand;

/// A top-level name of a [`TaskCommand`].
#[derive(Debug, Subcommand)]
pub enum Shortcut {
    /// Lists tasks with their time, cost and metrics: short for `task list`.
    #[command(
        after_help = "Examples:\n  causeway ps sweep --sort loss\n  causeway ps --sort -cost --columns name,lr,loss,cost"
    )]
    Ps {
        /// Only the runs of this task, array, service, workspace or machine, with their total time and cost.
        #[arg(value_name = "NAME", conflicts_with_all = ["name", "array", "service"])]
        of: Option<String>,
        /// Only tasks in one of these comma-separated states, or `open` or `ended`.
        #[arg(long)]
        state: Option<String>,
        /// Only tasks whose name starts with this prefix.
        #[arg(long)]
        name: Option<String>,
        /// Only tasks placed in this region.
        #[arg(long = "in", value_name = "REGION")]
        placed_in: Option<String>,
        /// Only tasks that this user submitted.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// The elements of this array, which are otherwise left out.
        #[arg(long, value_name = "ID")]
        array: Option<String>,
        #[command(flatten)]
        compare: CompareArgs,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Prints the output of a task or a service.
    Logs {
        /// The task's id, short id or name, or the name of a service or a workspace.
        id: String,
        #[command(flatten)]
        options: logs::LogOptions,
    },
    /// Shows a task's status: short for `task status`.
    Status {
        /// The task's id, short id or name.
        id: String,
        /// Wait for the task to end; exit code 7 if it failed.
        #[arg(long)]
        wait: bool,
    },
    /// Stops a task, service, workspace or machine. It deletes no data.
    #[command(after_help = "Examples:\n  causeway cancel train\n  causeway cancel --all --wait")]
    Cancel {
        /// The task's id, short id or name, or the name of a service, a workspace or a machine.
        #[arg(required_unless_present = "all", default_value = "", hide_default_value = true)]
        id: String,
        /// Stop all your own tasks, services, workspaces and machines, in the selected project or else in all.
        #[arg(long, conflicts_with = "id")]
        all: bool,
        /// Wait for the task to end.
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

impl Shortcut {
    pub(crate) async fn run(self, context: &Context) -> Result<Exit, CliError> {
        match self {
            Self::Ps { of, state, name, placed_in, user, array, compare, list } => {
                let arguments = TableArgs { state, name, placed_in, user, array, compare, list };
                match of {
                    Some(of) => Box::pin(named::run(context, &of, arguments)).await?,
                    None => table::run(context, arguments).await?,
                }
                Ok(Exit::Ok)
            }
            Self::Logs { id, options } => match Self::owner_named(&id, context).await? {
                Some(owner) => owner.print_logs(context, options).await,
                None => super::run(TaskCommand::Logs { id, options }, context).await,
            },
            Self::Cancel { all: true, wait, yes, .. } => Box::pin(cancel_all::run(context, wait, yes)).await,
            Self::Cancel { id, wait, yes, .. } => match Self::owner_named(&id, context).await? {
                Some(owner) => owner.stop(context, wait, yes).await,
                None => {
                    warn_of_service(context, &id).await;
                    super::run(TaskCommand::Cancel { id, wait, yes }, context).await
                }
            },
            other => super::run(other.into(), context).await,
        }
    }

    /// The service, workspace or machine of that name, if no task has it. Otherwise the task's command reports any error.
    async fn owner_named(name: &str, context: &Context) -> Result<Option<Owner>, CliError> {
        let silent = context.silenced();
        let Err(error) = arrays::id_of(name, &silent).await else { return Ok(None) };

        match Owner::instead_of_task(context, name, error).await {
            Err(ambiguous @ CliError::Usage { .. }) => Err(ambiguous),
            found => Ok(found.ok()),
        }
    }
}

impl From<Shortcut> for TaskCommand {
    fn from(shortcut: Shortcut) -> Self {
        match shortcut {
            Shortcut::Ps { state, name, placed_in, user, array, compare, list, .. } => {
                Self::List(TableArgs { state, name, placed_in, user, array, compare, list })
            }
            Shortcut::Logs { id, options } => Self::Logs { id, options },
            Shortcut::Status { id, wait } => Self::Status { id, wait },
            Shortcut::Cancel { id, wait, yes, .. } => Self::Cancel { id, wait, yes },
        }
    }
}
