//! `causeway worker`: plain machines that join one of this region's pools.
//!
//! `join` and `run` are for the machine itself. The other verbs call the node.

mod daemon;
mod join;

pub(crate) use daemon::runs_dir;
pub use node_commands::worker::ManageCommand;

use crate::exit::{CliError, Exit};
use crate::{Context, block_on};
use clap::{ArgGroup, Subcommand};
use node_commands::worker::manage;
use node_commands::worker::network::change;
use node_commands::worker::readmit::readmit;

/// The `worker` subcommands.
#[derive(Debug, Subcommand)]
pub enum WorkerCommand {
    #[command(flatten)]
    Manage(ManageCommand),
    /// Enrols this machine with a token, and starts it as a worker.
    Join(join::JoinArgs),
    /// Runs this machine, which has joined before, as a worker until SIGTERM or SIGINT.
    Run(daemon::Folder),
    /// Sets with which workers a worker may share a task that has several ranks, and where they reach it.
    #[command(
        group(ArgGroup::new("network").required(true).multiple(true)),
        after_help = "Example:\n  causeway worker change gpu-07 --domain rack-2 --address 10.8.0.7"
    )]
    Change {
        /// The worker.
        worker: String,
        /// Its network domain, such as a rack or a switch. All ranks of a task run in one. Empty for the default one.
        #[arg(long, value_name = "NAME", group = "network")]
        domain: Option<String>,
        /// Its address for the other ranks. Empty for the one that it connects from.
        #[arg(long, value_name = "IP", group = "network")]
        address: Option<String>,
    },
    /// Lets a refused copy of an offline worker's folder, such as one from a backup, replace the original.
    #[command(after_help = "Example:\n  causeway worker readmit gpu-07")]
    Readmit {
        /// The worker.
        worker: String,
    },
}

/// Runs a subcommand.
pub fn run(command: WorkerCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        WorkerCommand::Manage(command) => block_on(manage(command, context)),
        WorkerCommand::Join(arguments) => join::run(&arguments, context),
        WorkerCommand::Run(folder) => {
            let folder = folder.path(context)?;
            daemon::run(&folder, daemon::lock(&folder)?)
        }
        WorkerCommand::Change { worker, domain, address } => block_on(change(&worker, domain, address, context)),
        WorkerCommand::Readmit { worker } => block_on(readmit(&worker, context)),
    }
}
