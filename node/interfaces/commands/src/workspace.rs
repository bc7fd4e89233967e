//! `workspace`: interactive tasks with a lasting home volume.

mod document;
mod jupyterlab;

use crate::client::{Extra, encode};
use crate::enter::forward::{Destination, Forward, listen};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column, print, wide};
use crate::spending;
use crate::task::inherit::workspace_fields;
use crate::task::submit::{new_key, reconnecting};
use crate::task::work::WorkArgs;
use crate::{Client, Context, ListArgs, Reply, confirm, duration};
use clap::{Args, Subcommand};
use cpi::units::{ByteSize, DurationText};
use document::Draft;
use node_api::problem::Code;
use node_api::spending::amount_in_words;
use node_api::volumes::VolumeView;
use node_api::workspaces::{ExtendWorkspace, NewWorkspace, StartWorkspace, WorkspaceState, WorkspaceView};
use reqwest::Method;
use serde::Deserialize;
use std::time::{Duration, Instant};

const COLUMNS: &[Column] = &[
    column("NAME", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("GPUS", "spec.gpus", Kind::Text),
    wide("WITHOUT CHIPS", "without_chips", Kind::Text),
    wide("CPU", "spec.cpu", Kind::Text),
    wide("MEMORY", "spec.memory", Kind::Text),
    wide("IDLE AFTER", "spec.idle_after_s", Kind::Millis),
    wide("IMAGE", "spec.image", Kind::Text),
    wide("VOLUME", "volume", Kind::Text),
    wide("TASK", "task", Kind::Text),
    wide("CREATED BY", "created_by", Kind::Text),
    column("AGE", "created_at", Kind::Age),
    column("STOPS IN", "stops_in_s", Kind::Millis),
    wide("TIME LEFT", "time_left_s", Kind::Millis),
    column("DETAIL", "warning|detail", Kind::Text),
];
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// The exit code of the script that starts JupyterLab, if the run lacks it.
const NOT_INSTALLED: u8 = 127;

#[derive(Deserialize)]
struct JupyterServer {
    port: u16,
    token: String,
}

/// The `workspace` subcommands.
#[derive(Debug, Subcommand)]
pub enum WorkspaceCommand {
    /// Creates a workspace and its home volume, and starts it. Enter it with `causeway ssh NAME` or `exec`.
    Create(Box<CreateArgs>),
    /// Lists a project's workspaces.
    List(ListArgs),
    /// Starts JupyterLab in a running workspace, and forwards it to this machine until interrupted.
    ///
    /// If the workspace lacks JupyterLab, it offers to add it with a task without chips, which restarts the workspace.
    Open {
        /// The workspace's name.
        name: String,
        /// The port on this machine. Default: a free one.
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        port: u16,
        /// Only print the link. By default it is also opened in a browser, if this is a terminal on a desktop.
        #[arg(long)]
        no_open: bool,
    },
    /// Stops a workspace. Its files are kept, and only its volume is charged.
    Stop {
        /// The workspace's name.
        name: String,
    },
    /// Starts a stopped workspace, or postpones the stop of an idle one.
    Start {
        /// The workspace's name.
        name: String,
        /// Start without accelerators, on 1 core and 2 GiB.
        #[arg(long, visible_alias = "no-chips")]
        no_gpus: bool,
        /// Return without waiting for it to run.
        #[arg(short, long)]
        detach: bool,
    },
    /// Gives a running workspace more time before its time limit.
    #[command(after_help = "Example:\n  causeway workspace extend lab --by 12h")]
    Extend {
        /// The workspace's name.
        name: String,
        /// The time to add to this start, as in 4h.
        #[arg(long, visible_alias = "for", value_name = "TIME", value_parser = seconds)]
        by: u64,
    },
    /// Changes the resources, inputs or other fields of a stopped workspace. A running one takes a new idle time, or a
    /// higher time limit.
    Update(Box<UpdateArgs>),
    /// Stops and deletes a workspace, its home volume and the files in it.
    #[command(visible_alias = "remove")]
    Delete {
        /// The workspace's name.
        name: String,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
}

/// Arguments of `workspace create`. Values are written as in a task document.
#[derive(Debug, Args)]
#[command(
    after_help = "It stays in one region. Default: with accelerators, that of the best offer; else the node's own.\n\
    The workdir is copied into the home, and other inputs and volumes are linked there.\n\n\
    Examples:\n  causeway workspace create lab --gpus H800:1 --size 100GiB --idle 2h\n  \
    causeway workspace create lab --workdir . --input data:corpus --input hf://Qwen/Qwen3-8B\n  \
    causeway workspace create lab --file train.yaml\n  causeway workspace create debug --from train"
)]
pub struct CreateArgs {
    /// 1 to 27 of a-z, 0-9 and -.
    name: String,
    /// The size of the home volume. Default 20GiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    size: Option<u64>,
    #[command(flatten)]
    spec: SpecArgs,
    /// Begin with the code, inputs, environment and resources of a task, data:NAME@VERSION or service:NAME.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "file")]
    from: Option<String>,
    /// A pool of the region that --in names.
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Return without waiting for it to run.
    #[arg(short, long)]
    detach: bool,
    /// Only show what it would cost.
    #[arg(long, conflicts_with = "detach")]
    dry_run: bool,
}

