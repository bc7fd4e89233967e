//! `service`: replicas of a task that serve a model, or any HTTP.

mod results;

use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print, wide};
use crate::service_address::{add_url, curl_line};
use crate::task::document::{check_task, check_task_regions};
use crate::task::failover::TaskClient;
use crate::task::files::{SavedState, read_inputs};
use crate::task::logs::{LogOptions, print_logs};
use crate::task::work::WorkArgs;
use crate::{Client, Context, ListArgs, Reply, confirm, read_text, service_key};
use clap::{Args, Subcommand};
use cpi::task::DOCUMENT_BYTES_MAX;
use node_api::services::{
    ReplicaState, RollbackService, ScaleService, ServiceState, ServiceView, parse_replicas, parse_service,
};
use reqwest::Method;
use serde_json::json;
use std::time::{Duration, Instant};

pub(crate) const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("MODEL", "spec.model", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("READY", "ready", Kind::Text),
    column("WANTED", "wanted", Kind::Text),
    wide("MIN", "spec.min_replicas", Kind::Text),
    wide("MAX", "spec.max_replicas", Kind::Text),
    column("IN FLIGHT", "in_flight", Kind::Text),
    wide("QUEUED", "queued", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    column("DETAIL", "detail", Kind::Text),
];
pub(crate) const STATUS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
    column("MODEL", "spec.model", Kind::Text),
    column("MODELS", "models", Kind::Text),
    column("URL", "url", Kind::Text),
    column("STOPS AT", "stops_at", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("READY", "ready", Kind::Text),
    column("WANTED", "wanted", Kind::Text),
    column("MIN", "spec.min_replicas", Kind::Text),
    column("MAX", "spec.max_replicas", Kind::Text),
    column("IN FLIGHT", "in_flight", Kind::Text),
    column("QUEUED", "queued", Kind::Text),
    column("AGE", "created_at", Kind::Age),
];
pub(crate) const REPLICAS: &[Column] = &[
    column("REPLICA", "number", Kind::Text),
    column("VERSION", "version", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("SPOT", "spot", Kind::Text),
    column("IN FLIGHT", "in_flight", Kind::Text),
    column("AGE", "started_at", Kind::Age),
    wide("TASK", "task", Kind::Text),
    column("DETAIL", "detail", Kind::Text),
];
pub(crate) const VERSIONS: &[Column] = &[
    column("VERSION", "number", Kind::Text),
    column("SERVED", "served", Kind::Text),
    column("CREATED BY", "created_by", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    column("GIVEN UP", "broken", Kind::Text),
];
const QUOTE_ROUTE: &str = "/v1/services:quote";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The `service` subcommands.
#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Creates or updates a service from a task document with a `service` block.
    #[command(visible_alias = "apply")]
    Up(UpArgs),
    /// Lists a project's services.
    List(ListArgs),
    /// Shows a service with its replicas and versions.
    #[command(alias = "show")]
    Status {
        /// The service's name.
        name: String,
    },
    /// Prints the logs of a replica. Default: the newest that has started, or else the last that failed.
    Logs {
        /// The service's name.
        name: String,
        /// The replica's number, as in `service status`.
        #[arg(long, value_name = "N")]
        replica: Option<u32>,
        /// The replica that failed last.
        #[arg(long, conflicts_with = "replica")]
        failed: bool,
        #[command(flatten)]
        options: LogOptions,
    },
    /// Sets the number of replicas, until the next `service up`.
    Scale {
        /// The service's name.
        name: String,
        /// A number such as 2, or a range such as 0..8, within which the load decides.
        #[arg(value_parser = parse_replicas)]
        replicas: (u32, u32),
        /// Wait until the replicas are ready.
        #[arg(long)]
        wait: bool,
    },
    /// Returns to an earlier version, by a rolling update.
    Rollback {
        /// The service's name.
        name: String,
        /// The version. Default: the one that served before the current one.
        #[arg(long, value_name = "N")]
        to: Option<u32>,
        /// Wait until the replicas are ready.
        #[arg(long)]
        wait: bool,
    },
    /// Lets the replicas finish their requests, stops them, and removes the service with its keys.
    #[command(visible_alias = "delete")]
    Down {
        /// The service's name.
        name: String,
        /// Wait until it is removed.
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Keys with which programs call one service: create, list, revoke.
    #[command(subcommand)]
    Key(service_key::KeyCommand),
    /// Shows a service's requests and tokens by day and key.
    Usage(service_key::UsageArgs),
    /// Replaces all replicas by a rolling update, with the current secrets and image.
    Restart {
        /// The service's name.
        name: String,
        /// Wait until the replicas are ready.
        #[arg(long)]
        wait: bool,
    },
}

/// Arguments of `service up`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  causeway service up qwen.yaml --wait")]
pub struct UpArgs {
    /// The document, YAML or JSON, or `-`.
    file: String,
    #[command(flatten)]
    work: Box<WorkArgs>,
    /// Wait until all replicas are ready and of this version; exit code 7 if it is given up.
    #[arg(long)]
    wait: bool,
    /// Only check the document and its local inputs, and show the cost per day.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
}

fn path(name: &str, verb: &str) -> String {
    format!("/v1/services/{}{verb}", encode(name))
}

async fn get(client: &Client, name: &str) -> Result<Reply<ServiceView>, CliError> {
    let mut service = client.get_as(&path(name, ""), Vec::new()).await?;
    add_url(client, &mut service);
    Ok(service)
}

/// Runs a subcommand.
pub async fn run(command: ServiceCommand, context: &Context) -> Result<Exit, CliError> {
    match command {
        ServiceCommand::Up(arguments) => up(context, arguments).await?,
        ServiceCommand::List(list) => {
            let page = context.client()?.list("/v1/services", list.query(), list.all).await?;
            context.output.list(&page, COLUMNS, "name")?;
        }
        ServiceCommand::Status { name } => show(context, &get(&context.client()?, &name).await?)?,
        ServiceCommand::Logs { name, replica, failed, options } => {
            let service = get(&context.client()?, &name).await?;
            let task = task_of(context, &service, replica, failed)?;
            print_logs(&TaskClient::open(context, &task)?, options, context.limit()).await?;
        }
        ServiceCommand::Scale { name, replicas, wait } => {
            let (client, mut range) = (context.client()?, ScaleService::default());
            (range.min_replicas, range.max_replicas) = replicas;

            let service = change_quoted(context, &client, &path(&name, "/scale"), &range).await?;
            follow(context, &client, service, wait).await?;
        }
        ServiceCommand::Rollback { name, to, wait } => {
            let (client, mut rollback) = (context.client()?, RollbackService::default());
            rollback.version = to;
            let service = change_quoted(context, &client, &path(&name, "/rollback"), &rollback).await?;
            follow(context, &client, service, wait).await?;
        }
        ServiceCommand::Restart { name, wait } => {
            let client = context.client()?;
            let current = json!({ "version": get(&client, &name).await?.version });
            let service = change_quoted(context, &client, &path(&name, "/restart"), &current).await?;
            follow(context, &client, service, wait).await?;
        }
        ServiceCommand::Down { name, wait, yes } => down(context, &name, wait, yes).await?,
        ServiceCommand::Key(command) => return service_key::run(command, context).await,
        ServiceCommand::Usage(arguments) => return service_key::usage(arguments, context).await,
    }
    Ok(Exit::Ok)
}

/// Shows what a service costs after the change at `route`, and makes the change at no higher price.
async fn change_quoted(
    context: &Context,
    client: &Client,
    route: &str,
    change: &impl serde::Serialize,
) -> Result<Reply<ServiceView>, CliError> {
    let route =
        crate::spending::announce_and_hold(client, &context.output, (&format!("{route}:quote"), route), change).await?;
    client.post_as(&route, change).await
}

async fn up(context: &Context, arguments: UpArgs) -> Result<(), CliError> {
    let (file, output) = (arguments.file.as_str(), &context.output);
    let text = read_text(file, DOCUMENT_BYTES_MAX as u64)?;
    let parsed = parse_service(text.as_bytes(), cpi::task::Format::of_file(file));
    let (mut parsed, spec) = parsed.map_err(|error| CliError::usage(format!("{file}: {error}")))?;
    arguments.work.amend(&mut parsed, file)?;
    check_task_regions(file, &parsed, context).await?;
    let mut task = check_task(file, parsed, context).await?;
    let mut inputs = read_inputs(&mut task, file, arguments.work.links, SavedState::Send, output)?;
    if !arguments.dry_run {
        inputs.use_list_names(&context.client()?, &mut task).await;
    }
    if spec.surge == Some(0) && spec.min_replicas <= 1 {
        output.say(
            "note: with `surge: 0`, an update of a single replica takes the service down until the new one is ready",
        );
    }

    let mut document = json!(task);
    document["service"] = spec.block();
    if arguments.dry_run {
        output.say(format!("ok: service {:?}", task.name));
        if let Ok(client) = context.client() {
            match crate::spending::request_quote(&client, QUOTE_ROUTE, &document).await {
                Ok(quote) => crate::spending::preview_quote(output, &quote, &document),
                Err(error) => output.say(format!("the cost is not available: {error}")),
            }
        }
        return Ok(());
    }

    let client = context.client()?;
    let route = path(&task.name, "");
    let route = crate::spending::announce_and_hold(&client, output, (QUOTE_ROUTE, &route), &document).await?;
    inputs.upload(&client, output).await?;
    let service: Reply<ServiceView> = client.call_as(Method::PUT, &route, Extra::json(&document)).await?;
    let curl = curl_line(context, &client, &service);
    follow(context, &client, service, arguments.wait).await?;

    if let Some(model) = &spec.model {
        let base = client.base();
        output.say(format!(
            "OpenAI clients find the model {model} at {base}/openai/v1, and Anthropic's at {base}/openai"
        ));
    }
    if let Some(curl) = curl {
        output.say(format!("try it with a key that lasts for an hour:\n  {curl}"));
    }
    Ok(())
}

fn show(context: &Context, service: &Reply<ServiceView>) -> Result<(), CliError> {
    let output = context.output.refreshed();
    output.one(&service.json, STATUS, "name")?;
    if !matches!(output.format, Format::Table | Format::Wide) || !output.columns.is_empty() {
        return Ok(());
    }
    for (field, columns, is_shown) in
        [("replicas", REPLICAS, !service.replicas.is_empty()), ("versions", VERSIONS, service.versions.len() > 1)]
    {
        if is_shown {
            let table = output.list_text(&json!({ "items": service.json[field] }), columns, "number")?;
            print(&format!("\n{table}"))?;
        }
    }
    Ok(())
}

/// Sleeps until the next poll, unless `--timeout` has passed.
async fn pause(context: &Context, began: Instant, name: &str) -> Result<(), CliError> {
    if let Some(limit) = context.limit().filter(|limit| began.elapsed() > *limit) {
        return Err(CliError::TimedOut { what: format!("waiting for service {name}"), limit });
    }
    tokio::time::sleep(POLL_INTERVAL).await;
    Ok(())
}

/// Shows a service that was just changed, with `wait` once the change has taken effect.
async fn follow(
    context: &Context,
    client: &Client,
    mut service: Reply<ServiceView>,
    wait: bool,
) -> Result<(), CliError> {
    let (name, version, began, mut reported) = (service.name.clone(), service.version, Instant::now(), String::new());
    add_url(client, &mut service);
    for warning in &service.warnings {
        context.output.warn_always(warning);
    }

    if !wait {
        show(context, &service)?;
        context.output.next(format!("causeway service status {name}"));
        return Ok(());
    }
    loop {
        let broken = service.versions.iter().find(|one| one.number == version).and_then(|one| one.broken.as_ref());
        if let Some(why) = broken {
            show(context, &service)?;
            return Err(CliError::TaskFailed(format!(
                "version {version} of {name} was given up: {why}\nsee `causeway service logs {name} --failed`"
            )));
        }
        if service.version != version || service.state == ServiceState::Stopping {
            let message = format!("service {name} was changed by someone else meanwhile");
            return Err(CliError::Failed { message, exit: Exit::Conflict });
        }
        if matches!(service.state, ServiceState::Ready | ServiceState::Idle) {
            return show(context, &service);
        }
        let ready = service.replicas.iter().filter(|one| one.state == ReplicaState::Ready && one.version == version);
        let why = service.detail.as_ref().map(|detail| format!("; {detail}")).unwrap_or_default();
        let progress = format!("{} of {} replicas of version {version} are ready{why}", ready.count(), service.wanted);
        if progress != reported {
            context.output.say(&progress);
            reported = progress;
        }
        pause(context, began, &name).await?;
        service = get(client, &name).await?;
    }
}

/// The task whose logs are asked for.
fn task_of(context: &Context, service: &ServiceView, number: Option<u32>, failed: bool) -> Result<String, CliError> {
    let name = &service.name;
    if let Some(number) = number {
        let replica = service.replicas.iter().find(|replica| replica.number == number);
        // A replica that has ended is found by its task's name.
        return Ok(replica.and_then(|replica| replica.task.clone()).unwrap_or_else(|| format!("{name}-{number}")));
    }
    if let Some(replica) = service.replicas.iter().rfind(|replica| !failed && replica.started_at.is_some()) {
        if service.replicas.len() > 1 {
            context.output.say(format!("replica {}; choose another with --replica", replica.number));
        }
        return Ok(replica.task.clone().unwrap_or_default());
    }
    let what = if failed { "failed" } else { "started" };
    service.failed_task.clone().ok_or_else(|| CliError::NotFound(format!("no replica of {name} has {what}")))
}

async fn down(context: &Context, name: &str, wait: bool, yes: bool) -> Result<(), CliError> {
    let client = context.client()?;
    let before = get(&client, name).await?;
    confirm(&format!("take service {name} down and delete its keys"), yes)?;

    // A failure of this search must not keep the service running.
    let datasets = results::used_only_by(&client, &before).await.unwrap_or_default();
    let deletes_datasets = results::should_delete(context, &datasets, yes);

    let began = Instant::now();
    let service: Reply<ServiceView> = client.call_as(Method::DELETE, &path(name, ""), Extra::default()).await?;
    if !wait && !deletes_datasets {
        return context.output.one(&service.json, STATUS, "name");
    }
    loop {
        match get(&client, name).await {
            Ok(now) if now.created_at == service.created_at => pause(context, began, name).await?,
            Ok(_) => break,
            Err(CliError::Problem(problem)) if problem.status == 404 => break,
            Err(error) => return Err(error),
        }
    }
    context.output.say(format!("removed service {name}"));

    if deletes_datasets {
        results::delete(context, &client, &datasets).await?;
    }
    Ok(())
}
