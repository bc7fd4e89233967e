//! `exec`, `port-forward`, `ssh` and `ssh-config`: the commands that enter a running task or a rented machine.

mod escape;
mod exec;
pub(crate) mod forward;
mod machine;
pub mod pool;
mod socket;
mod ssh;

use crate::Context;
use crate::exit::{CliError, Exit};
use clap::Subcommand;
pub(crate) use exec::capture;

/// A top-level command that enters a run.
#[derive(Debug, Subcommand)]
pub enum EnterCommand {
    /// Runs a command, or a shell, inside a running task, and exits with its exit code.
    Exec(exec::ExecArgs),
    /// Makes ports of a running task or a rented machine reachable on this machine.
    PortForward(forward::ForwardArgs),
    /// Connects OpenSSH to a rented machine, or to a running task, whose image needs no ssh server.
    Ssh(ssh::SshArgs),
    /// Prints the lines for ~/.ssh/config with which ssh, scp, rsync and editors reach tasks and rented machines.
    SshConfig,
}

/// Runs the command.
pub async fn run(command: EnterCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        EnterCommand::Exec(arguments) => exec::run(arguments, context).await,
        EnterCommand::PortForward(arguments) => forward::run(arguments, context).await,
        EnterCommand::Ssh(arguments) => ssh::run(arguments, context).await,
        EnterCommand::SshConfig => ssh::print_config(context).await,
    }
}
