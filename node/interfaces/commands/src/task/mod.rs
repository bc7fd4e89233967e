//! `task`: validates, plans, submits and inspects tasks, and retrieves their results.

mod address;
mod array_logs;
mod arrays;
pub(crate) mod attach;
pub(crate) mod checkpoint;
pub mod command;
mod diff;
pub(crate) mod document;
pub(crate) mod element;
mod encrypted_logs;
pub(crate) mod env;
mod environment;
mod extend;
pub(crate) mod failover;
pub(crate) mod files;
pub(crate) mod follow;
pub(crate) mod get;
mod git;
pub mod import;
pub(crate) mod inherit;
pub(crate) mod logs;
mod named;
mod overview;
mod permissions;
pub(crate) mod places;
pub(crate) mod purchase;
mod raise;
pub(crate) mod recipe;
mod report;
mod retry;
pub mod shortcuts;
pub(crate) mod show;
mod slashes;
pub(crate) mod spread;
mod status_line;
pub(crate) mod submit;
pub(crate) mod table;
pub(crate) mod tickets;
mod top;
mod uv_lock;
pub(crate) mod volume_copy;
pub(crate) mod work;

pub(crate) use arrays::is_array;

use crate::client::{EmptyBody, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, items, print, wide};
use crate::{Context, ListArgs, Reply, confirm};
use clap::{Args, Subcommand};
use cpi::ids::ContentDigest;
use diff::diff;
use document::read_task;
use failover::{TaskClient, awaits_adoption};
use files::{ARTIFACTS, SavedState, fetch_outputs, read_inputs, warn_of_missing};
use follow::{RECONNECT_TIMEOUT, is_ended, print_events, wait_for_end};
use node_api::tasks::ticket::TicketView;
use node_api::tasks::{ExplainView, PlanView, TaskView};
use places::{audit, places, verify};
use show::{explain_text, plan_text, runs_text};
use std::path::PathBuf;
use std::time::{Duration, Instant};
pub use submit::RunArgs;

pub(crate) const COLUMNS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REGION", "place.region", Kind::Text),
    column("POOL", "place.pool", Kind::Text),
    wide("CLASS", "place.class", Kind::Text),
    wide("PROJECT", "project", Kind::Text),
    wide("USER", "principal", Kind::Text),
    column("REASON", "reason", Kind::Reason),
    column("EXIT", "exit_code", Kind::Text),
    wide("SIGNAL", "signal", Kind::Text),
    wide("RUNS", "runs", Kind::Text),
    wide("FENCE", "fence", Kind::Text),
    wide("ORIGIN", "origin", Kind::Text),
    wide("DURABILITY", "durability", Kind::Text),
    wide("DECIDED", "decided_ms", Kind::Millis),
    wide("CPU", "usage.cpu_ms", Kind::Millis),
    wide("MEMORY PEAK", "usage.memory_peak_bytes", Kind::Bytes),
    column("AGE", "submitted_at", Kind::Age),
    column("SHORT ID", "short_id", Kind::Text),
    wide("INDEX", "element.index", Kind::Text),
    wide("ELEMENTS", "array.summary", Kind::Text),
];

