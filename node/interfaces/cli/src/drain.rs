//! The option `--deadline` of `region drain`, `pool drain` and `worker drain`.

use crate::exit::{CliError, Exit};
use crate::{Context, region, spot, worker};
use clap::{ArgMatches, Command, FromArgMatches, Subcommand};
use node_commands::Draining;

/// The subcommands `C`, with `--deadline` added to their `drain`.
// Not a re-export: only the crate that defines this type can give it a `run` for workers, which need the sandbox.
#[derive(Debug)]
pub struct WithDeadline<C> {
    inner: Draining<C>,
}

impl<C: Subcommand> Subcommand for WithDeadline<C> {
    fn augment_subcommands(command: Command) -> Command {
        Draining::<C>::augment_subcommands(command)
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Draining::<C>::augment_subcommands_for_update(command)
    }

    fn has_subcommand(name: &str) -> bool {
        C::has_subcommand(name)
    }
}

impl<C: FromArgMatches> FromArgMatches for WithDeadline<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Draining::from_arg_matches(matches).map(|inner| Self { inner })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.inner.update_from_arg_matches(matches)
    }
}

impl WithDeadline<region::RegionCommand> {
    /// Runs the subcommand.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        self.inner.run(context).await
    }
}

impl WithDeadline<spot::PoolVerb> {
    /// Runs the subcommand.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        self.inner.run(context).await
    }
}

impl WithDeadline<worker::WorkerVerb> {
    /// Runs the subcommand.
    pub fn run(self, context: &Context) -> Result<Exit, CliError> {
        worker::run_verb(self.inner.command, &self.inner.drain, context)
    }
}