/// What a workspace runs on.
#[derive(Debug, Args)]
struct SpecArgs {
    /// A task document to begin with. Its command, outputs and checkpoint are left out.
    #[arg(short, long, value_name = "FILE")]
    file: Option<String>,
    #[command(flatten)]
    work: WorkArgs,
    /// Stop after being idle for this long, or `never`. Default 1h.
    #[arg(long, value_name = "TIME", value_parser = idle_seconds)]
    idle: Option<u64>,
}

/// Arguments of `workspace update`.
#[derive(Debug, Args)]
#[command(
    after_help = "The value none restores a default.\n\nExamples:\n  causeway workspace update lab --gpus H800:8 --cpu none\n  \
    causeway workspace update lab --workdir . --restart"
)]
pub struct UpdateArgs {
    /// The workspace's name.
    name: String,
    #[command(flatten)]
    spec: SpecArgs,
    /// Stop it and start it again if the change needs that. Its processes end, and its home is kept.
    #[arg(long)]
    restart: bool,
}

fn size(text: &str) -> Result<u64, String> {
    text.parse::<ByteSize>().map(|size| size.0).map_err(|_| "expected a size such as 500MB or 10GiB".to_owned())
}

fn idle_seconds(text: &str) -> Result<u64, String> {
    match text {
        "never" => Ok(0),
        _ if text.parse::<f64>().is_ok() => {
            Err("expected a time with a unit, such as 30m or 2h, or `never`".to_owned())
        }
        _ => seconds(text),
    }
}

pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    if text.parse::<f64>().is_ok() {
        return Err("expected a time with a unit, such as 30m or 2h".to_owned());
    }
    Ok(duration(text)?.as_secs().max(1))
}

fn path(name: &str, verb: &str) -> String {
    format!("/v1/workspaces/{}{verb}", encode(name))
}

/// Runs a subcommand.
pub async fn run(command: WorkspaceCommand, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    match command {
        WorkspaceCommand::Create(arguments) => create(context, &client, *arguments).await?,
        WorkspaceCommand::Update(arguments) => update(context, &client, *arguments).await?,
        WorkspaceCommand::Extend { name, by } => extend(context, &client, &name, by).await?,
        WorkspaceCommand::List(list) => {
            context.output.list(&client.list("/v1/workspaces", list.query(), list.all).await?, COLUMNS, "name")?;
        }
        WorkspaceCommand::Open { name, port, no_open } => open(context, &client, &name, port, no_open).await?,
        WorkspaceCommand::Stop { name } => {
            context.output.one(&stop(context, &client, &name).await?.json, COLUMNS, "name")?
        }
        WorkspaceCommand::Start { name, no_gpus, detach } => {
            let options = StartWorkspace { without_chips: no_gpus };
            let started = start(context, &client, &name, &options).await?;
            show_started(context, &client, started, detach).await?;
        }
        WorkspaceCommand::Delete { name, yes } => {
            client.get(&path(&name, ""), Vec::new()).await?;
            confirm(&format!("delete workspace {name} and all files in its home"), yes)?;
            stop(context, &client, &name).await?;
            delete(&client, &name).await?;
            context.output.say(format!("deleted workspace {name}"));
        }
    }
    Ok(Exit::Ok)
}