pub(crate) const STATUS: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("INDICES", "array.indices", Kind::Text),
    column("ELEMENTS", "array.summary", Kind::Text),
    column("FAILED", "array.failed_indices", Kind::Text),
    column("ARRAY", "element.array", Kind::Text),
    column("INDEX", "element.index", Kind::Text),
    column("REASON", "reason.code", Kind::Text),
    column("WHY", "reason.sentence", Kind::Text),
    column("DETAIL", "reason.detail", Kind::Text),
    column("NEXT STEP", "reason.next_step", Kind::Text),
    column("ORIGIN", "origin", Kind::Text),
    column("REGION", "place.region", Kind::Text),
    column("POOL", "place.pool", Kind::Text),
    column("CLASS", "place.class", Kind::Text),
    column("FENCE", "fence", Kind::Text),
    column("RUNS", "runs", Kind::Text),
    column("DURABILITY", "durability", Kind::Text),
    column("SUBMITTED", "submitted_at", Kind::Text),
    column("DECIDED IN", "decided_ms", Kind::Millis),
    column("STARTED", "started_at", Kind::Text),
    column("ENDED", "ended_at", Kind::Text),
    column("EXIT CODE", "exit_code", Kind::Text),
    column("SIGNAL", "signal", Kind::Text),
    column("ELAPSED", "usage.wall_ms", Kind::Millis),
    column("PROCESSOR", "usage.cpu_ms", Kind::Millis),
    column("MEMORY PEAK", "usage.memory_peak_bytes", Kind::Bytes),
    column("COST", "cost.summary", Kind::Text),
    column("QUOTE", "quote_text", Kind::Text),
    column("METRICS", "metrics_text", Kind::Text),
    column("COMMIT", "commit_text", Kind::Text),
    column("RESULTS EXPIRE", "expiry_text", Kind::Text),
    column("PROJECT", "project", Kind::Text),
    column("USER", "principal", Kind::Text),
    column("GRAMS CO2E", "carbon.co2e_mg", Kind::Milli),
    column("CO2E BY", "carbon.method", Kind::Text),
];

/// The `task` subcommands.
// A variant without a comment takes its help from its arguments.
#[derive(Debug, Subcommand)]
pub enum TaskCommand {
    /// Validates a task document. Works without a node; uses the node's dictionary if that is newer.
    #[command(after_help = "Example:\n  causeway task validate task.yaml")]
    Validate {
        /// The document, YAML or JSON, or `-`.
        file: String,
    },
    /// Converts a job of Slurm, Kubernetes, SkyPilot or dstack to a document, and names what it cannot carry over. Works
    /// without a node.
    #[command(
        after_help = "Examples:\n  causeway task import train.sbatch --output task.yaml\n  causeway task import job.yaml"
    )]
    Import(import::ImportArgs),
    /// Prints the JSON Schema of task documents, for editors and other programs. Works without a node.
    #[command(after_help = "Example:\n  causeway task schema > task.schema.json")]
    Schema,
    /// Reads and uploads local folders for the Python SDK.
    #[command(hide = true)]
    SendForSdk,
    /// Compares two task documents field by field, ignoring format and order. Exit code 1 if they differ.
    #[command(
        after_help = "Examples:\n  causeway task diff before.yaml task.json\n  causeway task diff data:model@1 data:model@2"
    )]
    Diff {
        /// A document, YAML or JSON, or `-`; or a task's name, data:NAME@VERSION or service:NAME.
        before: String,
        /// The document to compare it with.
        after: String,
    },
    /// Shows which regions would run a task and why the others would not. The best offer is held for a minute.
    #[command(
        after_help = "Exit codes: 0 nothing to do (no region would accept the task), 1 it would place, 255 error.\n\n\
        Example:\n  causeway task plan task.yaml\n  causeway task run task.yaml --plan ID"
    )]
    Plan(PlanArgs),
    /// Uploads the inputs and submits a task.
    #[command(
        after_help = "Examples:\n  causeway task run task.yaml --wait --timeout 10m\n  causeway task run task.yaml --plan ID --wait --logs"
    )]
    Run(Box<RunArgs>),
    List(table::TableArgs),
    /// Shows a task's status.
    #[command(visible_alias = "get")]
    Status {
        /// The task's id, short id or name.
        id: String,
        /// Wait for the task to end; exit code 7 if it failed.
        #[arg(long)]
        wait: bool,
    },
    /// Waits for a task or an array to end; exit code 7 if it failed.
    #[command(after_help = "Example:\n  causeway task wait ID --timeout 1h")]
    Wait {
        /// The task's id, short id or name.
        id: String,
    },
    #[command(alias = "rerun")]
    Retry(retry::RetryArgs),
    /// Shows a task's event history.
    Events {
        /// The task's id, short id or name.
        id: String,
        /// Keep streaming until the task ends.
        #[arg(short, long)]
        follow: bool,
    },
    /// Explains a task's placement: every region that was asked, and its response.
    Explain {
        /// The task's id, short id or name.
        id: String,
    },
    /// Prints the id of a task's OpenTelemetry trace. The trace exists if the regions export traces.
    Trace {
        /// The task's id, short id or name.
        id: String,
    },
    /// Shows the signed residency record of a task: which regions held its data, in which country and when.
    #[command(after_help = "Example:\n  causeway task places ID -o json > proof.json")]
    Places {
        /// The task's id, short id or name.
        id: String,
    },
    /// Verifies a saved `task places` record against the member keys that this node knows.
    #[command(after_help = "Example:\n  causeway task verify proof.json")]
    Verify {
        /// File with the output of `task places ID -o json`, or `-`.
        file: String,
    },
    /// Shows every region that held a given file, across the tasks that this node accepted.
    #[command(
        after_help = "Example:\n  causeway task audit sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824 --all"
    )]
    Audit {
        /// The digest of an input, an output or a log: `sha256:` and 64 hexadecimal digits.
        digest: ContentDigest,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Prints a task's standard output and standard error, each on this program's stream of the same name. For an
    /// array, it prints those of all elements, with the index before each line.
    #[command(
        after_help = "Examples:\n  causeway task logs -f ID\n  causeway task logs ID --merge --tail 20 --timestamps\n  causeway task logs ID --run 1"
    )]
    Logs {
        /// The task's id, short id or name.
        id: String,
        #[command(flatten)]
        options: logs::LogOptions,
    },
    /// Cancels a task and stops its run.
    #[command(visible_alias = "stop")]
    Cancel {
        /// The task's id, short id or name.
        id: String,
        /// Wait for the task to end.
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Gets, saves and prints a new ticket: a credential for this one task that its custodians accept.
    #[command(after_help = "Example:\n  causeway task ticket ID -o json")]
    Ticket {
        /// The task's id, short id or name.
        id: String,
    },
    Checkpoint(checkpoint::CheckpointArgs),
    /// Lists a task's outputs, or downloads them.
    #[command(
        after_help = "Examples:\n  causeway task artifacts ID --output results\n  causeway task artifacts ID metrics.json --output -"
    )]
    Artifacts {
        /// The task's id, short id or name.
        id: String,
        /// Only this output, or this file or folder inside one.
        #[arg(requires = "output")]
        name: Option<String>,
        /// Download the outputs into this folder; `-` prints one.
        #[arg(long, value_name = "DIR")]
        output: Option<PathBuf>,
    },
    Top(top::TopArgs),
    Raise(raise::RaiseArgs),
    Extend(extend::ExtendArgs),
}

