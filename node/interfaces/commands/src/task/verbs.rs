//! All `task` subcommands. The variants of [`TaskCommand`] are public API, so verbs that gain options move here.

use super::TaskCommand;
use super::checkpoint::{self, CheckpointArgs};
use super::raise::{self, RaiseArgs};
use super::retry::{self, RetryArgs};
use super::table::{self, TableArgs};
use super::top::{self, TopArgs};
use crate::Context;
use crate::exit::{CliError, Exit};
use clap::{ArgMatches, Args as _, Command, FromArgMatches, Subcommand};

/// The `task` subcommands.
#[derive(Debug)]
pub enum TaskVerb {
    /// `task retry`.
    Retry(RetryArgs),
    /// `task checkpoint`.
    Checkpoint(CheckpointArgs),
    /// `task top`.
    Top(TopArgs),
    /// `task list`.
    List(TableArgs),
    /// `task raise`.
    Raise(RaiseArgs),
    /// The other verbs.
    Other(TaskCommand),
}

impl Subcommand for TaskVerb {
    fn augment_subcommands(command: Command) -> Command {
        TaskCommand::augment_subcommands(command)
            .mut_subcommand("retry", |_| RetryArgs::augment_args(Command::new("retry").alias("rerun")))
            .mut_subcommand("checkpoint", |_| CheckpointArgs::augment_args(Command::new("checkpoint")))
            .mut_subcommand("list", |_| TableArgs::augment_args(Command::new("list")))
            .subcommand(TopArgs::augment_args(Command::new("top")))
            .subcommand(RaiseArgs::augment_args(Command::new("raise")))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        matches!(name, "top" | "raise") || TaskCommand::has_subcommand(name)
    }
}

impl FromArgMatches for TaskVerb {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match matches.subcommand() {
            Some(("retry", matches)) => RetryArgs::from_arg_matches(matches).map(Self::Retry),
            Some(("checkpoint", matches)) => CheckpointArgs::from_arg_matches(matches).map(Self::Checkpoint),
            Some(("list", matches)) => TableArgs::from_arg_matches(matches).map(Self::List),
            Some(("top", matches)) => TopArgs::from_arg_matches(matches).map(Self::Top),
            Some(("raise", matches)) => RaiseArgs::from_arg_matches(matches).map(Self::Raise),
            _ => TaskCommand::from_arg_matches(matches).map(Self::Other),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|verb| *self = verb)
    }
}

impl TaskVerb {
    /// Runs the subcommand.
    pub async fn run(self, context: &Context) -> Result<Exit, CliError> {
        match self {
            Self::Other(command) => super::run(command, context).await,
            Self::List(arguments) => table::run(context, arguments).await.map(|()| Exit::Ok),
            Self::Top(arguments) => top::run(context, arguments).await.map(|()| Exit::Ok),
            Self::Raise(arguments) => raise::run(context, arguments).await.map(|()| Exit::Ok),
            Self::Retry(arguments) => retry::run(context, arguments).await,
            Self::Checkpoint(arguments) => checkpoint::run(context, arguments).await.map(|()| Exit::Ok),
        }
    }
}
