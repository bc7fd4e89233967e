//! `result`: lists the space that tasks take at a node, and shows, keeps or deletes their results.

use crate::client::{Client, Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, Output, bytes, column, wide};
use crate::{Context, Reply, confirm};
use clap::{Args, Subcommand};
use node_api::storage::{DeletedResults, PurgeView, ResultsView, StorageView};
use reqwest::Method;
use serde_json::json;

const STORED: &[Column] = &[
    wide("ID", "id", Kind::Text),
    column("SHORT ID", "short_id", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("STORED", "stored_bytes", Kind::Bytes),
    column("UNFETCHED", "unfetched", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
];

const COPIES: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("OUTPUTS IN", "outputs_in", Kind::Text),
    column("CHECKPOINT IN", "checkpoint_in", Kind::Text),
    column("COPIED", "copied_bytes", Kind::Bytes),
    column("CHARGED", "copies_charged", Kind::Text),
    column("FETCHED", "fetched", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
];

const DELETED: &[Column] = &[
    column("TASK", "task", Kind::Text),
    column("FREED", "freed_bytes", Kind::Bytes),
    column("KEPT FOR OTHER TASKS", "shared_bytes", Kind::Bytes),
    column("INPUTS KEPT", "input_bytes", Kind::Bytes),
];

/// The `result` subcommands.
#[derive(Debug, Subcommand)]
pub enum ResultCommand {
    /// Lists the tasks and arrays that store the most at this node.
    #[command(after_help = "Example:\n  causeway result list --limit 10")]
    List {
        /// The number of tasks, at most 1000. Default 50.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
    },
    /// Deletes the outputs, logs and checkpoints of ended tasks or arrays. Their history, metrics and receipts stay.
    #[command(
        after_help = "Examples:\n  causeway result delete ID --dry-run\n  causeway result delete sweep --inputs --yes"
    )]
    Delete(DeleteArgs),
    /// Shows which regions store a task's outputs and checkpoint, what was copied, and when they expire.
    #[command(after_help = "Example:\n  causeway result show train")]
    Show {
        /// The task's id, short id or name.
        task: String,
    },
    /// Keeps the files of an ended task or array for longer.
    #[command(after_help = "Example:\n  causeway result keep train --for 90d")]
    Keep {
        /// The task's id, short id or name.
        task: String,
        /// For how long from now, at most 365d. Default 30d.
        #[arg(long = "for", value_name = "TIME")]
        duration: Option<String>,
    },
    /// For operators: verifies all files in this region's store now, and repairs damaged ones from other regions.
    #[command(after_help = "Example:\n  causeway result verify")]
    Verify,
}

/// Arguments of `result delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The tasks' ids, short ids or names.
    #[arg(required = true, value_name = "TASK")]
    tasks: Vec<String>,
    /// Also delete the uploaded inputs, which a retry would need.
    #[arg(long)]
    inputs: bool,
    /// Instead, give up the results that wait for space, so that the task ends with the others.
    #[arg(long, conflicts_with = "inputs")]
    waiting: bool,
    /// Also erase the metrics and other regions' records of the task, and remove the chunks from the storage engines of all
    /// regions at once. Otherwise an engine keeps them for some days, for backups. The quota is freed at once either way.
    #[arg(long, conflicts_with = "waiting")]
    purge: bool,
    /// Show what would be freed; nothing is deleted.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