async fn create(context: &Context, client: &Client, arguments: CreateArgs) -> Result<(), CliError> {
    let CreateArgs { name, size, spec: SpecArgs { file, work, idle }, from, pool, detach, dry_run } = arguments;
    let mut new = NewWorkspace { name, size_bytes: size, pool, ..Default::default() };
    new.spec.idle_after_s = idle;

    // One region only places the home, which may move later.
    let mut fields = work.fields()?;
    if let [region] = &work.regions[..] {
        new.region = Some(region.clone());
        fields["placement"] = serde_json::json!({});
    }

    let inherited = match &from {
        Some(address) => workspace_fields(context, address).await?,
        None => Default::default(),
    };
    let draft = Draft::new(context, file.as_deref(), inherited)?;
    new.document = draft.finish(context, (!dry_run).then_some(client), &work, fields).await?;
    if dry_run {
        let quote = spending::request_quote(client, "/v1/workspaces:quote", &new).await?;
        spending::preview_quote(&context.output, &quote, &new);
        context.output.say("nothing was created");
        return Ok(());
    }

    let routes = ("/v1/workspaces:quote", "/v1/workspaces");
    let route = spending::announce_and_hold(client, &context.output, routes, &new).await?;
    let created: Reply<WorkspaceView> = client.post_as(&route, &new).await.map_err(advise_on_size)?;
    announce_volume(context, client, &created.volume).await;
    match show_started(context, client, created, detach).await {
        // Its home is still empty, and would be charged.
        Err(CliError::TaskFailed(why)) => {
            let left = match delete(client, &new.name).await {
                Ok(()) => "Nothing is kept".to_owned(),
                Err(_) => format!("Its home is charged until you run `causeway workspace delete {}`", new.name),
            };
            Err(CliError::TaskFailed(format!("{why}\n{left}.")))
        }
        shown => shown,
    }
}

async fn start(
    context: &Context,
    client: &Client,
    name: &str,
    options: &StartWorkspace,
) -> Result<Reply<WorkspaceView>, CliError> {
    let route = path(name, "/start");
    let route =
        spending::announce_and_hold(client, &context.output, (&format!("{route}:quote"), &route), options).await?;
    client.post_as(&route, options).await
}

/// The node's hint is about volumes, and the user may not know that the home is one.
fn advise_on_size(mut error: CliError) -> CliError {
    if let CliError::Problem(problem) = &mut error
        && problem.code == Code::DiskFull.text()
    {
        problem.hint.insert_str(0, "If the home does not fit, ask for a smaller one, as in --size 5GiB. ");
    }
    error
}

/// Retries after a lost connection use the same key, so the time is added once.
async fn extend(context: &Context, client: &Client, name: &str, by_s: u64) -> Result<(), CliError> {
    let wanted = ExtendWorkspace { by_s };
    let mut route = path(name, "/extend");

    let quote = spending::request_quote(client, &format!("{route}:quote"), &wanted).await;
    if let Some(quote) = spending::unless_refused(quote)? {
        for cost in &quote.estimate.costs {
            context.output.say(format!("cost: up to {} more", amount_in_words(cost.total_micro, &cost.currency)));
        }
        route = spending::quoted_path(&route, &quote);
    }

    let key = new_key(None);
    let extra = || Extra { headers: vec![("idempotency-key", key.clone())], ..Extra::json(&wanted) };

    let extended = reconnecting(|| client.call_as(Method::POST, &route, extra())).await?;
    show_changed(context, &extended)
}

async fn update(context: &Context, client: &Client, arguments: UpdateArgs) -> Result<(), CliError> {
    let UpdateArgs { name, spec: SpecArgs { file, work, idle }, restart } = arguments;
    let mut workspace: Reply<WorkspaceView> = client.get_as(&path(&name, ""), Vec::new()).await?;

    let draft = Draft::new(context, file.as_deref(), workspace.document.clone())?;
    let document = draft.finish(context, Some(client), &work, work.fields()?).await?;

    let mut restart_options = None;
    if document != workspace.document {
        let route = path(&name, "/document");
        let replace = || client.call_as(Method::PUT, &route, Extra::json(&document));
        workspace = match replace().await {
            Err(CliError::Problem(problem)) if restart && problem.code == Code::Conflict.text() => {
                let options = StartWorkspace {
                    without_chips: workspace.without_chips
                        && document.get("resources") == workspace.document.get("resources"),
                };
                restart_options = Some(options);

                stop(context, client, &name).await?;
                let advice = format!("it is stopped and unchanged; `causeway workspace start {name}` starts it");
                replace().await.inspect_err(|_| context.output.say(advice))?
            }
            replaced => replaced?,
        };
    }

    if idle.is_some() {
        let mut spec = workspace.spec.clone();
        spec.idle_after_s = idle;
        workspace = client.call_as(Method::PUT, &path(&name, "/spec"), Extra::json(&spec)).await?;
    }

    let Some(options) = restart_options else { return show_changed(context, &workspace) };
    let started = start(context, client, &name, &options).await?;
    show_started(context, client, started, false).await
}

