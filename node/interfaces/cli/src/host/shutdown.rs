//! `host shutdown`: stops this machine's runs and waits for their checkpoints. It needs no credentials and no node.

use crate::Context;
use crate::exit::{CliError, Exit};
use adapter_builtin::local::shutdown::{self, Stopped};
use anyhow::Context as _;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// systemd forces a reboot or power-off after 30 minutes.
const TIME_LIMIT: Duration = Duration::from_secs(25 * 60);

#[derive(Debug, Args)]
pub(super) struct ShutdownArgs {
    /// The configuration of the node on this machine.
    #[arg(long, value_name = "FILE", required_unless_present = "worker_dir", conflicts_with = "worker_dir")]
    config: Option<PathBuf>,
    /// The folder of the worker on this machine.
    #[arg(long, value_name = "DIR")]
    worker_dir: Option<PathBuf>,
    /// Do nothing unless systemd is shutting the machine down.
    #[arg(long)]
    if_stopping: bool,
    /// Take runs again, because the machine stays up.
    #[arg(long, conflicts_with = "if_stopping")]
    cancel: bool,
}

pub(super) fn run(arguments: &ShutdownArgs, context: &Context) -> Result<Exit, CliError> {
    if arguments.if_stopping && !is_stopping()? {
        return Ok(Exit::Ok);
    }
    let runs_dir = match &arguments.worker_dir {
        Some(folder) => crate::worker::runs_dir(folder)?,
        None => {
            let loaded = node_config::load(arguments.config.as_deref(), &[]);
            let config = loaded.map_err(|error| CliError::usage(error.to_string()))?.config;
            context.check_local()?;
            context.check_selected(&config.data.dir, config.region.name.as_str())?;
            config.runs_dir()
        }
    };
    let unusable = || format!("cannot use {}", runs_dir.display());
    if !runs_dir.try_exists().with_context(unusable)? {
        context.output.say("this machine has no runs");
        return Ok(Exit::Ok);
    }
    if arguments.cancel {
        shutdown::cancel(&runs_dir).with_context(unusable)?;
        context.output.say("this machine takes runs again");
        return Ok(Exit::Ok);
    }
    let limit = context.limit().unwrap_or(TIME_LIMIT);
    context.output.say("stopping this machine's runs, and waiting for their checkpoints");
    let Stopped { signalled, running, undelivered, .. } =
        shutdown::stop_runs(&runs_dir, limit).with_context(unusable)?;
    if running > 0 {
        return Err(CliError::TimedOut { what: format!("the end of {running} runs"), limit });
    }
    if undelivered > 0 {
        context.output.say(format!("the files of {undelivered} runs stay on this machine until it is back"));
    }
    context.output.say(format!("stopped {signalled} runs; the machine can shut down"));
    Ok(Exit::Ok)
}

/// The exit code of this call is not 0 for any state but `running`.
fn is_stopping() -> anyhow::Result<bool> {
    let state =
        std::process::Command::new("systemctl").arg("is-system-running").output().context("cannot run systemctl")?;
    Ok(state.stdout.trim_ascii() == b"stopping")
}
