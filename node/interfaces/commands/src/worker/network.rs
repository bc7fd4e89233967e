//! `worker change`: where a worker is in the network, for gangs.

use super::{COLUMNS, WorkerCommand, path};
use crate::exit::{CliError, Exit};
use crate::output::Column;
use crate::{Context, Extra, block_on};
use clap::{ArgGroup, Subcommand};
use node_api::hosts::DrainRequest;
use node_api::workers::NetworkedWorker;
use reqwest::Method;

/// All `worker` subcommands.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum WorkerVerb {
    /// The other verbs.
    #[command(flatten)]
    Worker(WorkerCommand),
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
}

pub(crate) fn run(verb: WorkerVerb, drain: &DrainRequest, context: &Context) -> Result<Exit, CliError> {
    match verb {
        WorkerVerb::Worker(command) => super::run_with(command, drain, context),
        WorkerVerb::Change { worker, domain, address } => block_on(change(&worker, domain, address, context)),
    }
}

async fn change(
    worker: &str,
    domain: Option<String>,
    address: Option<String>,
    context: &Context,
) -> Result<Exit, CliError> {
    let client = context.client()?;
    let mut network = client.get_as::<NetworkedWorker>(&path(worker), Vec::new()).await?.network.clone();
    network.domain = domain.or(network.domain.take()).filter(|name| !name.is_empty());
    network.rank_address = address.or(network.rank_address.take()).filter(|address| !address.is_empty());
    let changed = client.call(Method::PUT, &format!("{}/network", path(worker)), Extra::json(&network)).await?;
    let every: Vec<Column> = COLUMNS.iter().map(|column| Column { wide: false, ..*column }).collect();
    context.output.one(&changed, &every, "name").map(|()| Exit::Ok)
}