/// Runs a subcommand.
pub async fn run(command: ResultCommand, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    match command {
        ResultCommand::List { limit } => {
            let query = vec![("limit", limit.map(|limit| limit.to_string())), ("project", context.project())];
            output.list(&client.get("/v1/storage/tasks", query).await?, STORED, "id")?;
            let store = client.get_as::<StorageView>("/v1/storage", Vec::new()).await?;
            output.say(format!("the node's store: {}", describe(&store)));
            store.verified_at.iter().for_each(|at| output.say(format!("its last verification ended at {at}")));
            output.next("causeway result delete TASK");
        }
        ResultCommand::Show { task } => {
            let path = format!("/v1/tasks/{}/results", encode(&task));
            show(output, &client.get_as(&path, Vec::new()).await?)?;
        }
        ResultCommand::Keep { task, duration } => {
            let path = format!("/v1/tasks/{}/results/keep", encode(&task));
            let extra = Extra { query: vec![("for", duration)], ..Extra::default() };
            show(output, &client.call_as(Method::POST, &path, extra).await?)?;
        }
        ResultCommand::Verify => {
            client.call(Method::POST, "/v1/storage/verify", Extra::default()).await?;
            output.say("the verification has begun; `causeway result list` shows when it has ended");
        }
        ResultCommand::Delete(arguments) => {
            // The dry run resolves names, and refuses before anything is deleted.
            let mut results = arguments.request(&client, &arguments.tasks, true).await?;
            if arguments.dry_run {
                output.say("dry run: nothing was deleted");
            } else {
                let ids: Vec<String> = results.iter().map(|result| result.task.clone()).collect();
                let what = if arguments.waiting { "waiting results" } else { "outputs, logs and checkpoints" };
                confirm(&format!("delete the {what} of {}", ids.join(", ")), arguments.yes)?;
                results = arguments.request(&client, &ids, false).await?;
            }
            let items: Vec<_> = results.iter().map(|result| &result.json).collect();
            output.list(&json!({ "items": items }), if arguments.waiting { &DELETED[..1] } else { DELETED }, "task")?;
            if arguments.waiting && !arguments.dry_run {
                output.say("the results that did not fit are given up; the task ends with the others in a few seconds");
            }
            for view in results.iter().filter_map(|result| result.purge.as_ref()) {
                report_purge(output, view);
            }
            if results.iter().any(|result| result.input_bytes > 0) {
                output.say("--inputs also deletes the uploaded inputs");
            }
        }
    }
    Ok(Exit::Ok)
}

fn show(output: &Output, results: &Reply<ResultsView>) -> Result<(), CliError> {
    output.one(&results.json, COPIES, "task")?;
    for part in &results.parts {
        if part.lost {
            output.say(format!(
                "{}: no region has a whole copy; `causeway alert list` says what to do",
                part.kind.in_words()
            ));
            continue;
        }

        let fetched = if part.fetched { "downloaded" } else { "not downloaded" };
        let until = part.expires_at.as_ref().map(|at| format!(" until {at}")).unwrap_or_default();
        output.say(format!("{}: {fetched}, kept{until}", part.kind.in_words()));
    }
    Ok(())
}

impl DeleteArgs {
    async fn request(
        &self,
        client: &Client,
        tasks: &[String],
        dry_run: bool,
    ) -> Result<Vec<Reply<DeletedResults>>, CliError> {
        let flags = [("inputs", self.inputs), ("waiting", self.waiting), ("purge", self.purge), ("dry_run", dry_run)];
        let mut results = Vec::new();
        for task in tasks {
            let query = flags.map(|(name, is_set)| (name, is_set.then(|| "true".to_owned()))).into();
            let path = format!("/v1/tasks/{}/results", encode(task));
            results.push(client.call_as(Method::DELETE, &path, Extra { query, ..Extra::default() }).await?);
        }
        Ok(results)
    }
}

/// Warns of the regions that a purge has not reached.
pub(crate) fn report_purge(output: &Output, view: &PurgeView) {
    for region in &view.unreachable {
        output.warn_always(&format!("{region} does not respond; it purges its copy when it is back"));
    }
}

/// The state of a store in one line.
pub(crate) fn describe(store: &StorageView) -> String {
    let left = store.limit_bytes.saturating_sub(store.used_bytes).min(store.free_bytes);
    let full = store.full.as_ref().map(|cause| format!("; it is full: {cause}")).unwrap_or_default();
    format!("{} used, {} left{full}", bytes(store.used_bytes), bytes(left))
}
