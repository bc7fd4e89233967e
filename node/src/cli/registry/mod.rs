//! The `registry` commands, which act on this node's replica of the federation's state.

mod files;
mod recovery;

pub(crate) use files::open_state;
pub(super) use files::{state_in, verified_members};

use clap::Subcommand;
use node_cli::exit::{CliError, Exit};
use node_cli::output::{Column, Kind, column, print};
use node_cli::registry::STATUS;
use node_cli::{Context, Format};
use serde_json::json;
use std::path::PathBuf;

const FILES: &[Column] = &[
    column("PATH", "path", Kind::Text),
    column("FEDERATION", "federation", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("EPOCH", "epoch", Kind::Text),
    column("APPLIED", "applied_index", Kind::Text),
    column("TIME", "time", Kind::Text),
    column("STATE HASH", "state_hash", Kind::Text),
    column("RING VERSION", "ring_version", Kind::Text),
    column("DICTIONARY", "dictionary_release", Kind::Text),
    column("IDENTIFIERS", "identifiers", Kind::Text),
    column("WITH RETIRED", "with_retired", Kind::Text),
    column("SOUND", "sound", Kind::Text),
];

/// The `registry` subcommands.
#[derive(Debug, Subcommand)]
pub enum RegistryCommand {
    /// Shows the leader, term, indexes, voters and freshness.
    Status,
    /// Takes a snapshot and prints its path.
    Snapshot,
    /// Summarises a snapshot or a stopped node's state. Needs no running node.
    Inspect {
        /// A snapshot directory, a state directory or a data folder.
        dir: PathBuf,
    },
    /// Checks a snapshot or a stopped node's state for internal consistency. Needs no running node.
    Verify {
        /// A snapshot directory, a state directory or a data folder.
        dir: PathBuf,
    },
    /// Replaces a stopped node's registry with a snapshot. The node then fetches later commits from the other members.
    Restore(recovery::RestoreArgs),
    /// Recovers from permanent loss of quorum: starts a new federation epoch from a stopped node's replica.
    Recover(recovery::RecoverArgs),
}

/// Runs a `registry` subcommand.
pub async fn run(command: RegistryCommand, context: &Context) -> Result<Exit, CliError> {
    let output = &context.output;
    match command {
        RegistryCommand::Status => {
            let response = context.client()?.get("/v1/registry", Vec::new()).await?;
            output.one(&response, STATUS, "applied_index")?;
        }
        RegistryCommand::Snapshot => {
            let response = context.client()?.post("/v1/registry/snapshots", json!({})).await?;
            match output.format {
                Format::Json | Format::Yaml => print(&output.document(&response)?)?,
                _ => output.one(
                    &response,
                    &[column("PATH", "path", Kind::Text), column("INDEX", "index", Kind::Text)],
                    "path",
                )?,
            }
        }
        RegistryCommand::Inspect { dir } => output.one(&files::inspect(&dir)?, FILES, "state_hash")?,
        RegistryCommand::Restore(arguments) => recovery::restore(&arguments, context)?,
        RegistryCommand::Recover(arguments) => recovery::recover(&arguments, context).await?,
        RegistryCommand::Verify { dir } => output.one(&files::verify(&dir)?, FILES, "state_hash")?,
    }
    Ok(Exit::Ok)
}
