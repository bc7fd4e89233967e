//! `storage`: the state of the region's storage engine, and the two decisions about it that only an operator may take.

use crate::client::Extra;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, age, bytes, column};
use crate::{Client, Context, confirm};
use clap::Subcommand;
use node_api::storage::{EarlierStoreState, EmptyingPlan, EngineView, OtherOwner, StorageView};
use reqwest::Method;
use serde_json::json;
use std::time::{Duration, Instant};

/// The node watches the present owner for 15 seconds, and forgets a claim after 30.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(35);
/// A shorter silence may be the pause between two probes of a running owner.
const SILENT_S_MIN: u64 = 15;
const POLL_PERIOD: Duration = Duration::from_millis(500);
const DISK: &str = "the node's disk";

const STATUS: &[Column] = &[
    column("STORE", "store", Kind::Text),
    column("USED", "used", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("OWNER", "owner", Kind::Text),
    column("WAITING", "waiting", Kind::Text),
    column("EARLIER", "earlier", Kind::Text),
];

/// The `storage` subcommands.
#[derive(Debug, Subcommand)]
pub enum StorageCommand {
    /// Shows where the region's chunks are, and which node may delete them.
    Status,
    /// Makes this node the owner of the storage engine, after a restore. Only the owner deletes.
    #[command(after_help = "Example:\n  causeway storage claim")]
    Claim {
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Deletes the region's chunks from where they were before the setting changed, once they have been copied.
    #[command(after_help = "Example:\n  causeway storage empty --dry-run")]
    Empty {
        /// Only show what would be deleted.
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs a subcommand.
pub async fn run(command: StorageCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        StorageCommand::Status => status(context, &client).await?,
        StorageCommand::Claim { yes } => claim(context, &client, yes).await?,
        StorageCommand::Empty { dry_run, yes } => empty(context, &client, dry_run, yes).await?,
    }
    Ok(Exit::Ok)
}

/// Where new chunks go.
pub(crate) fn place(engine: &EngineView) -> &str {
    if engine.url.is_empty() { DISK } else { &engine.url }
}

/// One phrase for each earlier store.
pub(crate) fn describe_earlier(engine: &EngineView) -> Vec<String> {
    let mut phrases = Vec::new();
    for store in &engine.earlier {
        let state = match store.state {
            EarlierStoreState::Copying => "copying",
            EarlierStoreState::Copied => "copied",
            EarlierStoreState::Emptying => "emptying",
        };
        phrases.push(format!("{} ({state})", store.url.as_deref().unwrap_or(DISK)));
    }
    phrases
}

fn describe_owner(owner: &OtherOwner) -> String {
    let node = owner.host.as_ref().map_or("an earlier node".to_owned(), |host| format!("a node on {host:?}"));
    match owner.silent_s {
        0..SILENT_S_MIN => node,
        silent_s => format!("{node}, silent for {}", age(silent_s as i64)),
    }
}

async fn status(context: &Context, client: &Client) -> Result<(), CliError> {
    let output = &context.output;
    let storage = client.get_as::<StorageView>("/v1/storage", Vec::new()).await?;
    if !output.is_table() {
        return output.one(&storage.json, STATUS, "engine.url");
    }

    let engine = storage.engine.clone().unwrap_or_default();
    let state = match engine.problem.as_ref().or(storage.full.as_ref()) {
        Some(problem) => problem,
        None if engine.needs_check => "its chunks are being checked",
        None => "ok",
    };
    let waiting = format!("{} chunks, kept for {}", engine.waiting_chunks, age(engine.keep_deleted_s as i64));

    let row = json!({
        "store": place(&engine),
        "used": bytes(storage.used_bytes),
        "state": state,
        "owner": engine.other_owner.as_ref().map_or("this node".to_owned(), describe_owner),
        "waiting": (engine.waiting_chunks > 0).then_some(waiting),
        "earlier": describe_earlier(&engine),
    });
    output.one(&row, STATUS, "store")?;

    if engine.other_owner.is_some() {
        output.next("causeway storage claim");
    } else if engine.earlier.iter().any(|store| store.state == EarlierStoreState::Copied) {
        output.next("causeway storage empty");
    }
    Ok(())
}

async fn other_owner(client: &Client) -> Result<Option<OtherOwner>, CliError> {
    let storage = client.get_as::<StorageView>("/v1/storage", Vec::new()).await?;
    Ok(storage.engine.as_ref().and_then(|engine| engine.other_owner.clone()))
}

async fn claim(context: &Context, client: &Client, yes: bool) -> Result<(), CliError> {
    let output = &context.output;
    let Some(owner) = other_owner(client).await? else {
        output.say("this node is the owner already");
        return Ok(());
    };

    output.say(format!("the storage engine belongs to {}", describe_owner(&owner)));
    output.say("as the owner, this node deletes the chunks that it does not know, after their waiting time");
    confirm("make this node the owner of the storage engine", yes)?;
    client.call(Method::POST, "/v1/storage/claim", Extra::default()).await?;
    output.say("making sure that the other node no longer runs; this takes up to 35 s");

    let began = Instant::now();
    while began.elapsed() < CLAIM_TIMEOUT {
        if other_owner(client).await?.is_none() {
            output.say("this node is now the owner");
            return Ok(());
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }

    let storage = client.get_as::<StorageView>("/v1/storage", Vec::new()).await?;
    let message = match storage.engine.as_ref().and_then(|engine| engine.problem.as_ref()) {
        Some(problem) => format!("nothing has changed, because the store does not work: {problem}"),
        None => "nothing has changed, because the owner is still running; stop one of the two nodes".to_owned(),
    };
    Err(CliError::Failed { message, exit: Exit::Failed })
}

async fn empty(context: &Context, client: &Client, is_dry_run: bool, yes: bool) -> Result<(), CliError> {
    let output = &context.output;
    let extra = Extra { query: vec![("dry_run", Some("true".to_owned()))], ..Extra::default() };
    let plan = client.call_as::<EmptyingPlan>(Method::POST, "/v1/storage/empty", extra).await?;

    let rows: Vec<_> = (plan.stores.iter())
        .map(|store| json!({ "store": store.url.as_deref().unwrap_or(DISK), "chunks": store.chunks }))
        .collect();
    if rows.is_empty() && output.is_table() {
        output.say("there is no earlier store to empty");
        return Ok(());
    }
    let columns = [column("STORE", "store", Kind::Text), column("CHUNKS", "chunks", Kind::Text)];
    output.list(&json!({ "items": rows }), &columns, "store")?;

    if is_dry_run || rows.is_empty() {
        output.say("nothing was deleted");
        return Ok(());
    }

    output.say("these chunks have been copied; a backup from before the change then needs today's `[storage]`");
    confirm("empty the earlier stores", yes)?;
    client.call(Method::POST, "/v1/storage/empty", Extra::default()).await?;
    output.say("they are being deleted in the background");
    output.next("causeway storage status");
    Ok(())
}