/// Arguments of `task plan`.
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// The document, YAML or JSON, or `-`.
    file: String,
    #[command(flatten)]
    work: Box<work::WorkArgs>,
}

/// Runs a subcommand.
pub async fn run(mut command: TaskCommand, context: &Context) -> Result<Exit, CliError> {
    arrays::resolve_id(&mut command, context).await?;
    let output = &context.output;
    match command {
        TaskCommand::Validate { file } => document::validate(&file, context).await?,
        TaskCommand::SendForSdk => return files::serve_sdk(context).await,
        TaskCommand::Import(arguments) => {
            crate::active_dictionary::load(context).await;
            return import::import(output, arguments);
        }
        TaskCommand::Schema => print(&output.document(&cpi::task::document_schema())?)?,
        TaskCommand::Diff { before, after } => return diff(context, &before, &after).await,
        TaskCommand::Plan(PlanArgs { file, work }) => return plan(context, &file, &work).await,
        TaskCommand::Run(arguments) => return submit::run(context, *arguments).await,
        TaskCommand::List(arguments) => table::run(context, arguments).await?,
        TaskCommand::Top(arguments) => top::run(context, arguments).await?,
        TaskCommand::Extend(arguments) => extend::run(context, arguments).await?,
        TaskCommand::Raise(arguments) => raise::run(context, arguments).await?,
        TaskCommand::Wait { id } | TaskCommand::Status { id, wait: true } => {
            let client = TaskClient::open(context, &id)?;
            let mut task = wait_for_end(&client, context.limit(), false).await?;
            overview::complete(&client, &mut task).await;
            overview::await_receipt(&client, &mut task).await;
            show_status(&output.refreshed(), &task)?;
            array_logs::show_first_failure(context, &task).await;
            if output.format == Format::Table {
                overview::warn_of_provisional_cost(output, &task);
            }
            top::show_summary(&client, &task).await?;
            report::show(&client, &task).await;
            return verdict(&task);
        }
        TaskCommand::Retry(arguments) => return retry::run(context, arguments).await,
        TaskCommand::Status { id, wait: false } => {
            let client = TaskClient::open(context, &id)?;
            let mut task = client.status().await?;
            overview::complete(&client, &mut task).await;
            show_status(output, &task)?;
            top::show_summary(&client, &task).await?;
            report::show(&client, &task).await;
            checkpoint::report_state(&client, &task).await;
            next_for(output, &task);
        }
        TaskCommand::Events { id, follow } => {
            print_events(&TaskClient::open(context, &id)?, follow, context.limit()).await?;
        }
        TaskCommand::Explain { id } => explain(context, &id).await?,
        TaskCommand::Trace { id } => {
            let task = TaskClient::open(context, &id)?.status().await?;
            let trace = data_encoding::HEXLOWER.encode(&node_api::tasks::trace_id(&task.id));
            match output.format {
                Format::Json | Format::Yaml => print(&output.document(&serde_json::json!({ "trace_id": trace }))?)?,
                _ => print(&format!("{trace}\n"))?,
            }
        }
        TaskCommand::Places { id } => places(context, &id).await?,
        TaskCommand::Verify { file } => verify(context, &file).await?,
        TaskCommand::Audit { digest, list } => audit(context, digest, &list).await?,
        TaskCommand::Logs { id, options } => {
            // Only elements have logs, so the node refuses that of an array.
            match logs::print_logs(&TaskClient::open(context, &id)?, options, context.limit()).await {
                Err(CliError::Problem(_)) if is_array(context, &id).await => {
                    Box::pin(array_logs::print(context, &id, options)).await?;
                }
                printed => printed?,
            }
        }
        TaskCommand::Cancel { id, wait, yes } => {
            let client = TaskClient::open(context, &id)?;
            let before = client.status().await?;
            if is_ended(&before.state) {
                overview::print_plain(output, &before)?;
                output.say(format!("nothing was cancelled: {}", end_text(&before)));
                return Ok(Exit::Ok);
            }
            let is_shown = overview::is_shown(output);
            let name = crate::terminal::line(&before.name);
            let named = format!("{name} of {} ({}, {})", before.principal, before.short_id, before.state);
            warn_of_replacement(&client).await;
            confirm(&format!("cancel {}", if is_shown { &named } else { &id }), yes)?;
            let mut task = cancel(&client, context.limit().unwrap_or(RECONNECT_TIMEOUT)).await?;
            if wait {
                task = wait_for_end(&client, context.limit(), false).await?;
            }
            if is_shown {
                let state = if is_ended(&task.state) { task.state.as_str() } else { "is being stopped" };
                print(&format!("{} {state}\n", crate::terminal::line(&task.name)))?;
            } else {
                overview::print_plain(&output.refreshed(), &task)?;
            }
        }
        TaskCommand::Ticket { id } => ticket(context, &id).await?,
        TaskCommand::Checkpoint(arguments) => checkpoint::run(context, arguments).await?,
        TaskCommand::Artifacts { id, name, output: folder } => {
            let task = TaskClient::open(context, &id)?;
            match folder {
                None => {
                    let path = task.path("/artifacts");
                    let request = || files::names_for(None, Vec::new());
                    let page =
                        task.call(async |client| client.call(reqwest::Method::GET, &path, request()).await).await?;
                    output.list(&page, ARTIFACTS, "path")?;
                    if items(&page).iter().any(|item| item["expired"] == true) {
                        output.say("these outputs have expired, and can no longer be downloaded");
                    }
                }
                Some(folder) if report::fetch(&task, name.as_deref(), &folder).await? => return Ok(Exit::Ok),
                Some(folder) => {
                    task.call(async |client| fetch_outputs(client, output, &id, name.as_deref(), &folder).await).await?
                }
            }
            let status = task.status().await?;
            warn_of_missing(output, &status);
            if name.is_none() {
                report::show(&task, &status).await;
            }
        }
    }
    Ok(Exit::Ok)
}

