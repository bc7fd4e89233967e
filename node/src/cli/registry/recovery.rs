//! `registry restore` and `registry recover`, which replace a stopped node's registry. See `docs/operate/backup.md`.

use super::files;
use crate::cli::daemon::{NodeArgs, folder};
use clap::Args;
use consensus_raft::RecoverError;
use consensus_registry::Refusal;
use node_cli::exit::{CliError, Exit};
use node_cli::output::{Column, Kind, column};
use node_cli::{Context, confirm, encode};
use node_membership::recovery::{RecoveryError, restore as restore_in};
use node_membership::{CanvassError, recover_with_members};
use node_storage::folder::DataFolder;
use serde_json::json;
use std::path::PathBuf;

const REGISTRY: &[Column] = &[
    column("DATA", "data_dir", Kind::Text),
    column("EPOCH", "epoch", Kind::Text),
    column("APPLIED", "applied_index", Kind::Text),
    column("MEMBERS", "members", Kind::Text),
    column("BEFORE", "replaced", Kind::Text),
];

const VOTES: &[Column] = &[
    column("REGION", "region", Kind::Text),
    column("EPOCH", "epoch", Kind::Text),
    column("VOTES", "have", Kind::Text),
    column("NEEDED", "need", Kind::Text),
    column("BY", "by", Kind::Text),
];

/// Arguments of `registry restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Folder of the snapshot.
    snapshot: PathBuf,
    #[command(flatten)]
    node: NodeArgs,
}

/// Arguments of `registry recover`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  \
    causeway registry recover --vote beijing            on each running member, if the policy needs several votes\n  \
    causeway registry recover --config node.toml        on Beijing's stopped node")]
pub struct RecoverArgs {
    /// Only casts a vote, through a running node, to recover from this region's replica.
    #[arg(long, value_name = "REGION", conflicts_with_all = ["config", "set", "yes"])]
    vote: Option<String>,
    #[command(flatten)]
    node: NodeArgs,
    /// Skips the confirmation prompt.
    #[arg(short, long)]
    yes: bool,
}

fn failed(error: RecoveryError) -> CliError {
    let exit = match &error {
        RecoveryError::Recover(RecoverError::Refused(Refusal::NeedsApprovals { .. })) => Exit::Denied,
        RecoveryError::OtherFederation | RecoveryError::OlderEpoch { .. } | RecoveryError::NoMember { .. } => {
            Exit::Conflict
        }
        RecoveryError::Empty { .. } => Exit::NotFound,
        _ => Exit::Failed,
    };
    CliError::failed(exit, &error)
}

/// Restores a snapshot.
///
/// # Errors
/// The node is running, or the snapshot is inconsistent or does not match this node.
pub fn restore(arguments: &RestoreArgs, context: &Context) -> Result<(), CliError> {
    let config = arguments.node.load(context)?.config;
    let _held = DataFolder::open(&config.data.dir).map_err(folder)?;
    files::verify(&arguments.snapshot)?;
    let restored = restore_in(&config, &files::state_in(&arguments.snapshot)?).map_err(failed)?;
    let answer = json!({
        "data_dir": config.data.dir, "epoch": restored.summary.federation.epoch,
        "applied_index": restored.summary.applied, "members": restored.summary.active_members,
        "replaced": restored.before,
    });
    context.output.one(&answer, REGISTRY, "applied_index")?;
    context.output.next("causeway node --config FILE: the node fetches later commits from the other members");
    Ok(())
}

/// Starts a new epoch from this node's replica, or with `--vote` votes for a recovery.
///
/// # Errors
/// The node is running, too few members voted, or the registry cannot be read.
pub async fn recover(arguments: &RecoverArgs, context: &Context) -> Result<(), CliError> {
    if let Some(region) = &arguments.vote {
        let path = format!("/v1/members/{}/recover", encode(region));
        let answer = context.client()?.post(&path, json!({})).await?;
        context.output.one(&answer, VOTES, "have")?;
        if answer["have"].as_u64() >= answer["need"].as_u64() {
            context.output.next(format!("at {region}: stop the node, then causeway registry recover --config FILE"));
        }
        return Ok(());
    }
    let config = arguments.node.load(context)?.config;
    let _held = DataFolder::open(&config.data.dir).map_err(folder)?;
    confirm("give up the lost voters for good and continue the registry from this node's replica", arguments.yes)?;
    let found = Box::pin(recover_with_members(&config)).await.map_err(|error| match error {
        CanvassError::Recovery(error) => failed(error),
        CanvassError::NeedsVotes { .. } => CliError::failed(Exit::Denied, &error),
        CanvassError::StillLeading(_) | CanvassError::HasQuorum(_) => CliError::failed(Exit::Conflict, &error),
    })?;
    let answer = json!({
        "data_dir": config.data.dir, "epoch": found.federation.epoch, "applied_index": found.index,
        "members": found.roster.len(), "replaced": found.before,
    });
    context.output.one(&answer, REGISTRY, "epoch")?;
    for failure in &found.unfetched {
        context.output.say(format!("warning: the registry may lack newer changes of {}", failure.escape_debug()));
    }
    context.output.next("causeway node --config FILE, then causeway member expel REGION for each lost region");
    Ok(())
}
