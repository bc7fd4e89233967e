//! The option `--deadline` of `region drain`, `pool drain` and `worker drain`.

use crate::exit::{CliError, Exit};
use crate::{Context, region, spot};
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use node_api::hosts::DrainRequest;

/// The subcommands `C`, with `--deadline` added to their `drain`.
#[derive(Debug)]
pub struct Draining<C> {
    pub command: C,
    pub drain: DrainRequest,
}

fn seconds(text: &str) -> Result<u64, String> {
    if matches!(text, "now" | "0" | "0s") { Ok(0) } else { Ok(crate::duration(text)?.as_secs()) }
}

impl<C: Subcommand> Subcommand for Draining<C> {
    fn augment_subcommands(command: Command) -> Command {
        let help = "After this time (as in 2h, or now), the remaining runs get their grace period, save their checkpoints \
            and are placed again. Rented machines of a pool or region are stopped, and keep their disks";
        let deadline = Arg::new("deadline").long("deadline").value_name("TIME").value_parser(seconds).help(help);
        C::augment_subcommands(command)
            .mut_subcommands(|verb| if verb.get_name() == "drain" { verb.arg(&deadline) } else { verb })
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        C::has_subcommand(name)
    }
}

impl<C: FromArgMatches> FromArgMatches for Draining<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut drain = DrainRequest::default();
        drain.deadline_s = matches.subcommand_matches("drain").and_then(|drain| drain.get_one("deadline").copied());
        Ok(Self { command: C::from_arg_matches(matches)?, drain })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl Draining<region::RegionCommand> {
    /// Runs the subcommand.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        region::run_with(self.command, &self.drain, context).await
    }
}

impl Draining<spot::PoolVerb> {
    /// Runs the subcommand.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        spot::run(self.command, &self.drain, context).await
    }
}