/// Also with `--quiet`, because the user probably wants to stop paying.
async fn warn_of_replacement(task: &TaskClient<'_>) {
    let row = task.call(async |client| client.get(&task.path("/row"), Vec::new()).await).await.unwrap_or_default();
    if let Some(service) = row["service"].as_str() {
        task.output.warn_always(&format!(
            "this is a replica of service {service}, which will replace it; `causeway cancel {service}` stops the \
             service, and `causeway service down {service}` removes it"
        ));
    }
}

/// Cancels a task. If its origin is down, retries for up to `limit` until a custodian has adopted it.
async fn cancel(task: &TaskClient<'_>, limit: Duration) -> Result<Reply<TaskView>, CliError> {
    let began = Instant::now();
    loop {
        match task.call(async |client| client.post_as(&task.path("/cancel"), &EmptyBody {}).await).await {
            Err(error) if awaits_adoption(&error) && began.elapsed() < limit => {
                task.say("waiting for a custodian to adopt the task".to_owned());
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            result => return result,
        }
    }
}

/// Prints a new ticket alone on standard output, and where to use it on standard error.
async fn ticket(context: &Context, id: &str) -> Result<(), CliError> {
    let (task, output) = (TaskClient::open(context, id)?, &context.output);
    let path = format!("/v1/tasks/{}/ticket", encode(id));
    let ticket = context.client()?.post_as::<TicketView>(&path, &EmptyBody {}).await?;
    task.keep(ticket.json.clone());
    if matches!(output.format, Format::Json | Format::Yaml) {
        return print(&output.document(&ticket.json)?);
    }
    output.say(format!("allows {} until {}", ticket.permissions, ticket.expires_at));
    for custodian in &ticket.custodians {
        let url = custodian.url.as_deref().unwrap_or("no address is known; its operator can set `tickets.listen`");
        output.say(format!("custodian {}: {url}", custodian.region));
    }
    print(&format!("{}\n", ticket.ticket))
}

async fn plan(context: &Context, file: &str, work: &work::WorkArgs) -> Result<Exit, CliError> {
    let mut spec = read_task(file, work, context).await?;
    let mut inputs = read_inputs(&mut spec, file, work.links, SavedState::Send, &context.output)?;
    let client = context.client()?;
    inputs.use_list_names(&client, &mut spec).await;
    inputs.report_missing(&client, &context.output).await;

    let quote = match crate::spending::request_quote(&client, "/v1/tasks:quote", &spec).await {
        // A quote is refused so that no upload follows. The plan is then infeasible, for the same reason.
        Err(error) if crate::spending::is_out_of_residency(&error) => {
            let plan = client.post_as::<PlanView>("/v1/plans", &spec).await?;
            return show_plan(&context.output, &plan, file).map(|()| Exit::Ok);
        }
        quote => quote?,
    };
    let plan = Reply::<PlanView>::parse(quote.json["plan"].clone())?;
    show_plan(&context.output, &plan, file)?;
    if plan.feasible {
        crate::spending::announce_quote(&context.output, &quote, &spec);
    }
    if plan.feasible && spec.job.start.unwrap_or_default() == cpi::task::job::StartTime::Now {
        inputs.save_times(&plan.id, &context.output);
        context.output.next(show::accept_command(file, &plan));
    }
    Ok(if plan.feasible { Exit::Failed } else { Exit::Ok })
}

fn show_plan(output: &Output, plan: &Reply<PlanView>, file: &str) -> Result<(), CliError> {
    match output.format {
        Format::Json | Format::Yaml => return print(&output.document(&plan.json)?),
        Format::Name => return print(&format!("{}\n", plan.id)),
        Format::Table | Format::Wide => {}
    }
    print(&plan_text(output, plan, file)?)?;
    purchase::show_planned(output, plan);
    Ok(())
}

/// Prints a task's status and, if it had several runs, their outcomes.
fn show_status(output: &Output, task: &Reply<TaskView>) -> Result<(), CliError> {
    overview::print(output, task)?;
    if matches!(output.format, Format::Table | Format::Wide) && output.columns.is_empty() {
        print(&runs_text(task))?;
        print(&crate::chip::runs_text(&task.json["chips"]))?;
        print(&checkpoint::status_line(task))?;
    }
    warn_of_missing(output, task);
    Ok(())
}

/// Exit code 0 if the task succeeded, otherwise 7 with the reason.
fn verdict(task: &TaskView) -> Result<Exit, CliError> {
    if task.state == "succeeded" {
        return Ok(Exit::Ok);
    }
    let next_step = with_commands(task.reason.as_ref().map_or("", |reason| &reason.next_step), task);
    let retry = retry::command_for(task).map(|command| format!(" To continue from its checkpoint: {command}"));
    let is_redundant = retry.is_some() && task.reason.as_ref().is_some_and(|reason| reason.code == "cancelled");
    let explained = task.reason.as_ref().filter(|reason| reason.code != "cancelled" && reason.code != "exit_nonzero");
    let page = explained.map(|reason| format!(" See docs/reference/reasons.md#{}.", reason.code)).unwrap_or_default();
    let advice = format!("{}{page}{}", if is_redundant { "" } else { &next_step }, retry.unwrap_or_default());
    Err(CliError::TaskFailed(format!("{} {}", end_text(task), advice.trim_start())))
}

/// Completes the commands that a reason's advice names. For an array, they name its first failed element.
fn with_commands(advice: &str, task: &TaskView) -> String {
    let failed = array_logs::first_failed(task);
    let id = failed.map_or_else(|| task.short_id.clone(), |index| format!("{}.{index}", task.short_id));

    let complete =
        |advice: String, verb| advice.replace(&format!("`task {verb}`"), &format!("`causeway task {verb} {id}`"));
    ["logs", "explain", "events"].into_iter().fold(advice.to_owned(), complete)
}

/// How a task ended: `the task ended as failed: The run used more memory than it asked for. (used 1 GiB of 1 GiB)`.
fn end_text(task: &TaskView) -> String {
    let state = &task.state;
    let (why, detail) = task.reason.as_ref().map_or(("", ""), |reason| (&reason.sentence, &reason.detail));
    let why = if why.is_empty() { String::new() } else { format!(": {why}") };
    let detail = if detail.is_empty() { String::new() } else { format!(" ({detail})") };
    format!("the task ended as {state}{why}{detail}")
}

fn next_for(output: &Output, task: &TaskView) {
    let id = &task.id;
    output.next(match task.state.as_str() {
        "succeeded" => format!("causeway task artifacts {id} --output DIR"),
        "failed" if task.array.is_some() => format!("causeway task list --array {id} --state failed"),
        "running" if task.array.is_some() => format!("causeway task list --array {id}"),
        "failed" => format!("causeway task logs {id}"),
        "running" => format!("causeway attach {id}"),
        _ => format!("causeway task explain {id}"),
    });
}

async fn explain(context: &Context, id: &str) -> Result<(), CliError> {
    let task = TaskClient::open(context, id)?;
    let answer =
        task.call(async |client| client.get_as::<ExplainView>(&task.path("/explain"), Vec::new()).await).await?;
    let output = &context.output;
    match output.format {
        Format::Json | Format::Yaml => return print(&output.document(&answer.json)?),
        Format::Name => return print(&format!("{}\n", answer.reason.as_ref().map_or("", |reason| &reason.code))),
        Format::Table | Format::Wide => {}
    }
    print(&explain_text(output, &answer)?)
}
