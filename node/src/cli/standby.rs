//! `standby join`, which writes a data folder. The other `standby` subcommands call a running node.

use super::daemon::{self, NodeArgs};
use clap::{Args, Subcommand};
use node_cli::Context;
use node_cli::exit::{CliError, Exit};
use node_standby::join::{Admission, JoinError, Joined};
use node_storage::folder::DataFolder;
use std::time::Duration;

/// The `standby` subcommands.
#[derive(Debug, Subcommand)]
pub(super) enum StandbyCommand {
    #[command(flatten)]
    Remote(node_cli::standby::StandbyCommand),
    /// Makes this machine the region's standby. Run it before starting its node; repeating it changes nothing.
    Join(JoinArgs),
}

/// Arguments of `standby join`.
#[derive(Debug, Clone, Args)]
pub(super) struct JoinArgs {
    /// The token that `causeway standby invite` printed, or `-` to read it from standard input. Other users can see an
    /// argument in the process list.
    #[arg(required_unless_present_any = ["token_file", "from"])]
    token: Option<String>,
    /// Read the token from this file.
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<String>,
    /// Join the node at this address without a token. Both machines need the same `standby.secret_file`.
    #[arg(long, value_name = "HOST:PORT", conflicts_with_all = ["token", "token_file"])]
    from: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
    /// How long to wait for the active node.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = node_cli::duration)]
    wait: Duration,
}

pub(super) fn run(command: StandbyCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        StandbyCommand::Remote(command) => node_cli::block_on(node_cli::standby::run(command, context)),
        StandbyCommand::Join(arguments) => join(&arguments, context),
    }
}

fn join(arguments: &JoinArgs, context: &Context) -> Result<Exit, CliError> {
    let config = &arguments.node.load(context)?.config;
    let admission = match (&arguments.from, arguments.token.as_deref(), arguments.token_file.as_deref()) {
        (Some(address), ..) => Admission::unattended(address, &config.standby),
        (None, Some(token), _) if token != "-" => Admission::invited(token),
        (None, _, file) => Admission::invited(&daemon::read_token(file.unwrap_or("-"))?),
    };
    let admission = admission.map_err(failed)?;
    let joined = if admission.is_done(config).map_err(failed)? {
        Joined::Before
    } else {
        let _lock = DataFolder::open(&config.data.dir).map_err(daemon::folder)?;
        node_standby::join::join(config, crate::app::version(), &admission, arguments.wait).map_err(failed)?
    };
    let (folder, region) = (config.data.dir.display(), &config.region.name);
    context.output.say(match joined {
        Joined::Now => {
            format!("{folder} is now the standby of {region}; its node copies the region's data when it starts")
        }
        _ => format!("{folder} already belongs to a node; nothing was changed"),
    });
    context.output.next("causeway node --config FILE, then causeway standby status");
    Ok(Exit::Ok)
}

fn failed(error: JoinError) -> CliError {
    let exit = match &error {
        JoinError::Malformed => Exit::Usage,
        JoinError::Denied(_) => Exit::Denied,
        JoinError::Conflict(_) => Exit::Conflict,
        JoinError::Unavailable { .. } => Exit::Unavailable,
        _ => Exit::Failed,
    };
    CliError::failed(exit, &error)
}