/// Shows a workspace, and how long it will run.
fn show_changed(context: &Context, workspace: &Reply<WorkspaceView>) -> Result<(), CliError> {
    context.output.one(&workspace.json, COLUMNS, "name")?;

    let Some(left) = workspace.time_left_s.map(DurationText::from_secs) else { return Ok(()) };
    context.output.say(match workspace.restarts_for_s.map(DurationText::from_secs) {
        Some(more) => format!(
            "warning: its provider cannot extend this run, so it starts again in {left}, for {more}; its processes end \
            then, and its home is kept"
        ),
        None => format!("it reaches its time limit in {left}"),
    });
    Ok(())
}

/// Polls until the workspace has left `state`, and reports why it waits.
async fn wait(
    context: &Context,
    client: &Client,
    mut workspace: Reply<WorkspaceView>,
    state: WorkspaceState,
) -> Result<Reply<WorkspaceView>, CliError> {
    let (began, mut reported) = (Instant::now(), None);
    while workspace.state == state {
        if let Some(limit) = context.limit().filter(|limit| began.elapsed() > *limit) {
            return Err(CliError::TimedOut { what: format!("waiting for workspace {}", workspace.name), limit });
        }
        if workspace.detail != reported {
            reported.clone_from(&workspace.detail);
            reported.iter().for_each(|detail| context.output.say(format!("waiting: {detail}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        workspace = client.get_as(&path(&workspace.name, ""), Vec::new()).await?;
    }
    Ok(workspace)
}

/// Shows the size and price of a new home. The workspace exists, so a failure is not an error.
async fn announce_volume(context: &Context, client: &Client, name: &str) {
    let Ok(volume) = client.get_as::<VolumeView>(&format!("/v1/volumes/{}", encode(name)), Vec::new()).await else {
        return;
    };
    let price = match i128::from(volume.price_hour_micro) * 24 {
        0 => "free".to_owned(),
        day_micro => {
            format!("{} a day until the workspace is deleted", crate::money::amount(day_micro, &volume.currency))
        }
    };
    context.output.say(format!("home: {} in {}, {price}", ByteSize(volume.size_bytes), volume.region));
    if let Some(protection) = &volume.protection {
        context.output.say(crate::volume::automatic_text(protection));
    }
}

async fn show_started(
    context: &Context,
    client: &Client,
    workspace: Reply<WorkspaceView>,
    detach: bool,
) -> Result<(), CliError> {
    if let Some(task) = workspace.task.as_deref() {
        crate::task::purchase::announce(client, &context.output, task).await;
    }
    let workspace = if detach { workspace } else { wait(context, client, workspace, WorkspaceState::Starting).await? };
    context.output.one(&workspace.json, COLUMNS, "name")?;
    let name = &workspace.name;
    if !matches!(workspace.state, WorkspaceState::Starting | WorkspaceState::Running) {
        let why = workspace.detail.as_deref().unwrap_or("it was stopped");
        return Err(CliError::TaskFailed(format!("workspace {name} did not start: {why}")));
    }
    warn_of_kept_files(context, client, &workspace).await;

    let when = if workspace.state == WorkspaceState::Starting { "once it runs, " } else { "" };
    context.output.say(format!("{when}enter it with `causeway ssh {name}`, or `causeway workspace open {name}`"));
    Ok(())
}

/// Names the files of a new upload that did not replace the workspace's. The run's log names them too.
async fn warn_of_kept_files(context: &Context, client: &Client, workspace: &WorkspaceView) {
    let mut inputs = workspace.document.get("inputs").and_then(|inputs| inputs.as_array()).into_iter().flatten();
    let has_upload = workspace.state == WorkspaceState::Running && inputs.any(|input| input["path"] == ".");
    let Some(task) = workspace.task.as_deref().filter(|_| has_upload) else { return };

    let read = crate::enter::capture(client, task, &["sh", "-c", r#"cat "$HOME/.causeway-workdir-kept""#]);
    if let Ok(Ok((0, kept))) = tokio::time::timeout(client.timeout(), read).await {
        kept.lines().for_each(|line| context.output.warn_always(line));
    }
}

async fn stop(context: &Context, client: &Client, name: &str) -> Result<Reply<WorkspaceView>, CliError> {
    context.output.say(format!("stopping workspace {name}"));
    let stopping = client.call_as(Method::POST, &path(name, "/stop"), Extra::default()).await?;
    wait(context, client, stopping, WorkspaceState::Stopping).await
}

/// The volume's region refuses for as long as it has the lease of the run that has just ended.
async fn delete(client: &Client, name: &str) -> Result<(), CliError> {
    let began = Instant::now();
    loop {
        match client.call(Method::DELETE, &path(name, ""), Extra::default()).await {
            Err(CliError::Problem(problem)) if problem.retryable && began.elapsed() < client.timeout() => {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            deleted => return deleted.map(drop),
        }
    }
}

fn running_task(workspace: &WorkspaceView) -> Result<&str, CliError> {
    workspace.task.as_deref().filter(|_| workspace.state == WorkspaceState::Running).ok_or_else(|| {
        let name = &workspace.name;
        let message = format!("workspace {name} is not running: run `causeway workspace start {name}`");
        CliError::Failed { message, exit: Exit::Conflict }
    })
}

/// Returns the exit code and the output of the script that starts it.
async fn start_jupyterlab(
    context: &Context,
    client: &Client,
    workspace: &WorkspaceView,
) -> Result<(u8, String), CliError> {
    let task = running_task(workspace)?;
    context.output.say("starting JupyterLab");
    crate::enter::capture(client, task, &["sh", "-c", node_api::streams::JUPYTERLAB_SCRIPT]).await
}

/// Never starts a stopped workspace, so that a script or a reconnecting program cannot undo an idle stop.
async fn open(context: &Context, client: &Client, name: &str, port: u16, no_open: bool) -> Result<(), CliError> {
    let workspace = client.get_as(&path(name, ""), Vec::new()).await?;
    let mut workspace = wait(context, client, workspace, WorkspaceState::Starting).await?;
    let listener = listen(port).await?;

    let (code, mut printed) = start_jupyterlab(context, client, &workspace).await?;
    if code == NOT_INSTALLED {
        workspace = jupyterlab::add(context, client, &workspace).await?;
        printed = start_jupyterlab(context, client, &workspace).await?.1;
    }
    let server: JupyterServer = serde_json::from_str(&printed).map_err(|_| {
        let message = format!("JupyterLab did not start:\n{}", printed.trim_end());
        CliError::Failed { message, exit: Exit::Failed }
    })?;

    let task = running_task(&workspace)?;
    let forward = Forward { client, destination: Destination::Run { task, rank: 0 }, port: server.port, listener };
    let url = format!("http://{}/lab?token={}", forward.address()?, encode(&server.token));
    print(&format!("{url}\n"))?;
    context.output.say("The link works until you press Ctrl-C. Kernels keep running after that.");
    if !no_open && crate::portal::has_desktop() {
        let _ = crate::portal::open(&url);
    }
    tokio::select! {
        served = forward.serve(context) => served,
        stopped = watch(context, client, name, task) => Err(stopped),
    }
}

/// Shows each warning that the workspace will stop. Completes when it no longer runs as `task`.
async fn watch(context: &Context, client: &Client, name: &str, task: &str) -> CliError {
    let mut is_warned = false;
    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let workspace = match client.get_as::<WorkspaceView>(&path(name, ""), Vec::new()).await {
            Ok(workspace) => workspace,
            Err(deleted) if deleted.exit() == Exit::NotFound => return deleted,
            Err(_) => continue,
        };
        if workspace.state == WorkspaceState::Stopped {
            let why = workspace.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
            return CliError::Failed { message: format!("workspace {name} has stopped{why}"), exit: Exit::Conflict };
        }
        if workspace.task.as_deref().is_some_and(|current| current != task) {
            let message =
                format!("workspace {name} has started again; `causeway workspace open {name}` gives a new link");
            return CliError::Failed { message, exit: Exit::Conflict };
        }
        if let Some(warning) = workspace.warning.as_ref().filter(|_| !is_warned) {
            context.output.say(format!("warning: {warning}"));
        }
        is_warned = workspace.warning.is_some();
    }
}
